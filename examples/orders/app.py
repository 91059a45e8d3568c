"""An order service that stays writable in a network partition. Each instance is a ring member.

No transaction spans the queue, the history and the payment provider. Instead, every step of an
order can be repeated, and the order stays in the queue until all of them are done.
"""

import asyncio
import hashlib
import logging
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Annotated, Literal
from uuid import UUID

import httpx2
from fastapi import FastAPI, Query, Request
from fastapi.responses import JSONResponse
from pydantic import AwareDatetime, BaseModel, Field

import dynamokv
from dynamokv import AsyncOrderedBucket, AsyncStore
from dynamokv.contrib.fastapi import KV

Customer = Annotated[str, Field(pattern=r"^[\w-]{1,64}$")]
Product = Literal["bread", "coffee", "milk", "tea"]
CENTS: dict[Product, int] = {"bread": 320, "coffee": 890, "milk": 110, "tea": 450}
POLL_SECONDS = 1
RETRIES = 3

log = logging.getLogger("orders")


class Order(BaseModel):
    """The caller chooses ``id`` and ``placed`` once, so a repeated request is the same order."""

    id: UUID
    placed: AwareDatetime
    customer: Customer
    product: Product

    @property
    def idempotency_key(self) -> str:
        """It covers all fields, so that no request can change an order that is already paid."""
        fields = f"{self.id} {self.placed.timestamp()} {self.customer} {self.product}"
        return hashlib.sha256(fields.encode()).hexdigest()

    @property
    def sort_key(self) -> str:
        return dynamokv.sort_key(self.placed, self.idempotency_key)


class Page(BaseModel):
    """A part of a history. ``after`` asks for the next part, and is None at the end."""

    orders: list[Order]
    after: str | None


def history(kv: AsyncStore, customer: str) -> AsyncOrderedBucket[Order]:
    return kv.bucket("histories", type=Order).ordered(customer)


def pending(kv: AsyncStore) -> AsyncOrderedBucket[Order]:
    return kv.bucket("work", type=Order).ordered("billing")


async def save(order: Order, bucket: AsyncOrderedBucket[Order]) -> dynamokv.Receipt:
    """A put that meets a new partition is uncertain. Orders never change, so retries are safe."""
    for _ in range(RETRIES):
        with suppress(dynamokv.Indeterminate):
            return await bucket.put(order.sort_key, order)
    return await bucket.put(order.sort_key, order)


async def bill_pending(kv: AsyncStore, payments: httpx2.AsyncClient) -> None:
    """Go through the queue from its start: after a partition, orders turn up behind any cursor."""
    async for key, order in pending(kv).items():
        await save(order, history(kv, order.customer))  # Its request may have ended halfway.
        answer = await payments.post(
            "/charges",
            json={"customer": order.customer, "cents": CENTS[order.product]},
            headers={"Idempotency-Key": order.idempotency_key},
        )
        if answer.is_success:
            await pending(kv).delete(key)
        else:
            log.warning("order %s stays pending: its charge got %s", order.id, answer.status_code)


async def billing_worker(kv: AsyncStore, payments: httpx2.AsyncClient) -> None:
    """The election only saves work. It is the idempotency key that prevents a second charge."""
    async with kv.elect("billing", ttl=5) as election:
        while True:
            try:
                if election.held:
                    await bill_pending(kv, payments)
            except (dynamokv.DynamoKVError, httpx2.HTTPError) as error:
                log.warning("billing will be tried again, after %r", error)
            await asyncio.sleep(POLL_SECONDS)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with (
        httpx2.AsyncClient(base_url=os.environ["PAYMENTS_URL"]) as payments,
        # It reads DYNAMOKV_ADDRESS, _SEEDS and _DATA_DIR.
        dynamokv.AsyncNode(consistency="SLOPPY_QUORUM") as kv,
        asyncio.TaskGroup() as tasks,
    ):
        app.state.kv = kv
        worker = tasks.create_task(billing_worker(kv, payments))
        yield
        worker.cancel()


app = FastAPI(title="Orders", lifespan=lifespan)


@app.exception_handler(dynamokv.InvalidKey)
async def invalid(_: Request, error: Exception) -> JSONResponse:
    return JSONResponse({"detail": str(error)}, 422)


@app.exception_handler(dynamokv.Overloaded)
async def overloaded(_: Request, error: Exception) -> JSONResponse:
    return JSONResponse({"detail": str(error)}, 429)


@app.exception_handler(dynamokv.QuorumError)
async def unavailable(_: Request, error: Exception) -> JSONResponse:
    return JSONResponse({"detail": str(error)}, 503)


@app.post("/orders", status_code=202)
async def place_order(order: Order, kv: KV) -> None:
    """Take an order. After an error, send the same order again, to any instance."""
    # The queue comes first, so that a crash leaves no order in a history that is never billed.
    await save(order, pending(kv))
    await save(order, history(kv, order.customer))


@app.get("/customers/{customer}/orders")
async def list_orders(
    customer: Customer,
    kv: KV,
    after: str | None = None,
    limit: Annotated[int, Query(ge=1, le=100)] = 20,
) -> Page:
    """A customer's orders, newest first."""
    items = history(kv, customer).items(reverse=True, after=after, limit=limit)
    orders = [order async for _, order in items]
    return Page(orders=orders, after=orders[-1].sort_key if len(orders) == limit else None)


@app.post("/products/{product}/views", status_code=204)
async def count_view(product: Product, kv: KV) -> None:
    """Count a view. After a 503, do not send it again: it may have been counted."""
    await kv.counters("views").incr(product)


@app.get("/products/{product}/views")
async def show_views(product: Product, kv: KV) -> int:
    return await kv.counters("views").get(product)

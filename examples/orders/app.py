"""An order service that stays writable in a network partition. Each instance is a ring member.

Taking an order writes only ordinary keys: an inbox and a history. Transactions need majorities, so
they are left to a worker, which turns each order into an invoice and a charge in an outbox.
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
from fastapi import FastAPI, HTTPException, Query, Request
from fastapi.responses import JSONResponse
from pydantic import AfterValidator, AwareDatetime, BaseModel, Field

import dynamokv
from dynamokv import (
    AsyncAtomicBucket,
    AsyncOrderedAtomicBucket,
    AsyncOrderedBucket,
    AsyncStore,
    AsyncTransaction,
    Index,
)
from dynamokv.contrib.fastapi import KV

Customer = Annotated[str, Field(pattern=r"^[\w-]{1,64}$")]
Product = Literal["bread", "coffee", "milk", "tea"]
Status = Literal["open", "declined", "paid"]
Limit = Annotated[int, Query(ge=1, le=100)]
CENTS: dict[Product, int] = {"bread": 320, "coffee": 890, "milk": 110, "tea": 450}
POLL_SECONDS = 1
INDEX_RETRY_SECONDS = 10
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


class Invoice(BaseModel):
    order: Order
    status: Status


class User(BaseModel):
    email: Annotated[str, AfterValidator(str.lower)] = Field(
        pattern=r"^[!-~]+@[!-~]+$", max_length=254
    )


class Page(BaseModel):
    """A part of a list. ``after`` asks for the next part, and is None at the end."""

    orders: list[Order]
    after: str | None


by_email = Index[User]("email", field="email", unique=True)
unpaid = Index[Invoice](
    "status", lambda it: None if it.status == "paid" else (it.status, it.order.placed)
)
"""It leaves out paid invoices, which would outgrow one partition key."""


def history(kv: AsyncStore, customer: str) -> AsyncOrderedBucket[Order]:
    return kv.bucket("histories", type=Order).ordered(customer)


def inbox(kv: AsyncStore) -> AsyncOrderedBucket[Order]:
    return kv.bucket("inbox", type=Order).ordered("orders")


def outbox(kv: AsyncStore) -> AsyncOrderedAtomicBucket[Order]:
    return kv.atomic("outbox", type=Order).ordered("charges")


def users(kv: AsyncStore) -> AsyncAtomicBucket[User]:
    """On a new ring, the declaration refuses writes until ``store_indexes`` has run."""
    return kv.atomic("users", type=User, indexes=[by_email])


def invoices(kv: AsyncStore) -> AsyncAtomicBucket[Invoice]:
    """The ring stores no code, so each process declares the function of this stored index."""
    return kv.atomic("invoices", type=Invoice, indexes=[unpaid])


async def store_indexes(kv: AsyncStore) -> None:
    """From then on, no script or command can bypass them. This waits while the ring is split, so
    it runs beside the service."""
    while True:
        try:
            await users(kv).create_index(by_email)
            await invoices(kv).create_index(unpaid)
            return
        except dynamokv.DynamoKVError as error:
            log.warning("the indexes are not ready: %r", error)
            await asyncio.sleep(INDEX_RETRY_SECONDS)


async def save(order: Order, bucket: AsyncOrderedBucket[Order]) -> dynamokv.Receipt:
    """A put that meets a new partition is uncertain. Orders never change, so retries are safe."""
    for _ in range(RETRIES):
        with suppress(dynamokv.Indeterminate):
            return await bucket.put(order.sort_key, order)
    return await bucket.put(order.sort_key, order)


async def open_invoice(tx: AsyncTransaction, kv: AsyncStore, order: Order) -> None:
    """An order that comes again finds its invoice, and causes no second charge."""
    if await tx[invoices(kv)].add(order.sort_key, Invoice(order=order, status="open")):
        await tx[outbox(kv)].put(order.sort_key, order)


async def close_invoice(tx: AsyncTransaction, kv: AsyncStore, key: str, status: Status) -> None:
    if order := await tx[outbox(kv)].pop(key):
        await tx[invoices(kv)].put(key, Invoice(order=order, status=status))


async def open_invoices(kv: AsyncStore) -> None:
    """Go through the inbox from its start: after a partition, orders turn up behind any cursor."""
    async for key, order in inbox(kv).items():
        await save(order, history(kv, order.customer))  # Its request may have ended halfway.
        await kv.transact(open_invoice, kv, order)
        await inbox(kv).delete(key)


async def send_charges(kv: AsyncStore, payments: httpx2.AsyncClient) -> None:
    """A charge stays in the outbox until the provider has made or declined it."""
    async for key, order in outbox(kv).items():
        answer = await payments.post(
            "/charges",
            json={"customer": order.customer, "cents": CENTS[order.product]},
            headers={"Idempotency-Key": order.idempotency_key},
        )
        if answer.is_success or answer.status_code == httpx2.codes.PAYMENT_REQUIRED:
            status: Status = "paid" if answer.is_success else "declined"
            await kv.transact(close_invoice, kv, key, status)
        else:
            log.warning("order %s stays open: its charge got %s", order.id, answer.status_code)


async def billing_worker(kv: AsyncStore, payments: httpx2.AsyncClient) -> None:
    """The election only saves work. It is the idempotency key that prevents a second charge."""
    async with kv.elect("billing", ttl=5) as election:
        while True:
            try:
                if election.held:
                    await open_invoices(kv)
                    await send_charges(kv, payments)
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
        jobs = [*map(tasks.create_task, (store_indexes(kv), billing_worker(kv, payments)))]
        yield
        for job in jobs:
            job.cancel()


app = FastAPI(title="Orders", lifespan=lifespan)


@app.exception_handler(dynamokv.InvalidKey)
async def invalid(_: Request, error: Exception) -> JSONResponse:
    return JSONResponse({"detail": str(error)}, 422)


@app.exception_handler(dynamokv.Overloaded)
async def overloaded(_: Request, error: Exception) -> JSONResponse:
    return JSONResponse({"detail": str(error)}, 429)


@app.exception_handler(dynamokv.IndexNotReady)
@app.exception_handler(dynamokv.QuorumError)
async def unavailable(_: Request, error: Exception) -> JSONResponse:
    return JSONResponse({"detail": str(error)}, 503)


@app.put("/customers/{customer}", status_code=204)
async def register(customer: Customer, user: User, kv: KV) -> None:
    """Set a customer's e-mail address, and free the previous one."""
    try:
        await users(kv).put(customer, user)
    except dynamokv.UniqueViolation:
        raise HTTPException(409, "another customer has this address") from None


@app.post("/orders", status_code=202)
async def place_order(order: Order, kv: KV) -> None:
    """Take an order. After an error, send the same order again, to any instance."""
    # The inbox comes first, so that a crash leaves no order in a history that is never billed.
    await save(order, inbox(kv))
    await save(order, history(kv, order.customer))


@app.get("/customers/{customer}/orders")
async def list_orders(
    customer: Customer,
    kv: KV,
    after: str | None = None,
    limit: Limit = 20,
) -> Page:
    """A customer's orders, newest first."""
    items = history(kv, customer).items(reverse=True, after=after, limit=limit)
    orders = [order async for _, order in items]
    return Page(orders=orders, after=orders[-1].sort_key if len(orders) == limit else None)


@app.get("/orders")
async def list_unpaid(
    status: Literal["open", "declined"], kv: KV, after: str | None = None, limit: Limit = 20
) -> Page:
    """The orders of all customers whose invoices have this status, oldest first."""
    try:
        query = invoices(kv).query("status", status, after=after, limit=limit)
    except dynamokv.UsageError:
        raise HTTPException(422, "after must come from the previous page") from None
    matches = [match async for match in query]
    orders = [match.value.order for match in matches]
    return Page(orders=orders, after=matches[-1].cursor if len(matches) == limit else None)


@app.post("/products/{product}/views", status_code=204)
async def count_view(product: Product, kv: KV) -> None:
    """Count a view. After a 503, do not send it again: it may have been counted."""
    await kv.counters("views").incr(product)


@app.get("/products/{product}/views")
async def show_views(product: Product, kv: KV) -> int:
    return await kv.counters("views").get(product)

"""A shopping cart: each instance of this FastAPI service is a member of the ring."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from fastapi import FastAPI
from fastapi.responses import FileResponse

import dynamokv


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with dynamokv.AsyncNode() as member:  # reads DYNAMOKV_ADDRESS, _SEEDS and _DATA_DIR
        app.state.carts = member.sets("carts")  # each cart is a set of (line id, item) pairs
        yield


app = FastAPI(title="Cart", lifespan=lifespan)


@app.get("/")
async def page() -> FileResponse:
    return FileResponse(Path(__file__).with_name("page.html"))


@app.get("/carts/{customer}")
async def show(customer: str) -> dict[str, str]:
    return dict(sorted(await app.state.carts.get(customer)))


@app.put("/carts/{customer}/{line}")
async def add(customer: str, line: str, item: str) -> None:
    """The caller names the line, so a repeated request adds the item once."""
    await app.state.carts.add(customer, (line, item))


@app.delete("/carts/{customer}/{line}")
async def remove(customer: str, line: str) -> None:
    cart = await app.state.carts.get(customer)
    await app.state.carts.discard(customer, *[pair for pair in cart if pair[0] == line])

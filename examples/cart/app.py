"""A shopping cart: each instance of this FastAPI service is a member of the ring.

A cart is a set of entries ``(line, version, item)``. Each line shows its highest version.
"""

import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from fastapi import FastAPI, HTTPException, Request
from fastapi.responses import FileResponse, JSONResponse

import dynamokv


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    # It reads DYNAMOKV_ADDRESS, _SEEDS and _DATA_DIR. This level makes the carts always writable.
    async with dynamokv.AsyncNode(consistency="SLOPPY_QUORUM") as member:
        app.state.carts = member.sets("carts")
        yield


app = FastAPI(title="Cart", lifespan=lifespan)


@app.exception_handler(dynamokv.QuorumError)
async def unavailable(_: Request, error: Exception) -> JSONResponse:
    return JSONResponse({"detail": str(error)}, 503)


@app.get("/")
async def page() -> FileResponse:
    return FileResponse(Path(__file__).with_name("page.html"))


@app.get("/carts/{customer}")
async def show(customer: str) -> dict[str, str]:
    return {line: item for line, _, item in sorted(await app.state.carts.get(customer))}


@app.put("/carts/{customer}/{line}")
async def add(customer: str, line: str, item: str) -> None:
    """Set the item of a line. The caller names the line, so a request can be repeated."""
    replaced = []
    with suppress(dynamokv.QuorumError):  # A cart that cannot be read still takes items.
        replaced = await entries_of(customer, line)
    # Above all known versions, even if this clock is behind that of another instance.
    version = max([time.time_ns(), *(known + 1 for _, known, _ in replaced)])
    await app.state.carts.add(customer, (line, version, item))
    with suppress(dynamokv.QuorumError):  # The new version hides them in any case.
        await app.state.carts.discard(customer, *replaced)


@app.delete("/carts/{customer}/{line}")
async def remove(customer: str, line: str) -> None:
    if not (entries := await entries_of(customer, line)):
        raise HTTPException(404, "no reachable copy of the cart has this line")
    await app.state.carts.discard(customer, *entries)


async def entries_of(customer: str, line: str) -> list[tuple[str, int, str]]:
    return [entry for entry in await app.state.carts.get(customer) if entry[0] == line]

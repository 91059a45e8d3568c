"""Bookmarks that a reader's devices share: contexts travel as ETags, and siblings are merged."""

from typing import Annotated

from fastapi import FastAPI, Header, HTTPException, Request, Response
from fastapi.responses import JSONResponse
from pydantic import Field

import dynamokv
from dynamokv.contrib.asgi import lifespan

Bookmarks = dict[str, Annotated[int, Field(ge=0, le=1_000_000)]]
"""The page of each book."""

app = FastAPI(title="Bookmarks", lifespan=lifespan())  # reads DYNAMOKV_ADDRESS, _SEEDS, _DATA_DIR


def furthest(siblings: list[Bookmarks]) -> Bookmarks:
    """Merge concurrent writes: every book, at the furthest page that a device has reached."""
    books = sorted({book for sibling in siblings for book in sibling})
    return {book: max(sibling.get(book, 0) for sibling in siblings) for book in books}


def bucket() -> dynamokv.AsyncBucket:
    kv: dynamokv.AsyncNode = app.state.kv
    return kv.bucket("bookmarks", resolver=furthest, consistency="SLOPPY_QUORUM")


def etag_of(context: bytes) -> str:
    return f'"{context.hex()}"'


def context_of(etag: str) -> bytes:
    try:
        # A proxy that compresses an answer marks its ETag as weak.
        return bytes.fromhex(etag.removeprefix("W/").strip('"'))
    except ValueError:
        raise HTTPException(412, "If-Match must be one ETag of these bookmarks") from None


@app.exception_handler(dynamokv.QuorumError)
async def unavailable(_: Request, error: Exception) -> JSONResponse:
    return JSONResponse({"detail": str(error)}, 503)


@app.get("/bookmarks/{reader}")
async def show(reader: str) -> JSONResponse:
    """The merged bookmarks. Their ETag covers all siblings."""
    entry = await bucket().read(reader)
    headers = {"ETag": etag_of(entry.context), "X-Siblings": str(len(entry.values))}
    return JSONResponse(entry.value or {}, headers=headers)


@app.put("/bookmarks/{reader}")
async def save(
    reader: str, bookmarks: Bookmarks, if_match: Annotated[str | None, Header()] = None
) -> Response:
    """Replace what the device has seen. What others wrote meanwhile stays, as siblings."""
    if if_match is None:
        # A put without a context would also replace writes that this device has never seen.
        raise HTTPException(428, "GET the bookmarks, and send their ETag as If-Match")
    try:
        receipt = await bucket().put(reader, bookmarks, context=context_of(if_match))
    except (dynamokv.InvalidContext, dynamokv.TooManySiblings) as error:
        raise HTTPException(412, "this ETag cannot be used: GET the bookmarks again") from error
    return Response(status_code=204, headers={"ETag": etag_of(receipt.context)})

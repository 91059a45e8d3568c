"""Feature flags and a rate limiter inside a Starlette application.

Flags are read from local copies in this process, without a message. The limiter counts all
instances together, by atomic keys.
"""

from __future__ import annotations

import time

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse
from starlette.routing import Route

import dynamokv
from dynamokv.contrib.asgi import lifespan

LIMIT = 10
"""Requests of one user in a second, at all instances together."""

MAX_STALE = 1.0
"""Seconds after which every instance shows a switched flag, or an error if it is cut off."""


async def search(request: Request) -> JSONResponse:
    """A page with a flag and a limit. Its headers say what the two took."""
    kv: dynamokv.AsyncNode = request.app.state.kv
    started = time.perf_counter()
    is_new = await kv.bucket("flags", max_stale=MAX_STALE).get("new-search", False)
    flagged = time.perf_counter()
    user, second = request.path_params["user"], int(time.time())
    count = await kv.atomic("limits").incr(f"{user}:{second}", ttl=10)
    ended = time.perf_counter()
    took = {"x-flag": str(flagged - started), "x-limit": str(ended - flagged)}
    if count > LIMIT:
        return JSONResponse("too many requests", 429, {"retry-after": "1", **took})
    return JSONResponse({"search": "new" if is_new else "old"}, headers=took)


async def set_flag(request: Request) -> JSONResponse:
    """Switch the flag for all instances."""
    is_on = request.path_params["value"] == "on"
    await request.app.state.kv.bucket("flags").put("new-search", is_on)
    return JSONResponse({"new-search": is_on})


app = Starlette(
    routes=[
        Route("/search/{user}", search),
        Route("/flag/{value}", set_flag, methods=["PUT"]),
    ],
    lifespan=lifespan(),  # reads DYNAMOKV_ADDRESS, _SEEDS and _DATA_DIR
)

"""The web service, for uvicorn and for gunicorn. Each request makes one call of its store.

``store`` is "redis", whose ``options`` have its port, or "ring", with the settings of a member.
"""

from __future__ import annotations

import contextlib
import json
import os
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Any, Final

from benchmarks.harness import local_reads, stores
from benchmarks.harness.calls import VALUE, check
from benchmarks.harness.servers import HOST
from dynamokv import AsyncNode, Node

REDIS_CONNECTIONS: Final = 64


@contextlib.asynccontextmanager
async def fastapi_app(store: str, options: Mapping[str, Any]) -> AsyncIterator[Any]:
    """The application with its open store. A member runs on the server's event loop."""
    import fastapi
    from fastapi.responses import PlainTextResponse

    handle: Any
    if store == "redis":
        import redis.asyncio

        pool = redis.asyncio.BlockingConnectionPool(
            REDIS_CONNECTIONS, timeout=None, host=HOST, socket_timeout=None, **options
        )
        handle = redis.asyncio.Redis.from_pool(pool)
    else:
        handle = AsyncNode(config=stores.node_config(options))
    put = handle.set if store == "redis" else handle.put
    app = fastapi.FastAPI()

    @app.get("/read/{key}", response_class=PlainTextResponse)
    async def read(key: str) -> str:
        check(await handle.get(key))
        return "ok"

    @app.get("/write/{key}", response_class=PlainTextResponse)
    async def write(key: str) -> str:
        await put(key, VALUE)
        return "ok"

    @app.get("/counters")
    async def counters() -> dict[str, int]:
        return {} if store == "redis" else local_reads.of_member(handle)

    async with handle:
        yield app


def create(store: str, options: str, ready: str) -> Any:
    """The Flask application of a ``Gunicorn``. Its store is open until the worker ends."""
    import flask

    settings = json.loads(options)
    handle: Any
    if store == "redis":
        import redis

        handle = redis.Redis(HOST, socket_timeout=None, **settings)
    else:
        handle = Node(config=stores.node_config(settings)).__enter__()
    put = handle.set if store == "redis" else handle.put
    app = flask.Flask(__name__)

    @app.get("/read/<key>")
    def read(key: str) -> str:
        check(handle.get(key))
        return "ok"

    @app.get("/write/<key>")
    def write(key: str) -> str:
        put(key, VALUE)
        return "ok"

    @app.get("/counters")
    def counters() -> dict[str, int]:
        return {} if store == "redis" else local_reads.of_member(handle)

    Path(ready, str(os.getpid())).touch()
    return app

"""FastAPI dependencies that give a handler the store of its application.

::

    app = FastAPI(lifespan=lifespan(shared=True, data_dir="ring"))

    @app.get("/a")
    async def a(kv: KV) -> int:
        return await kv.atomic("hits").incr("a")

    @app.get("/b")
    def b(kv: BlockingKV) -> int:
        return kv.atomic("hits").incr("b")

Both dependencies are coroutine functions, because FastAPI runs plain functions in its thread pool.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from typing import Annotated, Final

from fastapi import Depends
from fastapi.requests import HTTPConnection

from dynamokv.api.asynchronous import AsyncStore
from dynamokv.api.blocking import BlockingStore
from dynamokv.contrib.asgi import _given
from dynamokv.errors import UsageError

__all__ = ["KV", "BlockingKV", "get_blocking_kv", "get_kv"]

NO_STORE: Final = (
    "the application has no store in app.state.kv: pass lifespan=dynamokv.contrib.asgi.lifespan"
    "(...) to the outermost application. In a test, its lifespan runs only within "
    "'with TestClient(app)'"
)


async def get_kv(connection: HTTPConnection) -> AsyncStore:
    """The store of the application, for an ``async def`` handler.

    Raises:
        UsageError: the application has no store, or only a blocking one; or the handler is a plain
            ``def``, which cannot await the store's calls, so that they would silently do nothing.
    """
    store = _store(connection)
    if name := _def_handler(connection):
        raise UsageError(
            f"{name}() is a 'def' handler, which cannot await the calls of KV, so they would do "
            "nothing: use BlockingKV, or write 'async def'. To pass the asyncio handle to a "
            "background task, use request.app.state.kv"
        )
    if isinstance(store, BlockingStore):
        raise UsageError(
            "app.state.kv is a blocking handle, which cannot be awaited: use BlockingKV in a "
            "'def' handler, or open an asyncio handle in the lifespan"
        )
    return store


async def get_blocking_kv(connection: HTTPConnection) -> BlockingStore:
    """The store of the application, for a ``def`` handler.

    Raises:
        UsageError: the application has no store.
    """
    store = _store(connection)
    return store if isinstance(store, BlockingStore) else store.blocking


KV = Annotated[AsyncStore, Depends(get_kv)]
"""The annotation of the store in an ``async def`` handler."""

BlockingKV = Annotated[BlockingStore, Depends(get_blocking_kv)]
"""The annotation of the store in a ``def`` handler."""


def _def_handler(connection: HTTPConnection) -> str:
    """The handler's name if it is a plain ``def`` with a parameter of type ``KV``; else "".

    Only the handler is checked. A ``def`` dependency may take the asyncio store, because it may
    merely pass the store on to an ``async def`` handler.
    """
    # FastAPI's ``dependant`` has a route's handler (``call``) and its dependencies. A dependency
    # has a ``name`` only if it fills a parameter.
    dependant = getattr(connection.scope.get("route"), "dependant", None)
    if dependant is None or inspect.iscoroutinefunction(dependant.call):
        return ""
    handler = inspect.unwrap(dependant.call)
    is_plain = inspect.isroutine(handler) and not (
        inspect.iscoroutinefunction(handler) or inspect.isasyncgenfunction(handler)
    )
    takes_async_store = any(one.call is get_kv and one.name for one in dependant.dependencies)
    return handler.__name__ if is_plain and takes_async_store else ""


def _store(connection: HTTPConnection) -> AsyncStore | BlockingStore:
    for store in _candidates(connection):
        if isinstance(store, (AsyncStore, BlockingStore)):
            return store
    raise UsageError(NO_STORE)


def _candidates(connection: HTTPConnection) -> Iterator[object]:
    """The objects that may be the application's store, in order of precedence."""
    yield getattr(connection.app.state, "kv", None)
    yield getattr(connection.state, "kv", None)  # from a lifespan that yields {"kv": ...}
    # A mounted application replaces ``scope["app"]``, but ``scope["router"]`` is still the router
    # of the outermost application.
    outermost = getattr(connection.scope.get("router"), "dependency_overrides_provider", None)
    yield getattr(getattr(outermost, "state", None), "kv", None)
    # The store of the innermost ``asgi.using(...)``, for a test that runs no lifespan.
    yield from _given[-1:]

"""Two helpers for ASGI applications, such as those of FastAPI and Starlette.

``Monitor`` serves health probes, metrics and a live status page. ``lifespan`` runs a member for as
long as the application runs.

::

    from dynamokv.contrib.asgi import Monitor, lifespan

    app = FastAPI(lifespan=lifespan(shared=True, data_dir="ring"))  # request.app.state.kv
    app.mount("/ring", Monitor())

In tests, ``using(kv)`` makes applications use an existing store instead of starting a member.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, MutableMapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager, nullcontext
from typing import Any, Final, Unpack

from dynamokv.api.blocking import BlockingStore
from dynamokv.api.for_adapters.any_store import (
    STARTUP_WAIT_SECONDS,
    calls_wait_for_join,
)
from dynamokv.config.keywords import NodeSettings
from dynamokv.contrib import web
from dynamokv.contrib.feed_backlogs import FeedBacklogs
from dynamokv.contrib.ring_metrics import RingMetrics, is_client
from dynamokv.errors import DynamoKVError, UsageError
from dynamokv.types import Consistency
from dynamokv.util.durations import Duration
from dynamokv.wire.status import Status

type Message = MutableMapping[str, Any]
type Receive = Callable[[], Awaitable[Message]]
type Send = Callable[[Message], Awaitable[None]]

_given: Final[list[Any]] = []
"""Stores that were passed to ``using``, the innermost last."""

NO_STORE: Final = "app.state.kv is not set: give the application lifespan(...), or use Monitor(kv)"


class Monitor:
    """An ASGI application that serves the probes ``/livez`` and ``/readyz``, and more if asked.

    Args:
        store: a member or a client. For a client, the metrics are those of the whole ring. Default:
            the store of the application in which the monitor is mounted.
        consistency: the consistency level for which ``/readyz`` reports readiness, such as
            ``"ANY"`` if the service's buckets use that level. Default: the store's level. A request
            can also name the level, as in ``/readyz?consistency=ANY``.
        details: also serve the probes' reasons, ``/metrics`` and a status page. They show
            addresses, paths and names without a login, so keep them from the public.
    """

    def __init__(
        self,
        store: Any = None,
        *,
        consistency: Consistency | str | int | None = None,
        details: bool = False,
    ) -> None:
        self._store = store
        self._level = web.parse_level(consistency)
        self._details = details
        self._ring = RingMetrics()
        self._backlogs = FeedBacklogs()

    async def __call__(self, scope: Message, receive: Receive, send: Send) -> None:
        """Answer one request."""
        if scope["type"] != "http":
            return
        path = scope["path"].removeprefix(scope.get("root_path", ""))
        store = self._store
        if store is None:
            store = getattr(getattr(scope.get("app"), "state", None), "kv", None)
        if not self._details and path not in web.PROBES:
            response = web.withheld()  # 404
        elif store is None and web.SHOWN.get(path):
            response = web.failure(path, UsageError(NO_STORE))
        elif not self._details:
            response = web.without_reason(await self._answer(store, path, scope))
        elif path or not scope["path"].rpartition("/")[2]:  # below the mount point, or at its "/"
            response = await self._answer(store, path or "/", scope)
        else:
            # The request is for the mount point without its final slash. At that URL, the status
            # page needs different relative links.
            response = web.page_without_slash(scope["path"].encode())
        headers = [(name.lower().encode(), value.encode()) for name, value in response.headers]
        await send({"type": "http.response.start", "status": response.status, "headers": headers})
        await send({"type": "http.response.body", "body": response.body})

    async def _answer(self, store: Any, path: str, scope: Message) -> web.Response:
        # ``SHOWN`` maps each path to the names of what it asks the store for, such as ``status``.
        if path not in web.SHOWN:
            return web.absent(path)
        if path == "/livez":
            return web.liveness(store)
        reports: dict[str, Any] = {}
        try:
            for name in web.SHOWN[path]:
                if name == "metrics" and is_client(store):
                    reports[name] = await self._ring_metrics(store, reports["status"])
                else:
                    reports[name] = await _ask(store, name)
            if "metrics" in reports:
                backlogs = self._backlogs.figures(store, reports["status"])
                reports["metrics"] = reports["metrics"] | backlogs
        except DynamoKVError as error:
            return web.failure(path, error)
        query = scope.get("query_string", b"").decode("latin-1")
        return web.answer(path, reports, query, self._level)

    async def _ring_metrics(self, client: Any, status: Status) -> dict[str, Any]:
        if isinstance(client, BlockingStore):
            return await asyncio.to_thread(self._ring.read, client, status)
        return await self._ring.read_async(client, status)


async def _ask(store: Any, name: str) -> Any:
    """The store's answer to one name of ``web.SHOWN``, without blocking the event loop."""
    if isinstance(store, BlockingStore):
        return await asyncio.to_thread(web.question(store, name))
    if not is_client(store):
        from dynamokv.api.node import AsyncNode, refresh

        if isinstance(store, AsyncNode):
            await refresh(store)  # otherwise a shared member would show the last status it fetched
    result = web.question(store, name)()
    return await result if inspect.isawaitable(result) else result


def lifespan(
    address: str | None = None,
    *,
    startup_wait: Duration | None = STARTUP_WAIT_SECONDS,
    **settings: Unpack[NodeSettings],
) -> Callable[[Any], AbstractAsyncContextManager[None]]:
    """The ``lifespan`` of an application that is a member: its store is ``app.state.kv``.

    The server opens its port when the member has joined, or after ``startup_wait``. If the member
    has not joined by then, it continues to join in the background. Meanwhile ``/readyz`` answers
    503, and calls that request handlers make to the store raise ``Unavailable``. Start-up code is
    treated differently: its awaited calls wait for the join. Start-up code is a lifespan of yours
    that wraps this one, and any task that it starts.

    Args:
        address, settings: as for ``join_async``.
        startup_wait: in seconds. None keeps the port closed until the member has joined.

    Raises:
        ConfigError, JoinError, StorageError: as ``join_async`` does, within ``startup_wait``.
            Later, a ``JoinTimeout`` begins another attempt. Any other error fails ``/livez``.
    """
    from dynamokv.api.for_adapters.background import BackgroundAsyncNode  # clients don't need it

    @asynccontextmanager
    async def run(app: Any) -> AsyncIterator[None]:
        store = (
            nullcontext(_given[-1])
            if _given
            else BackgroundAsyncNode(address, startup_wait, **settings)
        )
        async with store as app.state.kv:
            # Let the calls of start-up code wait for the join. A context variable reaches that code
            # and its tasks, but no request handler.
            calls_wait_for_join.set(True)
            try:
                yield
            finally:
                calls_wait_for_join.set(False)  # reset() fails if another task ends the lifespan
                del app.state.kv  # a later request must not find a closed store

    return run


@contextmanager
def using(kv: Any) -> Iterator[None]:
    """For tests: applications that start inside this block use ``kv`` instead of a new member.

    Args:
        kv: ``dynamokv_node`` of the pytest plug-in, or any other store for asyncio.
    """
    awaited = getattr(kv, "asynchronous", kv)
    if isinstance(awaited, BlockingStore):
        raise UsageError("using() needs an asyncio store: pass dynamokv_node, or an AsyncNode")
    _given.append(awaited)
    try:
        yield
    finally:
        _given.remove(awaited)

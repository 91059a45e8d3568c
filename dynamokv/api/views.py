"""Blocking views of asyncio members and clients, which ``kv.blocking`` returns.

A view has the calls of a ``Node`` or a ``Client``, except for ``close``: the view ends when its
*handle*, the asyncio member or client, is closed.
"""

from __future__ import annotations

import inspect
from collections.abc import Sequence
from functools import partial
from typing import Any, cast

from dynamokv.api.management import (
    AsyncManagement,
    BlockingClientRole,
    BlockingManagement,
    BlockingMemberRole,
)
from dynamokv.api.plumbing.sessions.view import for_threads
from dynamokv.api.plumbing.sessions.waiters import STUCK, VIEW_SECONDS
from dynamokv.config import ClientConfig, NodeConfig
from dynamokv.errors import ReadFailed
from dynamokv.types import RateLimit
from dynamokv.util.durations import Duration
from dynamokv.util.interrupts import raise_interrupt
from dynamokv.wire.messages import Management
from dynamokv.wire.status import Status


class _View(BlockingManagement):
    """What both views share. ``_target`` is the session of the asyncio handle, and runs coroutines
    on its event loop. ``_session`` is the one through which threads make the inherited calls."""

    def __init__(self, handle: AsyncManagement) -> None:
        self._handle: Any = handle
        self._target = handle._session
        self._session: Any = for_threads(handle._session)
        self._scope = handle._scope

    def _describe(self) -> str:
        return f"of {self._handle!r}"

    def status(self) -> Status:
        """Return the result of ``status()`` on the asyncio member or client."""
        return cast("Status", self._document("status"))

    def metrics(self) -> dict[str, Any]:
        """Return the result of ``metrics()`` on the asyncio member or client."""
        return self._document("metrics")

    def ring(self) -> dict[str, Any]:
        """Return a dict that says which members store each partition of the key space."""
        return self._document("ring")

    def _document(self, name: str) -> dict[str, Any]:
        """The result of the handle's method ``name``, which is called on its event loop."""

        async def ask() -> Any:
            await self._handle._refresh()  # brings ``status()`` and ``metrics()`` up to date
            found = getattr(self._handle, name)()  # a member knows it, a client has to ask
            return await found if inspect.isawaitable(found) else found

        document: dict[str, Any] = self._await(ask)
        return document

    def _await(self, function: Any) -> Any:
        """Run a coroutine function on the handle's event loop, and block until it returns."""
        try:
            return self._target.await_on_loop(function, self._scope.budget_ms / 1000 + VIEW_SECONDS)
        except TimeoutError as error:
            raise_interrupt(error)  # raises only if the error came from a signal handler
            # A plain ``TimeoutError`` means that the event loop has not answered. A subclass of it
            # is an error of the call itself.
            if type(error) is TimeoutError:
                raise ReadFailed(needed=1, got=0, failed=(), detail=STUCK) from None
            raise

    def _manage(
        self, action: Management, names: Sequence[str], timeout: Duration | None, **options: Any
    ) -> dict[str, Any]:
        change = partial(self._handle._manage, action, names, timeout, **options)
        result: dict[str, Any] = self._target.await_on_loop(change, None)
        return result


class ClientView(_View, BlockingClientRole):
    """The blocking view of an ``AsyncClient``."""

    @property
    def config(self) -> ClientConfig:
        """The settings of the client."""
        config: ClientConfig = self._handle.config
        return config


class NodeView(_View, BlockingMemberRole):
    """The blocking view of an ``AsyncNode``."""

    @property
    def config(self) -> NodeConfig:
        """The settings of the member."""
        config: NodeConfig = self._handle.config
        return config

    @property
    def address(self) -> str:
        """The ``host:port`` at which other members and clients reach this member."""
        return str(self._handle.address)

    @property
    def node_id(self) -> str:
        """The unique id of this member in the ring, as a hexadecimal string."""
        return str(self._handle.node_id)

    def _limit(
        self, limit: RateLimit | str | float | None, bucket: str | None, each_client: bool
    ) -> None:
        async def change() -> None:
            self._handle._limit(limit, bucket, each_client)

        self._await(change)

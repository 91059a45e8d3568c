"""Clients, which own no data: ``Client``, ``AsyncClient``, and ``connect``.

This file only loads a client's settings, and opens and closes its connection. ``get``, ``put`` and
the other calls are inherited from the ``...ClientRole`` classes. They use ``_scope``, the defaults
for calls, and ``_session``, the connection. A blocking client runs that connection on a thread of
its own, and an asyncio client on the application's event loop.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Hashable, Sequence
from contextvars import Context
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self, Unpack

from dynamokv.api.management import AsyncClientRole, BlockingClientRole
from dynamokv.api.plumbing import calls
from dynamokv.api.plumbing.defaults import DEFAULT_CLUSTER, NO_ADDRESSES, given
from dynamokv.api.plumbing.handles import AsyncClosing, ThreadHandle
from dynamokv.api.plumbing.sessions.connection import RingConnection
from dynamokv.api.plumbing.sessions.lazy import LazySession
from dynamokv.api.plumbing.sessions.policy import SharingPolicy
from dynamokv.api.scopes import scope_of
from dynamokv.api.views import ClientView
from dynamokv.config import ClientConfig
from dynamokv.config.url import BOTH_TIMEOUTS
from dynamokv.errors import ConfigError
from dynamokv.runtime.startup.client import open_client
from dynamokv.util.durations import Duration

if TYPE_CHECKING:
    from dynamokv.config.keywords import ClientOverrides

CONNECT_SECONDS = 10.0
THREAD_NAME = "dynamokv-client"


def _session(config: ClientConfig, seconds: float) -> RingConnection:
    opener = partial(open_client, config, seconds)
    hint = "this client is not connected"
    return RingConnection(opener, hint, switch_interval=config.switch_interval)


class RealClient(ABC):
    """What ``Client`` and ``AsyncClient`` share."""

    config: ClientConfig
    _session: RingConnection | LazySession

    def __init__(
        self,
        nodes: Sequence[str] = NO_ADDRESSES,
        *,
        cluster: str = DEFAULT_CLUSTER,
        config: ClientConfig | str | Path | None = None,
        connect_timeout: Duration | None = None,
        timeout: Duration = CONNECT_SECONDS,
        **overrides: Unpack[ClientOverrides],
    ) -> None:
        # Arguments that were not given come from the environment, the file and the defaults.
        explicit = given({"nodes": nodes, "cluster": cluster})
        self.config = ClientConfig.load(config, **explicit, **overrides)
        self._scope = scope_of(self.config)
        if connect_timeout is None:
            self._set_up(calls.milliseconds("timeout", timeout) / 1000)
        # ``timeout`` is the older name of ``connect_timeout``, and only one of the two may be
        # given. The test with ``is`` shows whether ``timeout`` was left at its default.
        elif timeout is CONNECT_SECONDS:
            self._set_up(calls.milliseconds("connect_timeout", connect_timeout) / 1000)
        else:
            raise ConfigError(BOTH_TIMEOUTS)
        # The cached definitions of indexes and feeds are valid for one topology of this ring.
        self._scope.catalogs.follow(self._session)

    @abstractmethod
    def _set_up(self, seconds: float) -> None:
        """Make the session, which waits this long for its connection."""

    def _describe(self) -> str:
        config = self.config
        (life, _) = self._session.peek()
        return f"of ring {config.cluster!r} at {','.join(config.nodes)}, {life.name.lower()}"


class AsyncClient(RealClient, AsyncClientRole, AsyncClosing):
    """The asyncio client of a ring. It stores no data, sends its calls to a member that stores the
    key, and fails over to other members. It connects at its first call, or in ``async with``. The
    arguments are those of ``connect``."""

    _session: RingConnection

    def _set_up(self, seconds: float) -> None:
        self._session = _session(self.config, seconds)
        self._session.opens_at_first_call = True
        # Remember the running event loop. If the first call comes from another thread, that thread
        # asks this loop to open the connection.
        self._session.note_loop()

    @property
    def blocking(self) -> ClientView:
        """A blocking version of this object, for ``def`` handlers and other threads: call its
        methods without ``await``. They raise ``UsageError`` on the event loop's own thread."""
        return ClientView(self)

    async def start(self) -> Self:
        """Connect now instead of at the first call, and return this client. Raises ``JoinError`` if
        no member of the ring answers."""
        await self._session.open()
        return self

    async def aclose(self) -> None:
        """Close this client's connections, within 2 seconds. Later calls raise ``ClosedError``."""
        await self._session.close()

    async def ring(self) -> dict[str, Any]:
        """Return a dict that says which members store each partition of the key space."""
        # A call without a request connects the client, if it is not connected yet.
        await self._run(calls.nothing())
        # Fetch the latest topology, in a task that inherits none of the caller's context variables.
        await asyncio.create_task(self._session.here().catch_up(), context=Context())
        return await super().ring()

    async def _open(self) -> None:
        await self._session.open()


DistributedKVStore = AsyncClient
"""Another name of ``AsyncClient``."""


class Client(RealClient, BlockingClientRole, ThreadHandle):
    """The blocking, thread-safe client of a ring. It stores no data, and sends its calls to a
    member that stores the key. ``Client(...)`` is the same as ``connect(...)``."""

    _session: RingConnection | LazySession

    def _set_up(self, seconds: float) -> None:
        self._session = _session(self.config, seconds)
        self._session.start(THREAD_NAME)

    @classmethod
    def _lazy(cls, config: ClientConfig, timeout: Duration, key: Hashable) -> Self:
        """A client that connects at its first use. Such clients share one connection if they have
        the same ``key``."""
        client = cls.__new__(cls)
        client.config, client._scope = config, scope_of(config)
        seconds = calls.milliseconds("timeout", timeout) / 1000
        client._session = LazySession(
            SharingPolicy(partial(_session, config, seconds), THREAD_NAME, key)
        )
        client._scope.catalogs.follow(client._session)
        return client

    def ring(self) -> dict[str, Any]:
        """Return a dict that says which members store each partition of the key space."""
        # Fetch the latest topology: a client is not told of each change.
        self._session.run(lambda runtime: runtime.catch_up())
        return super().ring()


def connect(
    nodes: Sequence[str] = NO_ADDRESSES,
    *,
    cluster: str = DEFAULT_CLUSTER,
    config: ClientConfig | str | Path | None = None,
    connect_timeout: Duration | None = None,
    timeout: Duration = CONNECT_SECONDS,
    **overrides: Unpack[ClientOverrides],
) -> Client:
    """Connect to a ring, and return a blocking ``Client``, which stores no data itself.

    Args:
        nodes: ``host:port`` addresses of members. Give at least two, in case one is down.
        cluster: the ring's name.
        config: a ``ClientConfig``, or the path of a TOML file.
        connect_timeout: seconds to wait for a member to answer; 10 by default.
        timeout: the older name of ``connect_timeout``.
        overrides: any other field of ``ClientConfig``, such as ``request_timeout`` for calls.

    Raises:
        ConfigError: a setting is invalid.
        JoinError: no member answered, or the member belongs to another ring.
    """
    return Client(
        nodes,
        cluster=cluster,
        config=config,
        connect_timeout=connect_timeout,
        timeout=timeout,
        **overrides,
    )

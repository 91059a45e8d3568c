"""Clients, which own no data: ``Client``, ``DistributedKVStore``, and ``connect``."""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Self

from dynamokv.api import calls
from dynamokv.api.defaults import DEFAULT_CLUSTER, NO_ADDRESSES, given
from dynamokv.api.handles import AsyncClosing, ThreadHandle
from dynamokv.api.management import AsyncManagement, BlockingManagement
from dynamokv.api.sessions.lazy import LazySession
from dynamokv.api.sessions.session import Session
from dynamokv.api.views import ClientView
from dynamokv.config import ClientConfig
from dynamokv.runtime import owners
from dynamokv.runtime.startup.client import open_client
from dynamokv.wire.messages import Management

CONNECT_SECONDS = 10.0
THREAD_NAME = "dynamokv-client"


def load_config(
    nodes: Sequence[str],
    cluster: str,
    config: ClientConfig | str | Path | None,
    overrides: dict[str, Any],
) -> ClientConfig:
    """The settings of a client. Arguments that were not given come from the environment, the file
    and the defaults."""
    explicit = given({"nodes": nodes, "cluster": cluster})
    return ClientConfig.load(config, **explicit, **overrides)


def _session(config: ClientConfig, seconds: float) -> Session:
    return Session(lambda: open_client(config, seconds), "this client is not connected")


class DistributedKVStore(AsyncManagement, AsyncClosing):
    """The asyncio client. It routes each call to an owner of the key, fails over to other members,
    and keeps its seeds for ever.

    It connects at its first call, or with ``async with``.

    Args:
        nodes: addresses of members; two or more, because a member may be down.
        cluster: the ring's name.
        config: a ``ClientConfig``, or the path of a TOML file.
        timeout: seconds to find the ring.
        overrides: any other field of ``ClientConfig``.
    """

    _session: Session

    def __init__(
        self,
        nodes: Sequence[str] = NO_ADDRESSES,
        *,
        cluster: str = DEFAULT_CLUSTER,
        config: ClientConfig | str | Path | None = None,
        timeout: float = CONNECT_SECONDS,
        **overrides: Any,
    ) -> None:
        self.config = load_config(nodes, cluster, config, overrides)
        self._scope = calls.scope_of(self.config)
        seconds = calls.milliseconds("timeout", timeout) / 1000
        self._session = _session(self.config, seconds)
        self._session.opens_at_first_call = True
        self._session.note_loop()

    @property
    def blocking(self) -> ClientView:
        """The same calls without ``await``, for ``def`` handlers and other threads. They run on the
        event loop of this handle, and raise ``UsageError`` on the thread of that loop."""
        return ClientView(self)

    async def start(self) -> Self:
        """Connect now instead of at the first call."""
        await self._session.open()
        return self

    async def aclose(self) -> None:
        """Close, within 2 s."""
        await self._session.close()

    async def leave(self, member: str, *, timeout: float | None = None) -> None:
        """Let a member leave the ring for good. Return when the others have all that it owns. It
        serves nothing any more, and its process may be stopped.

        Args:
            member: its address, or the start of its id.
            timeout: in seconds; None waits until the change is done.

        Raises:
            ChangeRefused: it is the last member, or there is none of this name.
            ChangeTimeout: the change goes on.
        """
        await self._manage(Management.LEAVE, [member], timeout)

    async def status(self) -> dict[str, Any]:
        """The status of any member that answers."""
        return await self._run(calls.ask_status(self._scope))

    async def metrics(self) -> dict[str, Any]:
        """The metrics of any member that answers."""
        return await self._run(calls.ask_metrics(self._scope))

    async def ring(self) -> dict[str, Any]:
        """The owners of each partition, as this client knows them."""
        return owners.ring(await self._session.open())

    async def _open(self) -> None:
        await self._session.open()


class Client(BlockingManagement, ThreadHandle):
    """The blocking client, which ``connect`` returns. Any thread may use it.

    Args: as for ``DistributedKVStore``. Unlike that class, it connects at once.
    """

    _session: Session | LazySession

    def __init__(
        self,
        nodes: Sequence[str] = NO_ADDRESSES,
        *,
        cluster: str = DEFAULT_CLUSTER,
        config: ClientConfig | str | Path | None = None,
        timeout: float = CONNECT_SECONDS,
        **overrides: Any,
    ) -> None:
        self.config = load_config(nodes, cluster, config, overrides)
        self._scope = calls.scope_of(self.config)
        seconds = calls.milliseconds("timeout", timeout) / 1000
        self._session = _session(self.config, seconds)
        self._session.start(THREAD_NAME)

    @classmethod
    def _lazy(cls, config: ClientConfig, timeout: float, key: Hashable) -> Self:
        """A client that connects at its first use. Those with equal keys share a connection."""
        client = cls.__new__(cls)
        client.config, client._scope = config, calls.scope_of(config)
        seconds = calls.milliseconds("timeout", timeout) / 1000
        client._session = LazySession(partial(_session, config, seconds), THREAD_NAME, key)
        return client

    def leave(self, member: str, *, timeout: float | None = None) -> None:
        """Let a member leave the ring for good. Return when the others have all that it owns. It
        serves nothing any more, and its process may be stopped.

        Args:
            member: its address, or the start of its id.
            timeout: in seconds; None waits until the change is done.

        Raises:
            ChangeRefused: it is the last member, or there is none of this name.
            ChangeTimeout: the change goes on.
        """
        self._manage(Management.LEAVE, [member], timeout)

    def status(self) -> dict[str, Any]:
        """The status of any member that answers."""
        return self._run(calls.ask_status(self._scope))

    def metrics(self) -> dict[str, Any]:
        """The metrics of any member that answers."""
        return self._run(calls.ask_metrics(self._scope))

    def ring(self) -> dict[str, Any]:
        """The owners of each partition, as this client knows them."""
        return self._session.view(owners.ring)


def connect(
    nodes: Sequence[str] = NO_ADDRESSES,
    *,
    cluster: str = DEFAULT_CLUSTER,
    config: ClientConfig | str | Path | None = None,
    timeout: float = CONNECT_SECONDS,
    **overrides: Any,
) -> Client:
    """A blocking client of the ring that these members belong to.

    Raises:
        ConfigError: a setting is wrong; the message names it.
        JoinError: no member answered, or it belongs to another ring.
    """
    return Client(nodes, cluster=cluster, config=config, timeout=timeout, **overrides)

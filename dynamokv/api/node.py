"""Members: ``Node``, ``AsyncNode``, ``join`` and ``join_async``."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self, cast

from dynamokv.api import calls
from dynamokv.api.defaults import DEFAULT_CLUSTER, DEFAULT_WEIGHT, NO_ADDRESSES, given
from dynamokv.api.handles import AsyncClosing, Limiting, ThreadHandle
from dynamokv.api.management import AsyncManagement, BlockingManagement
from dynamokv.api.sessions.lazy import LazySession
from dynamokv.api.sessions.session import Session
from dynamokv.api.views import NodeView
from dynamokv.config import NodeConfig
from dynamokv.config.parsing import rate_limit
from dynamokv.runtime import metrics, owners, status
from dynamokv.runtime.loop import Runtime
from dynamokv.runtime.rate_limits import apply_limits, changed
from dynamokv.runtime.startup.member import open_node
from dynamokv.runtime.startup.rejoin import rejoin
from dynamokv.types import RateLimit
from dynamokv.wire.messages import Management

if TYPE_CHECKING:
    from dynamokv.runtime.shared.host import WorkerRuntime

JOIN_SECONDS = 30.0
THREAD_NAME = "dynamokv-node"


def load_config(
    address: str | None,
    seeds: Sequence[str],
    data_dir: str | Path | None,
    cluster: str,
    zone: str | None,
    weight: int,
    config: NodeConfig | str | Path | None,
    overrides: dict[str, Any],
) -> NodeConfig:
    """The settings of a member. Arguments that were not given come from the environment, the file
    and the defaults."""
    explicit = given(
        {
            "address": address,
            "seeds": seeds,
            "data_dir": data_dir,
            "cluster": cluster,
            "zone": zone,
            "weight": weight,
        }
    )
    return NodeConfig.load(config, **explicit, **overrides)


def _session(node: AsyncNode | Node, seconds: float, hint: str) -> Session:
    """The session of a member. Without a data directory, nothing ties it to its old place."""
    if node.config.shared:
        from dynamokv.runtime.shared.host import open_shared  # most members are not shared

        return Session(lambda: open_shared(node.config, seconds), hint)
    in_memory = node.config.data_dir is None
    again = (lambda lost: rejoin(lost, node.config, seconds)) if in_memory else None
    return Session(lambda: open_node(node.config, seconds), hint, again)


def _limiter(
    node: AsyncNode | Node, limit: RateLimit | str | float | None, bucket: str | None, each: bool
) -> Callable[[Runtime], None]:
    """Change a rate limit in the configuration. Returns what has to be done with the runtime."""
    node.config = config = changed(node.config, limit, bucket, each)
    if not config.shared:
        return lambda runtime: apply_limits(runtime, config)
    parsed = None if limit is None else rate_limit(limit)
    return lambda runtime: cast("WorkerRuntime", runtime).change_limit(parsed, bucket, each)


class AsyncNode(AsyncManagement, Limiting, AsyncClosing):
    """A member of the ring on the running asyncio loop: ``async with AsyncNode(...) as kv``.

    Args: as for ``join``.
    """

    _session: Session

    def __init__(
        self,
        address: str | None = None,
        *,
        seeds: Sequence[str] = NO_ADDRESSES,
        data_dir: str | Path | None = None,
        cluster: str = DEFAULT_CLUSTER,
        zone: str | None = None,
        weight: int = DEFAULT_WEIGHT,
        config: NodeConfig | str | Path | None = None,
        timeout: float = JOIN_SECONDS,
        **overrides: Any,
    ) -> None:
        self.config = load_config(
            address, seeds, data_dir, cluster, zone, weight, config, overrides
        )
        self._scope = calls.scope_of(self.config)
        seconds = calls.milliseconds("timeout", timeout) / 1000
        self._session = _session(
            self,
            seconds,
            "this member was not started: use 'async with', or 'await dynamokv.join_async(...)'",
        )

    @property
    def blocking(self) -> NodeView:
        """The same calls without ``await``, for ``def`` handlers and other threads. They run on the
        event loop of this handle, and raise ``UsageError`` on the thread of that loop."""
        return NodeView(self)

    async def start(self) -> Self:
        """Join the ring, and return when this member can serve. ``async with`` calls it."""
        await self._session.open()
        return self

    async def aclose(self) -> None:
        """Stop, within 2 s. The member stays in the ring, and returns when it is started on its
        data directory."""
        await self._session.close()

    async def leave(self, *, timeout: float | None = None) -> None:
        """Leave the ring for good. Return when the others have all that this member owns. Then
        close it: it serves nothing any more, and its data directory is of no use.

        Args:
            timeout: in seconds; None waits until the change is done.

        Raises:
            ChangeRefused: it is the last member.
            ChangeTimeout: the change goes on, as long as this member runs.
        """
        await self._manage(Management.LEAVE, [self.node_id], timeout)

    def _limit(
        self, limit: RateLimit | str | float | None, bucket: str | None, each_client: bool
    ) -> None:
        _limiter(self, limit, bucket, each_client)(self._session.running())

    @property
    def address(self) -> str:
        """The address that peers use, with the real port."""
        return self._session.running().address

    @property
    def node_id(self) -> str:
        """This member's id, in hex."""
        return self._session.running().node_id.hex()

    def status(self) -> dict[str, Any]:
        """The state of this member, of its store, and of every member as this one sees it."""
        return self._session.running().told("status") or status.node_status(
            self._session.running(), self.config
        )

    def metrics(self) -> dict[str, Any]:
        """Latencies, cache hit rate, disk use, replication lag, and the event counters."""
        return self._session.running().told("metrics") or metrics.node_metrics(
            self._session.running(), self.config
        )

    def ring(self) -> dict[str, Any]:
        """The owners of each partition."""
        return owners.ring(self._session.running())

    async def _refresh(self) -> None:
        await refresh(self)


async def refresh(node: AsyncNode) -> None:
    """Make ``status()`` and ``metrics()`` new. Those of a shared member tell its last answer."""
    if node.config.shared and node._session.opened:
        await cast("WorkerRuntime", node._session.running()).refresh()


class Node(BlockingManagement, Limiting, ThreadHandle):
    """A member of the ring on a thread of its own, which ``join`` returns. Any thread may use it.

    Args: as for ``join``. Unlike ``AsyncNode``, it joins at once.
    """

    _session: Session | LazySession

    def __init__(
        self,
        address: str | None = None,
        *,
        seeds: Sequence[str] = NO_ADDRESSES,
        data_dir: str | Path | None = None,
        cluster: str = DEFAULT_CLUSTER,
        zone: str | None = None,
        weight: int = DEFAULT_WEIGHT,
        config: NodeConfig | str | Path | None = None,
        timeout: float = JOIN_SECONDS,
        **overrides: Any,
    ) -> None:
        self.config = load_config(
            address, seeds, data_dir, cluster, zone, weight, config, overrides
        )
        self._scope = calls.scope_of(self.config)
        seconds = calls.milliseconds("timeout", timeout) / 1000
        if self.config.shared:
            # A forked child opens it again.
            self._session = LazySession(lambda: self._new_session(seconds), THREAD_NAME)
            self._session.open()
        else:
            self._session = self._new_session(seconds)
            self._session.start(THREAD_NAME)

    @classmethod
    def _lazy(cls, config: NodeConfig, timeout: float, key: Hashable) -> Self:
        """A member that joins at its first use. Those with equal keys share a connection."""
        node = cls.__new__(cls)
        node.config, node._scope = config, calls.scope_of(config)
        seconds = calls.milliseconds("timeout", timeout) / 1000
        node._session = LazySession(lambda: node._new_session(seconds), THREAD_NAME, key)
        return node

    def _new_session(self, seconds: float) -> Session:
        return _session(self, seconds, "this member was not started")

    def leave(self, *, timeout: float | None = None) -> None:
        """Leave the ring for good. Return when the others have all that this member owns. Then
        close it: it serves nothing any more, and its data directory is of no use.

        Args:
            timeout: in seconds; None waits until the change is done.

        Raises:
            ChangeRefused: it is the last member.
            ChangeTimeout: the change goes on, as long as this member runs.
        """
        self._manage(Management.LEAVE, [self.node_id], timeout)

    def _limit(
        self, limit: RateLimit | str | float | None, bucket: str | None, each_client: bool
    ) -> None:
        self._session.view(_limiter(self, limit, bucket, each_client))

    @property
    def address(self) -> str:
        """The address that peers use, with the real port."""
        return self._running().address

    @property
    def node_id(self) -> str:
        """This member's id, in hex."""
        return self._running().node_id.hex()

    def status(self) -> dict[str, Any]:
        """The state of this member, of its store, and of every member as this one sees it."""
        if self.config.shared:
            return self._run(calls.ask_status(self._scope))
        return self._session.view(status.node_status, self.config)

    def metrics(self) -> dict[str, Any]:
        """Latencies, cache hit rate, disk use, replication lag, and the event counters."""
        if self.config.shared:
            return self._run(calls.ask_metrics(self._scope))
        return self._session.view(metrics.node_metrics, self.config)

    def ring(self) -> dict[str, Any]:
        """The owners of each partition."""
        return self._session.view(owners.ring)

    def _running(self) -> Runtime:
        return self._session.running()


def join(
    address: str | None = None,
    *,
    seeds: Sequence[str] = NO_ADDRESSES,
    data_dir: str | Path | None = None,
    cluster: str = DEFAULT_CLUSTER,
    zone: str | None = None,
    weight: int = DEFAULT_WEIGHT,
    config: NodeConfig | str | Path | None = None,
    timeout: float = JOIN_SECONDS,
    **overrides: Any,
) -> Node:
    """Make this process a member of the ring, and return when it can serve.

    If there is no ring yet, the process with the least address in ``seeds`` founds it. Every other
    process joins. ``seeds=()`` founds a ring of one.

    Args:
        address: ``host:port`` to bind; port 0 picks a free one.
        seeds: where to find the ring, the same list everywhere.
        data_dir: where identity and data are stored; None keeps everything in memory.
        cluster: the ring's name.
        zone: failure domain of this member; replicas go to distinct zones.
        weight: relative share of the data.
        config: a ``NodeConfig``, or the path of a TOML file.
        timeout: seconds to wait until this member can serve. While it copies its share of the data,
            they count from the last progress.
        overrides: any other field of ``NodeConfig``, for example ``durability="interval"``,
            ``replace="10.0.0.7:7401"`` or ``wait=False``.

    Raises:
        ConfigError: a setting is wrong; the message names it.
        JoinError: no ring, another ring, or a refusal; the message says which.
        StorageError: the data directory cannot be used.
    """
    return Node(
        address,
        seeds=seeds,
        data_dir=data_dir,
        cluster=cluster,
        zone=zone,
        weight=weight,
        config=config,
        timeout=timeout,
        **overrides,
    )


async def join_async(
    address: str | None = None,
    *,
    seeds: Sequence[str] = NO_ADDRESSES,
    data_dir: str | Path | None = None,
    cluster: str = DEFAULT_CLUSTER,
    zone: str | None = None,
    weight: int = DEFAULT_WEIGHT,
    config: NodeConfig | str | Path | None = None,
    timeout: float = JOIN_SECONDS,
    **overrides: Any,
) -> AsyncNode:
    """``join`` for the running asyncio loop."""
    node = AsyncNode(
        address,
        seeds=seeds,
        data_dir=data_dir,
        cluster=cluster,
        zone=zone,
        weight=weight,
        config=config,
        timeout=timeout,
        **overrides,
    )
    return await node.start()

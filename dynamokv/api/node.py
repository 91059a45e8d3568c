"""Members: ``Node``, ``AsyncNode``, ``join`` and ``join_async``.

This file loads a member's settings, starts and stops it, and reports on it. ``get``, ``put`` and
the other calls are inherited from the ``...MemberRole`` classes. They use ``_scope``, the defaults
for calls, and ``_session``, which owns the *runtime*: the running member on its event loop. The
session's ``view`` calls a function with the runtime on that loop, and returns the result.

With the setting ``shared``, the processes of a host share one member. The runtime of each is then a
*worker*, which passes its requests to that member.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Hashable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, Self, Unpack, cast

from dynamokv.api.inspection import reports
from dynamokv.api.management import AsyncMemberRole, BlockingMemberRole, MemberRole
from dynamokv.api.max_stale.metrics import with_own_metrics
from dynamokv.api.plumbing import calls
from dynamokv.api.plumbing.defaults import DEFAULT_CLUSTER, DEFAULT_WEIGHT, NO_ADDRESSES, given
from dynamokv.api.plumbing.handles import AsyncClosing, ThreadHandle
from dynamokv.api.plumbing.sessions.connection import RingConnection
from dynamokv.api.plumbing.sessions.lazy import LazySession
from dynamokv.api.plumbing.sessions.policy import SharingPolicy
from dynamokv.api.scopes import scope_of
from dynamokv.api.views import NodeView
from dynamokv.config import NodeConfig
from dynamokv.config.parsing import rate_limit
from dynamokv.config.settings import has_files
from dynamokv.config.url import load_member
from dynamokv.runtime.process.loop import Hooks, Runtime
from dynamokv.runtime.process.rate_limits import apply_limits, changed
from dynamokv.runtime.reports import metrics, status
from dynamokv.runtime.servers import uwsgi
from dynamokv.runtime.shutdown.leaving import may_hand_over
from dynamokv.runtime.startup.member import open_node
from dynamokv.runtime.startup.rejoin import rejoin
from dynamokv.types import RateLimit
from dynamokv.util.durations import Duration
from dynamokv.wire.status import Status

if TYPE_CHECKING:
    from dynamokv.config.keywords import NodeOverrides
    from dynamokv.runtime.shared.worker import WorkerRuntime

JOIN_SECONDS = 30.0
THREAD_NAME = "dynamokv-node"


def _session(node: RealMember, seconds: float, hint: str) -> RingConnection:
    """Make the connection of a member, without opening it. ``seconds`` is the timeout of its join,
    and ``hint`` the error message for a call that comes before it is opened."""
    interval = node.config.switch_interval  # how long a thread waits for the GIL
    hands_over = may_hand_over(node.config)  # whether the ring may need it when it stops
    if node.config.shared:
        # With "attach", this process never runs the member itself. Otherwise, a member without
        # files is refused while uWSGI loads the application, because the fork would lose its data.
        if node.config.shared != "attach" and not has_files(node.config):
            uwsgi.refuse_member_in_memory()
        return RingConnection(
            lambda hooks: _open_worker(node, seconds, hooks),
            hint,
            switch_interval=interval,
            hands_over=hands_over,
        )
    # The connection calls ``rejoin`` if the member loses its place in the ring.
    return RingConnection(
        lambda hooks: open_node(node.config, seconds, hooks),
        hint,
        lambda lost: rejoin(lost, node.config, seconds),
        switch_interval=interval,
        hands_over=hands_over,
    )


async def _open_worker(node: RealMember, seconds: float, hooks: Hooks) -> Runtime:
    from dynamokv.runtime.shared.worker import open_shared  # most members are not shared

    worker = await open_shared(node.config, seconds, hooks)
    if isinstance(node, AsyncNode):  # its status() cannot wait for the member
        worker.keep_reports_current()
    return worker


class RealMember(MemberRole):
    """What ``Node`` and ``AsyncNode`` share."""

    config: NodeConfig
    _session: RingConnection | LazySession
    _scope: calls.Scope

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
        timeout: Duration = JOIN_SECONDS,
        **overrides: Unpack[NodeOverrides],
    ) -> None:
        # Arguments that were not given come from the URL, the environment, the file and defaults.
        named = {"seeds": seeds, "data_dir": data_dir, "cluster": cluster, "zone": zone}
        explicit = given({**named, "weight": weight, "config": config})
        self.config, timeout_in_url = load_member(address, {**explicit, **overrides})
        # ``is`` tells the default from an equal number that the caller passed. The timeout in the
        # URL counts only if the caller passed none.
        if timeout is JOIN_SECONDS:
            timeout = timeout_in_url or timeout
        self._scope = scope_of(self.config)
        self._set_up(calls.milliseconds("timeout", timeout) / 1000)
        # The cache of index definitions is valid for one topology, which it gets from the session.
        self._scope.catalogs.follow(self._session)

    @abstractmethod
    def _set_up(self, seconds: float) -> None:
        """Make the session, which waits this long for its join."""

    @abstractmethod
    def _report(self, part: Literal["status", "metrics"]) -> dict[str, Any] | None:
        """Fetch the status or the metrics of the member that the processes of this host share. None
        without the setting ``shared``, because the member then belongs to this object alone."""

    def _running(self) -> Runtime:
        return self._session.running()

    def _describe(self) -> str:
        """The text within this object's ``repr``. It opens nothing, and never waits."""
        life, runtime = self._session.peek()
        address = (runtime and runtime.address) or self.config.address
        return f"{address} of ring {self.config.cluster!r}, {life.name.lower()}"

    @property
    def address(self) -> str:
        """The ``host:port`` at which other members and clients reach this member."""
        return self._running().address

    @property
    def node_id(self) -> str:
        """The unique id of this member in the ring, as a hexadecimal string."""
        return self._running().node_id.hex()

    def status(self) -> Status:
        """Return a dict with this member's health, its storage, and which members are up or
        down.

        Its entry ``"read_leases"`` has these fields:

        - ``local_share``: the share of reads that need no request.
        - ``why_not``: what keeps this member from using read leases for the keys that it owns.
        - ``why_no_loans``: what keeps this member from borrowing other keys for local reads.
        - ``held_from``: the owners from which this member holds a read lease.
        - ``without``: the owners that are absent, and whose lease it therefore does not need.
        - ``settled_share``: the share of its store in which even a key's first read is local.
        - ``unsettled_keys``: recently written keys, whose reads still need a quorum.
        - ``granted_to``, ``borrowers``: who holds a lease from this member, and who has borrowed
          keys from it for local reads.
        - ``lent_keys``, ``borrowed_keys``: how many keys it has lent and borrowed.
        - ``paused``, ``paused_borrowers``: the lease holders and the borrowers that this member
          refuses for now, because they have delayed writes.
        - ``mean_wait``: the mean delay, in seconds, of the answers that had to wait for a lease
          holder.
        """
        found = self._report("status") or self._session.view(status.node_status, self.config)
        return cast("Status", found)

    def metrics(self) -> dict[str, Any]:
        """Return a dict of this member's latencies, disk use, replication lag and event
        counters."""
        found = self._report("metrics") or self._session.view(metrics.node_metrics, self.config)
        return with_own_metrics(found, self._session, self._scope)

    def _limit(
        self, limit: RateLimit | str | float | None, bucket: str | None, each_client: bool
    ) -> None:
        """Change a rate limit in the settings, and apply it on the runtime's loop (``view``). If
        the processes of this host share one member, pass the change on to that member."""
        self.config = config = changed(self.config, limit, bucket, each_client)
        if config.shared:
            change = None if limit is None else rate_limit(limit), bucket, each_client
            self._session.view(lambda runtime: cast("WorkerRuntime", runtime).change_limit(*change))
        else:
            self._session.view(apply_limits, config)


class AsyncNode(RealMember, AsyncMemberRole, AsyncClosing):
    """A member of the ring, which stores its share of the data and runs on the current asyncio
    event loop. It takes the arguments of ``join``, and joins in ``async with`` or ``start()``."""

    _session: RingConnection

    def _set_up(self, seconds: float) -> None:
        self._session = _session(
            self,
            seconds,
            "this member was not started: use 'async with', or 'await dynamokv.join_async(...)'",
        )

    @property
    def blocking(self) -> NodeView:
        """A blocking version of this object, for ``def`` handlers and other threads: call its
        methods without ``await``. They raise ``UsageError`` on the event loop's own thread."""
        return NodeView(self)

    async def start(self) -> Self:
        """Join the ring, and return this member once it can serve requests. ``async with`` calls
        this method. It raises the errors of ``join``."""
        await self._session.open()
        return self

    async def aclose(self) -> None:
        """Stop this member, within 2 seconds. The member still belongs to the ring, and resumes
        when it is restarted with the same data directory. To remove it permanently, call
        ``leave``, or set ``leave_on_exit``. With that setting, closing takes longer."""
        await self._session.close()

    def _report(self, part: Literal["status", "metrics"]) -> dict[str, Any] | None:
        # This must not wait, so a process that uses its host's shared member returns the last
        # report that it has fetched from that member.
        found = (runtime := self._running()).last_report(part)
        if found is None or part == "metrics":
            return found
        # Whether the member is healthy and ready depends on this handle's consistency level.
        return dict(reports.status_in(cast("WorkerRuntime", runtime).document, self._scope.level))

    async def _refresh(self) -> None:
        await refresh(self)


async def refresh(node: AsyncNode) -> None:
    """If the member is shared by the processes of its host, fetch a new report from it.
    ``status()`` and ``metrics()`` cannot wait, so they return the last report that was fetched."""
    if node.config.shared and node._session.opened:
        await cast("WorkerRuntime", node._session.running()).refresh()


class Node(RealMember, BlockingMemberRole, ThreadHandle):
    """A member of the ring, which stores its share of the data and runs on a background thread. Its
    methods block and are thread-safe. ``Node(...)`` is the same as ``join(...)``."""

    _session: RingConnection | LazySession

    def _set_up(self, seconds: float) -> None:
        if self.config.shared:
            # The session is lazy, so that a forked child opens a connection of its own.
            policy = SharingPolicy(lambda: self._new_session(seconds), THREAD_NAME)
            self._session = LazySession(policy)
            # In the process from which uWSGI forks, ``keep_open`` opens nothing: each forked worker
            # opens its own connection.
            if uwsgi.is_preloading():
                policy.keep_open()
            else:
                policy.open()
        else:
            self._session = self._new_session(seconds)
            self._session.start(THREAD_NAME)

    @classmethod
    def _lazy(cls, config: NodeConfig, timeout: Duration, key: Hashable) -> Self:
        """A member that joins at its first use. Members with an equal ``key`` share a
        connection."""
        node = cls.__new__(cls)
        node.config, node._scope = config, scope_of(config)
        seconds = calls.milliseconds("timeout", timeout) / 1000
        node._session = LazySession(
            SharingPolicy(lambda: node._new_session(seconds), THREAD_NAME, key)
        )
        node._scope.catalogs.follow(node._session)
        return node

    def _new_session(self, seconds: float) -> RingConnection:
        return _session(self, seconds, "this member was not started")

    def _report(self, part: Literal["status", "metrics"]) -> dict[str, Any] | None:
        ask = reports.ask_status if part == "status" else reports.ask_metrics
        return dict(self._run(ask(self._scope))) if self.config.shared else None


def join(
    address: str | None = None,
    *,
    seeds: Sequence[str] = NO_ADDRESSES,
    data_dir: str | Path | None = None,
    cluster: str = DEFAULT_CLUSTER,
    zone: str | None = None,
    weight: int = DEFAULT_WEIGHT,
    config: NodeConfig | str | Path | None = None,
    timeout: Duration = JOIN_SECONDS,
    **overrides: Unpack[NodeOverrides],
) -> Node:
    """Make this process a member of the ring, and return a ``Node`` once it can serve requests.

    If no ring exists yet, the process whose address sorts first in ``seeds`` creates the ring, and
    the other processes join it. Without ``seeds``, this process creates a ring of its own.

    Args:
        address: ``host:port`` to listen on; port 0 picks a free port. With ``seeds`` and a secret,
            the member finds its own address. This argument may also be the URL of a member that the
            processes of a host share, as for ``from_url``.
        seeds: addresses of members to contact. Give every member the same list.
        data_dir: the directory for this member's identity and data; None keeps both in memory.
            If the member has a secret or listens on the network, None also requires
            ``engine="memory"``, to confirm that choice.
        cluster: the ring's name.
        zone: this member's failure domain, such as a rack. Replicas go to different zones.
        weight: this member's share of the data, relative to the other members.
        config: a ``NodeConfig``, or the path of a TOML file.
        timeout: seconds to wait for the join. The timer is reset whenever more data is copied.
        overrides: any other field of ``NodeConfig``, for example ``durability="interval"``,
            ``region="eu"``, ``replace="10.0.0.7:7401"`` or ``wait=False``.

    Raises:
        ConfigError: a setting is invalid.
        JoinError: no seed answered, the seed belongs to another ring, or the ring refused the join.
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
    timeout: Duration = JOIN_SECONDS,
    **overrides: Unpack[NodeOverrides],
) -> AsyncNode:
    """Make this process a member of the ring, on the running event loop. Return an ``AsyncNode``
    once it can serve requests. Arguments and errors are those of ``join``."""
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

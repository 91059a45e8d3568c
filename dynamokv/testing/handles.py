"""Members and clients of a simulated ring, with the public API that applications use.

A ``SimulatedNode`` replaces a ``dynamokv.Node``, and its ``.asynchronous`` an ``AsyncNode``. A
``SimulatedClient`` replaces a ``Client``, and its ``.asynchronous`` a ``DistributedKVStore``. The
simulated classes have the same base classes and methods as the real classes, so an application
under test accepts them.

A member's object stays valid when its process is restarted.

A simulated process has a ``core``, which is the protocol's state machine, and a member's process
also has a ``committer``, which writes to its store. ``Scope`` holds a handle's defaults for calls.
"""

from __future__ import annotations

from typing import Any, Self

from dynamokv.api.for_adapters.internals import HandleWithSession, Internals
from dynamokv.api.management import (
    AsyncClientRole,
    AsyncManagement,
    AsyncMemberRole,
    BlockingClientRole,
    BlockingManagement,
    BlockingMemberRole,
    MemberRole,
)
from dynamokv.api.max_stale.metrics import with_own_metrics
from dynamokv.api.plumbing.calls import Scope
from dynamokv.api.plumbing.handles import AsyncClosing, Closing
from dynamokv.api.views import ClientView, NodeView
from dynamokv.config import ClientConfig, NodeConfig
from dynamokv.protocol.membership.health.judgement import phase_of
from dynamokv.protocol.node import MemberNode
from dynamokv.runtime.reports import metrics, status
from dynamokv.testing.session import SimulatedSession
from dynamokv.wire.status import Status


class Participant(HandleWithSession):
    """Base of all members and clients.

    Attributes:
        session: sends the calls of this member or client to its process, and survives restarts.
            ``session.running()`` returns the process, and raises if the process is down or paused.
    """

    def __init__(self, session: SimulatedSession, scope: Scope) -> None:
        super().__init__(session, scope)
        self.session = session

    @property
    def name(self) -> str:
        """The name in the simulated ring, such as ``n1`` for a member or ``c1`` for a client."""
        return self.session.machine.name

    @property
    def address(self) -> str:
        """The simulated ``host:port`` address, such as ``n1:1``."""
        return self.session.machine.address

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.name}, {self.session.state}>"


class _Async(AsyncManagement, AsyncClosing):
    session: SimulatedSession

    async def start(self) -> Self:
        """Return this object, which is started already. Raises ``ClosedError`` if it is down."""
        self.session.running()
        return self

    async def aclose(self) -> None:
        """Stop the process cleanly. ``Ring.restart`` starts a member again, but not a client."""
        self.session.stop()


class _Blocking(BlockingManagement, Closing):
    session: SimulatedSession

    def start(self) -> Self:
        """Return this object, which is started already. Raises ``ClosedError`` if it is down."""
        self.session.running()
        return self

    def close(self) -> None:
        """Stop the process cleanly. ``Ring.restart`` starts a member again, but not a client."""
        self.session.stop()


class _SimulatedMember(Participant, MemberRole):
    def __init__(self, session: SimulatedSession, scope: Scope, config: NodeConfig) -> None:
        super().__init__(session, scope)
        session.config = config

    @property
    def config(self) -> NodeConfig:
        """The member's settings."""
        config: NodeConfig = self.session.config
        return config

    @property
    def node_id(self) -> str:
        """This member's id, in hex."""
        return self.session.running().state.node_id.hex()

    def status(self) -> Status:
        """Return this member's state and its view of the ring, as ``Node.status`` does."""
        found, _ = self._status()
        return found

    def _status(self) -> tuple[Status, list[int]]:
        """The status, and the consistency levels that the member can reach now. It always reports
        the background jobs as ``sound``, that is, as not failing."""
        process = self.session.running()
        core = process.core
        committer = process.committer
        assert isinstance(core, MemberNode)
        assert committer is not None
        return status.status_of(
            core,
            self.config,
            phase=phase_of(core.life),
            sound=True,
            disk_error=committer.last_error,
            storage=committer.engine.stats(),
        )

    def metrics(self) -> dict[str, Any]:
        """Return the same metrics as ``Node.metrics``. Durations are in virtual time."""
        session = self.session
        process = session.running()
        core: Any = process.core
        counted = {
            **dict.fromkeys(metrics.WATCHED, 0),  # counters that are reported even while 0
            **process.state.load.counters(),
            **process.state.counters,
            **process.executor.counters,
        }
        # ``fraction`` is the used share of the disk's volume, which is not reported here.
        found = metrics.metrics_of(
            core,
            latencies=process.latencies,
            storage=process.engine.stats(),
            fraction=None,
            loop_lag=0.0,
            calls=process.calls.queue,
            counters=counted,
        )
        return with_own_metrics(found, session, Internals(self).scope)


class AsyncSimulatedNode(_SimulatedMember, _Async, AsyncMemberRole):
    """A simulated ``AsyncNode``. Virtual time passes while a task awaits one of its calls."""

    @property
    def blocking(self) -> NodeView:
        """This handle's blocking API, for threads. Its calls raise ``UsageError`` on a thread that
        runs an event loop."""
        return NodeView(self)


class SimulatedNode(_SimulatedMember, _Blocking, BlockingMemberRole):
    """A member of a simulated ring, with the API of ``Node``. Its attribute ``asynchronous`` is the
    same member with the API of ``AsyncNode``. A change of the membership, such as ``leave``, has a
    default ``timeout`` of 60 s of virtual time."""

    def __init__(self, session: SimulatedSession, scope: Scope, config: NodeConfig) -> None:
        super().__init__(session, scope, config)
        self.asynchronous = AsyncSimulatedNode(session, scope, config)
        session.apply_limits()  # the rate limits of its settings
        # The simulated process calls this to answer a request for its status.
        session.machine.describe = lambda: metrics.document_of(*self._status(), self.metrics())


class _Client(Participant):
    def __init__(self, session: SimulatedSession, scope: Scope, config: ClientConfig) -> None:
        super().__init__(session, scope)
        self.config = config


class AsyncSimulatedClient(_Client, _Async, AsyncClientRole):
    """A simulated ``DistributedKVStore``. Virtual time passes while a task awaits one of its
    calls."""

    @property
    def blocking(self) -> ClientView:
        """This handle's blocking API, for threads. Its calls raise ``UsageError`` on a thread that
        runs an event loop."""
        return ClientView(self)


class SimulatedClient(_Client, _Blocking, BlockingClientRole):
    """A client of a simulated ring, with the API of ``Client``. Its attribute ``asynchronous`` is
    the same client with the API of ``DistributedKVStore``. A change of the membership, such as
    ``leave``, has a default ``timeout`` of 60 s of virtual time."""

    def __init__(self, session: SimulatedSession, scope: Scope, config: ClientConfig) -> None:
        super().__init__(session, scope, config)
        self.asynchronous = AsyncSimulatedClient(session, scope, config)

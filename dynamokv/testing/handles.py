"""Members and clients of a simulated ring, with the public API that applications use.

A ``SimulatedNode`` replaces a ``dynamokv.Node``, and its ``.asynchronous`` an ``AsyncNode``. A
``SimulatedClient`` replaces a ``Client``, and its ``.asynchronous`` a ``DistributedKVStore``. They
share the base classes and calls of the real ones, so an application under test accepts them.

A member's object stays valid when its process is restarted.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any, Self

from dynamokv.api import calls
from dynamokv.api.calls import Scope
from dynamokv.api.copies.metrics import with_own_metrics
from dynamokv.api.handles import AsyncClosing, Closing, Limiting
from dynamokv.api.management import AsyncManagement, BlockingManagement, checked
from dynamokv.api.views import ClientView, NodeView
from dynamokv.config import ClientConfig, NodeConfig
from dynamokv.durations import Duration
from dynamokv.protocol.node import Node
from dynamokv.runtime import metrics, owners, status
from dynamokv.runtime.rate_limits import changed, limit_core
from dynamokv.testing.session import SimulatedCaller, SimulatedSession
from dynamokv.testing.simulation.process import Process
from dynamokv.types import RateLimit
from dynamokv.wire.messages import Management


class Participant:
    """Base of all members and clients.

    Attributes:
        session: the session of its process, which survives restarts.
    """

    def __init__(self, session: SimulatedSession, scope: Scope) -> None:
        self.session = session
        # The base classes of the API declare the session of a real process.
        self._session: Any = session
        self._scope = scope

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


class _AsyncChanges(AsyncManagement):
    session: SimulatedSession

    async def _manage(
        self, action: Management, names: Sequence[str], timeout: Duration | None, **options: Any
    ) -> dict[str, Any]:
        names, seconds = checked(names, timeout, **options)
        lock = self.session.run.lock
        events = SimulatedCaller(self.session).manage(action, names, seconds, **options)
        try:
            while True:
                with lock:
                    next(events)
                await asyncio.sleep(0)
        except StopIteration as done:
            return dict(done.value)
        finally:
            with lock:
                events.close()


class _BlockingChanges(BlockingManagement):
    session: SimulatedSession

    def _manage(
        self, action: Management, names: Sequence[str], timeout: Duration | None, **options: Any
    ) -> dict[str, Any]:
        names, seconds = checked(names, timeout, **options)
        with self.session.run.lock:
            events = SimulatedCaller(self.session).manage(action, names, seconds, **options)
            try:
                while True:
                    next(events)
            except StopIteration as done:
                return dict(done.value)
            finally:
                events.close()


class _Member(Participant, Limiting):
    def __init__(self, session: SimulatedSession, scope: Scope, config: NodeConfig) -> None:
        super().__init__(session, scope)
        session.config = config

    @property
    def config(self) -> NodeConfig:
        """The member's settings."""
        config: NodeConfig = self.session.config
        return config

    def _limit(
        self, limit: RateLimit | str | float | None, bucket: str | None, each_client: bool
    ) -> None:
        self.session.config = changed(self.config, limit, bucket, each_client)
        self._apply_limits(self.session.running())

    def _apply_limits(self, process: Process) -> None:
        limit_core(process.executor, process.watched, self.config)

    @property
    def node_id(self) -> str:
        """This member's id, in hex."""
        return self.session.running().state.node_id.hex()

    def ring(self) -> dict[str, Any]:
        """Return the owners of each partition, as ``Node.ring`` does."""
        return owners.ring(self.session.running())

    def status(self) -> dict[str, Any]:
        """Return this member's state and its view of the ring, as ``Node.status`` does."""
        return self._status()[0]

    def _status(self) -> tuple[dict[str, Any], list[int]]:
        process = self.session.running()
        core, committer = process.core, process.committer
        assert isinstance(core, Node)
        assert committer is not None
        found, levels = status.status_of(
            core,
            self.config,
            phase=status.phase_of(core),
            sound=True,
            disk_error=committer.last_error,
            storage=committer.engine.stats(),
        )
        return {**found, "keys_error": ""}, levels

    def metrics(self) -> dict[str, Any]:
        """Return the same metrics as ``Node.metrics``. Durations are in virtual time."""
        session = self.session
        process = session.running()
        core: Any = process.core
        counted = {
            **dict.fromkeys(metrics.WATCHED, 0),
            **process.state.load.counters(),
            **process.state.counters,
            **process.executor.counters,
        }
        found = metrics.metrics_of(
            process.member_state,
            reads=session.reads,
            writes=session.writes,
            storage=process.engine.stats(),
            fraction=None,
            loop_lag=0.0,
            in_flight=len(core.pending.operations),
            calls=process.calls.queue,
            counters=counted,
        )
        return with_own_metrics(found, session)


class AsyncSimulatedNode(_Member, _AsyncChanges, AsyncClosing):
    """A simulated ``AsyncNode``. Virtual time passes while a task awaits one of its calls."""

    @property
    def blocking(self) -> NodeView:
        """This handle's blocking API, for threads. Its calls raise ``UsageError`` on a thread that
        runs an event loop."""
        return NodeView(self)

    async def start(self) -> Self:
        """Return this member, which is started already. Raises ``ClosedError`` if it is down."""
        self.session.running()
        return self

    async def aclose(self) -> None:
        """Stop the member cleanly. ``Ring.restart`` starts it again."""
        self.session.stop()

    async def leave(self, *, timeout: Duration | None = None) -> None:
        """Leave the ring permanently, as ``AsyncNode.leave`` does. The default ``timeout`` is 60 s
        of virtual time."""
        await self._manage(Management.LEAVE, [self.node_id], timeout)


class SimulatedNode(_Member, _BlockingChanges, Closing):
    """A member of a simulated ring, with the API of ``Node``. Its attribute ``asynchronous`` is the
    same member with the API of ``AsyncNode``."""

    def __init__(self, session: SimulatedSession, scope: Scope, config: NodeConfig) -> None:
        super().__init__(session, scope, config)
        self.asynchronous = AsyncSimulatedNode(session, scope, config)
        session.on_start = self._apply_limits
        self._apply_limits(session.process)
        session.machine.describe = lambda: metrics.document_of(*self._status(), self.metrics())

    def start(self) -> Self:
        """Return this member, which is started already. Raises ``ClosedError`` if it is down."""
        self.session.running()
        return self

    def close(self) -> None:
        """Stop the member cleanly. ``Ring.restart`` starts it again."""
        self.session.stop()

    def leave(self, *, timeout: Duration | None = None) -> None:
        """Leave the ring permanently, as ``Node.leave`` does. The default ``timeout`` is 60 s of
        virtual time."""
        self._manage(Management.LEAVE, [self.node_id], timeout)


class _Client(Participant):
    def __init__(self, session: SimulatedSession, scope: Scope, config: ClientConfig) -> None:
        super().__init__(session, scope)
        self.config = config


class AsyncSimulatedClient(_Client, _AsyncChanges, AsyncClosing):
    """A simulated ``DistributedKVStore``. Virtual time passes while a task awaits one of its
    calls."""

    @property
    def blocking(self) -> ClientView:
        """This handle's blocking API, for threads. Its calls raise ``UsageError`` on a thread that
        runs an event loop."""
        return ClientView(self)

    async def start(self) -> Self:
        """Return this client, which is connected already. Raises ``ClosedError`` if it is
        closed."""
        self.session.running()
        return self

    async def aclose(self) -> None:
        """Close the client. It cannot be restarted."""
        self.session.stop()

    async def leave(self, member: str, *, timeout: Duration | None = None) -> None:
        """Let a member leave the ring permanently, as ``DistributedKVStore.leave`` does."""
        await self._manage(Management.LEAVE, [member], timeout)

    async def ring(self) -> dict[str, Any]:
        """Return the owners of each partition, as ``Client.ring`` does."""
        return owners.ring(self.session.running())

    async def status(self) -> dict[str, Any]:
        """Return the status of any member that answers."""
        return await self._run(calls.ask_status(self._scope))

    async def metrics(self) -> dict[str, Any]:
        """Return the metrics of any member that answers."""
        return with_own_metrics(await self._run(calls.ask_metrics(self._scope)), self._session)


class SimulatedClient(_Client, _BlockingChanges, Closing):
    """A client of a simulated ring, with the API of ``Client``. Its attribute ``asynchronous`` is
    the same client with the API of ``DistributedKVStore``."""

    def __init__(self, session: SimulatedSession, scope: Scope, config: ClientConfig) -> None:
        super().__init__(session, scope, config)
        self.asynchronous = AsyncSimulatedClient(session, scope, config)

    def start(self) -> Self:
        """Return this client, which is connected already. Raises ``ClosedError`` if closed."""
        self.session.running()
        return self

    def close(self) -> None:
        """Close the client. It cannot be restarted."""
        self.session.stop()

    def leave(self, member: str, *, timeout: Duration | None = None) -> None:
        """Let a member leave the ring permanently, as ``Client.leave`` does."""
        self._manage(Management.LEAVE, [member], timeout)

    def ring(self) -> dict[str, Any]:
        """Return the owners of each partition, as ``Client.ring`` does."""
        return owners.ring(self.session.running())

    def status(self) -> dict[str, Any]:
        """Return the status of any member that answers."""
        return self._run(calls.ask_status(self._scope))

    def metrics(self) -> dict[str, Any]:
        """Return the metrics of any member that answers."""
        return with_own_metrics(self._run(calls.ask_metrics(self._scope)), self._session)

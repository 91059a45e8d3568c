"""Members that join in the background, so that the server around them can open its port.

The start waits for the join for at most ``startup_wait`` seconds, which is enough if the ring is up
and the member has little data to copy. After that, ``status()`` says what the member waits for, and
other calls raise ``Unavailable`` until the member serves. Only the awaited calls of the
application's start-up code wait for the join, because that code cannot retry.
"""

from __future__ import annotations

from typing import Any, Final, Self

from dynamokv.api.for_adapters.any_store import calls_wait_for_join
from dynamokv.api.max_stale.metrics import with_own_metrics
from dynamokv.api.node import AsyncNode, Node, RealMember
from dynamokv.api.plumbing import calls
from dynamokv.api.plumbing.sessions.connection import RingConnection
from dynamokv.api.plumbing.sessions.lifecycle import ConnectionState, Life, StillJoining
from dynamokv.config import NodeConfig
from dynamokv.runtime.process.member import MemberRuntime
from dynamokv.runtime.reports import metrics, owners
from dynamokv.runtime.reports.status import node_status
from dynamokv.util.durations import Duration
from dynamokv.wire.status import Status

CHILD_WAIT_SECONDS: Final = 1.0
"""A child that was forked during a background join waits this long for its own connection. The
host's shared member may serve by then, and attaching to it takes far less than this time."""


def _checked(startup_wait: Duration | None) -> float | None:
    return None if startup_wait is None else calls.milliseconds("startup_wait", startup_wait) / 1000


class _Joining(RealMember):
    """A member that reports on itself before it has joined.

    While a join is under way or has failed, the session's ``view_join`` calls the given function
    with the join's ``ConnectionState``. At other times it returns None, and the base class answers.
    """

    def status(self) -> Status:
        """The state of this member, also while it joins."""
        return self._session.view_join(_status, self.config) or super().status()

    def metrics(self) -> dict[str, Any]:
        """The figures of this member, also while it joins."""
        return self._session.view_join(_metrics, self) or super().metrics()

    def ring(self) -> dict[str, Any]:
        """The owners of each partition; none before this member has found its ring."""
        return self._session.view_join(lambda join: owners.ring(_member(join))) or super().ring()


class BackgroundAsyncNode(_Joining, AsyncNode):
    """An ``AsyncNode`` whose first start returns after ``startup_wait`` seconds at the latest."""

    def __init__(self, address: str | None, startup_wait: Duration | None, **settings: Any) -> None:
        super().__init__(address, **settings)
        self._session.lifecycle.startup_wait = _checked(startup_wait)

    async def start(self) -> Self:
        """Begin to join. A second call returns when this member can serve."""
        if self._session.life is not Life.NEW:
            return await super().start()
        await self._session.start_in_background()
        return self

    async def _open(self) -> None:
        """An awaited call runs this first if the member is not open. In start-up code, it waits
        for the join."""
        if calls_wait_for_join.get() and self._session.joining is not None:
            await self.start()
        await super()._open()


class BackgroundNode(_Joining, Node):
    """A ``Node`` whose constructor returns after ``startup_wait`` seconds at the latest."""

    def __init__(self, address: str | None, startup_wait: Duration | None, **settings: Any) -> None:
        self._startup_wait = _checked(startup_wait)
        self._first: RingConnection | None = None
        super().__init__(address, **settings)

    def _new_session(self, seconds: float) -> RingConnection:
        """Make a connection. The handle of a shared member makes another connection in each forked
        child. There, ``_first`` is the parent's connection. If that was not open at the fork, the
        child waits only briefly."""
        session = super()._new_session(seconds)
        if self._first is None:
            self._first = session
            session.lifecycle.startup_wait = self._startup_wait
        elif not self._first.opened:
            session.lifecycle.startup_wait = CHILD_WAIT_SECONDS
        return session


def _member(join: ConnectionState) -> MemberRuntime:
    """The member that is starting. Raises ``Unavailable``, with the reason, if there is none."""
    runtime = join.starting
    if join.life is Life.FAILED:
        raise join.refusal()
    # ``StillJoining`` is an ``Unavailable``. Its arguments say that one answer was needed, that
    # none came, and that no owner failed.
    if runtime is None or runtime.closed:
        raise StillJoining(1, 0, (), "joining: this member is opening its store")
    if not isinstance(runtime, MemberRuntime):
        text = "joining: this process waits for the shared member of its host"
        raise StillJoining(1, 0, (), text)
    return runtime


def _status(join: ConnectionState, config: NodeConfig) -> Status:
    """Until the join is over, the process never reports that it is ready."""
    found = node_status(_member(join), config)
    reason = found["not_ready_because"] or "joining: this member is connecting to the other members"
    found |= {"healthy": False, "ready": False, "ready_at": [], "not_ready_because": reason}
    return {**found, "state": "joining"}


def _metrics(join: ConnectionState, node: RealMember) -> dict[str, Any]:
    return with_own_metrics(
        metrics.node_metrics(_member(join), node.config), node._session, node._scope
    )

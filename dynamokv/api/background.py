"""Members that join in the background, so that the server around them can open its port.

The start waits for ``startup_wait``, which is enough if the ring is up and has little to copy.
After that, ``status()`` says what the member waits for, and other calls raise ``Unavailable`` until
it serves. Only the awaited calls of start-up code wait for the join, because that code cannot
retry.
"""

from __future__ import annotations

from contextvars import ContextVar
from typing import Any, Final, Self

from dynamokv.api import calls
from dynamokv.api.copies.metrics import with_own_metrics
from dynamokv.api.node import AsyncNode, Node
from dynamokv.api.sessions.lazy import LazySession
from dynamokv.api.sessions.session import Session
from dynamokv.durations import Duration
from dynamokv.runtime import metrics, owners
from dynamokv.runtime.startup.joining import Joining

STARTUP_WAIT_SECONDS: Final = 3.0
"""How long a start waits for the join. A ring refuses wrong settings sooner, and a liveness probe
with the defaults of Kubernetes allows ten times as long."""

CHILD_WAIT_SECONDS: Final = 1.0
"""A child that was forked during a background join waits this long for its own join. The member may
serve by then, and attaching to it takes far less."""

calls_wait_for_join: Final = ContextVar("calls_wait_for_join", default=False)
"""True in an application's start-up code, and in the tasks that it starts. A server runs request
handlers in other contexts."""


def _checked(startup_wait: Duration | None) -> float | None:
    return None if startup_wait is None else calls.milliseconds("startup_wait", startup_wait) / 1000


class BackgroundAsyncNode(AsyncNode):
    """An ``AsyncNode`` whose first start returns after ``startup_wait`` seconds at the latest."""

    def __init__(self, address: str | None, startup_wait: Duration | None, **settings: Any) -> None:
        super().__init__(address, **settings)
        self._startup_wait = _checked(startup_wait)

    async def start(self) -> Self:
        """Begin to join. A second call returns when this member can serve."""
        if self._session.join is not None:
            return await super().start()
        await self._session.open_soon(self._startup_wait)
        return self

    def status(self) -> dict[str, Any]:
        """The state of this member, also while it joins."""
        join = self._session.joining
        return super().status() if join is None else join.status(self.config)

    def metrics(self) -> dict[str, Any]:
        """The figures of this member, also while it joins."""
        join = self._session.joining
        return super().metrics() if join is None else _metrics(join, self)

    def ring(self) -> dict[str, Any]:
        """The owners of each partition; none before this member has found its ring."""
        join = self._session.joining
        return super().ring() if join is None else owners.ring(join.member())

    async def _open(self) -> None:
        if calls_wait_for_join.get() and self._session.joining is not None:
            await self.start()
        await super()._open()


class BackgroundNode(Node):
    """A ``Node`` whose constructor returns after ``startup_wait`` seconds at the latest."""

    def __init__(self, address: str | None, startup_wait: Duration | None, **settings: Any) -> None:
        self._startup_wait = _checked(startup_wait)
        self._first: Session | None = None
        super().__init__(address, **settings)

    def _new_session(self, seconds: float) -> Session:
        session = super()._new_session(seconds)
        if self._first is None:
            self._first = session
            session.startup_wait = self._startup_wait
        elif not self._first.opened:
            session.startup_wait = CHILD_WAIT_SECONDS
        return session

    def status(self) -> dict[str, Any]:
        """The state of this member, also while it joins."""
        return self._session.view_join(Joining.status, self.config) or super().status()

    def metrics(self) -> dict[str, Any]:
        """The figures of this member, also while it joins."""
        return self._session.view_join(_metrics, self) or super().metrics()

    def ring(self) -> dict[str, Any]:
        """The owners of each partition; none before this member has found its ring."""
        return self._session.view_join(lambda join: owners.ring(join.member())) or super().ring()


def _metrics(join: Joining, node: AsyncNode | Node) -> dict[str, Any]:
    return with_own_metrics(metrics.node_metrics(join.member(), node.config), node._session)


def join_error(store: object) -> Exception | None:
    """What has ended the background join of this store without success, or None."""
    session = getattr(store, "_session", None)
    join = session.joining if isinstance(session, (Session, LazySession)) else None
    return None if join is None else join.error

"""A join in the background, for a process that has to answer probes meanwhile.

Rules:
    - While the caller still waits, an error is raised to the caller, so a wrong setting fails
      the start of an application.
    - A later ``JoinTimeout`` begins another attempt, because the other hosts may still come up.
      Any other error ends the join, and is kept for the liveness probe.
    - Until the join is over, the process never reports that it is ready.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from dynamokv.config import NodeConfig
from dynamokv.errors import ClosedError, JoinTimeout, Unavailable
from dynamokv.logs import get_logger
from dynamokv.runtime.loop import Runtime
from dynamokv.runtime.startup import readiness
from dynamokv.runtime.status import node_status

log = get_logger("dynamokv.runtime")


class StillJoining(Unavailable):
    """The member has not joined its ring, so nothing was sent."""

    def __str__(self) -> str:
        return self.detail


class Joining:
    """A join that runs as a task of the running loop. ``attempt`` tries once to join.

    Attributes:
        error: what has ended the join without success; None while the join is running.
    """

    def __init__(self, attempt: Callable[[], Awaitable[object]]) -> None:
        self.error: Exception | None = None
        self._starting: Runtime | None = None
        self._is_awaited = True
        self._task = asyncio.create_task(self._join(attempt))

    async def wait(self, seconds: float | None) -> None:
        """Wait for the end of the join, at most ``seconds``. Raises the error that has ended it."""
        try:
            await asyncio.wait([self._task], timeout=seconds)
        finally:
            self._is_awaited = False
        if self.error is not None:
            raise self.error

    async def stop(self) -> None:
        """End the join, and return when it has left nothing open."""
        if not self._task.done():
            if not self._task.cancelling():  # a second time would interrupt its clean-up
                self._task.cancel()
            await asyncio.wait([self._task])

    def refusal(self) -> Unavailable:
        """The error for a call that comes before the member can serve. Any thread may ask."""
        if self.error is not None:
            return StillJoining(1, 0, (), f"this member could not join: {self.error}")
        return StillJoining(
            1,
            0,
            (),
            "this member is still joining its ring: retry later, or see status() for the reason",
        )

    def member(self) -> Runtime:
        """The member that is starting.

        Raises:
            Unavailable: this process has none at the moment; the message says why.
        """
        runtime = self._starting
        if self.error is not None:
            raise self.refusal()
        if runtime is None or runtime.closed:
            raise StillJoining(1, 0, (), "joining: this member is opening its store")
        if runtime.committer is None:
            raise StillJoining(
                1, 0, (), "joining: this process waits for the shared member of its host"
            )
        return runtime

    def status(self, config: NodeConfig) -> dict[str, Any]:
        """The status of the member that is starting. Raises as ``member`` does."""
        found = node_status(self.member(), config)
        reason = (
            found["not_ready_because"] or "joining: this member is connecting to the other members"
        )
        waits = {"healthy": False, "ready": False, "not_ready_because": reason}
        return {**found, **waits, "state": "joining"}

    async def _join(self, attempt: Callable[[], Awaitable[object]]) -> None:
        readiness.on_start.set(self._on_start)
        while self.error is None:
            try:
                await attempt()
            except ClosedError:
                return
            except Exception as error:
                self._on_error(error)
            else:
                self._starting = None
                return

    def _on_start(self, runtime: Runtime) -> None:
        if not self._task.done():  # tasks of the member inherit the context, and may start others
            self._starting = runtime

    def _on_error(self, error: Exception) -> None:
        if self._is_awaited:
            self.error = error
        elif isinstance(error, JoinTimeout):
            log.warning("this member has not joined yet, and retries: %s", error)
        else:
            log.error("this member cannot join, and refuses all requests: %s", error)
            self.error = error

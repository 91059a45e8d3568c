"""The scheduler of a simulated process: locks and elections are renewed in virtual time.

Rules:
    - The timers of a lease belong to its process. They wait while it is paused, and end with it.
    - ``on_lost`` runs between two events of the simulation, so it may make calls of its own.
    - A caller that waits for a lock lets other threads and tasks run, which may release it.
"""

from __future__ import annotations

import asyncio
import threading
import time
from typing import Any, Final

from dynamokv.api.locks.lease import Future
from dynamokv.api.sessions.scheduler import Action, Scheduler, Task
from dynamokv.errors import UsageError
from dynamokv.runtime.thread import ThreadFuture
from dynamokv.testing.ring_run import Run
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import nanoseconds
from dynamokv.wire.messages import Message

WAIT_SECONDS_MAX: Final = 3600.0
"""Virtual time after which a wait without a timeout fails, so that a test with a deadlock ends."""


class _Timer:
    def __init__(self, action: Action) -> None:
        self._action: Action | None = action

    def fire(self) -> None:
        if self._action is not None:
            self._action()

    def cancel(self) -> None:
        self._action = None


class SimulatedScheduler(Scheduler):
    """The scheduler of one process, until that process ends."""

    def __init__(self, run: Run, process: Process) -> None:
        super().__init__(process.machine.random)
        self._run = run
        self._process = process
        self._posted: list[Action] = []

    def post(self, action: Action) -> None:
        """Run an action in the process, after those that were posted before."""
        with self._run.lock:
            self._posted.append(action)
            self._process.later(0, lambda: self._posted.pop(0)())

    def call_later(self, seconds: float, action: Action) -> _Timer:
        """Run an action in the process after a delay on its own clock."""
        clock, timer = self._process.clock, _Timer(action)
        due_ns = clock.due_ns(clock.monotonic() + seconds)
        self._process.later(due_ns - self._run.cluster.now_ns, timer.fire)
        return timer

    def submit(self, request: Message, task: Task) -> None:
        """Send a request, whose reply resumes the task."""
        self._process.calls.submit(request, task)

    def call_application(self, action: Action, *, blocks: bool) -> None:
        """Run a callback as the next event of the simulation."""
        self._run.cluster.schedule.after(0, action)

    def wait(self, future: ThreadFuture, seconds: float | None) -> Any:
        """Let virtual time pass until the future is set."""
        end_ns = self._end_ns(seconds)
        while self._step(future, end_ns, seconds):
            if threading.active_count() > 1:
                time.sleep(0)
        return future.wait()

    async def wait_async(self, future: asyncio.Future[Any], seconds: float | None) -> Any:
        """Let virtual time pass until the future is set. Other tasks run meanwhile."""
        end_ns = self._end_ns(seconds)
        while self._step(future, end_ns, seconds):  # noqa: ASYNC110
            await asyncio.sleep(0)
        return future.result()

    def _end_ns(self, seconds: float | None) -> int:
        return self._run.cluster.now_ns + nanoseconds(seconds or WAIT_SECONDS_MAX)

    def _step(self, future: Future, end_ns: int, seconds: float | None) -> bool:
        """Run one event. Returns False if the future is set."""
        with self._run.lock:
            if not self._process.alive:
                self.close()
            if future.done():
                return False
            if self._run.cluster.now_ns < end_ns:
                self._run.step(end_ns)
                return True
        if seconds is not None:
            raise TimeoutError
        raise UsageError(
            f"{self._process.name} has waited for a lock for {WAIT_SECONDS_MAX:.0f} s of virtual "
            "time: release the lock or heal the ring first, or pass a timeout"
        )

"""Calls from other threads into an event loop that the application runs.

An asyncio member or client runs on the application's loop, and ``kv.blocking`` lets other threads
use it. A blocking member or client has a loop on a thread of this library, a ``LoopThread``. Unlike
that loop, the application's may stop at any time without notice.

Rules:
    - A waiting thread polls whether the loop still runs. Otherwise it could wait forever.
    - A stopped loop may be run again, so a callback that was posted to it may still run.
    - The loop's own thread never waits, because it would wait for itself.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Coroutine
from contextvars import Context
from functools import partial
from typing import Any, Final

from dynamokv.errors import ClosedError, UsageError
from dynamokv.runtime.threads.greenlets import is_beside
from dynamokv.runtime.threads.thread import ThreadFuture
from dynamokv.util import forks
from dynamokv.util.interrupts import raise_interrupt
from dynamokv.util.real_time import monotonic
from dynamokv.util.threads import check_may_wait

CHECK_SECONDS: Final = 0.1
"""A waiting thread notices within this time that the loop has stopped."""

STOPPED: Final = "the event loop that opened this member or client has stopped"
ON_THE_LOOP: Final = (
    "kv.blocking was called on the event loop, where it would deadlock: in 'async def', await the "
    "same call of kv instead. Nothing was applied"
)

_tasks: set[asyncio.Task[Any]] = set()
"""Keeps the running tasks alive, because a loop refers to its tasks only weakly."""


class LoopStopped(ClosedError):
    """The loop stopped after a call was posted to it."""


def running_loop() -> asyncio.AbstractEventLoop | None:
    """The loop that runs on this thread, if there is one."""
    try:
        return asyncio.get_running_loop()
    except RuntimeError as error:
        raise_interrupt(error)  # if a signal handler has raised it
        return None


class ApplicationLoop:
    """The loop of an asyncio handle, with the methods that ``LoopThread`` has for other threads."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._origin = forks.origin()

    @property
    def alive(self) -> bool:
        """Whether the loop runs. False in a forked child, which does not inherit the loop's
        thread."""
        return self._loop.is_running() and not self._origin.is_inherited

    @property
    def runs_here(self) -> bool:
        """Whether the caller runs on the loop, and not in another greenlet beside it."""
        return running_loop() is self._loop and not is_beside(self._loop)

    def check(self) -> None:
        """Raise ``UsageError`` on the loop itself, and ``ClosedError`` if it has stopped."""
        if self.runs_here:
            raise UsageError(ON_THE_LOOP)
        if not self.alive:
            raise ClosedError(STOPPED)

    def post(self, callback: Callable[..., object], *arguments: Any) -> None:
        """Schedule a callback on the loop. Raises ``ClosedError`` if the loop is closed."""
        try:
            self._loop.call_soon_threadsafe(callback, *arguments, context=Context())
        except RuntimeError as error:
            raise_interrupt(error)
            raise ClosedError(STOPPED) from None

    def wait(self, future: ThreadFuture, seconds: float | None) -> Any:
        """The result of a future that the loop sets.

        Raises:
            TimeoutError: after ``seconds``.
            LoopStopped: the loop has stopped first.
        """
        deadline = math.inf if seconds is None else monotonic() + seconds
        while True:
            try:
                return future.wait(max(0.0, min(CHECK_SECONDS, deadline - monotonic())))
            except TimeoutError as error:
                raise_interrupt(error)
                if future.done():  # it was set just now, or its result is a TimeoutError
                    return future.wait()
                if not self.alive:
                    raise LoopStopped(STOPPED) from None
                if monotonic() >= deadline:
                    raise

    def run[T](self, function: Callable[[], Coroutine[Any, Any, T]], seconds: float | None) -> T:
        """Run a coroutine function on the loop, and ``wait`` for it. If the wait is interrupted,
        the coroutine continues."""
        check_may_wait()  # raises on a thread of this library, which would deadlock
        self.check()
        future = ThreadFuture()
        self.post(self._start, future, function)
        result: T = self.wait(future, seconds)
        return result

    def _start(
        self, future: ThreadFuture, function: Callable[[], Coroutine[Any, Any, object]]
    ) -> None:
        task = self._loop.create_task(function())
        _tasks.add(task)
        task.add_done_callback(_tasks.discard)
        # ``asyncio.run`` cancels all tasks at its end.
        task.add_done_callback(partial(future.end_as, if_cancelled=LoopStopped(STOPPED)))

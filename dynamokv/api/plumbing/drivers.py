"""The drivers of calls: ``run`` waits on a thread, and ``run_async`` in a task.

A call is a generator, so that it is written once for the blocking and the asyncio API. It yields
what it has to wait for, and receives the outcome:

- a request, and receives its reply;
- a list of requests, which run concurrently, and receives their replies;
- a number of seconds, and sleeps;
- a ``Wait``, such as ``Until``, and receives its result.

A request is a named tuple. The *session* carries it to the member or client behind the
application's handle. The *scheduler* is the event loop on which that member or client runs.

Rules:
    - An exception that is raised during a wait is not thrown into the call, because the call's
      ``except`` clauses could take a cancellation or an interrupt for a failure of the ring. The
      call is closed instead, at once, so that it cleans up before the caller sees the exception.
    - Nothing runs between the end of a call and the return of its result. A signal handler could
      raise there, and a lock or a message that the call has taken would be lost.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextvars import ContextVar
from functools import partial
from typing import Any, Final, Protocol

from dynamokv.api.plumbing.calls import Call
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.plumbing.sessions.scheduler import Scheduler
from dynamokv.api.plumbing.tracing import traced_call
from dynamokv.errors import UsageError, repr_of
from dynamokv.runtime.threads.thread import ThreadFuture
from dynamokv.util import forks
from dynamokv.util.durations import Duration, in_seconds
from dynamokv.util.interrupts import ignoring
from dynamokv.util.threads import check_may_wait

call_guard: Final[ContextVar[Callable[[Access, Call[Any]], Call[Any]] | None]] = ContextVar(
    "dynamokv_call_guard", default=None
)
"""Wraps each call that the function of a transaction or update makes (``guarded_calls.py``)."""

# A process that such a function forks, as for a pool of workers, is not part of the transaction.
forks.in_child(lambda: call_guard.set(None))


def run[T](session: Access, call: Call[T]) -> T:
    """The result of a call, on this thread. The session is opened first, with its own timeout."""
    session.running()
    if guard := call_guard.get():
        call = guard(session, call)
    try:
        step = next(call)
        while True:
            if isinstance(step, tuple):
                step = call.send(session.call(step))
            elif isinstance(step, list):
                step = call.send(session.call_all(step))
            elif isinstance(step, Wait):
                step = call.send(step.wait())
            else:
                _sleep(session.scheduler(), step)
                step = next(call)
    except StopIteration as done:
        result: T = done.value
        return result
    except BaseException:
        call.close()
        raise


def pause(seconds: float) -> Call[None]:
    """A call that only waits."""
    yield seconds


async def run_async[T](session: Access, call: Call[T], *, has_turn: bool = False) -> T:
    """The result of a call, in this task. The session is opened first, with its own timeout.

    Tasks wait for the opening in the session's ``turnstile``, a queue that keeps their order. A
    caller that is in that queue already, or has passed through it, sets ``has_turn``.
    """
    # A turnstile is true while tasks wait in it, and this call must not overtake them.
    if not has_turn and (not session.opened or session.turnstile):
        await session.turnstile.wait(None if session.opened else session.connect)
    if guard := call_guard.get():
        call = guard(session, call)
    try:
        step = next(call)
        while True:
            if isinstance(step, tuple):
                step = call.send((await session.requests([step]))[0])
            elif isinstance(step, list):
                step = call.send(await session.requests(step))
            elif isinstance(step, Wait):
                step = call.send(await step.wait_async())
            else:
                await _sleep_async(session.scheduler(), step)
                step = next(call)
    except StopIteration as done:
        result: T = done.value
        return result
    except BaseException:
        call.close()
        raise


class Future(Protocol):
    """What a thread or a task waits for. Its result is a value, or an error to raise."""

    def done(self) -> bool:
        """Whether it has a result already, or was cancelled."""

    def set_result(self, result: Any, /) -> None:
        """Wake the caller."""


def settle(future: Future, result: object) -> None:
    """Give a future its result, unless it has one, or was cancelled."""
    if not future.done():
        future.set_result(result)


class Wait:
    """A wait for something other than a reply. Subclasses define both methods. This class is not an
    ``ABC``, because that would slow the drivers' ``isinstance``."""

    def wait(self) -> Any:
        """The result, on this thread."""
        raise NotImplementedError

    async def wait_async(self) -> Any:
        """The result, in this task."""
        raise NotImplementedError


class Until(Wait):
    """A wait for work on the scheduler. A timeout or an interrupt does not cancel the work: the
    call has to do that.

    Args:
        begin: begins the work, which sets the future that it is given.
        seconds: after this time the result is None. Default: no limit.
    """

    def __init__(
        self, scheduler: Scheduler, begin: Callable[[Future], object], seconds: float | None = None
    ) -> None:
        self._scheduler = scheduler
        self._begin = begin
        self._seconds = seconds
        self._timing_out = ignoring() if seconds is None else ignoring(TimeoutError)

    def wait(self) -> Any:
        """``Wait.wait``."""
        check_may_wait()
        if call := traced_call.get():
            call.note_wait()
        self._begin(future := ThreadFuture())
        with self._timing_out:
            return self._scheduler.wait(future, self._seconds)

    async def wait_async(self) -> Any:
        """``Wait.wait_async``."""
        if call := traced_call.get():
            call.note_wait()
        self._begin(future := self._scheduler.new_future())
        with self._timing_out:
            return await self._scheduler.wait_async(future, self._seconds)


def seconds_to_wait(timeout: Duration | None) -> float | None:
    """A checked timeout; None for no limit. Raises ``UsageError``."""
    if timeout is None:
        return None
    timeout = in_seconds(timeout)
    if isinstance(timeout, bool) or not isinstance(timeout, (int, float)) or not timeout >= 0:
        raise UsageError(
            "timeout must be a number of seconds, 0 or more, or None for no limit, not "
            f"{repr_of(timeout)}"
        )
    return None if timeout > sys.float_info.max else timeout


def _sleep(scheduler: Scheduler, seconds: float) -> None:
    if seconds > 0:
        with ignoring(TimeoutError):
            # Nothing sets this future, so the wait lasts until its timeout.
            scheduler.wait(ThreadFuture(), seconds)


async def _sleep_async(scheduler: Scheduler, seconds: float) -> None:
    def set_timer(over: Future) -> None:
        scheduler.call_later(seconds, partial(settle, over, None))

    if seconds > 0:
        # Both a timer and a timeout are needed. A task on the scheduler's own loop gets no timeout,
        # so the timer wakes it. The timeout wakes any other task, even if that loop has stopped.
        timer = Until(scheduler, lambda over: scheduler.post(partial(set_timer, over)), seconds)
        await timer.wait_async()

"""The scheduler of background work: it runs the leases and watches of a process on its event loop.

``LoopScheduler`` uses asyncio, and ``dynamokv.testing`` has a scheduler for virtual time. So locks
have the same code in the blocking API, the asyncio API and a simulation, and need no thread of
their own.

A *lease* is here a lock that this process holds and renews, and not a read lease.

Rules:
    - Tasks and timers run on the event loop, one at a time, so their state needs no mutex.
    - Code of the application never runs on the thread of a blocking handle. Such code could not
      call the handle from that thread, and would delay the renewal of other locks.
"""

from __future__ import annotations

import abc
import asyncio
import contextlib
import math
from collections.abc import Callable
from contextvars import Context
from functools import partial
from typing import Any, Final, Protocol

from dynamokv.api.plumbing.calls import Call
from dynamokv.api.plumbing.sessions.application_loop import ApplicationLoop, running_loop
from dynamokv.errors import ClosedError
from dynamokv.ports import Rng
from dynamokv.runtime.calls.reply_future import ReplyFuture
from dynamokv.runtime.process.loop import Runtime
from dynamokv.runtime.threads.greenlets import is_beside
from dynamokv.runtime.threads.thread import LoopThread, ThreadFuture
from dynamokv.util import forks, real_time
from dynamokv.util.interrupts import ignoring
from dynamokv.util.logs import get_logger
from dynamokv.util.threads import CallbackThread, on_own_thread
from dynamokv.wire import messages as m

type Action = Callable[[], None]

log = get_logger("dynamokv.locks")

DRAIN_SECONDS: Final = 0.25
"""A handle that closes waits this long for locks that are being given back. This is well within the
2 seconds that closing may take."""


class Timer(Protocol):
    """An action that is due later."""

    def cancel(self) -> None:
        """Do not run the action."""


class ForeignFuture(asyncio.Future[Any]):
    """A future that the thread of another event loop sets. The first outcome counts."""

    def set_result(self, result: Any, /) -> None:
        self._post(super().set_result, result)

    def set_exception(self, exception: type | BaseException, /) -> None:
        self._post(super().set_exception, exception)

    def _post(self, settle: Callable[[Any], None], outcome: object) -> None:
        def deliver() -> None:
            if not self.done():
                settle(outcome)

        with ignoring(RuntimeError):  # its loop is closed
            self.get_loop().call_soon_threadsafe(deliver)


class Scheduler(abc.ABC):
    """The event loop of one process, as leases and watches see it. Only ``post``,
    ``post_if_open``, ``serves``, ``new_future`` and the methods that wait may be called from
    outside that loop.

    Attributes:
        rng: the random source of the process.
        closed: whether the handle was closed.
        exiting: the interpreter is ending, so the application gets no more callbacks.
        on_close: what to call when the handle closes, in order of registration.
        on_ring_lost: what to call when the process switches to a ring that was founded anew, and
            that therefore lacks the old ring's locks and data.
        tasks: the running tasks.
        parts: the singletons of the process, such as its ``WatchedKeys``, by class.
    """

    def __init__(self, rng: Rng) -> None:
        self.rng = rng
        self.closed = self.exiting = False
        self.on_close: dict[Action, None] = {}
        self.on_ring_lost: dict[Action, None] = {}
        self.tasks: set[Task] = set()
        self.parts: dict[type[Any], Any] = {}
        self._origin = forks.origin()

    @property
    def is_inherited(self) -> bool:
        """Whether this is a forked child's copy, which does not run."""
        return self._origin.is_inherited

    def close(self) -> None:
        """End all leases and subscriptions."""
        self.closed = True
        for action in list(self.on_close):
            action()

    def lose_ring(self) -> None:
        """End all leases and local copies, as soon as the protocol code that calls this has
        returned."""
        for action in self.on_ring_lost:
            self.call_later(0.0, action)

    @abc.abstractmethod
    def post(self, action: Action) -> None:
        """Run an action on the loop soon. May raise ``ClosedError``."""

    def post_if_open(self, action: Action) -> None:
        """``post``, for an action that a closed handle does not need."""
        with contextlib.suppress(ClosedError):
            self.post(action)

    @abc.abstractmethod
    def call_later(self, seconds: float, action: Action) -> Timer:
        """Run an action on the loop after a delay."""

    @abc.abstractmethod
    def submit(self, request: m.Message, task: Task) -> None:
        """Send a request, whose reply resumes the task."""

    @abc.abstractmethod
    def poll(self, request: m.Poll, waiter: ReplyFuture) -> None:
        """Send a long poll, whose answer goes to the waiter."""

    @abc.abstractmethod
    def call_application(self, action: Action, *, blocks: bool) -> None:
        """Run a callback of the application, where it may use its handle. ``blocks`` says whether
        the callback uses the blocking API."""

    def may_wait(self) -> bool:
        """Whether this thread can wait for the scheduler."""
        # ``on_own_thread``: this is one of the library's threads, which may make no blocking call.
        return not self.closed and not on_own_thread()

    def serves(self, loop: asyncio.AbstractEventLoop) -> bool:
        """Whether a task of this loop can wait for the scheduler."""
        return not self.closed

    def wait(self, future: ThreadFuture, seconds: float | None) -> Any:
        """The result of a future that the loop sets. Raises ``TimeoutError`` after ``seconds``."""
        return future.wait(seconds)

    def is_foreign(self, loop: asyncio.AbstractEventLoop) -> bool:
        """Whether the tasks of this loop run on another thread than the scheduler."""
        return False

    def new_future(self) -> asyncio.Future[Any]:
        """A future that the scheduler sets, for ``wait_async`` in the present task."""
        loop = asyncio.get_running_loop()
        return ForeignFuture(loop=loop) if self.is_foreign(loop) else loop.create_future()

    async def wait_async(self, future: asyncio.Future[Any], seconds: float | None) -> Any:
        """``wait`` for a task. If the task runs on the scheduler's own loop, ``seconds`` is
        ignored: whenever that loop runs, so do the scheduler's timers, which end the wait."""
        if seconds is None or not isinstance(future, ForeignFuture):
            return await future
        # Not ``asyncio.timeout``, which would discard a result that came while the loop was busy.
        loop = future.get_loop()
        expire = partial(future.set_exception, TimeoutError)
        timer = real_time.call_at(loop, loop.time() + seconds, expire)
        try:
            return await future
        finally:
            timer.cancel()


class Task:
    """A generator that runs on a scheduler. It yields a request, and receives the reply; or it
    yields a number of seconds, and sleeps. The requests of a list are sent one by one.

    This is no ``asyncio.Task``. It has ``done``, ``set_result`` and ``set_exception`` because the
    runtime treats it as the future of its request.
    """

    def __init__(self, scheduler: Scheduler, steps: Call[None]) -> None:
        self._scheduler = scheduler
        self._steps = steps
        self._sleeps = False
        self._timer: Timer | None = None

    def start(self) -> None:
        """Run up to the first request or sleep."""
        self._scheduler.tasks.add(self)
        self._resume()

    def wake(self) -> None:
        """End the present sleep, if there is one. Only this ends a sleep of ``math.inf``."""
        if self._sleeps:
            self._sleep(0.0)

    def done(self) -> bool:
        """Whether the task has ended."""
        return self not in self._scheduler.tasks

    def set_result(self, result: m.Message, /) -> None:
        """Deliver a reply. The task resumes later, because the protocol code is still running."""
        self._scheduler.call_later(0.0, lambda: self._resume(result))

    def set_exception(self, exception: Exception, /) -> None:
        """The process has closed, or lost its place in the ring, with the request under way."""
        self.set_result(
            m.Failed(
                id=0,
                code=m.FailedCode.INDETERMINATE,
                needed=1,
                got=0,
                failed=[],
                detail=str(exception),
            )
        )

    def _resume(self, reply: m.Message | None = None) -> None:
        self._sleeps = False
        if self.done():
            return
        try:
            step = self._steps.send(reply)
        except StopIteration:
            self._scheduler.tasks.discard(self)
        else:
            if isinstance(step, (int, float)):
                self._sleep(step)
            elif type(step) is list:
                self._steps = _one_by_one(step, self._steps)
                self._resume()
            else:
                self._scheduler.submit(step, self)

    def _sleep(self, seconds: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._sleeps = True
        if seconds < math.inf:
            self._timer = self._scheduler.call_later(seconds, self._resume)


def _one_by_one(step: Any, steps: Call[None]) -> Call[None]:
    """Continue a call that has yielded ``step``, and send each list of requests one at a time."""
    with contextlib.suppress(StopIteration):
        while True:
            replies = []
            for part in step if type(step) is list else [step]:
                replies += [(yield part)]
            step = steps.send(replies if type(step) is list else replies[0])


class LoopScheduler(Scheduler):
    """The scheduler of a real process.

    Args:
        thread: runs the loop of a blocking handle; None if the loop is the application's.

    Attributes:
        runtime: serves the requests. A member that joins its ring again gets a new one.
    """

    def __init__(self, runtime: Runtime, thread: LoopThread | None) -> None:
        super().__init__(runtime.state.rng)
        self.runtime = runtime
        self._loop = runtime.loop
        self._thread = thread
        # How other threads wait for the loop, and learn whether it still runs.
        self._from_outside = thread or ApplicationLoop(runtime.loop)

    def post(self, action: Action) -> None:
        """Run an action on the loop soon. Raises ``ClosedError`` if its thread has ended."""
        if self._thread is not None:
            self._thread.post(action)
        else:
            with ignoring(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(action, context=Context())

    def call_later(self, seconds: float, action: Action) -> Timer:
        if seconds <= 0:
            return self._loop.call_soon(action)
        return real_time.call_at(self._loop, self._loop.time() + seconds, action)

    def submit(self, request: m.Message, task: Task) -> None:
        runtime = self.runtime
        # The reply goes to the task. ``timed_if_lock`` also measures it if the request writes a
        # lock.
        runtime.calls.submit(
            request, runtime.observer.timed_if_lock(request, task, runtime.latencies)
        )

    def poll(self, request: m.Poll, waiter: ReplyFuture) -> None:
        self.runtime.calls.poll(request, waiter)

    def call_application(self, action: Action, *, blocks: bool) -> None:
        """Run a callback on the application's loop, or on a new thread for the blocking API."""
        if self.exiting:
            return
        if not blocks:
            self._loop.call_soon(action)
            return
        try:
            CallbackThread(target=action, name="dynamokv-on-lost", daemon=True).start()
        except RuntimeError:
            log.exception("on_lost runs on the event loop, because no thread could be started")
            self._loop.call_soon(action)

    def serves(self, loop: asyncio.AbstractEventLoop) -> bool:
        return (loop is self._loop or self._from_outside.alive) and not self.closed

    def is_foreign(self, loop: asyncio.AbstractEventLoop) -> bool:
        return loop is not self._loop

    def may_wait(self) -> bool:
        # ``is_beside`` is true for another greenlet on the loop's thread. Such a greenlet may wait,
        # because that does not block the loop.
        return super().may_wait() and (running_loop() is not self._loop or is_beside(self._loop))

    def wait(self, future: ThreadFuture, seconds: float | None) -> Any:
        """The result of a future that the loop sets. Raises ``TimeoutError`` after ``seconds``, and
        ``ClosedError`` if the application stops the loop."""
        return self._from_outside.wait(future, seconds)

    async def drain(self) -> None:
        """End all leases, and wait briefly for the tasks that give locks back."""
        self.close()
        with contextlib.suppress(TimeoutError):
            async with real_time.timeout(DRAIN_SECONDS):
                while self.tasks:
                    await real_time.sleep(DRAIN_SECONDS / 100)
        self.tasks.clear()

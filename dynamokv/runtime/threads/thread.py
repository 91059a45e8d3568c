"""The thread that runs the event loop of the blocking API, and calls from other threads into it.

A member has to answer its peers while the application computes or sleeps, so its loop runs on a
``LoopThread``. A thread of the application posts a callback there, and waits for a
``ThreadFuture``.

Rules:
    - A calling thread takes no shared lock. A signal handler, a ``__del__`` method or a resolver
      may interrupt any call, and call again or raise. With a shared lock, the second call would
      wait for a lock that its own thread holds, and an exception could leave the lock taken. So
      calls reach the loop only through ``call_soon_threadsafe``, which is reentrant, and each
      waiting thread makes a lock of its own.
    - A callback that is posted before the loop ends still runs. A later one is refused with
      ``ClosedError``. This is decided without a lock. A caller first posts its callback, and then
      checks ``_ended``. The loop first sets ``_ended``, and then runs the remaining callbacks.
    - ``raise_interrupt`` raises a caught error again if it has come from a signal handler, so that
      it is not taken for a failure of the guarded code.
    - The loop is made on its own thread, where no signal handler runs. On the main thread, Ctrl-C
      in asyncio's constructor would leave half a loop behind, which cannot be closed.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import threading
from collections import deque
from collections.abc import Callable, Coroutine
from contextvars import Context
from functools import partial
from typing import Any

from dynamokv import limits
from dynamokv.errors import ClosedError
from dynamokv.runtime.servers import uwsgi
from dynamokv.runtime.threads.event_loop import all_tasks
from dynamokv.runtime.threads.greenlets import new_event_loop
from dynamokv.util import forks, resources
from dynamokv.util.interrupts import raise_interrupt
from dynamokv.util.logs import get_logger
from dynamokv.util.real_time import monotonic
from dynamokv.util.threads import OwnThread, check_may_wait, on_own_thread

log = get_logger("dynamokv.runtime")

CLOSED = "this handle was closed: open a new one"
BLOCKED = "closing continues in the background: the event loop or GIL is blocked"

TIDY_SECONDS = 0.1
"""Time for a thread to exit once its work is done."""

SIGNAL_SECONDS = 0.5
"""A wait for a lock misses a signal that arrives just before it, or at another thread. Python runs
the handler only when the wait ends, so a long wait is made of waits of this length."""


class ThreadFuture:
    """The result of a call, for one thread that waits for it. Whoever submits a request stores its
    ``ticket`` here, by which the request can be cancelled; it is 0 until then."""

    __slots__ = ("_error", "_lock", "_result", "ticket")

    def __init__(self) -> None:
        self.ticket = 0
        self._lock = threading.Lock()
        self._lock.acquire()
        self._result: Any = None
        self._error: BaseException | None = None

    def done(self) -> bool:
        return not self._lock.locked()

    def set_result(self, result: Any, /) -> None:
        """Called on the loop's thread."""
        self._result = result
        self._lock.release()

    def set_exception(self, exception: BaseException, /) -> None:
        """Called on the loop's thread."""
        self._error = exception
        self._lock.release()

    def end_as(self, task: asyncio.Task[object], if_cancelled: ClosedError) -> None:
        """Take the result or the error of a task that has ended."""
        error = if_cancelled if task.cancelled() else task.exception()
        if error is not None:
            self.set_exception(error)
        else:
            self.set_result(task.result())

    def wait(self, seconds: float | None = None) -> Any:
        """Block until the result is set, on the waiting thread. Raises ``TimeoutError`` after
        ``seconds``."""
        left = math.inf if seconds is None else seconds
        deadline = monotonic() + left
        while not self._lock.acquire(timeout=SIGNAL_SECONDS if left > SIGNAL_SECONDS else left):
            left = deadline - monotonic()
            if left <= 0:
                raise TimeoutError
        self._lock.release()
        if self._error is not None:
            raise self._error
        return self._result


class LoopThread:
    """A daemon thread that runs one event loop until ``end``.

    Raises:
        ResourceExhausted: there are too few descriptors, or no more threads.
    """

    loop: asyncio.AbstractEventLoop

    def __init__(self, name: str) -> None:
        uwsgi.before_thread()  # raises ``ConfigError`` under a uWSGI that runs no threads
        resources.require(resources.START)  # raises unless this many descriptors are free
        self._origin = forks.origin()
        self._abandoned = False  # the constructor was interrupted
        # The three stages of the end, in their order.
        self._ending = False  # the last coroutine has begun
        self._ended = False  # all tasks are cancelled, and new calls are refused
        self._closed = False  # the callers of ``end`` are released
        self._failure: BaseException | None = None
        self._end_waiters: deque[ThreadFuture] = deque()
        started = ThreadFuture()
        self._thread = OwnThread(name, self._run, started)
        try:
            resources.start_thread(self._thread)
            started.wait()
        except BaseException as error:
            # Interrupted by a signal handler, the thread may still have been started.
            self._abandoned = True
            if hasattr(self, "loop"):
                with contextlib.suppress(ClosedError):
                    self.post(self._finish, None)
            raise_interrupt(error)
            raise

    @property
    def alive(self) -> bool:
        """Whether the loop still takes calls. False in a forked child, which has no copy of the
        thread."""
        return not self._closed and not self._origin.is_inherited

    def post(self, callback: Callable[..., object], *arguments: Any) -> None:
        """Schedule a callback on the loop. Raises ``ClosedError`` if the loop is ending. The
        callback may have run despite that error. This does no harm, because everything is closed by
        that time."""
        try:
            self.loop.call_soon_threadsafe(callback, *arguments, context=Context())
        except RuntimeError as error:  # the loop is closed
            raise_interrupt(error)
            raise ClosedError(CLOSED) from None
        if self._ended:
            raise ClosedError(CLOSED)

    def wait(self, future: ThreadFuture, seconds: float | None) -> Any:
        """The result of a future that the loop sets. Raises ``TimeoutError`` after ``seconds``."""
        return future.wait(seconds)

    def run[T](self, function: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run a coroutine function on the loop, and wait for it. If the wait is interrupted
        (Ctrl-C), the coroutine continues until ``end``."""
        check_may_wait()  # raises on a thread of this library, where the wait would deadlock
        future = ThreadFuture()
        self.post(self._start, future, function)
        result: T = future.wait()
        return result

    def call[T](
        self, function: Callable[..., T], *arguments: Any, seconds: float | None = None
    ) -> T:
        """Call a plain function on the loop, and wait for it. Raises ``TimeoutError`` after
        ``seconds``."""
        check_may_wait()
        future = ThreadFuture()
        self.post(_call, future, function, arguments)
        result: T = future.wait(seconds)
        return result

    def end(
        self,
        last: Callable[[], Coroutine[Any, Any, None]] | None = None,
        *,
        patient: Callable[[], bool] = lambda: False,
    ) -> None:
        """Run a last coroutine on the loop, cancel all other tasks, and end the thread. Every
        caller waits for that. After ``CLOSE_SECONDS_MAX``, the wait goes on only if ``patient()``
        returns true. On a thread of this library the call returns at once."""
        with contextlib.suppress(ClosedError):  # it ends already
            self.post(self._finish, last)
        if on_own_thread():
            return
        end = ThreadFuture()
        self._end_waiters.append(end)
        if not self._closed:
            try:
                end.wait(limits.CLOSE_SECONDS_MAX)
            except TimeoutError as error:
                raise_interrupt(error)
                if not patient():
                    log.warning(BLOCKED)
                    return
                end.wait()
        self._thread.join(TIDY_SECONDS)
        if self._failure is not None:
            raise self._failure

    def _start(
        self, future: ThreadFuture, function: Callable[[], Coroutine[Any, Any, object]]
    ) -> None:
        if self._ended:
            future.set_exception(ClosedError(CLOSED))
        else:
            task = self.loop.create_task(function())
            task.add_done_callback(partial(future.end_as, if_cancelled=ClosedError(CLOSED)))

    def _finish(self, last: Callable[[], Coroutine[Any, Any, None]] | None) -> None:
        if self._ending:
            return
        self._ending = True
        if last is None:
            self._stop()
        else:
            self.loop.create_task(last()).add_done_callback(self._finished)

    def _finished(self, last: asyncio.Task[None]) -> None:
        if not last.cancelled():
            self._failure = last.exception()
        self._stop()

    def _stop(self) -> None:
        if threading.get_ident() == self._thread.ident:
            self.loop.stop()
            return
        # This is not the loop's own thread. That thread may do a short write to the disk itself,
        # and if the write takes long, another thread runs the loop meanwhile. If the disk is stuck,
        # the loop's own thread may never return to clean up in ``_run``, so clean up here.
        cancelled = self._cancel_tasks()
        cancelled.add_done_callback(lambda _: self.loop.stop())
        cancelled.add_done_callback(lambda _: self._release_end_waiters())

    def _cancel_tasks(self) -> asyncio.Future[Any]:
        self._ended = True
        left = all_tasks(self.loop)
        for task in left:
            if not task.cancelling():
                task.cancel()
        return asyncio.gather(*left, return_exceptions=True)

    def _release_end_waiters(self) -> None:
        self._closed = True
        while self._end_waiters:
            self._end_waiters.popleft().set_result(None)

    def _serve(self) -> None:
        while True:
            try:
                self.loop.run_forever()
                return
            except SystemExit, KeyboardInterrupt:
                # Raised by a logging handler, for example. Only the application ends its process.
                log.exception("an attempt to end the process on a dynamokv thread was ignored")

    def _run(self, started: ThreadFuture) -> None:
        try:
            with resources.explained():
                self.loop = new_event_loop()
        except BaseException as error:  # the constructor raises it
            started.set_exception(error)
            return
        started.set_result(None)
        if self._abandoned:
            self._finish(None)
        asyncio.set_event_loop(self.loop)
        # asyncio's own handler logs directly, and an error of a logging handler would end the loop.
        self.loop.set_exception_handler(_report)
        try:
            self._serve()
        finally:
            try:
                self.loop.run_until_complete(self._cancel_tasks())
                # This is also the last round for callbacks that were posted before the end.
                self.loop.run_until_complete(self.loop.shutdown_asyncgens())
                self.loop.close()
            finally:
                self._release_end_waiters()


def _report(_: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    log.error("%s", context["message"], exc_info=context.get("exception"))


def _call(
    future: ThreadFuture, function: Callable[..., object], arguments: tuple[Any, ...]
) -> None:
    try:
        result = function(*arguments)
    except Exception as error:  # the waiting thread gets it
        future.set_exception(error)
    else:
        future.set_result(result)

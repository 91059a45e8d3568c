"""The life cycle of a connection: its table of states, and the attempts to open it.

A *connection* is the running member or client behind a handle. Each connection has one
``ConnectionState``, whose ``begin`` opens the connection in a task of the event loop. Any thread or
task can ``wait`` for that. The *opening* is the series of attempts that this task makes.

Rules:
    - Callers wait for the same attempt, and share its error. If each caller made its own attempt,
      the last caller would wait for the timeouts of all the others. The attempt continues if the
      callers give up.
    - An error ends the opening, so a wrong setting fails the start of an application. There are two
      exceptions. While ``JOINING``, a ``JoinTimeout`` begins another attempt, because the other
      hosts may still come up. An opening that ``persists`` retries after any error but a
      ``HandleError``, which says that the handle is closed, or was opened before a fork.
    - A caller takes no lock, because a signal handler may interrupt it and call again. The caller
      registers its future and then reads the state, while the loop changes the state and then sets
      the futures. So no caller can miss a change.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from contextvars import Context
from enum import Enum, auto
from types import TracebackType
from typing import Any, Final

from dynamokv.api.plumbing.sessions.scheduler import ForeignFuture
from dynamokv.errors import (
    ClosedError,
    ConfigError,
    DataDirLocked,
    HandleError,
    JoinError,
    JoinTimeout,
    Unavailable,
)
from dynamokv.runtime.process import readiness
from dynamokv.runtime.process.loop import Runtime
from dynamokv.runtime.shutdown.stopping import is_retried
from dynamokv.runtime.threads.thread import CLOSED, ThreadFuture
from dynamokv.util import real_time
from dynamokv.util.interrupts import ignoring
from dynamokv.util.logs import get_logger

log = get_logger("dynamokv.runtime")

SETUP_ERRORS: Final = (ConfigError, DataDirLocked, JoinError)
"""Errors whose message says what to change. They are raised without the traceback of the opening,
which would bury that message."""

ATTACH_SECONDS: Final = 5.0
"""How long a call waits for this process to reach the member that the processes of its host
share, if that member serves already."""

RETRY_SECONDS: Final = 2.0
"""Pause after an attempt that has failed at once, for example at a port that is taken."""


class Life(Enum):
    """The states of a connection, and what each means for a call."""

    NEW = auto()  # it has to be opened first
    OPENING = auto()  # calls wait
    JOINING = auto()  # the start has returned early, and calls are refused until it is open
    OPEN = auto()  # calls run
    FAILED = auto()  # calls raise why it could not be opened
    CLOSED = auto()  # calls raise ``ClosedError``
    INHERITED = auto()  # never entered: how a forked child sees its parent's connection


TRANSITIONS: Final = {
    # ``await kv.start()`` opens without ``begin``, so OPEN can follow NEW and FAILED directly.
    Life.NEW: (Life.OPENING, Life.OPEN, Life.CLOSED),
    Life.OPENING: (Life.JOINING, Life.OPEN, Life.FAILED, Life.CLOSED),
    Life.JOINING: (Life.OPEN, Life.FAILED, Life.CLOSED),
    Life.FAILED: (Life.OPEN, Life.CLOSED),
    Life.OPEN: (Life.CLOSED,),
    Life.CLOSED: (),
}
"""The states that can follow each state. Any other change of state has come too late, and is
ignored. For example, an attempt may succeed just after ``close``."""


class StillJoining(Unavailable):
    """The member has not joined its ring, so nothing was sent."""

    def __str__(self) -> str:
        return self.detail


class ConnectionState:
    """The state of one connection, and the callers that wait for it to change.

    Attributes:
        life: the state, which only ``enter`` changes.
        startup_wait: the seconds after which a connection that is still ``OPENING`` becomes
            ``JOINING``, so that callers stop waiting. With None, it never does.
        persists: it retries after any error, because the ring needs this member.
        has_started: it has reached ``JOINING`` or ``OPEN``, so callers no longer wait.
        error: why the last attempt has failed.
        starting: the member or client that the present attempt has created, before it can serve.
        made_at: when this object was made, in monotonic seconds. A fork or an exit waits for the
            opening only for a limited time from then.
    """

    def __init__(self) -> None:
        self.life = Life.NEW
        self.startup_wait: float | None = None
        self.persists = self.has_started = False
        self.error: Exception | None = None
        self.starting: Runtime | None = None
        self.made_at = real_time.monotonic()
        self._traceback: TracebackType | None = None
        self._task: asyncio.Task[None] | None = None
        self._waiters: set[ThreadFuture | ForeignFuture] = set()

    # --- for any thread ---------------------------------------------------------------------------

    @property
    def is_waited_for(self) -> bool:
        """Whether a call has to wait for the opening."""
        return self.life in (Life.NEW, Life.OPENING)

    @property
    def is_attaching(self) -> bool:
        """Whether the member that this host's processes share is serving, and this process is about
        to reach it. Calls then wait instead of being refused, because another process may have
        passed the host's readiness probe, so that traffic arrives here already."""
        starting = self.starting
        return self.life is Life.JOINING and starting is not None and starting.is_about_to_serve()

    @property
    def is_over(self) -> bool:
        """Whether the connection has failed or was closed without ever having started."""
        return self.life in (Life.FAILED, Life.CLOSED) and not self.has_started

    def wait(self, seconds: float | None = None) -> bool:
        """Wait for at most this time, and return ``has_started``. Raises the error of an attempt
        that fails first."""
        with self._waiting(future := ThreadFuture()), ignoring(TimeoutError):
            future.wait(seconds if self.is_waited_for else 0)
        return self._outcome()

    async def wait_async(self, seconds: float | None = None) -> bool:
        """``wait`` for a task of any loop."""
        with self._waiting(future := ForeignFuture()):
            if self.is_waited_for:
                await _wait_at_most(future, seconds)
        return self._outcome()

    def wait_if_attaching(self) -> None:
        """Wait while ``is_attaching``, but for at most ``ATTACH_SECONDS``."""
        with self._waiting(future := ThreadFuture()), ignoring(TimeoutError):
            future.wait(ATTACH_SECONDS if self.is_attaching else 0)

    async def wait_if_attaching_async(self) -> None:
        """``wait_if_attaching`` for a task of any loop."""
        with self._waiting(future := ForeignFuture()):
            if self.is_attaching:
                await _wait_at_most(future, ATTACH_SECONDS)

    def refusal(self) -> Unavailable:
        """The error for a call that comes before the member can serve."""
        # The arguments of a ``QuorumError``: 1 answer was needed, 0 came, and no replica failed.
        if self.life is Life.FAILED:
            return StillJoining(1, 0, (), f"this member could not join: {self.error}")
        text = "this member is still joining its ring: retry later, or see status() for the reason"
        return StillJoining(1, 0, (), text)

    @contextmanager
    def _waiting(self, future: ThreadFuture | ForeignFuture) -> Iterator[None]:
        self._waiters.add(future)
        try:
            yield
        finally:
            self._waiters.discard(future)

    def _outcome(self) -> bool:
        if not self.has_started and (error := self.error) is not None:
            # The saved traceback is put back, or it would grow with each caller.
            raise error.with_traceback(self._traceback)
        return self.has_started

    # --- on the loop ------------------------------------------------------------------------------

    def enter(self, life: Life) -> None:
        """Change the state, if ``TRANSITIONS`` allows that."""
        if life not in TRANSITIONS[self.life]:
            return
        if life is Life.CLOSED and self.is_waited_for:
            self.error = ClosedError(CLOSED)
        self.has_started |= life in (Life.JOINING, Life.OPEN)
        self.life = life  # last, because other threads read it first
        if not self.is_waited_for:
            self._wake()

    def begin(
        self, attempt: Callable[[], Awaitable[Any]], on_failed: Callable[[], None] | None
    ) -> None:
        """Begin the opening, in a task that calls ``attempt`` and repeats it where the rules allow.
        ``on_failed`` is called if the opening fails while ``has_started`` is still false."""
        self.enter(Life.OPENING)
        self._task = task = asyncio.create_task(self._open(attempt, on_failed), context=Context())
        task.add_done_callback(self._on_done)
        if self.startup_wait is not None:
            loop = task.get_loop()
            timer = real_time.call_at(
                loop, loop.time() + self.startup_wait, lambda: self.enter(Life.JOINING)
            )
            task.add_done_callback(lambda _: timer.cancel())

    async def stop(self) -> None:
        """End the opening, and return when it has left nothing open."""
        if self._task is not None and not self._task.done():
            if not self._task.cancelling():  # a second time would interrupt its clean-up
                self._task.cancel()
            await asyncio.wait([self._task])

    async def _open(
        self, attempt: Callable[[], Awaitable[Any]], on_failed: Callable[[], None] | None
    ) -> None:
        # Through these context variables, an attempt reports its member or client before that can
        # serve, and learns whether another attempt would follow it.
        readiness.on_start.set(self._on_start)
        is_retried.set(lambda: self.persists or self.has_started)
        while True:
            try:
                await attempt()
                return self.enter(Life.OPEN)
            except Exception as error:  # for the callers that wait
                is_new = repr(error) != repr(self.error)
                self._traceback = None if isinstance(error, SETUP_ERRORS) else error.__traceback__
                self.error = error
            if isinstance(self.error, JoinTimeout) and (self.persists or self.has_started):
                log.warning("this member has not joined yet, and retries: %s", self.error)
                self._wake()
            elif self.persists and not isinstance(self.error, HandleError):
                if is_new:
                    log.error("the member failed to start, retrying: %s", self.error)
                self._wake()
                await real_time.sleep(RETRY_SECONDS)
            else:
                if not self.has_started and on_failed is not None:
                    on_failed()
                elif self.has_started and not isinstance(self.error, ClosedError):
                    log.error("this member cannot join, and refuses all requests: %s", self.error)
                return self.enter(Life.FAILED)

    def _on_start(self, runtime: Runtime) -> None:
        # Tasks of the open member inherit the context, and may start other members or clients.
        # Those must not be recorded as this connection's.
        if self.life in (Life.OPENING, Life.JOINING):
            self.starting = runtime

    def _on_done(self, task: asyncio.Task[None]) -> None:
        self.starting = None
        if task.cancelled() or task.exception() is not None:
            self.enter(Life.CLOSED)

    def _wake(self) -> None:
        """Let the waiting callers see the new state, or the error of the last attempt."""
        for future in list(self._waiters):
            self._waiters.discard(future)
            future.set_result(None)


async def _wait_at_most(future: asyncio.Future[Any], seconds: float | None) -> None:
    with ignoring(TimeoutError):
        async with real_time.timeout(seconds):
            await asyncio.wait([future])

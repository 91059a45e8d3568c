"""The opener: a session opens in a task of its own event loop, and any thread or task waits for it.

Rules:
    - Callers wait for the same attempt, and share its error. With an attempt each, the last one
      would wait for the timeouts of all others. The attempt continues if they give up.
    - An error ends the opening, so a wrong setting fails the start of an application. There are two
      exceptions. While ``JOINING``, a ``JoinTimeout`` begins another attempt, because the other
      hosts may still come up. An opener that ``persists`` retries after any error.
    - A caller takes no lock (see ``runtime.thread``). It publishes its future and then reads the
      state; the loop changes the state and then sets the futures.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from enum import Enum, auto
from types import TracebackType
from typing import Any, Final

from dynamokv.api.sessions.scheduler import ForeignFuture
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
from dynamokv.util.interrupts import raise_interrupt
from dynamokv.util.logs import get_logger

log = get_logger("dynamokv.runtime")

SETUP_ERRORS: Final = (ConfigError, DataDirLocked, JoinError)
"""Errors whose message says what to change. They are raised without the frames of the opening,
which would bury it."""

ATTACH_SECONDS: Final = 5.0
"""How long a call waits for its worker to reach a shared member that serves already."""

RETRY_SECONDS: Final = 2.0
"""Pause after an attempt that has failed at once, for example at a port that is taken."""


class Life(Enum):
    """The states of a session and of its opener."""

    NEW = auto()
    OPENING = auto()  # calls wait
    JOINING = auto()  # the start has returned, and calls are refused until it is open
    OPEN = auto()
    FAILED = auto()
    CLOSED = auto()
    INHERITED = auto()  # a forked child's copy of a session


class StillJoining(Unavailable):
    """The member has not joined its ring, so nothing was sent."""

    def __str__(self) -> str:
        return self.detail


class Opener:
    """One opening.

    Attributes:
        startup_wait: seconds from ``OPENING`` to ``JOINING``; None: never.
        persists: it retries after any error, because the ring needs this member.
        has_started: it has reached ``JOINING`` or ``OPEN``, so callers no longer wait.
        error: why the last attempt has failed.
        starting: the process of the present attempt, before it can serve.
    """

    def __init__(self) -> None:
        self.life = Life.NEW
        self.startup_wait: float | None = None
        self.persists = self.has_started = False
        self.error: Exception | None = None
        self.starting: Runtime | None = None
        self.made_at = time.monotonic()
        self._traceback: TracebackType | None = None
        self._task: asyncio.Task[None] | None = None
        self._waiters: set[ThreadFuture | ForeignFuture] = set()

    # --- for any thread ---------------------------------------------------------------------------

    @property
    def is_waited_for(self) -> bool:
        return self.life in (Life.NEW, Life.OPENING)

    @property
    def is_attaching(self) -> bool:
        """Whether only this worker is still joining. Another one may have passed the host's
        readiness probe, so calls wait for the next state, and are not refused."""
        starting = self.starting
        return self.life is Life.JOINING and starting is not None and starting.is_about_to_serve()

    @property
    def is_over(self) -> bool:
        """Whether it has ended before it has started."""
        return self.life in (Life.FAILED, Life.CLOSED) and not self.has_started

    def wait(self, seconds: float | None = None) -> bool:
        """Whether it starts within this time. Raises the error of an attempt that fails first."""
        with self._waiting(future := ThreadFuture()):
            try:
                future.wait(seconds if self.is_waited_for else 0)
            except TimeoutError as error:
                raise_interrupt(error)
        return self._outcome()

    async def wait_async(self, seconds: float | None = None) -> bool:
        """``wait`` for a task of any loop."""
        with self._waiting(future := ForeignFuture()):
            if self.is_waited_for:
                await asyncio.wait([future], timeout=seconds)
        return self._outcome()

    def wait_if_attaching(self) -> None:
        """Wait while ``is_attaching``, but for at most ``ATTACH_SECONDS``."""
        with self._waiting(future := ThreadFuture()):
            try:
                future.wait(ATTACH_SECONDS if self.is_attaching else 0)
            except TimeoutError as error:
                raise_interrupt(error)

    async def wait_if_attaching_async(self) -> None:
        """``wait_if_attaching`` for a task of any loop."""
        with self._waiting(future := ForeignFuture()):
            if self.is_attaching:
                await asyncio.wait([future], timeout=ATTACH_SECONDS)

    def refusal(self) -> Unavailable:
        """The error for a call that comes before the member can serve."""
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
            raise error.with_traceback(self._traceback)  # or it would grow with each caller
        return self.has_started

    # --- on the loop ------------------------------------------------------------------------------

    def begin(
        self, attempt: Callable[[], Awaitable[Any]], on_failed: Callable[[], None] | None
    ) -> None:
        """Make attempts. ``on_failed`` is called if the opening fails before it has started."""
        self.life = Life.OPENING
        self._task = task = asyncio.create_task(self._open(attempt, on_failed))
        task.add_done_callback(self._on_done)
        if self.startup_wait is not None:
            timer = task.get_loop().call_later(self.startup_wait, self._stop_waiting)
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
        readiness.on_start.set(self._on_start)
        is_retried.set(lambda: self.persists or self.has_started)
        while True:
            try:
                await attempt()
                return self._enter(Life.OPEN)
            except Exception as error:  # for the callers that wait
                is_new = repr(error) != repr(self.error)
                self._traceback = None if isinstance(error, SETUP_ERRORS) else error.__traceback__
                self.error = error
            if isinstance(self.error, JoinTimeout) and (self.persists or self.has_started):
                log.warning("this member has not joined yet, and retries: %s", self.error)
                self._enter(self.life)
            elif self.persists and not isinstance(self.error, HandleError):
                if is_new:
                    log.error("the member failed to start, retrying: %s", self.error)
                self._enter(self.life)
                await asyncio.sleep(RETRY_SECONDS)
            else:
                if not self.has_started and on_failed is not None:
                    on_failed()
                elif self.has_started and not isinstance(self.error, ClosedError):
                    log.error("this member cannot join, and refuses all requests: %s", self.error)
                return self._enter(Life.FAILED)

    def _on_start(self, runtime: Runtime) -> None:
        if self.life is not Life.OPEN:  # tasks of the member inherit the context, and start others
            self.starting = runtime

    def _stop_waiting(self) -> None:
        if self.life is Life.OPENING:
            self._enter(Life.JOINING)

    def _on_done(self, task: asyncio.Task[None]) -> None:
        self.starting = None
        if task.cancelled() or task.exception() is not None:
            self.error = ClosedError(CLOSED)
            self._enter(Life.CLOSED)

    def _enter(self, life: Life) -> None:
        """Change the state, and wake the callers."""
        self.has_started |= life in (Life.JOINING, Life.OPEN)
        self.life = life
        for future in list(self._waiters):
            self._waiters.discard(future)
            future.set_result(None)

"""The deadline of a caller that waits for Celery's results, as in ``result.get(timeout=2)``.

Rules:
    - The deadline covers connecting, reading, watching and the pauses between retries. Connecting
      and watching may take longer than any timeout that they are given, so a call with a deadline
      runs on a thread of its own. If the caller gives up, that thread is left to end by itself,
      which is safe because it only reads.
    - Celery passes no timeout down to a backend's reads, so they find the deadline in the context
      variable ``current_wait``.
    - Once a wait has had its first answer, it survives a short outage of the ring, just as a wait
      on Redis's backend survives a reconnection.
"""

from __future__ import annotations

import inspect
import math
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar, copy_context
from queue import Empty, Queue
from typing import Any, Final

from celery import states
from celery.exceptions import TimeoutError as CeleryTimeout
from celery.result import AsyncResult, ResultSet

import dynamokv
from dynamokv.contrib.celery_chords import tasks_of
from dynamokv.util.durations import saturated
from dynamokv.util.real_time import monotonic
from dynamokv.util.threads import MaskedThread

TRANSIENT: Final = (dynamokv.QuorumError, dynamokv.Overloaded, dynamokv.JoinTimeout)
"""Errors of a ring that is unreachable or busy."""

ANSWER_SECONDS: Final = 1.0
"""A call gets at least this long, so that ``get(timeout=0)`` returns a result that is ready."""

OUTAGE_SECONDS: Final = 20.0
"""The longest outage that a wait survives. It matches Celery's backend for Redis, which reconnects
20 times, a second apart."""

RETRY_SECONDS: Final = 0.5
"""The pause between the reads of a wait in such an outage."""

current_wait: Final[ContextVar[ResultWait | None]] = ContextVar("current_wait", default=None)


class ResultWait:
    """One wait for results. Its methods raise Celery's ``TimeoutError`` once its time is up."""

    def __init__(self, timeout: float | None) -> None:
        self._deadline = math.inf if timeout is None else monotonic() + saturated(timeout)
        self._has_begun = False  # whether a ``read`` has succeeded

    @contextmanager
    def applied(self) -> Iterator[None]:
        """Apply this wait's deadline to all reads within the block. The block must not contain a
        ``yield``, or the deadline would also apply to the code that consumes the generator."""
        outer = current_wait.get()
        try:
            current_wait.set(self)
            yield
        finally:
            current_wait.set(outer)

    def within(self, seconds: float) -> float:
        """Return ``seconds``, or the time that is left if that is less."""
        left = self._deadline - monotonic()
        if left <= 0:
            raise CeleryTimeout("The operation timed out.")
        return min(seconds, left)

    def sleep(self, seconds: float) -> None:
        """Pause, but not beyond the deadline."""
        time.sleep(self.within(seconds))

    def read[T](self, call: Callable[[], T]) -> T:
        """Like ``run``. After the first answer, it also retries for ``OUTAGE_SECONDS``."""
        retry_until = monotonic() + OUTAGE_SECONDS
        while True:
            try:
                answer = self.run(call)
            except TRANSIENT:
                if not self._has_begun or monotonic() > retry_until:
                    raise
                self.sleep(RETRY_SECONDS)
            else:
                self._has_begun = True
                return answer

    def run[T](self, call: Callable[[], T]) -> T:
        """Return what a call returns, or give it up at the deadline."""
        seconds = max(self._deadline - monotonic(), ANSWER_SECONDS)
        if seconds > threading.TIMEOUT_MAX:
            return call()
        outcomes: Queue[tuple[T] | BaseException] = Queue()

        def work() -> None:
            try:
                outcomes.put((call(),))
            except BaseException as error:
                outcomes.put(error)

        run = copy_context().run  # so that a tracer sees the thread as a part of this call
        MaskedThread(target=run, args=[work], name="dynamokv-celery-wait", daemon=True).start()
        try:
            outcome = outcomes.get(timeout=seconds)
        except Empty:
            raise CeleryTimeout("The operation timed out: the ring has not answered.") from None
        if isinstance(outcome, BaseException):
            raise outcome
        return outcome[0]


class NestedGroup:
    """A group of tasks, nested in another group whose results a caller waits for.

    Celery waits for the tasks of a nested group without a timeout. So the group is handed to Celery
    only when all its tasks are ready, or when one of them or of their parent tasks has failed, so
    that they may never be ready.

    Attributes:
        watched: the ids of the group's tasks and their parents whose outcomes were still unknown.
    """

    def __init__(self, group: Any) -> None:
        self.group = group
        self.watched: set[str] = set()
        # Celery keeps the outcome of a task in ``_cache``, once it knows that the task is ready.
        self._unready = {task.id for task in tasks_of(group) if not task._cache}
        results = [group]
        seen = set()
        while results:
            result = results.pop()
            if result is None or id(result) in seen:
                continue
            seen.add(id(result))
            results.append(getattr(result, "parent", None))
            if isinstance(result, ResultSet):
                results += result.results
            elif result._cache:
                self._note_state(result._cache["status"])
            else:
                self.watched.add(result.id)

    @property
    def is_decided(self) -> bool:
        """Whether the group may be handed to Celery: its tasks are ready, or there is a failure."""
        return not self._unready

    def note(self, task_id: str, state: str) -> None:
        """Take note of a task that is ready."""
        if task_id in self.watched:
            self._unready.discard(task_id)
            self._note_state(state)

    def _note_state(self, state: str) -> None:
        if state in states.PROPAGATE_STATES:
            self._unready.clear()


def timeout_of_caller() -> float | None:
    """The timeout of the ``AsyncResult.get`` that this thread is in, if any.

    For the result of a chain or chord, ``get`` reads the states of the earlier tasks before it
    tells the backend its timeout. During those reads, the timeout can be found only among the local
    variables of ``get``, so this looks for its frame on the stack.
    """
    code = inspect.unwrap(AsyncResult.get).__code__
    frame = inspect.currentframe()
    while frame is not None and frame.f_code is not code:
        frame = frame.f_back
    return None if frame is None else frame.f_locals.get("timeout")

"""Waits for the result of a cached function that another caller is computing.

Meanwhile the result's key holds that caller's *claim*, a marker that says that the result is being
computed. The caller renews its claim now and then. So waiting means watching the key for another
version. The callers of one process that have seen the same version share one watch.

Rules:
    - Each renewal of the claim changes the version, and so ends the watch. A caller that stops
      waiting therefore need not close the watch.
"""

from __future__ import annotations

import math
from functools import partial
from typing import Final

from dynamokv.api.atomic.watcher import AtomicWatcher
from dynamokv.api.plumbing.calls import Scope
from dynamokv.api.plumbing.drivers import Future, settle
from dynamokv.api.plumbing.sessions.scheduler import Scheduler, Timer
from dynamokv.api.watches.watcher import StateMark
from dynamokv.errors import DynamoKVError

SILENCE_MS_MAX: Final = 1000
"""A watch that has been silent for this long ends, and the callers read the key themselves."""


def await_change(
    scheduler: Scheduler, scope: Scope, key: str, seen: int, seconds: float, future: Future
) -> None:
    """Set the future to True once the key has another version than ``seen``, or once ``seconds``
    have passed. Set it to False if the watch fails, so that the caller pauses before it reads the
    key again. Any thread may call this function."""

    def join() -> None:
        # ``scheduler.parts`` is a registry of objects that the whole process shares, keyed by
        # class.
        waits: dict[tuple[str, int], _Wait] = scheduler.parts.setdefault(_Wait, {})
        if (key, seen) not in waits:
            waits[key, seen] = _Wait(scheduler, scope, key, seen)
        waits[key, seen].add(future, seconds)

    scheduler.post(join)


class _Wait:
    """One watch of a key, with the callers that share it. This object acts as a ``Future``, to
    which the ``AtomicWatcher`` reports. Only the scheduler's thread uses it."""

    def __init__(self, scheduler: Scheduler, scope: Scope, key: str, seen: int) -> None:
        self._waiting: dict[Future, Timer | None] = {}
        self._name = key, seen
        scope = scope._replace(budget_ms=min(scope.budget_ms, SILENCE_MS_MAX))
        self._watcher = AtomicWatcher(scheduler, scope, key)
        # The mark describes the present state: the key has a value (the claim) with the version
        # ``seen``. Wait for any other state, without a timeout.
        self._watcher.wait(StateMark(values=1, version=seen), None, self)

    def add(self, future: Future, seconds: float) -> None:
        self._waiting[future] = None
        if seconds < math.inf:
            wake = partial(self._wake, future, read_at_once=True)
            self._waiting[future] = self._watcher.scheduler.call_later(seconds, wake)

    def done(self) -> bool:
        """Never true, so that the watcher always passes its result to ``set_result``."""
        return False

    def set_result(self, result: object, /) -> None:
        """The watcher reports a new state or an error. Wake all callers."""
        del self._watcher.scheduler.parts[_Wait][self._name]
        self._watcher.close()
        for future in list(self._waiting):
            self._wake(future, read_at_once=not isinstance(result, DynamoKVError))

    def _wake(self, future: Future, *, read_at_once: bool) -> None:
        """Give a caller its result, and cancel its timer. Removing the future from ``_waiting``
        ensures that no caller is woken twice. Checking ``future.done()`` would not be enough,
        because the future of a thread does not look done while that thread is waking up."""
        if (timer := self._waiting.pop(future)) is not None:
            timer.cancel()
        settle(future, read_at_once)

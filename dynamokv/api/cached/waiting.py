"""The callers of one process that wait for the same claim. They share one watch.

Rules:
    - With a watch each, every new caller would make all others read the key again.
    - The watch ends at the claim's next renewal at the latest. So a caller that stops waiting has
      nothing to undo.
"""

from __future__ import annotations

from typing import Final

from dynamokv.api.calls import Scope
from dynamokv.api.feeds.watcher import AtomicWatcher, Mark
from dynamokv.api.locks.lease import Future
from dynamokv.api.sessions.scheduler import Scheduler
from dynamokv.errors import DynamoKVError

SILENCE_MS_MAX: Final = 1000
"""A watch that has been silent for this long ends, and the callers read the key themselves."""


def await_change(scheduler: Scheduler, scope: Scope, key: str, seen: int, future: Future) -> None:
    """Give the future True when the key has another version than ``seen``, or False if the watch
    fails. Any thread may call."""

    def join() -> None:
        waits: dict[tuple[str, int], _Wait] = scheduler.parts.setdefault(_Wait, {})
        if (key, seen) not in waits:
            waits[key, seen] = _Wait(scheduler, scope, key, seen)
        waits[key, seen].futures.append(future)

    scheduler.post(join)


class _Wait:
    """One watch, as the ``Future`` of its watcher. It lives on the scheduler."""

    def __init__(self, scheduler: Scheduler, scope: Scope, key: str, seen: int) -> None:
        self.futures: list[Future] = []
        self._name = key, seen
        scope = scope._replace(budget_ms=min(scope.budget_ms, SILENCE_MS_MAX))
        self._watcher = AtomicWatcher(scheduler, scope, key)
        self._watcher.look(Mark(1, seen), None, self)

    def done(self) -> bool:
        return False

    def set_result(self, result: object, /) -> None:
        del self._watcher.scheduler.parts[_Wait][self._name]
        self._watcher.stop()
        for future in self.futures:
            if not future.done():
                future.set_result(not isinstance(result, DynamoKVError))

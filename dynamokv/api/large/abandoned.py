"""Deletes, in the background, the parts of a large write that has failed or was cancelled.

A value over 1 MiB is written as *parts*, and then as a *head* under its own key, which names them.
Parts without a head are garbage.

Rules:
    - The fault that made the write fail may make the deletes fail too. They are repeated until the
      parts have expired, or until a later *sweep* for unused parts can find them (``calls.py``).
    - A request of the write may still be under way, and store a part later. So the parts are
      deleted once more after that request's timeout.
    - If the head was sent, it may have been written despite the error. The parts are then deleted
      only after that timeout, and only if the key does not hold this head.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from dynamokv.api.atomic import calls as atomic_calls
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.sessions.scheduler import Scheduler, Task
from dynamokv.errors import DynamoKVError

RETRY_SECONDS: Final = 1.0


class AbandonedParts:
    """The parts of a large entry that one write has sent.

    Args:
        scheduler: the event loop of the member or client. It runs ``_roll_back``, a generator that
            yields requests, or the seconds of a pause.
        scope: the options for requests to the bucket of parts.
        seconds: how long to retry. After that time the parts have expired, or a sweep can find
            them.
        are_used: finds out whether the entry's key holds the head of these parts. None if no head
            was sent.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        scope: Scope,
        names: list[str],
        seconds: float,
        are_used: Callable[[], Call[bool]] | None,
    ) -> None:
        self._scheduler = scheduler
        self._scope = scope
        self._names = names
        self._are_used = are_used
        self._until = scope.clock.monotonic() + seconds
        self._task = Task(scheduler, self._roll_back())

    def delete_soon(self) -> None:
        """Begin the rollback in the background, and return at once. Any thread may call this."""
        # A forked child's copy of the scheduler does not run.
        if not self._scheduler.is_inherited:
            self._scheduler.post_if_open(self._task.start)

    def _roll_back(self) -> Call[None]:
        scheduler = self._scheduler
        # The scheduler runs the callbacks in ``on_close`` when the member or client closes. This
        # one ends a pause of the task early.
        scheduler.on_close[self._task.wake] = None
        with suppress(DynamoKVError):
            if self._are_used is None:
                yield from self._delete()
            if not scheduler.closed:
                # Sleep until the write's last request has timed out.
                yield self._scope.budget_ms / 1000
            if not (scheduler.closed or (yield from self._is_committed())):
                yield from self._delete()
        del scheduler.on_close[self._task.wake]

    def _is_committed(self) -> Call[bool]:
        return self._are_used is not None and (yield from self._with_retries(self._are_used))

    def _delete(self) -> Call[None]:
        for name in self._names:
            yield from self._with_retries(partial(atomic_calls.delete, self._scope, name))

    def _with_retries(self, call: Callable[[], Call[bool]]) -> Call[bool]:
        """Repeat a call until it succeeds. Raises once the handle is closed, or the time is up."""
        while True:
            try:
                return (yield from call())
            except DynamoKVError:
                if self._scheduler.closed or self._scope.clock.monotonic() >= self._until:
                    raise
            yield RETRY_SECONDS

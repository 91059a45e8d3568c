"""Wakes a thread that polls for a lock as soon as the lock is released.

It is for adapters that keep locks of their own in atomic keys. Between two attempts, such a thread
calls ``sleep``, which ends early when a watch reports that the key has no value.

Rule: the watch only shortens sleeps. If the watch fails, each sleep lasts its whole time, and
nothing is raised. The thread's own attempts to take the lock will report what is wrong with the
ring.
"""

from __future__ import annotations

import threading
from typing import Self

from dynamokv.api.locks.waiters import pause_after
from dynamokv.api.plumbing.calls import Key
from dynamokv.api.plumbing.handles import BaseStore
from dynamokv.api.plumbing.polls.keys import WatchedKeys
from dynamokv.api.plumbing.polls.subscriptions import PollSubscription
from dynamokv.errors import DynamoKVError
from dynamokv.records.registers import latest


class Releases:
    """Watches a key of an atomic bucket for the time of a ``with`` block."""

    def __init__(self, bucket: BaseStore, key: Key) -> None:
        self._scheduler = bucket._session.scheduler()
        self._name = bucket._scope.name(key)
        self._now = bucket._scope.clock.monotonic
        self._record: bytes | None = None
        # This mutex serves as a signal: a release of the watched lock unlocks it, and ``sleep``
        # waits to lock it again.
        self._signal = threading.Lock()
        self._signal.acquire()

    def __enter__(self) -> Self:
        self._scheduler.post(lambda: self._keys().listen(self._name, self))
        return self

    def __exit__(self, *exception: object) -> None:
        self._scheduler.post_if_open(lambda: self._keys().unlisten(self._name, self))

    def sleep(self, seconds: float) -> None:
        """Sleep for at most this long. Return as soon as the key loses its value, or at once if it
        has lost its value since the last sleep."""
        self._signal.acquire(timeout=seconds)

    def on_state(self, subscription: PollSubscription, record: bytes, seal: bytes) -> None:
        """The watch reports the key's record."""
        is_new = record != self._record
        self._record = record
        # The key's Paxos state with the highest ballot. Without content, the lock is free.
        register = latest(record)
        if is_new and not (register and register.content):
            # The pause is mostly 0. Now and then it is random, because otherwise the process
            # nearest to the key's owners would win the lock every time.
            pause = pause_after(register.version, self._scheduler.rng) if register else 0.0
            self._scheduler.call_later(pause, self._wake)

    def on_silence(self, seconds: float, why: str) -> None:
        """The ring has not confirmed the watch for this long. Sleeps then last their full time."""

    def on_error(self, error: DynamoKVError) -> None:
        """The watch has ended."""

    def _keys(self) -> WatchedKeys:
        return WatchedKeys.of(self._scheduler, self._now)

    def _wake(self) -> None:
        if self._signal.locked():
            self._signal.release()

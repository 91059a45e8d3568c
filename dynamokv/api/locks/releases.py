"""Wakes a thread that polls for a lock as soon as the lock is released.

It is for adapters that keep locks of their own in atomic keys. Between two attempts, such a thread
calls ``sleep``, which ends early when a watch reports that the key has no value.

Rule: the watch only shortens sleeps. If it fails, they last their whole time, and nothing is
raised: the attempts themselves report what is wrong with the ring.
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
        # Unlocked while a release has not ended a sleep yet.
        self._signal = threading.Lock()
        self._signal.acquire()

    def __enter__(self) -> Self:
        self._scheduler.post(lambda: self._keys().listen(self._name, self))
        return self

    def __exit__(self, *exception: object) -> None:
        self._scheduler.post_if_open(lambda: self._keys().unlisten(self._name, self))

    def sleep(self, seconds: float) -> None:
        """Sleep this long, unless the key has lost its value since the last sleep, or does now."""
        self._signal.acquire(timeout=seconds)

    def on_state(self, subscription: PollSubscription, record: bytes, seal: bytes) -> None:
        """The watch reports the key's record."""
        is_new = record != self._record
        self._record = record
        register = latest(record)
        if is_new and not (register and register.content):
            # Mostly 0. Now and then it is random, or the nearest process would always win.
            pause = pause_after(register.version, self._scheduler.rng) if register else 0.0
            self._scheduler.call_later(pause, self._wake)

    def on_silence(self, seconds: float, why: str) -> None:
        """The ring has confirmed nothing for these seconds."""

    def on_error(self, error: DynamoKVError) -> None:
        """The watch has ended."""

    def _keys(self) -> WatchedKeys:
        return WatchedKeys.of(self._scheduler, self._now)

    def _wake(self) -> None:
        if self._signal.locked():
            self._signal.release()

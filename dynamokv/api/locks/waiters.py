"""The waiters of one process for one lock: whose turn it is, and when to try next.

Everything here runs on the scheduler, the event loop of the member or client. Only the first waiter
asks the ring for the lock. Once that waiter has been refused, the lock's key is watched.

Rules:
    - A report of the watch is only a reason to try. The attempt decides who gets the lock.
    - Waiters poll, unless the watch shows a holder that renews on time. So they also notice what no
      watch reports: an expired lease, and any release while the watch fails.
    - Waiters keep polling for a moment after each release. A process that releases the lock and
      acquires it again at once is faster than any report of the watch. Only a poll that happens to
      fall between its two writes can take the lock from it.
    - The process nearest to the owners of the lock's key would win every race for the lock. So
      after one release in eight, all processes pause for a random time. They all choose the same
      releases, by a hash of the version that the release has written.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import Final, Protocol

from xxhash import xxh3_64_intdigest

from dynamokv.api.plumbing.polls.keys import WatchedKeys
from dynamokv.api.plumbing.polls.subscriptions import PollSubscription
from dynamokv.api.plumbing.sessions.scheduler import Scheduler
from dynamokv.errors import DynamoKVError
from dynamokv.ports import Clock, Rng
from dynamokv.protocol.extensions.paxos.lock_timers import ttl_ms_of
from dynamokv.records.registers import latest

OVERDUE: Final = 0.15
"""A holder that has not renewed for this share of its ``ttl`` may have crashed, so the waiters poll
again. It is the time of three renewals."""

EXPIRY_SLACK_SECONDS: Final = 0.005
"""An attempt comes this long after the expiry, because the ring starts its timer a little later."""

BUSY_SECONDS: Final = 1.0
"""For how long after a release the waiters poll, although the watch shows a new holder."""

LOTTERY_ONE_IN: Final = 8
"""Of this many releases, one is followed by a random pause. Most hand-overs stay immediate."""

LOTTERY_SECONDS: Final = 0.01
"""The longest random pause after a release. It is well above the round-trip times within a
region."""

LOTTERY_INTERVAL_SECONDS: Final = 0.05
"""The least time between two random pauses, so that a busy lock is idle for at most about a tenth
of the time."""

WATCH_AGAIN_SECONDS: Final = 10.0
"""Time after which a watch that the ring has refused is tried again."""


class Waiter(Protocol):
    """One call that waits for the lock."""

    @property
    def stands_aside(self) -> bool:
        """Whether this waiter could not take even a free lock now. Later waiters then go first."""

    def wake(self) -> None:
        """Tell the waiter that its turn has come, or that the time of its next attempt has
        changed."""


class Waiters:
    """The waiters for one lock, in the order of their arrival. This object exists only while the
    lock has waiters.

    Attributes:
        error: why the last attempt has failed; None if the ring has answered it. The waiter that
            made the attempt sets it (``lease.py``).
        asked: when the attempt that still awaits its answer began; infinite if there is none.
    """

    def __init__(self, scheduler: Scheduler, clock: Clock, name: bytes) -> None:
        self.error: DynamoKVError | None = None
        self.asked = inf
        self._scheduler = scheduler
        self._clock = clock
        self._name = name
        self._queue: list[Waiter] = []
        self._keys: WatchedKeys | None = None
        self._released_version = -1
        # Times of the monotonic clock.
        self._next_poll = self._next_watch = self._next_lottery = -inf
        self._held_until = -inf  # the holder has renewed, so no poll is needed before this
        self._busy_until = -inf  # after a release, polls go on until then all the same
        self._free_at = inf  # when to try, because a release was reported
        self._expires_at = inf  # when to try, because the holder's lease runs out

    @classmethod
    def find(cls, scheduler: Scheduler, name: bytes) -> Waiters | None:
        """The waiters of this process for a lock, if it has any."""
        # ``parts`` keeps one entry of process-wide state for each class. The entry of this class is
        # a dict from the name of a lock to its waiters.
        found: Waiters | None = scheduler.parts.get(cls, {}).get(name)
        return found

    @classmethod
    def join(cls, scheduler: Scheduler, clock: Clock, name: bytes, waiter: Waiter) -> Waiters:
        """Add a waiter behind the others of this process, and return the lock's ``Waiters``."""
        by_name: dict[bytes, Waiters] = scheduler.parts.setdefault(cls, {})
        if name not in by_name:
            by_name[name] = cls(scheduler, clock, name)
        by_name[name]._queue.append(waiter)
        return by_name[name]

    def leave(self, waiter: Waiter) -> None:
        """Remove a waiter, unless it has left already. The watch ends when the last waiter
        leaves."""
        if waiter not in self._queue:
            return
        self._queue.remove(waiter)
        if self._queue:
            self.wake()
            return
        del self._scheduler.parts[Waiters][self._name]
        if self._keys is not None:
            self._keys.unlisten(self._name, self)

    def wake(self) -> None:
        """Let the waiter whose turn it is look at the time of its next attempt."""
        if (first := self._first()) is not None:
            first.wake()

    def next_attempt(self, waiter: Waiter) -> float:
        """When a waiter should try; infinite if it is not its turn."""
        if waiter is not self._first():
            return inf
        if self._free_at < inf:
            return self._free_at
        # A holder that renews on time postpones the poll, except after a failed attempt, or shortly
        # after a release.
        polls = self.error is not None or self._next_poll < self._busy_until
        due = self._next_poll if polls else max(self._next_poll, self._held_until)
        return min(due, self._expires_at)

    def attempt_begins(self) -> None:
        """A waiter asks the ring. A release from now on is a reason for another attempt."""
        now = self._clock.monotonic()
        self.asked = min(self.asked, now)
        self._free_at = inf
        if self._expires_at <= now:
            self._expires_at = inf

    def attempt_ended(self, pause: Callable[[], float]) -> None:
        """An attempt was answered, or has failed. ``pause`` gives the time until the next poll."""
        now = self._clock.monotonic()
        self.asked = inf
        if self._next_poll <= now:
            self._next_poll = now + pause()

    def watch(self) -> None:
        """Watch the lock's key, unless it is watched already, or the ring has recently refused the
        watch."""
        if self._keys is None and self._clock.monotonic() >= self._next_watch:
            self._keys = WatchedKeys.of(self._scheduler, self._clock.monotonic)
            self._keys.listen(self._name, self)

    def on_release(self, version: int) -> None:
        """The write that made this version has freed the lock."""
        if version <= self._released_version:
            return
        self._released_version = version
        self._free_at = now = self._clock.monotonic()
        self._held_until = -inf
        self._expires_at = inf
        self._busy_until = now + BUSY_SECONDS
        if now >= self._next_lottery and (pause := pause_after(version, self._scheduler.rng)):
            self._next_lottery = now + LOTTERY_INTERVAL_SECONDS
            self._free_at += pause
        self.wake()

    def on_state(self, subscription: PollSubscription, record: bytes, seal: bytes) -> None:
        """The watch reports the key's record."""
        register = latest(record)  # the key's Paxos state with the highest ballot
        # A lock is free if its key has no content.
        if register is None or not register.content:
            self._held_until = -inf
            self.on_release(0 if register is None else register.version)
        elif register.version > self._released_version:
            now = self._clock.monotonic()
            ttl = ttl_ms_of(register) / 1000
            left = min(ttl, (register.expires_ms - self._clock.wall_ms()) / 1000)
            self._free_at = inf
            self._held_until = now + min(left, ttl * OVERDUE)
            self._expires_at = now + left + EXPIRY_SLACK_SECONDS if left > 0 else inf
        self.wake()

    def on_silence(self, seconds: float, why: str) -> None:
        """The ring has not confirmed the watch for this many seconds, so polling resumes."""
        self._held_until = -inf
        self.wake()

    def on_error(self, error: DynamoKVError) -> None:
        """The watch has ended. The error is not logged, because polling finds the lock all the
        same."""
        self._keys = None
        self._next_watch = self._clock.monotonic() + WATCH_AGAIN_SECONDS
        self._held_until = -inf
        self.wake()

    def _first(self) -> Waiter | None:
        for waiter in self._queue:
            if not waiter.stands_aside:
                return waiter
        return None


def pause_after(version: int, rng: Rng) -> float:
    """Seconds to wait after the release that made this version: usually 0, but a random time after
    one release in ``LOTTERY_ONE_IN``."""
    is_lottery = xxh3_64_intdigest(version.to_bytes(8)) % LOTTERY_ONE_IN == 0
    return LOTTERY_SECONDS * rng.random() if is_lottery else 0.0

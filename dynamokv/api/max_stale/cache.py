"""The local copies of a member or client: which keys have a copy, and whether it is recent enough.

A bucket with ``max_stale`` accepts values that are up to so many seconds out of date, so that its
gets can be answered from memory.

A get of a bucket with ``max_stale`` first tries ``find``. After a miss, ``read`` asks a quorum, and
begins a watch of the key, which keeps the copy up to date. A member *confirms* the watch at regular
intervals, by reporting that no write was missed. That interval is the *hold* time, and a lower
``max_stale`` needs a shorter hold time. A *doubt* is a note that the copy may lag behind a write or
a read of this process (``copy.py``). A copy with doubts is not used.

Rules:
    - A copy is used only if its watch was confirmed within ``max_stale``. The caller checks that by
      its own clock. So copies go out of use by themselves if the event loop is blocked or the
      process was paused.
    - The monotonic clock stands still while the machine is suspended, and the wall clock does not.
      So when the two move apart, earlier confirmations no longer count.
    - Callers look copies up and add them, without a lock. Only the scheduler (the event loop of the
      member or client) removes copies.
    - A copy is added before its first read begins, so that it notices concurrent writes. Its watch
      begins after that read, because otherwise the watch could use up a rate limit, and the read
      would be refused.
    - No copies are added while the ring refuses watches, or while copies are being evicted quickly.
      Otherwise one scan over many keys would push out the copies that are in use.
"""

from __future__ import annotations

import time
from functools import partial
from math import inf
from typing import Final
from weakref import ref

from dynamokv.api.max_stale.copy import Copy, CopyState
from dynamokv.api.plumbing import calls
from dynamokv.api.plumbing.calls import Call, Key, Scope
from dynamokv.api.plumbing.polls.keys import WatchedKeys
from dynamokv.api.plumbing.polls.subscriptions import HOLD_SECONDS, PollSubscription
from dynamokv.api.plumbing.replies import error_of
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.plumbing.sessions.scheduler import Scheduler
from dynamokv.errors import ClosedError, DynamoKVError, Overloaded, ReadFailed, Unavailable
from dynamokv.types import Consistency
from dynamokv.util.durations import Duration
from dynamokv.util.logs import get_logger
from dynamokv.wire import messages as m

log = get_logger("dynamokv.copies")

CLOCK_STEP_SECONDS: Final = 0.01
"""The wall clock and the monotonic clock may move apart by this much unnoticed. To allow for that,
every copy counts as this much older than it is."""

BATCH_SECONDS: Final = 0.025
"""New watches are collected, and begin together at most once in this time. A watch that begins
alone costs as much as four gets."""

WAITING_MAX: Final = 1000
"""How far the number of copies may exceed its limit. New copies wait for their watches to begin,
and only then are older copies evicted."""

EVICTIONS_PER_SECOND: Final = 250
"""After this many evictions, no copies are added for the rest of the second. So a scan over many
keys starts few watches, and needs 40 s to replace 10,000 copies. A copy that is used within that
time survives the scan."""

OVERLOADED_SECONDS: Final = 2.0
"""No copies are added for this long after a watch was refused for a rate limit or lack of room."""

REFUSED_SECONDS: Final = 30.0
"""No copies are added for this long after a watch was refused for any other reason."""

QUORUM_SECONDS: Final = 1.0
"""How long a miss at ``ANY`` waits for a quorum: a few round trips between regions."""

_COPY_LEVELS: Final = {int(it): it for it in (Consistency.ALL, Consistency.SLOPPY_QUORUM)}
"""After a miss, a bucket at one of these levels reads at its own level, and any other bucket reads
at ``QUORUM``."""


class LocalCopies:
    """The local copies of one member or client. Any thread may call the public methods.

    Attributes:
        hits, misses: the gets that were answered from a copy, and those that had to ask the ring.
        size_bytes: the size of the copies' records.
    """

    def __init__(self, scheduler: Scheduler, scope: Scope) -> None:
        self.hits = self.misses = self.size_bytes = 0
        self._scheduler = scheduler
        # The process tells all objects in this registry of its writes, by ``note_writes``.
        self._registry = scope.copies
        # Weak, because a handle whose event loop has ended is never closed.
        self._reference: ref[calls.Copies] = ref(self, lambda it: scope.copies.pop(it, None))
        self._count_max, self._bytes_max = scope.copy_limits
        clock = scope.clock
        self._now = clock.monotonic
        # ``time.time`` is used directly, because ``wall_ms`` would take a tenth of a hit's time.
        self._wall = time.time if clock is calls.SYSTEM_CLOCK else lambda: clock.wall_ms() / 1000
        self._copies: dict[bytes, Copy] = {}
        self._listeners: dict[Copy, _Listener] = {}
        self._clock_offset = self._wall() - self._now()
        self._trusted_from = -inf  # earlier confirmations do not count
        self._no_adds_until = -inf if self._count_max else inf  # on the monotonic clock
        # The copies of the next batch of watches, with their hold times. None means that no batch
        # has begun lately, so the next watch may begin at once.
        self._batch: dict[Copy, float] | None = None
        # The candidates for eviction, as pairs of the time of last use and the name. The least
        # recently used copy is at the end.
        self._victims: list[tuple[float, bytes]] = []
        self._evictions = 0
        self._evictions_until = -inf
        self._logged: set[type[DynamoKVError]] = set()

    @classmethod
    def of(cls, scheduler: Scheduler, scope: Scope) -> LocalCopies:
        """The copies of the member or client that this scheduler belongs to. They are stored in
        ``scheduler.parts`` under the protocol class ``Copies``, so that other code can look for
        them without loading this module."""
        if calls.Copies not in scheduler.parts:
            scheduler.parts.setdefault(calls.Copies, cls(scheduler, scope))
        copies: LocalCopies = scheduler.parts[calls.Copies]
        return copies

    @property
    def count(self) -> int:
        """The number of copies."""
        return len(self._listeners)

    # --- in the caller's thread -------------------------------------------------------------------

    def find(
        self, name: bytes, max_stale: float, session: Access, scope: Scope
    ) -> CopyState | None:
        """The state of a key, if it has a copy that may be used at the level of this scope."""
        copy = self._copies.get(name)
        if copy is None:
            return None
        # At a regional or sloppy level, it depends on the ring's regions whether a copy may answer.
        if scope.level in calls.RING_DEPENDENT_LEVELS and not session.reads_locally_at(scope.level):
            return None  # the copy was made at another level, or before the ring had regions
        copy.used = now = self._now()
        step = self._wall() - now - self._clock_offset
        if not -CLOCK_STEP_SECONDS < step < CLOCK_STEP_SECONDS:
            self._compare_clocks()
        # ``settle`` ends the doubts that the watch has caught up with, and returns True if no doubt
        # is left.
        subscription = copy.subscription
        if subscription is None or (copy.doubts and not copy.settle()):
            return None
        confirmed = subscription.confirmed
        # The state is read last, so that it is at least as recent as the confirmation.
        state = copy.state
        if now - confirmed + CLOCK_STEP_SECONDS > max_stale or confirmed < self._trusted_from:
            return None
        if state is not None:
            self.hits += 1
        return state

    def has(self, name: bytes, max_stale: float) -> bool:
        """Whether ``find`` would return a state. Unlike ``find``, this counts no hit, and does not
        mark the copy as used."""
        copy = self._copies.get(name)
        if copy is None or copy.state is None or (subscription := copy.subscription) is None:
            return False
        oldest = max(self._trusted_from, self._now() + CLOCK_STEP_SECONDS - max_stale)
        return subscription.confirmed >= oldest and (not copy.doubts or copy.settle())

    def after_miss(
        self, session: Access, scope: Scope, key: Key, max_stale: float, timeout: Duration | None
    ) -> Call[CopyState]:
        """Ask the ring for the state of a key that ``find`` did not have.

        A watch is confirmed by a majority of the owners of all regions together. So a read at a
        regional level keeps no copy. Such a copy could miss writes that only its own region has,
        and would not be confirmed while the regions are cut off from each other."""
        if scope.level in calls.RING_DEPENDENT_LEVELS and not session.reads_locally_at(scope.level):
            return self._read_without_copy(scope, key, timeout)
        if scope.level == Consistency.ANY:
            return self._read_at_any(scope, key, max_stale, timeout)
        return self.read(scope, key, max_stale, timeout)

    def _read_at_any(
        self, scope: Scope, key: Key, max_stale: float, timeout: Duration | None
    ) -> Call[CopyState]:
        """Read for a bucket at the level ``ANY``. A quorum is tried first, because only a quorum
        read can start a copy. If that fails, accept any member's answer, and keep no copy."""
        seconds = scope.budget_of(timeout) / 1000
        patience = min(seconds / 2, QUORUM_SECONDS)
        try:
            return (yield from self.read(scope, key, max_stale, patience))
        except Unavailable, ReadFailed, Overloaded:
            self.misses -= 1  # both reads are one miss
        return (yield from self._read_without_copy(scope, key, seconds - patience))

    def _read_without_copy(
        self, scope: Scope, key: Key, timeout: Duration | None
    ) -> Call[CopyState]:
        request = calls.get_request(scope, key, None, timeout)
        self.misses += 1
        state = _state_in((yield request))
        self.note_read(request.names[0], state.record)
        return state

    def read(
        self, scope: Scope, key: Key, max_stale: float, timeout: Duration | None
    ) -> Call[CopyState]:
        """Ask the ring for the state of a key, and keep a copy from now on. A read below
        ``QUORUM`` could miss a write of any age, so this reads at least at that level. For the same
        reason, an answer without a strict quorum (``sloppy``) starts no copy."""
        level = _COPY_LEVELS.get(scope.level, Consistency.QUORUM)
        request = calls.get_request(scope, key, level, timeout)
        self.misses += 1
        copy = self._copy_of(request.names[0])
        # The hold time stays infinite unless the read yields a record that may be kept.
        hold = inf
        # A quorum read replaces only the doubts that existed before it began.
        earlier = copy.doubts.copy() if copy else {}
        try:
            reply = yield request
            state = _state_in(reply)
            record = state.record
            if reply.sloppy:
                self.note_read(request.names[0], record)
                return state
            if copy is None:
                self.note_read(request.names[0], record)
            else:
                copy.note_quorum_read(earlier, record)
                if self._copies.get(copy.name) is not copy:
                    # The copy was removed during the read, and the key may have a new one.
                    self.note_read(copy.name, record)
            if len(record) <= self._bytes_max:
                hold = min(max_stale / 3, HOLD_SECONDS)
            return state
        finally:
            # Begin the watch, or shorten its hold time. If the copy has no watch yet (``copy.hold``
            # is infinite) and this read gives it no hold time, the copy is removed instead.
            if copy is not None and (hold < copy.hold or copy.hold == inf):
                self._scheduler.post_if_open(partial(self._follow, copy, hold))

    def note_read(self, name: bytes, record: bytes) -> None:
        """A read that has bypassed the copies has returned this record."""
        if copy := self._copies.get(name):
            copy.note_other_read(record)

    def note_writes(self, names: list[bytes]) -> None:
        """This process has written these keys, or may have."""
        for name in names:
            if copy := self._copies.get(name):
                copy.doubt()

    def _copy_of(self, name: bytes) -> Copy | None:
        """The copy of a key. If there is none, one is added; None if no copies may be added now."""
        copy = self._copies.get(name)
        now = self._now()
        has_room = len(self._copies) < self._count_max + WAITING_MAX
        if copy is None and has_room and now >= self._no_adds_until:
            self._registry[self._reference] = None
            copy = self._copies.setdefault(name, Copy(name, now))
        return copy

    def _compare_clocks(self) -> None:
        """Distrust earlier confirmations if the wall clock and the monotonic clock have moved
        apart. The clocks are read again here, because the caller's thread may only have been
        interrupted between its two readings."""
        before = self._now()
        wall = self._wall()
        after = self._now()
        offset = self._clock_offset
        if not wall - after - CLOCK_STEP_SECONDS < offset < wall - before + CLOCK_STEP_SECONDS:
            # An answer that waited in a socket while the machine was suspended seems newer than it
            # is, by up to its hold time. So confirmations count only from that much later.
            self._trusted_from = after + HOLD_SECONDS
            self._clock_offset = wall - after

    # --- on the scheduler -------------------------------------------------------------------------

    def _follow(self, copy: Copy, hold: float) -> None:
        """Begin to watch the key of a copy, or shorten the hold time of its watch. If ``hold`` is
        infinite and the copy has no watch yet, remove the copy."""
        # Register the callbacks for a closed handle, and for a ring that was founded again. These
        # dicts serve as ordered sets.
        self._scheduler.on_close[self._close] = self._scheduler.on_ring_lost[self._clear] = None
        if self._scheduler.closed:
            self._close()
        elif self._batch is None:
            self._batch = {copy: hold}
            self._begin_batch()
        else:
            self._batch[copy] = min(hold, self._batch.get(copy, inf))

    def _begin_batch(self) -> None:
        batch = self._batch
        self._batch = None
        if batch:
            self._batch = {}
            self._scheduler.call_later(BATCH_SECONDS, self._begin_batch)
            for copy, hold in batch.items():
                self._begin(copy, hold)

    def _begin(self, copy: Copy, hold: float) -> None:
        if self._copies.get(copy.name) is not copy:
            return
        if hold < copy.hold and self._now() >= self._no_adds_until:
            copy.hold = hold
            listener = self._listeners.setdefault(copy, _Listener(self, copy))
            WatchedKeys.of(self._scheduler, self._now).listen(copy.name, listener, hold)
            self._make_room()
        elif copy.hold == inf:
            self._remove(copy)

    def _on_state(self, copy: Copy, subscription: PollSubscription, state: CopyState) -> None:
        if len(state.record) > self._bytes_max:
            self._remove(copy)
            return
        self.size_bytes += len(state.record) - (len(copy.state.record) if copy.state else 0)
        copy.state = state
        # Set after the state, because callers read the subscription first.
        copy.subscription = subscription
        if not state.record:
            copy.settle()  # no later state can end the doubt of a read that found nothing
        self._make_room()

    def _on_error(self, copy: Copy, error: DynamoKVError) -> None:
        self._remove(copy)
        if isinstance(error, ClosedError):
            return
        pause = OVERLOADED_SECONDS if isinstance(error, Overloaded) else REFUSED_SECONDS
        self._no_adds_until = max(self._no_adds_until, self._now() + pause)
        if type(error) not in self._logged:
            self._logged.add(type(error))
            log.warning("gets with max_stale ask the ring until watches are accepted: %s", error)

    def _make_room(self) -> None:
        """Evict the least recently used copies, until the others are within the limits."""
        while len(self._listeners) > self._count_max or self.size_bytes > self._bytes_max:
            if not self._victims:
                self._victims = sorted(((it.used, it.name) for it in self._listeners), reverse=True)
            used, name = self._victims.pop()
            copy = self._copies.get(name)
            # Skip a copy that was used since the sorting: it is now more recent than the others.
            if copy is not None and copy.used == used:
                self._remove(copy)
                self._count_eviction()

    def _count_eviction(self) -> None:
        now = self._now()
        if now >= self._evictions_until:
            self._evictions = 0
            self._evictions_until = now + 1.0
        self._evictions += 1
        if self._evictions >= EVICTIONS_PER_SECOND:
            self._no_adds_until = max(self._no_adds_until, self._evictions_until)

    def _remove(self, copy: Copy) -> None:
        """End a copy and its watch. The state is cleared first, so that a thread that has already
        found the copy does not use it."""
        state = copy.state
        copy.state = None
        self.size_bytes -= len(state.record) if state else 0
        if self._copies.get(copy.name) is copy:
            del self._copies[copy.name]
        if listener := self._listeners.pop(copy, None):
            WatchedKeys.of(self._scheduler, self._now).unlisten(copy.name, listener)

    def _close(self) -> None:
        self._no_adds_until = inf
        self._registry.pop(self._reference, None)
        self._clear()

    def _clear(self) -> None:
        for copy in self._copies.copy().values():
            self._remove(copy)


class _Listener:
    """The ``keys.Listener`` of one copy."""

    __slots__ = ("_copies", "_copy")

    def __init__(self, copies: LocalCopies, copy: Copy) -> None:
        self._copies = copies
        self._copy = copy

    def on_state(self, subscription: PollSubscription, record: bytes, seal: bytes) -> None:
        self._copies._on_state(self._copy, subscription, CopyState(record, seal))

    def on_silence(self, seconds: float, why: str) -> None:
        """Do nothing: ``find`` skips the unconfirmed copy until the ring confirms it again."""

    def on_error(self, error: DynamoKVError) -> None:
        self._copies._on_error(self._copy, error)


def _state_in(reply: m.GetDone | m.Failed) -> CopyState:
    if not isinstance(reply, m.GetDone):
        raise error_of(reply)
    return CopyState(reply.records[0], reply.seals[0] if reply.seals else calls.NO_SEAL)

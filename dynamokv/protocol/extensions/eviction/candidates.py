"""Candidates for eviction: decides whether a stored row holds a value that may be removed.

Two kinds of value may be removed. One is a value that has an expiry and at least ``SMALL_BYTES``.
The other is a *marked* value: the application has written it as a cache entry, with a prefix that
says so. Eviction and the sweep of expired values call ``candidate_of`` for each row that they scan.

Rules:
    - An ordinary key is marked only if all of its siblings are, and expires with the last of them.
    - A lock is no candidate: it ends by its owners' timers, not by a wall clock.
    - Nor is a set or a counter a candidate. Their siblings also record removed elements and resets,
      and these records still matter after the sibling has expired. Without them, a removed element
      or an old count could come back.
"""

from __future__ import annotations

from typing import Final

from dynamokv.causality.hlc import wall_ms_of
from dynamokv.ports import Row
from dynamokv.records import evictable
from dynamokv.records import record as records
from dynamokv.records.counters import is_counter_row
from dynamokv.records.keys import END_OF_DATA, ROW_PREFIX_BYTES, is_atomic_row, is_lock_row
from dynamokv.records.registers import latest
from dynamokv.records.set_values import SET_HEADER
from dynamokv.util.classes import NamedTuple

SMALL_BYTES: Final = 256
"""A value below this size takes less room than its tombstone. So replacing it by a tombstone
frees nothing until the tombstone itself is removed, after a grace period. An expired value is
removed after the same period, so it needs no tombstone at all."""


class Candidate(NamedTuple):
    """A row with a value that can be removed, now or when it has expired.

    Attributes:
        digest: the hash of the record as it was scanned. The value is removed only if the record
            still has this hash.
        version: the version number of an atomic key; 0 for an ordinary key.
        expires_ms: when the value expires; 0 for never.
    """

    key: bytes
    digest: int
    version: int
    value_bytes: int
    written_ms: int
    expires_ms: int
    is_marked: bool

    @property
    def name(self) -> bytes:
        return self.key[ROW_PREFIX_BYTES:]

    @property
    def is_small(self) -> bool:
        return self.value_bytes < SMALL_BYTES

    def has_expired(self, wall_ms: int) -> bool:
        return 0 < self.expires_ms <= wall_ms


def is_evictable(row: Row) -> bool:
    """Whether this row holds a cache entry. It may be any row of a store, even an internal one."""
    key, record = row
    found = candidate_of(key, record) if record and key < END_OF_DATA else None
    return found is not None and found.is_marked


def candidate_of(key: bytes, record: bytes) -> Candidate | None:
    """What can be removed from a row, if anything."""
    if is_lock_row(key) or is_counter_row(key):
        return None
    found = _atomic(key, record) if is_atomic_row(key) else _ordinary(key, record)
    if found is None or found.is_marked:
        return found
    # An unmarked value goes only once it has expired, and only if that frees enough.
    return found if found.expires_ms and not found.is_small else None


def _atomic(key: bytes, record: bytes) -> Candidate | None:
    register = latest(record)
    if register is None or not register.content:
        return None
    content = register.content
    # The time of the last write is in that write's *dot*, its entry in the vector clock. A touch of
    # an atomic key counts as a write here: it makes a new dot, although the key's version number
    # stays.
    written_ms = wall_ms_of(max(dot.time for dot in records.dots_of(record)))
    # ``KINDS`` has two prefixes: one for a whole cache entry, and one for the head of an entry that
    # is split into parts.
    is_marked = content.startswith(evictable.KINDS)
    return Candidate(
        key,
        records.digest(record),
        version=register.version,
        value_bytes=len(content),
        written_ms=written_ms,
        expires_ms=register.expires_ms,
        is_marked=is_marked,
    )


def _ordinary(key: bytes, record: bytes) -> Candidate | None:
    versions = [it for it in records.decode(record).versions if not it.tombstone]
    if not versions or any(it.value.startswith(SET_HEADER) for it in versions):
        return None
    expiries = [it.expires_ms for it in versions]
    return Candidate(
        key,
        records.digest(record),
        version=0,
        value_bytes=sum(len(it.value) for it in versions),
        written_ms=wall_ms_of(max(it.dot.time for it in versions)),
        expires_ms=max(expiries) if all(expiries) else 0,
        is_marked=all(it.value.startswith(evictable.HEADER) for it in versions),
    )

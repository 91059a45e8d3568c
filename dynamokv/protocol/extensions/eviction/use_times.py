"""When and how often keys were read: a set-associative table, indexed by the hash of a key's name.

Eviction has to know which values are in use. Storing that with each value would turn each read into
a write, and a dict would grow with the number of keys. This table has a fixed size. It also counts
reads of keys that have no value, so a popular key is recognized as soon as it is written again.

Cache eviction ranks values by this table. The member calls ``note`` for each read, and ``history``
for each value that it ranks. Owners exchange their histories by ``report`` and ``learn``.

As in a CPU's cache, the hash selects a *set* of ``WAYS`` slots, and its top bits are the *tag* that
identifies the key there. A *stamp* is the low 32 bits of the wall clock's milliseconds.

Rules:
    - Reads in quick succession count once. They are the steps of one request.
    - A new key replaces the least read key of its set, so a scan does not erase the busy keys.
    - The *read table* is another table: a cache of values, which threads and processes read
      directly, without a call of ``note``. The read table counts these hits itself, and ``history``
      takes the counts from it.
    - Owners see many of the same reads, so their histories are not added up. The history with more
      reads counts.
"""

from __future__ import annotations

from collections.abc import Iterable
from struct import Struct
from typing import Final

from xxhash import xxh3_64_intdigest

from dynamokv.ports import Clock, CopyTable
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages.uses import COUNT_MASK, STAMP_MASK, UNUSED_MS, Reads, age_of

READS_MAX: Final = 8
"""A history covers about this many reads, so that it follows a change of their rate."""

BURST_MS: Final = 20
"""A read is counted only if at least this many milliseconds have passed since the last counted read
of the key."""

WAYS: Final = 4

_SLOT: Final = Struct("=3sBII")
"""A slot has the key's tag, the number of reads, the milliseconds from the first to the last read,
and the stamp of the last read."""

_SET_BYTES: Final = WAYS * _SLOT.size


class History(NamedTuple):
    """The recent reads of a key, with the wall times of the first and the last."""

    reads: int
    first_ms: int
    last_ms: int


_UNREAD: Final = History(reads=0, first_ms=0, last_ms=0)


class UseTimes:
    """The reads that this member knows of. A race between threads may lose one."""

    def __init__(self, clock: Clock, table: CopyTable | None, slots: int) -> None:
        self._clock = clock
        self._read_table = table
        self._sets = slots // WAYS
        self._slots = bytearray(self._sets * _SET_BYTES)
        # Have the read table begin to count its hits. Its counters have no tags, so keys with the
        # same hash share a counter. It gets more slots to make that rare.
        if table is not None:
            table.note_uses(WAYS * slots)

    def note(self, names: Iterable[bytes]) -> None:
        """Count a read of each of these keys. Any thread may call this."""
        wall_ms = self._clock.wall_ms()
        for name in names:
            tag, at, (reads, first_ms, last_ms) = self._find(name, wall_ms)
            if wall_ms - last_ms >= BURST_MS:
                self._store(tag, at, reads + 1, first_ms or wall_ms, wall_ms)

    def history(self, name: bytes) -> History:
        """The reads of a key. This first adds the key's hits in the read table to its history."""
        wall_ms = self._clock.wall_ms()
        tag, at, known = self._find(name, wall_ms)
        if self._read_table is not None and (stamp := self._read_table.last_use(name)):
            reads, first_ms, last_ms = known
            # In the read table's stamp, the bits of ``COUNT_MASK`` count the hits since the last
            # call of ``last_use``.
            read_ms = wall_ms - age_of(stamp & ~COUNT_MASK, wall_ms)
            # Keys share the read table's slots, and ``last_use`` for one key resets the count for
            # all keys of its slot. So a stamp that is later than the last known read means at least
            # one read, even if its count is 0. A read within ``BURST_MS`` of the last known read is
            # not counted again.
            at_least = int(read_ms > last_ms)
            counted_already = int(abs(read_ms - last_ms) < BURST_MS)
            more = max(stamp & COUNT_MASK, at_least) - counted_already
            if more > 0:
                self._store(tag, at, reads + more, first_ms or read_ms, max(last_ms, read_ms))
                _, _, known = self._find(name, wall_ms)
        return History(*known)

    def report(self, id: int, names: Iterable[bytes]) -> Reads:
        """The answer to another owner that asks about these keys. A key that was not read has the
        greatest age, ``UNUSED_MS``."""
        found = [self.history(name) for name in names]
        wall_ms = self._clock.wall_ms()
        ages_ms = [min(max(0, wall_ms - it.last_ms), UNUSED_MS) for it in found]
        spans_ms = [it.last_ms - it.first_ms for it in found]
        return Reads(id=id, ages_ms=ages_ms, counts=[it.reads for it in found], spans_ms=spans_ms)

    def learn(self, name: bytes, age_ms: int, reads: int, span_ms: int) -> None:
        """Merge what another owner has reported of a key: the age of the last read, the number of
        reads, and the time from the first to the last."""
        if age_ms < UNUSED_MS:
            wall_ms = self._clock.wall_ms()
            tag, at, (known, first_ms, last_ms) = self._find(name, wall_ms)
            read_ms = wall_ms - age_ms
            is_new = read_ms - last_ms >= BURST_MS
            if is_new or reads > known:
                # Keep this member's history or the reported history, whichever has more reads. Each
                # is a pair: the number of reads, and the time of the first read. This member's
                # history gains one read if the reported last read is new to it.
                own = known + int(is_new), first_ms
                reported = max(1, reads), read_ms - span_ms
                self._store(tag, at, *max(own, reported), max(last_ms, read_ms))

    def _find(self, name: bytes, wall_ms: int) -> tuple[bytes, int, tuple[int, int, int]]:
        """A key's tag, the offset of its slot, and its history. If the key has no slot, the offset
        is negative: ``~start``, where ``start`` is the offset of the set in which it would get a
        slot."""
        hash = xxh3_64_intdigest(name)
        tag = (hash >> 40).to_bytes(3)
        start = hash % self._sets * _SET_BYTES
        at = self._slots.find(tag, start, start + _SET_BYTES)
        if at < 0 or at % _SLOT.size:  # not found, or only within another field
            return tag, ~start, _UNREAD
        _, reads, span_ms, stamp = _SLOT.unpack_from(self._slots, at)
        last_ms = wall_ms - age_of(stamp, wall_ms)
        return tag, at, (reads, last_ms - span_ms, last_ms)

    def _store(self, tag: bytes, at: int, reads: int, first_ms: int, last_ms: int) -> None:
        """Write a history into the slot at the offset ``at``. If ``_find`` has given a negative
        offset, the key takes the slot of the least read key in its set."""
        span_ms = min(last_ms - first_ms, STAMP_MASK)
        if reads > READS_MAX:
            span_ms = span_ms * READS_MAX // reads  # which keeps their rate
            reads = READS_MAX
        if at < 0:
            at = self._least_read(~at, self._clock.wall_ms())
        _SLOT.pack_into(self._slots, at, tag, reads, span_ms, last_ms & STAMP_MASK)

    def _least_read(self, start: int, wall_ms: int) -> int:
        """The offset of the slot to reuse, in the set that begins at ``start``. The count of reads
        is squared. So a key with 8 reads is kept in preference to a key that a scan has read once,
        until it has been idle 64 times as long as that key."""
        slots = _SLOT.iter_unpack(self._slots[start : start + _SET_BYTES])
        rates = [reads * reads / (age_of(stamp, wall_ms) + 1) for _, reads, _, stamp in slots]
        return start + rates.index(min(rates)) * _SLOT.size

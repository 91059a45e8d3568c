"""Use times for an approximate LRU: an array of timestamps, indexed by the hash of a key's name.

It costs the same for any number of keys. Two keys may share a slot, and the unused one then stays
longer. Reads from the table of copies do not reach the core, so that table has such an array too.
"""

from __future__ import annotations

from collections.abc import Iterable

from dynamokv.ports import Clock, CopyTable
from dynamokv.wire.uses import STAMP_BYTES, STAMP_MASK, age_of, slot_of


class UseTimes:
    """When this member last served a read of each key."""

    def __init__(self, clock: Clock, table: CopyTable | None, slots: int) -> None:
        self._clock = clock
        self._table = table
        self._slots = slots
        self._stamps = memoryview(bytearray(slots * STAMP_BYTES)).cast("I")
        if table is not None:
            table.note_uses(slots)

    def note(self, names: Iterable[bytes], age_ms: int = 0) -> None:
        """These keys were read this long ago. Any thread may call."""
        stamp = (self._clock.wall_ms() - age_ms) & STAMP_MASK
        for name in names:
            self._stamps[slot_of(name, self._slots)] = stamp

    def age_ms(self, name: bytes) -> int:
        """The time since the last read of a key; ``wire.uses.UNUSED_MS`` if none is known."""
        wall_ms = self._clock.wall_ms()
        age_ms = age_of(self._stamps[slot_of(name, self._slots)], wall_ms)
        if self._table is None:
            return age_ms
        return min(age_ms, age_of(self._table.last_use(name), wall_ms))

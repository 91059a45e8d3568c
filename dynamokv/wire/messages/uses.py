"""When and how often keys were read: the messages and the timestamps by which eviction chooses.

A full cache evicts the keys that are least used. Any owner may have served a key's reads, so the
one that evicts asks the others (``AskUses``).

Members exchange ages, not times, so their clocks need not agree.
"""

from __future__ import annotations

from typing import Final

from xxhash import xxh3_64_intdigest

from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import message
from dynamokv.wire.fields import RowKeys

STAMP_BYTES: Final = 4
STAMP_MASK: Final = (1 << 8 * STAMP_BYTES) - 1
"""A *stamp* is the time of a key's last read: the low bits of the wall clock's milliseconds, which
repeat after 49 days."""

COUNT_MASK: Final = 15
"""The read table is a process's cache of records. In its stamps, the four lowest bits count reads
instead of milliseconds. At most one read is counted in each 16 ms."""

UNUSED_MS: Final = STAMP_MASK - 3_600_000
"""The age that is reported for a key that was never read. A greater age can only result from a
clock that was set back, so ``age_of`` reports it as 0."""


@message(94)
class AskUses(NamedTuple):
    """Asks an owner when these keys were last read, and to note all reads from now on. Answered by
    ``Reads``, whose lists have one item for each of these keys."""

    id: int
    keys: RowKeys


@message(104)
class Reads(NamedTuple):
    """For each key, the time since its last read (``ages_ms``), the number of its recent reads
    (``counts``), and the time from the first to the last of them (``spans_ms``)."""

    id: int
    ages_ms: list[int]
    counts: list[int]
    spans_ms: list[int]


def counted(stamp: int, wall_ms: int) -> int:
    """A key's stamp in the read table, after a read at this time. Its high bits become the time,
    and its low bits count one more read, unless they are full."""
    now = wall_ms & STAMP_MASK
    if stamp ^ now <= COUNT_MASK:
        return stamp  # The high bits are equal: a read has been counted in these 16 ms.
    reads = min((stamp & COUNT_MASK) + 1, COUNT_MASK)
    return (now & ~COUNT_MASK) | reads


def slot_of(name: bytes, slots: int) -> int:
    """The index of a key's stamp in an array of ``slots`` stamps."""
    return xxh3_64_intdigest(name) % slots


def age_of(stamp: int, wall_ms: int) -> int:
    """The milliseconds since a stamp. The stamp 0 stands for none."""
    age_ms = (wall_ms - stamp) & STAMP_MASK if stamp else UNUSED_MS
    return age_ms if age_ms <= UNUSED_MS else 0

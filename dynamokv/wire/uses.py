"""When keys were last read: the messages and the timestamps of ``protocol.eviction``.

Members exchange ages, not times, so their clocks need not agree. The messages are sent only to
members with ``Feature.USE_TIMES``.
"""

from __future__ import annotations

from typing import Final

from xxhash import xxh3_64_intdigest

from dynamokv.classes import NamedTuple

STAMP_BYTES: Final = 4
STAMP_MASK: Final = (1 << 8 * STAMP_BYTES) - 1
"""A stamp is the low bits of the wall clock's milliseconds, which repeat after 49 days."""

UNUSED_MS: Final = STAMP_MASK - 3_600_000
"""The age of a key that was not read. Greater ages come from a clock that was set back."""


class AskUses(NamedTuple):
    """Note all reads from now on, and say when these keys were last read. Answered by ``Uses``."""

    id: int
    keys: list[bytes]


class Uses(NamedTuple):
    """The milliseconds since each key was last read."""

    id: int
    ages_ms: list[int]


def slot_of(name: bytes, slots: int) -> int:
    """Where an array of this length has the stamp of a key."""
    return xxh3_64_intdigest(name) % slots


def age_of(stamp: int, wall_ms: int) -> int:
    """The milliseconds since a stamp. The stamp 0 stands for none."""
    age_ms = (wall_ms - stamp) & STAMP_MASK if stamp else UNUSED_MS
    return age_ms if age_ms <= UNUSED_MS else 0

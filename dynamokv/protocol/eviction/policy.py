"""The eviction policy: hyperbolic caching, with a protected segment as in segmented LRU.

A value's priority is its rate of use, divided by the square root of its size. The whole size would
give the most hits, but a large value also costs more to make again. The lowest priorities go first.

Rules:
    - A single use counts little, so a scan mostly displaces itself.
    - Busy values are protected. Neither new values nor their tombstones take that room.
    - The protected segment is bounded, so that other values can become busy.

Source: Blankstein, Sen and Freedman, "Hyperbolic Caching", USENIX ATC 2017.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import sqrt
from typing import Final

from dynamokv.classes import NamedTuple
from dynamokv.protocol.eviction.candidates import Candidate
from dynamokv.protocol.eviction.use_times import History

RECENCY: Final = 1 / 4
"""The weight of the last use alone. More is closer to LRU, and less is closer to LFU."""

BUSY_USES: Final = 4
BUSY_MS: Final = 30_000
"""A value is busy after this many uses, until it is unused for this long."""

PROTECTED_SHARE: Final = 4 / 5
"""Of the room that unmarked values leave."""

LOWEST_SHARE: Final = 1 / 4
"""The part of a sample that may go, by count and by size. So an eviction costs the scan of four
values."""

ROW_BYTES: Final = 128
"""About what a row takes beside its key and record: more in memory, and less on disk."""


class Rated(NamedTuple):
    """A marked value with its priority. ``size_bytes`` is that of its row."""

    priority: float
    is_busy: bool
    size_bytes: int
    candidate: Candidate


def rate(candidate: Candidate, size_bytes: int, reads: History, wall_ms: int) -> Rated:
    """Judge a value as of this time. Its write is a use, unless it follows a read: that was the
    miss which has caused it."""
    uses, first_ms, last_ms = reads
    if not uses or candidate.written_ms < first_ms:
        uses += 1
        first_ms = candidate.written_ms if uses <= BUSY_USES else first_ms
    idle_ms = max(1, wall_ms - max(last_ms, candidate.written_ms))
    per_ms = (uses - 1) / max(1, wall_ms - first_ms) + RECENCY / idle_ms
    is_busy = uses >= BUSY_USES and wall_ms - last_ms < BUSY_MS
    return Rated(per_ms / sqrt(size_bytes), is_busy, size_bytes, candidate)


def lowest(values: Sequence[Rated], room_bytes: float) -> list[Rated]:
    """Those of these values that may go, in that order, if all of them share this much room."""
    surplus_bytes = sum(it.size_bytes for it in values if it.is_busy) - room_bytes * PROTECTED_SHARE
    left_bytes = sum(it.size_bytes for it in values) * LOWEST_SHARE
    found: list[Rated] = []
    for it in sorted(values):
        if left_bytes < 0 or len(found) > len(values) * LOWEST_SHARE:
            break
        if not it.is_busy or surplus_bytes > 0:
            found.append(it)
            left_bytes -= it.size_bytes
            surplus_bytes -= it.size_bytes * it.is_busy
    return found

"""The eviction policy: hyperbolic caching, with a protected segment as in segmented LRU.

Plain LRU lets one scan of many keys push out the values that are read all the time. So a value's
priority is its rate of use, divided by the square root of its size, and the lowest priorities go
first. Dividing by the size itself would give the most hits, but it would be too hard on large
values, which also cost more to compute again.

The evictor calls ``rate`` for each *marked* value (a cache entry) in a sample of rows, and then
``lowest`` for the victims. A value is *reused* after two uses, and *busy* after ``BUSY_USES``.

Rules:
    - A single use counts little, so the values of a scan mostly displace each other.
    - Busy values are protected. They are evicted neither for new values, nor for the tombstones
      that evicted values leave.
    - The busy values may take only a limited part of the room, the *protected segment*, so that
      other values can stay long enough to become busy.
    - A busy value loses its protection early if its reads have stopped while newer values are being
      reused, because the demand has changed then. A scan reuses nothing, and neither does an idle
      application, so neither ends any protection.

Source: Blankstein, Sen and Freedman, "Hyperbolic Caching", USENIX ATC 2017.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import sqrt
from typing import Final

from dynamokv.protocol.extensions.eviction.candidates import Candidate
from dynamokv.protocol.extensions.eviction.use_times import History
from dynamokv.util.classes import NamedTuple

RECENCY: Final = 1 / 4
"""The weight of the last use in a value's priority. A higher weight makes the policy more like LRU,
and a lower weight more like LFU."""

BUSY_USES: Final = 4
BUSY_MS: Final = 30_000
"""A value is busy after this many uses, until it is unused for this long."""

PROTECTED_SHARE: Final = 4 / 5
"""The size of the protected segment, as a share of the room that the unmarked data leaves."""

DEMAND_SHARE: Final = 1 / 32
"""The demand counts as changed once newer values that are reused take this share of the room."""

LOWEST_SHARE: Final = 1 / 4
"""The share of a sample that may be evicted, both by count and by size. So about four values are
scanned for each value that is evicted."""

ROW_BYTES: Final = 128
"""About what a row takes beside its key and record: more in memory, and less on disk."""


class Rated(NamedTuple):
    """A marked value with its priority.

    Attributes:
        due_ms: for a busy value, the wall time by which it should be read again at its usual pace.
            It is 0 for any other value.
        size_bytes: the size of the value's row.
    """

    priority: float
    due_ms: int
    is_reused: bool
    size_bytes: int
    candidate: Candidate


def rate(candidate: Candidate, size_bytes: int, reads: History, wall_ms: int) -> Rated:
    """Rate a value as of the time ``wall_ms``. ``reads`` has the number of its reads, and the times
    of the first and the last read. The value's write counts as a use too, unless it follows a read.
    Such a read was the cache miss that caused the write, so the two are one use."""
    uses, first_ms, last_ms = reads
    if not uses or candidate.written_ms < first_ms:
        uses += 1
        # A history has only the recent reads. If it has few, assume that it is complete, and count
        # the uses from the write on.
        first_ms = candidate.written_ms if uses <= BUSY_USES else first_ms
    idle_ms = max(1, wall_ms - max(last_ms, candidate.written_ms))
    # Uses per millisecond: the frequency since the first use, plus a term for the last one alone.
    per_ms = (uses - 1) / max(1, wall_ms - first_ms) + RECENCY / idle_ms
    is_busy = uses >= BUSY_USES and wall_ms - last_ms < BUSY_MS
    # At its usual pace, a busy value is read again within half the time that its history spans.
    due_ms = last_ms + (last_ms - first_ms) // 2 if is_busy else 0
    return Rated(per_ms / sqrt(size_bytes), due_ms, uses > 1, size_bytes, candidate)


def lowest(values: Sequence[Rated], room_bytes: float) -> list[Rated]:
    """The values that may be evicted, lowest priority first. ``room_bytes`` is the room that all of
    ``values`` share."""
    demand_ms = _latest_demand_ms(values, room_bytes * DEMAND_SHARE)
    # A busy value is protected, unless its next read was already overdue at ``demand_ms``, when the
    # application began to reuse newer values.
    busy_bytes = sum(it.size_bytes for it in values if it.due_ms > demand_ms)
    # Busy values beyond the protected segment may go all the same.
    surplus_bytes = busy_bytes - room_bytes * PROTECTED_SHARE
    left_bytes = sum(it.size_bytes for it in values) * LOWEST_SHARE
    victims: list[Rated] = []
    for value in sorted(values):  # the lowest priority first
        if left_bytes < 0 or len(victims) > len(values) * LOWEST_SHARE:
            break
        is_busy = value.due_ms > demand_ms
        if not is_busy or surplus_bytes > 0:
            victims.append(value)
            left_bytes -= value.size_bytes
            surplus_bytes -= value.size_bytes if is_busy else 0
    return victims


def _latest_demand_ms(values: Sequence[Rated], least_bytes: float) -> int:
    """The latest time such that the reused values written since then exceed ``least_bytes``. It is
    0 if all reused values together do not exceed that size."""
    reused = [(it.candidate.written_ms, it.size_bytes) for it in values if it.is_reused]
    for written_ms, size_bytes in sorted(reused, reverse=True):
        if (least_bytes := least_bytes - size_bytes) < 0:
            return written_ms
    return 0

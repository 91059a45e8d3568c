"""A negative cache of key ranges, so that walks pass a run of deleted rows only once.

A *walk* reads the rows of a range in either direction, and yields ``None`` for a deleted one.

An engine keeps a marker for each deleted row until a compaction drops it, so an application that
polls an ordered bucket as a queue would pass the markers of all finished items each time. A *gap*
is a range in which a walk has found no row, and its *cost* is the number of markers that the walk
has passed there. Later walks skip the gap. Gaps are kept in memory, and only the event loop uses
them.

Rules:
    - A write splits its gap. Each part gets half of the cost, and cheap parts are forgotten.
      Otherwise a queue that fills again would have a gap between every two rows.
    - A walk adds no further gap once a write has ended or another walk has begun, because what it
      has read may be outdated by then.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from dynamokv.ports import Row

COST_MIN: Final = 32
"""The least cost of a gap that is kept. To pass fewer deletion markers is cheaper than to begin a
new walk behind them."""

MARKER_SECONDS: Final = 5e-6
"""The time that counts as one marker, in an engine that does not show its markers."""

GAPS_MAX: Final = 32_768
"""Beyond this, the oldest gap is forgotten. With usual keys, they take 8 MB."""


class Gaps:
    """The gaps of one store, which neither overlap nor touch."""

    def __init__(self) -> None:
        self.known: dict[bytes, tuple[bytes, float]] = {}  # end and cost by start, oldest first
        # The token of the one walk that may add gaps. The commit queue clears it after each batch.
        self.learner: object = None
        # Set for an engine that does not yield its markers. Costs are then measured by time.
        self.timer: Callable[[], float] | None = None
        self._starts: list[bytes] = []

    def walk(
        self, read: Callable[..., Iterator[Row]], start: bytes, end: bytes, *, reverse: bool
    ) -> Iterator[Row]:
        """Walk the parts of a range between its gaps with ``read``, and note new gaps."""
        token = self.learner = object()
        timer = self.timer
        while start < end:
            # Read the part from ``low`` to ``high``, up to the next gap. The rest of the range,
            # from ``start`` to ``end``, lies beyond that gap.
            low = start
            high = end
            gap_starts = self._overlapping(start, end)
            if not gap_starts:
                start = end
            elif reverse:
                end = gap_starts[-1]
                low, _ = self.known[end]
            else:
                high = gap_starts[0]
                start, _ = self.known[high]
            if low >= high:
                continue
            # From here on, ``low`` (in reverse, ``high``) marks where the present run of deleted
            # rows began, and ``cost`` adds up that run. A costly run becomes a gap.
            cost = 0.0
            since = timer() if timer else 0.0
            for key, row in read(low, high, reverse=reverse):
                if timer:
                    cost += (timer() - since) / MARKER_SECONDS
                elif row is None:  # a deletion marker
                    cost += 1
                after = key + b"\0"
                if row is not None and cost >= COST_MIN:
                    before_row = (after, high) if reverse else (low, key)
                    self._learn(token, *before_row, cost)
                # A marker is noted at once, because the caller may stop at any key.
                passed = (key, high) if reverse else (low, after)
                if row is not None or self._learn(token, *passed, cost):
                    low, high = (low, key) if reverse else (after, high)
                    cost = 0
                yield key, row
                since = timer() if timer else 0.0
            if timer:
                cost += (timer() - since) / MARKER_SECONDS
            self._learn(token, low, high, cost)

    def split(self, keys: Iterable[bytes]) -> None:
        """Cut these keys out of their gaps, because they may have rows now."""
        for key in keys:
            self.forget(key, key + b"\0")

    def forget(self, start: bytes, end: bytes) -> None:
        """Cut this range out of all gaps, because it may have rows now."""
        while near := self._overlapping(start, end):
            low = near[0]
            high, cost = self._pop(low)
            self._add(low, start, cost / 2)
            self._add(end, high, cost / 2)

    def _overlapping(self, start: bytes, end: bytes) -> list[bytes]:
        """The starts of the gaps that overlap this range, in order."""
        starts = self._starts
        at = bisect_right(starts, start)
        if at and self.known[starts[at - 1]][0] > start:
            at -= 1
        return starts[at : bisect_left(starts, end, at)]

    def _learn(self, token: object, start: bytes, end: bytes, cost: float) -> bool:
        """Note a range without rows, and merge it with the gaps that it touches. Returns whether
        the range is now part of a gap."""
        if token is not self.learner:
            return False
        at = bisect_left(self._starts, start)
        for low in self._starts[max(at - 1, 0) : at + 1]:
            if low <= end and start <= self.known[low][0]:
                high, neighbour_cost = self._pop(low)
                start = min(start, low)
                end = max(end, high)
                cost += neighbour_cost
        return self._add(start, end, cost)

    def _add(self, start: bytes, end: bytes, cost: float) -> bool:
        """Keep a gap, unless it is empty or cheap to walk. Returns whether it was kept."""
        if is_useful := start < end and cost >= COST_MIN:
            self.known[start] = end, cost
            insort(self._starts, start)
            if len(self.known) > GAPS_MAX:
                self._pop(next(iter(self.known)))
        return is_useful

    def _pop(self, start: bytes) -> tuple[bytes, float]:
        del self._starts[bisect_left(self._starts, start)]
        return self.known.pop(start)

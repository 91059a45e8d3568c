"""Sampled LRU: a scan collects candidates, and the oldest quarter of them may be evicted.

The hash scatters the keys, so any run of rows is a random sample. A small store is one sample, and
its order is exact. No index is kept, so memory does not grow with the number of keys.

Rules:
    - A sample is read in steps of a few milliseconds, between which requests are served.
    - A candidate is judged again when its turn comes. One that was written or read since is spared.
    - A sample is not used for long, because values expire that it does not know.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from dynamokv.errors import StorageError
from dynamokv.limits import MiB
from dynamokv.protocol.eviction.candidates import SMALL_BYTES, Candidate, candidate_of
from dynamokv.protocol.eviction.use_times import UseTimes
from dynamokv.protocol.node_state import NodeState
from dynamokv.wire import record as records
from dynamokv.wire.keys import partition_of, partition_range

STEP_ROWS: Final = 512
STEP_BYTES: Final = 2 * MiB

SAMPLE_CANDIDATES: Final = 4096
SAMPLE_BYTES: Final = 64 * MiB
"""A sample is complete with this many candidates, or with a few after this many bytes."""

FEW_CANDIDATES: Final = 16

OLDEST_SHARE: Final = 1 / 4
"""So each eviction costs the scan of four values."""

FRESH_SECONDS: Final = 1.0
FRESH_SCANS: Final = 20
"""A sample is used for the longer of that time, and this many times as long as it took."""

SKEW_MS: Final = 1000
"""An unmarked value counts as expired this much later, for a member whose clock is behind."""


class RowScanner:
    """Reads the rows of the partitions that a member owns, page by page, around and around.

    Attributes:
        turns: how often it has come to the end.
    """

    def __init__(self, state: NodeState) -> None:
        self.turns = 0
        self._state = state
        self._cursor = partition_range(0)[0]
        # Partitions in one scan of the store. Each has a price, and some engines copy its range.
        self._span = 1

    @property
    def position(self) -> tuple[int, bytes]:
        """Grows with each page."""
        return self.turns, self._cursor

    def page(self) -> list[tuple[bytes, bytes]]:
        """The next rows. It may be empty."""
        state, rows = self._state, list[tuple[bytes, bytes]]()
        first, count = partition_of(self._cursor), len(state.owners) or 1
        last = min(first + self._span, count) - 1
        room = STEP_BYTES
        try:
            for key, record in state.reader.scan(self._cursor, partition_range(last)[1]):
                if len(rows) == STEP_ROWS or room <= 0:
                    self._cursor, self._span = key, max(1, self._span // 2)
                    break
                rows.append((key, record))
                room -= len(record)
            else:
                self._span = min(2 * self._span, count)
                self._pass(last)
        except StorageError:
            # Reads and repair deal with the damage.
            self._span = 1
            if first == last:
                self._pass(last)
            return []
        return [row for row in rows if state.node_id in state.owners_of(partition_of(row[0]))]

    def _pass(self, partition: int) -> None:
        is_last = partition + 1 >= len(self._state.owners)
        self.turns += is_last
        self._cursor = partition_range(0 if is_last else partition + 1)[0]


class Sample:
    """The candidates of one run of rows.

    Args:
        with_small: small values count as candidates.

    Attributes:
        is_complete: ``step`` has read enough.
        fresh_until: in the clock's monotonic seconds.
        cutoff_ms: a candidate that was used after this wall time is no longer among the oldest.
    """

    def __init__(
        self, state: NodeState, scanner: RowScanner, uses: UseTimes, *, with_small: bool
    ) -> None:
        self.is_complete = False
        self.began = self.fresh_until = state.clock.monotonic()
        self.cutoff_ms = 0
        self._state, self._scanner, self._uses = state, scanner, uses
        self._with_small = with_small
        self._end = scanner.turns + 1, scanner.position[1]
        self._read_bytes = 0
        self._found: dict[bytes, Candidate] = {}
        # The next to go is last in each.
        self._expiring: list[Candidate] = []
        self._oldest: list[Candidate] = []

    def step(self, now: float) -> None:
        """Read the next page."""
        found, wall_ms = self._found, self._state.clock.wall_ms()
        for key, record in self._scanner.page():
            self._read_bytes += len(record)
            if len(record) < SMALL_BYTES and records.latest_value(record, wall_ms) is None:
                continue  # A tombstone, of which a cache may have more than values.
            it = candidate_of(key, record)
            if it is not None and self._counts(it, wall_ms):
                found[key] = it
        enough = FEW_CANDIDATES if self._read_bytes >= SAMPLE_BYTES else SAMPLE_CANDIDATES
        if len(found) >= enough or self._scanner.position >= self._end:
            self._sort(wall_ms)
            self.is_complete = True
            self.fresh_until = now + max(FRESH_SECONDS, FRESH_SCANS * (now - self.began))

    @property
    def is_empty(self) -> bool:
        """Whether it is complete without a candidate."""
        return self.is_complete and not self._found

    def _counts(self, candidate: Candidate, wall_ms: int) -> bool:
        if candidate.is_marked:
            return self._with_small or not candidate.is_small
        # Otherwise sessions that expire next week could be the whole sample.
        return candidate.has_expired(wall_ms - SKEW_MS)

    def _sort(self, wall_ms: int) -> None:
        found = self._found.values()
        self._expiring = sorted(
            [it for it in found if it.expires_ms], key=lambda it: -it.expires_ms
        )
        used = sorted((self._used_ms(it, wall_ms), it) for it in found if it.is_marked)
        if oldest := used[: int(len(used) * OLDEST_SHARE) + 1]:
            self.cutoff_ms = oldest[-1][0]
            self._oldest = [it for _, it in reversed(oldest)]

    def _used_ms(self, candidate: Candidate, wall_ms: int) -> int:
        return max(candidate.written_ms, wall_ms - self._uses.age_ms(candidate.name))

    def victims(self, *, spares: bool) -> Iterator[Candidate]:
        """Take the candidates that are as they were: expired ones, then the oldest. ``spares``:
        without those that were read since."""
        wall_ms = self._state.clock.wall_ms()
        while True:
            if self._expiring and self._expiring[-1].has_expired(wall_ms):
                it = self._expiring.pop()
            elif self._oldest:
                it = self._oldest.pop()
                if spares and self._used_ms(it, wall_ms) > self.cutoff_ms:
                    continue
            else:
                return
            if self._found.pop(it.key, None) and is_unchanged(self._state, it):
                yield it


def is_unchanged(state: NodeState, candidate: Candidate) -> bool:
    """Whether this member still holds the record that was judged."""
    return records.digest(state.readable(candidate.key)) == candidate.digest

"""Sampling: a scan collects candidates, and the ``policy`` says which of them may be evicted.

An exact ranking would need an index of all keys, whose memory grows with the store. A sample needs
no index: rows are ordered by a hash of their keys, so any run of rows is a random sample. A small
store fits into one sample, so its ranking is exact.

A *candidate* is a value that has expired, or is *marked*: the application has written it as a cache
entry. A value is *small* if it takes less room than its tombstone will.

The evictor calls ``Sample.step`` until the sample is complete, then ``select``, and then takes its
``victims``. These are the expired values, and then about a quarter of the marked values, the least
read first. Values that are often read (*busy*) are left out, as far as they fit into the store.

A value is *cleared* if the application has emptied its cache, and the background sweep has yet to
delete the value. The sample gives such a value the expiry ``CLEARED_MS``, which is long ago by any
clock. A large entry is stored as a *head* that lists its *parts*, each under a key of its own. Only
the head shows that the entry is cleared, so ``select`` gives the same expiry to the parts that
cleared heads list.

Rules:
    - A sample is read in steps of a few milliseconds, between which requests are served.
    - A candidate is judged again just before its eviction, and is spared if it was written or read
      since the scan.
    - A sample is not used for long, because values outside it expire meanwhile, and should go
      first.
    - Cleared values count as expired. A sample that has cleared values offers no live value as a
      victim, because the next sample will find more cleared values. When a cache is cleared, the
      samples taken before are no longer used.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from dynamokv.errors import StorageError
from dynamokv.limits import MiB
from dynamokv.ports import Clock, Reader, WouldBlock
from dynamokv.protocol.base.cleared import has_cleared_value
from dynamokv.protocol.base.read_budget import ReadBudget
from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.protocol.extensions.eviction import policy
from dynamokv.protocol.extensions.eviction.candidates import SMALL_BYTES, Candidate, candidate_of
from dynamokv.protocol.extensions.eviction.use_times import UseTimes
from dynamokv.protocol.replica.store import ReplicaStore
from dynamokv.records import record as records
from dynamokv.records.keys import partition_of, partition_range
from dynamokv.records.part_names import parts_of
from dynamokv.wire.messages.clears import CLEARED_MS

STEP_ROWS: Final = 512

SAMPLE_CANDIDATES: Final = 4096
SAMPLE_BYTES: Final = 64 * MiB
"""A sample is complete once it has ``SAMPLE_CANDIDATES`` candidates. After it has read
``SAMPLE_BYTES``, ``FEW_CANDIDATES`` are enough."""

FEW_CANDIDATES: Final = 16

CROWDED_SHARE: Final = 1 / 8
"""A store is *crowded* if dead rows, such as tombstones that wait for garbage collection, take more
than this share of it."""

FRESH_SECONDS: Final = 1.0
FRESH_SCANS: Final = 20
"""A sample is used for 1 second, or for 20 times as long as its scan took if that is longer."""

SKEW_MS: Final = 1000
"""An unmarked value counts as expired only this long after its expiry, because a member whose clock
is behind may still show it."""


class RowScanner:
    """Reads the rows of the partitions that a member owns, page by page, around and around.

    Attributes:
        turns: how often the scanner has passed the last partition, and begun again at the first.
    """

    def __init__(self, ring: RingMap, reader: Reader, budget: ReadBudget) -> None:
        self.turns = 0
        self._ring = ring
        self._reader = reader
        self._budget = budget
        self._cursor = partition_range(0)[0]
        # How many partitions one scan covers. Opening a scan is costly, so this number grows while
        # the partitions are small. It shrinks otherwise, because some storage engines copy the
        # whole range of a scan.
        self._span = 1

    @property
    def position(self) -> tuple[int, bytes]:
        """Where the scanner stands. A later position compares as greater."""
        return self.turns, self._cursor

    def page(self) -> list[tuple[bytes, bytes]]:
        """The next rows. The list may be empty."""
        first = partition_of(self._cursor)
        count = len(self._ring.owners) or 1
        last = min(first + self._span, count) - 1
        try:
            scan = self._reader.scan(self._cursor, partition_range(last)[1])
            page = self._budget.page("sampling", scan, STEP_ROWS)
        except WouldBlock:
            return []
        except StorageError:
            # Reads and repair deal with the damage.
            self._span = 1
            # If the scan covered a single partition, skip that partition. If it covered several,
            # the next call tries only the first of them.
            if first == last:
                self._move_past(last)
            return []
        # The read budget cuts a scan into pages. ``is_last`` says that this page ends the scanned
        # range. Otherwise ``following`` is the key at which the next page begins.
        if page.is_last:
            self._span = min(2 * self._span, count)
            self._move_past(last)
        else:
            self._cursor = page.following
            self._span = max(1, self._span // 2)
        return [row for row in page.rows if self._ring.is_owner_of(partition_of(row[0]))]

    def _move_past(self, partition: int) -> None:
        """Go on with the partition after this one."""
        is_last = partition + 1 >= len(self._ring.owners)
        self.turns += int(is_last)
        self._cursor = partition_range(0 if is_last else partition + 1)[0]


class Sample:
    """The candidates of one run of rows. All are rated as of the time when the sample began.

    Attributes:
        is_complete: ``step`` has read enough.
        marked: the values that may be evicted, by their rows.
    """

    def __init__(
        self, ring: RingMap, store: ReplicaStore, clock: Clock, scanner: RowScanner, uses: UseTimes
    ) -> None:
        self.is_complete = False
        self.began = self._fresh_until = clock.monotonic()
        self.marked: dict[bytes, policy.Rated] = {}
        self._ring = ring
        self._store = store
        self._clock = clock
        self._scanner = scanner
        self._uses = uses
        self._began_ms = clock.wall_ms()
        self._clears = ring.clears  # the caches that are being cleared
        turns, self._first_key = scanner.position
        self._end = turns + 1, self._first_key  # the scanner's position one turn later
        # The bytes of all rows read, of the dead rows, and of the rows that cannot be evicted.
        self._read_bytes = self._dead_bytes = self._unmarked_bytes = 0
        self._found: dict[bytes, Candidate] = {}  # the candidates not taken yet, by row
        self._cleared_parts: set[bytes] = set()
        self._cutoff = 0.0  # the highest priority among the victims
        # The victims by expiry, and by priority. The next to go is last in each.
        self._expiring: list[Candidate] = []
        self._lowest: list[Candidate] = []

    def step(self, now: float) -> None:
        """Read the next page."""
        for key, record in self._scanner.page():
            # When the scanner has gone once around the store, its last page may repeat rows of the
            # sample's first page. Skip those rows.
            if self._scanner.position <= self._end or key < self._first_key:
                self._add(key, record)
        enough = FEW_CANDIDATES if self._read_bytes >= SAMPLE_BYTES else SAMPLE_CANDIDATES
        if len(self._found) >= enough or self._scanner.position >= self._end:
            self.is_complete = True
            self._fresh_until = now + max(FRESH_SECONDS, FRESH_SCANS * (now - self.began))

    def is_fresh(self, now: float) -> bool:
        return now <= self._fresh_until and self._clears == self._ring.clears

    def _add(self, key: bytes, record: bytes) -> None:
        size_bytes = len(key) + len(record) + policy.ROW_BYTES
        self._read_bytes += size_bytes
        is_dead = records.latest_value(record, self._began_ms) is None
        # A cache may have more tombstones than values, so they are not decoded.
        value = None if is_dead and len(record) < SMALL_BYTES else candidate_of(key, record)
        if value is not None and self._clears and has_cleared_value(self._clears, key, record):
            self._add_cleared(value, record)
        elif value is not None and value.is_marked:
            self._found[key] = value
            self.marked[key] = self._rate(value, size_bytes)
        elif value is not None and value.has_expired(self._began_ms - SKEW_MS):
            self._found[key] = value
        elif is_dead:
            self._dead_bytes += size_bytes
        else:
            self._unmarked_bytes += size_bytes

    def _add_cleared(self, value: Candidate, record: bytes) -> None:
        """Make a cleared value a candidate. If it is the head of a large entry, only note its
        parts. The head is left to the clear's background sweep, which needs it to find all the
        parts."""
        if parts := parts_of(record):
            self._cleared_parts.update(parts)
        else:
            # The value counts as expired long ago, and as unmarked. A marked victim is deleted
            # outright. For an unmarked one, the key's coordinator is only made to look at the key,
            # and removes the value only if it too finds it cleared or expired (``removal.py``).
            self._found[value.key] = value._replace(expires_ms=CLEARED_MS, is_marked=False)

    def _rate(self, value: Candidate, size_bytes: int) -> policy.Rated:
        return policy.rate(value, size_bytes, self._uses.history(value.name), self._began_ms)

    @property
    def is_crowded(self) -> bool:
        return self._dead_bytes > self._read_bytes * CROWDED_SHARE

    def select(self, room: float, *, with_small: bool) -> bool:
        """Line up the victims, and return whether there are any.

        Args:
            room: the fraction of the store to keep: its target size, divided by its present size.
            with_small: small values may go too.
        """
        # The bytes that the sample's marked values may take once the store has its target size.
        room_bytes = self._read_bytes * room - self._unmarked_bytes
        lowest = policy.lowest([*self.marked.values()], room_bytes)
        self._cutoff = lowest[-1].priority if lowest else 0.0
        ranked = [it.candidate for it in reversed(lowest)]
        if self._cleared_parts:
            for key, value in self._found.items():
                if value.is_marked and value.name in self._cleared_parts:
                    self._found[key] = value._replace(expires_ms=CLEARED_MS)
        expiring = [it for it in self._found.values() if it.expires_ms]
        expiring.sort(key=lambda it: -it.expires_ms)
        self._lowest = [it for it in ranked if with_small or not it.is_small]
        self._expiring = [it for it in expiring if with_small or not it.is_small]
        # While there are cleared values to remove, no live value is a victim.
        if self._expiring and self._expiring[-1].expires_ms == CLEARED_MS:
            self._lowest = []
        return bool(self._lowest) or self._has_expired()

    def _has_expired(self) -> bool:
        return bool(self._expiring) and self._expiring[-1].has_expired(self._clock.wall_ms())

    def has_risen(self, candidate: Candidate) -> bool:
        """Whether a marked value is no longer a victim, because of reads that have become known
        since the sample rated it."""
        before = self.marked[candidate.key]
        rated = self._rate(candidate, before.size_bytes)
        # ``due_ms`` is when a busy value's next read is expected. If that time is later now,
        # further reads have made or kept the value busy, and so it is protected.
        return rated.priority > self._cutoff or rated.due_ms > before.due_ms

    def victims(self, *, spares: bool) -> Iterator[Candidate]:
        """Take the victims that were not written since the scan: expired ones, then those of the
        lowest priority. ``spares``: leave out those whose rank has risen by further reads."""
        while True:
            if self._has_expired():
                victim = self._expiring.pop()
            elif self._lowest:
                victim = self._lowest.pop()
                if spares and self.has_risen(victim):
                    continue
            else:
                return
            # ``_found`` lacks a victim that was in both lists, and is taken already.
            # ``has_head``: the first bytes of the row, which ``is_unchanged`` reads, are in memory.
            # Any other row is checked by the removal, once it has been fetched.
            if self._found.pop(victim.key, None) and (
                not self._store.has_head(victim.key) or is_unchanged(self._store, victim)
            ):
                yield victim


def is_unchanged(store: ReplicaStore, candidate: Candidate) -> bool:
    """Whether this member still holds the record that was judged."""
    return records.digest(store.peek(candidate.key, head=True)) == candidate.digest

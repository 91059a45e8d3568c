"""Read-ahead for scans: where a scan misses, a thread reads the next rows of its range.

A scan on the event loop must not wait for the disk, and to fetch each missing row alone would take
one thread switch for each row. So a fetch reads up to ``SCAN_ROWS`` rows at once.

A scan *misses* at a row that is only on the disk, and then ends with ``WouldBlock``. Its task later
begins another scan at the same key, which finds the fetched rows. All writes since the start of the
fetch are applied to these rows too, so they equal the store.

A scan yields whole records (the kind ``values``), or only their versions (``heads``). A *walk*
yields heads in either direction, and also deleted keys, with ``None`` as their row.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from copy import copy
from dataclasses import dataclass, field
from functools import partial
from operator import itemgetter
from typing import Any, Final, Literal

from dynamokv.limits import MiB
from dynamokv.ports import Range, Row, WouldBlock
from dynamokv.runtime.working_set.fetches import DiskFetch, Fetches
from dynamokv.storage.page_cache import this_thread

type OpenScan = Callable[[bytes, bytes], Iterator[Any]]
type ScanKind = Literal["values", "heads", "walk", "reverse walk"]

SCAN_ROWS: Final = 1024
"""The most rows that one fetch reads for a scan."""
WALK_ROWS: Final = 128
"""The most rows that one fetch reads for a walk. Most walks end after a few rows."""
FETCH_BYTES: Final = MiB // 2
"""A fetch also ends once it has read this many bytes."""

RANGES_MAX: Final = 128
RANGES_BYTES_MAX: Final = 16 * MiB
"""The limits on the number of fetched ranges that are kept, and on their total memory."""
ROW_BYTES: Final = 160
"""The memory of a row without its value."""

_KEY: Final = itemgetter(0)


@dataclass(slots=True, eq=False)
class _FetchedRange:
    """The rows with start <= key < end. Until the rows have arrived, ``start`` and ``end`` are
    those of the whole wanted range. Afterwards they cover only the part that was read.

    Attributes:
        fetch: the fetch, while it is under way. Afterwards either ``rows`` has the rows in key
            order, or ``error`` is set.
        written: the writes since the fetch began, which ``between`` merges into the rows.
        is_old: the next ``expire`` drops it.
    """

    kind: ScanKind
    start: bytes
    end: bytes
    fetch: DiskFetch | None = None
    rows: list[Row] | None = None
    error: Exception | None = None
    written: dict[bytes, bytes | None] = field(default_factory=dict)
    size_bytes: int = 0
    is_old: bool = False

    def serves(self, start: bytes, end: bytes) -> bool:
        """Whether a scan from ``start`` to ``end`` finds its first rows in this fetched range."""
        if self.rows is None:
            return (start, end) == (self.start, self.end)
        if self.kind == "reverse walk":
            return self.start < end <= self.end
        return self.start <= start < self.end

    def between(self, start: bytes, end: bytes) -> list[Row]:
        """The fetched rows in this range, with all later writes, in the order of the scan."""
        assert self.rows is not None
        if self.written:
            self.rows = sorted((dict(self.rows) | self.written).items())
            self.written = {}
        rows = self.rows
        start = max(start, self.start)
        end = min(end, self.end)
        rows = rows[bisect_left(rows, start, key=_KEY) : bisect_left(rows, end, key=_KEY)]
        if self.kind == "reverse walk":
            return rows[::-1]
        if self.kind == "walk":
            return rows
        return [(key, row) for key, row in rows if row is not None]


class FetchedRanges:
    """The fetched ranges of one member. ``may_wait`` is called at each miss. If it returns true,
    the scan waits for the disk instead of raising ``WouldBlock``."""

    def __init__(self, fetches: Fetches, may_wait: Callable[[], bool]) -> None:
        self._fetches = fetches
        self._may_wait = may_wait
        self.fetched: list[_FetchedRange] = []

    def read(self, kind: ScanKind, scan: OpenScan, start: bytes, end: bytes) -> Iterator[Row]:
        """The rows of a range. Raises at once if the store has quarantined some of them as
        damaged."""
        return self._rows(kind, scan, start, end, scan(start, end))

    def _rows(
        self, kind: ScanKind, scan: OpenScan, start: bytes, end: bytes, rows: Iterator[Row] | None
    ) -> Iterator[Row]:
        """Yield the rows of a range, part by part. A part comes from a fetched range if one covers
        it. Otherwise it comes from the store, up to the first row that is only on the disk, where a
        fetch begins. ``rows`` is the store's scan, if it is open already."""
        is_reverse = kind == "reverse walk"
        while start < end:
            if (fetched_range := self._find(kind, start, end)) is None:
                row = None
                try:
                    for row in without_waiting(rows or scan(start, end)):
                        yield row
                except WouldBlock:
                    if row is not None:  # go on behind the last row that was yielded
                        last_key, _ = row
                        start, end = (start, last_key) if is_reverse else (last_key + b"\0", end)
                else:
                    return
                if start >= end:
                    return
                fetched_range = self._find(kind, start, end) or self._fetch(kind, scan, start, end)
            if fetched_range.error is not None:
                raise copy(fetched_range.error)
            if fetched_range.rows is None:
                if not self._may_wait():
                    raise WouldBlock(fetched_range.fetch)
                yield from scan(start, end)
                return
            yield from fetched_range.between(start, end)
            start, end = (start, fetched_range.start) if is_reverse else (fetched_range.end, end)
            rows = None

    def _find(self, kind: ScanKind, start: bytes, end: bytes) -> _FetchedRange | None:
        return next(
            (known for known in self.fetched if known.kind == kind and known.serves(start, end)),
            None,
        )

    def _fetch(self, kind: ScanKind, scan: OpenScan, start: bytes, end: bytes) -> _FetchedRange:
        """Begin to read a range on a thread. If too many fetches are under way, the result has no
        ``fetch`` and is not kept, so the next miss tries again."""
        new = _FetchedRange(kind, start, end)
        rows = list[Row]()
        count = SCAN_ROWS if kind in ("values", "heads") else WALK_ROWS
        if sum(known.fetch is not None for known in self.fetched) < RANGES_MAX // 2:
            finish = partial(self._on_fetched, new, rows)
            new.fetch = self._fetches.begin(lambda: _take(scan(start, end), rows, count), finish)
        if new.fetch is not None:
            self.fetched.append(new)
        return new

    def _on_fetched(self, known: _FetchedRange, rows: list[Row]) -> None:
        assert known.fetch is not None
        # What ``_take`` has returned or raised on the thread.
        outcome = known.fetch.outcome
        known.fetch = None
        known.is_old = False
        if isinstance(outcome, Exception) and not rows:
            known.error = outcome
            return
        # If the fetch has read some rows before an error, keep the rows and drop the error. The
        # reader may never get that far, and if it does, the next fetch meets the error again.
        if outcome is not True:  # the fetch has not reached the end, so shrink the range
            last_key, _ = rows[-1]
            if known.kind == "reverse walk":
                known.start = last_key
            else:
                known.end = last_key + b"\0"
        self._trim()
        known.rows = rows[::-1] if known.kind == "reverse walk" else rows
        known.size_bytes += sum(len(row or b"") + ROW_BYTES for _, row in rows)

    def on_written(self, rows: Mapping[bytes, bytes | None]) -> None:
        """The store has applied these rows."""
        keys = sorted(rows)
        for known in self.fetched:
            for key in keys[bisect_left(keys, known.start) : bisect_left(keys, known.end)]:
                known.written[key] = row = rows[key]
                known.size_bytes += len(row or b"") + ROW_BYTES
        self._trim()

    def forget(self, changed: Sequence[Range]) -> None:
        """Drop the fetched ranges that overlap these ranges, which have changed in an unknown
        way."""
        for start, end in changed:
            self.fetched = [
                known for known in self.fetched if known.end <= start or end <= known.start
            ]

    def expire(self) -> None:
        """Drop the ranges whose rows had already arrived at the previous call of this method."""
        self.fetched = [known for known in self.fetched if known.fetch or not known.is_old]
        for known in self.fetched:
            known.is_old = True

    def _trim(self) -> None:
        fetched = self.fetched
        size_bytes = sum([known.size_bytes for known in fetched])
        while len(fetched) > RANGES_MAX or (size_bytes > RANGES_BYTES_MAX and len(fetched) > 1):
            size_bytes -= fetched.pop(0).size_bytes


class SnapshotScan:
    """A scan that can be continued after ``WouldBlock``. Starting a new scan would not do, because
    that would see later writes. This class takes two scans of the same snapshot. The event loop
    reads the first scan until it misses, and threads read the remaining rows from the second."""

    def __init__(self, fetches: Fetches, first: Iterator[Row], second: Iterator[Row]) -> None:
        self._fetches = fetches
        self._second = second
        self._first: Iterator[Row] | None = without_waiting(first)
        self._to_skip = 0  # the rows that the first scan has given, and the second will repeat
        self._rows: deque[Row] = deque()  # fetched, and ready to be returned
        self._arriving: list[Row] = []  # filled by the thread of the present fetch
        self._fetch: DiskFetch | None = None

    def __iter__(self) -> SnapshotScan:
        return self

    def __next__(self) -> Row:
        if self._first is not None:
            try:
                row = next(self._first)
            except WouldBlock:
                self._first = None
            else:
                self._to_skip += 1
                return row
        while not self._rows:
            self._refill()
        return self._rows.popleft()

    def _refill(self) -> None:
        """Take the rows of the finished fetch, and begin the next one. A fetch's ``outcome`` is
        its error, or whether it has read the last row. ``begin`` returns None if too many run."""
        fetch = self._fetch = self._fetch or self._fetches.begin(self._read, self._on_read)
        if fetch is None or not fetch.is_done:
            raise WouldBlock(fetch)
        if isinstance(fetch.outcome, Exception):
            raise fetch.outcome
        self._rows = deque(self._arriving)
        self._arriving = []
        if not fetch.outcome:
            self._fetch = self._fetches.begin(self._read, self._on_read)
        elif not self._rows:
            raise StopIteration

    def _read(self) -> bool:
        return _take(self._second, self._arriving, SCAN_ROWS, 4 * FETCH_BYTES)

    def _on_read(self) -> None:
        """Pass over the rows that the first scan has given."""
        skipped = min(self._to_skip, len(self._arriving))
        self._to_skip -= skipped
        del self._arriving[:skipped]


def without_waiting(rows: Iterator[Row]) -> Iterator[Row]:
    """Yield these rows until one is not in memory, and then raise ``WouldBlock``. Any file access
    raises that error while ``this_thread.may_wait`` is false. So the flag is false while the next
    row is read, and true again while the caller works on a row."""
    try:
        this_thread.may_wait = False
        for row in rows:
            this_thread.may_wait = True
            yield row
            this_thread.may_wait = False
    except GeneratorExit:
        # Leave the flag alone: the garbage collector may close this generator in the middle of
        # another read.
        raise
    except BaseException:
        this_thread.may_wait = True
        raise
    this_thread.may_wait = True


def _take(rows: Iterator[Row], taken: list[Row], count: int, room: int = FETCH_BYTES) -> bool:
    """Append the next rows to ``taken``. Returns whether they were the last."""
    for row in rows:
        taken.append(row)
        _, value = row
        room -= len(value or b"")
        if len(taken) >= count or room <= 0:
            return False
    return True

"""All reads that the protocol core makes of its member's store (``ports.Reader``).

A write takes a while to reach the disk. The core first *stages* its rows here, and the subclass
``CommitQueue`` later gives all staged rows to the storage engine, as one *batch*. So there are two
views of the store:

``visible``  what the engine has applied. A get uses it, and so returns nothing that a crash could
             take back.
``newest``   the same, with the staged rows on top. A put builds on it, and so loses no earlier put.

A *row* is a key with its encoded record, or with ``None`` to delete it. The *head* of a record is
its first bytes, which list its versions without their values. Ranges exclude their end.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain
from operator import itemgetter

from dynamokv.errors import StorageError
from dynamokv.ports import Quarantines, Range, Row, Staged, StorageEngine, WholeStore, WorkingSet
from dynamokv.records.keys import END_OF_DATA
from dynamokv.records.record import head_of
from dynamokv.runtime.commits.gaps import Gaps
from dynamokv.runtime.commits.heads import heads_of
from dynamokv.runtime.working_set.rows import DiskWorkingSet
from dynamokv.storage.lsm.engine import LSMEngine

KEPT_ROW_BYTES = 4096
"""The old row that a write builds on is kept until the write's batch begins. If it is larger than
this, only its head is kept. A batch of deletes would otherwise hold all the values that it
deletes."""


class _StoredRows(dict[bytes, bytes | None]):
    """The stored rows that writes have built on since the last batch began.

    The Merkle trees need the rows that a batch replaces. To read one a second time would put it
    into the engine's cache, just before it is replaced. Any other row is read on demand.
    """

    __slots__ = ("_read",)

    def __init__(self, read: Callable[[bytes], bytes | None]) -> None:
        self._read = read

    def __missing__(self, key: bytes) -> bytes | None:
        return self._read(key)


class StoreView:
    """The two views of one store.

    Attributes:
        visible, visible_head: the applied record of a key, or its head.
        cached: like ``visible``, but any thread may call it.
        quarantined: returns the ranges that the engine cannot read, because files are damaged.
        staged: the rows whose write is queued or under way.
        on_stage: if set, it gets the rows of each ``stage``.
        changing: the ranges that are about to be dropped, or filled from another member.
        can_stream: the engine can send and receive whole blocks of rows.
    """

    def __init__(self, engine: StorageEngine) -> None:
        self.engine = engine
        self.working_set: WorkingSet = WholeStore()
        self._cache: DiskWorkingSet | None = None  # ``working_set``, if ``read_through`` has set it
        self._heads = heads_of(engine)
        # Bound methods, without a wrapper: every read at every replica calls one.
        self.visible = self.cached = engine.get
        self.visible_head = self._heads.get
        self._walk = self._heads.walk
        self._gaps = Gaps()  # the ranges that are known to have no rows, which walks skip
        self.quarantined: Callable[[], Sequence[Range]] = (
            engine.quarantined if isinstance(engine, Quarantines) else tuple  # returns ()
        )
        self.staged: dict[bytes, bytes | None] = {}
        self.on_stage: Callable[[Staged], None] | None = None
        self.changing: list[Range] = []
        self.can_stream = isinstance(engine, LSMEngine) and engine.can_stream
        self._next_rows: list[Row] = []  # of the next batch, in the order of staging
        self._stored = _StoredRows(self.visible_head)

    def read_through(self, rows: DiskWorkingSet | None) -> None:
        """Put a *working set* in front of the engine, before the first read. That is a cache of the
        rows in use. Instead of waiting for the disk, it raises ``WouldBlock`` and fetches the row,
        and the core's step is repeated."""
        if rows is not None:
            self.working_set = self._cache = rows
            self.visible = rows.get
            self.cached = rows.cached
            self._walk = rows.walk_heads
            self.visible_head = partial(rows.get, head=True)
            # Within ``attempt``, a row that is only on the disk raises ``WouldBlock``.
            self._stored = _StoredRows(partial(rows.attempt, self.visible_head))

    def newest(self, key: bytes) -> bytes | None:
        """The record that writes build on."""
        if key in self.staged:
            return self.staged[key]
        row = (self._cache or self.engine).get(key)
        if key < END_OF_DATA:  # the member's own rows come after, and are in no Merkle tree
            self._stored[key] = head_of(row) if row and len(row) > KEPT_ROW_BYTES else row
        return row

    def newest_head(self, key: bytes) -> bytes | None:
        """The head of the ``newest`` record."""
        if key in self.staged:
            return self.staged[key]
        row = self._cache.get(key, head=True) if self._cache else self.visible_head(key)
        self._stored[key] = head_of(row) if row and len(row) > KEPT_ROW_BYTES else row
        return row

    def stage(self, rows: Iterable[Row]) -> Staged:
        """Add rows to the next batch, and let all later writes build on them."""
        staged = Staged(rows)
        # A repeated step would stage its rows twice. So for the rest of this step, a cold row is
        # read with a wait, and raises no ``WouldBlock``.
        self.working_set.may_retry = False
        self._next_rows += staged
        self.staged.update(staged)
        if self.on_stage is not None:
            self.on_stage(staged)
        return staged

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """The newest rows of a range, in key order."""
        pending = sorted((key, row) for key, row in self.staged.items() if start <= key < end)
        merged = heapq.merge(
            pending, (self._cache or self.engine).scan(start, end), key=itemgetter(0)
        )
        last = None
        for key, row in merged:
            # Of two rows of one key, the queued one comes first and wins.
            if key != last and row is not None:
                yield key, row
            last = key

    def scan_visible(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """The rows of a range that reads may show."""
        return (self._cache or self.engine).scan(start, end)

    def scan_readable(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """``scan_visible`` without the ranges that the engine has quarantined."""
        scans = []
        for damaged_start, damaged_end in sorted(self.quarantined()):
            if start < damaged_start < end:
                scans.append(self.scan_visible(start, damaged_start))
            if damaged_start < end:
                start = max(start, damaged_end)
        if start < end:
            scans.append(self.scan_visible(start, end))
        return chain.from_iterable(scans)

    def scan_heads(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """The heads of ``scan_visible``."""
        if self._cache is not None:
            return self._cache.scan_heads(start, end)
        return self._heads.scan(start, end, snapshot=False)

    def walk_heads(self, start: bytes, end: bytes, *, reverse: bool) -> Iterator[Row]:
        """The visible heads of a range, in either direction. A deleted row may appear as None."""
        # Where rows are being dropped or filled, or cannot be read, gaps are neither used nor
        # noted.
        if any(start < high and low < end for low, high in (*self.changing, *self.quarantined())):
            return self._walk(start, end, reverse=reverse)
        # The engine may show a staged row before its batch has ended, so no gap may cover its key.
        if self._gaps.known:
            self._gaps.split([key for key in self.staged if start <= key < end])
        return self._gaps.walk(self._walk, start, end, reverse=reverse)

    def snapshot(self, start: bytes, end: bytes, *, heads: bool) -> Iterator[tuple[bytes, bytes]]:
        """The visible rows of a range, or their heads, without any later write."""
        if self._cache is not None:
            return self._cache.snapshot(start, end, heads=heads)
        return (
            self._heads.scan(start, end, snapshot=True) if heads else self.scan_visible(start, end)
        )

    @property
    def extra_reads(self) -> int:
        """For the metrics: how many more reads the core has made than the engine has counted."""
        return self._cache.extra_reads if self._cache else 0

    def stored_bytes(self) -> int:
        """About the size of the store; 0 if the engine cannot tell."""
        with suppress(StorageError):
            if isinstance(size := self.engine.stats().get("storage_bytes"), (int, float)):
                return int(size)
        return 0

    def is_changing(self, start: bytes, end: bytes) -> bool:
        """Whether a write of a row in this range is queued or under way."""
        if any(start < following and first < end for first, following in self.changing):
            return True
        return any(start <= key < end for key in self.staged)

    @property
    def queued_bytes(self) -> int:
        """The size of the rows whose write is queued or under way."""
        return sum(map(len, filter(None, self.staged.values())))

    def last_key(self, start: bytes, end: bytes) -> bytes | None:
        """The last visible key of a range, in a store that ``can_stream``."""
        assert isinstance(self.engine, LSMEngine)
        # A working set runs this on another thread, and raises ``WouldBlock`` until it is done.
        return self.working_set.off_loop(self.engine.streams.last_key, start, end)

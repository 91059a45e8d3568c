"""Read snapshot of a store: memtables and open SSTables, used without a lock.

Every change creates a new view, so that a reader never sees half of a change.

A range scan merges the memtables and SSTables of one view, in key order. It works in large
slices, for throughput. A *walk* reads a range from either end. It merges row by row, because its
caller mostly stops after a few rows. Both read a large value only when they yield its row. They
merge *runs*: a memtable, one SSTable of level 0, or the SSTables of a deeper level.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import chain
from operator import attrgetter
from typing import Final

from dynamokv.errors import CorruptionError
from dynamokv.limits import KiB
from dynamokv.ports import Row
from dynamokv.storage.lsm.compaction.merge import merge
from dynamokv.storage.lsm.memtable import Memtable
from dynamokv.storage.lsm.record_writer import storage_error
from dynamokv.storage.lsm.sstable.bloom_filter import MASK_SHIFT, OPEN, masks
from dynamokv.storage.lsm.sstable.table import (
    MISSING,
    Found,
    LargeValues,
    Table,
    TableDamaged,
    loaded,
)
from dynamokv.storage.lsm.tree import LevelTree
from dynamokv.storage.walks import newest_rows

_MASKS: Final = masks()
_heads_of: Final = attrgetter("heads")
"""Where a table keeps the first bytes of its large values; ``None`` if it has no such values."""

type Tables = Mapping[int, Table]
"""Open tables by number."""


class View:
    """Immutable, except for the rows of ``active``.

    Attributes:
        active: the memtable that takes writes.
        frozen: immutable memtables that wait for their flush, newest first.
        tree: the SSTables of each level, as metadata.
        tables: the same tables, open.
        rows: the rows of ``active``.
        lost: the key ranges that are in quarantine, because their files were damaged.
        level0_tables: number of tables in level 0.
    """

    __slots__ = (
        "_level0",
        "_levels",
        "active",
        "frozen",
        "level0_tables",
        "lost",
        "rows",
        "tables",
        "tree",
    )

    def __init__(
        self, active: Memtable, frozen: tuple[Memtable, ...], tree: LevelTree, tables: Tables
    ) -> None:
        self.active = active
        self.rows = active.rows
        self.frozen = frozen
        self.tree = tree
        self.tables = tables
        self.lost = tree.lost
        self.level0_tables = len(tree.levels[0])
        self._level0 = tuple(tables[meta.number] for meta in tree.levels[0])
        # For each deeper level that has tables: their last keys, for bisection, and the tables.
        self._levels = [
            ([meta.last_key for meta in level], [tables[meta.number] for meta in level])
            for level in tree.levels[1:]
            if level
        ]

    def find(self, key: bytes, hash: int, head: bool = False) -> Found:
        """The value in the SSTables; ``None`` if deleted, ``MISSING`` if no table holds the key.
        With ``head``, a large value may be cut to its first bytes.

        Raises:
            TableDamaged: a block that may hold the key is damaged.
        """
        # Each Bloom filter is checked here, which saves most calls of ``Table.get``. A filter's
        # words are stored inverted: the key is absent if its word has any bit of the mask set. If a
        # filter is not in memory, ``OPEN`` is used, a filter that lets every key pass.
        mask = _MASKS[hash >> MASK_SHIFT]
        for table in self._level0:
            words = table.words or OPEN
            if words[hash % len(words)] & mask:
                table.filter_negatives += 1
                continue
            value = table.get(key, hash, head)
            if value is not MISSING:
                return value
        for last_keys, tables in self._levels:
            at = bisect_left(last_keys, key)
            if at < len(tables):
                table = tables[at]
                words = table.words or OPEN
                if words[hash % len(words)] & mask:
                    table.filter_negatives += 1
                    continue
                value = table.get(key, hash, head)
                if value is not MISSING:
                    return value
        return MISSING

    def hides(self, key: bytes, hash: int, holder: Table) -> bool:
        """Whether a newer table than ``holder`` has a row of ``key``. Raises as ``find`` does."""
        mask = _MASKS[hash >> MASK_SHIFT]
        deeper = (run[bisect_left(ends, key)] for ends, run in self._levels if key <= ends[-1])
        for table in chain(self._level0, deeper):
            if table is holder:
                break
            words = table.words or OPEN
            may_hold = not words[hash % len(words)] & mask
            if may_hold and table.get(key, hash, head=True) is not MISSING:
                return True
        return False

    def check_lost(self, start: bytes, end: bytes) -> None:
        """Raise ``CorruptionError`` if this range overlaps a quarantined one."""
        for lost in self.lost:
            if lost.start < end and lost.end > start:
                raise CorruptionError(
                    f"the rows were in a damaged part of {lost.file} ({lost.reason}): "
                    "they wait for repair from other members"
                )

    def runs(self, start: bytes, end: bytes) -> list[list[Table]]:
        """Sorted runs of tables that may hold keys of a range, newest first."""
        runs = [[table] for table in self._level0 if _overlaps(table, start, end)]
        for last_keys, tables in self._levels:
            near = tables[bisect_left(last_keys, start) : bisect_left(last_keys, end) + 1]
            if run := [table for table in near if _overlaps(table, start, end)]:
                runs.append(run)
        return runs

    def memory_rows(self, start: bytes, end: bytes) -> Iterator[Row]:
        """Newest rows of the memtables in a range, in key order, with deletion markers."""
        return chain.from_iterable(merge(self.memory_runs(start, end), SLICE_BYTES))

    def memory_runs(self, start: bytes, end: bytes) -> list[Iterator[list[Row]]]:
        """A scan of each memtable that has rows in a range, newest first."""
        memtables = (self.active, *self.frozen)
        return [iter(run) for memtable in memtables if (run := memtable.scan(start, end))]

    def memtables(self) -> Iterator[Memtable]:
        """All memtables, newest first."""
        yield self.active
        yield from self.frozen


def _overlaps(table: Table, start: bytes, end: bytes) -> bool:
    return table.meta.first_key < end and table.meta.last_key >= start


SLICE_BYTES: Final = 128 * KiB
"""Memory for read-ahead. Smaller than for a compaction, because many scans end early."""


def scan_view(
    view: View,
    start: bytes,
    end: bytes,
    damaged: Callable[[TableDamaged], None],
    large: LargeValues = LargeValues.DEFERRED,
) -> Iterator[tuple[bytes, bytes]]:
    """Rows with start <= key < end, as of this call. The iterator reads them as it reaches them.
    By default, a large value is merged as a reference, and read only if its row is the newest.

    Raises:
        TableDamaged: from the iterator, after ``damaged`` was called with it.
    """
    if start >= end:
        return iter(())
    table_runs = view.runs(start, end)
    runs = view.memory_runs(start, end) + [_run(run, start, end, large) for run in table_runs]
    slices = runs[0] if len(runs) == 1 else merge(runs, SLICE_BYTES)
    return _rows(map(loaded, slices) if _defers(table_runs, large) else slices, damaged)


def _defers(runs: list[list[Table]], large: LargeValues) -> bool:
    """Whether rows may come with a reference in place of a large value, which ``loaded`` reads."""
    return large is LargeValues.DEFERRED and any(map(_heads_of, chain(*runs)))


def _run(
    tables: Sequence[Table], start: bytes, end: bytes, large: LargeValues
) -> Iterator[list[Row]]:
    for table in tables:
        yield from table.rows(start, end, large)


def _rows(
    slices: Iterable[Iterable[Row]], damaged: Callable[[TableDamaged], None]
) -> Iterator[tuple[bytes, bytes]]:
    try:
        for rows in slices:
            for key, value in rows:
                if value is not None:
                    yield key, value
    except TableDamaged as error:
        damaged(error)
        raise
    except OSError as error:
        raise storage_error("cannot read an SSTable", error) from error


def walk_view(
    view: View,
    start: bytes,
    end: bytes,
    damaged: Callable[[TableDamaged], None],
    large: LargeValues,
    *,
    reverse: bool,
) -> Iterator[Row]:
    """The newest rows of a range, with deletion markers. Raises as ``scan_view`` does."""
    runs = [memtable.walk(start, end, reverse=reverse) for memtable in view.memtables()]
    table_runs = view.runs(start, end)
    for run in table_runs:
        tables = reversed(run) if reverse else run
        walks = (table.walk(start, end, large, reverse=reverse) for table in tables)
        runs.append(chain.from_iterable(walks))
    rows = newest_rows(runs, reverse=reverse)
    try:
        yield from loaded(rows) if _defers(table_runs, large) else rows
    except TableDamaged as error:
        damaged(error)
        raise
    except OSError as error:
        raise storage_error("cannot read an SSTable", error) from error

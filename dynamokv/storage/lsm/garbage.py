"""Garbage: the rows of SSTables that no read can see, and an estimate of their bytes by sampling.

A row is garbage if its range was dropped, or if a newer row of its key hides it. A deletion marker
is also garbage if no older table holds its key.

Rules:

- A purge counts only tables as newer. A row of a memtable may be lost in a power cut, and the row
  that it hid is then the valid one.
- Samples are drawn by bytes, so a few large values weigh as much as they cost. They depend on the
  tables alone, so an estimate changes only if the store does.
- A table is always sampled at the same places, so an estimate reads little but the new tables.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Callable, Sequence
from itertools import accumulate
from operator import attrgetter
from typing import Final

from dynamokv.ports import Row
from dynamokv.storage.lsm.compaction.jobs import Purge, Runs
from dynamokv.storage.lsm.memtable import Memtable
from dynamokv.storage.lsm.sstable.bloom_filter import key_hash
from dynamokv.storage.lsm.sstable.table import MISSING, Table
from dynamokv.storage.lsm.tree import LevelTree, TableMeta, overlapping
from dynamokv.storage.lsm.view import View

STORE_SAMPLES: Final = 128
"""Rows that stand for a store. They take milliseconds, and a share of 1/8 is found within 0.03."""

TABLE_SAMPLES: Final = 32
"""Rows that stand for one table."""

_GOLDEN_RATIO: Final = (5**0.5 - 1) / 2
_last_key: Final = attrgetter("last_key")


def purge_of(tree: LevelTree, table: TableMeta) -> Purge:
    """The job that rewrites a table without its garbage."""
    level, *sides = _around(tree, table)
    newer, older = (
        tuple(filter(None, (overlapping(run, table.first_key, table.last_key) for run in runs)))
        for runs in sides
    )
    return Purge(table, level, newer, older)


def is_garbage(row: Row, newer: Runs, older: Runs, opened: Callable[[TableMeta], Table]) -> bool:
    """Whether these tables make a row useless. Raises as ``Table.get`` does."""
    key, value = row
    return _holds(newer, key, opened) or (value is None and not _holds(older, key, opened))


def share_of_table(view: View, table: TableMeta) -> float:
    """The share of a table that a purge would remove. Raises as ``Table.get`` does."""
    return _share(view, [table], TABLE_SAMPLES, ())


def share_of_store(view: View) -> float:
    """The share of all tables that purges would remove after a flush. Raises as ``Table.get``
    does."""
    return _share(view, view.tree.tables(), STORE_SAMPLES, list(view.memtables()))


def share_that_stays(view: View, is_evictable: Callable[[Row], bool]) -> float:
    """The share of all tables that is neither garbage nor evictable. Raises as ``Table.get``
    does."""
    return 1 - _share(view, view.tree.tables(), STORE_SAMPLES, list(view.memtables()), is_evictable)


def _share(
    view: View,
    tables: Sequence[TableMeta],
    samples: int,
    memtables: Sequence[Memtable],
    also: Callable[[Row], bool] | None = None,
) -> float:
    def opened(meta: TableMeta) -> Table:
        return view.tables[meta.number]

    found = 0
    for at, count in _spread(tables, samples).items():
        table = tables[at]
        read = opened(table).key_at if also is None else opened(table).row_at
        # Any number of such steps is spread evenly. Equal ones could fall on every second row only.
        for step in range(table.number, table.number + count):
            row = read(step * _GOLDEN_RATIO % 1)
            found += (
                (also is not None and also(row))
                or any(start <= row[0] < end for start, end in table.dropped)
                or any(row[0] in memtable.rows for memtable in memtables)
                or view.hides(row[0], key_hash(row[0]), opened(table))
                or (row[1] is None and not _holds(_around(view.tree, table)[2], row[0], opened))
            )
    return found / samples


def _spread(tables: Sequence[TableMeta], count: int) -> Counter[int]:
    """How many of ``count`` samples each table gets for its size, by its position."""
    ends = list(accumulate(table.size_bytes for table in tables))
    parts = range(count if tables else 0)
    return Counter(bisect_right(ends, (part + 1 / 2) / count * ends[-1]) for part in parts)


def _around(tree: LevelTree, table: TableMeta) -> tuple[int, Runs, Runs]:
    """The level of a table, and the sorted runs that are newer and older than it."""
    runs = (*((meta,) for meta in tree.levels[0]), *tree.levels[1:])
    for at, run in enumerate(runs):
        if _covering(run, table.first_key) is table:
            return max(0, at - len(tree.levels[0]) + 1), runs[:at], runs[at + 1 :]
    raise AssertionError(f"table {table.number} is not in the tree")


def _holds(runs: Runs, key: bytes, opened: Callable[[TableMeta], Table]) -> bool:
    hash = key_hash(key)
    for run in runs:
        if (meta := _covering(run, key)) and opened(meta).get(key, hash) is not MISSING:
            return True
    return False


def _covering(run: Sequence[TableMeta], key: bytes) -> TableMeta | None:
    at = bisect_left(run, key, key=_last_key)
    return run[at] if at < len(run) and run[at].first_key <= key else None

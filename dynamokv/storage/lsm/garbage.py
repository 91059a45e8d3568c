"""Garbage: the rows of SSTables that no read can see, and an estimate of their bytes by sampling.

A row is garbage if its key range was dropped, or if a newer row of its key hides it. A deletion
marker is also garbage if no older table holds its key. A *purge* is the background job that
rewrites one table without its garbage. The estimates tell whether that is worth the work.

Rules:

- A purge removes a row only if a newer table hides it, not if only a memtable does. The row in the
  memtable may be lost in a power cut, and the older row is then the valid one.
- A row is sampled with a probability in proportion to its size, so a few large values count by the
  space that they take. The choice of samples depends only on the tables, so an estimate changes
  only if the store does.
- A table is always sampled at the same places, and remembers their keys. So an estimate mostly
  reads only from tables that are new since the last estimate.
- Of a large value, only the first bytes are read (``head=True``).

A *run* is a sequence of tables in key order that do not overlap: a level, or one table of level 0.
``Table.key_at`` returns the key of a sample, and the approximate size of its value. That size is
None if the row is a deletion marker.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from itertools import accumulate
from operator import attrgetter
from typing import Final

from dynamokv.ports import Row
from dynamokv.storage.lsm.compaction.jobs import Purge, Runs
from dynamokv.storage.lsm.memtable import Memtable
from dynamokv.storage.lsm.sstable.bloom_filter import key_hash
from dynamokv.storage.lsm.sstable.heads import STORED_BYTES_MIN
from dynamokv.storage.lsm.sstable.table import MISSING, Table
from dynamokv.storage.lsm.tree import LevelTree, TableMeta, overlapping
from dynamokv.storage.lsm.view import View
from dynamokv.util.classes import NamedTuple

STORE_SAMPLES: Final = 128
"""Rows that are sampled for a whole store. They take milliseconds to read. If an eighth of the
store is garbage, the estimate is off by about 0.03."""

WORTH_PURGING_SAMPLES: Final = 256
"""Rows that are sampled by ``shares_worth_purging``, which is called seldom. If a fifth of the
store is garbage, the estimate is off by about 0.025."""

TABLE_SAMPLES: Final = 32
"""Rows that are sampled for one table."""

_GOLDEN_RATIO: Final = (5**0.5 - 1) / 2
_last_key: Final = attrgetter("last_key")


class _Position(NamedTuple):
    """The level of a table, and the runs that are newer and older than it."""

    level: int
    newer: Runs
    older: Runs


def purge_of(tree: LevelTree, table: TableMeta) -> Purge:
    """The job that rewrites a table without its garbage."""

    def overlaps(runs: Runs) -> Runs:
        parts = (overlapping(run, table.first_key, table.last_key) for run in runs)
        return tuple(filter(None, parts))

    level, newer, older = _position(tree, table)
    return Purge(table, level, overlaps(newer), overlaps(older))


def is_garbage(row: Row, newer: Runs, older: Runs, opened: Callable[[TableMeta], Table]) -> bool:
    """Whether a newer table hides a row, or the row is a deletion marker that hides nothing.
    ``opened`` returns the open table for an entry of a run. Raises as ``Table.get`` does."""
    key, value = row
    return _holds(newer, key, opened) or (value is None and not _holds(older, key, opened))


def share_of_table(view: View, table: TableMeta) -> float:
    """The share of a table that a purge would remove. Raises as ``Table.get`` does."""
    return _share(view, [table], TABLE_SAMPLES, memtables=())


def share_of_store(view: View) -> float:
    """The share of all tables that purges would remove after a flush. Raises as ``Table.get``
    does."""
    return _share(view, view.tree.tables(), STORE_SAMPLES, list(view.memtables()))


def shares_worth_purging(view: View) -> tuple[float, float]:
    """The shares of the tables that two kinds of garbage take: large rows that were overwritten or
    deleted, and small rows that were deleted.

    A row also counts as deleted if a value of at most half its size hides it, because a member
    deletes a key by writing a short tombstone. Raises as ``Table.get`` does.
    """
    large = small = 0
    memtables = list(view.memtables())
    for table, place in _samples(view, view.tree.tables(), WORTH_PURGING_SAMPLES):
        key, size_bytes = table.key_at(place)
        if not _is_unseen(view, memtables, table, key, is_marker=size_bytes is None):
            continue
        is_large = size_bytes is not None and size_bytes >= STORED_BYTES_MIN
        if is_large:
            large += 1
        elif 2 * _newest_bytes(view, key) <= (size_bytes or 0):
            small += 1
    return large / WORTH_PURGING_SAMPLES, small / WORTH_PURGING_SAMPLES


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
    """The share of samples that are garbage once these memtables are flushed, or that ``also``
    accepts."""
    counted = 0
    verdicts: dict[tuple[int, bytes], bool] = {}  # a large row is drawn many times
    for table, place in _samples(view, tables, samples):
        key, size_bytes = table.key_at(place)
        if (row := (table.meta.number, key)) not in verdicts:
            is_unseen = _is_unseen(view, memtables, table, key, is_marker=size_bytes is None)
            verdicts[row] = is_unseen or (also is not None and also(table.row_at(place)))
        if verdicts[row]:
            counted += 1
    return counted / samples


def _samples(view: View, tables: Sequence[TableMeta], total: int) -> Iterator[tuple[Table, float]]:
    """The samples: each is a table, and a place in its bytes from 0 to 1."""
    for at, count in _spread(tables, total).items():
        number = tables[at].number
        # Multiples of the golden ratio spread evenly, however many are taken. Places at equal
        # distances could fall in step with a pattern of the rows, and hit only every second row.
        # Starting at the table's number gives each table different places.
        for step in range(number, number + count):
            yield view.tables[number], step * _GOLDEN_RATIO % 1


def _is_unseen(
    view: View, memtables: Sequence[Memtable], table: Table, key: bytes, *, is_marker: bool
) -> bool:
    """Whether a row of this table is garbage once these memtables are flushed."""

    def opened(meta: TableMeta) -> Table:
        return view.tables[meta.number]

    return (
        any(start <= key < end for start, end in table.meta.dropped)
        or any(key in memtable.rows for memtable in memtables)
        or view.hides(key, key_hash(key), table)
        or (is_marker and not _holds(_position(view.tree, table.meta).older, key, opened))
    )


def _newest_bytes(view: View, key: bytes) -> int:
    """The size of a key's newest value; 0 if it has none. Of a large value, only the first bytes
    may be read and counted."""
    for memtable in view.memtables():
        if key in memtable.rows:
            return len(memtable.rows[key] or b"")
    value = view.find(key, key_hash(key), head=True)
    return 0 if value is MISSING or value is None else len(value)


def _spread(tables: Sequence[TableMeta], count: int) -> Counter[int]:
    """Divide ``count`` samples among the tables in proportion to their sizes. The result maps an
    index in ``tables`` to a number of samples."""
    ends = list(accumulate(table.size_bytes for table in tables))
    parts = range(count if tables else 0)
    return Counter(bisect_right(ends, (part + 1 / 2) / count * ends[-1]) for part in parts)


def _position(tree: LevelTree, table: TableMeta) -> _Position:
    runs = (*((meta,) for meta in tree.levels[0]), *tree.levels[1:])
    for at, run in enumerate(runs):
        if _covering(run, table.first_key) == table:
            level = max(0, at - len(tree.levels[0]) + 1)
            return _Position(level, newer=runs[:at], older=runs[at + 1 :])
    raise AssertionError(f"table {table.number} is not in the tree")


def _holds(runs: Runs, key: bytes, opened: Callable[[TableMeta], Table]) -> bool:
    """Whether a table of these runs has a row or a deletion marker for this key."""
    hash = key_hash(key)
    for run in runs:
        if (meta := _covering(run, key)) and opened(meta).get(key, hash, head=True) is not MISSING:
            return True
    return False


def _covering(run: Sequence[TableMeta], key: bytes) -> TableMeta | None:
    """The table of a run whose key range contains this key, if there is one."""
    at = bisect_left(run, key, key=_last_key)
    return run[at] if at < len(run) and run[at].first_key <= key else None

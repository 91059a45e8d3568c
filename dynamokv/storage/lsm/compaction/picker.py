"""Compaction picker: chooses the SSTables to compact next. It does no I/O.

Every flush adds a table that reads have to check, and leaves overwritten rows in older tables.
Compactions merge tables to undo that. But they rewrite rows, and need free disk space, so the
choice matters.

Leveled compaction follows LevelDB: a level that has grown too large moves tables to the next level.
The table that overlaps the next level least goes first (RocksDB's ``kMinOverlappingRatio``).
Size-tiered compaction follows Bigtable: it merges tables of similar size and adjacent age into one
table, which takes their place in the order of age.

Each level has a fixed size limit, and also a target size that depends on the amount of data
(RocksDB's dynamic level sizes): the deepest level in use is meant to be the largest, and each level
above it a fifth as large as the one below. With limits alone, overwrites could fill two levels with
the same keys.

No leveled compaction should read more than ``step_bytes``. Two cases get special treatment:

- A store with little space has ``LazyOptions``. Its large rows stay in level 0, where *purges*
  rewrite single tables without their overwritten and deleted rows.
- An ``INGESTED`` table comes from no memtable. Another member has *streamed* its rows, because a
  partition is moving here. Such tables may be many, and small.

Three options are thresholds for the number of tables in level 0. At ``merge_tables`` a compaction
is due, at ``slow_tables`` writes are throttled, and at ``stop_tables`` they stall. One merge also
takes at most ``stop_tables`` tables from level 0.

Invariants:

- Where tables share keys, a table that stays in a level is newer than one that leaves it. Otherwise
  a read would find the older row first. So the oldest tables leave level 0 first, and a merge
  within level 0 takes only tables that are adjacent in age.
- A deletion marker is dropped only if no older table can hold the row that it hides. Otherwise the
  deleted row would reappear.
- No compaction takes a ``busy`` table. Such a table is damaged, and waits for the job that rescues
  its readable rows.
- A leveled compaction reads at most ``step_bytes``, or two tables, because its inputs stay on the
  disk until its output is complete. To keep that bound, tables of level 1 move down before many
  tables of level 0 are merged into it. And a table that overlaps too much of the next level is
  split first.
- Every result moves rows to a lower level, reduces the number of tables, or splits a table into
  parts that overlap less. So picking terminates.
- Leveled compaction accepts any tree that size-tiered compaction left, and vice versa, because a
  store can change its options.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate, chain, takewhile
from math import inf
from typing import Final

from dynamokv.storage.lsm.compaction.jobs import INGESTED, Merge
from dynamokv.storage.lsm.options import Compaction, LazyOptions, LSMOptions
from dynamokv.storage.lsm.tree import LEVELS, LevelTree, TableMeta, TreeEdit, key_range, overlapping
from dynamokv.util.classes import NamedTuple

LIKE_SIZE: Final = 2
"""Tables are of similar size if the largest is at most this many times the smallest."""

TARGET_RATIO: Final = 5
"""A level's target size is this many times that of the level above. A ratio of ten would save a
tenth of the disk, but write a fifth more."""

LAZY_TABLES: Final = 40
LAZY_ROW_BYTES: Final = 1024
"""With ``LazyOptions``, level 0 is compacted only when it has ``LAZY_TABLES`` tables, or when its
rows are smaller than ``LAZY_ROW_BYTES`` on average. A purge looks each row up in every other table,
which for small rows costs more than compactions do."""

BACKLOG_SHARE: Final = 3 / 4
"""When level 0 has a backlog, a compaction takes up to this share of ``step_bytes`` from there. The
tables of level 1 that overlap the chosen tables have to fit into the rest. A smaller share would
rewrite level 1 too often, and a larger one would rewrite level 2 too often."""

Tables = tuple[TableMeta, ...]


def step_bytes(options: LSMOptions) -> int:
    """The most that a leveled compaction reads: all of level 1, plus 1.5 times the size at which
    level 0 is compacted. That is 448 MiB by default, which leaves room for flushes in 512 MiB."""
    table_bytes = max(options.memtable_bytes, options.table_bytes)
    return options.level_bytes + options.merge_tables * table_bytes * 3 // 2


def backlog_steps(tree: LevelTree, options: LSMOptions) -> float:
    """How many compactions of ``step_bytes`` it would take to empty level 0; 0 if its tables are
    meant to stay there."""
    if options.compaction is Compaction.SIZE_TIERED or isinstance(options, LazyOptions):
        return 0.0
    tables = tree.levels[0]
    return _size(tables) / step_bytes(options) if len(tables) >= options.merge_tables else 0.0


def pick(
    tree: LevelTree,
    options: LSMOptions,
    busy: frozenset[int] = frozenset(),
    free_bytes: float = inf,
) -> Merge | TreeEdit | None:
    """The next compaction, or a trivial move that rewrites nothing; ``None`` if none is due.

    ``busy``: numbers of the tables that must not be read. ``free_bytes``: the free space of the
    disk. A compaction is made small enough to leave room on the disk for one write-ahead log and
    one flushed table. However little is free, it may read two tables.
    """
    if options.compaction is Compaction.SIZE_TIERED:
        return _pick_tiered(tree, options, busy)
    spare_bytes = max(free_bytes - 2 * options.memtable_bytes, 2 * options.table_bytes)
    room_bytes = min(step_bytes(options), spare_bytes)
    for level in _full_levels(tree, options, busy):
        job = (
            _leave_level_0(tree, options, busy, room_bytes)
            if level == 0
            else _leave_level(tree, level, tree.levels[level], options, busy, room_bytes)
        )
        if job is not None:
            return job
    return None


# Leveled.


def level_scores(sizes: Sequence[int], options: LSMOptions) -> list[float]:
    """The scores of levels with these sizes, from level 1 on. A compaction is due at a score of 1.

    A level that exceeds its target size but not its fixed limit scores below 2. So a backlog in
    level 0, which scores higher, is compacted first. Writers then do not have to wait while the
    other levels are brought to their target sizes.
    """
    deepest = max((level for level, size in enumerate(sizes, 1) if size), default=0)
    ratio = min(TARGET_RATIO, options.level_ratio)
    scores = []
    for level, size in enumerate(sizes[:-1], 1):  # the last level has no limit
        score = size / _limit_bytes(level, options)
        # A store with ``LazyOptions`` needs no targets, because purges remove its old values.
        if size and level < deepest and not isinstance(options, LazyOptions):
            target_bytes = max(max(sizes) / ratio ** (deepest - level), options.table_bytes)
            score = max(score, 2 - target_bytes / size)
        scores.append(score)
    return scores


def _limit_bytes(level: int, options: LSMOptions) -> int:
    return int(options.level_bytes * options.level_ratio ** (level - 1))


def _full_levels(tree: LevelTree, options: LSMOptions, busy: frozenset[int]) -> list[int]:
    """The levels whose compaction is due, highest score first."""
    scores = [_level_0_score(_may_leave_level_0(tree, options, busy), options)]
    scores += level_scores([_size(tables, busy) for tables in tree.levels[1:]], options)
    full = [level for level, score in enumerate(scores) if score >= 1]
    return sorted(full, key=lambda level: -scores[level])


def _level_0_score(tables: Tables, options: LSMOptions) -> float:
    if not isinstance(options, LazyOptions):
        return _flushes_worth(tables, options) / options.merge_tables
    score = len(tables) / options.merge_tables
    has_small_rows = _size(tables) < LAZY_ROW_BYTES * sum(table.rows for table in tables)
    # The score is at most 1, so that other full levels go first. Otherwise level 1 could grow so
    # large that the store has no space to rewrite it.
    return min(score, 1) if has_small_rows or len(tables) >= LAZY_TABLES else 0


def _flushes_worth(tables: Tables, options: LSMOptions) -> float:
    """The number of tables in level 0, for deciding whether a compaction is due. A small ingested
    table counts only as a fraction, by its size. Otherwise every few megabytes of a moving
    partition would cause a rewrite of level 1. From half of ``slow_tables`` on, every table counts
    fully."""
    if len(tables) >= options.slow_tables // 2:
        return len(tables)
    return sum(
        min(1, table.size_bytes / options.table_bytes) if table.last_sequence == INGESTED else 1
        for table in tables
    )


def _may_leave_level_0(tree: LevelTree, options: LSMOptions, busy: frozenset[int]) -> Tables:
    """The tables that may leave level 0, oldest first, up to the first busy one."""
    free = takewhile(lambda table: table.number not in busy, reversed(tree.levels[0]))
    return tuple(free)[: options.stop_tables]


def _leave_level_0(
    tree: LevelTree, options: LSMOptions, busy: frozenset[int], room_bytes: float
) -> Merge | TreeEdit | None:
    """The next compaction of level 0. Tables that overlap no others move to level 1 unchanged. If
    there are none, the oldest tables are merged into level 1, as many as fit into ``room_bytes``.
    If too few fit, a table of level 1 goes to level 2 first."""
    leaving = _may_leave_level_0(tree, options, busy)
    if movable := [table for table in leaving if _moves_to_level_1_as_is(tree, table, options)]:
        return _move(1, movable)
    if isinstance(options, LazyOptions):
        leaving = _first_that_fit(leaving, options.level_bytes)

    def under(tables: Tables) -> Tables:
        """The tables of level 1 that overlap these."""
        return _overlapping_sorted(tree.levels[1], *key_range(tables))

    # A merge should take at least these tables. If it cannot, first move a table of level 1 that
    # overlaps them down to level 2.
    least = _first_that_fit(leaving, room_bytes * BACKLOG_SHARE)
    if under(least) and _size(least + under(least)) > room_bytes:
        deeper = range(2, LEVELS - 1)
        if any(_size(tree.levels[level], busy) >= _limit_bytes(level, options) for level in deeper):
            # A full deeper level goes first, or level 2 would grow as long as the backlog lasts.
            return None
        return _leave_level(tree, 1, under(least), options, busy, room_bytes)
    while len(leaving) > 1 and _size(leaving + under(leaving)) > room_bytes:
        leaving = leaving[:-1]
    below = under(leaving)
    if any(table.number in busy for table in below):
        return None
    runs = [(table,) for table in reversed(leaving)]
    return _merge(tree, [*runs, below], 1, options.table_bytes)


def _moves_to_level_1_as_is(tree: LevelTree, table: TableMeta, options: LSMOptions) -> bool:
    """Whether a table of level 0 should move to level 1 as it is, without a merge."""
    if len(overlapping(tree.levels[0], table.first_key, table.last_key)) != 1:
        return False
    # A stream may bring thousands of small tables, and each open one takes a descriptor.
    if table.last_sequence == INGESTED and table.size_bytes < options.table_bytes // 4:
        return False
    return _moves_freely(tree, 0, table)


def _leave_level(
    tree: LevelTree,
    level: int,
    candidates: Tables,
    options: LSMOptions,
    busy: frozenset[int],
    room_bytes: float,
) -> Merge | TreeEdit | None:
    """Move or merge one candidate into the next level: the one with the fewest overlapping bytes
    there, relative to its own size. If that merge would exceed ``room_bytes``, split the table
    instead."""
    best: tuple[TableMeta, Tables] | None = None
    best_ratio = inf
    for table in candidates:
        below = _overlapping_sorted(tree.levels[level + 1], table.first_key, table.last_key)
        if table.number in busy or any(other.number in busy for other in below):
            continue
        ratio = _size(below) / max(table.size_bytes, 1)
        if ratio < best_ratio:
            best = table, below
            best_ratio = ratio
    if best is None:
        return None
    table, below = best
    if _moves_freely(tree, level, table):
        return _move(level + 1, [table])
    if len(below) > 1 and table.size_bytes + _size(below) > room_bytes:
        cuts = tuple(_cuts(below, room_bytes - table.size_bytes))
        return Merge(
            ((table,),), level, keep_deletions=True, table_bytes=options.table_bytes, cuts=cuts
        )
    return _merge(tree, [(table,), below], level + 1, options.table_bytes)


def _cuts(tables: Tables, size_bytes: float) -> Iterator[bytes]:
    """The keys that divide a sorted run into parts of at most this size. A table that is larger
    forms a part by itself."""
    while tables := tables[len(_first_that_fit(tables, size_bytes)) :]:
        yield tables[0].first_key


def _first_that_fit(tables: Tables, size_bytes: float) -> Tables:
    """As many of the first tables as fit into this size, but at least one."""
    totals = list(accumulate(table.size_bytes for table in tables))
    return tables[: max(1, bisect_right(totals, size_bytes))]


def _moves_freely(tree: LevelTree, level: int, table: TableMeta) -> bool:
    """Whether to move a table to the next level without rewriting it. That is possible only if no
    table of the next level overlaps it. And a table that consists mostly of deletion markers with
    nothing left to hide is not moved, because a rewrite drops those markers."""
    first = table.first_key
    last = table.last_key
    if _overlapping_sorted(tree.levels[level + 1], first, last):
        return False
    mostly_deletions = table.deletions * 2 > table.rows
    return not mostly_deletions or any(
        _overlapping_sorted(deeper, first, last) for deeper in tree.levels[level + 2 :]
    )


def _move(level: int, tables: Sequence[TableMeta]) -> TreeEdit:
    return TreeEdit(
        removed=tuple(table.number for table in tables),
        added=tuple((level, table) for table in tables),
    )


# Size-tiered.


class _Run(NamedTuple):
    """A sorted run: one table of level 0, or all tables of a lower level. Lower levels exist if the
    store used leveled compaction before."""

    level: int
    tables: Tables
    size_bytes: int
    free: bool
    """None of its tables is busy."""


def _pick_tiered(tree: LevelTree, options: LSMOptions, busy: frozenset[int]) -> Merge | None:
    runs = _runs(tree, busy)
    chosen = list(_similar_size_windows(runs, options))
    if not chosen and len(runs) > options.slow_tables:
        # No runs are of similar size. Merge anyway, before reads and writes slow down.
        starts = range(len(runs) - options.merge_tables + 1)
        windows = (runs[start : start + options.merge_tables] for start in starts)
        chosen = [window for window in windows if all(run.free for run in window)]
    if not chosen:
        return None
    cheapest = min(chosen, key=lambda window: sum(run.size_bytes for run in window) / len(window))
    level = cheapest[-1].level
    # A run in level 0 is a single table, so its size has no limit (0).
    table_bytes = options.table_bytes if level else 0
    return _merge(tree, [run.tables for run in cheapest], level, table_bytes)


def _runs(tree: LevelTree, busy: frozenset[int]) -> list[_Run]:
    """All sorted runs, newest first."""
    level_0 = [(0, (table,)) for table in tree.levels[0]]
    lower = [(level, tables) for level, tables in enumerate(tree.levels) if level and tables]
    return [
        _Run(level, tables, _size(tables), free=all(t.number not in busy for t in tables))
        for level, tables in chain(level_0, lower)
    ]


def _similar_size_windows(runs: list[_Run], options: LSMOptions) -> Iterator[list[_Run]]:
    """Windows of adjacent runs of similar size, where there are enough for a merge."""
    for start in range(len(runs)):
        smallest = largest = runs[start].size_bytes
        end = start
        for run in runs[start : start + options.stop_tables]:
            smallest = min(smallest, run.size_bytes)
            largest = max(largest, run.size_bytes)
            if not run.free or largest > LIKE_SIZE * smallest:
                break
            end += 1
        if end - start >= options.merge_tables:
            yield runs[start:end]


# Both styles.


def _merge(tree: LevelTree, runs: Sequence[Tables], level: int, table_bytes: int) -> Merge:
    runs = tuple(run for run in runs if run)
    inputs = {table.number for run in runs for table in run}
    older = [table for table in _older(tree, inputs) if table.number not in inputs]
    first, last = key_range(tuple(chain(*runs)))
    return Merge(
        runs=runs,
        level=level,
        keep_deletions=bool(overlapping(older, first, last)),
        table_bytes=table_bytes,
    )


def _older(tree: LevelTree, inputs: set[int]) -> Iterator[TableMeta]:
    """Tables that may hold rows older than the newest input. From level 1 on, the tables of one
    level share no keys, so other tables in the level of that input are left out."""
    level, index = next(
        (level, index)
        for level, tables in enumerate(tree.levels)
        for index, table in enumerate(tables)
        if table.number in inputs
    )
    if level == 0:
        yield from tree.levels[0][index:]
    yield from chain(*tree.levels[level + 1 :])


def _overlapping_sorted(tables: Tables, first: bytes, last: bytes) -> Tables:
    """``overlapping`` by binary search, for levels from 1 on, which may have thousands of
    tables."""
    start = bisect_left(tables, first, key=lambda table: table.last_key)
    end = bisect_right(tables, last, key=lambda table: table.first_key)
    return tables[start:end]


def _size(tables: Iterable[TableMeta], busy: frozenset[int] = frozenset()) -> int:
    """The bytes of these tables, without the busy ones, which no compaction may take."""
    return sum(table.size_bytes for table in tables if table.number not in busy)

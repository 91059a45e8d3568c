"""LSM tree structure: which SSTables make up the store, level by level. No I/O.

The tree also lists the *lost* key ranges, whose rows were in a damaged file. Reads of them fail
(they are in *quarantine*) until they are *healed*: written again, or copied from other members.
A *sequence* is the number of a batch of writes.

Invariants of a ``LevelTree``, which let a read stop at the first table that holds its key:

- Level 0 is ordered from new to old. Every row of a table is newer than any row of the same key in
  the tables after it. The key ranges of tables in level 0 may overlap.
- From level 1 on, the tables of a level are ordered by key and do not overlap.
- A row in level n is newer than any row of the same key in level n + 1.
- ``sequence`` is the number of the first batch that is not in a table. That batch and all later
  batches are in the write-ahead logs.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from itertools import chain, pairwise
from typing import Final, Protocol

from dynamokv.ports import Row

Range = tuple[bytes, bytes]
"""Keys with start <= key < end."""

LEVELS: Final = 7
"""Level 0 and six more. If each level is ten times as large as the one above, they have room for
more data than any disk holds."""

LOST_MAX: Final = 1000
"""The largest number of separate quarantined ranges. Writing a lost key again splits its range in
two, so that the key becomes readable. At this limit no range is split, and the key stays in
quarantine until its whole range is healed."""


class OrderedRows(Protocol):
    """The part of a memtable that this module uses."""

    def between(self, start: bytes, end: bytes) -> Sequence[Row]:
        """Rows with start <= key < end, in order."""


@dataclass(frozen=True, slots=True)
class TableMeta:
    """An SSTable's entry in the manifest: enough to plan a compaction without opening the file."""

    number: int
    """Number of the file; 0 if it has none yet."""
    size_bytes: int
    digest: bytes
    """xxh3-128 of the whole file."""
    rows: int
    """Number of rows, with deletion markers."""
    deletions: int
    first_key: bytes
    last_key: bytes
    """Inclusive."""
    first_sequence: int
    last_sequence: int
    """Sequences of the oldest and the newest batch that a row can be from."""
    dropped: tuple[Range, ...] = ()
    """Ranges that were dropped from the store, although the file still holds their rows."""


@dataclass(frozen=True, slots=True)
class LostRange:
    """A quarantined range: keys whose rows were in a damaged part of a file."""

    file: str
    start: bytes
    end: bytes
    reason: str
    mixed: bool = False
    """Whether the range also contains keys that are not lost. They were not cut out of it, for
    example because that would have made more than ``LOST_MAX`` ranges."""


Levels = tuple[tuple[TableMeta, ...], ...]
EMPTY_LEVELS: Final[Levels] = ((),) * LEVELS


@dataclass(frozen=True, slots=True)
class TreeEdit:
    """A change of the tree: one record of the manifest. ``None`` and empty fields change nothing. A
    whole tree is written as an edit of the empty one (``LevelTree.as_edit``).
    """

    removed: tuple[int, ...] = ()
    """Numbers of removed tables. Applied before ``added``, so that a table can move."""
    added: tuple[tuple[int, TableMeta], ...] = ()
    """Added tables, each with its level."""
    log_number: int | None = None
    """Logs with smaller numbers are obsolete."""
    sequence: int | None = None
    next_number: int | None = None
    """The next unused file number."""
    lost: tuple[LostRange, ...] = ()
    """Ranges whose quarantine begins."""
    healed: tuple[Range, ...] = ()
    """Ranges whose quarantine ends."""
    forgot: bool | None = None
    """The new value of ``LevelTree.forgot``."""


@dataclass(frozen=True, slots=True)
class LevelTree:
    """The state of all levels at one moment."""

    levels: Levels = EMPTY_LEVELS
    log_number: int = 1
    sequence: int = 1
    next_number: int = 1
    lost: tuple[LostRange, ...] = ()
    forgot: bool = False
    """Acknowledged writes were found missing when the store was opened. Every later start reports
    that again, until the member has handled the loss, and has recorded that durably."""

    def apply(self, edit: TreeEdit) -> LevelTree:
        """The tree after an edit.

        Raises:
            ValueError: the edit does not match this tree.
        """
        removed = set(edit.removed)
        known = {table.number for level in self.levels for table in level}
        if not removed <= known:
            raise ValueError(
                f"a manifest edit removes SSTables {sorted(removed - known)}, which are not in "
                "the store"
            )
        levels = [[t for t in level if t.number not in removed] for level in self.levels]
        known -= removed
        for level, table in edit.added:
            if table.number in known or not 0 <= level < LEVELS:
                raise ValueError(
                    f"a manifest edit cannot add SSTable {table.number} to level {level}"
                )
            known.add(table.number)
            levels[level].append(table)
        for level, tables in enumerate(levels):
            tables.sort(key=_age if level == 0 else _first_key)
            if level and any(b.first_key <= a.last_key for a, b in pairwise(tables)):
                raise ValueError(f"the key ranges of the SSTables in level {level} overlap")
        return LevelTree(
            levels=tuple(map(tuple, levels)),
            log_number=self.log_number if edit.log_number is None else edit.log_number,
            sequence=self.sequence if edit.sequence is None else edit.sequence,
            next_number=self.next_number if edit.next_number is None else edit.next_number,
            lost=tuple(x for x in self.lost if (x.start, x.end) not in edit.healed) + edit.lost,
            forgot=self.forgot if edit.forgot is None else edit.forgot,
        )

    def as_edit(self) -> TreeEdit:
        """The edit that turns an empty tree into this one."""
        return TreeEdit(
            added=tuple((n, table) for n, level in enumerate(self.levels) for table in level),
            log_number=self.log_number,
            sequence=self.sequence,
            next_number=self.next_number,
            lost=self.lost,
            forgot=self.forgot or None,
        )

    def tables(self) -> list[TableMeta]:
        """All tables, in the order in which a read checks them."""
        return [table for level in self.levels for table in level]


def heal_written(tree: LevelTree, memtable: OrderedRows) -> TreeEdit:
    """The edit that lifts the quarantine of all keys in a memtable, when it is flushed. The
    memtable's rows are newer than the lost rows, and so replace them. The ranges around these keys
    stay in quarantine."""
    healed: list[Range] = []
    lost: list[LostRange] = []
    for whole in sorted(tree.lost, key=lambda lost: lost.start):
        keys = [key for key, _ in memtable.between(whole.start, whole.end)]
        if keys:
            healed.append((whole.start, whole.end))
            lost += around(whole, keys, LOST_MAX - len(tree.lost) - len(lost))
    return TreeEdit(healed=tuple(healed), lost=tuple(lost))


def around(whole: LostRange, known: Sequence[bytes], room: int) -> list[LostRange]:
    """Split a lost range into the pieces between the ``known`` keys, which are sorted and not lost.

    Only the first ``room`` keys are cut out. (The application's records sort before the member's
    own rows, so they have precedence.) If there are more keys, the last piece still contains known
    keys, and is marked as ``mixed``.
    """
    keys = known[: max(0, room)]
    starts = [whole.start, *(key + b"\0" for key in keys)]
    pieces = [
        replace(whole, start=start, end=end)
        for start, end in zip(starts, [*keys, whole.end], strict=True)
        if start < end
    ]
    if len(keys) < len(known):
        pieces[-1] = replace(pieces[-1], mixed=True)
    return pieces


def without(lost: Iterable[LostRange], ranges: Iterable[Range]) -> list[LostRange]:
    """Subtract ``ranges`` from the lost ranges. For example, rows that were dropped from the store
    need no repair."""
    pieces = list(lost)
    for start, end in ranges:
        # Of each piece, keep the part before the range, and the part after it.
        pieces = [
            replace(piece, start=low, end=high)
            for piece in pieces
            for low, high in (
                (piece.start, min(piece.end, max(piece.start, start))),
                (max(piece.start, min(piece.end, end)), piece.end),
            )
            if low < high
        ]
    return pieces


def within(lost: Iterable[LostRange], ranges: Iterable[Range]) -> list[LostRange]:
    """Return the parts of the lost ranges that lie within ``ranges``, which may overlap and come in
    any order."""
    disjoint: list[Range] = []
    for start, end in sorted(ranges):
        if disjoint and start <= disjoint[-1][1]:
            start, last = disjoint.pop()
            end = max(end, last)
        disjoint.append((start, end))
    return [
        replace(piece, start=max(piece.start, start), end=min(piece.end, end))
        for piece in lost
        for start, end in disjoint
        if piece.start < end and start < piece.end
    ]


def heal(tree: LevelTree, repaired: Sequence[LostRange]) -> TreeEdit:
    """The edit that lifts the quarantine of the ``repaired`` ranges.

    Another file may have lost the same keys since their repair began. They then stay in quarantine
    for that file. The file's name tells two losses apart: a damaged file leaves the tree at once,
    so it cannot cause a second loss.
    """
    # For each lost range, the pieces that stay in quarantine.
    left = {
        whole: without(
            [whole], [(piece.start, piece.end) for piece in repaired if _is_of(piece, whole)]
        )
        for whole in tree.lost
    }
    healed = {(whole.start, whole.end) for whole, pieces in left.items() if pieces != [whole]}
    # An edit identifies ranges by their keys only, so it also heals an equal range that another
    # file has lost. ``changed`` adds such a range again.
    changed = [left[whole] for whole in left if (whole.start, whole.end) in healed]
    return TreeEdit(healed=tuple(sorted(healed)), lost=tuple(chain.from_iterable(changed)))


def newer_than(tree: LevelTree, number: int) -> list[TableMeta]:
    """The tables that a read checks before this one."""
    tables = tree.tables()
    return tables[: [table.number for table in tables].index(number)]


def overlapping(tables: Iterable[TableMeta], first: bytes, last: bytes) -> tuple[TableMeta, ...]:
    """Tables that may hold a key from ``first`` to ``last``, both inclusive."""
    return tuple(t for t in tables if t.first_key <= last and t.last_key >= first)


def key_range(tables: Sequence[TableMeta]) -> tuple[bytes, bytes]:
    """The smallest and the largest key of these tables."""
    return min(t.first_key for t in tables), max(t.last_key for t in tables)


def _is_of(piece: LostRange, whole: LostRange) -> bool:
    return piece.file == whole.file and piece.start < whole.end and whole.start < piece.end


def _age(table: TableMeta) -> tuple[int, int]:
    # Tables from one flush or compaction have equal sequences and no common keys.
    return -table.last_sequence, table.number


def _first_key(table: TableMeta) -> bytes:
    return table.first_key

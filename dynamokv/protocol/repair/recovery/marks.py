"""Marks: the counters that this member and each other one keep of each other (``witnesses.py``).

::

    marks row = version u8 = 1 | told u64 | heard u64          one for each other member

A row that cannot be read counts as none. At worst, that puts this member in doubt.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from struct import Struct
from typing import Final

from dynamokv.errors import StorageError
from dynamokv.ports import Reader, Row
from dynamokv.types import NodeId
from dynamokv.wire.stored.keys import marks_row

MARKS_VERSION: Final = 1
_ROW: Final = Struct(">BQQ")


@dataclass(slots=True)
class Marks:
    """What this member and one other know of each other.

    Attributes:
        told: this member's mark for the other.
        heard: the highest mark of the other.
        confirmed: the mark that the other remembers; ``None`` until it has answered in this run.
        is_stale: something has happened since ``told`` was raised.
        was_unreadable: the row was damaged, so a low ``told`` proves no older copy.
    """

    told: int = 0
    heard: int = 0
    confirmed: int | None = None
    is_stale: bool = True
    was_unreadable: bool = False


class MarkTable(dict[NodeId, Marks]):
    """The marks by member. Each is read from the store when it is first needed."""

    def __init__(self, reader: Reader) -> None:
        super().__init__()
        self._reader = reader

    def __missing__(self, peer: NodeId) -> Marks:
        marks = self[peer] = Marks()
        try:
            row = self._reader.newest(marks_row(peer)) or b""
        except StorageError:
            marks.was_unreadable = True
            return marks
        if len(row) == _ROW.size and row[0] == MARKS_VERSION:
            _, marks.told, marks.heard = _ROW.unpack(row)
        return marks

    def row(self, peer: NodeId) -> Row:
        marks = self[peer]
        return marks_row(peer), _ROW.pack(MARKS_VERSION, marks.told, marks.heard)

    def keep_only(self, members: Collection[NodeId]) -> list[Row]:
        """Forget former members. Returns the deletions of their rows."""
        former = [peer for peer in self if peer not in members]
        for peer in former:
            del self[peer]
        return [(marks_row(peer), None) for peer in former]

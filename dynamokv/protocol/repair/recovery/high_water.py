"""Stores the high-water counters by which members detect a stale disk, such as a restored snapshot.

A member keeps a rising counter for each peer, stores it, and then sends it. The peer remembers the
highest value. If that value is above what the member's store holds, the store has gone back in
time. ``stale_disk.py`` runs that exchange, and this module keeps its rows. Messages and stored
formats call a counter a *mark*::

    marks row = version u8 = 1 | told u64 | heard u64          one for each other member
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from struct import Struct
from typing import Final

from dynamokv.errors import StorageError
from dynamokv.ports import Reader, Row
from dynamokv.records.keys import marks_row
from dynamokv.types import NodeId

MARKS_VERSION: Final = 1
_ROW: Final = Struct(">BQQ")


@dataclass(slots=True)
class HighWaterCounters:
    """What this member and one other know of each other. Only ``told`` and ``heard`` are stored.

    Attributes:
        told: this member's counter for the peer, which ``stale_disk.py`` raises and sends.
        heard: the highest counter that the peer has sent.
        confirmed: the value of ``told`` that the peer remembers; ``None`` until it has answered
            since this member started.
        should_rise: the member has started or taken writes since ``told`` was raised. A snapshot
            that lacks those writes is noticed only if the counter rises after them.
        was_unreadable: the stored row was damaged. If the peer then remembers more than ``told``,
            the reported cause is damage, and not a restored snapshot.
    """

    told: int = 0
    heard: int = 0
    confirmed: int | None = None
    should_rise: bool = True
    was_unreadable: bool = False


class HighWaterTable(dict[NodeId, HighWaterCounters]):
    """The counters by member. Each is read from the store when it is first needed."""

    def __init__(self, reader: Reader) -> None:
        super().__init__()
        self._reader = reader

    def __missing__(self, peer: NodeId) -> HighWaterCounters:
        # The entry is cached before the read. That would be wrong if the read could raise
        # ``WouldBlock``, because the step would be repeated and find the empty entry. But in every
        # step that gets here, the read waits for the disk instead.
        counters = self[peer] = HighWaterCounters()
        try:
            row = self._reader.newest(marks_row(peer)) or b""
        except StorageError:
            # The counters begin at 0. At worst, this member then recovers without need.
            counters.was_unreadable = True
            return counters
        # A row of another size or version counts as absent, and not as damage.
        if len(row) == _ROW.size and row[0] == MARKS_VERSION:
            _, counters.told, counters.heard = _ROW.unpack(row)
        return counters

    def row(self, peer: NodeId) -> Row:
        counters = self[peer]
        return marks_row(peer), _ROW.pack(MARKS_VERSION, counters.told, counters.heard)

    def keep_only(self, members: Collection[NodeId]) -> list[Row]:
        """Forget former members. Returns the deletions of their rows. Only entries in memory are
        seen, so the row of a member whose counters were not needed in this run stays."""
        former = [peer for peer in self if peer not in members]
        for peer in former:
            del self[peer]
        return [(marks_row(peer), None) for peer in former]

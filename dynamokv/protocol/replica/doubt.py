"""Keeps the partitions *in doubt*: those in which this member may lack writes that it has
acknowledged. Its copy of them counts in no quorum until it has fetched those of all other owners.

Anti-entropy fetches them, and reports each finished comparison to ``on_equal``. ``CatchingUp``
(in ``repair/recovery/``) watches that progress, and ends the doubt.

The list of partitions is stored in one row. The progress is not, so it begins again at a restart::

    doubt row = version u8 = 1 | cause u8 | *partition u16      no row: no doubt
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import IntEnum
from struct import iter_unpack
from typing import Final

from dynamokv.errors import StorageError
from dynamokv.ports import Reader, Row
from dynamokv.records.keys import DOUBT_ROW
from dynamokv.types import NodeId

DOUBT_VERSION: Final = 1


class DoubtCause(IntEnum):
    """Why a member is in doubt. Append only."""

    DAMAGE = 1
    OLDER_COPY = 2
    LOST_OWNERS = 3
    OVERWRITE = 4
    """Only records that were known to be damaged are in question. Writes have replaced them."""


CAUSES: Final[dict[int, str]] = {
    DoubtCause.DAMAGE: "its store was damaged",
    DoubtCause.OLDER_COPY: "its data directory is older than another member remembers it",
    DoubtCause.LOST_OWNERS: "other owners of its partitions are gone",
    DoubtCause.OVERWRITE: "its store was damaged",
}


class PartitionsInDoubt:
    """The doubt of one member.

    Attributes:
        partitions: those in doubt, each with the owners whose copies were fetched since it began.
        cause: why the latest doubt began. ``OVERWRITE`` replaces no other cause.
        has_news: a doubt has begun or a comparison has ended, and ``CatchingUp`` has not seen it.
    """

    def __init__(self, reader: Reader) -> None:
        self.partitions: dict[int, set[NodeId]] = {}
        self.cause = DoubtCause.DAMAGE
        self.has_news = False
        self._reader = reader

    def load(self, partitions: int, *, damaged: bool) -> None:
        """Resume the doubt of an earlier run, in a ring with this many partitions. ``damaged``: the
        store has lost unknown writes."""
        row = self._stored()
        if damaged or (row is not None and not _is_valid(row)):
            # Any key may be affected, and a damaged row may have said anything. Partitions of other
            # owners are included, because the stored topology may be as old as the data.
            self.begin(range(partitions), DoubtCause.DAMAGE)
        elif row is not None:
            self.begin([number for (number,) in iter_unpack(">H", row[2:])], DoubtCause(row[1]))

    def begin(self, partitions: Iterable[int], cause: DoubtCause) -> None:
        """Put partitions in doubt. Earlier comparisons do not count for them."""
        self.partitions.update({partition: set() for partition in partitions})
        self.cause = cause
        self.has_news = True

    def on_equal(self, peer: NodeId, partition: int) -> None:
        """This member has all that the owner ``peer`` holds of a partition."""
        if partition in self.partitions:
            self.partitions[partition].add(peer)
            self.has_news = True

    def rows(self) -> list[Row]:
        """Return the row to write, if the stored list differs from the present one.

        The caller writes it in one batch with the member's identity. Only afterwards is the store
        told to stop reporting its data loss, so a crash cannot erase both signs of the loss.
        """
        numbers = b"".join(partition.to_bytes(2) for partition in sorted(self.partitions))
        row = bytes((DOUBT_VERSION, self.cause)) + numbers if numbers else None
        return [] if row == self._stored() else [(DOUBT_ROW, row)]

    def _stored(self) -> bytes | None:
        """The row; ``b""`` if it cannot be read."""
        try:
            return self._reader.newest(DOUBT_ROW)
        except StorageError:
            return b""


def _is_valid(row: bytes) -> bool:
    return len(row) >= 2 and not len(row) % 2 and row[0] == DOUBT_VERSION and row[1] in CAUSES

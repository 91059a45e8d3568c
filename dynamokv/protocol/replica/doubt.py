"""Keeps the partitions *in doubt*: those in which this member may lack writes that it has
acknowledged.

A quorum read finds the latest write only because each replica remembers what it has acknowledged.
Suppose that A and B acknowledge a write, and A then restarts from an old copy of its disk. A read
of A and C would miss the write. So A's copy counts in no quorum until A has fetched the copies of
all other owners.

Anti-entropy fetches these copies, and reports each finished comparison to ``on_equal``.
``CatchingUp`` (in ``repair/recovery/``) watches that progress, and ends the doubt. If the cause of
the doubt is ``DAMAGE``, enough of those copies must be undamaged, or an operator must accept the
loss.

The list of partitions is stored in one row. The progress is not, so it begins again at a restart::

    doubt row = version u8 = 1 | cause u8 | *partition u16      no row: no doubt
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from enum import IntEnum
from struct import iter_unpack
from typing import Final

from dynamokv.errors import StorageError
from dynamokv.ports import Reader, Row
from dynamokv.records.keys import DOUBT_ROW
from dynamokv.types import NodeId

DOUBT_VERSION: Final = 1


class DoubtCause(IntEnum):
    """Why a member is in doubt. The numbers are stored on disk, so new causes may only be
    appended."""

    DAMAGE = 1
    """The store has lost writes of unknown keys, as with a damaged log."""
    OLDER_COPY = 2
    """The data directory is older than another member remembers it."""
    LOST_OWNERS = 3
    """Other owners of the partitions are gone."""
    GIVEN_UP = 4
    """The store was damaged, and the damaged records are given up: writes have replaced them, or an
    operator has accepted the loss."""


CAUSES: Final[dict[int, str]] = {
    DoubtCause.DAMAGE: "its store was damaged",
    DoubtCause.OLDER_COPY: "its data directory is older than another member remembers it",
    DoubtCause.LOST_OWNERS: "other owners of its partitions are gone",
    DoubtCause.GIVEN_UP: "its store was damaged",
}


class PartitionsInDoubt:
    """The doubt of one member.

    Attributes:
        partitions: by partition in doubt, the owners whose copies were fetched since the doubt
            began, and for each of them whether its copy was undamaged.
        cause: why the latest doubt began. But ``DAMAGE`` stays as long as any doubt does, and
            ``GIVEN_UP`` replaces no other cause.
        has_news: a doubt has begun or a comparison has ended, and ``CatchingUp`` has not seen it.
    """

    def __init__(self, reader: Reader) -> None:
        self.partitions: dict[int, dict[NodeId, bool]] = {}
        self.cause = DoubtCause.DAMAGE
        self.has_news = False
        self._reader = reader
        self._is_loss_accepted = False

    def load(self, partitions: int, *, damaged: bool) -> None:
        """Resume the doubt of an earlier run, in a ring with this many partitions. ``damaged``: the
        store has lost unknown writes."""
        row = _stored(self._reader.newest)
        if damaged or (row is not None and not _is_valid(row)):
            # Any key may be affected, and a doubt row that is damaged may have listed any
            # partition. Partitions of other owners are included, because the stored topology may be
            # as old as the data.
            self.begin(range(partitions), DoubtCause.DAMAGE)
        elif row is not None:
            self.begin([number for (number,) in iter_unpack(">H", row[2:])], DoubtCause(row[1]))

    def begin(self, partitions: Iterable[int], cause: DoubtCause) -> None:
        """Put partitions in doubt. Earlier comparisons do not count for them."""
        if cause is DoubtCause.DAMAGE and self._is_loss_accepted:
            # A peer has only now reported the loss that the operator has already accepted.
            cause = DoubtCause.GIVEN_UP
        keeps_cause = self.cause is DoubtCause.DAMAGE or cause is DoubtCause.GIVEN_UP
        if not (self.partitions and keeps_cause):
            self.cause = cause
        self.partitions.update({partition: {} for partition in partitions})
        self.has_news = True

    def is_damaged(self, partition: int) -> bool:
        """Whether the store has lost unknown writes, which may be of this partition."""
        return self.cause is DoubtCause.DAMAGE and partition in self.partitions

    def accept_loss(self) -> None:
        """An operator has given up the writes that the store had lost when this run began."""
        self._is_loss_accepted = self.has_news = True
        if self.cause is DoubtCause.DAMAGE:
            self.cause = DoubtCause.GIVEN_UP

    def on_equal(self, peer: NodeId, partition: int, *, is_undamaged: bool) -> None:
        """This member has all that the owner ``peer`` holds of a partition."""
        if (fetched := self.partitions.get(partition)) is not None:
            fetched[peer] = fetched.get(peer) or is_undamaged
            self.has_news = True

    def rows(self) -> list[Row]:
        """Return the row to write, if the stored list differs from the present one.

        The caller writes it in one batch with the member's identity. Only afterwards is the store
        told to stop reporting its data loss, so a crash cannot erase both signs of the loss: this
        row, and the store's report.
        """
        numbers = b"".join(partition.to_bytes(2) for partition in sorted(self.partitions))
        row = bytes((DOUBT_VERSION, self.cause)) + numbers if numbers else None
        return [] if row == _stored(self._reader.newest) else [(DOUBT_ROW, row)]


def is_damage_stored(read: Callable[[bytes], bytes | None]) -> bool:
    """Whether the store that ``read`` reads has a doubt with the cause ``DAMAGE``. A doubt row that
    is unreadable or malformed counts as such a doubt."""
    row = _stored(read)
    return row is not None and (not _is_valid(row) or row[1] == DoubtCause.DAMAGE)


def _stored(read: Callable[[bytes], bytes | None]) -> bytes | None:
    """The doubt row; ``None`` if there is none, and ``b""`` if it cannot be read."""
    try:
        return read(DOUBT_ROW)
    except StorageError:
        return b""


def _is_valid(row: bytes) -> bool:
    return len(row) >= 2 and not len(row) % 2 and row[0] == DOUBT_VERSION and row[1] in CAUSES

"""What the consistency levels promise, as the manual states it.

Nothing here calls the product's quorum code, so a mistake there does not repeat itself here.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from dynamokv.ring.record import MovePhase, RingRecord
from dynamokv.types import Consistency, NodeId


class Level(NamedTuple):
    """The level of a call. ``region`` is that of the caller, at ``LOCAL_QUORUM`` only."""

    level: int
    region: str = ""

    def __str__(self) -> str:
        name = Consistency(self.level).name if self.level in set(Consistency) else str(self.level)
        return name + (f" in {self.region}" if self.region else "")

    def sees(self, write: Level) -> bool:
        """Whether a read at this level has to see an earlier write that was not sloppy."""
        if Consistency.ALL in (self.level, write.level):
            return True
        if Consistency.ONE in (self.level, write.level):
            return False
        return Consistency.EACH_QUORUM in (self.level, write.level) or self == write

    def is_met(
        self, owners: Sequence[NodeId], by: Collection[NodeId], regions: Mapping[NodeId, str]
    ) -> bool:
        """Whether the answers of some members reach this level among these owners."""
        votes: dict[str, list[bool]] = {}
        for owner in owners:
            votes.setdefault(regions[owner], []).append(owner in by)
        everybody = [owner in by for owner in owners]
        match self.level:
            case Consistency.ONE:
                return any(everybody)
            case Consistency.ALL:
                return all(everybody)
            case Consistency.LOCAL_QUORUM:
                return _most(votes.get(self.region, []))
            case Consistency.EACH_QUORUM:
                return all(map(_most, votes.values()))
            case count if Consistency.ONE < count < Consistency.ANY:
                return sum(everybody) >= count
        first = votes[regions[owners[0]]]
        return _most(everybody) or (2 * len(first) == len(owners) and all(first))

    def is_met_in(
        self,
        record: RingRecord,
        partition: int,
        by: Collection[NodeId],
        regions: Mapping[NodeId, str],
    ) -> bool:
        """The same for a partition. In a joint move, its next owners count as well."""
        move = record.moves[partition]
        if move and move.phase is MovePhase.JOINT:
            stays = not self.region or self.region in map(regions.get, move.next_owners)
            if stays and not self.is_met(move.next_owners, by, regions):
                return False
        return self.is_met(record.owners[partition], by, regions)


def _most(votes: list[bool]) -> bool:
    return 2 * sum(votes) > len(votes)

"""The leader's plan of moves: when it is made anew, and which of its moves begin.

``Changes`` asks ``due`` for each record that it may propose. ``replan`` says where partitions
should go, and ``admit`` which of these moves fit now. The others are kept as *waiting*.

Rules:
    - A plan holds up requests for some milliseconds. So it is made only if its inputs have changed.
      A new report of room alone only has the waiting moves judged again.
    - While the ring is *calm*, a new record is no reason to plan either: partitions move, all
      members are up, and no move waits.
    - But calm ends after a few seconds. Otherwise one move that hangs would keep the partitions
      that have settled from moving on.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from dynamokv.ring.admission import admit
from dynamokv.ring.record import RingRecord
from dynamokv.ring.record_plan import Moves
from dynamokv.ring.replanning import Presence, replan
from dynamokv.ring.room import MemberRoom, RoomLedger
from dynamokv.types import NodeId
from dynamokv.util.classes import NamedTuple

CALM_SECONDS: Final = 10.0
"""The longest time for which a calm ring goes without a plan."""


class _Plan(NamedTuple):
    """A plan of which no move could begin, with its inputs."""

    record: RingRecord
    presence: Presence
    rooms: Mapping[NodeId, MemberRoom]
    made_at: float
    waiting: Moves

    def holds_for(self, record: RingRecord, presence: Presence, now: float) -> bool:
        """Whether it needs no renewal, room aside."""
        if presence != self.presence._replace(crowded=presence.crowded):
            return False
        then, is_recent = self.record, now < self.made_at + CALM_SECONDS
        is_alike = (record.members, record.regions, record.n) == (
            then.members,
            then.regions,
            then.n,
        )
        is_calm = is_alike and is_recent and not self.waiting and _is_calm(record, presence)
        return record is then or is_calm


class MovePlans:
    """The plans of one member, while it leads."""

    def __init__(self) -> None:
        self._last: _Plan | None = None

    def due(
        self,
        record: RingRecord,
        presence: Presence,
        rooms: Mapping[NodeId, MemberRoom],
        now: float,
    ) -> Moves:
        """The next owners of partitions that begin a move now, as ``replan`` returns them."""
        plan = self._last if self._last and self._last.holds_for(record, presence, now) else None
        if plan is not None and plan.rooms is rooms:
            return {}
        ledger = RoomLedger(record, rooms)
        presence = presence._replace(crowded=ledger.crowded)
        if plan is None or plan.presence != presence:
            plan = _Plan(record, presence, rooms, now, replan(record, presence))
        admitted = admit(record, plan.waiting, ledger, presence) if plan.waiting else {}
        # Another record may be chosen, or none. Then the moves are planned again.
        self._last = None if admitted else plan._replace(rooms=rooms)
        return admitted


def _is_calm(record: RingRecord, presence: Presence) -> bool:
    are_all_there = len(presence.up - presence.exiting - presence.pausing) == len(record.members)
    return are_all_there and any(record.moves) and record.replicas >= record.safe_n

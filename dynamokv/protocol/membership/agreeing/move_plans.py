"""The leader's plan of moves: when it plans again, and which of its moves begin.

A *plan* says which partitions should move to which owners. The leader, the member that proposes
changes of the ring record, needs a plan for each record that it may propose, but planning blocks
the event loop, and so delays requests. So this module caches the plan, and the leader calls ``due``
for the moves that begin now.

A plan follows from the ring record and from a ``Presence``, which says which members are up, which
are about to stop, and which are ``crowded`` (have no room for another partition). Only the moves
that fit into the members' free space begin. The others are *waiting*.

Rules:
    - A plan is made only if its inputs have changed. If only the members' free space has changed,
      the waiting moves are checked against that.
    - A new record needs no new plan either while the ring is *calm*: partitions move, all members
      are up, and no copy is missing.
    - But even a calm ring plans again after ``CALM_SECONDS``. Otherwise one move that hangs would
      keep the old plan in force, and partitions that have finished their moves could never get a
      further move.
    - A plan of many partitions is made in steps, between which requests are served. If the inputs
      have changed before such a plan is ready, the next plan is made in a single step. Otherwise a
      busy ring might never get a valid plan.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from dynamokv.ring.admission import admit, plan_in_room
from dynamokv.ring.record import RingRecord
from dynamokv.ring.record_plan import Moves
from dynamokv.ring.replanning import Presence
from dynamokv.ring.room import MemberRoom, RoomLedger
from dynamokv.ring.stepwise import Stepwise, at_once
from dynamokv.types import NodeId
from dynamokv.util.classes import NamedTuple

CALM_SECONDS: Final = 10.0
"""The longest time for which a calm ring goes without a plan."""

STEPWISE_PARTITIONS: Final = 128
"""A ring with fewer partitions than this is planned in one step, which takes about 3 ms."""


class _Plan(NamedTuple):
    """A plan, with its inputs."""

    record: RingRecord
    presence: Presence
    made_at: float
    moves: Moves

    def holds_for(self, record: RingRecord, presence: Presence, now: float) -> bool:
        """Whether the plan is still valid, apart from which members are crowded."""
        if presence != self.presence._replace(crowded=presence.crowded):
            return False
        old = self.record
        is_recent = now < self.made_at + CALM_SECONDS
        is_alike = record.has_same_layout(old)
        return record == old or (is_alike and is_recent and _is_calm(record, presence))

    def waiting(self, record: RingRecord) -> Moves:
        """The plan's moves, for the partitions that have not changed since the plan was made."""
        old = self.record
        return {
            p: next_owners
            for p, next_owners in self.moves.items()
            if (record.owners[p], record.moves[p]) == (old.owners[p], old.moves[p])
        }


class MovePlans:
    """The plans of one member, while it leads.

    Attributes:
        under_way: the remaining steps of a plan, if one is being made. The leader advances this
            generator by one step at each tick, and calls ``due`` again only after the last.
    """

    def __init__(self) -> None:
        self.under_way: Stepwise[None] | None = None
        self._has_stepped = False  # a plan in steps has ended since the last call of ``due``
        self._last: _Plan | None = None
        # The record and the reports of free space with which no move could begin last time. While
        # both are the same objects, another try would be in vain.
        self._in_vain: tuple[object, object] = None, None

    def due(
        self,
        record: RingRecord,
        presence: Presence,
        rooms: Mapping[NodeId, MemberRoom],
        now: float,
    ) -> Moves:
        """The moves that begin now: the next owners, by partition. The result is empty if this
        call has only begun a plan, which is then ``under_way``. ``rooms`` has each member's last
        report of its free space."""
        has_stepped = self._has_stepped
        self._has_stepped = False
        plan = self._last if self._last and self._last.holds_for(record, presence, now) else None
        tried_record, tried_rooms = self._in_vain
        if plan is not None and tried_record is record and tried_rooms is rooms:
            return {}
        ledger = RoomLedger(record, rooms)
        presence = presence._replace(crowded=ledger.crowded)
        if plan is None or plan.presence != presence:
            if record.partitions >= STEPWISE_PARTITIONS and not has_stepped:
                self.under_way = self._make(record, ledger, presence, now)
                return {}
            # ``plan_in_room`` is a generator, which ``at_once`` runs to its end.
            plan = _Plan(record, presence, now, at_once(plan_in_room)(record, ledger, presence))
            self._last = plan
        # ``admit`` returns the moves that may begin now, and books their space in the ledger.
        admitted = admit(record, plan.waiting(record), ledger, presence) if plan.moves else {}
        # Admitted moves are not removed from the plan. The voters may choose a record without them,
        # and then they have to be admitted again.
        self._in_vain = (None, None) if admitted else (record, rooms)
        return admitted

    def _make(
        self, record: RingRecord, ledger: RoomLedger, presence: Presence, now: float
    ) -> Stepwise[None]:
        moves = yield from plan_in_room(record, ledger, presence)
        self._last = _Plan(record, presence, now, moves)
        self._in_vain = (None, None)
        self.under_way = None
        self._has_stepped = True
        yield  # so that the leader's last ``next`` does not raise ``StopIteration``


def _is_calm(record: RingRecord, presence: Presence) -> bool:
    # ``exiting`` members have announced that they stop permanently, and ``pausing`` ones will
    # return.
    are_all_there = len(presence.up - presence.exiting - presence.pausing) == len(record.members)
    # ``replicas`` is the fewest copies that a partition has, and ``safe_n`` what it needs.
    return are_all_there and any(record.moves) and record.replicas >= record.safe_n

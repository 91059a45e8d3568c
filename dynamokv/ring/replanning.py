"""Replanning: which moves begin or are replaced, given which members are down or about to stop.

``planner`` knows only the ring record, so its moves may wait for a member that is down, or take
longer than a stopping member has left. This module adapts them. It has no state either, and decides
only *where* partitions go. Each change is an ordinary move by joint consensus, so a wrong belief
about a member loses no write that a quorum has acknowledged.

``Replanning.moves`` starts from the planner's usual moves. Where a move would wait for an
unavailable member, it plans a *detour*: a move to other members. Where a member is about to go, it
lets partitions *shrink* to fewer owners. ``safe_n`` is the number of copies that a partition needs:
the smaller of ``n`` and three. A member *steps aside* if it stops for a restart, and leaves its
partitions to the others meanwhile. A member that is down is *awaited* if it is expected back in a
moment, and otherwise *absent*. In the code, ``owners`` are a partition's present owners, and
``following`` its planned next ones.

Rules:
    - No move is planned onto a member that is down or stops.
    - A partition that loses an owner, or lacks copies, goes to the members that are available. If
      its move waits for an absent member, the move is replaced. Such a detour may leave it with
      fewer than ``safe_n`` owners only if no member is awaited.
    - A partition also takes a detour around a member that is *crowded*, with no room for another
      partition. But it gives up no copy for that, unless the copy is extra (beyond ``safe_n``).
    - A partition never shrinks to owners that need an absent member for a quorum. Such a move would
      wait until that member is removed, and then fail all requests.
    - Members that leave are replaced all at once, and nothing is rebalanced meanwhile.
    - When a leaving member is about to be killed, a partition *shrinks* to the owners that stay,
      which copies nothing. Without such an owner it moves to a single member. All other moves wait
      until that is done.
    - Two owners need each other for a quorum, and each has every write. So a partition with two
      owners shrinks if one of them steps aside. It also shrinks if one of them is absent, and the
      ring could keep three copies.
    - In a ring of two members, the ring record that takes a partition from the member that steps
      aside also makes that member a next owner. So no tombstone is collected while it is away, and
      it can keep its rows.
"""

from __future__ import annotations

from collections.abc import Set

from dynamokv import limits
from dynamokv.ring.extra_copies import placed_n
from dynamokv.ring.planner import PlannedState
from dynamokv.ring.record import MemberState, MovePhase, RingRecord, ids_in_state
from dynamokv.ring.record_plan import Moves, in_each_region, plan_region, residents_of
from dynamokv.ring.regions import Owners, Region
from dynamokv.ring.stepwise import Stepwise
from dynamokv.ring.zones import fatal_zone
from dynamokv.types import NodeId
from dynamokv.util.classes import NamedTuple


class Presence(NamedTuple):
    """What a member believes about the others. One that is neither up nor awaited is *absent*.

    Attributes:
        up: those that can be reached.
        full: those whose disks refuse writes.
        awaited: those that are down, and expected back in a moment.
        exiting: those that have said that they stop permanently.
        pausing: those that have said that they step aside, and will return with their disks.
        urgent: the exiting and pausing members whose time is short, or over.
        crowded: those that have no room for another partition, beside the moves under way.
    """

    up: frozenset[NodeId]
    full: frozenset[NodeId] = frozenset()
    awaited: frozenset[NodeId] = frozenset()
    exiting: frozenset[NodeId] = frozenset()
    pausing: frozenset[NodeId] = frozenset()
    urgent: frozenset[NodeId] = frozenset()
    crowded: frozenset[NodeId] = frozenset()

    def available(self, record: Region) -> set[NodeId]:
        """The members that can take partitions now."""
        staying = ids_in_state(record.members, MemberState.UP)
        return (staying & self.up) - self.full - self.exiting - self.pausing

    def heirs(self, record: Region) -> set[NodeId]:
        """The available members to which the only copy may be left. In a ring with data
        directories, such a member must have a data directory too."""
        return self.available(record).intersection(residents_of(record))


def replan(record: RingRecord, presence: Presence) -> Stepwise[Moves]:
    """The next owners of the partitions that should begin a move, which may replace a move that is
    still copying. If the next owners are the present owners, the copying move is just aborted."""
    return in_each_region(record, lambda region: Replanning(region, presence).moves())


class Replanning:
    """One run of ``replan`` for one region, whose part of the record is ``record``."""

    def __init__(self, record: Region, presence: Presence) -> None:
        self.record = record
        self.presence = presence
        self.available = presence.available(record)
        self.heirs = presence.heirs(record)
        self.present = presence.up | presence.awaited  # the members that are not absent
        self.residents = residents_of(record)  # not lost, and with a disk if the ring has disks
        # The members that the record has as leaving or lost.
        self.departing = {m.node_id for m in record.members if m.state is not MemberState.UP}
        self.placed_n = placed_n(record)  # the copies that each partition is to have
        self.safe_n = min(record.n, limits.SAFE_COPIES)
        self.exiting = self.departing & presence.exiting  # they leave, and their hosts stop
        self.hurried = self.exiting & presence.urgent  # and their time is short

    def moves(self) -> Stepwise[Moves]:
        """The region's new moves. Each ``yield`` is a pause in which requests are served."""
        record = self.record
        new_moves = dict[int, Owners]()
        planned = self._most_pressing((yield from self._usual()) | (yield from self._detours()))
        yield
        for partition, (owners, move) in enumerate(zip(record.owners, record.moves, strict=True)):
            if move is not None and move.phase is MovePhase.JOINT:
                continue  # Its next owners already count in quorums, so the move is not replaced.
            before = owners if move is None else move.next_owners
            following = planned.get(partition, before)
            # A partition that has to shrink does so in place of its planned move.
            following = self._shrunk(partition, following) or self._way_back(owners, following)
            if self._loses_quorum(owners, following):
                following = owners
            if set(following) != set(before):
                new_moves[partition] = following
        return new_moves

    def _usual(self) -> Stepwise[Moves]:
        """The planner's moves, as far as their new owners are available."""
        record = self.record
        working = self.presence.up - self.presence.full
        # Tell the planner that the exiting members are lost, so that their copies do not count.
        planned = yield from plan_region(
            record, working, dict.fromkeys(self.exiting, PlannedState.LOST)
        )
        return {
            partition: following
            for partition, following in planned.items()
            if self.available.issuperset(set(following) - set(record.owners[partition]))
        }

    def _detours(self) -> Stepwise[Moves]:
        """Plan moves that avoid the members which cannot take partitions now. Only a partition that
        lacks a copy or loses an owner gets such a move."""
        record = self.record
        takers = self.available - self.presence.crowded
        avoided = {m.node_id for m in record.members} - takers - self.departing
        if not avoided or not any(map(self._needs_move, set(record.owners))):
            return {}
        # Plan again as if the stuck moves had not begun, and the avoided members were leaving.
        moves = [None if self._is_stuck(p) else move for p, move in enumerate(record.moves)]
        states = dict.fromkeys(avoided, PlannedState.LEAVING)
        states |= dict.fromkeys(self.departing, PlannedState.LOST)
        planned = yield from plan_region(record._replace(moves=tuple(moves)), takers, states)
        crowded = self.available - takers
        # If an avoided member may soon be usable, a partition gives up no needed copy for a detour.
        is_patient = not avoided.isdisjoint(self.presence.awaited | self.presence.full | crowded)
        detours = {}
        for partition, chosen in planned.items():
            owners = record.owners[partition]
            # An owner that is away keeps its place, if the others are a quorum without it.
            away = [owner for owner in owners if owner in avoided and owner not in chosen]
            following = (*chosen, *away)[: self.placed_n]
            if not _has_quorum(following, self.presence.up):
                following = tuple([owner for owner in chosen if owner not in avoided])
            loses_owner = not self.departing.isdisjoint(owners)
            is_enough = len(following) >= min(len(owners), self.safe_n) or not is_patient
            helps = self._gains(owners, following) or (loses_owner and is_enough)
            if helps and self._has_sources(owners):
                detours[partition] = following
        return detours

    def _gains(self, owners: Owners, following: Owners) -> bool:
        """Whether the move adds copies, without an extra copy that makes the quorum depend on one
        zone."""
        members = self.record.members
        is_extra = len(following) > self.safe_n
        # ``fatal_zone`` names a zone without which these owners have no majority, if there is one.
        is_riskier = is_extra and fatal_zone(members, following) and not fatal_zone(members, owners)
        return len(following) > len(owners) and not is_riskier

    def _most_pressing(self, planned: dict[int, Owners]) -> dict[int, Owners]:
        """Leave out the moves that would take bandwidth from a hand-over. A hand-over is under way
        while an exiting member is up, and still owns partitions. If that member's time is short,
        only the partitions of exiting members move. Otherwise, only those partitions move that lose
        an owner, or have fewer than ``safe_n`` owners."""
        owners = self.record.owners
        handing_over = (self.exiting & self.presence.up) & set[NodeId]().union(*owners)
        if handing_over & self.hurried:
            return {p: it for p, it in planned.items() if handing_over.intersection(owners[p])}
        if handing_over:
            return {p: it for p, it in planned.items() if self._is_unsafe(owners[p])}
        return planned

    def _shrunk(self, partition: int, following: Owners) -> Owners:
        """If a partition has to shrink, the owners that it gets in place of the planned ones; () if
        it can keep to the plan."""
        owners = self.record.owners[partition]
        if not self._has_sources(owners) or self.presence.awaited.intersection(owners):
            return ()
        kept = tuple([owner for owner in owners if owner in self.heirs])
        if self.hurried.intersection(owners):
            takers = [owner for owner in following if owner in self.heirs]
            if self.record.moves[partition] is None:  # a move under way has booked its room
                takers.sort(key=self.presence.crowded.__contains__)  # the crowded ones last
            return kept or tuple(takers[:1])
        # What remains is a partition of two owners, of which only one is available.
        if len(owners) != 2 or len(kept) != 1:
            return ()
        (other,) = set(owners) - set(kept)
        is_pair = len(self.residents) == 2
        if other in self.presence.pausing and (is_pair or self.record.n > 2):
            # The other owner steps aside. If a third owner is coming, wait for it while there is
            # time.
            return kept if len(following) < 3 or other in self.presence.urgent else ()
        could_have_three = min(self.record.n, len(self.residents)) > 2
        return kept if other not in self.present and could_have_three else ()

    def _way_back(self, owners: Owners, following: Owners) -> Owners:
        """The planned next owners. In a ring of two members, a partition that is left with one
        owner also gets the member that steps aside as a next owner, so that it moves back later."""
        pausing = (self.presence.pausing & self.presence.up) - self.departing - set(owners)
        is_alone = len(owners) == 1 and self.record.n > 1 and following == owners
        if is_alone and len(self.residents) == 2:
            return (*owners, *pausing.intersection(self.residents))
        return following

    def _needs_move(self, owners: Owners) -> bool:
        return len(owners) < self.placed_n or not self.departing.isdisjoint(owners)

    def _is_unsafe(self, owners: Owners) -> bool:
        return len(owners) < self.safe_n or not self.departing.isdisjoint(owners)

    def _is_stuck(self, partition: int) -> bool:
        """Whether its copying move waits for a member that is absent, full, or about to stop."""
        move = self.record.moves[partition]
        owners = self.record.owners[partition]
        if move is None or move.phase is MovePhase.JOINT or not self._needs_move(owners):
            return False
        missing = set(move.next_owners) - set(owners) - self.available - self.presence.awaited
        return bool(missing) or not _has_quorum(move.next_owners, self.present)

    def _loses_quorum(self, owners: Owners, following: Owners) -> bool:
        """Whether a partition that serves would shrink to owners that have no quorum."""
        shrinks = len(following) < len(owners)
        shrinks_while_serving = shrinks and _has_quorum(owners, self.present)
        return shrinks_while_serving and not _has_quorum(following, self.present)

    def _has_sources(self, owners: Owners) -> bool:
        """Whether the owners that are up have every acknowledged write among them. Half of
        the owners are enough, because each majority includes one of them."""
        return 2 * len(self.presence.up.intersection(owners)) >= len(owners)


def _has_quorum(owners: Owners, among: Set[NodeId]) -> bool:
    return 2 * sum(owner in among for owner in owners) > len(owners)

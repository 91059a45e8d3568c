"""Topology changes: the leader decides what the next ring record contains, and proposes it.

When members come or go, partitions need other owners. The *ring record* lists the members and each
partition's owners. A record cannot simply name the new owners: they have no data yet, and a quorum
of them need not overlap a quorum of the old owners. So a partition moves from its owners to its
*next owners* in three phases, as in Raft's joint consensus::

    copying   the next owners copy in the background, and report when they have *caught up*
    joint     requests need a quorum of both; the next owners compare again, and are *complete*
    settled   the next owners are the owners

Records are numbered by their *epoch*. A partition's *version* is an epoch too, and rises whenever
its quorums count other owners.

A few members, the *voters*, choose each record. The leader is the first voter that is up. At each
``tick``, the leader builds the next record from *steps*, which are functions from one record to the
next. Some steps were asked for (``Wanted``), such as a join, and ``_next_record`` finds the others.
``Ballots`` then has the voters choose the record by Paxos.

The record gives each member a state. ``UP`` means that the member stays in the ring, and not that
it is reachable. ``LEAVING`` means that it hands its partitions over, and ``LOST`` that the ring has
given it up. A member *in memory* has no data directory. In a ring of two, a member that stops
*steps aside*: the other one is the only owner until it returns.

Rules:
    - One record carries all changes that are due. So the number of records hardly grows with the
      number of members that join at once.
    - A copying partition becomes joint when all of its new owners have caught up, and enough next
      owners are up to serve it. (A *new* owner is a next owner that is no owner yet.) The partition
      settles when all new owners are complete, and the complete next owners form a write quorum. So
      each acknowledged write keeps its number of copies. Lost owners do not count.
    - A move that reduces the number of owners is aborted if one of the next owners is lost, and is
      planned again.
    - A joint partition returns to copying while a new owner is unreachable, because requests would
      wait for that owner. The new owner keeps what it has copied.
    - A move is aborted if a new owner has stopped copying for lack of room. That owner can then
      delete the rows that it has copied.
    - Partitions that are ready for their next phase wait for each other, so that one record
      advances them all. But they do not wait for a move that is *blocked* by a member that is down.
    - A move to a newcomer that owns nothing is aborted if the newcomer is silent for a while. But
      the move back to a member that has stepped aside stays planned.
    - The leader is *hurried*, and hardly waits to batch changes, in two cases. The first is a
      member that is stopping, because its platform will soon kill it. The second is a partition
      with two owners of which one is down, because requests wait until the other is made the only
      owner.
    - A member in memory that is silent for a while is lost: it cannot return with its data. A
      member with a data directory stays a member until it is removed, on request or by
      ``removals``.
    - But a silent member in memory may still be running behind a network cut. So it is not given up
      if a partition would have too few owners left to copy from.
    - A member in memory whose process is known to have ended is lost in any case. If a partition
      has lost too many such owners, it goes on with its remaining owners, because the lost data
      cannot return.
    - A member with a full disk cannot store a record or a copy. So moves treat it as unreachable,
      and another member votes in its place if there is one.
    - A region begins to own data once ``n`` of its members are there. Moves need a write quorum of
      the next owners in each region, so no move ends while a region is cut off. A silent member of
      such a region is not given up.
    - A change is not refused while an earlier proposal may still be chosen, because that proposal
      may contain the change. The next record settles the question.
    - A voter that is down for a minute is replaced by another member. No data moves for that.
      Whenever the voters change, they are chosen among the members that are up, and preferably
      among those that are not about to restart.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Set
from enum import Enum
from functools import cache, partial
from typing import Final

from dynamokv import limits
from dynamokv.protocol.base.effects import Effect, Origin, answer
from dynamokv.protocol.base.peers import Peers
from dynamokv.protocol.membership.agreeing.ballots import Ballots
from dynamokv.protocol.membership.agreeing.move_plans import MovePlans
from dynamokv.protocol.membership.agreeing.rooms import Rooms
from dynamokv.protocol.membership.failure_detector.reachability import Reachability
from dynamokv.protocol.membership.leaving import lost_owners
from dynamokv.protocol.membership.leaving.attendance import Attendance
from dynamokv.protocol.membership.leaving.departures import Departures
from dynamokv.protocol.membership.leaving.hint_reports import HintReports
from dynamokv.protocol.membership.leaving.removals import Removals
from dynamokv.protocol.node_state import NodeState
from dynamokv.ring.record import (
    MemberState,
    MovePhase,
    RingRecord,
    Step,
    choose_voters,
    ids_in_state,
)
from dynamokv.ring.record_codec import encode
from dynamokv.ring.record_plan import due_regions, eligible_voters, stepped_aside
from dynamokv.ring.regions import Owners, is_cut_off
from dynamokv.ring.replanning import Presence
from dynamokv.types import Consistency, NodeId, replicas_needed
from dynamokv.util.classes import NamedTuple
from dynamokv.wire import codec
from dynamokv.wire.messages import CopyReport, JoinAnswer, JoinReason, TopologyReply

QUORUM: Final = Consistency.QUORUM

JOINT_SHARE: Final = 4
"""At most a quarter of the partitions is joint at a time, because their requests need more
replicas."""

JOINT_MIN: Final = 64
"""The number of partitions that may be joint at a time, even if that exceeds the share above."""

READY_SHARE: Final = 8
"""Partitions become joint in batches: when an eighth of all partitions has caught up, or when all
moving partitions have. Batches save records, and each record briefly delays the requests of every
member and client.
"""

READY_SECONDS: Final = 10.0
"""Partitions that are ready for their next phase wait this long for the others."""

RECORD_SECONDS: Final = 0.01
"""The pause between two records is this time multiplied by the number of members, but at most a
second. It grows with the ring because every member has to store every record.
"""

TAKEOVER_SECONDS: Final = 2.0
"""Before a voter takes over as the leader, it waits this long for each voter that precedes it in
the list. So two voters seldom propose at once.
"""

HURRIED_SECONDS: Final = 0.25
"""While the leader is hurried, this takes the place of ``READY_SECONDS`` and
``TAKEOVER_SECONDS``.
"""


class Wanted(NamedTuple):
    """A change that was asked for.

    Attributes:
        steps: the functions that make the change, or raise ``ValueError`` to refuse it.
        done: returns whether a record contains the change.
        origin: who gets the answer, if anyone does.
        refusal: the reason with which it is refused if the present record does not allow it.
    """

    steps: tuple[Step, ...]
    done: Callable[[RingRecord], bool]
    origin: Origin | None
    refusal: JoinReason = JoinReason.REFUSED


class NextPhase(Enum):
    """What comes next for a partition that moves."""

    ABORTED = "aborted"
    COPYING = "copying"
    BLOCKED = "blocked"
    """It stays in the phase copying until a member is back."""
    JOINT = "joint"
    POSTPONED = "postponed"
    """It returns from joint to copying, because a next owner is silent."""
    INCOMPLETE = "incomplete"
    """It stays joint until more copies are complete."""
    SETTLED = "settled"


class Moving(NamedTuple):
    """The next owners of a partition.

    Attributes:
        new: the next owners that do not own the partition yet.
        following: all next owners, new or not, except the lost ones.
        quorums: for each region, its part of ``following``, and how many of these are needed for
            a write quorum.
    """

    new: set[NodeId]
    following: set[NodeId]
    quorums: list[tuple[set[NodeId], int]]

    def are_enough(self, members: Set[bytes]) -> bool:
        """Whether these members include a write quorum of the next owners in each region."""
        return all(len(owners & members) >= needed for owners, needed in self.quorums)


class Changes:
    """One node's part in changing the ring record. Every member has this object, but only the first
    voter that is up proposes.

    Attributes:
        wanted: the changes that were asked for, usually by the id of the member that each is about.
        when_idle: functions that other mechanisms add. If no other change is due, each is called
            with the present record, and may return a next one.
        is_in_round: returns whether a record is halfway through a regrouping, which gathers the
            partitions into fewer sets of owners. The usual plan is skipped then, because it would
            move the partitions back to even out the loads. ``Regrouping`` sets this function.
        due: when ``tick`` has something to do, in the clock's monotonic seconds.
        attendance: who is up, and who has said that it stops.
        departures, removals: which members in memory have ended, and which members with a data
            directory have been away too long.
        hint_reports: which leaving members still hold hints.
        rooms: how much each member stores, and may store.
    """

    def __init__(self, state: NodeState, ballots: Ballots, reach: Reachability) -> None:
        self.state = state
        self.ballots = ballots
        self.attendance = Attendance(state.ring, state.peers, state.clock)
        self.departures = Departures(state.ring, state.peers, state.clock)
        self.hint_reports = HintReports(state, self.wake)
        self.removals = Removals(state, reach, self.hint_reports)
        self.rooms = Rooms(state, self.wake)
        self.wanted: dict[bytes, Wanted] = {}
        self.when_idle: list[Callable[[RingRecord], RingRecord | None]] = []
        self.is_in_round: Callable[[RingRecord], bool] = lambda _: False
        self.due = math.inf
        # By partition and next owner, the epoch that its last report names. A report of "caught up"
        # names the epoch at which the move began. A report of "complete" names the partition's
        # version.
        self._reports: dict[int, dict[bytes, int]] = {}
        # Since when this node is the first voter that is up: inf while it is not, and -inf once it
        # leads.
        self._first_since = math.inf
        # Who is up, and who has announced a stop: a permanent one (``exiting``), or a restart
        # (``pausing``).
        self._presence = self.attendance.presence()
        self._is_hurried = False
        self._proposed_in = 0  # the epoch in which it last proposed
        self._next_at = 0.0  # the earliest time for the next proposal
        self._phase_at = 0.0  # when moves were last allowed to enter their next phase
        self._silent: dict[NodeId, float] = {}  # since when each member is down or has a full disk
        self._plans = MovePlans()

    def want(self, node_id: bytes, wanted: Wanted) -> None:
        self.wanted[node_id] = wanted
        self.wake()

    def on_peer_down(self, peer: NodeId) -> None:
        self.attendance.on_peer_down(peer)
        self.wake()

    def wake(self) -> None:
        """Have the next ``tick`` check whether a new record is needed."""
        self.due = min(self.due, self.state.clock.monotonic())

    def on_report(self, peer: bytes, message: CopyReport) -> list[Effect]:
        """A next owner has caught up, or is complete, in these partitions."""
        # ``marks`` has an epoch for each partition, which is explained at ``_reports``.
        for partition, epoch in zip(message.partitions, message.marks, strict=True):
            self._reports.setdefault(partition, {})[peer] = epoch
        self.wake()
        return []

    def on_topology_changed(self, changed: frozenset[int]) -> None:
        """Drop the reports about the ``changed`` partitions, which now have new versions."""
        for partition in changed:
            self._reports.pop(partition, None)
        self.attendance.on_topology_changed(changed)
        self.due = self.state.clock.monotonic()

    def answer_granted(self) -> list[Effect]:
        """Answer the requests whose change is in the present topology, and forget these changes."""
        topology = self.state.ring.record
        effects = list[Effect]()
        for node_id, wanted in list(self.wanted.items()):
            if wanted.done(topology):
                del self.wanted[node_id]
                if wanted.origin is not None:
                    reply = TopologyReply(wanted.origin.id, encode(topology))
                    effects += self.tell(wanted.origin, reply)
        return effects

    def tell(self, origin: Origin, message: TopologyReply | JoinAnswer) -> list[Effect]:
        """Answer a request, which this node may have made itself."""
        if origin.peer != self.state.node_id:
            return [answer(origin, message)]
        # Nothing is sent to this node itself: the mechanism that has asked gets the answer at once.
        return self.state.calls.on_answer(origin.peer, message) or []

    def tick(self, now: float) -> list[Effect]:
        """Propose the next record, if this node leads and something has to change."""
        if now < self.due:
            return []
        if self._plans.under_way:
            next(self._plans.under_way)  # a large plan is computed in slices, one for each tick
            return []
        self.due = self.state.deadlines.next_upkeep(now)
        state = self.state
        topology = state.ring.topology
        # The ballots are busy while an earlier proposal is being voted on, or backs off.
        if topology is None or not self._claim_lead(topology, now) or self.ballots.is_busy:
            return []
        if state.ring.stored_epoch < topology.epoch:
            # This record is not on the disk yet. Its only durable copy may be the vote for it,
            # which a vote for the next record would overwrite.
            return []
        if now < self._next_at:
            self.due = min(self.due, self._next_at)
            return []
        working = self._working
        down = [m.node_id for m in topology.members if m.node_id not in working]
        self._silent = {node_id: self._silent.get(node_id, now) for node_id in down}
        effects, record = self._next_record(topology, now)
        if record is None:
            return effects
        self._next_at = now + min(1.0, RECORD_SECONDS * len(topology.members))
        self._proposed_in = topology.epoch
        state.counters["topology_changes"] += 1
        return effects + self.ballots.propose(codec.encode(encode(record)))

    def _claim_lead(self, topology: RingRecord, now: float) -> bool:
        """Take or give up the lead, and return whether this node proposes. Before it takes over, it
        gives the voters that precede it some time to come back.
        """
        if self.state.leader() != self.state.node_id:
            # Whoever asked for a change will repeat the request to the member that leads.
            self.wanted.clear()
            self._first_since = math.inf
            return False
        self._presence = self.attendance.presence()
        self._is_hurried = _is_hurried(topology, self._presence)
        if self._is_hurried:
            self.due = now + HURRIED_SECONDS
        self._first_since = min(self._first_since, now)
        pause = HURRIED_SECONDS if self._is_hurried else TAKEOVER_SECONDS
        # The later this node is among the voters, the longer it waits before it takes over.
        leads_at = self._first_since + pause * topology.voters.index(self.state.node_id)
        if now < leads_at:
            self.due = min(self.due, leads_at)
            return False
        self._first_since = -math.inf
        return True

    @property
    def _working(self) -> set[NodeId]:
        """The members that are up, and whose disks take writes."""
        return self.state.peers.up - self.state.peers.full

    def _is_silent(self, node_id: NodeId, seconds: float, now: float) -> bool:
        return now - self._silent.get(node_id, now) >= seconds

    # --- the next record --------------------------------------------------------------------------

    def _next_record(
        self, topology: RingRecord, now: float
    ) -> tuple[list[Effect], RingRecord | None]:
        """Return the answers to requests that are granted or refused by now, and the record with
        all changes that are due (``None`` if no change is due).
        """
        # A request is repeated until its sender has the record with the change.
        effects = self.answer_granted()
        steps: list[Step] = []
        after = topology
        for node_id, wanted in list(self.wanted.items()):
            changed = after
            try:
                for step in wanted.steps:
                    changed = step(changed)
            except ValueError as error:
                # An earlier proposal that may still be chosen could contain this change. A refusal
                # would then be false, so have a record chosen first.
                if self._has_open_proposal(topology):
                    steps.append(RingRecord.batched)  # a record that changes nothing will do
                    after = after.batched()
                    continue
                del self.wanted[node_id]
                if wanted.origin is not None:
                    refusal = JoinAnswer(wanted.origin.id, wanted.refusal, str(error))
                    effects += self.tell(wanted.origin, refusal)
            else:
                after = changed
                steps += wanted.steps
        # Each finder is a generator that yields the steps which it finds due. It gets the record
        # with all steps so far (``after``), the present record, and the time.
        finders = (
            self._ended_or_silent,
            self._overdue,
            _with_too_few_owners,
            self._phases,
            self._regions,
            self._plan,
            self._gone,
            self._voters,
        )
        phase_at = self._phase_at
        for find in finders:
            for step in find(after, topology, now):
                after = step(after)
                steps.append(step)
        if self._plans.under_way:
            # Propose nothing yet. These steps are found again when the plan is ready.
            self.due = now
            self._phase_at = phase_at
            return effects, None
        if steps:
            return effects, topology.batched(*steps)
        # Nothing is due, so propose the first record that a function in ``when_idle`` returns.
        return effects, next(filter(None, (find(topology) for find in self.when_idle)), None)

    def _has_open_proposal(self, topology: RingRecord) -> bool:
        """Whether this voter has proposed or accepted a next record, which may still be chosen."""
        votes = self.ballots.acceptor.state
        return self._proposed_in == topology.epoch or (
            votes.epoch == topology.epoch and bool(votes.value)
        )

    def _ended_or_silent(self, after: RingRecord, _: RingRecord, now: float) -> Iterable[Step]:
        """Give up the members in memory whose processes have ended. If there are none, give up the
        members in memory that have been silent for a while.
        """
        living = [it for it in after.members if it.state is not MemberState.LOST]
        up = self.state.peers.up
        down = [m.node_id for m in living if not m.durable and m.node_id not in up]
        ended = self.departures.confirmed()  # their processes are known to have exited
        silent = [member for member in down if self._is_silent(member, limits.REMOVE_SECONDS, now)]
        lost = [member for member in down if member in ended]
        if silent and not lost:
            # If at least half of a region is out of reach, its silent members may only be cut off,
            # so they stay. Of the other silent members, ``expendable`` returns those whose
            # partitions would have enough owners left.
            reached = [it for it in silent if not is_cut_off(after, after.region_of[it], up)]
            lost = lost_owners.expendable(after, reached)
        staying = ids_in_state(after.members, MemberState.UP).difference(lost)
        if not lost or not staying:
            return
        yield voting_without(self.state.peers, after, lost)
        for node_id in lost:
            yield partial(RingRecord.marked, node_id=node_id, state=MemberState.LOST)

    def _overdue(self, after: RingRecord, _: RingRecord, now: float) -> Iterable[Step]:
        """Remove a member that has been away for ``remove_after``, and can be spared."""
        if (node_id := self.removals.due(after, now)) is not None:
            yield voting_without(self.state.peers, after, [node_id])
            yield lambda record: lost_owners.removed(record, node_id)

    def _phases(self, after: RingRecord, topology: RingRecord, now: float) -> Iterable[Step]:
        """The steps that advance, postpone or abort moves. Partitions that are ready for their next
        phase wait for each other for a while, so that a single record advances them all.
        """
        may_wait = now - self._phase_at < (HURRIED_SECONDS if self._is_hurried else READY_SECONDS)
        by_phase = self._next_phases(after, topology, now, may_wait=may_wait)
        if aborted := by_phase[NextPhase.ABORTED]:
            yield lambda record: record.aborted(aborted)
        if postponed := by_phase[NextPhase.POSTPONED]:
            yield lambda record: record.postponed(postponed)
        joint = by_phase[NextPhase.JOINT]
        settled = by_phase[NextPhase.SETTLED]
        incomplete = len(by_phase[NextPhase.INCOMPLETE])
        copying = len(joint) + len(by_phase[NextPhase.COPYING])
        # Enough have caught up to be worth a record.
        enough = len(joint) >= min(copying, topology.partitions / READY_SHARE) or not may_wait
        # The next batch also waits until the partitions that are joint already can settle.
        is_batch_ready = (enough or settled) and not incomplete
        if is_batch_ready or not may_wait:
            # Limit how many are joint at a time. The ``incomplete`` ones stay joint.
            if not self._is_hurried:
                limit = max(JOINT_MIN, topology.partitions // JOINT_SHARE)
                joint = joint[: max(0, limit - incomplete)]
            if joint and enough:
                yield lambda record: record.joint(joint)
            if settled:
                yield lambda record: record.settled(settled)
            self._phase_at = now

    def _next_phases(
        self, after: RingRecord, topology: RingRecord, now: float, *, may_wait: bool
    ) -> dict[NextPhase, list[int]]:
        """The partitions that move, by what comes next for them."""
        possible = self._possible_owners(after, topology, now)
        # While ``may_wait``, a move settles only when all its working next owners are complete, and
        # not just a quorum of them. So each write keeps its number of copies.
        staying = self.state.member_ids_up() - self.state.peers.full if may_wait else set()
        moving_of = cache(partial(_moving, topology))  # many partitions have the same owners
        by_phase = {phase: list[int]() for phase in NextPhase}
        for partition, move in enumerate(topology.moves):
            version = topology.versions[partition]
            # A recovery or a change of n in the same record may have ended the move.
            if move is None or not after.moves[partition] or after.versions[partition] != version:
                continue
            moving = moving_of(topology.owners[partition], move.next_owners)
            can_go_on = moving.new <= possible and not self.rooms.is_stopped(partition, moving.new)
            if not can_go_on or lost_owners.shrinks_to_lost(after, partition):
                phase = NextPhase.ABORTED
            elif move.phase is MovePhase.COPYING:
                phase = self._after_copying(moving, partition, move.began)
            else:
                complete = self._reported(partition, version)
                phase = self._after_joint(moving, complete, staying, now)
            by_phase[phase].append(partition)
        return by_phase

    def _possible_owners(self, after: RingRecord, topology: RingRecord, now: float) -> set[NodeId]:
        """Members that may get partitions. A member that owns nothing is left out if it has been
        silent for long.
        """
        # A member that has stepped aside counts as an owner, so that the moves back to it stay
        # planned.
        owning = stepped_aside(topology).union(*topology.owners)
        staying = ids_in_state(after.members, MemberState.UP)
        silent = {it for it in staying - owning if self._is_silent(it, limits.REMOVE_SECONDS, now)}
        return staying - silent

    def _after_copying(self, moving: Moving, partition: int, began: int) -> NextPhase:
        """The next phase of a copying partition. It becomes joint if all new owners have caught up,
        and enough next owners are up to serve it.
        """
        up = self._working
        takers = up - self._presence.exiting - self._presence.pausing
        if not (moving.new <= takers and moving.are_enough(up)):
            return NextPhase.BLOCKED
        if self._reported(partition, began) >= moving.new:
            return NextPhase.JOINT
        return NextPhase.COPYING

    def _after_joint(
        self, moving: Moving, complete: set[bytes], staying: set[NodeId], now: float
    ) -> NextPhase:
        """The next phase of a joint partition. It settles if the copies of enough next owners are
        complete. It returns to copying if requests would wait for a silent next owner.

        ``complete`` has the members that have reported a complete copy. The move waits for each
        next owner in ``staying``, even if a quorum is complete without it.
        """
        new, following, _ = moving
        if complete >= new | (staying & following) and moving.are_enough(complete):
            return NextPhase.SETTLED
        silent = {n for n in following if self._is_silent(n, limits.JOINT_SECONDS, now)}
        if new & silent or not moving.are_enough(following - silent):
            return NextPhase.POSTPONED
        return NextPhase.INCOMPLETE

    def _reported(self, partition: int, epoch: int) -> set[bytes]:
        """The next owners whose last report names this epoch."""
        reports = self._reports.get(partition, {})
        return {node for node, reported in reports.items() if reported == epoch}

    def _regions(self, after: RingRecord, topology: RingRecord, _: float) -> Iterable[Step]:
        """Let the regions that now have enough members begin to own data. Members that join in this
        very record count, although there is no connection to them yet.
        """
        new = after.region_of.keys() - topology.region_of.keys()
        for name in due_regions(after, self._working | new):
            yield partial(RingRecord.with_region, name=name)

    def _plan(self, after: RingRecord, topology: RingRecord, now: float) -> Iterable[Step]:
        """Begin moves that bring each member closer to its share of the partitions, as far as the
        members have room.
        """
        if self.is_in_round(after):
            return
        # A newcomer has just asked for its place, though there is no link to it yet.
        new = after.region_of.keys() - topology.region_of.keys()
        presence = self._presence._replace(up=self._presence.up | new)
        next_owners = self._plans.due(after, presence, self.rooms.known, now)
        # The plan replaces a move that is under way. If the plan names the present owners, the move
        # just ends.
        if replaced := [partition for partition in next_owners if after.moves[partition]]:
            yield lambda record: record.aborted(replaced)
        if begun := {p: owners for p, owners in next_owners.items() if owners != after.owners[p]}:
            yield lambda record: record.begun(begun)

    def _gone(self, after: RingRecord, topology: RingRecord, _: float) -> Iterable[Step]:
        """Remove the members that leave or are lost, once they own nothing.

        A member is not removed by the same record that marks it as leaving: that record tells it
        that it was not removed against its will. A leaving member also stays, without a vote, until
        it has handed its hints on.
        """
        just_leaving = ids_in_state(after.members, MemberState.LEAVING)
        just_leaving -= ids_in_state(topology.members, MemberState.LEAVING)
        used = just_leaving.union(*after.owners)
        used.update(owner for move in after.moves if move for owner in move.next_owners)
        gone = [m for m in after.members if m.state is not MemberState.UP and m.node_id not in used]
        leaving = {member.node_id for member in gone}
        if leaving.intersection(after.voters):
            if not self.state.peers.up.intersection(eligible_voters(after)) - leaving:
                # The leaving voters stay until a member that can replace them is up, and so can
                # learn that it has become a voter.
                return
            yield voting_without(self.state.peers, after, leaving)
        for member in gone:
            if member.state is MemberState.LOST or not self.hint_reports.is_awaited(member.node_id):
                yield partial(RingRecord.without_member, node_id=member.node_id)

    def _voters(self, after: RingRecord, _: RingRecord, now: float) -> Iterable[Step]:
        """Replace a voter that has been down for long, has a full disk, or is about to stop. Add
        voters if the ring could have more."""
        up = self.state.peers.up
        kept = {it for it in after.voters if not self._is_silent(it, limits.VOTER_SECONDS, now)}
        able = {it for it in eligible_voters(after) if it in up or it in kept}
        # If the voters change anyway, choose only members that are up.
        if able & up and choose_voters(after, able) != after.voters:
            able &= up
        # Leave out the members that have a full disk or are about to restart, unless the ring would
        # then have fewer voters.
        for unfit in (self.state.peers.full, self._presence.pausing):
            sound = able - unfit
            if sound and len(choose_voters(after, sound)) == len(choose_voters(after, able)):
                able = sound
        if able and choose_voters(after, able) != after.voters:
            yield lambda record: record.with_voters(able)


def _moving(record: RingRecord, owners: Owners, next_owners: Owners) -> Moving:
    lost = lost_owners.lost_members(record)
    # For each region: the next owners that are not lost, and how many of them are needed.
    quorums = [
        (set(part) - lost, min(len(set(part) - lost), replicas_needed(QUORUM, len(part))))
        for part in record.by_region(next_owners).values()
    ]
    return Moving(set(next_owners) - set(owners), set(next_owners) - lost, quorums)


def _is_hurried(record: RingRecord, presence: Presence) -> bool:
    """Whether a member is about to stop, or a partition has two owners of which one is down."""
    if presence.up & (presence.exiting | presence.pausing):
        return True
    # Two owners need each other for a quorum. So if one is down, requests wait until the other is
    # made the only owner. But that is never done if ``n`` or the number of members is at most two.
    if min(record.n, len(record.members)) <= 2 or len(presence.up) == len(record.members):
        return False
    return any(
        len(owners) == 2 and not presence.up.issuperset(owners) for owners in set(record.owners)
    )


def _with_too_few_owners(after: RingRecord, _: RingRecord, __: float) -> Iterable[Step]:
    """Let a partition go on with its remaining owners, if it has too few to copy from and the lost
    owners were in memory.
    """
    lost = lost_owners.lost_members(after)
    in_memory = {m.node_id for m in after.members if m.node_id in lost and not m.durable}
    if in_memory and (partitions := lost_owners.partitions_at_risk(after, without=in_memory)):
        yield lambda record: lost_owners.with_what_is_left(record, partitions)


def voting_without(peers: Peers, record: RingRecord, gone: Iterable[NodeId]) -> Step:
    """The step that chooses voters without the members in ``gone``. It prefers members that are up
    and can write.
    """
    able = set(eligible_voters(record)).difference(gone)
    reached = (able & peers.up) or able
    working = (reached - peers.full) or reached
    return lambda record: record.with_voters(working)

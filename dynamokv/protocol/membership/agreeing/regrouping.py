"""Regrouping: decides when the ring gathers its partitions into few sets of owners (*copysets*).

With few sets, more keys share a request, and members that fail together seldom own the same key.
The planner says which partitions move. The leader begins them in *rounds*, as ordinary moves at the
pace of background work: ``Changes`` calls ``_next_record`` when it has nothing else to propose.

Rules:
    - A round begins only if no other change is due, and nothing moves. So at most one round is in
      the way of a repair.
    - The ring has to be *stable*: for ``STABLE_SECONDS`` its members were the same, and none was
      down, stopping, full or in doubt. Otherwise each step of a deploy would move data in vain.
      Every member keeps that time, so that a new leader can go on.
    - An operator's request ends the wait, but only while all members are in order.
    - A ring from before 0.7 regroups only after its first request, so an upgrade alone moves no
      data. Until then it is below the level ``Feature.REGROUPING``, or has ``regrouping_held``. The
      level keeps out earlier releases, whose planners would scatter the sets again.
    - The record does not say why a partition moves. So the leader names its round to the other
      members, which use that only for their status.

Source: Copysets (Cidon et al., USENIX ATC 2013).
"""

from __future__ import annotations

from dataclasses import replace
from math import inf
from typing import Final

from dynamokv.protocol.base.effects import Effect, Report, Send
from dynamokv.protocol.base.mechanism import Mechanism
from dynamokv.protocol.membership.agreeing.changes import Changes
from dynamokv.protocol.membership.failure_detector.reachability import Reachability
from dynamokv.protocol.node_state import NodeState
from dynamokv.ring.record import MemberState, RingMember, RingRecord
from dynamokv.ring.record_plan import Moves, plan_moves
from dynamokv.types import NodeId
from dynamokv.wire.messages import RegroupingRound, WantRegrouping
from dynamokv.wire.messages.features import Feature

STABLE_SECONDS: Final = 600.0
"""Longer than the usual pause between two steps of a rolling deploy, or of an autoscaler."""


def regroups_by_itself(record: RingRecord) -> bool:
    return record.level >= Feature.REGROUPING and not record.regrouping_held


class Regrouping(Mechanism):
    """One member's part in regrouping."""

    def __init__(self, state: NodeState, changes: Changes, reach: Reachability) -> None:
        self._state, self._changes, self._vitals = state, changes, reach.vitals
        self._members: tuple[RingMember, ...] = ()
        self._stable_at = inf  # when the ring will have been stable for long enough
        self._is_wanted = False  # an operator has asked for it
        self._round = 0  # the epoch of the record that has begun the latest round
        # The next round for the present record, once it is known.
        self._planned: Moves | None = None
        self.handlers = {WantRegrouping: self._on_want, RegroupingRound: self._on_round}
        changes.when_idle.append(self._next_record)

    @property
    def is_running(self) -> bool:
        """Whether partitions are moving, and all of them for regrouping."""
        record = self._state.ring.topology
        # A move's ``began`` is the epoch of the record that started it.
        return record is not None and {it.began for it in record.moves if it} == {self._round}

    def is_done(self) -> bool:
        """Whether the ring regroups by itself, and has nothing left to move."""
        record = self._state.ring.record
        return regroups_by_itself(record) and not (any(record.moves) or self._next_moves())

    def request(self) -> list[Effect]:
        """Ask the leader to regroup now. The request may be lost, so the caller repeats it."""
        state, want = self._state, WantRegrouping()
        leader = state.leader() or state.node_id
        if leader == state.node_id:
            return self._on_want(leader, want)
        return [Send(leader, want)] if self._knows_regrouping(leader) else []

    def upkeep(self, now: float) -> list[Effect]:
        if self._state.ring.topology is None or not self._are_all_in_order():
            self._restart_wait()
        leads_round = self._round and self._state.leader() == self._state.node_id
        return self._name_round() if leads_round and self.is_running else []

    def tick(self, now: float) -> list[Effect]:
        """Tell of the round that this member has just proposed."""
        if now < self.due:
            return []
        self.due, sets = inf, self._state.ring.record.owner_sets
        text = f"regrouping: the ring has {sets} sets of owners, and moves partitions to have fewer"
        return [Report("ring", "INFO", text), *self._name_round()]

    def on_peer_down(self, peer: NodeId) -> None:
        if self._state.ring.is_member(peer):
            self._restart_wait()

    def on_topology_changed(self, changed: frozenset[int]) -> None:
        record, self._planned = self._state.ring.topology, None
        if record is not None and record.members != self._members:
            self._members = record.members
            self._restart_wait()

    def _restart_wait(self) -> None:
        self._stable_at, self._is_wanted = self._state.clock.monotonic() + STABLE_SECONDS, False

    def _are_all_in_order(self) -> bool:
        """Whether all members are up, stay, have room, and are not *in doubt* of having lost
        writes."""
        state, health = self._state, self._state.health
        if health.doubt.partitions or health.memory_full:
            return False
        presence = self._changes.attendance.presence()
        unfit = presence.full | presence.exiting | presence.pausing | state.peers.in_doubt
        fit = presence.up - unfit - {peer for peer, is_full in self._vitals.full.items() if is_full}
        return all(it.state is MemberState.UP and it.node_id in fit for it in self._members)

    def _knows_regrouping(self, member: NodeId) -> bool:
        return self._state.features.supports(member, Feature.REGROUPING)

    def _others(self) -> list[NodeId]:
        return [it for it in self._state.ring.member_ids if it != self._state.node_id]

    def _name_round(self) -> list[Effect]:
        peers = filter(self._knows_regrouping, self._others())
        return [Send(peer, RegroupingRound(self._round)) for peer in peers]

    def _on_round(self, _: bytes, message: RegroupingRound) -> list[Effect]:
        self._round = max(self._round, message.began)
        return []

    def _on_want(self, _: bytes, __: WantRegrouping) -> list[Effect]:
        self._is_wanted = True
        self._changes.wake()
        return []

    def _next_moves(self) -> Moves:
        """The next round, which is planned only once for each record."""
        if self._planned is None:
            record = self._state.ring.record
            self._planned = plan_moves(record, record.region_of.keys(), regroup=True)
        return self._planned

    def _next_record(self, record: RingRecord) -> RingRecord | None:
        """The record that begins a round, or first the one that enables regrouping; if due."""
        now, is_enabled = self._state.clock.monotonic(), regroups_by_itself(record)
        is_due = self._is_wanted or (is_enabled and now >= self._stable_at)
        if not is_due or any(record.moves) or not self._are_all_in_order():
            return None
        if record.regrouping_held:
            return replace(record, epoch=record.epoch + 1, regrouping_held=False)
        if not is_enabled:
            all_know = all(map(self._knows_regrouping, self._others()))
            # ``needing`` returns the next record, with the ring's level raised to this one.
            return record.needing(Feature.REGROUPING.value) if all_know else None
        if not (moves := self._next_moves()):
            return None
        # ``begun`` returns the next record, in which these moves start. ``tick`` announces it.
        self._round, self.due = record.epoch + 1, now
        return record.begun(moves)

"""Recovery: removes members that are permanently lost, also if they were a majority of the voters.

While a majority of the voters is left, they choose the record as usual (``VotedRecovery``); a
forced record would override one that they choose at the same moment. The request is retried at the
current leader until the topology has the change. Without a majority, recovery is forced
(``Recovery``): the remaining members continue from the newest record that any of them has, in an
epoch above all that a lost member may know.

Rules:
    - In a forced recovery, every remaining member has to answer. A silent member may know a newer
      record, and may vote for another one.
    - A record that any member has accepted may have been chosen, so it counts as the newest.
    - A partition needs N - W + 1 of its N owners. With fewer, acknowledged writes may be lost, and
      the caller has to accept that. The remaining owners then continue alone, or an empty copy if
      no owner remains. Otherwise requests and moves would wait for the lost owners forever.
    - The first member that is up forces a recovery by itself if most voters were in memory and have
      exited (``departures``): they cannot return with their votes or their data. Silence is not
      enough, because the voters may be running behind a network cut. Then the member waits, and
      logs a warning.
    - A removed member that returns finds the higher epoch, and stops.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final

from dynamokv import limits
from dynamokv.classes import NamedTuple
from dynamokv.errors import RECOVER_ADVICE
from dynamokv.protocol.effects import Effect, Origin, Report, Send
from dynamokv.protocol.membership.agreeing.changes import Changes, Wanted
from dynamokv.protocol.membership.health.alerts import why_undecidable
from dynamokv.protocol.membership.leaving.lost_owners import (
    lost_members,
    too_few,
    with_what_is_left,
    without_lost_owners,
    without_quorum,
)
from dynamokv.protocol.membership.replies import done, refused, unknown_member
from dynamokv.protocol.node_state import NodeState
from dynamokv.ring.record import RECOVERY_BITS, MemberState, RingRecord, named
from dynamokv.ring.record_codec import decode, encode
from dynamokv.ring.record_plan import voters_of
from dynamokv.types import NodeId
from dynamokv.wire import codec
from dynamokv.wire.messages import (
    Failed,
    JoinAnswer,
    ManageRequest,
    RecoverRequest,
    RecoverState,
    Refused,
)

SUPERSEDED: Final = "this recovery was superseded by another recovery call"

CHOICE_SECONDS: Final = 10.0
"""How long a call waits: a voter that has to take over does so within a few seconds."""


class _WaitingCall(NamedTuple):
    """A call that waits for the record. ``id`` is that of its requests."""

    id: int
    origin: Origin
    request: ManageRequest
    lost: frozenset[NodeId]
    until: float


class VotedRecovery:
    """The recovery of one node that waits for the voters."""

    def __init__(self, state: NodeState, changes: Changes) -> None:
        self.state = state
        self._changes = changes
        self._call: _WaitingCall | None = None

    def begin(
        self, origin: Origin, request: ManageRequest, lost: frozenset[NodeId]
    ) -> list[Effect]:
        """Give these members up."""
        effects: list[Effect] = []
        if self._call is not None:
            effects = self._end(refused(self._call.origin, SUPERSEDED))
        now = self.state.clock.monotonic()
        until = now + CHOICE_SECONDS
        self._call = _WaitingCall(self.state.new_id(), origin, request, lost, until)
        self.state.calls[self._call.id] = self._on_answer
        return effects + self.tick(now)

    def tick(self, now: float) -> list[Effect]:
        """End the call if it is done, or repeat its request."""
        call, topology, leader = self._call, self.state.topology, self.state.leader()
        if call is None or topology is None:
            return []
        if _is_done(topology, call.lost):
            return self._end([done(call.origin, {})])
        if now >= call.until:
            advice = why_undecidable(self.state) or "try again"
            text = f"the voters have not agreed on the recovery yet: {advice}"
            return self._end(refused(call.origin, text))
        if leader is None:
            return []
        if leader != self.state.node_id:
            return [Send(leader, call.request._replace(id=call.id))]
        incomplete = without_quorum(topology, call.lost)
        if incomplete and not call.request.accept_loss:
            return self._end(refused(call.origin, too_few(incomplete)))
        steps = (lambda record: _given_up(record, call.lost),)
        wanted = Wanted(steps, lambda record: _is_done(record, call.lost), Origin(leader, call.id))
        self._changes.want(b"", wanted)
        return []

    def _on_answer(self, _: bytes, message: Any) -> list[Effect]:
        call = self._call
        assert call is not None
        if isinstance(message, (Failed, Refused, JoinAnswer)):
            return self._end(refused(call.origin, message.detail))
        return self._end([done(call.origin, {})])

    def _end(self, effects: list[Effect]) -> list[Effect]:
        assert self._call is not None
        del self.state.calls[self._call.id]
        self._call = None
        return effects


def _is_done(record: RingRecord, lost: frozenset[NodeId]) -> bool:
    gone = lost_members(record)
    staying = {member.node_id for member in record.members} - gone
    return lost.isdisjoint(staying) and not without_quorum(record, gone)


def _given_up(record: RingRecord, lost: frozenset[NodeId]) -> RingRecord:
    """The next record, without these members. Partitions with too few owners belong to those that
    are left."""
    after = record.with_voters(set(voters_of(record)) - lost)
    members = [
        replace(member, state=MemberState.LOST) if member.node_id in lost else member
        for member in after.members
    ]
    after = replace(after, epoch=record.epoch, members=tuple(members))
    return with_what_is_left(after, without_quorum(after, lost_members(after)))


class _Attempt(NamedTuple):
    """A recovery in progress, for a call, or by this member itself."""

    id: int
    origin: Origin | None
    lost: frozenset[NodeId]
    accept_loss: bool
    records: dict[NodeId, RingRecord]
    until: float


class Recovery:
    """The recoveries of one node.

    Attributes:
        due: when ``tick`` has something to do, in the clock's monotonic seconds.
    """

    def __init__(
        self, state: NodeState, changes: Changes, adopt: Callable[[list[Any]], list[Effect]]
    ) -> None:
        self.state = state
        self.due = 0.0
        self._ballots = changes.ballots
        self._adopt = adopt
        self._departures = changes.departures
        self._voted = VotedRecovery(state, changes)
        self._attempt: _Attempt | None = None
        self._majority_at = state.clock.monotonic()
        self._warned = False

    def begin(self, origin: Origin, request: ManageRequest) -> list[Effect]:
        """The application gives these members up, by address or by the start of their ids."""
        state, topology = self.state, self.state.topology
        assert topology is not None
        found = lost_members(topology)
        taken_over = {member.address for member in topology.members if member.node_id in found}
        for name in request.members:
            member = named(topology, name, lost=True)
            if member is None:
                return unknown_member(origin, name)
            if member.node_id in state.up - state.displaced:
                if member.address in taken_over:
                    continue  # the lost member is meant, and not its successor at that address
                return refused(
                    origin,
                    f"member {name!r} is up, and needs no recovery: call leave() on it to take it "
                    "out of the ring",
                )
            found.add(member.node_id)
        if 2 * len(found.intersection(topology.voters)) < len(topology.voters):
            return self._voted.begin(origin, request, frozenset(found))
        return self._ask(origin, frozenset(found), accept_loss=request.accept_loss)

    def tick(self, now: float) -> list[Effect]:
        """Give up what takes too long. Recover from the loss of voters in memory."""
        if now < self.due:
            return []
        self.due = self.state.next_upkeep(now)
        return self._voted.tick(now) + self._tend(now)

    def _tend(self, now: float) -> list[Effect]:
        attempt, state = self._attempt, self.state
        if attempt is not None:
            if now < attempt.until:
                return []
            silent = self._asked(attempt.lost) - attempt.records.keys()
            names = ", ".join(sorted(state.address_of(node) for node in silent))
            text = (
                f"the recovery got no answer from {names}: start each of these members, or name "
                "it among the lost members"
            )
            return self._end(attempt, text)
        topology = state.topology
        if topology is None or _are_most_voters(topology, state.up):
            self._majority_at, self._warned = now, False
            return []
        waited = now - self._majority_at >= limits.REMOVE_SECONDS
        effects = self._warn(topology) if waited and not self._warned else []
        ended = self._departures.ended()
        if not waited or without_quorum(topology, ended | lost_members(topology)):
            ended = self._departures.confirmed()
        first = state.leader() or min(state.member_ids_up())
        if first != state.node_id or not _are_most_voters(topology, ended):
            return effects
        recovery = self._ask(None, frozenset(ended), accept_loss=True)
        return recovery if self._attempt is None else effects + recovery

    def _warn(self, topology: RingRecord) -> list[Effect]:
        """Say once why voters in memory are not replaced."""
        self._warned = True
        down = [m for m in topology.members if m.node_id in {*topology.voters} - self.state.up]
        if all(member.durable for member in down):
            return []
        text = (
            f"the ring waits for a majority of its voters: {', '.join(m.address for m in down)} "
            "cannot be reached, and may only be cut off; if these processes have exited, restart "
            f"them at their addresses; {RECOVER_ADVICE}"
        )
        return [Report("ring", "WARNING", text)]

    def on_request(self, peer: bytes, message: RecoverRequest) -> list[Effect]:
        """Tell what this node knows, and what it has accepted."""
        topology, votes = self.state.topology, self._ballots.acceptor.state
        if topology is None or not self.state.is_member(peer):
            return []
        return [Send(peer, RecoverState(message.id, encode(topology), votes.value))]

    def on_state(self, peer: bytes, message: RecoverState) -> list[Effect]:
        """Another member has answered. After the last one, continue with the newest record."""
        attempt = self._attempt
        if attempt is None or message.id != attempt.id:
            return []
        try:
            attempt.records[NodeId(peer)] = _newest(message.topology, message.accepted)
        except ValueError:
            self.state.counters["poison_records"] += 1
            return []
        if attempt.origin is None and decode(message.topology).epoch > self.state.epoch:
            # The newer record may have other voters, of which most are alive.
            self._attempt = None
            return self._adopt(message.topology)
        if self._asked(attempt.lost) - attempt.records.keys():
            return []
        return self._recover(attempt)

    def _ask(
        self, origin: Origin | None, lost: frozenset[NodeId], *, accept_loss: bool
    ) -> list[Effect]:
        state, topology = self.state, self.state.topology
        assert topology is not None
        votes = self._ballots.acceptor.state
        mine = _newest(encode(topology), votes.value)
        until = state.clock.monotonic() + limits.FOUND_GRACE_SECONDS
        effects = self._end(self._attempt, SUPERSEDED) if self._attempt else []
        self._attempt = attempt = _Attempt(
            state.new_id(), origin, lost, accept_loss, {state.node_id: mine}, until
        )
        others = self._asked(lost) - {state.node_id}
        if not others:
            return effects + self._recover(attempt)
        return effects + [Send(peer, RecoverRequest(attempt.id)) for peer in sorted(others)]

    def _asked(self, lost: frozenset[NodeId]) -> set[NodeId]:
        return set(self.state.member_ids) - lost

    def _recover(self, attempt: _Attempt) -> list[Effect]:
        newest = max(attempt.records.values(), key=lambda record: record.epoch)
        incomplete = without_quorum(newest, attempt.lost | lost_members(newest))
        if incomplete and not attempt.accept_loss:
            return self._end(attempt, too_few(incomplete))
        able = set(voters_of(newest)) - attempt.lost
        if not able:
            return self._end(
                attempt,
                "cannot recover the ring, because no remaining member can vote: found a new ring",
            )
        self._attempt = None
        self.state.counters["recoveries"] += 1
        bits = int.from_bytes(self.state.rng.randbytes(4)) >> (32 - RECOVERY_BITS)
        known = [node_id for node_id in attempt.lost if newest.member(node_id) is not None]
        record = without_lost_owners(newest.recovered(bits, able, known), incomplete)
        effects = self._adopt(encode(record))
        return effects + ([done(attempt.origin, {})] if attempt.origin is not None else [])

    def _end(self, attempt: _Attempt, text: str) -> list[Effect]:
        self._attempt = None
        return refused(attempt.origin, text) if attempt.origin is not None else []


def _are_most_voters(record: RingRecord, members: set[NodeId]) -> bool:
    return 2 * len(members.intersection(record.voters)) > len(record.voters)


def _newest(fields: object, accepted: bytes) -> RingRecord:
    """The record that a member has accepted, if it is newer than the one that it knows."""
    record = decode(fields)
    if not accepted:
        return record
    other = decode(codec.decode(accepted))
    return other if other.epoch > record.epoch else record

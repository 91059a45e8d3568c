"""Recovery through the voters: members are given up while most voters are left, so these choose the
record as usual.

Rule: the request is repeated to whichever member decides, until the topology shows the change.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final

from dynamokv.classes import NamedTuple
from dynamokv.protocol.effects import Effect, Origin, Send
from dynamokv.protocol.membership.alerts import why_undecidable
from dynamokv.protocol.membership.answers import done, refused
from dynamokv.protocol.membership.changes import Changes, Wanted
from dynamokv.protocol.membership.lost_owners import (
    lost_members,
    too_few,
    with_what_is_left,
    without_quorum,
)
from dynamokv.protocol.node_state import NodeState
from dynamokv.ring.record import RingRecord
from dynamokv.ring.record_parts import MemberState
from dynamokv.ring.record_plan import voters_of
from dynamokv.types import NodeId
from dynamokv.wire.messages import Failed, JoinAnswer, ManageRequest, Refused

CHOICE_SECONDS: Final = 10.0
"""How long a call waits: a voter that has to take over does so within a few seconds."""


class _Call(NamedTuple):
    """A call that waits for the record. ``id`` is that of its requests."""

    id: int
    origin: Origin
    request: ManageRequest
    lost: frozenset[NodeId]
    until: float


class VotedRecovery:
    """The recovery of one node that waits for the voters."""

    def __init__(self, state: NodeState, changes: Changes, new_id: Callable[[], int]) -> None:
        self.state = state
        self._changes = changes
        self._new_id = new_id
        self._call: _Call | None = None

    def begin(
        self, origin: Origin, request: ManageRequest, lost: frozenset[NodeId]
    ) -> list[Effect]:
        """Give these members up."""
        effects: list[Effect] = []
        if self._call is not None:
            effects = self._end(refused(self._call.origin, "another recovery has begun"))
        now = self.state.clock.monotonic()
        until = now + CHOICE_SECONDS
        self._call = _Call(self._new_id(), origin, request, lost, until)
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
            text = f"the members that decide have not chosen the record yet: {advice}"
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

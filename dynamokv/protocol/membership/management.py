"""Management calls: an operator or an application lets members leave, gives them up, or asks what a
change would move.

Rules:
    - A call for a departure ends when the topology does not name the member any more. Its
      partitions have other owners by then.
    - The request is repeated to whichever member decides, until the topology shows it. So it
      survives the loss of that member. If the caller stops waiting, the change goes on.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any, Final

from dynamokv import limits
from dynamokv.classes import NamedTuple
from dynamokv.protocol.effects import LOCAL, Effect, Origin, Send, answer
from dynamokv.protocol.membership.join_server import JoinServer
from dynamokv.protocol.membership.recovery import Recovery
from dynamokv.protocol.membership.replies import done, refused
from dynamokv.protocol.node_state import NodeState
from dynamokv.ring.record import MemberState, RingMember, RingRecord, named
from dynamokv.ring.record_plan import plan_moves
from dynamokv.types import NodeId
from dynamokv.wire.messages import (
    ChangeRequest,
    JoinAnswer,
    JoinReason,
    Management,
    ManageRequest,
    Refused,
    RefusedReason,
)

PLANS_MAX: Final = 2 * limits.REPLICAS_MAX
"""Plans that follow each other until nothing more would move."""


class _Departure(NamedTuple):
    """A call that waits until a member is gone. ``id`` is that of its requests."""

    origin: Origin
    id: int
    node_id: NodeId
    state: MemberState


class Manager:
    """The management calls of one node.

    Attributes:
        due: when ``tick`` has something to do, in the clock's monotonic seconds.
    """

    def __init__(
        self,
        state: NodeState,
        join_server: JoinServer,
        recovery: Recovery,
        new_id: Callable[[], int],
    ) -> None:
        self.state = state
        self.due = math.inf
        self._join_server = join_server
        self._recovery = recovery
        self._new_id = new_id
        self._waiting: dict[Origin, _Departure] = {}

    def begin(self, origin: Origin, request: ManageRequest) -> list[Effect]:
        topology = self.state.topology
        if topology is None:
            return refused(origin, "this process has not joined a ring yet: wait until it is ready")
        if not self.state.is_member(self.state.node_id):
            return _not_here(origin)
        if request.action == Management.RECOVER:
            return self._recovery.begin(origin, request)
        found: list[RingMember] = []
        for name in request.members:
            # A client may repeat its call, at another member.
            member = named(topology, name, lost=request.action != Management.PLAN)
            if member is None:
                return refused(
                    origin, f"no member has the address or id {name!r}: status() lists the members"
                )
            found.append(member)
        if request.action == Management.PLAN:
            try:
                return [done(origin, self._plan(topology, found, request.newcomers))]
            except ValueError as error:
                return refused(origin, str(error))
        if request.action not in (Management.LEAVE, Management.REMOVE):
            return refused(
                origin,
                f"this release does not know the management action {request.action}: upgrade all "
                "members",
            )
        if len(found) != 1:
            return refused(origin, "leave and remove take exactly one member at a time")
        (member,) = found
        if request.action == Management.REMOVE and member.node_id in self.state.up:
            text = (
                f"cannot remove member {member.address}, because it is up: call leave() on it, so "
                "that its data is copied first"
            )
            return refused(origin, text)
        state = MemberState.LOST if request.action == Management.REMOVE else MemberState.LEAVING
        call = _Departure(origin, self._new_id(), member.node_id, state)
        self._waiting[origin] = call
        self.state.calls[call.id] = self._on_answer
        return self.tick(self.state.clock.monotonic(), anyway=True)

    def forget(self, ticket: int) -> list[Effect]:
        call = self._waiting.get(Origin(LOCAL, ticket))
        if call is not None:
            self._end(call)
        return []

    def tick(self, now: float, *, anyway: bool = False) -> list[Effect]:
        """End the calls that are done, and repeat the requests of the others."""
        if now < self.due and not anyway:
            return []
        effects: list[Effect] = []
        for call in list(self._waiting.values()):
            effects += self._go_on(call)
        self.due = now + limits.UPKEEP_SECONDS if self._waiting else math.inf
        return effects

    def on_topology_changed(self, _: frozenset[int]) -> None:
        """A member may be gone now."""
        if self._waiting:
            self.due = self.state.clock.monotonic()

    def _go_on(self, call: _Departure) -> list[Effect]:
        topology = self.state.topology
        member = topology.member(call.node_id) if topology is not None else None
        if member is None:
            self._end(call)
            return [done(call.origin, {})]
        if self._cannot_serve(call.origin):
            self._end(call)
            return _not_here(call.origin)
        leader = self.state.leader()
        if member.state in (call.state, MemberState.LOST) or leader is None:
            return []
        request = ChangeRequest(call.id, call.node_id, call.state)
        if leader == self.state.node_id:
            return self._join_server.on_change_request(Origin(leader, call.id), request)
        return [Send(leader, request)]

    def _cannot_serve(self, origin: Origin) -> bool:
        """Whether this node has left the ring, or reaches too few voters for a change. A client may
        find a member that reaches more."""
        state, topology = self.state, self.state.topology
        if topology is None or not state.is_member(state.node_id):
            return True
        reached = state.up.intersection(topology.voters)
        return origin.peer != LOCAL and 2 * len(reached) <= len(topology.voters)

    def _on_answer(self, _: bytes, message: Any) -> list[Effect]:
        if type(message) is not JoinAnswer or message.reason != JoinReason.REFUSED:
            return []
        (call,) = (call for call in self._waiting.values() if call.id == message.id)
        self._end(call)
        return refused(call.origin, message.detail)

    def _end(self, call: _Departure) -> None:
        del self._waiting[call.origin], self.state.calls[call.id]

    def _plan(
        self, topology: RingRecord, leaving: Sequence[RingMember], newcomers: int
    ) -> dict[str, Any]:
        """How many copies would move to each member if these left, and this many came."""
        after = topology
        for member in leaving:
            after = after.marked(member.node_id, MemberState.LEAVING)
        names = {member.node_id: member.address for member in topology.members}
        for number in range(newcomers):
            node_id = NodeId(self.state.rng.randbytes(16))
            names[node_id] = f"newcomer {number + 1}"
            after = after.with_member(RingMember(node_id, f"\0{number}", "", 1))
        owners = list(topology.owners)
        for _ in range(PLANS_MAX):
            # A partition may move more than once, by one owner each time.
            moves = plan_moves(after, set(names))
            if not moves:
                break
            for partition, next_owners in moves.items():
                owners[partition] = next_owners
            after = replace(after, owners=tuple(owners), moves=(None,) * topology.partitions)
        copies: dict[str, int] = {}
        for before, now in zip(topology.owners, owners, strict=True):
            for owner in set(now) - set(before):
                copies[names[owner]] = copies.get(names[owner], 0) + 1
        total = sum(map(len, topology.owners))
        return {"copies": copies, "moving": sum(copies.values()), "of": total}


def _not_here(origin: Origin) -> list[Effect]:
    """A client tries another member."""
    text = "this member has left the ring, or is cut off from it: call another member"
    if origin.peer == LOCAL:
        return refused(origin, text)
    return [answer(origin, Refused(origin.id, RefusedReason.NOT_READY, text))]

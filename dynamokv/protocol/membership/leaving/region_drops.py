"""Dropping a region: one change of the ring record marks the region's members as leaving.

Ordinary moves of partitions then remove the region's copies.

A region is a datacenter with ``n`` copies of each key. Its members cannot leave one by one, because
the remaining ones would have to take over all copies of the region. ``Manager`` passes the
operator's call to ``begin``, at a member of another region. That member sends ``DropRegion`` to the
*leader*, the member that proposes each ring record, which has the region's members marked as
leaving. With ``accept_loss``, the caller agrees to lose the writes that only this region has.

The leader's answer matters only if it is a refusal, because success is visible in the ring record.
A call ends with one of four replies: ``done``, ``refused``, ``not_here`` or ``undecided``.
``not_here`` sends a client to another member, and ``undecided`` makes the caller repeat the call.

Rules:
    - The owners that stay compare their copies with those of the region before a move settles. In
      that way they get the writes that only the dropped region has acknowledged. So the region has
      to be reachable.
    - A region that is lost is given up by a recovery of all its members, if the caller accepts the
      loss of those writes. No member of the region may answer any more.
    - A region that was lost just before such a call still counts as up, and an orderly drop would
      wait for it forever. So a call with ``accept_loss`` checks the region once more, after
      ``NOTICE_SECONDS``. If the region is silent then, the call becomes a recovery. A network cut
      that begins later does not have that effect, because it is not the loss that the caller has
      accepted.
    - When a region is lost, its members are found to be down one by one. So if most of them have
      just gone down, the caller is told to repeat a call with ``accept_loss``. The call is refused
      only if the region's other members are still up after ``NOTICE_SECONDS``.
    - A call ends when the record has no member of the region. Until the region's members are marked
      as leaving, the request is repeated to whichever member leads.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final

from dynamokv import limits
from dynamokv.protocol.base.effects import Effect, Origin, Send
from dynamokv.protocol.base.rpc import ANY_LEADER, Rpc, RpcCaller, RpcResult
from dynamokv.protocol.membership.agreeing.changes import Changes, Wanted
from dynamokv.protocol.membership.leaving.lost_owners import recover_command
from dynamokv.protocol.membership.replies import done, not_here, refused, undecided
from dynamokv.protocol.node_state import NodeState
from dynamokv.ring.record import MemberState, RingMember, RingRecord
from dynamokv.ring.regions import is_cut_off
from dynamokv.wire.messages import JoinAnswer, Management, ManageRequest
from dynamokv.wire.messages.regions import DropRegion

NOTICE_SECONDS: Final = 10.0
"""Within this time, all members have noticed that a distant region is silent."""


class RegionDrops:
    """The calls to drop a region that are waiting at this member.

    Args:
        recover: begins a recovery, which removes lost members without copying from them.

    Attributes:
        due: when ``tick`` has something to do, in the clock's monotonic seconds.
    """

    def __init__(
        self,
        state: NodeState,
        changes: Changes,
        recover: Callable[[Origin, ManageRequest], list[Effect]],
    ) -> None:
        self.due = math.inf
        self._state = state
        self._changes = changes
        self._recover = recover
        # One ``open`` request for each caller, with which the leader's answers are matched.
        self._waiting = RpcCaller(state.calls, self._on_answer)
        # The waiting calls that accept a loss, and when each looks at its region again.
        self._rechecks: dict[Origin, float] = {}

    def begin(self, origin: Origin, request: ManageRequest) -> list[Effect]:
        """Begin to drop the region that is named in ``request.members``, or refuse."""
        state = self._state
        record = state.ring.record
        now = state.clock.monotonic()
        name = request.members[0] if request.members else ""
        members = [it for it in record.members if it.region == name]
        if not (members and record.regions):
            names = ", ".join(map(repr, dict.fromkeys(record.region_of.values())))
            has = f"the regions are {names}" if record.regions else "this ring has no regions"
            return refused(origin, f"no member is in the region {name!r}: {has}")
        if name == state.ring.region:
            text = f"this process leaves with the region {name!r}: call a member of another region"
            return not_here(origin, text)
        up = state.peers.up - state.peers.displaced  # displaced: another process answers there
        down = [member for member in members if member.node_id not in up]
        if down == members:
            if not request.accept_loss:
                return refused(origin, _unreachable(name))
            lost = [member.node_id.hex() for member in members]
            return self._recover(origin, request._replace(action=Management.RECOVER, members=lost))
        if is_cut_off(record, name, up):  # at most half of its members are up
            last_loss = max(state.peers.changed_at.get(it.node_id, -math.inf) for it in down)
            may_be_lost = request.accept_loss and now < last_loss + NOTICE_SECONDS
            reply = undecided if may_be_lost else refused
            return reply(origin, _mostly_down(state.contact, name, down))
        self.forget(origin)
        # This only registers the request. ``tick`` sends it to whichever member leads.
        self._waiting.send(origin, ANY_LEADER, DropRegion(state.new_id(), name))
        self.due = now
        if request.accept_loss:
            self._rechecks[origin] = now + NOTICE_SECONDS
        return self.tick(now)

    def tick(self, now: float) -> list[Effect]:
        """End the calls that are done, and repeat the requests of the others."""
        state = self._state
        record = state.ring.topology
        if now < self.due or record is None:
            return []
        effects: list[Effect] = []
        for origin, call in [*self._waiting.open.items()]:
            request = call.request
            if request.region not in record.region_of.values():
                self.forget(origin)
                effects.append(done(origin, {}))
            elif origin in self._rechecks and now >= self._rechecks[origin]:
                effects += self._recheck(origin, record, request.region)
            elif not _is_leaving(record, request.region) and (leader := state.leader()):
                is_here = leader == state.node_id
                effects += self.on_request(leader, request) if is_here else [Send(leader, request)]
        self.due = now + limits.UPKEEP_SECONDS if self._waiting.open else math.inf
        return effects

    def _recheck(self, origin: Origin, record: RingRecord, region: str) -> list[Effect]:
        """If no member of the region answers, have the call repeated, which makes it a recovery."""
        del self._rechecks[origin]
        if region in map(record.region_of.get, self._state.peers.up - self._state.peers.displaced):
            return []
        self.forget(origin)
        # The recovery may be refused, so the caller has to know that a drop may have begun.
        return undecided(origin, f"the region {region!r} has stopped answering during its drop")

    def on_request(self, peer: bytes, request: DropRegion) -> list[Effect]:
        """As the leader: have the members of the region marked as leaving."""
        state = self._state
        name = request.region
        if state.ring.is_member(peer) and state.leader() == state.node_id:
            steps = (lambda record: record.without_region(name),)
            wanted = Wanted(
                steps, done=lambda it: _is_leaving(it, name), origin=Origin(peer, request.id)
            )
            # Queue the change for the next topology. A repeated request replaces its entry.
            self._changes.want(b"region " + name.encode(), wanted)
        return []

    def forget(self, origin: Origin) -> None:
        """Forget a call. Members that are already marked as leaving still leave."""
        self._rechecks.pop(origin, None)
        self._waiting.cancel(origin)

    def _on_answer(self, call: Rpc[Origin], answer: RpcResult) -> list[Effect]:
        """End a call that the leader has refused, which it does with a ``JoinAnswer``."""
        if type(answer) is not JoinAnswer:
            return []
        self.forget(call.subject)
        return refused(call.subject, answer.detail)


def _is_leaving(record: RingRecord, region: str) -> bool:
    return all(it.state is not MemberState.UP for it in record.members if it.region == region)


def _unreachable(region: str) -> str:
    return (
        f"the region {region!r} cannot be reached, so its latest writes cannot be copied: start "
        "its members, or mend the link. If the region is lost, stop all its members, and pass "
        "accept_loss=True (--accept-loss)"
    )


def _mostly_down(contact: str, region: str, down: list[RingMember]) -> str:
    # The members that are up may have the only copy of a write, so they must not be stopped.
    return (
        f"most members of the region {region!r} cannot be reached, so its latest writes cannot be "
        "copied: start them, or mend the link. If they are lost, give them up before you drop the "
        f"region, with {recover_command(contact, [member.address for member in down])}"
    )

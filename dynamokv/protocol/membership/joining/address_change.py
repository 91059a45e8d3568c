"""Address change: a member that restarts at another address, or with another zone or weight, has
its entry in the topology corrected.

Rules:
    - The member first asks who runs at its old address, because its directory may be a copy
      (``meetings.py``).
    - It then asks all other members, also those that it has met at its seeds. If all members have
      moved, these are the only current addresses. The one that decides connects to the new address
      at once.
    - Until the entry is corrected, it tells clients who it is. If most voters are lost, that takes
      a recovery, for which a client has to reach it.
"""

from __future__ import annotations

from dataclasses import replace

from dynamokv.protocol.effects import Effect, Send
from dynamokv.protocol.membership.agreeing.changes import Changes, Wanted
from dynamokv.protocol.membership.joining.founding import this_member
from dynamokv.protocol.membership.joining.meetings import Meetings
from dynamokv.protocol.membership.replies import join_request
from dynamokv.wire import messages as m


class AddressChange:
    def __init__(self, changes: Changes, meetings: Meetings) -> None:
        self.state, self.changes, self._meetings = changes.state, changes, meetings

    @property
    def is_needed(self) -> bool:
        """Whether the topology has this member with other settings."""
        topology = self.state.topology
        mine = topology.member(self.state.node_id) if topology is not None else None
        return mine is not None and mine != replace(this_member(self.state), state=mine.state)

    def tick(self) -> list[Effect]:
        """Ask again, as long as the entry is wrong."""
        state = self.state
        if not self.is_needed or state.node_id in self.changes.wanted or self._meetings.is_waiting:
            return []
        assert state.topology is not None
        voters = state.topology.voters
        if state.leader() != state.node_id or 2 * len(state.up.intersection(voters)) <= len(voters):
            others = [peer for peer in state.member_ids if peer != state.node_id]
            return [
                Send(peer, join_request(state)) for peer in (*others, *self._meetings.fellows())
            ]
        mine = state.topology.member(state.node_id)
        assert mine is not None
        corrected = replace(this_member(state), state=mine.state)
        wanted = Wanted(
            (lambda record: record.with_member(corrected),),
            lambda record: record.member(corrected.node_id) == corrected,
            None,
        )
        self.changes.want(state.node_id, wanted)
        return []

    def tell_client(self, peer: bytes) -> list[Effect]:
        """What follows a topology that has this member elsewhere. A client has no node id."""
        if len(peer) == len(self.state.node_id) or not self.is_needed:
            return []
        return [Send(peer, m.Identified(0, self.state.node_id, self.state.epoch))]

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
from dynamokv.protocol.membership.joining.founding import this_member
from dynamokv.protocol.membership.joining.join_server import JoinServer
from dynamokv.protocol.membership.joining.meetings import Meetings
from dynamokv.protocol.membership.replies import join_request
from dynamokv.ring.record import RingMember
from dynamokv.wire import messages as m


class AddressChange:
    def __init__(self, server: JoinServer, meetings: Meetings) -> None:
        self.state, self._server, self._meetings = server.state, server, meetings

    @property
    def correction(self) -> RingMember | None:
        """This member's entry as it should be; None unless the topology has it otherwise."""
        mine = self.state.topology.member(self.state.node_id) if self.state.topology else None
        entry = mine and replace(this_member(self.state), state=mine.state)
        return None if entry == mine else entry

    def tick(self) -> list[Effect]:
        """Ask again, as long as the entry is wrong."""
        state, entry = self.state, self.correction
        if not entry or state.node_id in self._server.changes.wanted or self._meetings.is_waiting:
            return []
        assert state.topology is not None
        voters = state.topology.voters
        if state.leader() == state.node_id and 2 * len(state.up.intersection(voters)) > len(voters):
            return self._server.want(None, entry)
        asked = [it for it in (*state.member_ids, *self._meetings.fellows()) if it != state.node_id]
        return [Send(peer, join_request(state)) for peer in asked]

    def tell_client(self, peer: bytes) -> list[Effect]:
        """What follows a topology that has this member elsewhere. A client has no node id."""
        if len(peer) == len(self.state.node_id) or not self.correction:
            return []
        return [Send(peer, m.Identified(0, self.state.node_id, self.state.epoch))]

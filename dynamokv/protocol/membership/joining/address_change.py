"""Address change: a member that restarts at another address, or with another zone, region or
weight, has its entry in the topology corrected.

Rules:
    - The member first asks who runs at its old address, because its directory may be a copy
      (``meetings.py``).
    - It then asks all other members, also those that it has met at its seeds. If all members have
      moved, these are the only current addresses. The one that decides connects to the new address
      at once.
    - Until the entry is corrected, it tells clients who it is. If most voters are lost, that takes
      a recovery, for which a client has to reach it.
    - It serves while it waits for a new name of its region, which may take an upgrade of all other
      members. It asks for that name once in a run, so that members with different names do not
      rename the region in turns.
"""

from __future__ import annotations

from dataclasses import replace

from dynamokv.protocol.effects import Effect, JoinFailed, Send
from dynamokv.protocol.membership.joining.founding import this_member
from dynamokv.protocol.membership.joining.join_server import JoinServer
from dynamokv.protocol.membership.joining.meetings import Meetings
from dynamokv.protocol.membership.joining.region_names import renames, why_not_moved, why_not_yet
from dynamokv.protocol.membership.replies import join_request
from dynamokv.ring.record import RingMember
from dynamokv.wire import messages as m


class AddressChange:
    def __init__(self, server: JoinServer, meetings: Meetings) -> None:
        self.state, self._server, self._meetings = server.state, server, meetings
        self._is_named = not self.state.settings.region

    @property
    def correction(self) -> RingMember | None:
        """This member's entry as it should be; None unless the topology has it otherwise."""
        record = self.state.topology
        mine = record.member(self.state.node_id) if record else None
        if record is None or mine is None:
            return None
        entry = replace(this_member(self.state), state=mine.state)
        may_wait = renames(record, mine) and not why_not_moved(record, mine, entry.region)
        if self._is_named or may_wait:
            entry = replace(entry, region=mine.region)
        return None if entry == mine else entry

    def tick(self) -> list[Effect]:
        """Ask again, as long as the entry is wrong."""
        state, record = self.state, self.state.topology
        mine = record.member(state.node_id) if record else None
        if record is None or mine is None:
            return []
        entry, named = self.correction, state.settings.region
        self._is_named |= named == mine.region
        if not self._is_named:
            if text := why_not_moved(record, mine, named):
                return [JoinFailed(m.JoinReason.MISMATCH, text)]
            if not why_not_yet(state):
                entry = replace(entry or mine, region=named)
        if not entry or state.node_id in self._server.changes.wanted or self._meetings.is_waiting:
            return []
        voters = record.voters
        if state.leader() == state.node_id and 2 * len(state.up.intersection(voters)) > len(voters):
            return self._server.correct(None, entry)
        asked = [it for it in (*state.member_ids, *self._meetings.fellows()) if it != state.node_id]
        request = join_request(state, with_region=entry.region != mine.region)
        return [Send(peer, request) for peer in asked]

    def tell_client(self, peer: bytes) -> list[Effect]:
        """What follows a topology that has this member elsewhere. A client has no node id."""
        if len(peer) == len(self.state.node_id) or not self.correction:
            return []
        return [Send(peer, m.Identified(0, self.state.node_id, self.state.epoch))]

"""Clean shutdown: from the request to stop until the clean-shutdown record is written.

After a crash, a store may lack its last writes, so the next run has to take a new actor id for its
vector clocks. The clean-shutdown record proves that nothing was lost. It lets the next run trust
its store, and keep its actor id.

The node first drains its requests (``coordinator/request_drain.py``), and then calls ``begin``.
``begin`` starts one more write. When that write has ended, the event ``WriteCleanShutdown`` makes
the node write the clean-shutdown record.

Rules:
    - The node accepts no request, ring record or answer any more. Anything accepted now might not
      be written, while the next run continues under the same actor id.
    - Requests that are refused get an answer, so that their senders ask another owner.
    - A member in memory, which has no data directory, tells the others that its data is gone.
    - No background work starts, because the clean-shutdown record describes the store's content.
    - The topology is written once more. So a stopped member has it in the storage engine's log as
      well as in an SSTable, and a single damaged block cannot destroy both.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect, Send
from dynamokv.protocol.base.mechanism import Mechanism
from dynamokv.protocol.membership.leaving.hint_reports import warn_of_undelivered
from dynamokv.protocol.membership.own_rows import topology_row
from dynamokv.protocol.node_state import NodeState
from dynamokv.ring.record import MemberState
from dynamokv.ring.record_codec import encode
from dynamokv.wire import messages as m


def begin(state: NodeState, mechanisms: Iterable[Mechanism]) -> list[Effect]:
    """Start the shutdown, with a write that ends only after all earlier writes have ended."""
    state.health.on_closing()  # from now on, nothing new is accepted
    effects = [effect for part in mechanisms for effect in part.close()] + _farewell(state)
    # A member in memory loses its hints when it ends, so warn of them. But do not warn if
    # ``refusal`` is set. In that case, either the member is out of its ring, and was checked for
    # undelivered writes at that time, or it has lost a split brain against another ring.
    if not (state.settings.durable or state.health.refusal or state.hints.is_empty):
        effects += warn_of_undelivered(state)
    rows = state.reader.stage([topology_row(state.ring.topology)] if state.ring.topology else [])
    # The same event follows whether this write succeeds or fails.
    return [*effects, e.Write(rows, e.WriteCleanShutdown(), e.WriteCleanShutdown())]


def _farewell(state: NodeState) -> list[Effect]:
    """If this member is in memory, ask the leader to mark it as lost.

    If it is the only voter, nobody could choose a ring record after it has gone. So it announces
    the next record itself, in which the other members are the voters.
    """
    topology = state.ring.topology
    me = state.node_id
    others = state.member_ids_up() - {me}
    if state.settings.durable or topology is None or not state.ring.is_member(me) or not others:
        return []
    if topology.voters != (me,):
        deciding = [voter for voter in topology.voters if voter in others]
        request = m.ChangeRequest(id=0, node_id=me, state=MemberState.LOST)
        return [Send(voter, request) for voter in deciding[:1]]
    # One next record with both changes.
    without = topology.batched(
        lambda record: record.with_voters(others),
        lambda record: record.marked(me, MemberState.LOST),
    )
    return [Send(peer, m.Announce(encode(without))) for peer in sorted(others)]


def refuse(peer: bytes, request: Any) -> list[Effect]:
    """Tell the sender that its request was not started."""
    return [Send(peer, m.Refused.closing(request.id))]

"""Backpressure: an owner whose requests are slow tells the members that copy from it.

The receiver of a partition sets the pace of its copy, by its own background rate. A newcomer serves
no requests yet, so by itself it would copy at the full rate, whatever that costs the owners. The
notice counts like slow requests of its own, as an explicit congestion notification does (RFC 3168).

A copy that replaces a lost one causes no notice: until it is done, one more loss stops the quorum.
"""

from __future__ import annotations

from dynamokv.protocol.effects import Effect, Send
from dynamokv.protocol.node_state import NodeState
from dynamokv.types import NodeId
from dynamokv.wire.messages import SlowDown


def adapt_rate(state: NodeState, now: float, lag: float) -> list[Effect]:
    """Adapt this node's background rate. If it falls, so do those of the next owners."""
    if not state.load.background_rate.tick(now, lag):
        return []
    return [Send(peer, SlowDown()) for peer in sorted(_receivers(state) & state.up)]


def _receivers(state: NodeState) -> set[NodeId]:
    """The new owners of those partitions of this node that have all their copies."""
    found, moves = set[NodeId](), state.topology.moves if state.topology is not None else ()
    for owners, move in zip(state.owners, moves, strict=True):
        if move is not None and state.node_id in owners and all(map(state.is_member, owners)):
            found.update(set(move.next_owners).difference(owners))
    return found


def on_slow_down(state: NodeState, peer: bytes, _: SlowDown) -> list[Effect]:
    """Lower the rate at the next decision, once for any number of notices."""
    if state.is_member(peer):
        state.load.background_rate.hinders_peer = True
    return []

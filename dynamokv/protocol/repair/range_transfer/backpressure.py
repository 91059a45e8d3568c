"""Backpressure: an owner whose requests are slow tells the members that copy from it.

Each member has a *background rate*, a limit for repair and copying, which falls when its client
requests become slow. The receiver of a partition copies at its own rate. A newcomer serves no
requests yet, so by itself it would copy at full speed, whatever that costs the owners. So the
owners send it ``SlowDown``. The newcomer then lowers its rate as if its own requests were slow.
Explicit congestion notification (RFC 3168) works in the same way.

The *pace* says how readily the rate yields to requests. ``PATIENT`` is for moves that can wait, and
``USUAL`` for ordinary repair. At ``URGENT``, the rate falls too, but never below a high minimum.
"""

from __future__ import annotations

from dynamokv.protocol.base.effects import Effect, Send
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.protocol.overload.background_rate import BackgroundRate, Pace
from dynamokv.ring.record import MemberState, RingRecord
from dynamokv.types import NodeId
from dynamokv.wire.messages import SlowDown


def set_pace(
    background_rate: BackgroundRate,
    topology: RingRecord,
    *,
    receives: bool,
    begins: bool,
    is_hurried: bool,
) -> None:
    """Choose the pace. The member calls this with each new topology.

    Args:
        receives: partitions move to this node.
        begins: partitions have just begun to move to this node, and have yet to be copied. The rate
            then starts low.
        is_hurried: a member is about to stop, and hands its partitions over.
    """
    has_leaver = any(member.state is MemberState.LEAVING for member in topology.members)
    # With a deadline, the rate may exceed a low configured limit.
    background_rate.has_deadline = is_hurried and has_leaver
    if is_hurried and any(topology.moves):
        background_rate.pace = Pace.URGENT
    elif _misses_copies(topology):
        # Only the members that restore the missing copies hurry.
        background_rate.pace = Pace.URGENT if receives else Pace.USUAL
    else:
        background_rate.pace = Pace.PATIENT if any(topology.moves) else Pace.USUAL
    if begins:
        background_rate.slow_start()


def _misses_copies(record: RingRecord) -> bool:
    """Whether a partition, in some region, has lost its majority, or has fewer copies than the ring
    needs for safety (``safe_n``). Missing copies beyond that number are not urgent."""
    lost = {member.node_id for member in record.members if member.state is MemberState.LOST}
    groups = {it for owners in set(record.owners) for it in record.by_region(owners).values()}
    return any(len(set(group) - lost) < max(record.safe_n, len(group) // 2 + 1) for group in groups)


def adapt_rate(state: ProcessState, now: float, lag: float) -> list[Effect]:
    """Adapt this node's background rate, on each tick, given the ``lag`` of its event loop in
    seconds. If the rate falls, tell the members that copy from this one to slow down too."""
    # The rate must not take the round trips to distant members for signs of load.
    state.load.background_rate.set_distances(state.round_trips.distances.values())
    # ``tick`` adapts the rate at intervals. It returns true if it has just done so, and has found
    # this node itself hindered: its requests are slow, or its event loop lags.
    if not state.load.background_rate.tick(now, lag):
        return []
    return [Send(peer, SlowDown()) for peer in sorted(_receivers(state.ring) & state.peers.up)]


def _receivers(ring: RingMap) -> set[NodeId]:
    """The new owners of this node's partitions."""
    found = set[NodeId]()
    moves = ring.topology.moves if ring.topology is not None else ()
    for owners, move in zip(ring.owners, moves, strict=True):
        if move is not None and ring.node_id in owners:
            found.update(set(move.next_owners).difference(owners))
    return found


def on_slow_down(state: ProcessState, peer: bytes, _: SlowDown) -> list[Effect]:
    """An owner has sent ``SlowDown``. Lower the rate when it is next adapted, once for any number
    of notices."""
    if state.ring.is_member(peer):
        state.load.background_rate.hinders_peer = True
    return []

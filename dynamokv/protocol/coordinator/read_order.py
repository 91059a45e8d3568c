"""Replica selection: which owners a get asks first.

A get (``get.py``) asks only the R owners that its quorum needs, so one slow owner among them delays
its reply. It keeps the others as *spare* owners, best first, and asks them if an answer is late or
an owner fails.

``quorum.missing(asked, others)`` says how many of ``others``, taken in their order, the get still
needs besides ``asked``.
"""

from __future__ import annotations

from dynamokv.protocol.coordinator.quorum import Quorum
from dynamokv.protocol.node_state import NodeState
from dynamokv.types import NodeId


def rank(
    state: NodeState, quorum: Quorum, peers: list[NodeId], now: float
) -> tuple[list[NodeId], int]:
    """These owners, best first, and how many of them have to answer to complete the quorum."""
    # Near owners that have lately answered soonest come first. Equal ones take turns.
    ranked = state.read_order(peers, state.requests.read_turn, now)
    if quorum.groups:
        # The request needs several quorums, for example one among the old and one among the new
        # owners of a moving partition. Prefer the owners that count in the most quorums, because
        # that saves messages.
        ranked.sort(key=lambda owner: -sum(owner in group for group, _ in quorum.groups))
    needed = quorum.missing((), ranked)
    overdue_before = now - state.load.hedging.delay
    is_behind = state.load.credit.is_behind
    slow = state.peers.slow
    # The usual get needs one peer, and is spared the sort if that peer answers in time.
    if slow or needed > 1 or (needed and is_behind(ranked[0], overdue_before, now)):
        # Owners that are known to be slow go to the back. Behind even those go the owners that have
        # not answered a request from before ``overdue_before``.
        ranked.sort(key=lambda it: (is_behind(it, overdue_before, now), it in slow))
        needed = quorum.missing((), ranked)  # With several quorums, it depends on the order.
    return ranked, needed


def promote_returned(state: NodeState, spare: list[NodeId], now: float) -> int:
    """Move the spare owners that were down lately to the front, and return how many they are. The
    get asks them too, so that its read repair brings them the writes that they have missed."""
    returned = state.peers.prune_returned(now)
    spare.sort(key=lambda owner: owner not in returned)
    return sum(owner in returned for owner in spare)

"""Refuses requests for partitions *in doubt*: those in which this member may have lost writes that
it has acknowledged.

Any two quorums share a member, which is trusted to remember the writes that it has acknowledged. So
until a member in doubt has fetched the copies of the other owners, it coordinates nothing, counts
in no quorum, and is no Paxos acceptor. Repair goes on meanwhile.
"""

from __future__ import annotations

from typing import Any, Final, get_args

from dynamokv.merkle.messages import Question
from dynamokv.protocol.base.effects import Effect, refuse
from dynamokv.protocol.base.process_state import NotAsked
from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica.requests import serve_replicate
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import Accept, AcceptAll, Prepare, PrepareAll

_MERKLE_QUESTIONS: Final = frozenset(get_args(Question))

_ALWAYS_REFUSED: Final = frozenset(
    {
        m.GetRequest,
        m.PutRequest,
        m.AtomicRequest,
        m.AtomicBatch,
        m.ListRange,
        m.FetchRange,
        Prepare,
        PrepareAll,
        Accept,
        AcceptAll,
    }
)
"""Requests to coordinate, range queries, and the messages to a Paxos acceptor."""


def abstain(state: NodeState, peer: bytes, message: Any) -> list[Effect] | None:
    """The refusal of a request; ``None`` if it may be served anyway. The caller, the request gate,
    has already found that the request concerns a partition in doubt."""
    if not _relies_on_this_copy(state.ring, peer, message):
        return None
    state.counters["abstentions"] += 1
    refusal = refuse(peer, message.id, m.RefusedReason.NOT_READY, NotAsked.IN_DOUBT.value)
    if type(message) is m.Replicate and not state.health.memory_full:
        # Store the write, so as not to fall further behind, but with id 0, which asks for no
        # acknowledgement. The coordinator would conclude from an acknowledgement that the put has
        # replaced all versions that this member ever acknowledged, although some of them may be
        # lost.
        return serve_replicate(state, peer, message._replace(id=0)) + refusal
    return refusal


def _relies_on_this_copy(ring: RingMap, peer: bytes, message: Any) -> bool:
    """Whether the sender would assume that this copy has every write that it has acknowledged."""
    kind = type(message)
    # These read and write a replica. Their ``purpose`` says whether they serve a client's request
    # or a repair.
    if kind is m.Fetch or kind is m.Replicate:
        # Repair goes on. Otherwise a ring whose members are all in doubt would never recover.
        return message.purpose is not m.REPAIR
    if kind in _MERKLE_QUESTIONS:
        # Other owners may compare Merkle trees with this copy. A member that takes the partition
        # over may not: its own copy would then count as complete, without the lost writes.
        return peer not in ring.owners_of(message.partition)
    # A scan with ``own`` asks for the rows of this member's own copy.
    return message.own if kind is m.Scan else kind in _ALWAYS_REFUSED

"""Abstention: what a member answers to requests for partitions that are in doubt.

Rules:
    - It coordinates nothing, shows nothing, and promises and accepts nothing.
    - It stores a new write, so that it does not fall behind, but does not acknowledge it. An
      acknowledgement also says which earlier writes a put has to replace.
    - Repair goes on between the owners. Otherwise a ring whose members are all in doubt would
      never come back.
    - A next owner gets no comparison, because its copy would count as complete without the lost
      writes.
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

_QUESTIONS: Final = frozenset(get_args(Question))

_COUNTED: Final = frozenset(
    {
        *(m.GetRequest, m.PutRequest, m.AtomicRequest, m.AtomicBatch),
        *(Prepare, PrepareAll, Accept, AcceptAll),
    }
)


def abstain(state: NodeState, peer: bytes, message: Any) -> list[Effect] | None:
    """The refusal of a request for partitions in doubt; ``None`` if it may be served."""
    if not _counts(state.ring, peer, message):
        return None
    state.counters["abstentions"] += 1
    refusal = refuse(peer, message.id, m.RefusedReason.NOT_READY, NotAsked.IN_DOUBT.value)
    if type(message) is m.Replicate and not state.health.memory_full:
        return serve_replicate(state, peer, message._replace(id=0)) + refusal
    return refusal


def _counts(ring: RingMap, peer: bytes, message: Any) -> bool:
    """Whether the sender would rely on this member's memory."""
    kind = type(message)
    if kind is m.Fetch or kind is m.Replicate:
        return message.purpose is not m.REPAIR
    if kind in _QUESTIONS:
        return peer not in ring.owners_of(message.partition)
    return message.own if kind is m.Scan else kind in _COUNTED

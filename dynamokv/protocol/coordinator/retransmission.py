"""Retransmission: a question that a healthy member has not answered for a second or two is sent
to it again.

A member learns when its own link to a peer breaks. But answers come by the peer's link, whose
break only the peer notices, and a peer drops what exceeds its bounded queues. Without this, such a
request would wait for its whole timeout.

Rules:
    - It is the same message under the same id, so whichever answer comes first counts. A question
      that only waited for a slow disk loses nothing.
    - Replicas may get any question twice. A forwarded write is never sent again, because its
      coordinator could apply it twice.
    - The member must answer its probes in time. A slow one has probably lost nothing, and more work
      would make it slower.
    - If the link to a member of another region breaks, the questions to that region are sent again
      at once. That member may have been their relay (``relay.py``).
    - Each question is sent again once at most. It takes no further credit.
"""

from __future__ import annotations

from math import inf
from typing import Any, Final

from dynamokv.protocol.base.effects import Effect, Send
from dynamokv.protocol.base.mechanism import Mechanism
from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.protocol.coordinator.relay import directly
from dynamokv.protocol.node_state import NodeState
from dynamokv.types import NodeId
from dynamokv.wire.schema import Trait, having, is_write

_QUESTIONS: Final = having(Trait.TAKES_CREDIT)
_TO_REPLICAS: Final = having(Trait.BY_KEYS)


class Retransmission(Mechanism):
    """Watches the pending requests of one member."""

    upkeep_needs_ready = True

    def __init__(self, pending: PendingRequests[NodeState]) -> None:
        self._pending = pending
        self._seen: set[int] = set()
        self._without_relay: set[NodeId] = set()

    def on_peer_down(self, peer: NodeId) -> None:
        state = self._pending.state
        if peer in state.ring.abroad and state.ring.topology is not None:
            region_of = state.ring.topology.region_of
            self._without_relay.update(
                it for it in state.peers.up if region_of.get(it) == region_of[peer]
            )
            self.due = state.clock.monotonic()

    def tick(self, now: float) -> list[Effect]:
        peers, self._without_relay, self.due = self._without_relay, set(), inf
        ids = [*self._pending.operations] if peers else ()
        return [effect for id in ids for effect in self._send_again(id, peers, now)]

    def upkeep(self, now: float) -> list[Effect]:
        """Repeat the questions of requests that were pending at the last call too."""
        operations = self._pending.operations
        stalled, self._seen = sorted(self._seen.intersection(operations)), set(operations)
        peers = self._pending.state.peers.up
        return [effect for id in stalled for effect in self._send_again(id, peers, now)]

    def _send_again(self, id: int, peers: set[NodeId], now: float) -> list[Effect]:
        state, operation = self._pending.state, self._pending.full_operation(id)
        assert operation is not None
        healthy, budget_ms = (
            peers - state.peers.slow,
            max(1, round((operation.deadline - now) * 1000)),
        )
        unanswered: list[Any] = [
            it
            for it in operation.sent
            if type(it) is Send and _may_repeat(it.message, id) and operation.waits_for(it.peer)
        ]
        operation.sent = [it for it in unanswered if it.peer not in healthy]
        due = [it for it in unanswered if it.peer in healthy]
        return [directly(state, peer, it._replace(budget_ms=budget_ms)) for peer, it in due]


def _may_repeat(message: Any, id: int) -> bool:
    """Whether this is a question of the present attempt, which does no harm twice."""
    kind = type(message)
    return (
        kind in _QUESTIONS and message.id == id and (kind in _TO_REPLICAS or not is_write(message))
    )

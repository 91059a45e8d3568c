"""Retransmission: if a healthy member has not answered a message for a second or two, the message
is sent again.

A member learns when its own link to a peer breaks. But two kinds of loss go unnoticed. Answers come
by the peer's own link, and if that link breaks, only the peer notices. A peer also drops messages
that exceed its bounded queues. Without retransmission, a request whose message or answer was lost
in these ways would wait for its whole timeout.

The repetition is the same message under the same id, so whichever answer comes first counts. Each
message is repeated once at most, and flow control does not count it twice.

A write goes to another region (data centre) only once, to a *relay*: an owner that passes it on to
the other owners there. If the link to any member of another region breaks, the unanswered messages
to that region are repeated at once, because that member may have been their relay.
"""

from __future__ import annotations

from math import inf
from typing import Any, Final

from dynamokv.protocol.base.effects import Effect, Send
from dynamokv.protocol.base.mechanism import Mechanism
from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.protocol.node_state import NodeState
from dynamokv.types import NodeId
from dynamokv.wire.schema import Trait, having, is_write

_QUESTIONS: Final = having(Trait.TAKES_CREDIT)
_TO_REPLICAS: Final = having(Trait.BY_KEYS)


class Retransmission(Mechanism):
    """Watches the pending requests of one member. A *question* is a message that expects an answer.

    The node calls ``upkeep`` once a second while it serves, and ``tick`` at the time ``due``.
    """

    upkeep_needs_ready = True

    def __init__[State: NodeState](self, pending: PendingRequests[State]) -> None:
        self._pending = pending
        self._seen: set[int] = set()  # the requests that were pending at the last upkeep
        self._without_relay: set[NodeId] = set()  # members whose region's relay may be gone

    def on_peer_down(self, peer: NodeId) -> None:
        state = self._pending.state
        if peer in state.ring.abroad and state.ring.topology is not None:
            # The peer is in another region, and may have been the relay that passes this node's
            # writes on there. So ``tick`` sends the questions to that region again at once.
            region_of = state.ring.topology.region_of
            self._without_relay.update(
                it for it in state.peers.up if region_of.get(it) == region_of[peer]
            )
            self.due = state.clock.monotonic()

    def tick(self, now: float) -> list[Effect]:
        peers = self._without_relay
        self._without_relay = set()
        self.due = inf
        ids = [*self._pending.operations] if peers else ()
        return [effect for id in ids for effect in self._send_again(id, peers, now)]

    def upkeep(self, now: float) -> list[Effect]:
        """Repeat the questions of requests that were pending at the last call too."""
        operations = self._pending.operations
        stalled = sorted(self._seen.intersection(operations))
        self._seen = set(operations)
        peers = self._pending.state.peers.up
        return [effect for id in stalled for effect in self._send_again(id, peers, now)]

    def _send_again(self, id: int, peers: set[NodeId], now: float) -> list[Effect]:
        """Repeat the unanswered questions of one request to these peers. They are found in
        ``operation.sent``, which has what the request has sent under its present id."""
        state = self._pending.state
        # This turns an operation of the fast path into the general one.
        operation = self._pending.full_operation(id)
        assert operation is not None
        # A slow member has probably lost nothing, and more work would make it slower.
        healthy = peers - state.peers.slow
        budget_ms = max(1, round((operation.deadline - now) * 1000))
        unanswered: list[Any] = [
            it
            for it in operation.sent
            if type(it) is Send and _may_repeat(it.message, id) and operation.waits_for(it.peer)
        ]
        # Forget the questions that are repeated here, so that none is repeated twice.
        operation.sent = [it for it in unanswered if it.peer not in healthy]
        due = [it for it in unanswered if it.peer in healthy]
        # The repetitions go directly to each peer, and not through a relay in its region.
        return [Send(peer, it._replace(budget_ms=budget_ms)) for peer, it in due]


def _may_repeat(message: Any, id: int) -> bool:
    """Whether this is a question of the present attempt, and can safely be delivered twice."""
    is_current = type(message) in _QUESTIONS and message.id == id
    # ``_TO_REPLICAS`` are the messages from a coordinator to the owners, which may get them twice.
    # Any other question is a forwarded request, and its coordinator could apply a write twice.
    return is_current and (type(message) in _TO_REPLICAS or not is_write(message))

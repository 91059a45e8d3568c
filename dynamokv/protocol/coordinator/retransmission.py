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
    - Each question is sent again once at most. It takes no further credit.
"""

from __future__ import annotations

from typing import Any, Final

from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.protocol.effects import Effect, Send
from dynamokv.protocol.mechanism import Mechanism
from dynamokv.protocol.node_state import NodeState
from dynamokv.wire.schema import Trait, having, is_write

_QUESTIONS: Final = having(Trait.TAKES_CREDIT)
_TO_REPLICAS: Final = having(Trait.BY_KEYS)


class Retransmission(Mechanism):
    """Watches the pending requests of one member."""

    upkeep_needs_ready = True

    def __init__(self, pending: PendingRequests[NodeState]) -> None:
        self._pending = pending
        self._seen: set[int] = set()

    def upkeep(self, now: float) -> list[Effect]:
        """Repeat the questions of requests that were pending at the last call too."""
        operations = self._pending.operations
        stalled, self._seen = sorted(self._seen.intersection(operations)), set(operations)
        return [effect for id in stalled for effect in self._send_again(id, now)]

    def _send_again(self, id: int, now: float) -> list[Effect]:
        state, operation = self._pending.state, self._pending.full_operation(id)
        assert operation is not None
        healthy, budget_ms = state.up - state.slow, max(1, round((operation.deadline - now) * 1000))
        unanswered: list[Any] = [
            it
            for it in operation.sent
            if type(it) is Send and _may_repeat(it.message, id) and operation.waits_for(it.peer)
        ]
        operation.sent = [it for it in unanswered if it.peer not in healthy]
        due = [it for it in unanswered if it.peer in healthy]
        return [Send(peer, message._replace(budget_ms=budget_ms)) for peer, message in due]


def _may_repeat(message: Any, id: int) -> bool:
    """Whether this is a question of the present attempt, which does no harm twice."""
    kind = type(message)
    return (
        kind in _QUESTIONS and message.id == id and (kind in _TO_REPLICAS or not is_write(message))
    )

"""Dispatch of all messages for atomic keys: to the operation that coordinates a request, to the
owner that does so, or to this node's part as an owner."""

from __future__ import annotations

from typing import Any, Final

from dynamokv.protocol import standing
from dynamokv.protocol.atomic.batch import AtomicBatchOp
from dynamokv.protocol.atomic.operation import AtomicOp, first_up
from dynamokv.protocol.atomic.reads import AtomicReadsOp
from dynamokv.protocol.atomic.replica import (
    awaits_repair,
    marks,
    serve_claim,
    serve_claim_all,
    serve_propose,
    serve_propose_all,
)
from dynamokv.protocol.atomic.survey import Surveys
from dynamokv.protocol.coordinator.fast_path import FastHandler, serve_current
from dynamokv.protocol.coordinator.forward import ForwardOp
from dynamokv.protocol.coordinator.pending import PendingOperation, PendingRequests
from dynamokv.protocol.effects import LOCAL, Effect, Origin, answer
from dynamokv.protocol.membership.request_gate import Handler
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.overload.admission import Refusal
from dynamokv.protocol.overload.memory import atomic_grows
from dynamokv.protocol.read_leases.replies import only_reads
from dynamokv.wire.atomic import (
    AtomicBatch,
    AtomicBatchDone,
    AtomicDone,
    Claim,
    ClaimAll,
    Claimed,
    Outbid,
    Propose,
    ProposeAll,
)
from dynamokv.wire.messages import Failed, FailedCode, Siblings
from dynamokv.wire.schema import Trait, having

REQUESTS: Final = having(Trait.ATOMIC)
"""What applications ask for."""

QUESTIONS: Final[dict[type[Any], Handler]] = {
    Claim: serve_claim,
    ClaimAll: serve_claim_all,
    Propose: serve_propose,
    ProposeAll: serve_propose_all,
}
"""What a coordinator asks the owners, and how they serve it."""


SEEN_MAX: Final = 4096
"""Requests of others that a coordinator recognises if they arrive twice."""


def _leads(state: NodeState, name: bytes) -> bool:
    """Whether this node is the owner that coordinates a key, and can do so."""
    is_first = first_up(state, name) == state.node_id
    return is_first and not awaits_repair(state, state.locate(name)[0], standing.PROPOSE)


class AtomicCoordinator:
    """Begins the requests for atomic keys of one node."""

    def __init__(self, state: NodeState, pending: PendingRequests[NodeState]) -> None:
        self._state = state
        self._pending = pending
        self._surveys = Surveys(state, pending.new_id)
        # By sender, id and epoch. When the first set is full, it takes the place of the second.
        self._seen: tuple[set[tuple[bytes, int, int]], ...] = (set(), set())

    def begin(self, origin: Origin, request: Any) -> list[Effect]:
        """Start a request, or pass that of the application on to the owner that coordinates it."""
        state, new_id = self._state, self._pending.new_id
        now = state.clock.monotonic()
        operation: PendingOperation[NodeState]
        batched = type(request) is AtomicBatch
        if origin.peer != LOCAL and not self._is_new((origin.peer, origin.id, request.epoch)):
            return []
        if origin.peer == LOCAL and only_reads(request) and state.owns(request.names[0]):
            operation = AtomicReadsOp(origin, request, now, new_id, self._surveys)
        elif origin.peer == LOCAL and not _leads(state, request.names[0]):
            if batched:
                request = request._replace(confirmed=marks(state, request.names))
            operation = ForwardOp(new_id(), origin, request, now + request.budget_ms / 1000)
        elif state.memory_full and (full := self._lack_of_room(request)):
            if not batched:
                return self._pending.pass_on(origin, request, full)
            # The sender repeats the calls one by one, so that reads and deletes pass.
            return [
                answer(
                    origin, Failed.because(origin.id, FailedCode.REGROUP, full.text, no_room=True)
                )
            ]
        elif batched:
            operation = AtomicBatchOp(origin, request, now, new_id, self._surveys)
        else:
            operation = AtomicOp(origin, request, now, new_id, self._surveys)
        return self._pending.start(operation, now)

    def _lack_of_room(self, request: Any) -> Refusal | None:
        """The refusal of a request that adds data."""
        state = self._state
        full, keys = state.memory_full, state.locate_all(request.names)[0]
        return full if atomic_grows(request, keys, state.readable) else None

    def _is_new(self, request: tuple[bytes, int, int]) -> bool:
        """Whether a request comes for the first time. If one that did nothing came again later, it
        might do something, which its sender would never know."""
        last, before = self._seen
        if request in last or request in before:
            return False
        last.add(request)
        if len(last) >= SEEN_MAX:
            self._seen = set(), last
        return True

    def fast_handlers(self, answer: FastHandler) -> dict[type[Any], FastHandler]:
        """Handlers of the messages for atomic keys, for the fast path."""

        def begin(state: NodeState, peer: bytes, request: Any) -> list[Effect] | None:
            return self.begin(Origin(peer, request.id), request) if state.writable else None

        state = self._state
        return {
            **dict.fromkeys(REQUESTS, serve_current(state, begin)),
            **{kind: serve_current(state, serve) for kind, serve in QUESTIONS.items()},
            **dict.fromkeys((Claimed, Outbid, Siblings, AtomicDone, AtomicBatchDone), answer),
        }

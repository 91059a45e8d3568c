"""Backpressure at the coordinator: a request for large records waits until they fit into memory.

A small request can hold much memory: a put with a context keeps the key's siblings, and a round of
Paxos keeps the old value. ``state.load.large_records`` bounds that, as a semaphore of bytes with a
queue. Its ``waiting`` are the queued requests, its ``turns`` those that have left the queue with a
reservation, and ``merges`` counts the large writes of peers that are only partly stored.

While that semaphore is busy, a write passes ``in_turn`` before it starts, which may put a
``WaitingOp`` in its place. At its turn, the request is routed anew, because the ring and this
member may have changed meanwhile. Later requests for its keys wait behind it, so that the writes of
a key keep their order.

A *barrier* is a write by which a worker learns that all earlier writes are durable, before it
repeats a put whose answer was lost. So it stays behind all waiting writes, or the worker could
repeat one of them.

So a large write passes ``in_turn`` twice. The first time, its ``WaitingOp`` joins the queue
(``wait``), and ``is_awaited`` becomes true for its keys. Once it is the first, and there is room,
``reserve`` enters it in ``turns``, and the request is routed again. The second time, ``in_turn``
finds it there, and lets it start. It is marked ``is_paced``, so the table of pending requests does
not refuse it for a backlog of messages, and ends its turn (``release``) once it has started.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import compress
from typing import Final

from dynamokv.protocol.base.effects import Effect, Received, Request, Requeue, answer, refuse
from dynamokv.protocol.coordinator.operation import PendingOperation
from dynamokv.protocol.coordinator.retries import BACKGROUND_TICKETS
from dynamokv.protocol.node_state import MemberState, NodeState
from dynamokv.protocol.overload.admission import Refusal
from dynamokv.protocol.overload.large_records import LARGE_RECORDS_BYTES
from dynamokv.wire.messages import Failed, Message, PutRequest, RefusedReason, Replicate
from dynamokv.wire.stored.keys import is_barrier_row
from dynamokv.wire.stored.record import size_of

WAITING_SHARE: Final = 0.8
"""The share of its timeout for which a request may wait. A write that began later might time out,
and its outcome be unknown."""

POLL_SECONDS: Final = 0.005
"""How often the first request looks for room. Not every request that ends wakes it up."""

_TOO_LATE: Final = Refusal(
    "overloaded_bytes",
    "the request has waited too long behind others for large values: pass a longer timeout",
)


def in_turn(
    state: NodeState,
    operation: PendingOperation[MemberState],
    on_turn: Callable[[], object] = tuple,
) -> PendingOperation[MemberState]:
    """What to start while the member is busy: this put or round of Paxos, or a ``WaitingOp``.

    Paxos passes ``on_turn``, to forget the waiting request before it comes again. The default does
    nothing.
    """
    large, origin, request = state.load.large_records, operation.origin, operation.request
    if origin in large.turns or origin.id < BACKGROUND_TICKETS:
        # It has waited already, or is one of the member's own background requests.
        operation.is_paced = True
        return operation
    large.release(origin, operation.began)  # Expired turns must not keep the fast path closed.
    keys = state.ring.locate_all(request.names)[0]
    # A put without a context keeps no stored value. A round of Paxos keeps that of each key.
    read = compress(keys, request.contexts) if type(request) is PutRequest else dict.fromkeys(keys)
    size_bytes = sum([size_of(state.store.peek(key, head=True) or b"") for key in read])
    if size_bytes > LARGE_RECORDS_BYTES or large.is_awaited(request.names) or _is_barrier(keys):
        return WaitingOp(operation, size_bytes, on_turn)
    return operation


def refuse_barrier(state: NodeState, peer: bytes, write: Replicate) -> list[Effect]:
    """The refusal of a peer's barrier that would overtake deferred writes. It is sent again."""
    large = state.load.large_records
    if not ((large.waiting or large.merges) and _is_barrier(write.keys)):
        return []
    return refuse(peer, write.id, RefusedReason.NOT_READY, "earlier writes wait for memory")


def _is_barrier(keys: list[bytes]) -> bool:
    return len(keys) == 1 and is_barrier_row(keys[0])


class WaitingOp(PendingOperation[NodeState]):
    """A request in the queue, whose stored records have ``size_bytes``. ``on_turn`` is called
    before it is routed again."""

    is_paced = True

    def __init__(
        self,
        operation: PendingOperation[MemberState],
        size_bytes: int,
        on_turn: Callable[[], object],
    ) -> None:
        super().__init__(operation.id, operation.origin, operation.request, operation.began)
        self._size_bytes, self._on_turn = size_bytes, on_turn
        self.turn = self._until = self.began + WAITING_SHARE * (self.deadline - self.began)

    def start(self, state: NodeState) -> list[Effect]:
        """Join the queue. After a restart, the request keeps its place."""
        large = state.load.large_records
        if self.id not in large.waiting:
            # The first in the queue looks for room at once. The table wakes the others later.
            self.turn = self.turn if large.waiting else self.began
            large.wait(self.id, self.request.names)
        return []

    def on_timer(self, state: NodeState, now: float) -> list[Effect]:
        """The request is the first in the queue, or its time is over."""
        peer, id = origin = self.origin
        if now >= self._until:
            self.done = True
            return [answer(origin, Failed.because(id, *state.overloaded(_TOO_LATE)))]
        large = state.load.large_records
        overtakes = large.merges and _is_barrier(state.ring.locate_all(self.request.names)[0])
        if overtakes or not large.reserve(origin, self._size_bytes, now):
            self.turn = now + POLL_SECONDS
            return []
        self.done = True
        self._on_turn()
        request = self.request._replace(budget_ms=max(1, int((self.deadline - now) * 1000)))
        # Pass the request to the router again, as the peer's message or the application's call.
        return [Requeue(Received(peer, request) if peer else Request(id, request))]

    def waits_for(self, peer: bytes) -> bool:
        """It has asked nobody."""
        return False

    def on_reply(self, state: NodeState, peer: bytes, message: Message) -> list[Effect]:
        """Ignore a stray answer."""
        return []

    def on_failure(
        self, state: NodeState, peer: bytes, reason: str, *, untouched: bool
    ) -> list[Effect]:
        """Ignore a stray refusal."""
        return []

"""Backpressure at the coordinator: a request for large records waits until they fit into memory.

Admission control counts the bytes of requests, but a small request can hold much memory. A put with
a context keeps the key's stored siblings in memory, and a round of Paxos keeps the old value. A
thousand small updates of values of 1 MiB would hold a gigabyte.

So ``LargeRecords``, a semaphore of bytes, bounds the stored records that requests hold. While the
bound is reached, or a request waits for the semaphore, puts and rounds of Paxos start through
``start_in_turn``. A request with small records starts at once. A request with large records is
deferred: the runtime keeps it until its bytes are reserved. It is then routed again from the start,
because the ring and this member may have changed meanwhile.

One kind of small write waits too. Before a worker process repeats a put whose answer was lost, it
sends a *barrier*: a write whose acknowledgement proves that all earlier writes are durable. But a
replica merges a peer's large write into its store in several steps. If a barrier ran between two of
those steps, it would be acknowledged before the large write is durable.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import compress

from dynamokv.protocol.base.effects import Defer, Effect, Origin, WaitCondition, refuse
from dynamokv.protocol.coordinator.operation import PendingOperation
from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.protocol.coordinator.retries import BACKGROUND_TICKETS
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.overload.large_records import LARGE_RECORDS_BYTES, LargeRecords
from dynamokv.records.keys import is_barrier_row
from dynamokv.records.record import size_of
from dynamokv.wire.messages import PutRequest, RefusedReason, Replicate


def start_in_turn[State: NodeState](
    pending: PendingRequests[State],
    operation: PendingOperation[State],
    on_turn: Callable[[], object] = lambda: None,
) -> list[Effect]:
    """Start a put or a round of Paxos while memory is short, or defer its request.

    A request is deferred by the effect ``Defer``. The runtime then polls ``_ForMemory.may_go``
    until the request has its *turn*, a reservation of its bytes.

    ``on_turn`` is called just before a deferred request is routed again. Paxos uses it to forget
    the request, which would otherwise seem to arrive twice.
    """
    state = pending.state
    origin = operation.origin
    request = operation.request
    large = state.load.large_records  # the semaphore
    has_reservation = origin in large.turns  # It was deferred before, and now has its turn.
    is_background = origin.id < BACKGROUND_TICKETS  # the member's own, such as an eviction
    # While incoming messages queue up, the table of pending requests refuses some new requests. It
    # never refuses a request whose ``is_paced`` is set.
    operation.is_paced = has_reservation or is_background
    if not operation.is_paced:
        keys = state.ring.locate_all(request.names)[0]
        # Add up the stored records that the request will hold in memory. A put holds those of the
        # keys that have a context, and a round of Paxos those of all its keys.
        is_put = type(request) is PutRequest
        kept = compress(keys, request.contexts) if is_put else dict.fromkeys(keys)
        size_bytes = sum([size_of(state.store.peek(key, head=True) or b"") for key in kept])
        # ``merges`` counts the large writes of peers that are half merged.
        would_overtake_merge = large.merges and _is_barrier(keys)
        if size_bytes > LARGE_RECORDS_BYTES or would_overtake_merge:
            return [Defer(origin, request, _ForMemory(large, origin, size_bytes, on_turn))]
    return pending.start(operation, operation.began)


def refuse_barrier(state: NodeState, peer: bytes, write: Replicate) -> list[Effect]:
    """Refuse a barrier that a peer replicates, if an earlier write is only half merged (``merges``
    counts such writes). The worker then sends another barrier. Returns no effects for any other
    write."""
    if not (state.load.large_records.merges and _is_barrier(write.keys)):
        return []
    return refuse(peer, write.id, RefusedReason.NOT_READY, "earlier writes wait for memory")


def _is_barrier(keys: list[bytes]) -> bool:
    return len(keys) == 1 and is_barrier_row(keys[0])


class _ForMemory(WaitCondition):
    """The wait of a request whose stored records have ``size_bytes``. A request with small records
    waits only if it is a barrier, and then until no write is half merged."""

    def __init__(
        self, large: LargeRecords, origin: Origin, size_bytes: int, on_turn: Callable[[], object]
    ) -> None:
        # Waits with the same ``resource`` take turns.
        self.resource = self._large = large
        self._origin = origin
        self._size_bytes = size_bytes
        self._on_turn = on_turn
        # New requests with large records now queue too, and do not take this request's room.
        large.add_waiting(1)

    def may_go(self) -> bool:
        is_barrier = self._size_bytes <= LARGE_RECORDS_BYTES
        if is_barrier and self._large.merges:
            return False
        if has_turn := self._large.reserve(self._origin, self._size_bytes):
            self._on_turn()
        return has_turn

    def end(self) -> None:
        self._large.release(self._origin)
        self._large.add_waiting(-1)

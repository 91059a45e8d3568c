"""Backpressure at the coordinator: a request for large records waits until they fit into memory.

A small request can hold much memory: a put with a context keeps the key's siblings, and a round of
Paxos keeps the old value. ``LargeRecords`` bounds that, as a semaphore of bytes. It is *busy* while
its bound is reached, or some request is deferred. Requests then start through ``start_in_turn``,
which may defer them. At its turn, a request is routed anew, because the ring and this member may
have changed meanwhile.

A *barrier* is a write by which a worker learns that all earlier writes are durable, before it
repeats a put whose answer was lost. So it must not overtake a *paused merge*: a peer's write that
is too large to merge in one step, and is between two steps.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import compress

from dynamokv.protocol.base.effects import Defer, Effect, Origin, WaitCondition, refuse
from dynamokv.protocol.coordinator.operation import PendingOperation
from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.protocol.coordinator.retries import BACKGROUND_TICKETS
from dynamokv.protocol.node_state import MemberState, NodeState
from dynamokv.protocol.overload.large_records import LARGE_RECORDS_BYTES, LargeRecords
from dynamokv.records.keys import is_barrier_row
from dynamokv.records.record import size_of
from dynamokv.wire.messages import PutRequest, RefusedReason, Replicate


def start_in_turn(
    pending: PendingRequests[MemberState],
    operation: PendingOperation[MemberState],
    on_turn: Callable[[], object] = lambda: None,
) -> list[Effect]:
    """Start a put or a round of Paxos while the member is busy, or defer its request.

    Paxos passes ``on_turn``, to forget the request before it comes again.
    """
    state = pending.state
    origin = operation.origin
    request = operation.request
    large = state.load.large_records
    # It need not wait if it has waited already: ``turns`` then has its reservation. Nor does the
    # member's own background request, whose ticket is below ``BACKGROUND_TICKETS``. The table of
    # pending requests reads ``is_paced``, and does not refuse such a request for a long queue.
    operation.is_paced = origin in large.turns or origin.id < BACKGROUND_TICKETS
    if not operation.is_paced:
        keys = state.ring.locate_all(request.names)[0]
        # A put without a context keeps no stored value. A round of Paxos keeps that of each key.
        is_put = type(request) is PutRequest
        kept = compress(keys, request.contexts) if is_put else dict.fromkeys(keys)
        size_bytes = sum([size_of(state.store.peek(key, head=True) or b"") for key in kept])
        if size_bytes > LARGE_RECORDS_BYTES or (large.merges and _is_barrier(keys)):
            return [Defer(origin, request, _ForMemory(large, origin, size_bytes, on_turn))]
    return pending.start(operation, operation.began)


def refuse_barrier(state: NodeState, peer: bytes, write: Replicate) -> list[Effect]:
    """The refusal of a peer's barrier that would overtake a merge, after which the worker sends
    another. No effects for any other write. ``merges`` counts the merges that have paused."""
    if not (state.load.large_records.merges and _is_barrier(write.keys)):
        return []
    return refuse(peer, write.id, RefusedReason.NOT_READY, "earlier writes wait for memory")


def _is_barrier(keys: list[bytes]) -> bool:
    return len(keys) == 1 and is_barrier_row(keys[0])


class _ForMemory(WaitCondition):
    """The wait of a request whose stored records have ``size_bytes``. A request with small records
    waits only if it is a barrier, and then until no merge is paused."""

    def __init__(
        self, large: LargeRecords, origin: Origin, size_bytes: int, on_turn: Callable[[], object]
    ) -> None:
        # Waits with the same ``resource`` take turns.
        self.resource = self._large = large
        self._origin = origin
        self._size_bytes = size_bytes
        self._on_turn = on_turn
        large.add_waiting(1)  # keeps it busy, so that new requests do not take this one's room

    def may_go(self) -> bool:
        if self._large.merges and self._size_bytes <= LARGE_RECORDS_BYTES:
            return False
        if has_turn := self._large.reserve(self._origin, self._size_bytes):
            self._on_turn()
        return has_turn

    def end(self) -> None:
        self._large.release(self._origin)
        self._large.add_waiting(-1)

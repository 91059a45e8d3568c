"""The first steps of every write at its coordinator: admit it, and replicate it.

Writes of ordinary keys, of sets and of atomic (Paxos) keys all use these functions. So does the
*fast path*, the shortcut that the most common writes take. These writes differ only in how they
make their records, and in whose answers count. A rule for all writes belongs here.

A key's *owners* are the N members that store it. Once enough of them have stored a write,
``NodeState.acknowledge`` answers it.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from dynamokv.ports import Row
from dynamokv.protocol.base.effects import LOCAL, Effect, Origin, Send, Write, WriteFailed, Written
from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica import eligibility
from dynamokv.protocol.replica.requests import grows
from dynamokv.records.keys import partition_of
from dynamokv.util.classes import constructor
from dynamokv.wire.messages import Message

# Each of these functions builds the same object as a call of its class, but faster.
_new_send = constructor(Send)
_new_write = constructor(Write)
_new_write_failed = constructor(WriteFailed)
_new_written = constructor(Written)


def admit[State: NodeState](
    pending: PendingRequests[State], origin: Origin, request: Any, *, is_first: bool = True
) -> list[Effect] | None:
    """``None`` if this node may coordinate a write: it owns the key, its replica is healthy, and it
    has room. Otherwise, the effects that forward or refuse the request.

    ``is_first`` is false if another owner is preferred as the coordinator. The application's
    request is then forwarded."""
    state = pending.state
    # Only the application's own requests are forwarded, so that none goes round in circles.
    if origin.peer == LOCAL:
        partitions = (partition_of(state.ring.locate(name)[0]) for name in request.names)
        # A reason if the disk refuses writes, or this copy may have lost some; else ``None``.
        unfit = state.health.why_not(eligibility.COORDINATE, partitions)
        if unfit or not is_first or not state.ring.owns(request.names[0]):
            return pending.forward(origin, request)
    # ``memory_full`` is the refusal to give while the store is at its size limit, and else
    # ``None``. A full member still takes writes that add no data, such as deletes. A write that
    # adds data goes to ``pass_on``, which forwards it if it comes from the application, and refuses
    # it if it comes from a peer.
    full = state.health.memory_full
    return pending.pass_on(origin, request, full) if full and grows(state, request) else None


def replicate(
    state: NodeState, id: int, rows: Iterable[Row] | None, message: Message, peers: Sequence[bytes]
) -> list[Effect]:
    """Store these rows, if this node takes part, and send the message to the other owners.
    ``rows`` is ``None`` if this node stores nothing. Otherwise the runtime reports ``Written`` with
    this request id once the rows are durable, or ``WriteFailed`` if the disk refuses them."""
    effects: list[Effect] = []
    if rows is not None:
        staged = state.reader.stage(rows)  # Later writes see the rows before they are durable.
        failed = _new_write_failed(id, reason="")  # The runtime fills in the reason.
        effects.append(_new_write(staged, _new_written(id), failed))
    for peer in peers:
        effects.append(_new_send(peer, message))
    # Read leases have messages that travel along with a write. Some recall the copies that other
    # processes cache, and some announce that earlier writes have ended. Without leases there are no
    # such messages.
    return effects + state.sent_with_write(peers)

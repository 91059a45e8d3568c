"""The entrance to the fast path: its handlers, by type of request and of message.

The fast path serves the common requests of a healthy ring with less CPU time. The router, which
receives all of a member's events, tries these handlers first while this member is healthy. A
handler returns the effects to carry out, or ``None`` to leave its event to the general path, which
can handle every case.

A request carries the ``version`` of the ring under which its sender chose the owners, and its
``budget_ms``, the time that it had left when it was sent. ``queue_delay`` knows how long the
request has waited since.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from dynamokv.protocol.base.effects import Effect, Origin
from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.protocol.extensions.paxos.dispatch import REQUESTS, AtomicCoordinator
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.protocol.fast_path import atomic_routing, get, put, submitted
from dynamokv.protocol.fast_path.quorum_of_two import FastQuorums
from dynamokv.protocol.replica.requests import serve_fetch, serve_replicate
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import Nack, Promise
from dynamokv.wire.messages.submissions import Submit

type FastStart = Callable[[Origin, Any], list[Effect] | None]
"""Called with (origin, request). The origin is the peer or the local call that gets the reply."""

type FastHandler = Callable[[bytes, Any], list[Effect] | None]
"""Called with (sender, message)."""

_ANSWERS: Final = m.DigestMatch, Promise, Nack, m.AtomicDone, m.AtomicBatchDone


class FastPath:
    """The fast path of one member. ``pending`` is its table of unanswered requests, and ``general``
    the general path's coordinator of atomic (Paxos) keys.

    Attributes:
        requests: handlers of the requests of this process's application.
        messages: handlers of what clients and other members send.
        on_stored: called when an owner (a replica), such as this member, has stored a write.
        on_proposal: called when the Paxos Accept arrives for an atomic write that this member has
            submitted to the key's coordinator (``submitted.py``).
        submit_for: passes a client's atomic write on to its coordinator, which is far away.
        healthy_others: a cache of the peers that the fast path can use. The router clears it after
            any event that may change a peer's health.
    """

    def __init__(self, pending: PendingRequests[ExtendedState], general: AtomicCoordinator) -> None:
        state = pending.state
        quorums = FastQuorums(pending)
        atomic = atomic_routing.AtomicRouting(quorums, general)
        ordinary: dict[type[Any], FastStart] = {
            m.GetRequest: partial(get.start, quorums),
            m.PutRequest: partial(put.start, quorums),
        }
        self.requests = ordinary | dict.fromkeys(REQUESTS, atomic.start)
        self.messages: dict[type[Any], FastHandler] = {
            **{kind: _start_for_peer(state, start) for kind, start in ordinary.items()},
            m.Fetch: _if_current(state, serve_fetch),
            m.Replicate: _if_current(state, serve_replicate, is_replica_write=True),
            # The acceptor's handlers of Prepare and Accept.
            **{kind: _if_current(state, serve) for kind, serve in general.questions.items()},
            **dict.fromkeys((*REQUESTS, Submit), _if_current(state, atomic.on_request)),
            **dict.fromkeys(_ANSWERS, quorums.on_answer),
            m.Replicated: quorums.on_stored,
            m.Siblings: quorums.on_siblings,
        }
        self.on_stored = quorums.on_stored
        self.healthy_others = quorums.healthy_others
        self.on_proposal = partial(submitted.on_proposal, quorums)
        self.submit_for = atomic.submit_for


def _start_for_peer(state: ExtendedState, start: FastStart) -> FastHandler:
    """The handler of a get or put that a client, or a member without a copy, sends here."""
    queue_delay = state.load.queue_delay

    def handle(peer: bytes, request: m.GetRequest | m.PutRequest) -> list[Effect] | None:
        now = state.clock.monotonic()
        if queue_delay.is_over(peer, request.budget_ms) or queue_delay.is_behind(now):
            return None  # it has timed out in the queue, or this member is overloaded
        if request.version != state.ring.version:
            return None  # the sender has another topology, so the owners may differ
        return start(Origin(peer, request.id), request)

    return handle


def _if_current(
    state: ExtendedState,
    serve: Callable[[ExtendedState, bytes, Any], list[Effect] | None],
    *,
    is_replica_write: bool = False,
) -> FastHandler:
    """Serve only messages that name this member's topology, and have not timed out in the queue.

    A coordinator's write to this replica (``is_replica_write``) has two more conditions. Its sender
    must be a member. And this member must not be in the middle of merging a large write
    (``large.is_busy``). The reason is that the new write could be a *barrier*, whose answer says
    that all earlier writes are durable. Only the general path makes a barrier wait for the large
    write.
    """
    ring = state.ring
    is_over = state.load.queue_delay.is_over
    large = state.load.large_records

    def handle(peer: bytes, message: Any) -> list[Effect] | None:
        if message.version != ring.version or is_over(peer, message.budget_ms):
            return None
        if is_replica_write and (peer not in ring.member_ids or large.is_busy):
            return None
        return serve(state, peer, message)

    return handle

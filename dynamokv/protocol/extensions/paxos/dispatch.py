"""Starts the Paxos round that serves a request for atomic keys, or forwards the request.

An atomic key is a register that its owners (replicas) decide by Paxos. Any owner can read it for
its own application. Other requests go to the *coordinator*, the first owner that is up, so that
proposers do not compete.

The router calls ``AtomicCoordinator.begin`` for each request that the fast path has not taken. A
request's ``origin`` says who gets the reply: a peer, or this process's application (``LOCAL``).

There are three kinds of round: ``AtomicOp`` for one request, ``AtomicBatchOp`` for several, and
``AtomicReadsOp`` for reads at any owner, which need no coordinator.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from dynamokv.protocol.base.effects import LOCAL, Effect, Origin
from dynamokv.protocol.coordinator.operation import PendingOperation
from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.protocol.coordinator.waiting import start_in_turn
from dynamokv.protocol.coordinator.write_path import admit
from dynamokv.protocol.extensions.leases.replies import only_reads
from dynamokv.protocol.extensions.paxos import acceptor_requests as acceptor
from dynamokv.protocol.extensions.paxos.batch import AtomicBatchOp
from dynamokv.protocol.extensions.paxos.operation import AtomicOp
from dynamokv.protocol.extensions.paxos.reads import AtomicReadsOp
from dynamokv.protocol.extensions.paxos.updater import RegisterUpdater
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.protocol.membership.request_gate import Handler
from dynamokv.protocol.replica import eligibility
from dynamokv.ring.record import replicas_of
from dynamokv.wire.messages.atomic import Accept, AcceptAll, AtomicBatch, Prepare, PrepareAll
from dynamokv.wire.schema import Trait, having

_Submit = Callable[[Origin, Any], "list[Effect] | None"]

REQUESTS: Final = having(Trait.ATOMIC)
"""The types of message with which applications read and write atomic keys."""

SEEN_MAX: Final = 4096
"""A coordinator remembers at least this many recent requests, to drop duplicates."""


def _leads(state: ExtendedState, name: bytes) -> bool:
    """Whether this node is the owner that coordinates a key, and can do so."""
    is_first = state.proposer.coordinator_of(name) == state.node_id
    key, _ = state.ring.locate(name)
    # An owner cannot coordinate while its copy of the partition may lack data.
    return is_first and not acceptor.awaits_repair(state, key, eligibility.PROPOSE)


def passes_on(state: ExtendedState, sender: bytes, name: bytes) -> bool:
    """Whether this node treats a peer's request as if its own application had made it, and so does
    not become the request's coordinator.

    Usually a sender has chosen this node as the coordinator. But if the coordinator is far away, a
    sender without a copy of the key chooses its nearest owner, which has to pass the request on.
    """
    _, owners = state.ring.locate(name)
    # ``distances`` lists only the members that are far away.
    is_far = state.proposer.coordinator_of(name) in state.round_trips.distances
    # A sender that owns the key, or will own it after a move, never asks another owner to pass a
    # request on. Such a sender's request is coordinated here, so no request goes round in circles
    # between owners.
    return is_far and state.node_id in owners and sender not in replicas_of(owners)


class AtomicCoordinator:
    """Starts the requests for atomic keys that reach one node."""

    def __init__(self, pending: PendingRequests[ExtendedState], updater: RegisterUpdater) -> None:
        self._state = pending.state
        self._pending = pending
        self.updater = updater
        # The acceptor's handlers, by type of message. The router and the fast path call them.
        self.questions: dict[type[Any], Handler] = {
            Prepare: acceptor.serve_prepare,
            PrepareAll: acceptor.serve_prepare_all,
            Accept: partial(acceptor.serve_accept, updater.lock_timers),
            AcceptAll: partial(acceptor.serve_accept_all, updater.lock_timers),
        }
        # The recent requests of peers, as (sender, id, topology version), in two generations. When
        # the first set is full, it replaces the second.
        self._seen: tuple[set[tuple[bytes, int, int]], ...] = (set(), set())

    def begin(self, origin: Origin, request: Any, submit: _Submit | None = None) -> list[Effect]:
        """Take a request of the application or of a peer. ``submit`` passes a peer's write on to a
        distant coordinator, more quickly than forwarding does. It returns ``None`` if the write has
        to be forwarded after all.
        """
        state = self._state
        peer = origin.peer
        if peer != LOCAL:
            if not self.is_new((peer, origin.id, request.version)):
                return []
            # ``distances`` is empty unless some member is far away.
            if state.round_trips.distances and passes_on(state, peer, request.names[0]):
                return self._pass_on(origin, request, submit)
        return self.start(origin, request)

    def start(self, origin: Origin, request: Any) -> list[Effect]:
        """Start a request that is no duplicate. ``admit`` forwards it if another owner is the
        coordinator, and refuses it if this node has no room for more requests.
        """
        state = self._state
        pending = self._pending
        is_own = origin.peer == LOCAL
        kind: type[Any] = AtomicBatchOp if type(request) is AtomicBatch else AtomicOp
        is_own_read = is_own and only_reads(request)
        if is_own_read and state.ring.owns(request.names[0]) and not state.health.stalled:
            kind = AtomicReadsOp
        else:
            # A peer has chosen this node as the coordinator, so its request is not forwarded again.
            leads = not is_own or _leads(state, request.names[0])
            if (effects := admit(pending, origin, request, is_first=leads)) is not None:
                return effects
        now = state.clock.monotonic()
        operation = kind(state.new_id(), origin, request, now, self.updater)
        # The member is busy if large records fill their share of memory, or if incoming messages
        # have been waiting long to be read (``late_since``). With such a backlog, ``pending.start``
        # may refuse a peer's request as overload. But calls on large values can cause that backlog
        # by themselves. So on a busy member, such a call waits until memory is free, and is not
        # refused as overload after that wait.
        is_busy = state.load.large_records.is_busy or state.load.queue_delay.late_since is not None
        return self._in_turn(operation) if is_busy else pending.start(operation, now)

    def _in_turn(self, operation: PendingOperation[ExtendedState]) -> list[Effect]:
        """Start an operation at once if its keys' stored records are small, if its request has
        waited already, or if it comes from one of this member's background tasks.

        Otherwise the operation is discarded unstarted, and only its request waits until memory is
        reserved for it. The router then passes the request in again, which makes a new operation.
        ``_forget`` runs just before, so that the request is not dropped as a duplicate.
        """
        seen_as = *operation.origin, operation.request.version
        return start_in_turn(self._pending, operation, partial(self._forget, seen_as))

    def _forget(self, request: tuple[bytes, int, int]) -> None:
        for seen in self._seen:
            seen.discard(request)

    def _pass_on(self, origin: Origin, request: Any, submit: _Submit | None) -> list[Effect]:
        """Serve a peer's request as if this node's application had made it, because the key's
        coordinator is far away.
        """
        state = self._state
        pending = self._pending
        if only_reads(request):
            now = state.clock.monotonic()
            reads = AtomicReadsOp(state.new_id(), origin, request, now, self.updater)
            is_busy = state.load.large_records.is_busy
            return self._in_turn(reads) if is_busy else pending.start(reads, now)
        submitted = submit(origin, request) if submit else None
        return submitted or pending.forward(origin, request)

    def is_new(self, request: tuple[bytes, int, int]) -> bool:
        """Note a request, and return whether it comes for the first time. Duplicates have to be
        dropped: a compare-and-set that has failed could succeed the second time, after its sender
        was told that it had failed."""
        last, before = self._seen
        if request in last or request in before:
            return False
        last.add(request)
        if len(last) >= SEEN_MAX:
            self._seen = set(), last
        return True

"""The table of pending requests: passes each answer, failure and timer to its operation.

An *operation* is the state machine of one request: a put, a get, or a request that is forwarded to
another coordinator. It decides for itself, and returns effects. The table admits it, finds it by
its request id, restarts it when the ring has changed, and drops it when it is done. Members and
clients use the same table. An operation has a ``deadline``, and a ``turn``: the time at which it
wants its timer to fire next, as for a hedged read. Both are in monotonic seconds.

A ``FastOperation`` is a cheaper form of an operation, for a healthy ring. The answers that it
expects bypass this table. Before any other event reaches it, the table converts it into the
general, *full* operation.

A request enters by ``start``, or by ``enter`` if it is a fast one. ``reply``, ``fail`` and ``tick``
pass it its events, and ``_account`` follows each step. An operation that is ``done`` leaves by
``end``. If it ``has_failed``, ``retries`` may hold its reply back, and later submit the call anew.

The table also keeps the accounts of the overload protection. Admission control limits the number
and the bytes of pending requests, so each request counts there from its start to its end. Flow
control limits the unanswered messages to each peer, so each message holds some of that peer's
*credit* until it is answered. A read that has replied, and only waits for late answers to do its
read repair, is *trailing*. It no longer counts against the limit on requests, and is dropped first
if memory is short.
"""

from __future__ import annotations

import heapq
from collections.abc import Collection, Sequence
from math import inf
from typing import Any, Final

from dynamokv import limits
from dynamokv.protocol.base.effects import Effect, Origin, Send, answer
from dynamokv.protocol.base.process_state import NotAsked, ProcessState
from dynamokv.protocol.coordinator.flow_control import charge
from dynamokv.protocol.coordinator.forward import HOLD, ForwardOp
from dynamokv.protocol.coordinator.operation import FastOperation, PendingOperation
from dynamokv.protocol.coordinator.relay import note_writes, through_relays
from dynamokv.protocol.coordinator.retries import Retries
from dynamokv.protocol.overload.admission import BEHIND, Refusal
from dynamokv.protocol.overload.large_records import LARGE_RECORDS_BYTES
from dynamokv.records.keys import partition_of
from dynamokv.types import NodeId
from dynamokv.wire import messages as m
from dynamokv.wire.message_size import message_bytes
from dynamokv.wire.schema import HEAVY_ANSWERS

LIGHT_LOAD_REQUESTS: Final = 16
"""A member refuses requests if incoming messages queue up, but not while it has fewer than this
many requests in flight. The queue then has another cause, such as a lack of CPU time or a change of
the ring, and refusals would not shorten it."""

SWEEP_SECONDS: Final = 2 * limits.UPKEEP_SECONDS
"""Most fast operations get no timer. Instead, ``tick`` *sweeps* the table for those that are due
within this time. A member ticks at least every ``UPKEEP_SECONDS``, so none is missed."""

_NEVER: Final = (inf, 0)
"""A timer that never fires, so that the heap of timers is never empty."""


class PendingRequests[State: ProcessState]:
    """All pending requests of one node.

    Attributes:
        operations: by request id, in ascending order.
        by_ticket: the request ids of the application's own requests, by their *tickets*, the
            numbers by which the runtime knows the calls. The ``origin`` of such a request has an
            empty ``peer``, and the ticket as its ``id``.
        timers: a heap of times and request ids, with ``_NEVER`` as a sentinel. The entry of a
            request that has ended is removed when it reaches the top.
        retries: the calls that have failed for lack of owners, and wait for another attempt.
        outdated: the ids of requests that went to outdated owners, each with the epoch that this
            node has to learn before it restarts the request.
    """

    def __init__(self, state: State) -> None:
        self.state = state
        self.operations: dict[int, PendingOperation[State] | FastOperation] = (
            state.requests.operations
        )
        self.by_ticket: dict[int, int] = {}
        self.retries = Retries(state)
        self.timers = [_NEVER]
        self.outdated: dict[int, int] = {}
        # A fast operation has a timer only if its ``turn`` is no later than this time.
        self._swept_until = -inf
        self._members: frozenset[NodeId] = frozenset()  # those of the last topology
        # Ids start at a random number, so that late replies to an earlier run of this process match
        # no request. The number also serves as the id of this run, by which peers notice a
        # restart.
        first_id = int.from_bytes(state.rng.randbytes(6)) + 1
        state.requests.last_id = first_id
        state.load.queue_delay.run_id = first_id
        # The rotation of reads over the owners starts from the random number too, so that the
        # members do not all ask the same owner at the same time.
        state.requests.read_turn = first_id

    # --- Admission --------------------------------------------------------------------------------

    def pass_on(self, origin: Origin, request: Any, why: Refusal) -> list[Effect]:
        """Handle a write for which this node has no room. A peer's write is refused, and one of the
        local application is forwarded to the other owners."""
        if type(request) is m.AtomicBatch:
            # The sender repeats the calls one by one, so that reads and deletes pass.
            failed = m.Failed.because(origin.id, m.FailedCode.REGROUP, why.text, m.NO_ROOM)
            return [answer(origin, failed)]
        refusal = m.Failed.because(origin.id, *self.state.overloaded(why), m.NO_ROOM)
        return [answer(origin, refusal)] if origin.peer else self.forward(origin, request, refusal)

    def forward(
        self, origin: Origin, request: Any, refusal: m.Failed | None = None
    ) -> list[Effect]:
        """Let an owner coordinate a request. ``refusal``: the answer if none does."""
        state = self.state
        now = state.clock.monotonic()
        state.requests.last_id = id = state.requests.last_id + 1
        return self.start(ForwardOp(id, origin, request, now, refusal), now)

    def start(self, operation: PendingOperation[State], now: float) -> list[Effect]:
        """Admit a request and start it, or refuse it before any work."""
        state = self.state
        request = operation.request
        size = message_bytes(request)
        reads = type(request) is m.GetRequest
        admission = state.load.admission
        refusal = admission.refusal(size, reads=reads)
        while refusal and admission.can_give_way:
            # Drop a read that only waits to repair, to make room for the new request.
            self._drop_trailing_read(now)
            refusal = admission.refusal(size, reads=reads)
        if refusal and admission.fits_reserve(request, size):
            refusal = None  # Requests at the level ``ONE`` may exceed the limits a little.
        # If incoming messages queue up, peers' requests are refused. The exception is one that
        # ``is_paced``, for example because it has waited for memory already.
        may_shed = operation.origin.peer and not operation.is_paced
        is_behind = may_shed and state.load.queue_delay.is_behind(now)
        if is_behind and admission.requests >= LIGHT_LOAD_REQUESTS:
            refusal = BEHIND  # Incoming messages have been queueing for too long.
        if refusal:
            origin = operation.origin
            return [answer(origin, m.Failed.because(origin.id, *state.overloaded(refusal)))]
        effects = operation.start(state)
        if operation.done:
            # ``intercept`` withholds a failure from the application if the call will be retried.
            return self.retries.intercept(operation, effects) if operation.has_failed else effects
        self.track(operation, now, size)
        # ``stored_bytes`` is the size of the records that the operation has read from the store,
        # and still holds.
        if operation.stored_bytes > LARGE_RECORDS_BYTES:
            state.load.large_records.hold(operation.id, operation.stored_bytes)
        return self._account(operation.id, operation, effects, now)

    def track(self, operation: PendingOperation[State], began: float, size: int) -> None:
        """Register a request of this size that is under way."""
        id = operation.id
        reads = type(operation.request) is m.GetRequest
        self.operations[id] = operation
        self.state.load.admission.enter(id, began, size, reads=reads)
        if not operation.origin.peer:
            self.by_ticket[operation.origin.id] = id
        # ``_set_timer``, inlined: every request of a client comes here.
        at = min(operation.turn, operation.deadline)
        heapq.heappush(self.timers, (at, id))
        if at < self.state.deadlines.idle_until:
            self.state.deadlines.idle_until = at

    def admits(self, size: int, *, reads: bool = False) -> bool:
        """Whether the load allows a fast operation."""
        load = self.state.load
        # The fast path cannot leave out a peer without credit, or let a write wait for memory.
        is_short = load.credit.short or (load.large_records.is_busy and not reads)
        return not (is_short or load.admission.refusal(size, reads=reads))

    def enter(self, operation: FastOperation, asked: Sequence[NodeId], size: int) -> int:
        """Register a fast operation that sends these peers a message of this size. Returns its
        id."""
        state = self.state
        state.requests.last_id = operation.id = id = state.requests.last_id + 1
        self.operations[id] = operation
        operation.asked = asked
        if not operation.origin.peer:
            self.by_ticket[operation.origin.id] = id
        load = state.load
        now = operation.began
        reads = operation.reads
        load.admission.enter(id, now, operation.size, reads=reads)
        load.credit.take_from(asked, id, (size, now, operation.deadline), fetches=reads)
        if (turn := operation.turn) <= self._swept_until:
            # Most fast operations end long before their ``turn``, so only one that is due before
            # the next sweep gets a timer. ``idle_until`` is when the node wakes up next.
            heapq.heappush(self.timers, (turn, id))
            if turn < state.deadlines.idle_until:
                state.deadlines.idle_until = turn
        return id

    # --- Answers and failures ---------------------------------------------------------------------

    def reply(self, id: int, peer: bytes, message: m.Message) -> list[Effect]:
        """Pass the answer of a peer to its request."""
        state = self.state
        load = state.load
        now = state.clock.monotonic()
        if state.ring.abroad and type(message) is not m.Failed:
            # With other regions, unacknowledged writes are the measure of the replication lag.
            state.unacknowledged.on_acknowledged(peer, id)
        asked_at = load.credit.give_back(peer, id, now)
        if asked_at is not None:
            load.answer_times.answered(peer, type(message), now - asked_at, now)
        if isinstance(operation := self.operations.get(id), FastOperation):
            operation = self.full_operation(id)
        if operation is None:
            # The request has ended, or has taken a new id for a further attempt.
            state.counters["late_replies"] += 1
            return []
        # The operation may keep the data in such an answer, so admission counts it.
        if type(message) in HEAVY_ANSWERS:
            load.admission.grow(id, message_bytes(message))
        turn = operation.turn
        effects = operation.on_reply(state, peer, message)
        if operation.turn < turn and operation.id == id:  # ``_account`` sets the timer of a new id.
            self._set_timer(operation.turn, id)
        return self._account(id, operation, effects, now)

    def fail(
        self, id: int, peer: bytes, reason: str, *, untouched: bool, cause: m.Cause = m.NO_CAUSE
    ) -> list[Effect]:
        """Tell a request that this peer will not answer; ``untouched`` if it did nothing."""
        state = self.state
        now = state.clock.monotonic()
        state.load.credit.give_back(peer, id, now)
        state.unacknowledged.on_refused(peer, id)
        if m.Cause.CLOSING in cause and state.ring.is_member(peer):
            # The peer is shutting down, perhaps to restart. Forwarded requests avoid it meanwhile.
            state.peers.stopping[NodeId(peer)] = now + limits.CLOSE_SECONDS_MAX
            state.peers.changed_at[NodeId(peer)] = now
        operation = self.full_operation(id)
        if operation is None:
            return []
        if isinstance(operation, ForwardOp) and operation.asked == [peer]:
            # The only owner that had this forwarded request has failed, so the request may go to
            # the next owner now. Cancel any planned restart, which would send the request a second
            # time, and could apply a write twice.
            self.outdated.pop(id, None)
        operation.cause |= cause & m.NO_ROOM  # Other causes concern only that peer.
        turn = operation.turn
        effects = operation.on_failure(state, peer, reason, untouched=untouched)
        if operation.turn < turn:
            self._set_timer(operation.turn, id)
        return self._account(id, operation, effects, now)

    def on_peer_down(self, peer: bytes) -> list[Effect]:
        """Fail everything that this peer was asked."""
        self.state.load.credit.forget(peer)
        self.state.load.answer_times.forget(peer)
        self.state.unacknowledged.on_peer_down(peer)
        # ``stopping`` has the peers that have announced their shutdown.
        has_stopped = self.state.peers.stopping.pop(NodeId(peer), None)
        why = NotAsked.STOPPED if has_stopped else "connection lost"
        effects: list[Effect] = []
        for operation in self._all():
            if operation.waits_for(peer):
                # A request that is ``outdated`` was refused, so it has had no effect.
                refused = operation.id in self.outdated
                effects += self.fail(operation.id, peer, why, untouched=refused)
        return effects

    def on_withdrawn(self, member: NodeId) -> list[Effect]:
        """Let the requests that wait for a member's stalled disk go on without it."""
        effects = list[Effect]()
        now = self.state.clock.monotonic()
        for operation in self._all():
            if operation.waits_for(member):
                id = operation.id
                step = operation.on_withdrawn(self.state, member)
                effects += self._account(id, operation, step, now)
        return effects

    def forget(self, ticket: int) -> list[Effect]:
        """Drop the request that the application no longer waits for."""
        self.retries.forget(ticket)
        id = self.by_ticket.get(ticket)
        if id is not None:
            self.end(id, self.state.clock.monotonic())
        return []

    # --- Restarts, when the owners of keys have changed -------------------------------------------

    def refresh(self, id: int, peer: bytes, epoch: int) -> list[Effect]:
        """A peer has refused a request, because it has a newer topology, with this epoch, in which
        the owners have changed. Restart the request as soon as this node has that topology too."""
        operation = self.full_operation(id)
        if isinstance(operation, ForwardOp) and peer not in operation.asked:
            # The refusal is not from the owner that has the request now. That owner may still carry
            # it out, so a restart could apply a write twice.
            return self.fail(id, peer, "knows later owners", untouched=True)
        self.state.load.credit.give_back(peer, id, self.state.clock.monotonic())
        self.state.unacknowledged.on_refused(peer, id)
        if operation is not None:
            self.outdated[id] = epoch
        return self.restart_outdated()

    def restart_outdated(self) -> list[Effect]:
        """Restart the requests that peers have refused, if this node knows the later owners.

        A request that has restarted under the current topology already is left alone: to send it
        again could apply a write twice.
        """
        state = self.state
        effects = list[Effect]()
        for id, epoch in [*self.outdated.items()]:
            if epoch > state.ring.epoch and id in self.operations:
                continue
            del self.outdated[id]
            operation = self.full_operation(id)
            if operation is not None and operation.epoch != state.ring.epoch:
                effects += self._restart(operation)
                if isinstance(operation, ForwardOp) and operation.stage is HOLD:
                    # It could not be sent yet, as for lack of a link. Its timer starts it again.
                    self._set_timer(operation.turn, id)
        return effects

    def restart_coordinated(self) -> list[Effect]:
        """Restart the requests that this node coordinates, because this node's own copy no longer
        counts in quorums."""
        coordinated = [it for it in self._all() if not isinstance(it, ForwardOp)]
        return [effect for operation in coordinated for effect in self._restart(operation)]

    def _restart(self, operation: PendingOperation[State]) -> list[Effect]:
        id = operation.id
        now = self.state.clock.monotonic()
        return self._account(id, operation, operation.start(self.state), now)

    def on_topology_changed(self, _: frozenset[int]) -> None:
        """Restart the reads and writes that wait for members that have left."""
        state = self.state
        gone = self._members.difference(state.ring.member_ids)
        self._members = frozenset(state.ring.member_ids)
        for operation in self._all() if gone else ():
            needs_quorum = not isinstance(operation, ForwardOp) and not operation.replied
            if needs_quorum and any(map(operation.waits_for, gone)):
                self.outdated[operation.id] = state.ring.epoch

    # --- Reads that other mechanisms wait for -----------------------------------------------------

    def give_up_reads(self) -> list[Effect]:
        """End all reads as if their deadlines had passed, because this node has ceased to be a
        member. It no longer has the ring's secret key, with which a reply's contexts are
        checksummed."""
        effects: list[Effect] = []
        for operation in self._all():
            if type(operation.request) is m.GetRequest:
                failed = operation.on_timer(self.state, operation.deadline)
                self.end(operation.id, self.state.clock.monotonic())
                effects += self.retries.intercept(operation, failed)
        return effects

    def partitions_read(self, partitions: Collection[int], before: int) -> set[int]:
        """Which of these partitions are being read by unanswered gets with ids below ``before``.

        Tombstone collection waits for those reads, whose repair could bring a deleted value back.
        Earlier reads that only wait to repair are dropped: the next read repairs.
        """
        being_read: set[int] = set()
        for operation in self._all():
            if operation.id >= before:
                # The table is sorted by id. An operation that takes a new id gets the highest so
                # far, and ``_account`` moves it to the end.
                break
            if type(operation.request) is not m.GetRequest:
                continue
            keys, _ = self.state.ring.locate_all(operation.request.names)
            read = {partition_of(key) for key in keys}.intersection(partitions)
            if read and operation.replied:
                self.state.counters["repairs_shed"] += 1
                self.end(operation.id, self.state.clock.monotonic())
            else:
                being_read |= read
        return being_read

    # --- Timers -----------------------------------------------------------------------------------

    def tick(self, now: float) -> list[Effect]:
        """Fire the timers that are due."""
        effects = self.retries.release(now) if now >= self.retries.due else []
        if now + limits.UPKEEP_SECONDS >= self._swept_until:
            self._sweep(now + SWEEP_SECONDS)
        timers = self.timers
        while timers[0][0] <= now:  # the time of the earliest timer
            _, id = heapq.heappop(timers)
            operation = self.full_operation(id)
            if operation is None:
                continue
            effects += self._account(id, operation, operation.on_timer(self.state, now), now)
            if not operation.done and operation.id == id:
                again = min(operation.turn, operation.deadline)
                # A timer for a ``turn`` that has passed would fire again at once, so use the
                # deadline instead.
                heapq.heappush(timers, (again if again > now else operation.deadline, operation.id))
        self._drop_timers()
        return effects

    def _sweep(self, until: float) -> None:
        """Convert the fast operations that are due before the next sweep, so they get timers."""
        for id, operation in self.operations.items():
            if self._swept_until < operation.turn <= until:
                self.full_operation(id)
        self._swept_until = until

    def next_deadline(self) -> float:
        """When the next timer is due, in the clock's monotonic seconds."""
        return min(self.timers[0][0], self.retries.due)

    def _set_timer(self, at: float, id: int) -> None:
        """Add a timer. Lowering ``idle_until`` makes the runtime wake the node up in time."""
        heapq.heappush(self.timers, (at, id))
        if at < self.state.deadlines.idle_until:
            self.state.deadlines.idle_until = at

    def _drop_timers(self) -> None:
        """Drop the timers of ended requests from the top of the heap."""
        timers = self.timers
        while timers[0][1] not in self.operations and timers[0] is not _NEVER:
            heapq.heappop(timers)

    # --- Bookkeeping ------------------------------------------------------------------------------

    def _account(
        self, id: int, operation: PendingOperation[State], effects: list[Effect], now: float
    ) -> list[Effect]:
        """Account for one step of a request: take credit for what it sent, and free its slot once
        it is answered."""
        state = self.state
        if Send in map(type, effects):
            if state.ring.abroad:
                # Writes to other regions count as replication lag. Note them before ``charge``
                # drops those without credit, because their receivers lack the write too.
                note_writes(state, effects, now)
            # ``charge`` takes the credit. ``sent`` keeps the messages for retransmission.
            effects = charge(state, operation, effects, now)
            operation.sent = [*operation.sent, *effects] if operation.id == id else effects
            if state.ring.abroad:
                # A write crosses to each region once, and one owner there passes it on.
                effects = through_relays(state, effects, now)
        if operation.id != id:
            # The operation has taken a new id for a new round. Answers to the old id count as late.
            self.operations[operation.id] = self.operations.pop(id)
            state.load.admission.rename(id, operation.id)
            if id in (held := state.load.large_records.held):
                held[operation.id] = held.pop(id)
            if not operation.origin.peer:
                self.by_ticket[operation.origin.id] = operation.id
            self._set_timer(min(operation.turn, operation.deadline), operation.id)
            self._drop_timers()
        if operation.done:
            self.end(operation.id, now)
            if operation.has_failed:
                return self.retries.intercept(operation, effects)
        elif operation.replied and operation.id not in state.load.admission.trailing:
            # The read has just replied, and now only waits to repair. Its latency is reported to
            # the rate limiter of background work, which slows that work down if replies take long.
            admission = state.load.admission
            began = admission.trail(operation.id)
            state.load.background_rate.answered(now - began)
            if admission.too_many_trail:
                self._drop_trailing_read(now)
        return effects

    def full_operation(self, id: int) -> PendingOperation[State] | None:
        """The operation with this id; a fast one is first converted into the full one."""
        operation = self.operations.get(id)
        if isinstance(operation, FastOperation):
            fast = operation
            operation = operation.full(self.state)
            self.operations[id] = operation
            operation.sent = fast.sent
            if fast.turn > self._swept_until:
                self._set_timer(fast.turn, id)
        return operation

    def _drop_trailing_read(self, now: float) -> None:
        """Drop the oldest read that is answered and only waits to repair."""
        self.state.counters["repairs_shed"] += 1
        self.end(next(iter(self.state.load.admission.trailing)), now)

    def _all(self) -> list[PendingOperation[State]]:
        """All requests as full operations, in the order of their ids."""
        return [*filter(None, map(self.full_operation, list(self.operations)))]

    def end(self, id: int, now: float) -> None:
        """Remove a request and its ticket, and release what it held."""
        load = self.state.load
        peer, ticket = self.operations.pop(id).origin
        if not peer:
            self.by_ticket.pop(ticket, None)
        if self.operations:
            self._drop_timers()
        else:
            self.timers[:] = [_NEVER]
        if id in load.large_records.held:
            load.large_records.leave(id)
        if (began := load.admission.leave(id)) is not None:
            load.background_rate.answered(now - began)

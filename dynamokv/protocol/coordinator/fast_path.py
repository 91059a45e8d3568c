"""The coordinator's fast path: one key, this node owns it, all owners are healthy, quorum of two.

Nearly every request is like that from start to end, and needs little of what ``GetOp`` and
``PutOp`` can do. So it starts as a ``FastGet`` or ``FastPut``, which handles only the expected
answers. Before any other event (another answer, a timer, a lost link, a new topology) reaches the
request, ``pending.py`` converts it into the full operation, in the same state.

Rules:
    - Messages and accounting equal those of the full operation. Tests and simulations compare the
      two.
    - A request that does not qualify is left to the full operation before it has any effect.
    - No rule about owners, versions or load is repeated here. Each is called where it is defined,
      so that the two paths cannot diverge.
    - The health of a set of owners is cached. Any event outside the fast path clears the cache.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Final, TypeAlias

from dynamokv.errors import StorageError
from dynamokv.protocol import effects as e
from dynamokv.protocol import standing
from dynamokv.protocol.coordinator.get import GetOp
from dynamokv.protocol.coordinator.new_versions import NewVersion, make_plain
from dynamokv.protocol.coordinator.pending import FastOperation, PendingRequests
from dynamokv.protocol.coordinator.put import PutOp
from dynamokv.protocol.coordinator.quorum import Quorum
from dynamokv.protocol.effects import Effect, Origin
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.read_leases.answers import Shown
from dynamokv.protocol.replica import serve_fetch, serve_replicate
from dynamokv.ring.record import JointOwners
from dynamokv.types import Consistency, NodeId
from dynamokv.wire import messages as m
from dynamokv.wire import record as records
from dynamokv.wire.context import seal_of
from dynamokv.wire.keys import partition_of
from dynamokv.wire.message_size import MESSAGE_BYTES
from dynamokv.wire.messages import Message
from dynamokv.wire.record import ABSENT

_new: Final = tuple.__new__
"""Makes a named tuple without a call of its constructor, which is a Python function."""

MAJORITY: Final = 2
"""The quorum of such a request: this node and one other owner."""

LEVELS: Final = (int(Consistency.QUORUM), MAJORITY)
"""The consistency levels that mean ``MAJORITY``."""

OWNERS: Final = (2, 3)
"""The numbers of owners of which ``MAJORITY`` is a majority."""


class FastGet(FastOperation):
    """A read that completes when one other owner confirms this node's copy."""

    __slots__ = (
        "delay",
        "epoch",
        "key",
        "owners",
        "peer",
        "raised",
        "record",
        "request",
        "version",
    )

    def __init__(
        self, id: int, origin: Origin, request: m.GetRequest, began: float, delay: float
    ) -> None:
        self.id = id
        self.origin = origin
        self.request = request
        self.began = began
        self.delay = delay
        self.turn = began + delay

    def start(
        self, state: NodeState, key: bytes, owners: tuple[NodeId, ...], record: bytes, peer: NodeId
    ) -> list[Effect]:
        """Send a digest of the local record to the other owner."""
        self.epoch = state.epoch
        self.version = version = state.version
        self.key = key
        self.owners = owners
        self.record = record
        self.peer = peer
        self.raised = state.horizons.raised
        budget_ms, digests = self.request.budget_ms, [records.digest(record)]
        self.deadline = self.began + budget_ms / 1000
        fetch = _new(m.Fetch, (self.id, version, budget_ms, [key], digests, m.CALL))
        return [_new(e.Send, (peer, fetch))]

    def on_reply(self, state: NodeState, peer: bytes, message: Message) -> list[Effect] | None:
        """The reply to the client if the digest matched; ``None`` if the full operation must take
        over."""
        if type(message) is not m.Same or peer != self.peer or self.raised != state.horizons.raised:
            return None
        if state.copies.partitions:
            state.copies.after_read(self.began, (self.key,), (self.record,))
        replicas: list[bytes] = [state.node_id, peer]
        seals = []
        if self.request.sealed:
            assert state.topology is not None
            context = records.context_bytes(self.record)
            seals = [seal_of(context, self.key, state.topology.context_key)]
        id = self.origin.id
        done = _new(m.GetDone, (id, self.epoch, MAJORITY, replicas, [self.record], seals))
        return [e.answer(self.origin, done)]

    def full(self, state: NodeState, new_id: Callable[[], int]) -> GetOp:
        """Convert it into the full operation, in its current state."""
        operation = GetOp(self.id, self.origin, self.request, self.began, new_id)
        operation.epoch, operation.version = self.epoch, self.version
        operation.keys = [self.key]
        operation.quorum = Quorum(self.owners, MAJORITY)
        operation.quorum.add(state.node_id)
        operation.local = operation.answers[state.node_id] = [self.record]
        operation.raised = self.raised
        operation.waiting = [self.peer]
        operation.spare = [o for o in self.owners if o not in (state.node_id, self.peer)]
        operation.backoff, operation.turn = self.delay, self.turn
        return operation


class FastPut(FastOperation):
    """A write that completes when it is durable on this node and on one other owner."""

    __slots__ = ("epoch", "key", "made", "owners", "request", "yes")

    def __init__(self, id: int, origin: Origin, request: m.PutRequest, began: float) -> None:
        self.id = id
        self.origin = origin
        self.request = request
        self.began = began

    def start(
        self,
        state: NodeState,
        key: bytes,
        owners: tuple[NodeId, ...],
        made: NewVersion,
        others: Iterable[NodeId],
    ) -> list[Effect]:
        """Write locally, and replicate to the other owners."""
        self.epoch = state.epoch
        self.key = key
        self.owners = owners
        self.made = made
        self.yes: list[bytes] = []
        id, budget_ms, record = self.id, self.request.budget_ms, made.record
        self.turn = self.deadline = self.began + budget_ms / 1000
        message = _new(m.Replicate, (id, state.version, budget_ms, [key], [record], m.CALL))
        outcomes = _new(e.Written, (id,)), _new(e.WriteFailed, (id, "", False))
        rows = state.reader.stage([(key, record)])
        effects: list[Effect] = [_new(e.Write, (rows, *outcomes, False))]
        for peer in others:
            effects.append(_new(e.Send, (peer, message)))
        return effects + state.grants.notices(others) if state.grants.leases else effects

    def on_reply(self, state: NodeState, peer: bytes, message: Message) -> list[Effect] | None:
        """The reply to the client once the quorum is reached; ``None`` if the full operation must
        take over."""
        yes = self.yes
        if type(message) is not m.Replicated or peer in yes or peer not in self.owners:
            return None
        yes.append(peer)
        if len(yes) < MAJORITY or state.node_id not in yes:
            return []
        id, tokens = self.origin.id, [self.made.token]
        done = _new(m.PutDone, (id, self.epoch, MAJORITY, yes, False, [], tokens, []))
        if not (state.grants.leases or state.copies.partitions):
            return [e.answer(self.origin, done)]
        record = self.made.record
        shown = Shown((self.key,), (record,), yes, self.owners, is_new=records.is_single(record))
        return state.answers.answer(self, done, shown)

    def full(self, state: NodeState, new_id: Callable[[], int]) -> PutOp:
        """Convert it into the full operation, in its current state."""
        fields = self.id, self.origin, self.request, self.began, new_id
        put = PutOp.resumed(*fields, key=self.key, made=self.made, may_reissue=True)
        put.count_earlier(state, self.epoch, Quorum(self.owners, MAJORITY), self.yes)
        return put


FastHandler: TypeAlias = Callable[[bytes, Any], "list[Effect] | None"]


class FastPath:
    """The fast path of one member.

    Attributes:
        messages: handlers of common messages. One that returns ``None`` leaves its message to the
            node.
    """

    def __init__(self, state: NodeState, pending: PendingRequests[NodeState]) -> None:
        self.state = state
        self.pending = pending
        self.messages: dict[type[Any], FastHandler] = {
            m.Same: self.answer,
            m.Replicated: self.answer,
            m.GetRequest: self.begin_for,
            m.PutRequest: self.begin_for,
            m.Fetch: serve_current(state, serve_fetch),
            m.Replicate: serve_current(state, serve_replicate),
        }
        # By owners: the other owners if all of them are healthy, else an empty tuple.
        self._others: dict[tuple[NodeId, ...], tuple[NodeId, ...]] = {}

    def clear_cache(self) -> None:
        """Clear the cache: an owner's health may have changed."""
        self._others.clear()

    def begin_for(self, peer: bytes, request: Any) -> list[Effect] | None:
        """Start a request that a client, or a member without a copy, sent to this node."""
        state = self.state
        queue_delay, now = state.load.queue_delay, state.clock.monotonic()
        is_late = queue_delay.is_over(peer, request.budget_ms) or queue_delay.is_behind(now)
        if request.epoch != state.version or is_late:
            return None
        return self.begin(_new(Origin, (peer, request.id)), request)

    def begin(self, origin: Origin, request: Any) -> list[Effect] | None:
        """Start a request; ``None`` if it does not qualify."""
        state, names = self.state, request.names
        if len(names) != 1 or request.level not in LEVELS or state.load.credit.short:
            return None
        key, owners = state.locate(names[0])
        others = self._others.get(owners)
        if others is None:
            others = self._others[owners] = self._others_if_healthy(owners)
        if not others:
            return None
        if type(request) is m.GetRequest:
            return self._get(origin, request, key, owners, others)
        return self._put(origin, request, key, owners, others)

    def _others_if_healthy(self, owners: tuple[NodeId, ...]) -> tuple[NodeId, ...]:
        state = self.state
        if state.node_id not in owners or len(owners) not in OWNERS:
            return ()
        if type(owners) is JointOwners:
            return ()
        others = tuple(owner for owner in owners if owner != state.node_id)
        return () if any(state.why_not(owner) for owner in others) else others

    def _get(
        self,
        origin: Origin,
        request: m.GetRequest,
        key: bytes,
        owners: tuple[NodeId, ...],
        others: tuple[NodeId, ...],
    ) -> list[Effect] | None:
        state, pending = self.state, self.pending
        load, now = state.load, state.clock.monotonic()
        credit, hedging = load.credit, load.hedging
        id, size = pending.last_id + 1, MESSAGE_BYTES + len(request.names[0])
        turn = state.read_turn
        if load.answer_times.lags or state.far:
            peer = state.read_order(others, turn, now)[0]
            delay = load.hedge_delay((peer,))
        else:
            peer, delay = others[turn % len(others)], hedging.delay
        if (
            state.slow
            or state.returned
            or load.admission.refusal(size, reads=True)
            or credit.is_behind(peer, now - hedging.delay, now)
        ):
            return None
        try:
            record = state.reader.visible(key) or ABSENT
        except StorageError:
            return None
        operation = FastGet(pending.new_id(), origin, request, now, delay)
        effects = operation.start(state, key, owners, record, peer)
        question = (MESSAGE_BYTES + len(key), now, operation.deadline)
        credit.take(peer, id, question, fetches=True)
        state.read_turn = turn + 1
        hedging.budget.earn()
        pending.enter(operation, size, reads=True)
        return effects

    def _put(
        self,
        origin: Origin,
        request: m.PutRequest,
        key: bytes,
        owners: tuple[NodeId, ...],
        others: tuple[NodeId, ...],
    ) -> list[Effect] | None:
        state, pending = self.state, self.pending
        load, now = state.load, state.clock.monotonic()
        value = request.values[0]
        size = MESSAGE_BYTES + len(request.names[0]) + len(value)
        if request.contexts or not state.writable or state.memory_full:
            return None
        if load.admission.refusal(size, reads=False):
            return None
        operation = FastPut(pending.new_id(), origin, request, now)
        [made] = make_plain(state, request, [key], [value])
        effects = operation.start(state, key, owners, made, others)
        question = (MESSAGE_BYTES + len(key) + len(made.record), now, operation.turn)
        for peer in others:
            load.credit.take(peer, operation.id, question)
        pending.enter(operation, size, reads=False)
        if state.amnesia and standing.why_not(state, standing.COUNT, (partition_of(key),)):
            # The record that it replaces was damaged.
            put = pending.operations[operation.id] = operation.full(state, pending.new_id)
            put.abstain(state)
        return effects

    def answer(self, peer: bytes, message: Any) -> list[Effect] | None:
        """Handle an acknowledgement to a fast or completed request; ``None`` leaves it to
        ``PendingRequests.reply``."""
        id, state = message.id, self.state
        operation = self.pending.operations.get(id)
        effects: list[Effect] | None = []
        if type(operation) is FastGet or type(operation) is FastPut:
            effects = operation.on_reply(state, peer, message)
            if effects is None:
                return None
        elif operation is not None:
            return self.pending.reply(id, peer, message) if operation.is_light else None
        elif id in state.calls:
            return None
        else:
            state.counters["late_replies"] += 1
            if id in state.answers.held:
                effects = state.answers.on_reply(peer, message)
        load, now = state.load, state.clock.monotonic()
        asked = load.credit.give_back(peer, id, now)
        if asked is not None:
            load.answer_times.answered(peer, type(message), now - asked, now)
        if operation is not None and (effects or id in state.answers.held):
            self.pending.end(id, now)
        return effects

    def written(self, id: int) -> list[Effect] | None:
        """Handle the durability of a local write; ``None`` if it belongs to no fast put."""
        state = self.state
        operation = self.pending.operations.get(id)
        if type(operation) is not FastPut:
            if operation is None or not operation.is_light:
                return None
            return self.pending.reply(id, state.node_id, _new(m.Replicated, (id,)))
        effects = operation.on_reply(state, state.node_id, _new(m.Replicated, (id,)))
        if effects or id in state.answers.held:
            self.pending.end(id, state.clock.monotonic())
        return effects


def serve_current(
    state: NodeState, handler: Callable[[NodeState, bytes, Any], list[Effect] | None]
) -> FastHandler:
    """Wrap a handler: it serves only requests of this node's version whose budget is not spent."""
    is_over = state.load.queue_delay.is_over

    def serve(peer: bytes, message: Any) -> list[Effect] | None:
        if message.epoch != state.version or is_over(peer, message.budget_ms):
            return None
        return handler(state, peer, message)

    return serve

"""The coordinator's fast path: starts, answers and accounts for common requests with minimal work.

Rules:
    - A request that does not qualify is left to the full operation before it has any effect. One
      that stops qualifying is converted before the next event reaches it
      (``pending.py``).
    - No rule about owners, versions or load is repeated here. Each is called where it is defined,
      so that the two paths cannot diverge.
    - What holds for all requests with the same owners is cached. Any event outside the fast path
      clears the cache, because an owner's health may have changed.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeAlias

from dynamokv.errors import StorageError
from dynamokv.protocol.coordinator.fast_operations import LEVELS, OWNERS, FastGet, FastPut
from dynamokv.protocol.coordinator.new_versions import make_plain
from dynamokv.protocol.coordinator.pending import PendingRequests, ticket_of
from dynamokv.protocol.effects import Effect, Origin
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica import serve_fetch, serve_replicate
from dynamokv.ring.record_parts import JointOwners
from dynamokv.types import NodeId
from dynamokv.wire import messages as m
from dynamokv.wire.record import ABSENT
from dynamokv.wire.weight import MESSAGE_BYTES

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

    def look_again(self) -> None:
        """Clear the cache: an owner's health may have changed."""
        self._others.clear()

    def begin_for(self, peer: bytes, request: Any) -> list[Effect] | None:
        """Start a request that a client, or a member without a copy, sent to this node."""
        state = self.state
        queue_delay, now = state.load.queue_delay, state.clock.monotonic()
        is_late = queue_delay.is_over(peer, request.budget_ms) or queue_delay.is_behind(now)
        if request.epoch != state.version or is_late:
            return None
        return self.begin(Origin(peer, request.id), request)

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
        begin: Any = self._get if type(request) is m.GetRequest else self._put
        return begin(origin, request, key, owners, others)  # type: ignore[no-any-return]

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
        id, weight = pending.last_id + 1, MESSAGE_BYTES + len(request.names[0])
        peer = others[id % len(others)]
        if (
            state.slow
            or state.returned
            or load.admission.refusal(weight, reads=True)
            or credit.is_behind(peer, now - hedging.delay, now)
        ):
            return None
        try:
            record = state.reader.visible(key) or ABSENT
        except StorageError:
            return None
        operation = FastGet(pending.new_id(), origin, request, now)
        effects = operation.start(state, key, owners, record, peer)
        question = (MESSAGE_BYTES + len(key), now, operation.deadline)
        credit.take(peer, id, question, fetches=True)
        hedging.budget.earn()
        pending.enter(operation, weight, reads=True)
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
        weight = MESSAGE_BYTES + len(request.names[0]) + len(value)
        if request.contexts or not state.writable or load.admission.refusal(weight, reads=False):
            return None
        operation = FastPut(pending.new_id(), origin, request, now)
        [made] = make_plain(state, request, [key], [value])
        effects = operation.start(state, key, owners, made, others)
        question = (MESSAGE_BYTES + len(key) + len(made.record), now, operation.turn)
        for peer in others:
            load.credit.take(peer, operation.id, question)
        pending.enter(operation, weight, reads=False)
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
        load, now = state.load, state.clock.monotonic()
        asked = load.credit.give_back(peer, id, now)
        if asked is not None:
            load.hedging.answered(now - asked)
        if effects and operation is not None:
            self.pending.end(id, ticket_of(operation), now)
        return effects

    def written(self, id: int) -> list[Effect] | None:
        """Handle the durability of a local write; ``None`` if it belongs to no fast put."""
        state = self.state
        operation = self.pending.operations.get(id)
        if type(operation) is not FastPut:
            if operation is None or not operation.is_light:
                return None
            return self.pending.reply(id, state.node_id, m.Replicated(id))
        effects = operation.on_reply(state, state.node_id, m.Replicated(id))
        if effects:
            self.pending.end(id, ticket_of(operation), state.clock.monotonic())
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

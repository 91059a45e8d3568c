"""The fast path of reads: this node owns the keys, all owners are healthy, quorum of two.

Nearly every read is like that from start to end, and needs little of what ``GetOp`` can do. So it
starts as a ``FastGet``, which handles only the expected answer. Before any other event (another
answer, a timer, a lost link, a new topology) reaches the read, ``pending.py`` converts it into the
full operation, in the same state. The short path of writes (``fast_path/``) shares the conditions
that are defined here, and the table of handlers.

Rules:
    - Messages and accounting equal those of the full operation. Tests and simulations compare the
      two.
    - A request that does not qualify is left to the full operation before it has any effect.
    - No rule about owners, versions or load is repeated here. Each is called where it is defined,
      so that the two paths cannot diverge.
    - The health of a set of owners is cached. Any event outside the fast path clears the cache.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable
from typing import Any, Final, TypeAlias

from dynamokv.errors import StorageError
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect, Origin
from dynamokv.protocol.coordinator.get import GetOp, seals_of
from dynamokv.protocol.coordinator.operation import FastOperation
from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.protocol.coordinator.quorum import Quorum
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica.requests import serve_fetch, serve_replicate
from dynamokv.ring.record import JointOwners
from dynamokv.types import MAJORITIES, NodeId
from dynamokv.wire import messages as m
from dynamokv.wire.message_size import MESSAGE_BYTES
from dynamokv.wire.stored import record as records
from dynamokv.wire.stored.record import ABSENT

_new: Final = tuple.__new__
"""Makes a named tuple without a call of its constructor, which is a Python function."""

Owners: TypeAlias = tuple[NodeId, ...]

MAJORITY: Final = 2
"""The quorum of such a request: this node and one other owner."""

LEVELS: Final = MAJORITIES | {MAJORITY}
"""The consistency levels that mean ``MAJORITY``."""

OWNERS: Final = (2, 3)
"""The numbers of owners of which ``MAJORITY`` is a majority."""


def quorum_so_far(operation: FastOperation) -> Quorum:
    quorum = Quorum(operation.owners, MAJORITY)
    quorum.yes = operation.yes
    return quorum


class FastReadOperation(FastOperation):
    """A read that completes when one other owner confirms this node's copy."""

    @abstractmethod
    def finish(self, state: NodeState) -> list[Effect] | None:
        """Answer it; ``None`` if the full operation has to."""


class FastGet(FastReadOperation):
    """A read of ordinary keys."""

    reads = True
    found: list[bytes]
    version: int
    raised: int
    delay: float

    def finish(self, state: NodeState) -> list[Effect] | None:
        if self.raised != state.horizons.raised:
            return None
        found, seals = self.found, []
        if self.origin.peer and len(found) > 1:
            found = records.fitting(found)
        if state.leases.leased:
            state.leases.after_read(self.began, self.keys, found, self.yes)
        if self.request.sealed:
            seals = seals_of(state, self.keys, found)
        fields = (self.origin.id, self.epoch, MAJORITY, self.yes, found, seals)
        return [e.answer(self.origin, _new(m.GetDone, fields))]

    def full(self, state: NodeState) -> GetOp:
        return GetOp.take_over(
            state,
            self,
            quorum_so_far(self),
            self.found,
            version=self.version,
            raised=self.raised,
            hedge_delay=self.delay,
        )


class HealthyOthers(dict[Owners, Owners]):
    """By the owners of a key: the other ones if the fast path may use them, else none."""

    def __init__(self, state: NodeState) -> None:
        self._state = state

    def __missing__(self, owners: Owners) -> Owners:
        state = self._state
        others = tuple([owner for owner in owners if owner != state.node_id])
        is_usual = len(others) < len(owners) in OWNERS and type(owners) is not JointOwners
        is_usual = is_usual and state.ring.abroad.isdisjoint(others)
        self[owners] = others if is_usual and not any(map(state.why_not, others)) else ()
        return self[owners]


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
        self.healthy_others = HealthyOthers(state)
        self.messages: dict[type[Any], FastHandler] = {
            m.DigestMatch: self.answer,
            m.GetRequest: begin_current(state, self.get),
            m.Fetch: serve_current(state, serve_fetch),
            m.Replicate: serve_current(state, serve_replicate),
        }

    def get(self, origin: Origin, request: m.GetRequest) -> list[Effect] | None:
        """Send digests of the local records to another owner; ``None`` if it does not qualify."""
        state, names = self.state, request.names
        if request.level not in LEVELS or state.peers.slow or state.peers.returned:
            return None
        (keys, owners), size = state.ring.locate_all(names), sum(map(len, names), MESSAGE_BYTES)
        others = owners and self.healthy_others[owners]
        if not (owners and others and self.pending.admits(size, reads=True)):
            return None
        get = FastGet(state, origin, request, keys, owners, size)
        load, now, turn = state.load, get.began, state.requests.read_turn
        if load.answer_times.lags or state.ring.far or state.round_trips.distances:
            peer = state.read_order(others, turn, now)[0]
            get.delay = load.hedge_delay((peer,))
        else:
            peer, get.delay = others[turn % len(others)], load.hedging.delay
        if load.credit.is_behind(peer, now - load.hedging.delay, now):
            return None
        try:
            get.found = found = [it or ABSENT for it in map(state.reader.visible, keys)]
        except StorageError:
            return None
        get.version, get.raised, get.yes = (
            state.ring.version,
            state.horizons.raised,
            [state.node_id],
        )
        get.turn, state.requests.read_turn = min(get.deadline, now + get.delay), turn + 1
        load.hedging.budget.earn()
        id = self.pending.enter(get, (peer,), sum(map(len, keys), MESSAGE_BYTES))
        fields = (
            id,
            state.ring.version,
            request.budget_ms,
            keys,
            [*map(records.digest, found)],
            m.CALL,
        )
        get.sent = [_new(e.Send, (peer, _new(m.Fetch, fields)))]
        return get.sent

    def answer(self, peer: Any, message: Any) -> list[Effect] | None:
        """Handle an answer to a fast read, or to a light or ended request; ``None`` leaves it to
        the node."""
        id, state = message.id, self.state
        operation, now = self.pending.operations.get(id), state.clock.monotonic()
        effects: list[Effect] | None = []
        if isinstance(operation, FastReadOperation):
            if type(message) is not m.DigestMatch or peer not in operation.asked:
                return None
            operation.yes.append(peer)
            if (effects := operation.finish(state)) is None:
                operation.yes.pop()
                return None
            self.pending.end(id, now)
        elif operation is not None:
            return self.pending.reply(id, peer, message) if operation.is_light else None
        elif (id, peer) in state.calls.open:
            return None
        else:
            state.counters["late_replies"] += 1
            if state.ring.abroad:
                state.unacknowledged.on_acknowledged(peer, id)
            if id in state.leases.held:
                effects = state.leases.on_reply(peer, message)
        if (asked := state.load.credit.give_back(peer, id, now)) is not None:
            state.load.answer_times.answered(peer, type(message), now - asked, now)
        return effects


def begin_current(
    state: NodeState, begin: Callable[[Origin, Any], list[Effect] | None]
) -> FastHandler:
    """The handler of a request that a client, or a member without a copy, sends to this node."""
    queue_delay = state.load.queue_delay

    def begin_for(peer: bytes, request: Any) -> list[Effect] | None:
        now = state.clock.monotonic()
        is_late = queue_delay.is_over(peer, request.budget_ms) or queue_delay.is_behind(now)
        if request.version != state.ring.version or is_late:
            return None
        return begin(_new(Origin, (peer, request.id)), request)

    return begin_for


def serve_current(
    state: NodeState, handler: Callable[[NodeState, bytes, Any], list[Effect] | None]
) -> FastHandler:
    """Wrap a handler: it serves only requests of this node's version whose budget is not spent."""
    is_over = state.load.queue_delay.is_over

    def serve(peer: bytes, message: Any) -> list[Effect] | None:
        if message.version != state.ring.version or is_over(peer, message.budget_ms):
            return None
        return handler(state, peer, message)

    return serve

"""The fast path's operations: one key, this node owns it, all owners are healthy, quorum of two.

Nearly every request is like that from start to end, and needs little of what ``GetOp`` and
``PutOp`` can do. So it starts as a ``FastGet`` or ``FastPut``, which handles only the expected
answers. On any other event, the table of pending requests first converts it into the full
operation, in the state that this would have. Such events are another answer, a timer, a lost link
and a new topology.

Rules:
    - Messages and accounting equal those of the full operation. Tests and simulations compare the
      two.
    - A request that does not qualify is recognised before it has any effect.
    - No rule about owners, versions or load is repeated here. Each is called where it is defined,
      so that the two paths cannot diverge.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from dynamokv.protocol import effects as e
from dynamokv.protocol.coordinator.get import GetOp
from dynamokv.protocol.coordinator.new_versions import NewVersion
from dynamokv.protocol.coordinator.operation import FastOperation
from dynamokv.protocol.coordinator.put import PutOp
from dynamokv.protocol.coordinator.quorum import Quorum
from dynamokv.protocol.effects import Effect, Origin
from dynamokv.protocol.node_state import NodeState
from dynamokv.types import Consistency, NodeId
from dynamokv.wire import messages as m
from dynamokv.wire import record as records
from dynamokv.wire.context import seal_of
from dynamokv.wire.messages import Message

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

    def __init__(self, id: int, origin: Origin, request: m.GetRequest, began: float) -> None:
        self.id = id
        self.origin = origin
        self.request = request
        self.began = began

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
        self.delay = delay = state.load.hedging.delay
        self.turn = self.began + delay
        budget_ms, digests = self.request.budget_ms, [records.digest(record)]
        self.deadline = self.began + budget_ms / 1000
        fetch = _new(m.Fetch, (self.id, version, budget_ms, [key], digests))
        return [_new(e.Send, (peer, fetch))]

    def on_reply(self, state: NodeState, peer: bytes, message: Message) -> list[Effect] | None:
        """The reply to the client if the digest matched; ``None`` if the full operation must take
        over."""
        if type(message) is not m.Same or peer != self.peer or self.raised != state.horizons.raised:
            return None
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
        operation.patience, operation.turn = self.delay, self.turn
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
        message = _new(m.Replicate, (id, state.version, budget_ms, [key], [record]))
        outcomes = _new(e.Written, (id,)), _new(e.WriteFailed, (id, ""))
        rows = state.reader.stage([(key, record)])
        effects: list[Effect] = [_new(e.Write, (rows, *outcomes, False))]
        for peer in others:
            effects.append(_new(e.Send, (peer, message)))
        return effects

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
        return [e.answer(self.origin, done)]

    def full(self, state: NodeState, new_id: Callable[[], int]) -> PutOp:
        """Convert it into the full operation, in its current state."""
        operation = PutOp(self.id, self.origin, self.request, self.began, new_id)
        operation.epoch, operation.starts = self.epoch, 1
        operation.keys, operation.records = [self.key], [self.made.record]
        operation.places, operation.contexts = [0], [self.made.token]
        operation.quorum = Quorum(self.owners, MAJORITY)
        for owner in self.yes:
            operation.quorum.add(NodeId(owner))
        operation.stored = state.node_id in self.yes
        return operation

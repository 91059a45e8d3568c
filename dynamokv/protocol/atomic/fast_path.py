"""The fast path of atomic keys: a first attempt for one key, whose owners are all healthy.

Its rules are those of ``coordinator/fast_path.py``. A write needs a key that its coordinator knows,
and has to change it. A read needs a value of the promised term, which has not expired.
"""

from __future__ import annotations

from typing import Any, Final

from dynamokv.errors import StorageError
from dynamokv.protocol import standing
from dynamokv.protocol.atomic.decision import Outcome, Uncertain, decide
from dynamokv.protocol.atomic.operation import AtomicOp, AtomicState, is_suspect, own_term, settle
from dynamokv.protocol.atomic.reads import AtomicReadsOp, may_be_decided
from dynamokv.protocol.atomic.replica import promised_for
from dynamokv.protocol.coordinator.fast_path import FastPath, quorum_so_far
from dynamokv.protocol.coordinator.forward import ForwardOp
from dynamokv.protocol.coordinator.pending import FastOperation
from dynamokv.protocol.coordinator.write_path import acknowledge, replicate
from dynamokv.protocol.effects import Effect, Origin, Reply, Send
from dynamokv.protocol.lease_state.answers import Shown
from dynamokv.protocol.node_state import NodeState
from dynamokv.types import NodeId
from dynamokv.wire import record as records
from dynamokv.wire.atomic import READ, AtomicDone, AtomicRequest, Claim, ClaimAll, Propose, Register
from dynamokv.wire.keys import is_lock_row, partition_of
from dynamokv.wire.message_size import MESSAGE_BYTES, message_bytes
from dynamokv.wire.messages import Replicated, Same
from dynamokv.wire.registers import latest

_new: Final = tuple.__new__


class FastForward(FastOperation):
    """A request that its key's first owner coordinates."""

    awaits = AtomicDone
    version: int

    def finish(self, state: NodeState, message: Any) -> list[Effect]:
        if state.leases.dropped:
            state.leases.after_forwarded_write(self.keys[0], message)
        _, ticket = self.origin
        return [_new(Reply, (ticket, _new(AtomicDone, (ticket, *message[1:]))))]

    def full(self, state: NodeState) -> ForwardOp:
        operation = ForwardOp(self.id, self.origin, self.request, self.deadline)
        operation.epoch, operation.version, operation.starts = self.epoch, self.version, 1
        at = self.owners.index(self.asked[0])
        operation.asked, operation.began = [*self.asked], self.began
        operation.untried = [*self.owners[at + 1 :], *self.owners[:at]]
        return operation


class FastProposal(FastOperation):
    """A write that needs no claim."""

    awaits = Replicated
    atomic: AtomicState
    proposal: Propose
    outcome: Outcome

    def finish(self, state: NodeState, message: Any) -> list[Effect]:
        keys = () if is_lock_row(self.keys[0]) else self.keys
        shown = _new(Shown, (keys, self.proposal.records, self.yes, self.owners, False, True))
        return acknowledge(state, self, _new(AtomicDone, (self.origin.id, *self.outcome)), shown)

    def full(self, state: NodeState) -> AtomicOp:
        it = AtomicOp(self.id, self.origin, self.request, self.began, self.atomic)
        it.key, it.term, [it.record] = self.keys[0], self.proposal.term, self.proposal.records
        it.epoch, it.quorum = self.epoch, quorum_so_far(self)
        it.outcome, it.proposed = self.outcome, True
        return it


class FastRead(FastOperation):
    """A read that completes when another owner confirms this node's term and record."""

    awaits = Same
    atomic: AtomicState
    claim: Claim | ClaimAll
    found: tuple[bytes, bytes, Register | None]

    def finish(self, state: NodeState, message: Any) -> list[Effect] | None:
        _, record, register = self.found
        outcome, change = decide(register, self.request, 0, state.clock.wall_ms())
        if change is not None or self.epoch != state.epoch:
            return None
        if self.origin.peer and not _is_newest(state, self.keys[0], record):
            return None
        shown = _new(Shown, (self.keys, [record], self.yes, self.asked, True, False))
        return acknowledge(state, self, _new(AtomicDone, (self.origin.id, *outcome)), shown)

    def full(self, state: NodeState) -> AtomicOp | AtomicReadsOp:
        fields = self.id, self.origin, self.request, self.began, self.atomic
        it = AtomicOp(*fields) if self.origin.peer else AtomicReadsOp(*fields)
        if isinstance(it, AtomicOp):
            it.key, (it.term, it.record, _) = self.keys[0], self.found
        else:
            it.keys, it.owners = self.keys, self.owners
            [key] = self.keys
            it.terms[key], it.records[key], it.registers[key] = self.found
        it.epoch, it.quorum, it.turn = self.epoch, quorum_so_far(self), self.turn
        asked = (state.node_id, *self.asked)
        it.spare = [Send(owner, self.claim) for owner in self.owners if owner not in asked]
        return it


def _is_newest(state: NodeState, key: bytes, record: bytes) -> bool:
    """Whether this node has proposed nothing after this record, and has lost nothing."""
    unfit = standing.why_not(state, standing.PROMISE, (partition_of(key),))
    try:
        return not unfit and (state.reader.newest(key) or records.ABSENT) == record
    except StorageError:
        return False


class AtomicFastPath:
    """Starts the fast requests for atomic keys. ``FastPath`` handles their answers."""

    def __init__(self, fast_path: FastPath, atomic: AtomicState) -> None:
        self._state, self._pending = fast_path.state, fast_path.pending
        self._others, self._atomic = fast_path.healthy_others, atomic

    def begin(self, origin: Origin, request: AtomicRequest) -> list[Effect] | None:
        """Start a request; ``None`` if it does not qualify."""
        state, [name] = self._state, request.names
        size = MESSAGE_BYTES + len(name) + len(request.content)
        if request.again or not request.budget_ms or state.memory_full or state.full:
            return None
        if not self._pending.admits(size):
            return None
        key, owners = state.locate(name)
        partition = partition_of(key)
        if (
            not origin.peer
            and (first := state.owners[partition][0]) != state.node_id
            and (request.action != READ or state.node_id not in owners)
        ):
            return self._forward(FastForward(state, origin, request, [key], owners, size), first)
        others = self._others[owners]
        if not others or standing.why_not(state, standing.PROPOSE, (partition,)):
            return None
        try:
            if request.action == READ:
                return self._read(FastRead(state, origin, request, [key], owners, size), others)
            return self._write(FastProposal(state, origin, request, [key], owners, size), others)
        except StorageError:
            return None

    def _forward(self, operation: FastForward, first: NodeId) -> list[Effect] | None:
        state, request = self._state, operation.request
        if state.slow or state.stopping or not state.up.issuperset(operation.owners):
            return None
        if not state.writable or state.load.credit.is_silent(first, operation.began):
            return None
        state.load.retries.earn()
        operation.version = state.version
        operation.yes = [state.node_id]
        id = self._pending.enter(operation, (first,), operation.size)
        message = _new(AtomicRequest, (id, state.version, *request[2:]))
        operation.sent = [_new(Send, (first, message))]
        return operation.sent

    def _write(self, operation: FastProposal, others: tuple[NodeId, ...]) -> list[Effect] | None:
        state, [key], request = self._state, operation.keys, operation.request
        term, held = own_term(state, key), state.reader.newest(key) or records.ABSENT
        atomic, register = self._atomic, latest(held)
        if not atomic.surveys.knows(key, term, held, register):
            return None
        if is_suspect(atomic, key, register, request, term):
            return None
        time = state.hybrid.last
        try:
            operation.outcome, record = settle(state, atomic, key, held, register, request, term)
        except (ValueError, Uncertain):
            record = b""
        if not record:
            # Nobody has seen the time of this attempt, so the general path may take it again.
            state.hybrid.last = time
            return None
        id = self._pending.enter(operation, others, MESSAGE_BYTES + len(key) + len(record))
        proposal = _new(Propose, (id, state.version, request.budget_ms, term, [key], [record]))
        operation.proposal, operation.atomic, operation.yes = proposal, atomic, []
        operation.sent = effects = replicate(state, id, [(key, record)], proposal, others)
        return effects

    def _read(self, operation: FastRead, others: tuple[NodeId, ...]) -> list[Effect] | None:
        state, [key], id = self._state, operation.keys, self._state.last_id + 1
        found = may_be_decided(state, key)
        if found is None or found[0] != promised_for(state, key) or is_lock_row(key):
            return None
        term, record, _ = operation.found = found
        head, digests = (id, state.version, operation.request.budget_ms), [records.digest(record)]
        if not operation.origin.peer:
            operation.claim = _new(ClaimAll, (*head, [term], [key], digests))
        elif term == own_term(state, key) and _is_newest(state, key, record):
            operation.claim = _new(Claim, (*head, term, [key], digests))
        else:
            return None
        asked = state.read_order(others, id, operation.began)
        if not state.leases.granted:
            del asked[1:]
        operation.atomic, operation.yes = self._atomic, [state.node_id]
        operation.turn = min(operation.deadline, operation.began + state.load.hedging.delay)
        self._pending.enter(operation, asked, message_bytes(operation.claim))
        operation.sent = [_new(Send, (owner, operation.claim)) for owner in asked]
        return operation.sent

"""The fast path of atomic reads, and the way to a first owner that is healthy.

Its rules are those of ``fast_path/reads.py``. A read is of one key, and needs a value of the
promised ballot, which has not expired.
"""

from __future__ import annotations

from typing import Any, Final

from dynamokv.errors import StorageError
from dynamokv.protocol.base.effects import AcknowledgedRecords, Effect, Origin, Send
from dynamokv.protocol.coordinator.forward import ForwardOp
from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.protocol.coordinator.write_path import acknowledge
from dynamokv.protocol.extensions.paxos.acceptor import promised_for
from dynamokv.protocol.extensions.paxos.decision import decide
from dynamokv.protocol.extensions.paxos.operation import AtomicOp, AtomicState, own_ballot
from dynamokv.protocol.extensions.paxos.reads import AtomicReadsOp, may_be_decided
from dynamokv.protocol.fast_path.reads import (
    FastPath,
    FastReadOperation,
    Owners,
    quorum_so_far,
)
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica import eligibility
from dynamokv.types import NodeId
from dynamokv.wire.message_size import MESSAGE_BYTES, message_bytes
from dynamokv.wire.messages.atomic import AtomicDone, AtomicRequest, Prepare, PrepareAll, Register
from dynamokv.wire.stored import record as records
from dynamokv.wire.stored.keys import is_lock_row, partition_of

_new: Final = tuple.__new__


class FastRead(FastReadOperation):
    """A read that completes when another owner confirms this node's ballot and record."""

    atomic: AtomicState
    claim: Prepare | PrepareAll
    found: tuple[bytes, bytes, Register | None]

    def finish(self, state: NodeState) -> list[Effect] | None:
        _, record, register = self.found
        outcome, change = decide(register, self.request, 0, state.clock.wall_ms())
        if change is not None or self.epoch != state.ring.epoch:
            return None
        if self.origin.peer and not _is_newest(state, self.keys[0], record):
            return None
        shown = _new(AcknowledgedRecords, (self.keys, [record], self.yes, self.asked, True, False))
        return acknowledge(state, self, _new(AtomicDone, (self.origin.id, *outcome)), shown)

    def full(self, state: NodeState) -> AtomicOp | AtomicReadsOp:
        fields = self.id, self.origin, self.request, self.began, self.atomic
        it = AtomicOp(*fields) if self.origin.peer else AtomicReadsOp(*fields)
        if isinstance(it, AtomicOp):
            it.key, (it.ballot, it.record, _) = self.keys[0], self.found
        else:
            it.keys, it.owners = self.keys, self.owners
            [key] = self.keys
            it.ballots[key], it.records[key], it.registers[key] = self.found
        it.epoch, it.quorum, it.turn = self.epoch, quorum_so_far(self), self.turn
        asked = (state.node_id, *self.asked)
        it.spare = [Send(owner, self.claim) for owner in self.owners if owner not in asked]
        return it


def _is_newest(state: NodeState, key: bytes, record: bytes) -> bool:
    """Whether this node has proposed nothing after this record, and has lost nothing."""
    unfit = state.health.why_not(eligibility.PROMISE, (partition_of(key),))
    try:
        return not unfit and (state.reader.newest(key) or records.ABSENT) == record
    except StorageError:
        return False


def goes_to_first(state: NodeState, first: NodeId, owners: Owners, others: Owners) -> bool:
    """Whether all owners are up and well, and the first one answers, so that a request needs no
    choice of a route. ``others``: those of ``HealthyOthers``."""
    if (
        state.peers.slow
        or state.peers.stopping
        or not (state.health.writable and state.peers.up.issuperset(owners))
    ):
        return False
    if not others and state.round_trips.distances:
        return False  # a near owner may be quicker (``nearest_owner.py``)
    return not state.load.credit.is_silent(first, state.clock.monotonic())


def forward(
    pending: PendingRequests[NodeState],
    origin: Origin,
    request: Any,
    owners: Owners,
    first: NodeId,
    size: int,
) -> list[Effect]:
    """Forward a request that ``goes_to_first``. The first owner answers it."""
    state, now = pending.state, pending.state.clock.monotonic()
    state.requests.last_id = id = state.requests.last_id + 1
    operation = ForwardOp.take_over(
        id,
        origin,
        request,
        owners,
        first,
        epoch=state.ring.epoch,
        version=state.ring.version,
        began=now,
    )
    pending.track(operation, now, size)
    state.load.retries.earn()
    state.load.credit.take_from((first,), id, (size, now, operation.deadline), fetches=False)
    question: Effect = _new(
        Send, (first, _new(type(request), (id, state.ring.version, *request[2:])))
    )
    operation.sent = [question]
    return [question]


class AtomicFastPath:
    """Starts the fast reads of atomic keys. ``FastPath`` handles their answers."""

    def __init__(self, fast_path: FastPath, atomic: AtomicState) -> None:
        self._state, self._pending = fast_path.state, fast_path.pending
        self._others, self._atomic = fast_path.healthy_others, atomic

    def read(self, origin: Origin, request: AtomicRequest) -> list[Effect] | None:
        """Start a read; ``None`` if it does not qualify."""
        state, size = self._state, MESSAGE_BYTES + len(request.names[0]) + len(request.content)
        if request.again or not request.budget_ms or state.health.memory_full or state.peers.full:
            return None
        keys, owners = state.ring.locate_all(request.names)
        if not owners or not self._pending.admits(size):
            return None
        others = self._others[owners]
        if not origin.peer and state.node_id not in owners:
            first = state.ring.owners[partition_of(keys[0])][0]
            if not goes_to_first(state, first, owners, others):
                return None
            return forward(self._pending, origin, request, owners, first, size)
        if not others or state.health.why_not(eligibility.PROPOSE, map(partition_of, keys)):
            return None
        try:
            return self._ask(FastRead(state, origin, request, keys, owners, size), others)
        except StorageError:
            return None

    def _ask(self, operation: FastRead, others: Owners) -> list[Effect] | None:
        state, [key], id = self._state, operation.keys, self._state.requests.last_id + 1
        found = may_be_decided(state, key)
        if found is None or found[0] != promised_for(state, key) or is_lock_row(key):
            return None
        ballot, record, _ = operation.found = found
        head, digests = (
            (id, state.ring.version, operation.request.budget_ms),
            [records.digest(record)],
        )
        if not operation.origin.peer:
            operation.claim = _new(PrepareAll, (*head, [ballot], [key], digests))
        elif ballot == own_ballot(state, key) and _is_newest(state, key, record):
            operation.claim = _new(Prepare, (*head, ballot, [key], digests))
        else:
            return None
        asked = state.read_order(others, id, operation.began)
        if not state.leases.granted:
            del asked[1:]
        operation.atomic, operation.yes = self._atomic, [state.node_id]
        late = operation.began + state.load.hedging.delay
        late = state.patience(late, asked) if state.round_trips.distances else late
        operation.turn = min(operation.deadline, late)
        self._pending.enter(operation, asked, message_bytes(operation.claim))
        operation.sent = [_new(Send, (owner, operation.claim)) for owner in asked]
        return operation.sent

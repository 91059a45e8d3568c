"""A linearizable read of one atomic key on the fast path: one round trip, and nothing is written.

An atomic key is a register that its owners (replicas) decide by Paxos. Its value is decided if a
majority holds it, and has promised no later ballot than that of the value. So this member sends
another owner a Prepare with the ballot that it has promised itself, and a digest of its record. If
the digest matches, ``finish`` replies. At any other answer, a general operation takes over.

Any owner reads for its own application. A peer's request has come here because this member is the
key's *coordinator*, the owner that proposes its writes, and is read under this member's own ballot.
"""

from __future__ import annotations

from typing import Final

from dynamokv.errors import StorageError
from dynamokv.protocol.base.effects import AcknowledgedRecords, Effect, Send
from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.protocol.coordinator.write_path import acknowledge
from dynamokv.protocol.extensions.paxos.acceptor import promised_for
from dynamokv.protocol.extensions.paxos.decision import decide
from dynamokv.protocol.extensions.paxos.operation import AtomicOp, AtomicState, own_ballot
from dynamokv.protocol.extensions.paxos.reads import AtomicReadsOp, may_be_decided
from dynamokv.protocol.fast_path.quorum_of_two import FastRead, Owners
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica import eligibility
from dynamokv.wire.message_size import message_bytes
from dynamokv.wire.messages.atomic import AtomicDone, Prepare, PrepareAll
from dynamokv.wire.stored.keys import is_lock_row, partition_of
from dynamokv.wire.stored.record import ABSENT, digest

_new: Final = tuple.__new__  # makes a named tuple without the cost of its Python constructor


class FastAtomicRead(FastRead):
    """One such read. ``found`` is this member's ballot, record, and the register in that record."""

    prepare: Prepare | PrepareAll

    def start(
        self, pending: PendingRequests[NodeState], atomic: AtomicState, others: Owners
    ) -> list[Effect] | None:
        """Send the Prepare. ``None`` leaves the read to the general path, without any effect."""
        state, [key] = pending.state, self.keys
        try:
            found = may_be_decided(state, key)
        except StorageError:
            return None
        # A value of an earlier ballot must be proposed again, and a lock expires by its own rules.
        if found is None or found[0] != promised_for(state, key) or is_lock_row(key):
            return None
        ballot, record, _ = self.found = found
        id = state.requests.last_id + 1  # the one that ``pending.enter`` gives it
        header = id, state.ring.version, self.request.budget_ms
        # Each sends the message that its general operation would, so that this can take over.
        if not self.origin.peer:
            self.prepare = _new(PrepareAll, (*header, [ballot], [key], [digest(record)]))
        elif ballot == own_ballot(state, key) and _is_newest(state, key, record):
            self.prepare = _new(Prepare, (*header, ballot, [key], [digest(record)]))
        else:
            return None

        asked = state.read_order(others, id, self.began)
        if not state.leases.granted:
            # One peer makes the majority. Only holders of read leases would all have to confirm.
            del asked[1:]
        hedge_at = self.began + state.load.hedging.delay
        if state.round_trips.distances:
            hedge_at = state.patience(hedge_at, asked)  # a far peer gets more time
        self.turn = min(self.deadline, hedge_at)  # when its timer fires
        self.atomic, self.yes = atomic, [state.node_id]
        pending.enter(self, asked, message_bytes(self.prepare))
        self.sent = [_new(Send, (owner, self.prepare)) for owner in asked]
        return self.sent

    def finish(self, state: NodeState) -> list[Effect] | None:
        """Reply with the confirmed value, once no cache under a read lease has an older one."""
        _, record, register = self.found
        outcome, change = decide(register, self.request, 0, state.clock.wall_ms())
        if change is not None or self.epoch != state.ring.epoch:
            return None  # the value has expired, which takes a write, or the topology has changed
        if self.origin.peer and not _is_newest(state, self.keys[0], record):
            return None
        read = _new(AcknowledgedRecords, (self.keys, [record], self.yes, self.asked, True, False))
        return acknowledge(state, self, _new(AtomicDone, (self.origin.id, *outcome)), read)

    def full(self, state: NodeState) -> AtomicOp | AtomicReadsOp:
        """The general operation that takes over."""
        fields = self.id, self.origin, self.request, self.began, self.atomic
        it = AtomicOp(*fields) if self.origin.peer else AtomicReadsOp(*fields)
        if isinstance(it, AtomicOp):
            it.key, (it.ballot, it.record, _) = self.keys[0], self.found
        else:
            it.keys, it.owners = self.keys, self.owners
            [key] = self.keys
            it.ballots[key], it.records[key], it.registers[key] = self.found
        it.epoch, it.quorum, it.turn = self.epoch, self.quorum(), self.turn
        asked = (state.node_id, *self.asked)
        it.spare = [Send(owner, self.prepare) for owner in self.owners if owner not in asked]
        return it


def _is_newest(state: NodeState, key: bytes, record: bytes) -> bool:
    """Whether this member has proposed nothing after this record, and has lost nothing."""
    unfit = state.health.why_not(eligibility.PROMISE, (partition_of(key),))
    try:
        return not unfit and (state.reader.newest(key) or ABSENT) == record
    except StorageError:
        return False

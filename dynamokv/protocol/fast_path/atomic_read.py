"""A linearizable read of one atomic key on the fast path: one round trip, and nothing is written.

An atomic key is a register that its owners (replicas) decide by Paxos. Its value is decided if a
majority of the owners holds it, and none of those owners has promised a later ballot than the one
that wrote the value. So this member sends another owner a Prepare with this member's own promised
ballot, and a digest of its own record. If the digest matches, ``finish`` replies. At any other
answer, a *general operation* takes over: the slower code that handles every case.

The message depends on where the read comes from. A read of this process's application can be served
by any owner, and sends a ``PrepareAll``, which only checks an existing promise. A peer's read
(``origin.peer``) has come here because this member is the key's *coordinator*, the owner that
proposes its writes. For such a read, this member sends a ``Prepare``, whose ballot has to be the
one under which it proposes.

A *read lease* lets a member serve reads from its own copy. So a value is returned only when no
holder of such a lease has an older one.
"""

from __future__ import annotations

from dynamokv.errors import StorageError
from dynamokv.protocol.base.effects import AcknowledgedRecords, Effect, Send
from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.protocol.extensions.paxos.decision import read
from dynamokv.protocol.extensions.paxos.operation import AtomicOp
from dynamokv.protocol.extensions.paxos.reads import AtomicReadsOp, confirmable_copy
from dynamokv.protocol.extensions.paxos.updater import RegisterUpdater
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.protocol.fast_path.quorum_of_two import FastRead, Owners
from dynamokv.protocol.overload.large_records import LARGE_RECORDS_BYTES
from dynamokv.protocol.replica import eligibility
from dynamokv.records.keys import is_lock_row, partition_of
from dynamokv.records.record import ABSENT, digest
from dynamokv.wire.message_size import message_bytes
from dynamokv.wire.messages.atomic import Prepare, PrepareAll


class FastAtomicRead(FastRead):
    """One read of an atomic key. The constructor of its base class keeps the ``request``, its
    ``origin``, its ``keys``, and the ring's ``epoch``.

    Attributes:
        found: the ballot that this member has promised, its record, and the register in that
            record.
        asked, yes: the peers that were sent ``prepare``, and the owners that agree so far.
        sent: the messages, kept for retransmission.
        updater: applies requests to registers. Only the general operation needs it.
    """

    prepare: Prepare | PrepareAll

    def start(
        self, pending: PendingRequests[ExtendedState], updater: RegisterUpdater, others: Owners
    ) -> list[Effect] | None:
        """Send the Prepare to one or all of ``others``, the key's other owners. ``None`` leaves the
        read to the general path, without any effect."""
        state = pending.state
        [key] = self.keys
        partition = partition_of(key)
        try:
            found = confirmable_copy(state, key)  # the durable promise, record and register
        except StorageError:
            return None
        if found is None:
            return None  # The value or the promise is of an outdated ballot.
        ballot, record, _ = self.found = found
        # The general path is needed if a newer promise is not on disk yet. It is also needed for a
        # lock, whose expiry is decided by a timer.
        if ballot != state.acceptor.promised(partition) or is_lock_row(key):
            return None
        id = state.requests.last_id + 1  # the id that ``pending.enter`` will give this read
        version = state.ring.version
        budget_ms = self.request.budget_ms
        digests = [digest(record)]
        # Send the same message as the general operation would, so that it can take over midway.
        if not self.origin.peer:
            self.prepare = PrepareAll(
                id, version, budget_ms, ballots=[ballot], keys=[key], digests=digests
            )
        elif ballot == state.proposer.ballot(partition) and _is_newest(state, key, record):
            self.prepare = Prepare(id, version, budget_ms, ballot, keys=[key], digests=digests)
        else:
            return None

        asked = state.read_order(others, id, self.began)
        if not state.leases.granted:
            # One peer completes the majority. All are asked only if there are read leases.
            del asked[1:]
        hedge_at = self.began + state.load.hedging.delay
        if state.round_trips.distances:
            hedge_at = state.patience(hedge_at, asked)  # a far peer gets more time
        self.turn = min(self.deadline, hedge_at)  # when its timer fires
        self.updater = updater
        self.yes = [state.node_id]
        pending.enter(self, asked, message_bytes(self.prepare))
        if len(record) > LARGE_RECORDS_BYTES:
            state.load.large_records.hold(id, len(record))
        effects: list[Effect] = [Send(owner, self.prepare) for owner in asked]
        self.sent = effects
        return effects

    def finish(self, state: ExtendedState) -> list[Effect] | None:
        """Reply with the value. ``FastQuorums``, which counts the answers, calls this when a peer's
        digest has matched. ``None`` leaves the reply to the general operation."""
        _, record, register = self.found
        outcome = read(register, state.clock.wall_ms())
        if outcome is None or self.epoch != state.ring.epoch:
            return None  # the key has expired or is in a transaction, or the topology has changed
        # As the coordinator, this member may have proposed a later value meanwhile.
        if self.origin.peer and not _is_newest(state, self.keys[0], record):
            return None
        held = AcknowledgedRecords(
            keys=self.keys, records=[record], confirmed=self.yes, awaited=self.asked, is_read=True
        )
        return state.acknowledge(self, outcome.reply(self.origin.id), held)

    def full(self, state: ExtendedState) -> AtomicOp | AtomicReadsOp:
        """The general operation that takes over."""
        kind = AtomicOp if self.origin.peer else AtomicReadsOp
        return kind.take_over(self, self.updater, self.quorum(state), self.prepare, self.found)


def _is_newest(state: ExtendedState, key: bytes, record: bytes) -> bool:
    """Whether this member has proposed nothing after this record. It can tell only if its copy of
    the partition is fit to answer a Prepare: not damaged, say, or suspected of lost writes."""
    unfit = state.health.why_not(eligibility.PROMISE, (partition_of(key),))
    try:
        return not unfit and (state.reader.newest(key) or ABSENT) == record
    except StorageError:
        return False

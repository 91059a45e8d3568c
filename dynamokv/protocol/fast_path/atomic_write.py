"""A write of atomic keys at their coordinator, on the fast path: Paxos without the Prepare phase.

An atomic key is a register that its owners (replicas) decide by Paxos, and its *coordinator* is the
owner that proposes. As in Multi-Paxos, a coordinator whose ballot a majority has promised knows the
latest value. So it computes the next one, logs it, and sends the Accept at once.

Usually the coordinator counts the answers itself (``FastAtomicWrite``). But another owner may
*submit* its application's write: then all answers go straight to that owner, which saves half a
round trip (``coordinate_for``). A result of ``None`` leaves the write to the general path, which
runs both phases. The write has had no effect by then.

A ``FastAtomicWrite`` only holds data, and has no handlers. At a refusal or at its deadline,
``full`` turns it into the general operation.
"""

from __future__ import annotations

from typing import Final

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.protocol.coordinator.write_path import replicate
from dynamokv.protocol.extensions.leases.grantor.confirmations import delayed
from dynamokv.protocol.extensions.paxos.batch import AtomicBatchOp
from dynamokv.protocol.extensions.paxos.operation import AtomicOp
from dynamokv.protocol.extensions.paxos.updater import RegisterUpdater
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.protocol.fast_path.quorum_of_two import FastWrite, Owners
from dynamokv.protocol.replica.requests import DISK_REFUSED
from dynamokv.records.keys import is_lock_row
from dynamokv.wire import messages as m
from dynamokv.wire.message_size import MESSAGE_BYTES
from dynamokv.wire.messages.atomic import Accept, AcceptAll, calls_of, encode_outcome
from dynamokv.wire.messages.submissions import SubmittedAccept, brief

_WRITE_FAILED: Final = e.WriteFailed(id=0, reason="")  # of no request; the runtime adds the reason


class FastAtomicWrite(FastWrite):
    """One call, or a batch of calls, that this member answers itself. ``FastQuorums`` adds each
    owner that accepts the write to ``yes``, and at a majority sends the ``reply`` that is prepared
    here.

    Attributes:
        accept, sent: the proposal, and the effects that carry it, kept for retransmission.
        outcomes: the result of each call.
        asked, coordinator: the owners that may answer, and the owner that has to be in the
            majority, which is this member.
        written: the new records, for read leases.
    """

    accept: Accept | AcceptAll

    def start(
        self, pending: PendingRequests[ExtendedState], updater: RegisterUpdater, others: Owners
    ) -> list[e.Effect] | None:
        """Compute the new records, log them, and send them to the other owners."""
        state = pending.state
        request = self.request
        # ``updater`` applies the calls to this member's values, unless a key needs a Prepare. An
        # *outcome* is what one call returns to its caller.
        if (proposed := updater.apply_without_prepare(self.keys, calls_of(request))) is None:
            return None
        ballots, keys, made, self.outcomes = proposed  # ``made``: the new record of each key
        # Register the write, and take the other owners' flow-control credit.
        id = pending.enter(self, others, sum(map(len, keys + made), MESSAGE_BYTES))
        version = state.ring.version
        budget_ms = request.budget_ms
        cached = keys  # the keys that holders of read leases may have cached
        if type(request) is m.AtomicRequest:
            self.accept = Accept(id, version, budget_ms, ballot=ballots[0], keys=keys, records=made)
            self.reply = self.outcomes[0].reply(self.origin.id)
            cached = [] if is_lock_row(keys[0]) else keys  # nobody caches a lock
        else:
            self.accept = AcceptAll(id, version, budget_ms, ballots, keys, records=made)
            encoded = [encode_outcome(*outcome) for outcome in self.outcomes]
            self.reply = m.AtomicBatchDone(self.origin.id, encoded)
        self.updater = updater
        self.coordinator = state.node_id
        self.asked = self.owners
        self.yes = []
        # The reply waits until no holder of a read lease, which serves reads from its own copy, has
        # older records.
        self.written = e.AcknowledgedRecords(
            keys=cached, records=made, confirmed=self.yes, awaited=self.owners, is_new=True
        )
        # Write the rows here, and send the Accept to the others.
        self.sent = replicate(state, id, zip(keys, made, strict=True), self.accept, others)
        return self.sent

    def full(self, state: ExtendedState) -> AtomicOp | AtomicBatchOp:
        """The general operation that takes over if an owner refuses, fails or is late."""
        kind = AtomicOp if type(self.accept) is Accept else AtomicBatchOp
        return kind.take_over(self, self.updater, self.quorum(state), self.accept, self.outcomes)


def coordinate_for(
    state: ExtendedState,
    updater: RegisterUpdater,
    origin: e.Origin,
    request: m.AtomicRequest | m.AtomicBatch,
    keys: list[bytes],
    others: Owners,
) -> list[e.Effect] | None:
    """Propose a write that another owner has submitted. All owners answer the submitter, so this
    member keeps no pending request.
    """
    submitter, id = origin
    calls = calls_of(request)
    if (proposed := updater.apply_without_prepare(keys, calls)) is None:
        return None
    ballots, keys, made, outcomes = proposed  # ``made``: the new record of each key
    # The Accept carries the outcomes of the calls, from which the submitter makes its reply.
    # ``brief`` encodes an outcome. It leaves the value out if the call itself has written that
    # value, because the submitter has it already.
    accept = SubmittedAccept(
        id=id,
        version=state.ring.version,
        budget_ms=request.budget_ms,
        caller=submitter,
        ballots=ballots,
        keys=keys,
        records=made,
        outcomes=[*map(brief, calls, outcomes)],
    )
    rows = state.reader.stage(zip(keys, made, strict=True))
    stored = e.Send(submitter, m.Replicated(id))
    not_stored = e.Send(submitter, m.Failed.because(id, m.FailedCode.REPEAT, DISK_REFUSED))
    # A failure has to reach both this member and the submitter, but a ``Write`` has only one
    # ``otherwise``. So a second ``Write`` without rows joins the same commit, and fails with it.
    effects: list[e.Effect] = [
        e.Write(rows, then=stored, otherwise=_WRITE_FAILED),
        e.Write(e.NO_ROWS, otherwise=not_stored),
        *replicate(state, id, None, accept, others),  # without rows, this only sends
    ]
    # The submitter waits for the holders of read leases that it knows of. If this member knows of
    # others, ``delayed`` holds the message ``stored`` back until those holders cannot serve an
    # older value.
    return delayed(state, submitter, accept, effects)

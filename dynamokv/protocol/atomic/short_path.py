"""The short path: the usual write of atomic keys, in one round trip.

A write is usual if all owners are healthy, and the coordinator knows its keys and changes them. If
the caller is at another owner, all owners answer that member, and the coordinator keeps nothing::

    caller's member             coordinator                 third owner
    Submit              ->      decides, and logs
    logs                <-      Proposal            ->      logs
                        <-      Replicated
                        <-------------------------------    Replicated

Rules:
    - Paxos is unchanged: the write is decided when the coordinator and one more owner have stored
      it. An owner serves a ``Proposal`` as a ``Propose`` of the caller's member.
    - That member then waits for the holders of read leases. It is an owner, so it is their grantor.
      For a holder that goes without it, the other owners wait, the coordinator among them
      (``read_leases/confirmations.py``).
    - If it answers without having stored the write, it first drops its own copies.
    - The coordinator serves any other write on the general path, and answers it itself.
    - A write that was proposed, and cannot reach its majority, goes back to its caller as
      ``REPEAT``. A slow disk is no reason for that: many later writes could crowd out its token.
    - The caller's member takes the credit of both other owners, because it gets their answers.
"""

from __future__ import annotations

from collections.abc import Iterable
from math import inf
from typing import Any, Final, TypeAlias

from dynamokv.errors import StorageError
from dynamokv.protocol.atomic.batch import AtomicBatchOp
from dynamokv.protocol.atomic.decision import Outcome, Uncertain
from dynamokv.protocol.atomic.operation import AtomicOp, AtomicState, is_suspect, own_term, settle
from dynamokv.protocol.coordinator.fast_path import MAJORITY, quorum_so_far
from dynamokv.protocol.coordinator.forward import ForwardOp
from dynamokv.protocol.coordinator.pending import FastOperation, PendingRequests
from dynamokv.protocol.coordinator.write_path import acknowledge, replicate
from dynamokv.protocol.effects import NO_ROWS, Effect, Origin, Send, Write, WriteFailed
from dynamokv.protocol.lease_state.answers import Shown
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.read_leases.confirmations import delayed
from dynamokv.protocol.replica import DISK_REFUSED
from dynamokv.types import NodeId
from dynamokv.wire import record as records
from dynamokv.wire.atomic import (
    READ,
    AtomicBatchDone,
    AtomicDone,
    AtomicRequest,
    Outbid,
    Propose,
    ProposeAll,
    calls_of,
    encode_outcome,
)
from dynamokv.wire.keys import is_lock_row
from dynamokv.wire.message_size import MESSAGE_BYTES
from dynamokv.wire.messages import Failed, FailedCode, Message, Replicated, Siblings
from dynamokv.wire.registers import latest
from dynamokv.wire.submissions import Proposal, answer_to, brief, submit_of

Owners: TypeAlias = tuple[NodeId, ...]

_new: Final = tuple.__new__

OWN_DISK_SECONDS: Final = 0.02
"""How long a decided write waits for the disk of the caller's member, if that holds read leases.
Its next read of the key is local only if it has waited."""

LOST_SECONDS: Final = 1.0
"""A proposal that has not come this long after the third owner's answer is lost."""

_LOST: Final = "the coordinator's proposal was lost"
_NOT_STORED: Final = Failed.because(0, FailedCode.REPEAT, DISK_REFUSED)[1:]
_WRITE_FAILED: Final = WriteFailed(0, "")


class CoordinatedWrite(FastOperation):
    """A write that this member coordinates and answers."""

    awaits = Replicated
    atomic: AtomicState
    proposal: Propose | ProposeAll
    outcomes: list[Outcome]

    def finish(self, state: NodeState, message: Any) -> list[Effect]:
        id, outcomes = self.origin.id, self.outcomes
        done: Message = (
            _new(AtomicDone, (id, *outcomes[0]))
            if type(self.request) is AtomicRequest
            else AtomicBatchDone(id, [encode_outcome(*it) for it in outcomes])
        )
        return acknowledge(state, self, done, _shown(self.proposal, self.yes, self.owners))

    def full(self, state: NodeState) -> AtomicOp | AtomicBatchOp:
        fields, proposal = (self.id, self.origin, self.request, self.began), self.proposal
        it: AtomicOp | AtomicBatchOp
        if isinstance(proposal, Propose):
            it = AtomicOp(*fields, self.atomic)
            [it.key], it.term, [it.record] = self.keys, proposal.term, proposal.records
            [it.outcome] = self.outcomes
        else:
            it = AtomicBatchOp(*fields, self.atomic)
            it.keys, it.changed = self.keys, dict(zip(proposal.keys, proposal.records, strict=True))
            it.outcomes = [encode_outcome(*outcome) for outcome in self.outcomes]
        it.epoch, it.quorum, it.proposed = self.epoch, quorum_so_far(self), True
        return it


class SubmittedWrite(ForwardOp):
    """A write that another owner coordinates, and that all owners answer to this member. Until one
    of them does, it is a forwarded request like any other.

    Attributes:
        yes, no: the owners that have stored the proposal, and those that will not.
    """

    coordinator: NodeId
    owners: Owners
    yes: list[bytes]
    no: tuple[bytes, ...] = ()
    proposal: Proposal | None = None

    def start(self, state: Any) -> list[Effect]:
        """The coordinator knows later owners."""
        if self.proposal or self.yes:
            return self._repeat("the owners of the keys changed during the request")
        return super().start(state)

    def on_proposal(self, state: NodeState, proposal: Proposal, propose: Message) -> None:
        """The coordinator has proposed the write, about halfway between its start and now."""
        self.proposal = proposal
        self.sent = [_new(Send, (self.coordinator, propose))]
        size = sum(map(len, proposal.records), MESSAGE_BYTES)
        # Without a deadline, a proposal that the coordinator's link has lost does not make the
        # third owner pass for silent, and any later answer returns its credit.
        question = size, (self.began + state.clock.monotonic()) / 2, -inf
        for owner in self.untried:
            if owner == state.node_id or owner in self.yes or owner in self.no:
                continue
            if owner in state.up:
                self.sent += [_new(Send, (owner, propose))]
                state.load.credit.take_from((owner,), self.id, question, fetches=False)
            else:
                self.no += (owner,)

    def on_reply(self, state: Any, peer: bytes, message: Message) -> list[Effect]:
        if type(message) is Replicated or type(message) is Siblings:
            if peer not in self.yes:
                self.yes.append(peer)
            if self.asked == [peer] == [self.coordinator]:
                self.asked = []
            return self._settle(state)
        if type(message) is Outbid:
            # The repetition lets the coordinator find the higher term.
            return self._repeat("another coordinator took over the keys")
        return super().on_reply(state, peer, message)

    def on_failure(self, state: Any, peer: bytes, reason: str, *, untouched: bool) -> list[Effect]:
        if peer not in self.asked:
            self.no += (peer,)
            return self._settle(state)
        if self.proposal or self.yes:
            return self._repeat(reason)
        return ForwardOp.on_failure(self, state, peer, reason, untouched=untouched)

    def on_timer(self, state: Any, now: float) -> list[Effect]:
        if self.proposal and self.coordinator in self.yes and len(self.yes) >= MAJORITY:
            return self._finish(state, self.proposal)
        if self.yes and self.proposal is None:
            return self._repeat(_LOST)
        if self.proposal:
            self.turn = self.deadline
        return super().on_timer(state, now)

    def waits_for(self, peer: bytes) -> bool:
        is_proposed = self.proposal is not None and peer in self.owners
        return peer in self.asked or (is_proposed and peer not in (*self.yes, *self.no))

    def _settle(self, state: NodeState) -> list[Effect]:
        yes, me = self.yes, state.node_id
        if self.coordinator not in yes:
            if yes and self.proposal is None:
                self.turn = min(self.turn, state.clock.monotonic() + LOST_SECONDS)
            return []
        if self.proposal is None:
            return self._repeat(_LOST)
        if len(yes) < MAJORITY:
            is_lost = {*self.no, self.coordinator}.issuperset(self.owners)
            return self._repeat("no majority of the owners accepted the write") if is_lost else []
        if me not in yes and me not in self.no and state.leases.leased:
            self.turn = min(self.turn, state.clock.monotonic() + OWN_DISK_SECONDS)
            return []
        return self._finish(state, self.proposal)

    def _finish(self, state: NodeState, proposal: Proposal) -> list[Effect]:
        self.done = True
        if state.node_id not in self.yes:
            for key, record in zip(proposal.keys, proposal.records, strict=True):
                state.leases.show_no_older(key, record)
        awaited = [it for it in self.owners if it not in self.no] if self.no else self.owners
        done = answer_to(self.origin.id, self.request, proposal)
        return acknowledge(state, self, done, _shown(proposal, self.yes, awaited))  # type: ignore[arg-type]

    def _repeat(self, reason: str) -> list[Effect]:
        return self._end(FailedCode.REPEAT, reason)


def _shown(proposal: Any, yes: Iterable[bytes], awaited: Iterable[bytes]) -> Shown:
    """What the answer to a proposal shows. Locks have no copies, and are never in a batch here."""
    keys = () if is_lock_row(proposal.keys[0]) else proposal.keys
    return _new(Shown, (keys, proposal.records, yes, awaited, False, True))


class ShortPath:
    """The roles of one member in usual writes. Its callers have checked the owners and the load.
    ``None`` leaves a write to the general path, before it has had any effect."""

    def __init__(self, pending: PendingRequests[NodeState], atomic: AtomicState) -> None:
        self._state, self._pending, self._atomic = pending.state, pending, atomic

    def submit(
        self, origin: Origin, request: Any, owners: Owners, first: NodeId, size: int, is_short: bool
    ) -> list[Effect]:
        """As the caller's member: pass a request to its coordinator. Unless it ``is_short``, it is
        only forwarded, because this member is no owner, or an owner runs an earlier release."""
        state, now = self._state, self._state.clock.monotonic()
        state.last_id = id = state.last_id + 1
        write = SubmittedWrite(id, origin, request, now + request.budget_ms / 1000)
        write.epoch, write.version, write.starts, write.began = state.epoch, state.version, 1, now
        write.owners, write.coordinator, write.asked, write.yes = owners, first, [first], []
        at = owners.index(first)
        write.untried = [*owners[at + 1 :], *owners[:at]]
        self._pending.track(write, now, size)
        state.load.retries.earn()
        state.load.credit.take_from((first,), id, (size, now, write.deadline), fetches=False)
        if not is_short:
            forwarded = _new(type(request), (id, state.version, *request[2:]))
            write.sent = [_new(Send, (first, forwarded))]
            return [*write.sent]
        submit: Effect = _new(Send, (first, submit_of(id, state.version, request)))
        notices = state.leases.messages_with_write((first,)) if state.leases.untold else ()
        return [submit, *notices]

    def coordinate(self, write: CoordinatedWrite, others: Owners) -> list[Effect] | None:
        """As the coordinator of a write that it answers itself."""
        state, request = self._state, write.request
        if (decided := self._decide(write.keys, calls_of(request))) is None:
            return None
        terms, changed, write.outcomes = decided
        keys, made = [*changed], [*changed.values()]
        size = sum(map(len, keys + made), MESSAGE_BYTES)
        head = self._pending.enter(write, others, size), state.version, request.budget_ms
        if type(request) is AtomicRequest:
            write.proposal = _new(Propose, (*head, terms[0], keys, made))
        else:
            write.proposal = _new(ProposeAll, (*head, terms, keys, made))
        write.atomic, write.yes = self._atomic, []
        write.sent = replicate(state, write.id, changed.items(), write.proposal, others)
        return write.sent

    def coordinate_for(
        self, origin: Origin, request: Any, keys: list[bytes], others: Owners
    ) -> list[Effect] | None:
        """As the coordinator of a write that another owner has submitted."""
        state, (caller, id), calls = self._state, origin, calls_of(request)
        if (decided := self._decide(keys, calls)) is None:
            return None
        terms, changed, outcomes = decided
        fields = terms, [*changed], [*changed.values()], [*map(brief, calls, outcomes)]
        proposal = _new(Proposal, (id, state.version, request.budget_ms, caller, *fields))
        stored = _new(Send, (caller, _new(Replicated, (id,))))
        not_stored = _new(Send, (caller, _new(Failed, (id, *_NOT_STORED))))
        effects: list[Effect] = [
            _new(Write, (state.reader.stage(changed.items()), stored, _WRITE_FAILED, False)),
            _new(Write, (NO_ROWS, None, not_stored, False)),
            *replicate(state, id, None, proposal, others),
        ]
        return delayed(state, caller, proposal, effects)

    def _decide(
        self, keys: list[bytes], calls: list[AtomicRequest]
    ) -> tuple[list[bytes], dict[bytes, bytes], list[Outcome]] | None:
        """The terms and the new records of the keys, and the outcome of each call."""
        state, atomic, time = self._state, self._atomic, self._state.hybrid.last
        terms, changed, outcomes = {}, dict[bytes, bytes](), []
        try:
            for key, call in zip(keys, calls, strict=True):
                terms[key] = term = own_term(state, key)
                held = changed.get(key) or state.reader.newest(key) or records.ABSENT
                register = latest(held)
                if call.action == READ or not atomic.surveys.knows(key, term, held, register):
                    break
                if is_suspect(atomic, key, register, call, term):
                    break
                outcome, changed[key] = settle(state, atomic, key, held, register, call, term)
                if not changed[key]:
                    break
                outcomes.append(outcome)
            else:
                return [*terms.values()], changed, outcomes
        except (StorageError, ValueError, Uncertain):
            pass  # the general path finds it again, and says what follows
        # Nobody has seen the times of this attempt, so the general path may take them again.
        state.hybrid.last = time
        return None

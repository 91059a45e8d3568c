"""The roles of a member in usual writes. Each function returns ``None`` to leave its event to the
general path."""

from __future__ import annotations

from operator import attrgetter
from typing import Any, Final

from dynamokv.errors import StorageError
from dynamokv.protocol.base.effects import (
    NO_ROWS,
    AcknowledgedRecords,
    Effect,
    Origin,
    Send,
    Write,
    WriteFailed,
)
from dynamokv.protocol.coordinator.new_versions import make_plain
from dynamokv.protocol.coordinator.write_path import acknowledge, replicate
from dynamokv.protocol.extensions.leases.confirmations import delayed
from dynamokv.protocol.extensions.paxos.decision import Outcome, Uncertain
from dynamokv.protocol.extensions.paxos.operation import AtomicState, is_suspect, own_ballot, settle
from dynamokv.protocol.fast_path.atomic_reads import forward, goes_to_first
from dynamokv.protocol.fast_path.reads import (
    LEVELS,
    MAJORITY,
    FastHandler,
    FastPath,
    Owners,
    begin_current,
)
from dynamokv.protocol.fast_path.submitted import SubmittedWrite, await_owners
from dynamokv.protocol.fast_path.write import ShortWrite
from dynamokv.protocol.replica import eligibility
from dynamokv.protocol.replica.requests import DISK_REFUSED
from dynamokv.types import NodeId
from dynamokv.wire import messages as m
from dynamokv.wire.message_size import MESSAGE_BYTES, message_bytes
from dynamokv.wire.messages.atomic import (
    READ,
    Accept,
    AcceptAll,
    AtomicRequest,
    calls_of,
    encode_outcome,
)
from dynamokv.wire.messages.features import Feature
from dynamokv.wire.messages.submissions import SubmittedAccept, answer_to, brief, submit_of
from dynamokv.wire.stored import record as records
from dynamokv.wire.stored.keys import is_lock_row, partition_of
from dynamokv.wire.stored.registers import latest

_new: Final = tuple.__new__
_RECORD, _TOKEN = attrgetter("record"), attrgetter("token")
_ONE_ROUND_TRIP: Final = int(Feature.ONE_ROUND_TRIP)
_NOT_STORED: Final = m.Failed.because(0, m.FailedCode.REPEAT, DISK_REFUSED)[1:]
_WRITE_FAILED: Final = WriteFailed(0, "")


class ShortPath:
    """The usual writes of one member."""

    def __init__(self, fast_path: FastPath, atomic: AtomicState) -> None:
        self._state, self._pending, self._atomic = fast_path.state, fast_path.pending, atomic
        self._others, self._other_answer = fast_path.healthy_others, fast_path.answer
        self.handlers: dict[type[Any], FastHandler] = {
            m.PutRequest: begin_current(self._state, self.begin),
            m.Replicated: self.count,
        }

    def begin(
        self, origin: Origin, request: Any, submitted: bool = False, passed_on: bool = False
    ) -> list[Effect] | None:
        """Check that a write is usual, and take this member's role in it. ``submitted``: its sender
        can count the answers of the owners. ``passed_on``: this member does that for its sender."""
        state, names, kind = self._state, request.names, type(request)
        if kind is m.PutRequest:
            is_usual = request.level in LEVELS and not request.contexts and state.health.writable
            size = sum(map(len, names + request.values), MESSAGE_BYTES)
        elif kind is AtomicRequest:
            is_usual, size = not request.again, MESSAGE_BYTES + len(names[0]) + len(request.content)
        else:
            is_usual, size = len(names) > 1 and request.calls[0][0] != READ, message_bytes(request)
        if not is_usual or state.health.memory_full or not self._pending.admits(size):
            return None
        keys, owners = state.ring.locate_all(names)
        if not owners:
            return None
        others = self._others[owners]
        if kind is not m.PutRequest:
            if not request.budget_ms or state.peers.full:
                return None
            if kind is not AtomicRequest and any(map(is_lock_row, keys)):
                return None  # see ``AtomicBatchOp._read_own``
            first = state.ring.owners[partition_of(keys[0])][0]
            if passed_on or not (origin.peer or first == state.node_id):
                if not goes_to_first(state, first, owners, others):
                    return None
                if not (others and self._are_current(others)):
                    return forward(self._pending, origin, request, owners, first, size)
                return self.submit(ShortWrite(state, origin, request, keys, owners, size), first)
            if not others or state.health.why_not(eligibility.PROPOSE, map(partition_of, keys)):
                return None
            if submitted and origin.peer in others and self._are_current(others):
                return self.coordinate_for(origin, request, keys, others)
        elif not others:
            return None
        return self.coordinate(ShortWrite(state, origin, request, keys, owners, size), others)

    # --- the coordinator --------------------------------------------------------------------------

    def coordinate(self, write: ShortWrite, others: Owners) -> list[Effect] | None:
        """Decide a write that this member answers itself, log it, and send it to the others."""
        state, request, keys = self._state, write.request, write.keys
        fields: tuple[Any, ...]
        kind: type[Any]
        if type(request) is m.PutRequest:
            write.results = make_plain(state, request, keys, request.values)
            made = [*map(_RECORD, write.results)]
            kind, fields = m.Replicate, (keys, made, m.CALL)
        elif decided := self._decide(keys, calls_of(request)):
            ballots, keys, made, write.results = decided
            kind = Accept if type(request) is AtomicRequest else AcceptAll
            fields = ballots[0] if kind is Accept else ballots, keys, made
            write.atomic = self._atomic
        else:
            return None
        id = self._pending.enter(write, others, sum(map(len, keys + made), MESSAGE_BYTES))
        write.coordinator, write.asked, write.yes = state.node_id, write.owners, []
        write.message = message = _new(kind, (id, state.ring.version, request.budget_ms, *fields))
        write.sent = effects = replicate(state, id, zip(keys, made, strict=True), message, others)
        is_damaged = state.dots.has_new_actor and kind is m.Replicate  # the record that it replaces
        if is_damaged and state.health.why_not(eligibility.COUNT, map(partition_of, keys)):
            put: Any = self._pending.full_operation(id)
            put.abstain(state)
        return effects

    def coordinate_for(
        self, origin: Origin, request: Any, keys: list[bytes], others: Owners
    ) -> list[Effect] | None:
        """The same for a write that another owner has submitted. All answers go to that owner."""
        state, (caller, id), calls = self._state, origin, calls_of(request)
        if (decided := self._decide(keys, calls)) is None:
            return None
        ballots, keys, made, outcomes = decided
        fields = caller, ballots, keys, made, [*map(brief, calls, outcomes)]
        proposal = _new(SubmittedAccept, (id, state.ring.version, request.budget_ms, *fields))
        rows = state.reader.stage(zip(keys, made, strict=True))
        stored = _new(Send, (caller, _new(m.Replicated, (id,))))
        not_stored = _new(Send, (caller, _new(m.Failed, (id, *_NOT_STORED))))
        effects: list[Effect] = [
            _new(Write, (rows, stored, _WRITE_FAILED, False)),
            _new(Write, (NO_ROWS, None, not_stored, False)),
            *replicate(state, id, None, proposal, others),
        ]
        return delayed(state, caller, proposal, effects)

    def _decide(
        self, keys: list[bytes], calls: list[AtomicRequest]
    ) -> tuple[list[bytes], list[bytes], list[bytes], list[Outcome]] | None:
        """The ballots, rows and new records of atomic keys, and the outcome of each call."""
        state, atomic, time = self._state, self._atomic, self._state.hybrid.last
        ballots, changed, outcomes = {}, dict[bytes, bytes](), []
        try:
            for key, call in zip(keys, calls, strict=True):
                ballots[key] = ballot = own_ballot(state, key)
                held = changed.get(key) or state.reader.newest(key) or records.ABSENT
                register = latest(held)
                if call.action == READ or not atomic.partitions.knows(key, ballot, held, register):
                    break
                if is_suspect(atomic, key, register, call, ballot):
                    break
                outcome, changed[key] = settle(state, atomic, key, held, register, call, ballot)
                if not changed[key]:
                    break
                outcomes.append(outcome)
            else:
                return [*ballots.values()], [*changed], [*changed.values()], outcomes
        except (StorageError, ValueError, Uncertain):
            pass  # the general path finds it again, and says what follows
        # Nobody has seen the times of this attempt, so the general path may take them again.
        state.hybrid.last = time
        return None

    # --- the caller's member ----------------------------------------------------------------------

    def submit(self, write: ShortWrite, first: NodeId) -> list[Effect]:
        """Pass a write of atomic keys to the owner that coordinates them."""
        state = self._state
        id = self._pending.enter(write, (first,), write.size)
        write.coordinator, write.version, write.yes = first, state.ring.version, []
        # Any other answer, such as the coordinator's own reply, is no news for background work.
        write.is_light = True
        state.load.retries.earn()
        submit: Effect = _new(Send, (first, submit_of(id, state.ring.version, write.request)))
        notices = state.leases.messages_with_write((first,)) if state.leases.untold else ()
        return [submit, *notices]

    def on_proposal(self, proposal: SubmittedAccept, propose: m.Message) -> None:
        """A write that this member has submitted is proposed, so all owners will answer."""
        state = self._state
        write: Any = self._pending.operations.get(proposal.id)
        is_usual = type(write) is ShortWrite and write.message is None
        if is_usual and (others := [*self._others[write.owners]]):
            others.remove(write.coordinator)
            write.message, write.asked = proposal, write.owners
            write.sent = await_owners(state, write, propose, others)
        elif type(write := self._pending.full_operation(proposal.id)) is SubmittedWrite:
            write.on_proposal(state, proposal, propose)

    def count(self, owner: Any, stored: m.Replicated) -> list[Effect] | None:
        """An owner, which may be this member, has stored a write. Answer once this member and one
        more have, the coordinator among them. The confirmations of other requests are passed on."""
        state, id = self._state, stored.id
        write = self._pending.operations.get(id)
        if type(write) is not ShortWrite or not write.message or owner not in write.asked:
            return self._other_answer(owner, stored)
        yes, is_own = write.yes, owner == state.node_id
        decides = bool(yes) and (owner == write.coordinator or write.coordinator in yes)
        # Whether a write waits for the own disk after its majority is a rule of the general path.
        if owner in yes or (decides and not is_own and state.node_id not in yes):
            return self._other_answer(owner, stored)
        yes.append(owner)
        now = state.clock.monotonic()
        if not is_own and (asked := state.load.credit.give_back(owner, id, now)) is not None:
            state.load.answer_times.answered(owner, m.Replicated, now - asked, now)
        if not decides:
            return []
        self._pending.end(id, now)
        message, request, ticket = write.message, write.request, write.origin.id
        done: m.Message
        if type(message) is m.Replicate:
            tokens = [*map(_TOKEN, write.results)]
            done = _new(m.PutDone, (ticket, write.epoch, MAJORITY, yes, False, [], tokens, []))
        elif type(message) is SubmittedAccept:
            done = answer_to(ticket, request, message)
        elif type(message) is Accept:
            done = _new(m.AtomicDone, (ticket, *write.results[0]))
        else:
            done = m.AtomicBatchDone(ticket, [encode_outcome(*it) for it in write.results])
        is_lock = type(request) is AtomicRequest and is_lock_row(message.keys[0])
        keys = () if is_lock else message.keys  # locks have no copies
        shown = _new(AcknowledgedRecords, (keys, message.records, yes, write.owners, False, True))
        return acknowledge(state, write, done, shown)

    def _are_current(self, others: Owners) -> bool:
        """Whether these members know the messages of a write in one round trip."""
        state = self._state
        lowest = min(map(state.features.levels.get, others, (0, 0)))
        return lowest >= _ONE_ROUND_TRIP and state.settings.one_round_trip

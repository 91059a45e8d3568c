"""One round of CASPaxos for several calls, whose atomic keys have the same owners (acceptors).

A round for each key of a batch would cost a message and a disk write for each. So the keys share
one round::

    start -> _prepare -> _on_promised -> _decide -> _accept -> _on_accepted

A batch handles only the case without conflict. Its Prepare wins no new promise: an owner confirms
that it has promised these ballots already and holds the proposer's records, or refuses them all.
The Prepare is skipped if all calls write keys whose latest values this member is known to have.

After any failure, the sender retries the calls, alone or in smaller batches. If a single call has
the outcome ``ALONE``, the sender repeats that call as a request of its own. Each call has a unique
id, its *token*, which is stored with the key, and keeps the call from being applied twice.

A key's stored *record* holds its *register*: the value, the ballot that wrote it, and the recent
tokens. If the records of a batch exceed the memory that is allowed for large records, the sender
has to split the batch. A batch that only reads is answered up to ``ANSWER_BYTES_MAX``, and its
sender asks for the rest.

``AtomicBatchOp`` says what is sent in each phase. Its base class sends these messages, and counts
the answers. The base class calls ``_on_promised`` or ``_on_accepted`` once a majority that includes
this member has agreed, and ``_fail`` once no such majority is possible.
"""

from __future__ import annotations

from typing import Any, Final

from dynamokv import limits
from dynamokv.errors import StorageError
from dynamokv.protocol.base.effects import Effect, answer
from dynamokv.protocol.coordinator.quorum import WON, why_not_here
from dynamokv.protocol.extensions.paxos.acceptor_requests import agrees, awaits_repair
from dynamokv.protocol.extensions.paxos.decision import Uncertain
from dynamokv.protocol.extensions.paxos.operation import UNREADABLE, reads_from_all
from dynamokv.protocol.extensions.paxos.round import PaxosRound, RoundStage
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.records import record as records
from dynamokv.records.keys import is_lock_row, partition_of
from dynamokv.records.registers import Register, latest
from dynamokv.types import NodeId
from dynamokv.wire.messages import FailedCode, Message, atomic
from dynamokv.wire.messages.atomic import ALONE, READ, AcceptAll, AtomicRequest, Nack, PrepareAll
from dynamokv.wire.schema import is_write

_PREEMPTED: Final = "another coordinator took over the keys"


class AtomicBatchOp(PaxosRound):
    """The round of one ``AtomicBatch``.

    Attributes:
        keys, calls, outcomes: parallel lists, with one entry for each call. A key may repeat.
        ballots: by key, this member's ballot for the key's partition.
        records, registers: by key, the record that this member had stored at the start, and that
            record's decoded register.
        changed: by key, the records that are proposed.
        quorum: the answers in the current phase. This attribute and the following ones are
            inherited.
        proposed: whether an Accept was sent, so that the calls may take effect even if the batch
            fails.
        stored_bytes: the size of ``records``.
        _updater: makes this member's proposals, and keeps the state that they need between
            requests.
    """

    keys: list[bytes]
    calls: list[AtomicRequest]
    outcomes: list[bytes]

    def __init__(self, *fields: Any) -> None:
        super().__init__(*fields)
        self.ballots: dict[bytes, bytes] = {}
        self.records: dict[bytes, bytes] = {}
        self.registers: dict[bytes, Register | None] = {}
        self.changed: dict[bytes, bytes] = {}

    def _restore(self, keys: list[bytes], sent: Any, own: Any) -> None:
        """Take over a batch for which the fast path has already sent the ``AcceptAll`` (``sent``).
        ``own`` has the outcomes of its calls. The base class calls this in place of ``start``."""
        self.keys = keys
        self.changed = dict(zip(sent.keys, sent.records, strict=True))
        self.outcomes = [atomic.encode_outcome(*outcome) for outcome in own]

    def start(self, state: ExtendedState) -> list[Effect]:
        # ``epoch`` is 0 at the first call. Otherwise this is a restart under a new topology.
        if self.epoch:
            return self._fail("the owners of the keys changed during the request")
        self.keys, owners = state.ring.locate_all(self.request.names)
        # ``owners`` is ``None`` if the keys have different owners. ``why_not_here`` returns a
        # reason if this member's copy may lack data.
        if owners is None or state.node_id not in owners or why_not_here(state, self.keys):
            return self._fail("the keys have other owners now")
        self.epoch = state.ring.epoch
        self.owners = owners
        try:
            return self._read_own(state)
        except StorageError:
            return self._fail(UNREADABLE)

    def _read_own(self, state: ExtendedState) -> list[Effect]:
        """Read this member's records, and begin the first phase that is needed."""
        self.calls = atomic.calls_of(self.request)
        # Deciding on a lock resets its expiry timer, even if the decision is then discarded. So a
        # batch with locks is decided only once, after its Prepare.
        has_locks = any(map(is_lock_row, self.keys))
        may_skip_prepare = not has_locks and all(call.action != READ for call in self.calls)
        is_read = not is_write(self.request)
        for key in dict.fromkeys(self.keys):
            if is_read and self._cut_before(state, key):
                del self.calls[len(self.keys) :]
                break
            if self.stored_bytes > state.load.large_records.bytes_max:
                return self._end(FailedCode.REGROUP, "the values are too large for one batch")
            if awaits_repair(state, key):
                return self._fail(UNREADABLE)
            self.ballots[key] = ballot = state.proposer.ballot(partition_of(key))
            self.records[key] = record = state.reader.newest(key) or records.ABSENT
            self.registers[key] = register = latest(record)
            self.stored_bytes += len(record)
            # ``is_prepared``: this member wrote the value under this ballot, or has run a Prepare
            # for the whole partition. If a rival has changed the key since, the Accept fails.
            may_skip_prepare = may_skip_prepare and self._updater.partitions.is_prepared(
                key, ballot, record, register
            )
        return self._decide(state, has_promises=False) if may_skip_prepare else self._prepare(state)

    def _cut_before(self, state: ExtendedState, key: bytes) -> bool:
        """Drop the reads from this key on, if the records before it already fill an answer. Returns
        whether they do."""
        room = min(limits.ANSWER_BYTES_MAX, state.load.large_records.bytes_max)
        if is_full := self.stored_bytes > room:
            self.keys = self.keys[: self.keys.index(key)]
        return is_full

    # --- phase 1 ----------------------------------------------------------------------------------

    def _prepare(self, state: ExtendedState) -> list[Effect]:
        """Have a majority confirm the ballots and the records, this member first."""
        digests = [*map(records.digest, self.records.values())]
        ballots = [*self.ballots.values()]
        # ``_head`` is the request id, the ring's version and the time left.
        message = PrepareAll(*self._head(state), ballots, [*self.records], digests)
        # ``agrees`` is the check that each owner makes. It fails unless an earlier request, which
        # was not a batch, has won the ballots.
        if not agrees(state, message):
            return self._fail("the coordinator has no Paxos ballot for these keys yet")
        self._enter(state, RoundStage.PREPARING, self.owners)
        self.quorum.add(state.node_id)
        # Holders of read leases serve reads from their own copies, so they have to confirm a value
        # before a caller sees it. Ask all owners at once in that case, and not only a majority.
        awaits_holders = bool(state.leases.granted) and not is_write(self.request)
        to_all = awaits_holders and self.quorum.result is not WON
        prepares = self._send_prepare(state, message, state.load.hedging.delay, to_all=to_all)
        return prepares + self._end_phase_if_decided(state)

    def _on_promised(self, state: ExtendedState) -> list[Effect]:
        ahead: list[Effect] = []
        for key, call in zip(self.keys, self.calls, strict=True):
            if call.action != READ:
                # This may start a background Prepare of the whole partition, after which later
                # writes skip this phase.
                ballot = self.ballots[key]
                record = self.records[key]
                ahead += self._updater.prepare_ahead(key, ballot, record, self.quorum.yes)
        return self._decide(state, has_promises=True) + ahead

    # --- the changes ------------------------------------------------------------------------------

    def _decide(self, state: ExtendedState, *, has_promises: bool) -> list[Effect]:
        """Apply the calls in order, each to the result of those before it. ``has_promises``: a
        majority has confirmed ``records``."""
        self.changed = {}
        self.outcomes = []
        try:
            # Read again: other requests of this member may have written the keys meanwhile.
            newest = {key: state.reader.newest(key) or records.ABSENT for key in self.records}
        except StorageError:
            return self._fail(UNREADABLE)
        sent_back = set[bytes]()  # the keys of the calls with the outcome ``ALONE``
        for key, call in zip(self.keys, self.calls, strict=True):
            ballot = self.ballots[key]
            record = self.changed.get(key) or newest[key]
            register = self.registers[key] if record == self.records[key] else latest(record)
            # A rival with a higher ballot has written the key.
            if register is not None and register.ballot > ballot:
                return self._fail(_PREEMPTED)
            # Three kinds of call get the outcome ``ALONE``: a read that has to hear from all
            # owners, a write that may be a delayed duplicate, and a call that ends in an error.
            # So do the later calls of that key, which would otherwise overtake it.
            needs_all = call.action == READ and reads_from_all(state, key, register, ballot)
            is_suspect = self._updater.late_attempts.is_suspect(key, register, call, ballot)
            if needs_all or is_suspect or key in sent_back:
                sent_back.add(key)
                self.outcomes.append(ALONE)
                continue
            try:
                outcome, proposal = self._updater.apply(key, record, register, call, ballot)
            except ValueError, Uncertain:
                sent_back.add(key)
                self.outcomes.append(ALONE)
                continue
            if proposal:  # the record with the change; empty if the call makes none
                self.changed[key] = proposal
            elif not has_promises and key not in self.changed:
                # Without an Accept for this key, only a Prepare proves that its value is current.
                return self._prepare(state)
            elif record and record != self.records[key]:
                # The call has seen a newer record than the majority has confirmed. That record may
                # not be chosen yet, so it is proposed before the caller learns of it. If there is
                # no record any more, nothing needs proposing: the key's tombstone was collected
                # meanwhile, which happens only after all owners have stored the delete.
                self.changed[key] = record
            self.outcomes.append(atomic.encode_outcome(*outcome))
        return self._accept(state) if self.changed else self._on_accepted(state)

    # --- phase 2 ----------------------------------------------------------------------------------

    def _accept(self, state: ExtendedState) -> list[Effect]:
        keys = [*self.changed]
        proposals = [*self.changed.values()]
        if any(self.ballots[key] != state.proposer.ballot(partition_of(key)) for key in keys):
            return self._fail(_PREEMPTED)
        self._enter(state, RoundStage.ACCEPTING, self.owners)
        ballots = [self.ballots[key] for key in keys]
        return self._send_accept(state, AcceptAll(*self._head(state), ballots, keys, proposals))

    def _on_accepted(self, state: ExtendedState) -> list[Effect]:
        changed = self.changed
        calls = zip(self.keys, self.outcomes, strict=True)
        shown = {
            key: changed.get(key) or self.records[key] for key, outcome in calls if outcome != ALONE
        }
        # ``shown`` has the records on which the answer rests. The last phase has covered them all,
        # unless it was an Accept that left out unchanged keys.
        is_covered = not changed or len(changed) == len(shown)
        done = atomic.AtomicBatchDone(self.origin.id, self.outcomes)
        # This replies once no holder of a read lease can return anything older than ``shown``.
        return self._answer(state, done, shown, is_covered=is_covered)

    # --- answers, timers and failures -------------------------------------------------------------

    def on_reply(self, state: ExtendedState, peer: bytes, message: Message) -> list[Effect]:
        """Count an owner's answer, this member's own among them."""
        if type(message) is Nack:
            # An owner that relays an ``AcceptAll`` within its region turns it into an ``Accept`` if
            # it has only one key. That is why a batch can get a Nack.
            return self.on_failure(state, peer, "has promised a higher ballot", untouched=True)
        self.quorum.add(NodeId(peer))
        return self._end_phase_if_decided(state)

    def on_timer(self, state: ExtendedState, now: float) -> list[Effect]:
        """An owner is late: ask the remaining ones. At the deadline, fail."""
        if now >= self.deadline:
            return self._fail("the owners did not answer before the timeout")
        self.turn = self.deadline  # when the timer fires next
        return self._ask_remaining_owners()

    def _fail(self, reason: str = "no majority of the owners accepted the batch") -> list[Effect]:
        """Have the sender retry the calls. ``REPEAT`` says that they may have been
        applied, and ``REGROUP`` that they were not."""
        self.done = True
        code = FailedCode.REPEAT if self.proposed else FailedCode.REGROUP
        failed = self.quorum.failed_as(self.origin.id, code, reason)
        return [answer(self.origin, failed._replace(cause=self.cause))]

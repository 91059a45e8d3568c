"""CASPaxos at the coordinator: runs the claim and the proposal of one request for an atomic key.

The docstring of the package has the rules. ``AtomicSteps`` asks the owners and counts their
answers; batches (``batch.py``) use it too.
"""

from __future__ import annotations

from itertools import filterfalse
from typing import Any, Final

from dynamokv import limits
from dynamokv.causality.hlc import wall_ms_of
from dynamokv.errors import StorageError
from dynamokv.protocol.base.cleared import emptied
from dynamokv.protocol.base.effects import AcknowledgedRecords, Effect, Origin, Send, answer
from dynamokv.protocol.coordinator.new_versions import with_floor
from dynamokv.protocol.coordinator.quorum import QuorumOperation, QuorumResult, quorum_of
from dynamokv.protocol.coordinator.retries import MAYBE_APPLIED
from dynamokv.protocol.coordinator.write_path import acknowledge, replicate
from dynamokv.protocol.extensions.paxos import lock_timers
from dynamokv.protocol.extensions.paxos.acceptor import awaits_repair, promised_for, serve_prepare
from dynamokv.protocol.extensions.paxos.decision import Outcome, Uncertain, decide, may_be_forgotten
from dynamokv.protocol.extensions.paxos.late_attempts import LateAttempts
from dynamokv.protocol.extensions.paxos.lookahead import Lookahead
from dynamokv.protocol.extensions.paxos.partition_prepare import PartitionPrepares
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica.horizons import KeptOut, has_ended
from dynamokv.types import Consistency, NodeId
from dynamokv.wire.messages import FailedCode, Message
from dynamokv.wire.messages.atomic import (
    READ,
    Accept,
    AtomicDone,
    AtomicRequest,
    Nack,
    Prepare,
    Promise,
)
from dynamokv.wire.messages.features import Feature
from dynamokv.wire.schema import is_repeated_write, is_write
from dynamokv.wire.stored import record as records
from dynamokv.wire.stored.keys import is_lock_row, partition_of
from dynamokv.wire.stored.record import ENTRY_COUNT, SHORT
from dynamokv.wire.stored.registers import Register, latest

_new: Final = tuple.__new__


def own_ballot(state: NodeState, key: bytes) -> bytes:
    """The ballot under which this node coordinates requests for a key."""
    assert state.ring.topology is not None
    partition = key[0] << 8 | key[1]  # ``partition_of``, inlined: each write comes here
    return state.ballots.own(partition, state.ring.topology.versions[partition], state.dots.actor)


class AtomicState:
    """What one member keeps in memory for atomic keys. Its durable ballots are in ``NodeState``."""

    def __init__(self, state: NodeState) -> None:
        self.clock = state.clock
        self.partitions = PartitionPrepares(state)
        self.lookahead = Lookahead(state, self.partitions)
        self.lock_timers = lock_timers.LockTimers(state.clock, state.reader.newest)
        self.late_attempts = LateAttempts()


class AtomicSteps(QuorumOperation):
    """The steps of one operation.

    Attributes:
        quorum: of the present step.
        spare: claims for owners that are not needed as long as the others answer.
        proposed: something was proposed, so the operation may take effect.
    """

    is_light = True
    proposed = False

    def __init__(
        self, id: int, origin: Origin, request: Any, now: float, atomic: AtomicState
    ) -> None:
        super().__init__(id, origin, request, now)
        self._atomic = atomic
        self.spare: list[Send] = []

    def _begin(self, state: NodeState, owners: tuple[NodeId, ...]) -> list[NodeId]:
        """Begin a step: no earlier answer counts for it. Returns the other owners that can be
        asked."""
        if self.quorum.owners:
            self.id = state.new_id()
        self.spare = []
        self.quorum = quorum = quorum_of(state, Consistency.QUORUM, owners)
        others = []
        for owner in quorum.owners:
            if owner == state.node_id:
                continue
            if why_not := state.why_not(owner):
                quorum.leave_out(owner, why_not)
            else:
                others.append(owner)
        return others

    def _ask_others(self) -> list[Effect]:
        """Send the claim to the owners that were not needed so far."""
        claims, self.spare = self.spare, []
        return [*claims]

    def _survey(self, state: NodeState, key: bytes, ballot: bytes, record: bytes) -> list[Effect]:
        """The claim of a write has its majority: spare later writes their claims. A survey reads
        the whole partition, which pays if keys are being created, or if claims are slow."""
        atomic, majority, distances = self._atomic, self.quorum.yes, state.round_trips.distances
        if distances and not distances.keys().isdisjoint(majority):
            return atomic.partitions.begin(key, ballot, majority) + atomic.lookahead.begin()
        return [] if record else atomic.partitions.begin(key, ballot, majority)

    def _answer(
        self, state: NodeState, done: Message, shown: dict[bytes, bytes], *, is_covered: bool
    ) -> list[Effect]:
        """Answer once the holders of read leases have these records. ``is_covered``: an owner that
        has agreed to the present step has them all."""
        self.done = True
        keys = [*filterfalse(is_lock_row, shown)]
        quorum, asked = self.quorum, self.quorum.owners
        if quorum.failed or self.spare:
            unasked = [*quorum.failed, *[claim.peer for claim in self.spare]]
            asked = [owner for owner in asked if owner not in unasked]
        yes, asked = (quorum.yes, asked) if is_covered else ((state.node_id,), ())
        found = [*map(shown.__getitem__, keys)]
        reads = not is_write(self.request) and (is_covered or not state.leases.lacks_a_grantor)
        return acknowledge(
            state, self, done, AcknowledgedRecords(keys, found, yes, asked, reads, self.proposed)
        )


RIVAL_SECONDS: Final = 0.02
"""Two coordinators that outbid each other wait for a random part of this time. Two round trips to
the farthest owner are added, which the other one needs for its claim and its proposal."""


ALL_OWNERS_SECONDS: Final = 0.05
"""How long a read waits for all owners, before it proposes the value to a majority instead."""


def first_up(state: NodeState, name: bytes) -> NodeId | None:
    """The owner that coordinates the requests for an atomic key. A full disk comes last."""
    return first_up_in(state, partition_of(state.ring.locate(name)[0]))


def first_up_in(state: NodeState, partition: int) -> NodeId | None:
    """``first_up`` for all keys of a partition."""
    owners = state.ring.owners[partition]
    if state.peers.full:
        owners = tuple(sorted(owners, key=state.peers.full.__contains__))
    return next(filter(state.peers.up.__contains__, owners), None)


def settle(
    state: NodeState,
    atomic: AtomicState,
    key: bytes,
    record: bytes,
    register: Register | None,
    request: AtomicRequest,
    ballot: bytes,
) -> tuple[Outcome, bytes]:
    """What comes of a request for a key with this record, and the record to propose for that;
    nothing if the record stands as it is. Raises what ``decide`` raises."""
    wall_ms, is_lock = state.clock.wall_ms(), is_lock_row(key)
    if is_lock:
        request = lock_timers.with_ttl_as_value(request)
        if register is not None:
            own = _is_sole_writer(state, key, register, ballot)
            register = atomic.lock_timers.localize(key, register, wall_ms, own=own)
    known = register is None or register.ballot == ballot
    if state.ring.clears and register is not None and not known:
        applied = register.outcome_of(request.token)
        register = emptied(state.ring.clears, key, register, state.node_id, state.dots.actor)
        if applied and not register.applied:
            raise Uncertain
    if request.action == READ and known:
        outcome, change = decide(register, request, 0, wall_ms)
        if change is None:
            return outcome, b""
    if not known:
        state.hybrid.observe(max(records.context_of(record).values()), wall_ms)
    time = state.hybrid.tick(wall_ms, records.time_of(record, state.dots.actor) if record else 0)
    # A clock that is far behind does not follow the last version, but the next one must.
    version = time if register is None or time > register.version else register.version + 1
    outcome, change = decide(register, request, version, wall_ms)
    if change is None:
        if register is None or known:
            return outcome, b""
        change = register
    if change.ballot != ballot:
        change = _new(Register, (ballot, *change[1:]))
    # Without a value, it is collected like a tombstone.
    expires_ms = change.expires_ms if change.content else wall_ms
    if is_lock:
        atomic.lock_timers.start(key, change, change.expires_ms - wall_ms)
        if change.expires_ms:
            expires_ms = lock_timers.kept_until_ms(change, time, state.hybrid.drift_max_ms)
    if expires_ms and version > time:
        # Versions after its collection are above the horizon, and so above this one.
        expires_ms = max(expires_ms, wall_ms_of(version) + 1)
    written = records.encode_over(
        record, state.dots.actor, time, change.encode(), tombstone=False, expires_ms=expires_ms
    )
    if written[ENTRY_COUNT] > SHORT:
        written = with_floor(state, key, written)
    return outcome, written


def is_suspect(
    atomic: AtomicState,
    key: bytes,
    register: Register | None,
    request: AtomicRequest,
    ballot: bytes,
) -> bool:
    """Whether a first attempt may have been applied already (``late_attempts.py``). It has to see
    each register and request before ``settle`` does."""
    if register is not None and register.ballot != ballot:
        atomic.late_attempts.took_over(partition_of(key), register)
    if request.again:
        if request.action != READ:
            atomic.late_attempts.saw_repetition(partition_of(key), request, atomic.clock.wall_ms())
        return False
    if register is None or not register.crowded_ms:
        return False
    until_ms = atomic.late_attempts.youngest_ms(partition_of(key))
    if not until_ms:
        return False
    return may_be_forgotten(register, request, until_ms, atomic.clock.wall_ms())


def may_stand(state: NodeState, key: bytes, register: Register | None, ballot: bytes) -> bool:
    """Whether a read leaves a value of an earlier ballot as it is, if all owners hold it. Without
    read leases it is better written again, because each later read would need all owners too."""
    if register is None or register.ballot >= ballot or not state.settings.read_lease:
        return False
    owners, lacks = state.ring.owners[partition_of(key)], state.features.lacks
    are_fit = state.peers.up.issuperset(owners) and not any(
        lacks(it, Feature.SUMMARIES) for it in owners
    )
    return are_fit and not (state.ring.clears or is_lock_row(key))


def _is_sole_writer(state: NodeState, key: bytes, register: Register, ballot: bytes) -> bool:
    """Whether this node is the only owner of a key, and was so when the register was written."""
    return len(state.ring.owners[partition_of(key)]) == 1 and register.ballot[:8] == ballot[:8]


class AtomicOp(AtomicSteps):
    """One ``AtomicRequest``.

    Attributes:
        key: the row of the key.
        ballot: under which it claims and proposes.
        record: what the other owners' records are compared with, or what is proposed.
        found: the records of owners that hold something else.
        outcome: what the caller is told when the proposal is accepted; None during a claim.
        waits: another coordinator was faster; the request begins again at ``turn``.
        awaits_all: until ``turn``, the claim of a read waits for all owners (``may_stand``).
    """

    request: AtomicRequest
    key = ballot = record = b""
    found: tuple[bytes, ...] = ()
    outcome: Outcome | None = None
    waits = awaits_all = False

    def start(self, state: NodeState) -> list[Effect]:
        """Begin, or begin again under another topology or a higher ballot. What was proposed before
        is recognised by its token."""
        self.epoch, self.waits = state.ring.epoch, False
        self.key, owners = state.ring.locate(self.request.names[0])
        if state.node_id not in owners:
            return self._end(FailedCode.REGROUP, "the key has other owners now")
        ballot, self.ballot = self.ballot, own_ballot(state, self.key)
        if self.proposed and ballot == self.ballot:
            # This ballot may have applied it. After another one, ``is_suspect`` finds that out.
            self.request = self.request._replace(again=True)
        record = self._read(state)
        if record is None:
            return self._end(
                FailedCode.UNAVAILABLE, "the coordinator cannot read its copy of the key"
            )
        register = latest(record)
        is_read = self.request.action == READ
        self.awaits_all = is_read and may_stand(state, self.key, register, self.ballot)
        known = self._atomic.partitions.knows(self.key, self.ballot, record, register)
        if known and not is_read:
            return self._decide(state, record, register, sure=False)
        return self._claim(state, record)

    # --- what comes back --------------------------------------------------------------------------

    def on_reply(self, state: NodeState, peer: bytes, message: Message) -> list[Effect]:
        """Count an owner's answer, this node's own among them."""
        if type(message) is Nack:
            return self._give_way(state, message.ballot)
        if type(message) is Promise:
            try:
                if message.records[0]:
                    records.check(message.records[0])
            except ValueError as error:
                state.counters["poison_records"] += 1
                return self.on_failure(state, peer, str(error), untouched=True)
            self.found += (message.records[0],)
        self.quorum.add(NodeId(peer))
        return self._settle(state)

    def on_failure(
        self, state: NodeState, peer: bytes, reason: str, *, untouched: bool
    ) -> list[Effect]:
        self.quorum.fail(NodeId(peer), reason)
        if peer == state.node_id:
            return self._fail(reason)
        return [*self._ask_others(), *self._settle(state)]

    def on_timer(self, state: NodeState, now: float) -> list[Effect]:
        """Begin again after another coordinator was faster, or ask the other owners as well. At the
        deadline: fail."""
        if now < self.deadline:
            self.turn = self.deadline
            if self.waits:
                return self.start(state)
            has_waited, self.awaits_all = self.awaits_all, False
            return self._settle(state) if has_waited else self._ask_others()
        for owner in self.quorum.owners:
            self.quorum.fail(owner, "no answer in time")
        return self._fail("")

    def _settle(self, state: NodeState) -> list[Effect]:
        result = self.quorum.result
        if result is QuorumResult.LOST:
            return self._fail("")
        if result is QuorumResult.PENDING or state.node_id not in self.quorum.yes:
            return []
        if self.outcome is not None:
            return self._finish(state, self.outcome, is_covered=True)
        if self.epoch != state.ring.epoch and self.ballot != own_ballot(state, self.key):
            # The partition may have moved, and this node may have deleted its copy.
            return self.start(state)
        record = self._read(state)
        if record is None:
            return self._fail("the coordinator cannot read its copy of the key")
        if self.awaits_all and record == self.record and not (self.found or self.quorum.failed):
            if len(self.quorum.yes) < len(self.quorum.owners):
                return []
            outcome, change = decide(latest(record), self.request, 0, state.clock.wall_ms())
            if change is None:
                return self._finish(state, outcome, is_covered=True)
        is_read = self.request.action == READ
        survey = [] if is_read else self._survey(state, self.key, self.ballot, record)
        for found in self.found:
            record = records.join_records(record or None, found) if found else record
        return self._decide(state, record, latest(record), sure=True) + survey

    # --- the two steps ----------------------------------------------------------------------------

    def _claim(self, state: NodeState, record: bytes) -> list[Effect]:
        """Ask a majority for a promise, and for what they hold; the others if that takes long."""
        self.record, self.outcome, self.found = record, None, ()
        others = self._begin(state, state.ring.locate(self.request.names[0])[1])
        if self.quorum.result is QuorumResult.LOST:
            return self._end(*self.quorum.why_not(state))
        digests = [records.digest(record)]
        message = Prepare(*self._head(state), self.ballot, [self.key], digests)
        others = state.read_order(others, self.id, state.clock.monotonic())
        missing = self.quorum.missing((state.node_id,), others)
        if state.ballots.stored.get(partition_of(self.key)) != self.ballot:
            # An owner can read the partition only if it has promised the ballot.
            missing = len(others)
        elif self.awaits_all or (state.leases.granted and self.request.action == READ):
            # The answer needs the holders of read leases.
            missing = len(others)
        self.spare = [Send(owner, message) for owner in others[missing:]]
        patience = ALL_OWNERS_SECONDS if self.awaits_all else state.load.hedging.delay
        self.turn = state.clock.monotonic() + state.patience(patience, others[:missing])
        effects: list[Effect] = [Send(owner, message) for owner in others[:missing]]
        for effect in serve_prepare(state, state.node_id, message):
            if type(effect) is Send:
                effects += self.on_reply(state, state.node_id, effect.message)
            else:
                effects.append(effect)
        return effects

    def _decide(
        self, state: NodeState, record: bytes, register: Register | None, *, sure: bool
    ) -> list[Effect]:
        """Decide about the request. ``sure``: ``record`` covers what a majority holds."""
        if register is not None and register.ballot > self.ballot:
            return self._give_way(state, register.ballot)
        token, late = self.request.token, self._atomic.late_attempts
        if is_suspect(self._atomic, self.key, register, self.request, self.ballot):
            if self.proposed:
                return self._end(FailedCode.INDETERMINATE, MAYBE_APPLIED)
            if not late.was_asked(token, self.ballot):
                late.ask(token, self.ballot)
                return self._end(
                    FailedCode.REGROUP,
                    "the request may be a delayed duplicate, and has to be sent again",
                )
        try:
            outcome, changed = settle(
                state, self._atomic, self.key, record, register, self.request, self.ballot
            )
        except ValueError as error:
            return self._end(FailedCode.USAGE, str(error))
        except Uncertain:
            return self._end(FailedCode.INDETERMINATE, MAYBE_APPLIED)
        if changed:
            return self._propose(state, outcome, changed)
        if not sure:
            return self._claim(state, record)
        if register is None or (record == self.record and not self.found):
            return self._finish(state, outcome, is_covered=record == self.record and not self.found)
        if not register.content and has_ended(state.horizons, self.key, record) is KeptOut.OUTDATED:
            # All owners had this delete. Those that have collected it would refuse it.
            self.done = True
            return [answer(self.origin, AtomicDone(self.origin.id, *outcome))]
        return self._propose(state, outcome, record)

    def _propose(self, state: NodeState, outcome: Outcome, record: bytes) -> list[Effect]:
        """Write a record locally, and ask the other owners to accept it."""
        if self.ballot != own_ballot(state, self.key):
            return self._give_way(state, promised_for(state, self.key))
        self.record, self.outcome = record, outcome
        others = self._begin(state, state.ring.locate(self.request.names[0])[1])
        if self.quorum.result is QuorumResult.LOST:
            return self._fail("")
        self.proposed = True
        if self.quorum.failed:
            state.hints.add_unhinted(self.quorum.failed, [self.key])
        message = _new(Accept, (*self._head(state), self.ballot, [self.key], [record]))
        return replicate(state, self.id, [(self.key, record)], message, others)

    def _read(self, state: NodeState) -> bytes | None:
        """This node's own record, ``b""`` for none; None if it cannot be read."""
        if awaits_repair(state, self.key):
            return None
        try:
            return state.reader.newest(self.key) or records.ABSENT
        except StorageError:
            state.health.on_failed_read([partition_of(self.key)])
            return None

    # --- the end ----------------------------------------------------------------------------------

    def _give_way(self, state: NodeState, ballot: bytes) -> list[Effect]:
        """Another coordinator has a higher ballot. Leave the request to it, or begin again soon."""
        state.ballots.give_up(partition_of(self.key), ballot)
        state.counters["atomic_outbid"] += 1
        if first_up(state, self.request.names[0]) != state.node_id:
            return self._end(FailedCode.REGROUP, "another owner coordinates the key now")
        pause = state.patience(RIVAL_SECONDS, state.ring.replicas(partition_of(self.key)))
        self.quorum = QuorumOperation.quorum
        self.waits, self.id = True, state.new_id()
        self.turn = state.clock.monotonic() + state.rng.random() * pause
        return []

    def _finish(self, state: NodeState, outcome: Outcome, *, is_covered: bool) -> list[Effect]:
        done = _new(AtomicDone, (self.origin.id, *outcome))
        return self._answer(state, done, {self.key: self.record}, is_covered=is_covered)

    def _fail(self, reason: str) -> list[Effect]:
        """End without a majority."""
        reads = self.request.action == READ
        return self._end(FailedCode.READ_FAILED if reads else FailedCode.UNAVAILABLE, reason)

    def _end(self, code: FailedCode, detail: str) -> list[Effect]:
        if is_repeated_write(self.request._replace(again=self.request.again or self.proposed)):
            code = code.if_uncertain
        return super()._end(code, detail[: limits.TEXT_BYTES_MAX])

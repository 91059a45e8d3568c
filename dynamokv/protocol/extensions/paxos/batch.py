"""Batched CASPaxos for uncontended keys. After a conflict, each request is retried alone.

The rules are those of a single request (``operation.py``), and so are its two steps. But an owner
agrees to all keys, or refuses all: it has promised their ballots already, and its records are those
of the coordinator.

After a refusal, or a failure, the sender repeats each request by itself. Its token keeps it from
being applied twice.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from dynamokv.errors import StorageError
from dynamokv.protocol.base.effects import Effect, Send, answer
from dynamokv.protocol.base.ring_map import NO_OWNERS
from dynamokv.protocol.coordinator.quorum import QuorumResult, why_not_here
from dynamokv.protocol.coordinator.write_path import replicate
from dynamokv.protocol.extensions.paxos.acceptor import agrees, awaits_repair
from dynamokv.protocol.extensions.paxos.decision import Uncertain
from dynamokv.protocol.extensions.paxos.operation import (
    AtomicSteps,
    is_suspect,
    may_stand,
    own_ballot,
    settle,
)
from dynamokv.protocol.node_state import NodeState
from dynamokv.types import NodeId
from dynamokv.wire.messages import FailedCode, Message
from dynamokv.wire.messages.atomic import (
    ALONE,
    AcceptAll,
    Action,
    AtomicBatch,
    AtomicBatchDone,
    AtomicRequest,
    Nack,
    PrepareAll,
    decode_call,
    encode_outcome,
)
from dynamokv.wire.schema import is_write
from dynamokv.wire.stored import record as records
from dynamokv.wire.stored.keys import is_lock_row
from dynamokv.wire.stored.registers import Register, latest

UNREADABLE: Final = "the coordinator cannot read its copy of a key"


class AtomicBatchOp(AtomicSteps):
    """One ``AtomicBatch``.

    Attributes:
        keys, calls: the row and the request of each call.
        ballots: by row.
        records, registers: by row, as this node held them at the beginning.
        outcomes: of the calls; None until they are decided.
        changed: by row, the records that are proposed.
    """

    request: AtomicBatch

    def __init__(self, *fields: Any) -> None:
        super().__init__(*fields)
        self.owners = NO_OWNERS
        self.keys: list[bytes] = []
        self.calls: list[AtomicRequest] = []
        self.ballots: dict[bytes, bytes] = {}
        self.records: dict[bytes, bytes] = {}
        self.registers: dict[bytes, Register | None] = {}
        self.outcomes: list[bytes] | None = None
        self.changed: dict[bytes, bytes] = {}

    def start(self, state: NodeState) -> list[Effect]:
        """Begin. Under another topology, the sender begins again."""
        if self.epoch:
            return self._repeat("the owners of the keys changed during the request")
        self.epoch = state.ring.epoch
        self.keys, owners = state.ring.locate_all(self.request.names)
        if owners is None or state.node_id not in owners or why_not_here(state, self.keys):
            return self._repeat("the keys have other owners now")
        self.owners = owners
        try:
            return self._read_own(state, dict.fromkeys(self.keys))
        except StorageError:
            return self._repeat(UNREADABLE)

    def _read_own(self, state: NodeState, keys: Iterable[bytes]) -> list[Effect]:
        """Read what this node holds, and take the first step."""
        assert state.ring.topology is not None
        newest = state.reader.newest
        self.calls = list(map(decode_call, self.request.names, self.request.calls))
        # Deciding on a lock resets its expiry timer, even if the decision is then discarded. So a
        # batch with locks is decided only once, after its claim (the prepare phase of Paxos).
        has_locks = any(map(is_lock_row, self.keys))
        knows_all = not has_locks and all(call.action != Action.READ for call in self.calls)
        for key in keys:
            if awaits_repair(state, key):
                return self._repeat(UNREADABLE)
            ballot = own_ballot(state, key)
            record = newest(key) or records.ABSENT
            self.ballots[key], self.records[key] = ballot, record
            self.registers[key] = register = latest(record)
            knows_all = knows_all and self._atomic.partitions.knows(key, ballot, record, register)
        return self._decide(state, sure=False) if knows_all else self._claim(state)

    # --- what comes back --------------------------------------------------------------------------

    def on_reply(self, state: NodeState, peer: bytes, message: Message) -> list[Effect]:
        """Count an owner's answer, this node's own among them."""
        if type(message) is Nack:
            # A relay passes the proposal of a single key on as an ``Accept``.
            return self.on_failure(state, peer, "has promised a higher ballot", untouched=True)
        self.quorum.add(NodeId(peer))
        return self._settle(state)

    def on_failure(
        self, state: NodeState, peer: bytes, reason: str, *, untouched: bool
    ) -> list[Effect]:
        self.quorum.fail(NodeId(peer), reason)
        if peer == state.node_id:
            return self._repeat(reason)
        return [*self._ask_others(), *self._settle(state)]

    def on_timer(self, state: NodeState, now: float) -> list[Effect]:
        """Ask the other owners as well. At the deadline: fail."""
        if now >= self.deadline:
            return self._repeat("the owners did not answer before the timeout")
        self.turn = self.deadline
        return self._ask_others()

    def _settle(self, state: NodeState) -> list[Effect]:
        result = self.quorum.result
        if result is QuorumResult.LOST:
            return self._repeat("no majority of the owners accepted the batch")
        if result is QuorumResult.PENDING or state.node_id not in self.quorum.yes:
            return []
        if self.outcomes is not None:
            return self._finish(state)
        surveys = self._begin_surveys(state)
        return self._decide(state, sure=True) + surveys

    def _begin_surveys(self, state: NodeState) -> list[Effect]:
        """The claim has a majority: survey the partitions that the batch writes to."""
        effects: list[Effect] = []
        for at, call in enumerate(self.calls):
            key = self.keys[at]
            if call.action != Action.READ:
                effects += self._survey(state, key, self.ballots[key], self.records[key])
        return effects

    # --- the two steps ----------------------------------------------------------------------------

    def _claim(self, state: NodeState) -> list[Effect]:
        """Let a majority confirm the ballots and the records."""
        keys = list(self.records)
        digests = list(map(records.digest, self.records.values()))
        message = PrepareAll(*self._head(state), list(self.ballots.values()), keys, digests)
        if not agrees(state, message):
            return self._repeat("the coordinator has no Paxos ballot for these keys yet")
        others = self._begin(state, self.owners)
        self.quorum.add(state.node_id)
        others = state.read_order(others, self.id, state.clock.monotonic())
        claims = [Send(owner, message) for owner in others]
        needed = max(0, self.quorum.missing((), others))
        if needed and state.leases.granted and not is_write(self.request):
            # The answer needs the holders of read leases.
            needed = len(others)
        self.spare = claims[needed:]
        self.turn = state.clock.monotonic() + state.patience(
            state.load.hedging.delay, others[:needed]
        )
        return [*claims[:needed], *self._settle(state)]

    def _decide(self, state: NodeState, *, sure: bool) -> list[Effect]:
        """Decide about the calls, each on top of those before it. ``sure``: a majority has
        confirmed the records."""
        changed, outcomes = dict[bytes, bytes](), list[bytes]()
        try:
            # Other requests of this node may have proposed something since the claim.
            held = {key: state.reader.newest(key) or records.ABSENT for key in self.records}
        except StorageError:
            return self._repeat(UNREADABLE)
        for key, call in zip(self.keys, self.calls, strict=True):
            ballot, record = self.ballots[key], held[key]
            register = self.registers[key] if record == self.records[key] else latest(record)
            if register is not None and register.ballot > ballot:
                return self._repeat("another coordinator took over the keys")
            needs_all = call.action == Action.READ and may_stand(state, key, register, ballot)
            if is_suspect(self._atomic, key, register, call, ballot) or needs_all:
                outcomes.append(ALONE)
                continue
            try:
                outcome, following = settle(
                    state, self._atomic, key, record, register, call, ballot
                )
            except (ValueError, Uncertain):
                outcomes.append(ALONE)
                continue
            if following:
                held[key] = changed[key] = following
            elif key not in changed:
                if not sure:
                    return self._claim(state)
                if record != self.records[key]:
                    changed[key] = record
            outcomes.append(encode_outcome(*outcome))
        self.outcomes, self.changed = outcomes, changed
        return self._propose(state, changed) if changed else self._finish(state)

    def _propose(self, state: NodeState, changed: dict[bytes, bytes]) -> list[Effect]:
        """Write the records locally, and ask the other owners to accept them."""
        if any(self.ballots[key] != own_ballot(state, key) for key in changed):
            return self._repeat("another coordinator took over the keys")
        others, keys = self._begin(state, self.owners), list(changed)
        if self.quorum.result is QuorumResult.LOST:
            return self._repeat("too few owners of the keys are reachable for a majority")
        self.proposed = True
        if self.quorum.failed:
            state.hints.add_unhinted(self.quorum.failed, keys)
        ballots = [self.ballots[key] for key in keys]
        message = AcceptAll(*self._head(state), ballots, keys, list(changed.values()))
        return replicate(state, self.id, changed.items(), message, others)

    # --- the end ----------------------------------------------------------------------------------

    def _finish(self, state: NodeState) -> list[Effect]:
        assert self.outcomes is not None
        return self._answer_all(state, AtomicBatchDone(self.origin.id, self.outcomes))

    def _answer_all(self, state: NodeState, done: Message) -> list[Effect]:
        """Answer with the records of the calls that were served."""
        assert self.outcomes is not None
        changed, calls = self.changed, zip(self.keys, self.outcomes, strict=True)
        shown = {key: changed.get(key) or self.records[key] for key, it in calls if it != ALONE}
        is_covered = not changed or len(changed) == len(shown)
        return self._answer(state, done, shown, is_covered=is_covered)

    def _repeat(self, reason: str) -> list[Effect]:
        """Ask the sender to repeat each call by itself."""
        self.done = True
        code = FailedCode.REPEAT if self.proposed else FailedCode.REGROUP
        failed = self.quorum.failed_as(self.origin.id, code, reason)
        return [answer(self.origin, failed._replace(no_room=self.no_room))]

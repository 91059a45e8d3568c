"""A round of CASPaxos at the proposer: sends each phase to the owners, and counts a majority.

The owners (replicas) of a key are its acceptors, and the proposer is one of them. This class is
what single requests, batches and reads share. A subclass reads the local records, decides what to
propose, and makes the answer::

    start -> PREPARING -> _on_promised -> ACCEPTING -> _on_accepted -> answer

Either phase may be skipped. A round does no I/O: it is told of each answer, failure and timer, and
returns effects. The table of pending requests makes these calls. It fires the round's timer at the
time in ``turn``, and for the last time at ``deadline``.
"""

from __future__ import annotations

from abc import abstractmethod
from enum import Enum, auto
from itertools import filterfalse
from typing import Any, Self

from dynamokv.protocol.base.effects import AcknowledgedRecords, Effect, Origin, Send
from dynamokv.protocol.base.process_state import NotAsked
from dynamokv.protocol.coordinator.operation import FastOperation
from dynamokv.protocol.coordinator.quorum import LOST, PENDING, Quorum, QuorumOperation, quorum_of
from dynamokv.protocol.coordinator.write_path import replicate
from dynamokv.protocol.extensions.paxos.updater import RegisterUpdater
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.records.keys import is_lock_row
from dynamokv.types import Consistency, NodeId
from dynamokv.wire.messages import FailedCode, Message
from dynamokv.wire.messages.atomic import Accept, AcceptAll
from dynamokv.wire.schema import is_write


class RoundStage(Enum):
    """What a round waits for."""

    PREPARING = auto()  # the promises of a majority
    AWAITING_ALL = auto()  # the promises of all owners, which would spare a read its Accept
    ACCEPTING = auto()  # a majority that has stored the proposal
    BACKING_OFF = auto()  # the end of a random pause after a Nack


class PaxosRound(QuorumOperation[ExtendedState]):
    """The phases of one request.

    Attributes:
        quorum: the answers in the current phase: which owners have said ``yes``, or ``failed``.
        others: the other owners that can be asked in the current phase.
        spare: Prepares that are held back, until an owner that was asked fails or is late.
        proposed: an Accept was sent, so the request may take effect even if it fails.
    """

    is_light = True  # the router need not check for background work after this operation's answers
    stage = RoundStage.PREPARING
    proposed = False

    def __init__(
        self, id: int, origin: Origin, request: Any, now: float, updater: RegisterUpdater
    ) -> None:
        super().__init__(id, origin, request, now)
        self._updater = updater
        self.others: list[NodeId] = []
        self.spare: list[Send] = []

    @classmethod
    def take_over(
        cls, fast: FastOperation, updater: RegisterUpdater, quorum: Quorum, sent: Message, own: Any
    ) -> Self:
        """Continue a request that the fast path, which handles only a healthy ring, cannot finish.

        Args:
            fast: the request. The owners in ``fast.asked`` have been sent the message ``sent``, and
                the owners in ``fast.yes`` have agreed.
            quorum: the answers so far.
            sent: the Prepare of a read, or the Accept of a write.
            own: for a read, the local ballot, record and register; for a write, its outcomes.
        """
        operation = cls(fast.id, fast.origin, fast.request, fast.began, updater)
        operation.epoch = fast.epoch
        operation.quorum = quorum
        operation.turn = fast.turn
        operation.spare = [
            Send(owner, sent) for owner in fast.owners if owner not in (*fast.yes, *fast.asked)
        ]
        if isinstance(sent, Accept | AcceptAll):
            operation.stage = RoundStage.ACCEPTING
            operation.proposed = True
        operation._restore(fast.keys, sent, own)
        return operation

    # --- what a subclass decides ------------------------------------------------------------------

    @abstractmethod
    def _restore(self, keys: list[bytes], sent: Any, own: Any) -> None:
        """Fill in the subclass's part of ``take_over``."""

    @abstractmethod
    def _on_promised(self, state: ExtendedState) -> list[Effect]:
        """A majority has promised: propose, or answer."""

    @abstractmethod
    def _on_accepted(self, state: ExtendedState) -> list[Effect]:
        """A majority holds the value, so it is chosen: answer."""

    @abstractmethod
    def _fail(self, reason: str = "") -> list[Effect]:
        """End the request with a failure; by default, for want of a majority."""

    # --- asking the owners ------------------------------------------------------------------------

    def _enter(self, state: ExtendedState, stage: RoundStage, owners: tuple[NodeId, ...]) -> None:
        """Begin a phase. An owner that is down or overloaded counts as failed at once."""
        if self.quorum.owners:  # Before the first phase, the quorum is empty.
            self.id = state.new_id()  # so that late answers to the last phase are ignored
        self.stage = stage
        self.spare = []
        self.others = []
        self.quorum = quorum_of(state, Consistency.QUORUM, owners)
        for owner in filter(state.node_id.__ne__, self.quorum.owners):
            if why_not := state.why_not(owner):
                self.quorum.leave_out(owner, why_not)
            else:
                self.others.append(owner)

    def _send_prepare(
        self, state: ExtendedState, message: Message, seconds: float, *, to_all: bool
    ) -> list[Effect]:
        """Ask as many other owners as a majority needs, the nearest first. Set the timer to
        ``seconds``, plus the time for their distance."""
        now = state.clock.monotonic()
        others = state.read_order(self.others, self.id, now)
        # This member's own promise counts towards the majority, even if it is still to come.
        # ``missing`` says how many of ``others`` are needed beside it.
        awaited = () if state.node_id in self.quorum.yes else (state.node_id,)
        needed = len(others) if to_all else self.quorum.missing(awaited, others)
        self.spare = [Send(owner, message) for owner in others[needed:]]
        self.turn = now + state.patience(seconds, others[:needed])
        return [Send(owner, message) for owner in others[:needed]]

    def _ask_remaining_owners(self) -> list[Effect]:
        prepares = self.spare
        self.spare = []
        return [*prepares]

    def _send_accept(self, state: ExtendedState, message: Accept | AcceptAll) -> list[Effect]:
        """Store the proposal here, and ask all other owners to accept it."""
        if self.quorum.result is LOST:
            return self._fail()
        self.proposed = True
        if self.quorum.failed:
            # Atomic keys use no hinted handoff. So record that the failed owners have to get the
            # value by anti-entropy.
            state.hints.add_unhinted(self.quorum.failed, message.keys)
        rows = zip(message.keys, message.records, strict=True)
        return replicate(state, self.id, rows, message, self.others)

    # --- counting their answers -------------------------------------------------------------------

    def on_failure(
        self, state: ExtendedState, peer: bytes, reason: str, *, untouched: bool
    ) -> list[Effect]:
        """Count an owner that has refused, or will not answer. ``untouched`` (it has certainly
        stored nothing) is ignored here, because any sent Accept counts as possibly applied."""
        self.quorum.fail(NodeId(peer), reason)
        if peer == state.node_id:
            return self._fail(reason)
        return [*self._ask_remaining_owners(), *self._end_phase_if_decided(state)]

    def on_withdrawn(self, state: ExtendedState, member: NodeId) -> list[Effect]:
        """The disk of ``member`` hangs. If that is the proposer's own disk, the round cannot end,
        so the caller has to repeat the request elsewhere."""
        is_own = member == state.node_id
        return self._end(FailedCode.REPEAT, NotAsked.STALLED.value) if is_own else []

    def _end_phase_if_decided(self, state: ExtendedState) -> list[Effect]:
        """End the phase if it has a majority, or cannot get one."""
        result = self.quorum.result
        if result is LOST:
            return self._fail()
        # The majority has to include this member, whose later writes build on its own copy.
        if result is PENDING or state.node_id not in self.quorum.yes:
            return []
        if self.stage is RoundStage.ACCEPTING:
            return self._on_accepted(state)
        return self._on_promised(state)

    def _answer(
        self, state: ExtendedState, done: Message, shown: dict[bytes, bytes], *, is_covered: bool
    ) -> list[Effect]:
        """Send the reply ``done`` to the client, once no holder of a read lease (a member that may
        serve reads from its own copy) can return anything older.

        Args:
            shown: by key, the records on which the answer rests.
            is_covered: an owner that agrees in this phase has all these records, so it need not be
                asked about them again.
        """
        self.done = True
        keys = [*filterfalse(is_lock_row, shown)]  # locks are never read under a read lease
        # ``acknowledge`` does the waiting. It is told which owners are known to hold the records
        # (``yes``), and whose answers in this phase would show that (``asked``).
        unasked = [*self.quorum.failed, *[prepare.peer for prepare in self.spare]]
        asked = [owner for owner in self.quorum.owners if owner not in unasked]
        yes = self.quorum.yes
        if not is_covered:
            yes, asked = [state.node_id], []
        # After a read, this member may serve the result again under its own read leases. It
        # normally has a lease from every other owner. If it lacks that of an owner that is away,
        # this is safe only if a majority holds the result (``is_covered``).
        may_reuse = not is_write(self.request) and (is_covered or not state.leases.lacks_a_grantor)
        held = AcknowledgedRecords(
            keys, [shown[key] for key in keys], yes, asked, is_read=may_reuse, is_new=self.proposed
        )
        return state.acknowledge(self, done, held)

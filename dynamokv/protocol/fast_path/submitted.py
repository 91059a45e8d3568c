"""The general path of a submitted write: the caller's member counts whatever the owners answer.

Rules:
    - If it answers without having stored the write, it first drops its own copies.
    - A write that was proposed, and cannot reach its majority, goes back to its caller as
      ``REPEAT``. A slow disk is no reason for that: many later writes could crowd out its token.
    - The caller's member takes the credit of both other owners, because it gets their answers.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import inf
from typing import Any, Final

from dynamokv.protocol.base.effects import AcknowledgedRecords, Effect, Send
from dynamokv.protocol.coordinator.forward import ForwardOp
from dynamokv.protocol.coordinator.write_path import acknowledge
from dynamokv.protocol.fast_path.reads import MAJORITY, Owners
from dynamokv.protocol.node_state import NodeState
from dynamokv.types import NodeId
from dynamokv.wire.message_size import MESSAGE_BYTES
from dynamokv.wire.messages import FailedCode, Message, Replicated, Siblings
from dynamokv.wire.messages.atomic import Nack
from dynamokv.wire.messages.submissions import SubmittedAccept, answer_to
from dynamokv.wire.stored.keys import is_lock_row

_new: Final = tuple.__new__

OWN_DISK_SECONDS: Final = 0.02
"""How long a decided write waits for the disk of the caller's member, if that holds read leases.
Its next read of the key is local only if it has waited."""

LOST_SECONDS: Final = 1.0
"""A proposal that has not come this long after the third owner's answer is lost."""

_LOST: Final = "the coordinator's proposal was lost"


def await_owners(
    state: NodeState, write: Any, propose: Any, others: Sequence[NodeId]
) -> list[Effect]:
    """Take the credit of the further owners that a coordinator has asked, about halfway between the
    start of a write and now. Returns the questions, as if this member had sent them."""
    size = sum(map(len, propose.records), MESSAGE_BYTES)
    # Without a deadline, a proposal that the coordinator's link has lost does not make the third
    # owner pass for silent, and any later answer returns its credit.
    question = size, (write.began + state.clock.monotonic()) / 2, -inf
    state.load.credit.take_from(others, write.id, question, fetches=False)
    sent: list[Effect] = []
    for owner in (write.coordinator, *others):
        sent.append(_new(Send, (owner, propose)))
    return sent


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
    proposal: SubmittedAccept | None = None

    def start(self, state: Any) -> list[Effect]:
        """The coordinator knows later owners."""
        if self.proposal or self.yes:
            return self._repeat("the owners of the keys changed during the request")
        return super().start(state)

    def on_proposal(self, state: NodeState, proposal: SubmittedAccept, propose: Message) -> None:
        """The coordinator has proposed the write."""
        silent = [it for it in self.untried if it not in (state.node_id, *self.yes, *self.no)]
        self.no += tuple([it for it in silent if it not in state.peers.up])
        others = [it for it in silent if it in state.peers.up]
        self.proposal, self.sent = proposal, await_owners(state, self, propose, others)

    def on_reply(self, state: Any, peer: bytes, message: Message) -> list[Effect]:
        if type(message) is Replicated or type(message) is Siblings:
            if peer not in self.yes:
                self.yes.append(peer)
            if self.asked == [peer] == [self.coordinator]:
                self.asked = []
            return self._settle(state)
        if type(message) is Nack:
            # The repetition lets the coordinator find the higher ballot.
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

    def _finish(self, state: NodeState, proposal: SubmittedAccept) -> list[Effect]:
        self.done = True
        if state.node_id not in self.yes:
            for key, record in zip(proposal.keys, proposal.records, strict=True):
                state.leases.show_no_older(key, record)
        awaited = [it for it in self.owners if it not in self.no] if self.no else self.owners
        done = answer_to(self.origin.id, self.request, proposal)
        keys = () if is_lock_row(proposal.keys[0]) else proposal.keys  # locks have no copies
        shown = AcknowledgedRecords(keys, proposal.records, self.yes, awaited, is_new=True)
        return acknowledge(state, self, done, shown)  # type: ignore[arg-type]

    def _repeat(self, reason: str) -> list[Effect]:
        return self._end(FailedCode.REPEAT, reason)

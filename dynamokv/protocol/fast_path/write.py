"""A write on the short path, and the general operation that takes it over."""

from __future__ import annotations

from typing import Any

from dynamokv.protocol.coordinator.operation import FastOperation
from dynamokv.protocol.coordinator.put import PutOp
from dynamokv.protocol.extensions.paxos.batch import AtomicBatchOp
from dynamokv.protocol.extensions.paxos.operation import AtomicOp, AtomicState
from dynamokv.protocol.fast_path.reads import quorum_so_far
from dynamokv.protocol.fast_path.submitted import SubmittedWrite
from dynamokv.protocol.node_state import NodeState
from dynamokv.types import NodeId
from dynamokv.wire.messages import Replicate
from dynamokv.wire.messages.atomic import Accept, encode_outcome


class ShortWrite(FastOperation):
    """A write whose confirmations this member counts.

    Attributes:
        asked: all owners, once they have been sent the write. Before, only its coordinator.
        message: what the owners store: a ``Replicate``, ``Accept``, ``AcceptAll`` or
            ``SubmittedAccept``. ``None`` until another coordinator has proposed the write.
        results: of this member's own decision: the new versions, or the outcomes of the calls.
        version: of the topology under which it was submitted.
    """

    coordinator: NodeId
    message: Any = None
    results: list[Any]
    version: int
    atomic: AtomicState

    def full(self, state: NodeState) -> PutOp | AtomicOp | AtomicBatchOp | SubmittedWrite:
        if self.coordinator != state.node_id:
            return self._submitted()
        fields, message = (self.id, self.origin, self.request, self.began), self.message
        it: PutOp | AtomicOp | AtomicBatchOp
        if type(message) is Replicate:
            return PutOp.take_over(state, self, quorum_so_far(self), self.results)
        if type(message) is Accept:
            it = AtomicOp(*fields, self.atomic)
            [it.key], it.ballot, [it.record] = self.keys, message.ballot, message.records
            [it.outcome], it.proposed = self.results, True
        else:
            it = AtomicBatchOp(*fields, self.atomic)
            it.keys, it.changed = self.keys, dict(zip(message.keys, message.records, strict=True))
            it.outcomes, it.proposed = [encode_outcome(*result) for result in self.results], True
        it.epoch, it.quorum = self.epoch, quorum_so_far(self)
        return it

    def _submitted(self) -> SubmittedWrite:
        it = SubmittedWrite.take_over(
            self.id,
            self.origin,
            self.request,
            self.owners,
            self.coordinator,
            epoch=self.epoch,
            version=self.version,
            began=self.began,
        )
        it.owners, it.coordinator, it.proposal = self.owners, self.coordinator, self.message
        it.yes = [*self.yes]
        if self.coordinator in self.yes:
            it.asked = []
        return it

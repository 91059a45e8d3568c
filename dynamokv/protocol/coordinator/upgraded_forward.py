"""Forwarding of a ``ClearRequest`` by a client, to a member that is known to understand it."""

from __future__ import annotations

from typing import Final

from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.coordinator.forward import ForwardOp
from dynamokv.types import NodeId
from dynamokv.wire.messages import FailedCode
from dynamokv.wire.messages.features import Feature

EARLIER_RELEASE: Final = "a member may run an earlier release"


class ClearForward(ForwardOp):
    """One forwarded ``ClearRequest``."""

    def start(self, state: ProcessState) -> list[Effect]:
        if self._candidates(state):
            return super().start(state)
        return self._end(state, FailedCode.UNSUPPORTED, EARLIER_RELEASE)

    def _candidates(self, state: ProcessState) -> tuple[NodeId, ...]:
        members = state.ring.member_ids
        return tuple([it for it in members if state.features.supports(it, Feature.CLEARS)])

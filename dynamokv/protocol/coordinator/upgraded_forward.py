"""Forwarding during a rolling upgrade: a request goes only to members that understand it.

A member of an earlier release drops a type of request that it does not know. So a client tries only
the members that have the request's feature, and fails at once if none has.
"""

from __future__ import annotations

from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.base.features import LATER_REQUESTS
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.coordinator.forward import ForwardOp
from dynamokv.types import NodeId
from dynamokv.wire.messages import FailedCode


class UpgradedForward(ForwardOp):
    """One of ``LATER_REQUESTS`` that a client forwards."""

    def start(self, state: ProcessState) -> list[Effect]:
        if self._candidates(state):
            return super().start(state)
        return self._end(
            state, FailedCode.UNSUPPORTED, LATER_REQUESTS[type(self.request)].why_unsupported
        )

    def _candidates(self, state: ProcessState) -> tuple[NodeId, ...]:
        """The members that the request may try, in turn."""
        members = state.ring.member_ids
        feature = LATER_REQUESTS[type(self.request)].feature
        if not state.peers.up:
            return members  # No release is known. It waits for a link, or fails for lack of one.
        return tuple([it for it in members if state.features.supports(it, feature)])

"""Forwarding during a rolling upgrade: a request goes only to members that understand it.

A client forwards each request to a member, and ``ForwardOp`` tries its ``_candidates`` in turn. But
a member of an earlier release drops a type of request that it does not know. ``LATER_REQUESTS``
maps each such type to a pair: the feature that a member needs for it, and the text of the error if
no member has that feature.
"""

from __future__ import annotations

from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.base.features import LATER_REQUESTS
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.coordinator.forward import ForwardOp
from dynamokv.types import NodeId
from dynamokv.wire.messages import FailedCode


class UpgradedForward(ForwardOp):
    """One of ``LATER_REQUESTS`` that a client forwards.

    ``ForwardOp.start`` gets the members that may serve it from ``_candidates``, and sends it to one
    that is up. ``_end`` answers the caller with a failure of this code and text.
    """

    def start(self, state: ProcessState) -> list[Effect]:
        if self._candidates(state):
            return super().start(state)
        return self._end(state, FailedCode.UNSUPPORTED, LATER_REQUESTS[type(self.request)][1])

    def _candidates(self, state: ProcessState) -> tuple[NodeId, ...]:
        members = state.ring.member_ids
        feature = LATER_REQUESTS[type(self.request)][0]
        if not state.peers.up:
            return members  # No release is known. It waits for a link, or fails for lack of one.
        return tuple([it for it in members if state.features.supports(it, feature)])

"""Forwarding of an ``Inspect``, an operator's question about the state of one member.

It goes to the member that it names. It is neither retried nor sent elsewhere: that the member is
down is an answer too.
"""

from __future__ import annotations

from typing import Any, Final

from dynamokv.protocol.base.effects import Effect, Observe, Origin, Send, answer
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.coordinator.forward import ForwardOp
from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.types import NodeId
from dynamokv.wire.messages import Failed, FailedCode
from dynamokv.wire.messages.features import Feature
from dynamokv.wire.messages.inspection import Inspect

CHECK_SECONDS: Final = 0.005
"""Time between two checks whether the member is linked."""

TOPOLOGY_SECONDS: Final = 0.1
"""The wait for a newer topology, for which two members are asked, in case one is frozen."""


def inspect(pending: PendingRequests[Any], origin: Origin, request: Inspect) -> list[Effect]:
    """Let the runtime answer, or ask the other member."""
    state = pending.state
    if request.member == state.node_id:
        return [Observe(origin, request)]
    now = state.clock.monotonic()
    return pending.start(InspectForward(state.new_id(), origin, request, now), now)


class InspectForward(ForwardOp):
    """One forwarded ``Inspect``."""

    request: Inspect

    def start(self, state: ProcessState) -> list[Effect]:
        member, now = NodeId(self.request.member), state.clock.monotonic()
        self.turn = now + CHECK_SECONDS
        if not state.ring.is_member(member) and self.request.known_epoch > state.ring.epoch:
            # The caller knows a later topology. This process may not have heard of the member yet.
            self.turn = now + TOPOLOGY_SECONDS
            question = state.features.topology_request
            return [Send(peer, question) for peer in sorted(state.peers.up - {state.node_id})[:2]]
        if state.features.lacks(member, Feature.INSPECTION):
            return self._fail("runs an earlier release", FailedCode.UNSUPPORTED)
        if member not in state.peers.up or not state.features.supports(member, Feature.INSPECTION):
            # While a link to it is being made, the timer calls ``start`` again.
            return [] if state.peers.connecting.get(member, now) > now else self._fail("down")
        self.asked, self.turn = [member], self.deadline
        return [Send(member, self.request._replace(id=self.id))]

    def on_reply(self, state: ProcessState, peer: bytes, message: Any) -> list[Effect]:
        self.done = True
        return [answer(self.origin, message._replace(id=self.origin.id))]

    def on_failure(
        self, state: ProcessState, peer: bytes, reason: str, *, untouched: bool
    ) -> list[Effect]:
        return self._fail(reason)

    def on_timer(self, state: ProcessState, now: float) -> list[Effect]:
        return self.start(state) if now < self.deadline else self._fail("no answer in time")

    def _fail(self, why: str, code: FailedCode = FailedCode.READ_FAILED) -> list[Effect]:
        self.done = True
        return [answer(self.origin, Failed.because(self.origin.id, code, why))]

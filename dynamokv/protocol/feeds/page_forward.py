"""Forwarding of the pages of listings and backups, by a client.

Rules:
    - A page goes to an owner of its first partition, because only an owner can answer it from its
      own copy (``coordinator/scan.py``).
    - A ``ReadPage`` waits a moment for members that were just asked for their features. A member
      that has not said that it knows the message gets a ``Scan`` instead.
"""

from __future__ import annotations

from typing import Any, Final

from dynamokv.protocol.coordinator.forward import ForwardOp
from dynamokv.protocol.effects import Effect, Origin, Send
from dynamokv.protocol.features import PeerFeatures
from dynamokv.protocol.process_state import ProcessState
from dynamokv.wire.keys import partition_of
from dynamokv.wire.messages import ReadPage, Scan, scan_of

PAGE_REQUESTS: Final = frozenset({Scan, ReadPage})

FEATURES_SECONDS: Final = 0.002
"""Time between two checks whether the members have named their features."""


class PageForward(ForwardOp):
    """One forwarded ``Scan`` or ``ReadPage``."""

    request: Scan | ReadPage

    def __init__(
        self, id: int, origin: Origin, request: Any, deadline: float, features: PeerFeatures
    ) -> None:
        super().__init__(id, origin, request, deadline)
        self._features = features
        self._waits_until = deadline - request.budget_ms / 2000

    def start(self, state: ProcessState) -> list[Effect]:
        if type(self.request) is not ReadPage:
            return super().start(state)
        now = state.clock.monotonic()
        effects = self._features.ask(sorted(state.up), now)
        if now < self._waits_until and self._features.expects_answers(now):
            self.waits_for_link, self.turn, self.epoch = True, now + FEATURES_SECONDS, 0
            return effects
        return effects + super().start(state)

    def _next(self, state: ProcessState, now: float) -> list[Effect]:
        owners = state.owners_of(partition_of(self.request.start))
        self.untried.sort(key=lambda member: member not in owners)
        return [
            Send(it.peer, understood(it.message, self._features.levels.get(it.peer, 0)))
            if type(it) is Send
            else it
            for it in super()._next(state, now)
        ]


def understood(request: Any, level: int) -> Any:
    """The request in a form that a member of this feature level knows."""
    return request if level else scan_of(request)

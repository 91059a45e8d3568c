"""Forwarding of the pages of listings and backups, by a client.

Rules:
    - A page goes to an owner of its first partition, because only an owner can answer it from its
      own copy (``coordinator/scan.py``).
    - A member that does not know ``ReadPage`` gets a ``Scan`` instead.
"""

from __future__ import annotations

from typing import Any, Final

from dynamokv.protocol.base.effects import Effect, Send
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.coordinator.forward import ForwardOp
from dynamokv.wire.messages import ReadPage, Scan, scan_of
from dynamokv.wire.messages.features import Feature
from dynamokv.wire.stored.keys import partition_of

PAGE_REQUESTS: Final = frozenset({Scan, ReadPage})


class PageForward(ForwardOp):
    """One forwarded ``Scan`` or ``ReadPage``."""

    request: Scan | ReadPage

    def _next(self, state: ProcessState, now: float) -> list[Effect]:
        owners = state.ring.owners_of(partition_of(self.request.start))
        self.untried.sort(key=lambda member: member not in owners)
        return [
            Send(it.peer, _understood(state, it.peer, it.message)) if type(it) is Send else it
            for it in super()._next(state, now)
        ]


def _understood(state: ProcessState, member: bytes, request: Any) -> Any:
    """The request in a form that this member is known to understand."""
    return request if state.features.supports(member, Feature.PAGES) else scan_of(request)

"""Forwarding of the pages of listings and backups, by a client.

A listing walks through the partitions in order, one request for each page. ``Scan`` asks for the
keys from the row ``start`` on, and ``ReadPage`` for their values too. The base class sends a
request to the members in ``untried``, one after the other until one answers. This class begins with
the owners of the partition in which the page starts, because only an owner can answer from its own
copy.
"""

from __future__ import annotations

from typing import Final

from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.coordinator.forward import ForwardOp
from dynamokv.records.keys import partition_of
from dynamokv.wire.messages import ReadPage, Scan

PAGE_REQUESTS: Final = frozenset({Scan, ReadPage})


class PageForward(ForwardOp):
    """One forwarded ``Scan`` or ``ReadPage``."""

    request: Scan | ReadPage

    def _next(self, state: ProcessState, now: float) -> list[Effect]:
        """Send the request to the next member."""
        owners = state.ring.owners_of(partition_of(self.request.start))
        self.untried.sort(key=lambda member: member not in owners)
        return super()._next(state, now)

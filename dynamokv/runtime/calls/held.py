"""Held calls: while a member joins again, its application's calls wait for the new member.

None of them has been applied. As for owners that restart (``protocol/coordinator/retries.py``), a
call waits within its timeout, and new calls fail at once when the outage has lasted.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final

from dynamokv.protocol.coordinator.retries import LAST_ATTEMPT_SECONDS
from dynamokv.wire import messages as m

if TYPE_CHECKING:
    from dynamokv.runtime.calls.pending import Calls, ReplyFuture

REJOINING: Final = m.Failed.because(
    0,
    m.FailedCode.UNAVAILABLE,
    "this member has lost its place in the ring, and is joining again: retry later",
)


class HeldCalls:
    """The calls between two members of one handle, by the tickets that the first gave them.

    Args:
        seconds: for how long new calls begin to wait.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, seconds: float) -> None:
        self._loop = loop
        self._until = loop.time() + seconds
        self._waiting: dict[int, tuple[Any, ReplyFuture, asyncio.TimerHandle]] = {}
        self._successor: Calls | None = None
        self._new_tickets: dict[int, int] = {}

    def add(self, ticket: int, request: Any, waiter: ReplyFuture) -> None:
        """Let a call wait. Another thread may also bring one when the new member runs already."""
        if self._successor is not None:
            self._new_tickets[ticket] = self._successor.submit(request, waiter)
        elif self._loop.time() < self._until:
            seconds = request.budget_ms / 1000 - LAST_ATTEMPT_SECONDS
            timer = self._loop.call_later(seconds, self._refuse, ticket)
            self._waiting[ticket] = request, waiter, timer
        else:
            waiter.set_result(REJOINING)

    def forget(self, ticket: int) -> None:
        """Drop a cancelled call."""
        if ticket in self._waiting:
            self._take(ticket)
        elif self._successor is not None:
            self._successor.forget(self._new_tickets.pop(ticket, 0))

    def pass_to(self, successor: Calls) -> None:
        """Start the calls at the new member, with the time that they have left."""
        self._successor = successor
        for ticket, (request, _, timer) in [*self._waiting.items()]:
            if (left := timer.when() - self._loop.time()) > 0:
                budget_ms = round((left + LAST_ATTEMPT_SECONDS) * 1000)
                self.add(ticket, request._replace(budget_ms=budget_ms), self._take(ticket))

    def close(self) -> None:
        """Let no call wait any more."""
        self._until = self._loop.time()
        for ticket in [*self._waiting]:
            self._refuse(ticket)

    def _refuse(self, ticket: int) -> None:
        if not (waiter := self._take(ticket)).done():
            waiter.set_result(REJOINING)

    def _take(self, ticket: int) -> ReplyFuture:
        _, waiter, timer = self._waiting.pop(ticket)
        timer.cancel()
        return waiter

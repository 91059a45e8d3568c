"""Keeps later puts of a key behind a batch that may come back.

Puts with contexts keep the siblings that they have not seen. If those of a batch are too large
together, its coordinator sends it back, and each put is repeated alone. A later put of the same
key, a *follower*, would have overtaken it by then. So it waits for the batch's reply.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import Final

from dynamokv.ports import Clock
from dynamokv.wire.messages import PutRequest

STALL_SECONDS: Final = 1.0
"""After this time, or half of its timeout, a follower takes the owners for stalled, and goes on."""

UNCOUNTED_SHARE: Final = 1 / 16
"""A wait under this share of a timeout is not deducted, so that the put still shares a batch."""


class Followers:
    """The followers of one process. ``add`` gets each when it may go on, and may defer it again.

    Attributes:
        names: those of the batches that may come back, and of the followers.
        due: when the first follower has waited long enough, in the clock's monotonic seconds.
    """

    def __init__(self, clock: Clock, add: Callable[[int, PutRequest], object]) -> None:
        self._clock = clock
        self._add = add
        self.names: set[bytes] = set()
        self.due = inf
        self._ahead: dict[int, list[bytes]] = {}  # by ticket, the names of each batch
        self._waiting: dict[int, PutRequest] = {}
        self._since: dict[int, float] = {}

    def on_sent(self, ticket: int, names: list[bytes]) -> None:
        """A batch is under way that may come back."""
        self._ahead[ticket] = names
        self.names.update(names)

    def defer(self, ticket: int, put: PutRequest) -> None:
        """Keep a put that has one of the ``names``."""
        self._waiting[ticket] = put
        self.names.update(put.names)
        since = self._since.setdefault(ticket, self._clock.monotonic())
        self.due = min(self.due, since + min(STALL_SECONDS, put.budget_ms / 1000 / 2))

    def forget(self, ticket: int) -> None:
        """Drop a cancelled call."""
        self._waiting.pop(ticket, None)
        self._since.pop(ticket, None)

    def on_reply(self, ticket: int) -> None:
        """A batch is applied, has failed, or has been repeated put by put."""
        if self._ahead.pop(ticket, None):
            self._release()

    def on_due(self) -> None:
        """Stop waiting for the batches that are under way."""
        self._ahead.clear()
        self._release()

    def _release(self) -> None:
        waiting = self._waiting
        self._waiting = {}
        self.due = inf
        self.names = set[bytes]().union(*self._ahead.values())
        now = self._clock.monotonic()
        for ticket, put in waiting.items():
            waited_ms = round((now - self._since.get(ticket, now)) * 1000)
            if waited_ms > put.budget_ms * UNCOUNTED_SHARE:
                put = put._replace(budget_ms=max(1, put.budget_ms - waited_ms))
                self._since[ticket] = now
            self._add(ticket, put)
            if ticket not in self._waiting:
                self._since.pop(ticket, None)

"""How long a batch stays open because earlier requests are unanswered (Nagle's algorithm).

Without a wait, calls that arrive one by one would fill the members' queues with single requests.
And callers whose next keys have different owners would split into ever smaller batches.

A *batch* collects calls of one *kind*, which are then sent as one request. Calls are of one kind if
they have the same options and the same *route*. A route is a type of request, together with the
members that serve the call. The ``Batcher`` reports here when the request of a batch leaves and
ends, by its *ticket* (its number), and asks ``due_under_load`` when an open batch has to leave.

Rules:
    - Under load, a batch waits for the answers to all requests with the same options, whichever
      members own their keys. So the batches for all owners leave together, and share frames and
      commits.
    - That wait is bounded by the time that answers usually take on the batch's own route. A fixed
      bound would give a busy ring ever smaller batches. One bound for all routes would let slow
      owners delay the calls for all others.
    - A request that is older than this bound no longer holds up any batch, because the member that
      has to answer it may be frozen.
    - Without load, a batch waits for ``WAIT_SECONDS`` at most. It waits only while its kind has
      ``REQUESTS_MAX`` unanswered requests, or its coordinator is busy with another batch.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final

type Kind = tuple[Hashable, Hashable]
"""The route of calls, and their options."""

WAIT_SECONDS: Final = 0.02
"""How long a batch may wait for the answer to a request of its own kind, however quick answers
are."""

WAIT_SECONDS_MAX: Final = 0.5
"""The longest that a batch waits under load, however slow answers are."""

UNCOUNTED_SHARE: Final = 1 / 16
"""A wait below this share of a call's timeout is not deducted from that timeout. Only calls with
equal timeouts share a batch, so a deduction would keep the call out of its batch."""

PATIENCE: Final = 5
"""Under load, a request is waited for until it has taken this multiple of the usual time."""

REQUESTS_MAX: Final = 4
"""A batch waits once this many requests of its kind are unanswered. Four are enough to keep the
owners busy. If they are spread over the round trip to a distant owner, a call waits for a quarter
of that round trip at most."""

SMOOTHING: Final = 8
"""Averages are taken over about this many batches."""

ROUTES_MAX: Final = 4096
"""The most routes for which the usual time of an answer is kept. A limit is needed, because each
change of the ring may bring new routes."""


class Pacing:
    """The unanswered requests of one batcher.

    Attributes:
        kind_of: their kinds, by ticket.
        counts: their number, by kind.
    """

    def __init__(self) -> None:
        self.kind_of: dict[int, Kind] = {}
        self.counts: dict[Kind, int] = {}
        self._sent_at: dict[Hashable, dict[int, float]] = {}  # by options and ticket, oldest first
        self._usual_seconds: dict[Hashable, float] = {}  # by route

    def on_sent(self, ticket: int, kind: Kind, now: float) -> None:
        """A request has left."""
        _, options = kind
        self.kind_of[ticket] = kind
        self.counts[kind] = self.counts.get(kind, 0) + 1
        self._sent_at.setdefault(options, {})[ticket] = now

    def on_ended(self, ticket: int, now: float) -> None:
        """A request is answered or dropped."""
        route, options = kind = self.kind_of.pop(ticket)
        if left := self.counts.pop(kind) - 1:
            self.counts[kind] = left
        seconds = min(now - self._sent_at[options].pop(ticket), WAIT_SECONDS_MAX)
        if not self._sent_at[options]:
            del self._sent_at[options]
        if len(self._usual_seconds) >= ROUTES_MAX:
            self._usual_seconds.clear()
        usual = self._usual_seconds.get(route, 0.0)
        self._usual_seconds[route] = usual + (seconds - usual) / SMOOTHING

    def due_under_load(self, kind: Kind, since: float, budget_ms: int) -> float:
        """The latest time at which a batch is sent under load. ``since`` is when it began to
        wait."""
        route, options = kind
        if options not in self._sent_at:
            return since
        # The wait is not deducted from the timeout, so it has to be a small share of the timeout.
        longest = min(WAIT_SECONDS_MAX, budget_ms / 1000 * UNCOUNTED_SHARE)
        seconds = min(PATIENCE * self._usual_seconds.get(route, 0.0), longest)
        last_sent_at = next(reversed(self._sent_at[options].values()))
        # The wait ends once the batch, or the latest unanswered request, is ``seconds`` old. While
        # a request of its own kind is unanswered, the batch may wait ``WAIT_SECONDS`` anyway.
        due = min(since, last_sent_at) + seconds
        return max(due, since + WAIT_SECONDS) if kind in self.counts else due

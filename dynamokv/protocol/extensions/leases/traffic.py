"""A sliding window over a member's reads and writes, from which ``status`` advises a larger ``n``.

The counters of a member run from its start, but advice has to rest on what its callers do now. So
``ReadLeases`` notes their totals once a second, and ``recent`` returns the growth in the window.
"""

from __future__ import annotations

from collections import deque
from operator import sub
from typing import Final

from dynamokv.util.classes import NamedTuple

WINDOW_SECONDS: Final = 30
"""Long enough to even out bursts, and short enough to follow a change of the load."""


class Traffic(NamedTuple):
    """Counts of keys.

    Attributes:
        reads: the keys that callers on this member's host have read, at a level that a lease can
            serve.
        not_owned: how many of these reads went to other hosts, because this member does not own
            their keys.
        writes: the keys that these callers have written.
        stored: the keys that anyone has written to this member's store.
    """

    reads: int
    not_owned: int
    writes: int
    stored: int


class TrafficWindow:
    """The totals of one member, at each second of the window."""

    def __init__(self) -> None:
        self._noted: deque[tuple[float, Traffic]] = deque()

    def note(self, totals: Traffic, now: float) -> None:
        """Keep these totals. The window begins with the first read, so that earlier writes, which
        may only have loaded the data, do not distort the advice."""
        noted = self._noted
        while noted:
            oldest_at, oldest = noted[0]
            if oldest_at >= now - WINDOW_SECONDS and oldest.reads != totals.reads:
                break
            noted.popleft()
        noted.append((now, totals))

    def recent(self, totals: Traffic, now: float) -> Traffic:
        """What has been added to the totals within the window."""
        first = next((it for at, it in self._noted if at >= now - WINDOW_SECONDS), totals)
        return Traffic(*map(sub, totals, first))

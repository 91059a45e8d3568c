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
        reads: read by the callers of this member's host, at a level that a lease can serve.
        not_owned: those of them that have left the host, because the member does not own them.
        writes: written by these callers.
        stored: written to this member's store, by anyone.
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
        """Keep these totals. The window begins with the first read, so that the writes which have
        filled the ring before do not count against it."""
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

"""When the core needs its next ``Tick``. The core has no timers: its runtime keeps one for it."""

from __future__ import annotations

from math import inf
from typing import Final

from dynamokv import limits
from dynamokv.util.beats import next_beat

UNKNOWN: Final = -inf
"""In place of a deadline that has to be computed again. It is earlier than any other."""


class Deadlines:
    """The earliest deadlines of one process, in the clock's monotonic seconds.

    Requests are frequent and seldom cause background work, so nobody looks for new deadlines after
    them. A mechanism that gets work from a request calls ``report``.

    Attributes:
        background: no mechanism is due before this.
        idle_until: no mechanism and no request is due before this. A runtime whose timer comes
            earlier need not ask the core for its next deadline.
        beat_origin: a time at which the failure detector probes.
    """

    def __init__(self) -> None:
        self.background = self.idle_until = UNKNOWN
        self.beat_origin = 0.0

    def report(self, due: float = UNKNOWN) -> None:
        """A mechanism needs a tick at this time. Without a time, all are asked for theirs."""
        if due < self.background:
            self.background = due
            self.idle_until = min(self.idle_until, due)

    def next_upkeep(self, now: float) -> float:
        """When the jobs that run once a second are due next. They share one tick with a probe, so
        an idle member wakes no more often than it has to probe."""
        return next_beat(now, limits.UPKEEP_SECONDS, self.beat_origin)

"""When the core needs its next ``Tick``."""

from __future__ import annotations

from math import inf

from dynamokv import limits
from dynamokv.util.beats import next_beat


class Deadlines:
    """The deadlines of one process, in the clock's monotonic seconds.

    Attributes:
        idle_until: no ``Tick`` is due before this, so a runtime whose timer comes earlier need not
            ask. A member's ``next_deadline`` sets it, and whatever adds a deadline lowers it.
        beat_origin: a time at which the failure detector probes.
    """

    def __init__(self) -> None:
        self.idle_until, self.beat_origin = -inf, 0.0

    def next_upkeep(self, now: float) -> float:
        """When the jobs that run once a second are due next. They share one tick with a probe, so
        an idle member wakes no more often than it has to probe."""
        return next_beat(now, limits.UPKEEP_SECONDS, self.beat_origin)

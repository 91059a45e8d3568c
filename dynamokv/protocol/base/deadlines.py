"""When the core needs its next ``Tick``. The core has no timers: its runtime keeps one for it."""

from __future__ import annotations

from math import inf
from typing import Final

from dynamokv import limits
from dynamokv.util.beats import next_beat

UNKNOWN: Final = -inf
"""Stands for a deadline that has to be computed again. It is earlier than any other."""


class Deadlines:
    """The earliest deadlines of one process, in the clock's monotonic seconds.

    A *mechanism* is a background job, such as repair. ``MemberNode.next_deadline`` asks each
    mechanism when it is next due, and caches the earliest time here. Gets and puts are frequent and
    seldom cause background work, so they do not invalidate the cache. If a get or a put does give a
    mechanism work, that mechanism must call ``report``.

    Attributes:
        background: no mechanism is due before this.
        idle_until: no mechanism and no request is due before this. If the runtime's timer is
            already set to an earlier time, the runtime need not ask the core for its next deadline.
        beat_origin: a time at which the failure detector probes its peers. Periodic jobs count
            their intervals from this time, so that they run together with a probe.
    """

    def __init__(self) -> None:
        self.background = self.idle_until = UNKNOWN
        self.beat_origin = 0.0

    def report(self, due: float = UNKNOWN) -> None:
        """Note that a mechanism needs a tick at this time. Without a time, invalidate the cache."""
        if due < self.background:
            self.background = due
            self.idle_until = min(self.idle_until, due)

    def next_upkeep(self, now: float) -> float:
        """When the jobs that run once a second are due next. They share one tick with a probe, so
        an idle member wakes no more often than it has to probe."""
        return next_beat(now, limits.UPKEEP_SECONDS, self.beat_origin)

"""Hybrid logical clock (HLC): an unsigned 64-bit time with 44 bits of milliseconds since 1970 and a
20-bit counter.

Wall clocks of different machines disagree, and may be set back, so a later write could get an
earlier time. A plain counter orders writes correctly, but says nothing about their age, which
tombstone collection needs.

A hybrid clock follows the wall clock, never goes back, and exceeds every time that it has observed.
So it orders causally related events, and makes times of different machines comparable (Kulkarni et
al. 2014). This module reads no clock itself: the caller passes the wall time.

The time must not go back after a restart either, but storing each tick would cost too much. So the
member stores a *ceiling*, an upper bound of the clock, and after a restart its clock resumes at the
ceiling.

Rules:
    - ``tick`` returns a time above all earlier results and all observed times. Otherwise a new
      write could look older than one that it has seen.
    - If the time advances while the wall clock is past ``ceiling``, the clock sets
      ``needs_ceiling``. The caller clears this flag, and stores a new ceiling in the same disk
      write that stores the new time. So the time does not go back after a restart, and an unused
      clock costs no write.
    - A ceiling is only a little ahead of the wall clock. After a crash the clock resumes at the
      ceiling. If that were far in the future, this member's writes would win against writes that
      other nodes make later.
    - A time from another node is not adopted if it is too far ahead of the local wall clock. So one
      wrong clock does not advance all others. If the wall clock was set back, the limit counts from
      the latest time that the wall clock had shown before. Otherwise members whose clocks go back
      together would refuse each other's writes.
"""

from __future__ import annotations

from collections.abc import Callable

COUNTER_BITS = 20

WALL_MS_MAX = 16_756_761_600_000
"""The end of the year 2500. The 44 bits end in 2527, which leaves room for ceilings and ballots."""


def time_at(wall_ms: int) -> int:
    """The first hybrid time of a millisecond."""
    return wall_ms << COUNTER_BITS


def wall_ms_of(time: int) -> int:
    return time >> COUNTER_BITS


class HybridClock:
    """The clock of one member.

    Attributes:
        last: the latest time that it has returned or observed.
        ceiling: an upper bound of the clock, which is stored on disk. After a restart, the clock
            resumes at this time.
        needs_ceiling: the wall clock has passed ``ceiling``, so a higher one has to be stored.
        drift_max_ms: how far ahead of the wall clock an observed time may be.
    """

    __slots__ = ("ceiling", "drift_max_ms", "last", "needs_ceiling", "reached_ms")

    def __init__(self, *, last: int, drift_max_ms: int) -> None:
        """Start above ``last``, the durable ceiling of the last run; 0 for a new node."""
        self.last = last
        self.ceiling = last
        self.needs_ceiling = False
        self.drift_max_ms = drift_max_ms
        # Returns the latest time that the wall clock is known to have shown, even if it was set
        # back since. The default is ``int``, because ``int()`` returns 0. A member's runtime sets a
        # real function here.
        self.reached_ms: Callable[[], int] = int

    def tick(self, wall_ms: int, above: int = 0) -> int:
        """A new time, greater than ``above`` and than all times returned or observed before."""
        after = (self.last if self.last > above else above) + 1
        time = wall_ms << COUNTER_BITS
        if time > self.ceiling:
            self.needs_ceiling = True
        if time < after:
            time = after
        self.last = time
        return time

    def observe(self, time: int, wall_ms: int) -> bool:
        """Advance past the time of another node. Returns False, without a change, if it is too far
        ahead of the wall clock."""
        if time <= self.last:
            return True
        # The wall clock must show at least this, or must have shown it before.
        needed_ms = (time >> COUNTER_BITS) - self.drift_max_ms
        if needed_ms > wall_ms and needed_ms > self.reached_ms():
            return False
        if wall_ms << COUNTER_BITS > self.ceiling:
            self.needs_ceiling = True
        self.last = time
        return True

    def take_back(self, earlier: tuple[int, bool]) -> None:
        """Restore the ``last`` and ``needs_ceiling`` from before an abandoned attempt at a write.
        The times since then will be issued again, so none of them may have been stored or sent."""
        self.last, self.needs_ceiling = earlier

    def pass_by(self, time: int) -> None:
        """Advance past a time that all members have agreed upon, however far ahead it is."""
        self.last = max(self.last, time)

    def raise_ceiling(self, ceiling: int) -> None:
        """Record that this ceiling has been stored on disk."""
        self.ceiling = max(self.ceiling, ceiling)

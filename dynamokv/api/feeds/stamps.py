"""A writer's estimate of the ring's hybrid clock, from which its records get their stamps.

A *record* has the changes of one commit for one queue of a feed. The queue is sorted by *stamp*,
the time with which the name of each record begins. Versions of keys are times too, so the stamp
should be the version of the record's changes. But a commit needs the name before it locks any key,
and only those locks give it the versions.

So the writer estimates the stamp, and checks it before it commits: ``floor <= stamp <= versions``
must hold. The *floor* is the stamp up to which a consumer (a *follower*) has finished the queue. If
a writer's clock is wrong, the check fails. The writer then corrects its estimate by the versions
that it has seen, and repeats its commit.

Rules:
    - A stamp may not exceed the versions. A follower lists a queue up to a version to find all
      earlier changes, and would miss those of a writer whose clock is ahead.
    - A stamp may not lie far below the versions either. The follower would have to read, in one go,
      all records between that stamp and those versions.
    - For a while after a failed check, the stamp is fixed at a version that was seen. Adding an
      offset to the wall clock would not do: a hybrid clock stands almost still while it is ahead of
      the wall clock, so the offset would soon be wrong.
"""

from __future__ import annotations

from math import inf
from typing import Final

from dynamokv import limits
from dynamokv.causality.hlc import time_at, wall_ms_of
from dynamokv.ports import Clock

MARGIN_MS: Final = 5
"""Stamps lie this far in the past, so that a writer whose clock is a little ahead need not repeat
its commit. The margin is short because it delays followers. Before a follower delivers a change, it
waits for the commits whose stamps lie below that change's version. With a longer margin, these
would include commits that began after the change."""

LAG_MS: Final = 250
"""If a stamp lies more than this below its versions, the writer's clock is behind, and the estimate
is corrected."""

PIN_SECONDS: Final = 1.0
"""How long stamps stay the same after a failed check. The retry begins within that time."""


class StampClock:
    """Makes the stamps of one member or client for one feed. Threads may share it without a lock,
    since each stamp is only an estimate, which ``admits`` checks."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._offset_ms = 0
        self._pinned = 0
        self._pinned_until = -inf

    def stamp(self) -> int:
        """The stamp of an attempt that begins now."""
        if self._clock.monotonic() < self._pinned_until:
            return self._pinned
        return time_at(max(0, self._clock.wall_ms() + self._offset_ms - MARGIN_MS))

    def admits(self, stamp: int, version: int, floor: int = 0) -> bool:
        """Whether a record with this stamp and this lowest version may commit. This also corrects
        the estimate by that version, and after a refusal fixes the stamps for ``PIN_SECONDS``."""
        lag_ms = wall_ms_of(version - stamp)
        offset_ms = wall_ms_of(version) - self._clock.wall_ms()
        if stamp > version:
            self._offset_ms = offset_ms
        elif lag_ms > LAG_MS:
            self._offset_ms = max(self._offset_ms, offset_ms)
        if floor <= stamp <= version and lag_ms <= limits.CLOCK_DRIFT_MAX_MS:
            return True
        self._pinned = max(version, floor)
        self._pinned_until = self._clock.monotonic() + PIN_SECONDS
        return False

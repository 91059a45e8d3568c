"""The simulated clocks of a machine, which may be wrong.

Rules:

- The monotonic clock follows virtual time, with some drift, and never goes back.
- The wall clock may be wrong, jump either way, or stand still. Correctness must never depend on it.
- The clocks of a machine continue when its processes end.
"""

from __future__ import annotations

from typing import Final

from dynamokv.testing.simulation.schedule import MILLISECOND, SECOND, Schedule

START_MS: Final = 1_700_000_000_000
"""The true time at the start of a simulation: a whole second."""

PARTS: Final = 1_000_000
"""Drift is given in parts per million."""

LATE_NS: Final = 1_000
"""Timers fire with this delay, so that rounding never makes them early."""


class NodeClock:
    """``ports.Clock`` of one machine.

    Attributes:
        offset_ms: the error of the wall clock. A jump changes it.
    """

    def __init__(self, schedule: Schedule, *, offset_ms: int = 0, drift_ppm: int = 0) -> None:
        self.offset_ms = offset_ms
        self._schedule = schedule
        self._frozen_ms: int | None = None
        # When the drift was last changed, in virtual time and by this machine's clock. Both are
        # integers, to avoid rounding errors.
        self._since_ns = schedule.now_ns
        self._local_ns = schedule.now_ns
        self._drift_ppm = drift_ppm
        self._slept_ms = 0

    def wall_ms(self) -> int:
        """Milliseconds since 1970, by this machine's clock."""
        if self._frozen_ms is not None:
            return self._frozen_ms
        return START_MS + self._elapsed_ns() // MILLISECOND + self.offset_ms + self._slept_ms

    def monotonic(self) -> float:
        """Seconds since the start of the simulation, by this machine's clock."""
        if not self._drift_ppm and self._local_ns == self._since_ns:
            return self._schedule.now_ns / SECOND
        return self._elapsed_ns() / SECOND

    def jump(self, milliseconds: int) -> None:
        """Set the wall clock forward, or back."""
        self.offset_ms += milliseconds

    def freeze(self) -> None:
        """Stop the wall clock."""
        self._frozen_ms = self.wall_ms()

    def thaw(self) -> None:
        """End ``freeze``. The wall clock jumps to the time that it would show had it never
        stopped."""
        self._frozen_ms = None

    def drift(self, ppm: int) -> None:
        """Set the drift, from now on."""
        self._local_ns = self._elapsed_ns()
        self._since_ns = self._schedule.now_ns
        self._drift_ppm = ppm

    def slept(self, duration_ns: int) -> None:
        """The machine wakes after it was suspended for this long. The wall clock includes that
        time, and the monotonic clock does not."""
        slept_ms = duration_ns * (PARTS + self._drift_ppm) // PARTS // MILLISECOND
        self._local_ns -= slept_ms * MILLISECOND
        self._slept_ms += slept_ms

    def due_ns(self, deadline: float) -> int:
        """The virtual time at which ``monotonic`` has passed a deadline."""
        left_ns = int(deadline * SECOND) - self._elapsed_ns()
        if self._drift_ppm:
            left_ns = left_ns * PARTS // (PARTS + self._drift_ppm)
        return max(0, left_ns) + self._schedule.now_ns + LATE_NS

    def _elapsed_ns(self) -> int:
        passed_ns = self._schedule.now_ns - self._since_ns
        if not self._drift_ppm:
            return self._local_ns + passed_ns
        return self._local_ns + passed_ns + passed_ns * self._drift_ppm // PARTS

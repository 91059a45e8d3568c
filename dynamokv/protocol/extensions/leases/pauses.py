"""A leaky bucket and exponential backoff, for read leases and loans that cost more than they save.

A slow process with a lease or loan delays the writes of others. ``StallBudget`` measures that, and
``Pauses`` says for how long such a process is refused.
"""

from __future__ import annotations

from math import inf
from typing import Final

HALF_LIFE_SECONDS: Final = 45.0
"""The backoff's half-life. The length on which a next pause builds halves in this time."""

PAUSES_MAX: Final = 1024
"""The most pauses that are remembered. Beyond that, the oldest pause is forgotten."""


class StallBudget:
    """A leaky bucket of the time for which a holder or a borrower has delayed writes.

    Attributes:
        stalled_seconds: by how much its delays have exceeded the share of the time that it is
            allowed.
        stalls_counted_at: when ``stalled_seconds`` was last updated.
    """

    stalled_seconds = stalls_counted_at = 0.0

    def add_stall(self, seconds: float, share: float, now: float) -> None:
        """Add a delay of ``seconds``. Before that, deduct the allowed ``share`` of the time that
        has passed since the last call."""
        forgiven = (now - self.stalls_counted_at) * share
        self.stalled_seconds = max(0, self.stalled_seconds - forgiven) + seconds
        self.stalls_counted_at = now


class Pauses[Key](dict[Key, tuple[float, float]]):
    """Maps the id of a process to the end of its pause, and the pause's length in seconds.

    The length doubles with each pause, and shrinks again as time passes without a pause. Tests pass
    a small ``time_scale`` to shorten all these times.
    """

    def __init__(self, first_seconds: float, time_scale: float) -> None:
        self._first = first_seconds * time_scale
        self._half_life = HALF_LIFE_SECONDS * time_scale

    def begin(self, key: Key, now: float) -> bool:
        """Begin a pause, unless one is running. Returns whether it has begun."""
        until, seconds = self.pop(key, (-inf, 0.0))
        if is_new := now >= until:
            since_last_began = now - until + seconds
            half_lives = since_last_began / self._half_life
            seconds = max(self._first, 2 * seconds * 0.5**half_lives)
            until = now + seconds
        self[key] = until, seconds
        if len(self) > PAUSES_MAX:
            del self[next(iter(self))]
        return is_new

    def left_ms(self, key: Key, now: float) -> int:
        """What is left of a pause; 0 without one."""
        until, _ = self.get(key, (now, 0))
        left = until - now
        return round(left * 1000) + 1 if left > 0 else 0

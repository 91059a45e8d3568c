"""A stall budget and exponential backoff, for leases and loans that cost more than they save."""

from __future__ import annotations

from math import inf
from typing import Final, TypeVar

Key = TypeVar("Key")

HALF_LIFE_SECONDS: Final = 45.0
"""After this time, half of a pause is forgotten."""

PAUSES_MAX: Final = 1024


class StallBudget:
    """A leaky bucket of the time for which a holder or a borrower has delayed writes.

    Attributes:
        stalled: by how many seconds its stalls exceeded their share of the time at ``judged``.
    """

    stalled = judged = 0.0

    def add_stall(self, seconds: float, share: float, now: float) -> None:
        """Count a stall, and forgive this share of the time since the last call."""
        self.stalled = max(0, self.stalled - (now - self.judged) * share) + seconds
        self.judged = now


class Pauses(dict[Key, tuple[float, float]]):
    """Until when each one is paused, and for how many seconds. A pause doubles each time, and
    shrinks again while nothing happens."""

    def __init__(self, first_seconds: float, time_scale: float) -> None:
        self._first, self._half_life = first_seconds * time_scale, HALF_LIFE_SECONDS * time_scale

    def begin(self, key: Key, now: float) -> bool:
        """Pause one that is not paused. Returns whether it was not."""
        until, seconds = self.pop(key, (-inf, 0.0))
        if is_new := now >= until:
            half_lives = (now - until + seconds) / self._half_life
            seconds = max(self._first, 2 * seconds * 0.5**half_lives)
            until = now + seconds
        self[key] = until, seconds
        if len(self) > PAUSES_MAX:
            del self[next(iter(self))]
        return is_new

    def left_ms(self, key: Key, now: float) -> int:
        """What is left of a pause; 0 without one."""
        left = self.get(key, (now, 0))[0] - now
        return round(left * 1000) + 1 if left > 0 else 0

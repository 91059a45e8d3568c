"""The operating system's clocks and random source, behind ``ports.Clock`` and ``ports.Rng``."""

from __future__ import annotations

import os
import random
from time import monotonic, time_ns

# Identities are made from it, so it has to be unpredictable.
_SYSTEM = random.SystemRandom()


class SystemClock:
    """``ports.Clock`` of this machine."""

    def wall_ms(self) -> int:
        """Milliseconds since 1970."""
        return time_ns() // 1_000_000

    monotonic = staticmethod(monotonic)
    """Seconds that never go back. The bare function, because each call reads it several times."""


class SystemRng:
    """``ports.Rng`` of this machine."""

    def random(self) -> float:
        """A float in [0, 1)."""
        return _SYSTEM.random()

    def randbytes(self, n: int, /) -> bytes:
        return os.urandom(n)

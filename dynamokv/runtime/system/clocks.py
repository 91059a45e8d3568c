"""The operating system's clocks and random source, behind ``ports.Clock`` and ``ports.Rng``."""

from __future__ import annotations

import os
import random
from collections.abc import Callable
from time import thread_time, time_ns

from dynamokv.util.real_time import monotonic
from dynamokv.util.system import resource

# The ids of members are made from this source, so it has to be unpredictable.
_SYSTEM = random.SystemRandom()


class SystemClock:
    """``ports.Clock`` of this machine."""

    def wall_ms(self) -> int:
        """Milliseconds since 1970; 0 before that."""
        now_ms = time_ns() // 1_000_000
        return now_ms if now_ms > 0 else 0

    monotonic = staticmethod(monotonic)
    """Seconds that never go back. This is the plain function, without a wrapper, because each
    request reads the clock several times."""

    def blocked_timer(self) -> Callable[[], float]:
        """A new timer, whose seconds pass only while the calling thread is blocked."""
        return _BlockedTimer()


class _BlockedTimer:
    """Counts the seconds for which the calling thread was blocked, as by a disk. That is the
    thread's time off the CPU, minus the time for which it waited for a free CPU. The time of those
    waits is estimated from the share of preemptions among the thread's context switches."""

    def __init__(self) -> None:
        self._seconds = self._off_cpu = 0.0
        self._switches = self._preemptions = 0

    def __call__(self) -> float:
        off_cpu = monotonic() - thread_time()
        switches = 0
        preemptions = 0
        if (thread := getattr(resource, "RUSAGE_THREAD", None)) is not None:  # only on Linux
            usage = resource.getrusage(thread)
            switches = usage.ru_nvcsw + usage.ru_nivcsw
            preemptions = usage.ru_nivcsw
        preempted_share = (preemptions - self._preemptions) / max(1, switches - self._switches)
        self._seconds += (off_cpu - self._off_cpu) * (1 - min(1, max(0, preempted_share)))
        self._off_cpu = off_cpu
        self._switches = switches
        self._preemptions = preemptions
        return self._seconds


class SystemRng:
    """``ports.Rng`` of this machine."""

    def random(self) -> float:
        """A float in [0, 1)."""
        return _SYSTEM.random()

    def randbytes(self, n: int, /) -> bytes:
        return os.urandom(n)

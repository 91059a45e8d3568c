"""The CPU time that processes and their descendants use, beyond what they use without calls."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Collection
from statistics import median
from typing import Final, NamedTuple

from benchmarks.harness import machine

WATCH_SECONDS: Final = 0.1
QUIET_SHARE: Final = 0.06
"""A process that uses less of a core than this has finished its earlier work."""

IDLE_SAMPLES: Final = 9
"""One watch is too short to give the idle rate, so the median of the last few counts."""


class Reading(NamedTuple):
    at: float
    seconds: dict[int, float]


def read(pids: Collection[int]) -> Reading:
    return Reading(time.perf_counter(), machine.cpu_clocks(*pids))


class Meter:
    def __init__(self, pids: Collection[int], watches: int) -> None:
        self._pids, self._watches = pids, watches
        self._idle: deque[dict[int, float]] = deque(maxlen=IDLE_SAMPLES)

    async def wait_until_quiet(self) -> None:
        """Wait a limited time for the end of earlier work, and note the idle rates."""
        for _ in range(self._watches):
            before = read(self._pids)
            await asyncio.sleep(WATCH_SECONDS)
            after = read(self._pids)
            rates = {
                pid: (seconds - before.seconds.get(pid, 0)) / (after.at - before.at)
                for pid, seconds in after.seconds.items()
            }
            if max(rates.values()) < QUIET_SHARE:
                break
        self._idle.append(rates)

    def spent(self, before: Reading, after: Reading) -> float:
        idle = sum(median(it.get(pid, 0) for it in self._idle) for pid in after.seconds)
        used = sum(seconds - before.seconds.get(pid, 0) for pid, seconds in after.seconds.items())
        return used - idle * (after.at - before.at)

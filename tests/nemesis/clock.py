"""Start a process of the ring with wrong clocks: ``python -m tests.nemesis.clock OFFSET PHASE``.

The wall clock is off by ``OFFSET`` seconds. Both clocks run fast for a second, and then slow for a
second, beginning at ``PHASE``. So for the term of a read lease, the rates of two machines differ by
up to 10 %. Over the ``ttl`` of a lock they agree, as locks require.

Linux has no namespace for this, so Python's functions are replaced, before any module imports them
by name. ``perf_counter`` stays, because the history is written in it.
"""

import runpy
import sys
import time

RATE_RATIO = 1.1
"""Of a fast clock to a slow one."""
PERIOD_SECONDS = 2.0


def gain(seconds, phase):
    """By how many seconds a clock is ahead at this true time. ``phase`` is a share of a period."""
    half = PERIOD_SECONDS / 2
    in_period = (seconds + phase * PERIOD_SECONDS) % PERIOD_SECONDS
    return (half - abs(in_period - half)) * (RATE_RATIO - 1) / (RATE_RATIO + 1)


def set_clocks(offset, phase):
    true, true_wall = time.monotonic, time.time

    def monotonic():
        now = true()
        return now + gain(now, phase)

    def wall():
        return true_wall() + offset + gain(true(), phase)

    time.monotonic, time.monotonic_ns = monotonic, lambda: int(monotonic() * 1e9)
    time.time, time.time_ns = wall, lambda: int(wall() * 1e9)


if __name__ == "__main__":
    set_clocks(*map(float, sys.argv[1:]))
    runpy.run_module("tests.nemesis.process", run_name="__main__")

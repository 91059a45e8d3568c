"""Timer coalescing: periodic jobs run at multiples of their intervals, and so share wake-ups.

A wake-up with cold caches costs an idle process more than the job that it runs.
"""

from __future__ import annotations

from typing import Final

_ROUNDING: Final = 1e-6
"""A *beat* is a multiple of the interval. To allow for rounding errors, a time that falls short of
a beat by this share of the interval counts as that beat."""


def next_beat(now: float, interval: float, origin: float = 0.0) -> float:
    """The first time after ``now`` that is a whole number of intervals from ``origin``."""
    beats_passed = ((now - origin) / interval + _ROUNDING) // 1
    return origin + (beats_passed + 1) * interval

"""Timer coalescing: periodic jobs run at multiples of their intervals, and so share wake-ups.

A wake-up with cold caches costs an idle process more than the job that it runs.
"""

from __future__ import annotations

from typing import Final

_ROUNDING: Final = 1e-6
"""A time that is this share of an interval before a beat counts as that beat."""


def next_beat(now: float, interval: float, origin: float = 0.0) -> float:
    """The first time after ``now`` that is a whole number of intervals from ``origin``."""
    beats_passed = ((now - origin) / interval + _ROUNDING) // 1
    return origin + (beats_passed + 1) * interval

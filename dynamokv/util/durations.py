"""Durations in the public API: a number of seconds, or a ``timedelta``."""

from __future__ import annotations

from datetime import timedelta
from math import inf
from sys import float_info

Duration = float | timedelta
"""A length of time, such as a ``ttl`` or a ``timeout``: a number of seconds, or a ``timedelta``."""


def in_seconds(duration: Duration) -> float:
    """The seconds of a ``timedelta``. Any other value is returned for the caller to check."""
    return duration.total_seconds() if isinstance(duration, timedelta) else duration


def saturated(seconds: float) -> float:
    """Return ``seconds``, or an infinity if it is an integer too large for a float. Adding such an
    integer to a time would raise ``OverflowError``."""
    return inf if seconds > float_info.max else -inf if seconds < -float_info.max else seconds

"""Durations in the public API: a number of seconds, or a ``timedelta``."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeAlias

if TYPE_CHECKING:
    from datetime import timedelta as timedelta
else:
    # The same class. ``datetime`` of Python 3.11 first runs a copy of itself written in Python.
    from _datetime import timedelta

Duration: TypeAlias = float | timedelta
"""A length of time, such as a ``ttl`` or a ``timeout``: a number of seconds, or a ``timedelta``."""


def in_seconds(duration: Duration) -> float:
    """The seconds of a ``timedelta``. Any other value is returned for the caller to check."""
    return duration.total_seconds() if isinstance(duration, timedelta) else duration

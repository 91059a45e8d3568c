"""The garbage collector, in processes that make and drop millions of small objects."""

from __future__ import annotations

import gc

YOUNG_OBJECTS = 50_000
"""Between two collections. With Python's 700, a simulation spends a seventh of its time in them."""


def collect_seldom() -> None:
    """From now on, and never among the objects that exist already."""
    gc.freeze()
    gc.set_threshold(YOUNG_OBJECTS)

"""Walks (``ports.Walks``) over an engine that has only ``scan``."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import Final

from dynamokv.ports import Row, StorageEngine

TAIL_KEYS: Final = 4096
"""The keys that a reverse walk keeps of each scan."""


def walk_by_scans(
    engine: StorageEngine, start: bytes, end: bytes, *, reverse: bool
) -> Iterator[Row]:
    """In reverse, this scans what is left of the range once for every ``TAIL_KEYS`` rows. It keeps
    no values, which may be large."""
    if not reverse:
        yield from engine.scan(start, end)
        return
    while tail := deque((key for key, _ in engine.scan(start, end)), TAIL_KEYS):
        for key in reversed(tail):
            yield key, engine.get(key)
        end = tail[0]

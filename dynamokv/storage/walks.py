"""Walks (``ports.Walks``): a lazy merge for the engines, and a fallback on ``scan``."""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from operator import itemgetter
from typing import Final, cast

from dynamokv.ports import Row, StorageEngine, Walks

TAIL_KEYS: Final = 4096
"""The keys that a reverse walk keeps of each scan. It keeps no values, which may be large."""


def walk(engine: StorageEngine, start: bytes, end: bytes, *, reverse: bool) -> Iterator[Row]:
    """Walk any engine."""
    if has_own(engine, "walk", "scan"):
        return cast("Walks", engine).walk(start, end, reverse=reverse)
    return _scan_in_reverse(engine, start, end) if reverse else engine.scan(start, end)


def has_own(engine: object, optional: str, required: str) -> bool:
    """Whether an optional method may stand in for a required one. A subclass or wrapper with its
    own ``scan`` may change the rows, for example decrypt them. What it only inherits would not."""
    for kind in type(engine).__mro__:
        if optional in vars(kind) or required in vars(kind):
            return optional in vars(kind)
    return False


def _scan_in_reverse(engine: StorageEngine, start: bytes, end: bytes) -> Iterator[Row]:
    while start < end:
        tail = deque((key for key, _ in engine.scan(start, end)), TAIL_KEYS)
        for key in reversed(tail):
            yield key, engine.get(key)
        end = tail[0] if len(tail) == TAIL_KEYS else start


def newest_rows(runs: Sequence[Iterable[Row]], *, reverse: bool) -> Iterator[Row]:
    """Merge sorted runs, reading one row ahead in each. Of the rows of one key, that of the first
    run wins, even if it is a deletion marker."""
    last = None
    for row in heapq.merge(*runs, key=itemgetter(0), reverse=reverse):
        if row[0] != last:
            last = row[0]
            yield row

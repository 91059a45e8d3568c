"""Walks: read a few rows from either end of a wide key range, as for a page of an ordered bucket.

A ``scan`` goes forward only. So an engine may also offer ``walk`` (``ports.Walks``), which is lazy
and goes in both directions. For an engine without that method, ``walk`` below makes do with scans.
``newest_rows`` is the lazy merge from which engines build their own walks.
"""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from operator import itemgetter
from typing import Final, cast

from dynamokv.ports import Row, StorageEngine, Walks

TAIL_KEYS: Final = 4096
"""A reverse walk that is built on forward scans keeps this many keys from the end of each scan. It
keeps no values, which may be large."""


def walk(engine: StorageEngine, start: bytes, end: bytes, *, reverse: bool) -> Iterator[Row]:
    """The rows with start <= key < end of any engine, in key order or in reverse."""
    if has_own(engine, "walk", "scan"):
        return cast("Walks", engine).walk(start, end, reverse=reverse)
    return _scan_in_reverse(engine, start, end) if reverse else engine.scan(start, end)


def has_own(engine: object, optional: str, required: str) -> bool:
    """Whether the engine's method ``optional``, such as ``walk``, may be used in place of
    ``required``, such as ``scan``.

    A subclass may override ``scan`` to change the rows, for example to decrypt them. The ``walk``
    that it inherits would return them encrypted. So ``optional`` counts only if it is defined in
    the same class as ``required``, or in a subclass of that class.
    """
    for kind in type(engine).__mro__:
        if optional in vars(kind) or required in vars(kind):
            return optional in vars(kind)
    return False


def _scan_in_reverse(engine: StorageEngine, start: bytes, end: bytes) -> Iterator[Row]:
    """Scan the range, and yield its last keys in reverse. Then repeat for the keys before those."""
    while start < end:
        tail = deque((key for key, _ in engine.scan(start, end)), TAIL_KEYS)
        for key in reversed(tail):
            yield key, engine.get(key)
        end = tail[0] if len(tail) == TAIL_KEYS else start


def newest_rows(runs: Sequence[Iterable[Row]], *, reverse: bool) -> Iterator[Row]:
    """Merge sorted runs, reading one row ahead in each. Of the rows of one key, the row of the
    earliest run wins, even if it is a deletion marker."""
    last = None
    for row in heapq.merge(*runs, key=itemgetter(0), reverse=reverse):
        if row[0] != last:
            last = row[0]
            yield row

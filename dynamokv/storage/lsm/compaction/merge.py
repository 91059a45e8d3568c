"""Merging iterator: combines sorted runs of rows into one, keeping the newest row of each key.

A heap would cost several Python steps a row. Instead, all runs are cut at the same key into slices
that fit into memory. A dict finds the newest row of each key, and ``sort`` orders keys that are
nearly sorted. That is a few calls in C for thousands of rows.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import deque
from collections.abc import Iterator, Sequence
from operator import itemgetter
from typing import Final

from dynamokv.limits import MiB
from dynamokv.ports import Row

SLICE_BYTES: Final = 4 * MiB
"""The memory for the rows that are read ahead, for all runs together. More memory does not make a
merge faster."""

ROW_MEMORY_BYTES: Final = 128
"""Memory of a row in Python, besides its key and value."""

_key_of = itemgetter(0)
_value_of = itemgetter(1)


def merge(
    runs: Sequence[Iterator[list[Row]]], slice_bytes: int = SLICE_BYTES
) -> Iterator[list[Row]]:
    """Rows of all runs in key order, only the newest for each key. Deletion markers are included.

    ``runs``: newest first. Each yields non-empty lists of rows in key order.
    """
    buffers = [_BufferedRun(run, slice_bytes // len(runs)) for run in runs]
    while True:
        for buffer in buffers:
            buffer.fill()
        ends = [buffer.last_key for buffer in buffers]
        last_keys = [key for key in ends if key is not None]
        if not last_keys:
            return
        # Every run has been read at least up to this key, so no run can still add a row before it.
        last = min(last_keys)
        yield _newest([buffer.take(last) for buffer in buffers])


def _newest(parts: Sequence[list[Row]]) -> list[Row]:
    """Merge lists of rows. For each key, the row from the earliest list wins."""
    filled = [part for part in parts if part]
    if len(filled) == 1:
        return filled[0]
    rows: dict[bytes, bytes | None] = {}
    for part in reversed(filled):
        rows.update(part)
    return in_order(rows)


def in_order(rows: dict[bytes, bytes | None]) -> list[Row]:
    """The rows of a dict, sorted by key."""
    # Sorting only the keys takes two thirds of the time of sorting (key, value) pairs.
    keys = sorted(rows)
    return list(zip(keys, map(rows.__getitem__, keys), strict=True))


class _BufferedRun:
    """One run, of which about ``quota_bytes`` are read ahead. A block is a list of rows."""

    def __init__(self, blocks: Iterator[list[Row]], quota_bytes: int) -> None:
        self._unread = blocks
        self._quota = quota_bytes
        self._blocks: deque[list[Row]] = deque()
        self._size_bytes = 0
        self._has_more = True

    @property
    def last_key(self) -> bytes | None:
        """The last buffered key; ``None`` at the end of the run."""
        return _key_of(self._blocks[-1][-1]) if self._blocks else None

    def fill(self) -> None:
        """Read up to the quota, and at least one block."""
        while self._has_more and (self._size_bytes < self._quota or not self._blocks):
            block = next(self._unread, None)
            if block is None:
                self._has_more = False
            else:
                self._blocks.append(block)
                self._size_bytes += memory_bytes(block)

    def take(self, last: bytes) -> list[Row]:
        """Remove and return the rows up to this key, inclusive."""
        blocks = self._blocks
        rows: list[Row] = []
        while blocks and _key_of(blocks[0][-1]) <= last:
            rows += blocks.popleft()
        if blocks and (end := bisect_right(blocks[0], last, key=_key_of)):
            rows += blocks[0][:end]
            del blocks[0][:end]
        self._size_bytes = self._size_bytes - memory_bytes(rows) if blocks else 0
        return rows


def memory_bytes(rows: Sequence[Row]) -> int:
    """About the memory of these rows. The keys are left out, because they are small."""
    return len(rows) * ROW_MEMORY_BYTES + sum(map(len, filter(None, map(_value_of, rows))))

"""Estimates by sampling how much of a store is *lasting* data: all but the evictable cache entries.

The ring gives a member a partition only if it has room for it. Cache entries make room by eviction,
so only lasting data counts against that room.

To count that data would mean reading every row, so a sample stands for the store. Only a change of
the store's size leads to another sample, so an idle store reads nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from dynamokv.ports import Row

SAMPLE_ROWS: Final = 256
"""A sample of this many rows gives the share of lasting data within a few per cent, in about a
millisecond."""

SIZE_SHARE: Final = 1 / 8
LIMIT_SHARE: Final = 1 / 64
"""A store is sampled again once it has changed by ``SIZE_SHARE`` of its size, or by ``LIMIT_SHARE``
of its size limit. One round of eviction frees more than ``LIMIT_SHARE``. So a full store is sampled
again while lasting data replaces its cache entries, although its size hardly grows."""


def has_changed(sampled_bytes: float, size_bytes: float, limit_bytes: float) -> bool:
    """Whether another sample is due. ``sampled_bytes`` was the store's size when the last sample
    was taken."""
    return abs(size_bytes - sampled_bytes) > min(size_bytes * SIZE_SHARE, limit_bytes * LIMIT_SHARE)


def lasting_share(
    rows: Iterable[Row], is_evictable: Callable[[Row], bool], row_bytes: int = 0
) -> float:
    """The share of these rows' bytes that cannot be evicted. ``row_bytes`` is the space that a row
    takes beside its key and value."""
    total_bytes = evictable_bytes = 0
    for key, value in rows:
        size_bytes = len(key) + len(value or b"") + row_bytes
        total_bytes += size_bytes
        if is_evictable((key, value)):
            evictable_bytes += size_bytes
    return 1 - evictable_bytes / (total_bytes or 1)

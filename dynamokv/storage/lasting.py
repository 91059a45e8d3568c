"""Sampling of the data that *lasts*: the part of a store that is no cache entry.

The ring gives a member a partition only if it has room for it, and cache entries make room by
eviction. Bounded engines use these functions for ``ports.HasRoom``.

Only a change of the store's size leads to another sample, so an idle store reads nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from dynamokv.ports import Row

SAMPLE_ROWS: Final = 256
"""Gives the share within a few per cent, in about a millisecond."""

SIZE_SHARE: Final = 1 / 8
LIMIT_SHARE: Final = 1 / 64
"""A store is sampled again once it has changed by one of these shares. The second is less than a
round of eviction, so a full cache notices when other data takes its place."""


def has_changed(sampled_bytes: float, size_bytes: float, limit_bytes: float) -> bool:
    """Whether a store of this size needs another sample than the one of ``sampled_bytes``."""
    return abs(size_bytes - sampled_bytes) > min(size_bytes * SIZE_SHARE, limit_bytes * LIMIT_SHARE)


def lasting_share(
    rows: Iterable[Row], is_evictable: Callable[[Row], bool], row_bytes: int = 0
) -> float:
    """The share of these rows' bytes that is in no cache entry. Each takes ``row_bytes`` beside its
    key and value."""
    sizes = [(len(row[0]) + len(row[1] or b"") + row_bytes, is_evictable(row)) for row in rows]
    evictable_bytes = sum(size for size, may_go in sizes if may_go)
    return 1 - evictable_bytes / (sum(size for size, _ in sizes) or 1)

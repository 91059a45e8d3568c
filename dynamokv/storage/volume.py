"""How much of a disk volume a store may fill before it evicts cache entries, if no setting says so.

A cache that grew without limit would fill the disk that it shares with its application. A fixed
size would waste a large disk, and still overflow a small one. So the size follows the free space.

The *capacity* is what other programs leave of the volume: its free space and the store's files. The
*bound* is the capacity without a part that is spared for the application. For example, if other
programs use 20 GB of a 60 GB volume, the capacity is 40 GB. A sixth of the volume, 10 GB, is
spared, so the bound is 30 GB. The store's *limit* is another size: the one at which it refuses new
data (see ``lsm/space.py``).

Rules:

- Nothing is evicted while the volume has room, even from a large store that an earlier version has
  filled.
- The bound refuses no write. If data that cannot be evicted comes near the bound, the bound rises,
  at most to the store's limit. Otherwise such data would leave no room for any cache entry.
- The bound also says whether the volume is *crowded*: other programs use most of it, or have taken
  room that the data was using. To detect the second case, the bound is compared with the largest
  size that the data has had. Otherwise another program's log that grows slowly would push the cache
  out step by step, unnoticed.
- The size of a volume is taken as the largest that it has had. On ZFS, a volume seems to shrink
  when other datasets fill the pool. This rule counts the missing space as used by other programs.
"""

from __future__ import annotations

from typing import Final

from dynamokv.ports import CacheBound

SPARED_SHARE: Final = 1 / 6
"""The share of the volume that is spared, but at most half of the capacity. Eviction begins at nine
tenths of the bound."""

UNEVICTABLE_SHARE_MAX: Final = 0.8
"""The bound rises so that data which cannot be evicted takes at most this share of it."""

CROWDED_SHARE: Final = 1 / 4
"""A volume is always crowded if the capacity is below this share of it."""

OWN_SHARE: Final = 9 / 10
"""A volume is never crowded if the capacity is above this share of it."""

YIELDED_SHARE_MAX: Final = 1 / 10
"""If the capacity lies between ``CROWDED_SHARE`` and ``OWN_SHARE`` of the volume, the volume is
crowded once the bound is this share below the largest size that the data has had."""

DIP_SHARE_MAX: Final = 1 / 4
DIP_SECONDS: Final = 1.5
"""A fall of the capacity by up to ``DIP_SHARE_MAX`` counts only after ``DIP_SECONDS``. A larger
fall counts at once."""


class Capacity:
    """Smooths the readings of a capacity. An SSTable that is deleted but still open counts neither
    as free space nor as a file. So the capacity dips for a moment, and without smoothing the cache
    would seem full."""

    def __init__(self) -> None:
        self._recent: list[tuple[float, int]] = []  # times and readings, the highest first

    def smoothed(self, reading: int, now: float) -> int:
        """The highest recent reading, unless this one is far below it."""
        self._recent = [
            (at, earlier)
            for at, earlier in self._recent
            if now - at < DIP_SECONDS and earlier * (1 - DIP_SHARE_MAX) <= reading < earlier
        ]
        self._recent.append((now, reading))
        _, highest = self._recent[0]
        return highest


def default_bound(total_bytes: float, capacity_bytes: float, unevictable_bytes: float) -> float:
    """The bound of a store whose size no setting gives. The result is not yet capped at the store's
    limit."""
    spared_bytes = min(total_bytes * SPARED_SHARE, capacity_bytes / 2)
    return max(capacity_bytes - spared_bytes, unevictable_bytes / UNEVICTABLE_SHARE_MAX)


class Crowding:
    """Follows the measurements of one store, and says whether its volume is crowded."""

    def __init__(self) -> None:
        self._peak_bytes: float | None = None

    def judge(self, data_bytes: float, bound_bytes: float, capacity_share: float) -> CacheBound:
        """Note a measurement, and return the bound together with the verdict on crowding.

        ``capacity_share``: the capacity as a share of the volume. The caller passes 1 if a setting
        limits the store to less than the capacity, so that the volume does not count as crowded.
        """
        # Data this far below the bound is not being pushed out, so its earlier peak is forgotten.
        if self._peak_bytes is None or data_bytes < bound_bytes / 2:
            self._peak_bytes = data_bytes
        # The store's own growth beyond the bound says nothing about other programs.
        self._peak_bytes = max(self._peak_bytes, min(data_bytes, bound_bytes))
        has_shrunk = bound_bytes < self._peak_bytes * (1 - YIELDED_SHARE_MAX)
        crowded_below = OWN_SHARE if has_shrunk else CROWDED_SHARE
        return CacheBound(bound_bytes, is_crowded=capacity_share < crowded_below)

"""How much of a disk volume a store may fill before it evicts cache entries, if no setting says so.

A cache that grew without limit would fill the disk that it shares with its application. A fixed
size would waste a large disk, and still overflow a small one. So the size follows the free space.

The *capacity* is what other programs leave of the volume: its free space and the store's files. The
*bound* is the capacity without a part that is spared for the application. For example, on a volume
of 60 GB of which others use 20, the capacity is 40, a sixth of 60 is spared, and the bound is 30.
The store's *limit* is another size: the one at which it refuses new data (see ``lsm/space.py``).

Rules:

- Nothing is evicted from a volume that has room, also after an upgrade.
- The bound refuses no write. It rises above data that cannot be evicted, up to the store's limit.
  Otherwise such data would leave no room for any cache entry.
- The bound also says whether the volume is *crowded*: other programs use most of it, or have taken
  room that the data was using. To detect the second case, the bound is compared with the largest
  size that the data has had. Otherwise another program's log that grows slowly would push the cache
  out step by step, unnoticed.
- A volume counts with the largest size that it has had. On ZFS, other datasets that fill the pool
  make it shrink, and would otherwise not count as other programs.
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
"""If the capacity lies between ``CROWDED_SHARE`` and ``OWN_SHARE``, a volume is crowded once the
bound has fallen this far below the peak of the data."""

DIP_SHARE_MAX: Final = 1 / 4
DIP_SECONDS: Final = 1.5
"""A fall of the capacity by up to ``DIP_SHARE_MAX`` counts only after ``DIP_SECONDS``. A larger
fall counts at once."""


class Capacity:
    """Smooths the readings of a capacity. A table that is deleted but still open counts neither as
    free space nor as a file, and such a dip would make a cache full for a moment."""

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
    """The bound on the data of a store that has no setting for it, apart from the store's limit."""
    spared_bytes = min(total_bytes * SPARED_SHARE, capacity_bytes / 2)
    return max(capacity_bytes - spared_bytes, unevictable_bytes / UNEVICTABLE_SHARE_MAX)


class Crowding:
    """Follows the measurements of one store, and says whether its volume is crowded."""

    def __init__(self) -> None:
        self._peak_bytes: float | None = None

    def judge(self, data_bytes: float, bound_bytes: float, capacity_share: float) -> CacheBound:
        """Note a measurement, and return the bound with whether the volume is crowded.

        ``capacity_share``: the capacity as a share of the volume; 1 if a setting allows less.
        """
        # Data this far below the bound is not being pushed out, so its earlier peak is forgotten.
        if self._peak_bytes is None or data_bytes < bound_bytes / 2:
            self._peak_bytes = data_bytes
        # The store's own growth beyond the bound says nothing about other programs.
        self._peak_bytes = max(self._peak_bytes, min(data_bytes, bound_bytes))
        has_shrunk = bound_bytes < self._peak_bytes * (1 - YIELDED_SHARE_MAX)
        crowded_below = OWN_SHARE if has_shrunk else CROWDED_SHARE
        return CacheBound(bound_bytes, is_crowded=capacity_share < crowded_below)

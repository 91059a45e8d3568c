"""Size limits for the store of a simulated member, so that tests can fill it and see it evict.

A real engine measures how full it is, and tells the protocol code through ``ports.Bounded``. These
classes do that for a store that is only a dict of rows. ``SimulatedBound`` stands for the setting
``memory_bytes_max``, and ``SimulatedVolume`` for a small disk that other programs share.
"""

from __future__ import annotations

from collections.abc import Callable

from dynamokv.ports import Bound, CacheBound
from dynamokv.protocol.extensions.eviction.candidates import is_evictable
from dynamokv.storage.lasting import has_changed, lasting_share
from dynamokv.storage.lsm.space import DISK
from dynamokv.storage.memory import ROW_BYTES, MemoryEngine
from dynamokv.storage.volume import Crowding


class SimulatedBound:
    """``ports.Bounded`` for a store that is a dict of rows. The store itself refuses no write, so a
    test can see by how much a member exceeds its bound."""

    def __init__(self, disk: MemoryEngine, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        self.bound = Bound.of("memory", "memory_bytes_max", limit_bytes)
        self._disk = disk
        # At the last sample: the size of the store, and the share of it that cannot be evicted.
        self._sampled_bytes = 0.0
        self._lasting_share = 1.0
        self._on_full: Callable[[Bound | None], None] = lambda _: None

    @property
    def used_share(self) -> float:
        return (self._disk.size_bytes + len(self._disk.rows) * ROW_BYTES) / self.limit_bytes

    @property
    def lasting_bytes(self) -> float:
        """An estimate of the bytes that cannot be evicted. Rows are sampled again once the size of
        the store has changed enough."""
        used_bytes = self.used_share * self.limit_bytes
        if has_changed(self._sampled_bytes, used_bytes, self.limit_bytes):
            self._sampled_bytes = used_bytes
            self._lasting_share = lasting_share(self._disk.sample(), is_evictable, ROW_BYTES)
        return used_bytes * self._lasting_share

    def measure(self) -> None:
        """Tell the listener whether the store is full. Call it after each commit, too."""
        self._on_full(self.bound if self.used_share >= 1 else None)

    def watch_bound(self, listener: Callable[[Bound | None], None]) -> None:
        self._on_full = listener
        self.measure()


class SimulatedVolume(SimulatedBound):
    """``ports.SharesVolume`` for a small disk. Its size is twice the initial ``limit_bytes``, of
    which other programs take ``other_bytes()``."""

    def __init__(
        self, disk: MemoryEngine, limit_bytes: int, other_bytes: Callable[[], int]
    ) -> None:
        super().__init__(disk, limit_bytes)
        self.bound = DISK
        self.cache_bound = CacheBound(limit_bytes)
        self._total_bytes = 2 * limit_bytes
        self._other_bytes = other_bytes
        self._crowding = Crowding()

    @property
    def data_bytes(self) -> float:
        return self.used_share * self.limit_bytes

    def measure(self) -> None:
        """Set the limit to half of the space that the other programs leave, and measure the
        store."""
        capacity = self._total_bytes - self._other_bytes()
        self.limit_bytes = max(capacity // 2, 1)
        share = capacity / self._total_bytes
        # ``cache_bound`` has the size near which data is evicted, and says whether other programs
        # have made that size small.
        self.cache_bound = self._crowding.judge(self.data_bytes, self.limit_bytes, share)
        super().measure()

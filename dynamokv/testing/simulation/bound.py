"""A bound on a simulated member's store, by the measure of ``memory_bytes_max``."""

from __future__ import annotations

from collections.abc import Callable

from dynamokv.ports import Bound, CacheBound
from dynamokv.protocol.extensions.eviction.candidates import is_evictable
from dynamokv.storage.lasting import has_changed, lasting_share
from dynamokv.storage.lsm.space import DISK
from dynamokv.storage.memory import ROW_BYTES, MemoryEngine
from dynamokv.storage.volume import Crowding


class SimulatedBound:
    """``ports.Bounded`` for a disk of rows. The disk itself refuses nothing, so a checker sees by
    how much a member exceeds its bound."""

    def __init__(self, disk: MemoryEngine, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        self.bound = Bound.of("memory", "memory_bytes_max", limit_bytes)
        self._disk = disk
        self._sampled_bytes, self._lasting_share = 0.0, 1.0  # as of the last sample
        self._on_full: Callable[[Bound | None], None] = lambda _: None

    @property
    def used_share(self) -> float:
        return (self._disk.size_bytes + len(self._disk.rows) * ROW_BYTES) / self.limit_bytes

    @property
    def lasting_bytes(self) -> float:
        """As for ``ports.HasRoom``."""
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
    """``ports.SharesVolume`` for a small disk of twice the limit, of which other programs take
    ``other_bytes()``."""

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
        capacity = self._total_bytes - self._other_bytes()
        self.limit_bytes = max(capacity // 2, 1)
        share = capacity / self._total_bytes
        self.cache_bound = self._crowding.judge(self.data_bytes, self.limit_bytes, share)
        super().measure()

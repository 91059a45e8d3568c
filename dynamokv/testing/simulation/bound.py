"""A bound on a simulated member's store, by the measure of ``memory_bytes_max``."""

from __future__ import annotations

from collections.abc import Callable

from dynamokv.ports import Bound
from dynamokv.storage.memory import ROW_BYTES, MemoryEngine


class SimulatedBound:
    """``ports.Bounded`` for a disk of rows. The disk itself refuses nothing, so a checker sees by
    how much a member exceeds its bound."""

    def __init__(self, disk: MemoryEngine, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        self.bound = Bound.of("memory", "memory_bytes_max", limit_bytes)
        self._disk = disk
        self._on_full: Callable[[Bound | None], None] = lambda _: None

    @property
    def used_share(self) -> float:
        return (self._disk.size_bytes + len(self._disk.rows) * ROW_BYTES) / self.limit_bytes

    def measure(self) -> None:
        """Tell the listener whether the store is full. Call it after each commit, too."""
        self._on_full(self.bound if self.used_share >= 1 else None)

    def watch_bound(self, listener: Callable[[Bound | None], None]) -> None:
        self._on_full = listener
        self.measure()

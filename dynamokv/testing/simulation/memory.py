"""A disk that is a dict, for simulations that need a store's rows to survive but no files.

Rules:

- A power cut loses batches that were applied without a sync, unless a later batch was synced. A
  kill loses nothing.
- A refused batch changes nothing.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain

from dynamokv.errors import DiskFull
from dynamokv.ports import Row
from dynamokv.storage.memory import MemoryEngine
from dynamokv.testing.disk_loss import Kill, Loss, PowerCut


class MemoryDisk(MemoryEngine):
    """A ``ports.StorageEngine`` that is its own disk.

    Attributes:
        failing: the error text with which every batch is refused; empty while the disk works.
    """

    def __init__(self, rows: dict[bytes, bytes] | None = None) -> None:
        super().__init__(dict(rows or {}))
        self.failing = ""
        self._durable = dict(self.rows)
        self._unsynced: list[list[Row]] = []

    def apply(self, batch: Sequence[Row], *, sync: bool) -> None:
        """Apply all rows, or raise an error.

        Raises:
            DiskFull: ``failing`` is set.
        """
        if self.failing:
            raise DiskFull(self.failing)
        super().apply(batch, sync=sync)
        self._unsynced.append(list(batch))
        if sync:
            self.flush()

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Rows with start <= key < end in key order. This looks at every row, because simulations
        also change ``rows`` directly, which bypasses the engine's sorted keys. A member uses
        this method in place of the inherited ``walk`` too (see ``ports.Walks``)."""
        return iter(sorted([(key, row) for key, row in self.rows.items() if start <= key < end]))

    def flush(self) -> None:
        """Make all applied rows durable."""
        if self.failing:
            raise DiskFull(self.failing)
        apply_to_dict(self._durable, chain(*self._unsynced))
        self._unsynced = []

    def survivor(self, loss: Loss) -> MemoryDisk:
        """The disk that the next process finds after this loss. The third kind of loss,
        ``Scatter``, is a power cut after sectors were written in any order. This disk has no
        sectors, so it takes the worst case: all unsynced rows are lost."""
        if isinstance(loss, Kill):
            left = MemoryDisk(self.rows)
            left._durable = dict(self._durable)
            left._unsynced = list(self._unsynced)
            return left
        # ``contents`` is the share of the unsynced changes that were written, in order, before the
        # cut.
        share = loss.contents if isinstance(loss, PowerCut) else 0.0
        rows = dict(self._durable)
        apply_to_dict(rows, chain(*self._unsynced[: int(len(self._unsynced) * share)]))
        return MemoryDisk(rows)


def apply_to_dict(rows: dict[bytes, bytes], batch: Iterable[Row]) -> None:
    """Do to a dict what ``apply`` does to a store."""
    for key, value in batch:
        if value is None:
            rows.pop(key, None)
        else:
            rows[key] = value

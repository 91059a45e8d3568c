"""The room of an engine that knows no bound of its own: what its volume has left.

It limits only the moves to this member (``ring/room.py``). Puts go on until the engine refuses.

Rules:
    - The headroom is that of the default engine. A compaction may rewrite all of a small store, and
      RocksDB takes no further write once it has met a full disk.
    - The engine is asked for its size only when the free space has changed, because ``stats`` may
      count every row.
"""

from __future__ import annotations

from contextlib import suppress
from math import inf
from pathlib import Path
from typing import Final, cast

from dynamokv.ports import StorageEngine
from dynamokv.storage.lsm import space

CHANGE_SHARE: Final = 1 / 64
"""Of the store's size. A smaller change of the free space counts as the store's own."""


class VolumeRoom:
    """Implements ``ports.HasRoom``."""

    bound = space.DISK

    def __init__(self, engine: StorageEngine, directory: Path) -> None:
        self.limit_bytes = inf
        self.lasting_bytes = 0.0
        self._engine = engine
        self._directory = directory
        self._size_bytes, self._free_bytes = 0.0, -inf  # when the engine was last asked

    def measure(self) -> None:
        """Read the volume, which may block."""
        total, free = space.volume_of(self._directory)
        if not total:
            return
        if abs(free - self._free_bytes) > self._size_bytes * CHANGE_SHARE:
            self._free_bytes = free
            with suppress(Exception):  # a foreign engine may raise anything; ``metrics`` shows it
                self._size_bytes = float(cast("float", self._engine.stats()["storage_bytes"]))
        capacity = self._size_bytes + self._free_bytes
        self.lasting_bytes = capacity - free
        self.limit_bytes = capacity - min(space.HEADROOM_BYTES, capacity / 2)

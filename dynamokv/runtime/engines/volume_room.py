"""Estimates how much data a member can store, if its engine has no size limit of its own. The
estimate is the size of the store plus the free space on its volume.

The ring uses the estimate to decide whether a partition may move to this member. It does not limit
puts, which go on until the engine refuses them.

Rules:
    - Some space, the *headroom*, stays free on the volume, as with the default engine. It is needed
      because a compaction may rewrite all of a small store, and RocksDB takes no further write once
      it has met a full disk.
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
"""The engine is asked again when the free space has changed by this share of the store's size.
For a smaller change, the store is assumed to have grown or shrunk by that amount."""


class VolumeRoom:
    """The room of one store, as of the last ``measure``.

    Attributes:
        bound: what limits it, for error texts.
        limit_bytes: the room for data, without the headroom that stays free.
        lasting_bytes: about the size of the data.
    """

    bound = space.DISK

    def __init__(self, engine: StorageEngine, directory: Path) -> None:
        self.limit_bytes = inf
        self.lasting_bytes = 0.0
        self._engine = engine
        self._directory = directory
        # The size of the store, and the free space, when the engine was last asked.
        self._size_bytes = 0.0
        self._free_bytes = -inf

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

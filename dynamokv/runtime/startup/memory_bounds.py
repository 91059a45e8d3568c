"""The bounds of a member's store, fitted to the memory limit of its container.

Rules:
    - Data in memory gets half of the limit, unless a setting below the limit bounds it. The rest is
      for the application, Python and the requests in flight. Without a bound the kernel would kill
      the process, and the member would never evict.
    - The default sizes of the row cache and of the memtables shrink in a small container.
"""

from __future__ import annotations

from typing import Final

from dynamokv.config import NodeConfig
from dynamokv.config.engines import MEMORY
from dynamokv.limits import MiB
from dynamokv.ports import Bound
from dynamokv.runtime.system import container
from dynamokv.storage.lsm.space import volume_bytes_at

DATA_SHARE: Final = 1 / 2
CACHE_SHARE: Final = 1 / 8
MEMTABLE_SHARE: Final = 1 / 16
"""Shares of the container's limit. A store holds up to three memtables."""

BOUND_BYTES_MIN: Final = 8 * MiB
"""The least that the settings allow for files."""


def store_bound(config: NodeConfig) -> int | None:
    """The bound on the data in memory, or on the files; None if there is none."""
    setting, limit = config.memory_bytes_max or config.data_bytes_max, container.memory_limit()
    if limit is None or (setting is not None and setting < limit):
        return setting
    bound, directory = max(int(limit * DATA_SHARE), BOUND_BYTES_MIN), config.data_dir
    if directory is None or config.engine == MEMORY:
        return bound
    is_needed = container.is_in_memory(directory) and not 0 < volume_bytes_at(directory) <= bound
    return bound if is_needed else setting


def container_bound(config: NodeConfig, what: str) -> Bound | None:
    """How errors describe a bound that comes from the container's limit. None for that of a
    setting, which the engine names itself."""
    bound = store_bound(config)
    if bound == (config.memory_bytes_max or config.data_bytes_max):
        return None
    size = f"{bound:,} bytes, the share of the container's memory limit for data in memory"
    return Bound(what, size, "delete keys, raise that limit, or add members")


def buffer_sizes(config: NodeConfig) -> tuple[int, int]:
    """``memtable_bytes`` and ``cache_bytes``."""
    memtable_bytes, cache_bytes = config.memtable_bytes, config.cache_bytes
    if (limit := container.memory_limit()) is not None:
        default = NodeConfig()
        if memtable_bytes == default.memtable_bytes:
            memtable_bytes = min(memtable_bytes, int(limit * MEMTABLE_SHARE))
        if cache_bytes == default.cache_bytes:
            cache_bytes = min(cache_bytes, int(limit * CACHE_SHARE))
    return memtable_bytes, cache_bytes

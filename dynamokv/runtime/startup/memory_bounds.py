"""A member's memory budget: its data and its buffers, fitted to the limit of its container.

The default sizes are made for a gigabyte of memory, and the kernel kills a process that exceeds its
container's limit. So a start asks ``store_bound`` how large the store may grow, and
``memory_budget`` for the sizes of the buffers.

Rules:
    - Data in memory gets half of the limit, unless a setting below the limit bounds it. The rest is
      for the application, Python and the requests in flight. Without a bound the kernel would kill
      the process, and the member would never evict.
    - If the data leaves less than ``AMPLE_BYTES`` of the limit, all buffers and queues shrink in
      proportion. The store's helper processes then need less memory too, because each holds a
      memtable or the blocks of a stream, and those shrink.
    - The number of reading threads shrinks too, because glibc's ``malloc`` keeps the freed memory
      of each thread in a separate arena. A member whose files are in memory has no reading threads,
      because its reads never wait for a disk.
    - A size that the user has set stays, even if it equals the default.
"""

from __future__ import annotations

from math import inf
from typing import Final

from dynamokv import limits
from dynamokv.config import NodeConfig, is_default
from dynamokv.config.engines import MEMORY
from dynamokv.limits import MiB
from dynamokv.ports import Bound
from dynamokv.runtime.cold_reads.read_pool import THREADS_MAX
from dynamokv.runtime.system import container
from dynamokv.storage.lsm.space import volume_bytes_at
from dynamokv.util.classes import NamedTuple

DATA_SHARE: Final = 1 / 2
"""The share of the container's limit for data in memory."""

AMPLE_BYTES: Final = 1024 * MiB
"""Memory for which the defaults are made. Memtables and caches take under a quarter of it."""

SCALE_MIN: Final = 1 / 32
"""The smallest factor by which buffers shrink. Smaller buffers would save little, compared with the
memory of Python itself."""

QUEUE_SCALE_MIN: Final = 1 / 8
"""The smallest factor by which queues shrink. With it, the queue of calls still has room for the
largest cache entry."""

REQUEST_BYTES_MIN: Final = limits.BATCH_BYTES_MAX + limits.CALLS_AT_ONCE_BYTES
"""With fewer bytes in flight, one large batch would make a member refuse other calls."""

BOUND_BYTES_MIN: Final = 8 * MiB
"""The lowest bound on a store's size. The settings allow no lower bound for files either."""


class MemoryBudget(NamedTuple):
    """The sizes in effect. ``core`` has those that are fields of the protocol's ``Settings``."""

    memtable_bytes: int
    cache_bytes: int
    read_table_bytes: int
    read_threads: int
    core: dict[str, float]


def store_bound(config: NodeConfig) -> int | None:
    """The bound on the data in memory, or on the files; None if there is none."""
    setting = config.memory_bytes_max or config.data_bytes_max
    limit = container.memory_limit()
    if limit is None or (setting is not None and setting < limit):
        return setting
    bound = max(int(limit * DATA_SHARE), BOUND_BYTES_MIN)
    directory = config.data_dir
    if directory is None or config.engine == MEMORY:
        return bound
    # Files on a tmpfs take memory, so they need the bound too, unless their volume is known to be
    # no larger. A size of 0 means unknown.
    is_needed = container.is_in_memory(directory) and not 0 < volume_bytes_at(directory) <= bound
    return bound if is_needed else setting


def container_bound(config: NodeConfig, what: str) -> Bound | None:
    """How errors describe a bound that comes from the container's limit. None if the bound comes
    from a setting, because the engine describes such a bound itself. ``what`` is the word for what
    is bounded: "memory" or "data directory"."""
    bound = store_bound(config)
    if bound == (config.memory_bytes_max or config.data_bytes_max):
        return None
    size = f"{bound:,} bytes, the share of the container's memory limit for data in memory"
    return Bound(what, size, "delete keys, or raise that limit")


def memory_budget(config: NodeConfig) -> MemoryBudget:
    """The sizes of this member's buffers."""
    scale = 1.0
    data_bytes = 0.0
    if (limit := container.memory_limit()) is not None:
        data_bytes = _data_bytes(config)
        scale = min(max((limit - data_bytes) / AMPLE_BYTES, SCALE_MIN), 1.0)

    def fitted(size_bytes: int, least_bytes: int = 0) -> int:
        return max(int(size_bytes * scale), least_bytes) if is_default(size_bytes) else size_bytes

    in_flight_bytes = fitted(config.in_flight_bytes_max, REQUEST_BYTES_MIN)
    # A member may send a peer only so many unanswered bytes, its *credit*. If a setting allows more
    # bytes in flight, the credit has to grow too, but never beyond its unscaled size.
    credit_bytes = max(int(limits.CREDIT_BYTES * scale), in_flight_bytes // 2, REQUEST_BYTES_MIN)
    return MemoryBudget(
        memtable_bytes=fitted(config.memtable_bytes),
        cache_bytes=fitted(config.cache_bytes),
        read_table_bytes=fitted(config.read_table_bytes),
        read_threads=0 if data_bytes else int(THREADS_MAX * scale),
        core={
            "in_flight_bytes_max": in_flight_bytes,
            "credit_bytes": min(credit_bytes, limits.CREDIT_BYTES),
            "stream_block_bytes": int(limits.STREAM_BLOCK_BYTES * scale),
            "queue_scale": max(scale, QUEUE_SCALE_MIN),
        },
    )


def _data_bytes(config: NodeConfig) -> float:
    """The most memory that the data of a member in a container takes."""
    bound = store_bound(config) or inf
    directory = config.data_dir
    if directory is None or config.engine == MEMORY:
        return bound
    return min(bound, volume_bytes_at(directory) or inf) if container.is_in_memory(directory) else 0

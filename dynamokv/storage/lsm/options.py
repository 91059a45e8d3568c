"""Tuning options of the LSM engine. They affect speed and disk space, never results."""

from __future__ import annotations

from dataclasses import dataclass, replace
from enum import Enum
from typing import Final

from dynamokv.errors import ConfigError
from dynamokv.limits import KiB, MiB

BLOCK_BYTES_MAX: Final = 32 * KiB
"""The largest allowed ``block_bytes``. With this bound, only a block with a very large row needs
offsets of more than two bytes."""


class Compaction(Enum):
    """The strategy by which the LSM engine merges its SSTables: leveled or size-tiered."""

    LEVELED = "leveled"
    """Each level is several times larger than the one above it. Reads check few tables, and little
    space is wasted."""
    SIZE_TIERED = "size_tiered"
    """Tables of similar size are merged. It writes half as much, but needs more space and slows
    reads down."""


class Compression(Enum):
    """How SSTable blocks are compressed. The option can be changed for an existing store."""

    ZSTD = "zstd"
    """zstd, for blocks where it saves an eighth or more. Others are stored uncompressed."""
    NONE = "none"


@dataclass(frozen=True, slots=True, kw_only=True)
class LSMOptions:
    """Tuning options for ``LSMEngine``. Sizes are in bytes.

    The engine's memory use is bounded by three memtables plus the cache.

    Raises:
        ConfigError: an option has an invalid value. The message names the option.
    """

    memtable_bytes: int = 32 * MiB
    """Size at which a memtable is flushed, with Python's overhead. Up to three memtables exist. A
    larger one writes less, a smaller one restarts faster."""

    cache_bytes: int = 64 * MiB
    """The memory for the row cache, the block cache, and the tables' indexes and Bloom filters.
    Indexes and filters take up to half of it. If they need more, they are read in parts."""

    open_tables_max: int = 0
    """Number of tables that keep a file descriptor; 0: a quarter of the process's limit, up to
    4,096."""

    block_bytes: int = 4 * KiB
    """Block size: the unit of reading and of checksums. Larger blocks compress better, smaller ones
    read less for a single row."""

    compression: Compression = Compression.ZSTD
    """Compression of compacted tables. A flush does not compress: its table is soon compacted, and
    writers may be waiting for it."""

    bloom_bits: int = 12
    """Bloom filter bits per key. 12 bits give about 1% false positives; 0 disables it."""

    compaction: Compaction = Compaction.LEVELED
    """The compaction style: leveled favours reads, size-tiered favours writes."""

    table_bytes: int = 32 * MiB
    """Size at which a compaction begins the next table."""

    level_bytes: int = 256 * MiB
    """Size limit of level 1. That of each further level is ``level_ratio`` times larger. Within
    these limits, levels are sized in proportion to the data."""

    level_ratio: int = 10
    """Growth from level to level. A larger ratio means fewer levels to read, a smaller one less
    writing."""

    merge_tables: int = 4
    """Number of tables in level 0 (or of similar size) that triggers a compaction."""

    slow_tables: int = 32
    """Number of level 0 tables at which writes start to be throttled."""

    stop_tables: int = 64
    """Number of level 0 tables at which writes stall and wait for a compaction."""

    merge_bytes_per_second: int = 128 * MiB
    """Limit for reads and writes of compactions together; 0: no limit. It is lifted while level 0
    has at least twice ``merge_tables`` tables."""

    scrub_seconds: float = 0.0
    """Interval at which every table is verified; 0: never. This is in addition to the member's own
    periodic check of its rows."""

    def __post_init__(self) -> None:
        for name, value, kind in (
            ("compaction", self.compaction, Compaction),
            ("compression", self.compression, Compression),
        ):
            if not isinstance(value, kind):
                raise ConfigError(
                    f"{name} must be a member of the enum {kind.__name__}, such as "
                    f"{next(iter(kind))}, not {value!r}"
                )
        _check("block_bytes", self.block_bytes, 64, BLOCK_BYTES_MAX)
        _check("memtable_bytes", self.memtable_bytes, 1, 1 << 40)
        _check("cache_bytes", self.cache_bytes, 0, 1 << 40)
        _check("open_tables_max", self.open_tables_max, 0, 1 << 30)
        _check("bloom_bits", self.bloom_bits, lowest=0, highest=64)
        _check("table_bytes", self.table_bytes, 1, 1 << 31)
        _check("level_bytes", self.level_bytes, 1, 1 << 50)
        _check("level_ratio", self.level_ratio, lowest=2, highest=100)
        _check("merge_tables", self.merge_tables, lowest=2, highest=100)
        _check("slow_tables", self.slow_tables, self.merge_tables, 1000)
        _check("stop_tables", self.stop_tables, self.slow_tables + 1, 1000)
        _check("merge_bytes_per_second", self.merge_bytes_per_second, 0, 1 << 50)
        if not self.scrub_seconds >= 0:
            raise ConfigError(f"scrub_seconds must be 0 or more, not {self.scrub_seconds}")


class LazyOptions(LSMOptions):
    """The options of a store with little space. They are *lazy* in that they put compactions off.
    Tables of large rows stay in level 0, in the order of their age, and a *purge* rewrites single
    tables without their deleted rows.

    This suits a store that is used as a cache, which evicts mostly old rows. The deleted rows then
    gather in the oldest tables, and a purge frees those tables almost without writing. Compactions
    would spread the deleted rows over all tables.
    """

    __slots__ = ()


def scaled(options: LSMOptions, space_bytes: int) -> LSMOptions:
    """These options, with logs, tables and levels in proportion to a space of this many bytes."""
    # A store with ``LazyOptions`` keeps its tables in level 0, so writes must tolerate many.
    is_lazy = isinstance(options, LazyOptions)
    memtable_bytes = space_bytes // (32 if is_lazy else 128)
    return replace(
        options,
        memtable_bytes=min(options.memtable_bytes, max(memtable_bytes, 64 * KiB)),
        table_bytes=min(options.table_bytes, max(space_bytes // 64, 32 * KiB)),
        level_bytes=min(options.level_bytes, max(space_bytes // 16, 256 * KiB)),
        merge_tables=2,
        slow_tables=56 if is_lazy else 3,
        stop_tables=64 if is_lazy else 4,
    )


def _check(name: str, value: int, lowest: int, highest: int) -> None:
    if not lowest <= value <= highest:
        raise ConfigError(f"{name} must be between {lowest} and {highest}, not {value}")

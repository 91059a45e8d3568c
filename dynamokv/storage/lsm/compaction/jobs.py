"""Background jobs as plain data: flush, compaction (``Merge``), purge, scrub, salvage, streams.

As plain data, a job can be sent to a worker process, which answers with an ``Outcome``.

A *stream* moves a partition between members in *blocks* of rows: ``Export`` reads a block, and
``Ingest`` writes received blocks as an SSTable. A *sequence* is the number of a batch of writes.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from dynamokv.storage.lsm.options import Compression, LazyOptions, LSMOptions
from dynamokv.storage.lsm.tree import LostRange, TableMeta
from dynamokv.wire.messages.blocks import Block, BlockSummary

Runs = tuple[tuple[TableMeta, ...], ...]
"""Sorted runs, newest first. The tables of a run are ordered and do not overlap."""


@dataclass(frozen=True, slots=True)
class Format:
    """The format of new SSTables."""

    block_bytes: int
    compression: Compression
    bloom_bits: int


@dataclass(frozen=True, slots=True)
class LogPart:
    """A write-ahead log, up to the end of its last record."""

    number: int
    size_bytes: int
    first_sequence: int
    end_sequence: int
    """One past the sequence of the last record."""


@dataclass(frozen=True, slots=True)
class Flush:
    """Write a memtable as one SSTable. A worker process cannot see the memtable, so the job reads
    the rows from the memtable's write-ahead logs."""

    logs: tuple[LogPart, ...]
    """Oldest first."""


@dataclass(frozen=True, slots=True)
class Merge:
    """Compaction: merge sorted runs into new SSTables for one level."""

    runs: Runs
    level: int
    """The level of the new tables."""
    keep_deletions: bool
    """Whether deletion markers must be kept, because an older table may hold rows that they
    hide."""
    table_bytes: int
    """Size at which the next table begins; 0: no limit."""
    cuts: tuple[bytes, ...] = ()
    """Keys, in order, at which the next table begins whatever the size."""


@dataclass(frozen=True, slots=True)
class Scrub:
    """Read and verify an SSTable. Writes nothing."""

    table: TableMeta


@dataclass(frozen=True, slots=True)
class Salvage:
    """Write the readable rows of a damaged SSTable to a new one."""

    table: TableMeta


@dataclass(frozen=True, slots=True)
class Export:
    """Encode the first rows with start <= key < end as a block of a stream. Writes nothing."""

    runs: Runs
    keys: tuple[bytes, ...]
    values: tuple[bytes, ...]
    """``keys`` and ``values`` are the live rows of the memtables, which a worker process cannot
    read itself. They are newer than all runs."""
    deleted: tuple[bytes, ...]
    """The keys that the memtables have deleted."""
    start: bytes
    end: bytes
    size_bytes: int
    """The size at which the block ends."""


@dataclass(frozen=True, slots=True)
class Ingest:
    """Check blocks of streams, which are in key order, and write their rows as one SSTable."""

    blocks: tuple[Block, ...]
    tree_seed: int
    """The seed of the Merkle tree that the job computes for each block."""
    actor: bytes
    """The receiver's id in vector clocks. A block's summary says whether a record names it."""


@dataclass(frozen=True, slots=True)
class Purge:
    """Rewrite one SSTable without its overwritten and deleted rows. A compaction would need room
    for all tables that it reads; a purge needs room for one."""

    table: TableMeta
    level: int
    newer: Runs
    """The newer tables that overlap ``table``. A row is obsolete if one of them holds its key."""
    older: Runs
    """The older tables that overlap ``table``. A deletion marker stays only if one of them holds
    its key."""


Job = Flush | Merge | Scrub | Salvage | Export | Ingest | Purge

INGESTED: Final = 0
"""The sequence of an ingested table. Its rows come from no batch of writes, so it gets a number
that no batch has: batches count from 1."""


def format_for(job: Job, options: LSMOptions) -> Format:
    """The format of a job's output. Flushed tables are not compressed if they are compacted soon,
    because writers may be waiting for the flush."""
    # A store with little space has ``LazyOptions``. Its flushed tables may stay for a long time.
    is_short_lived = isinstance(job, Flush) and not isinstance(options, LazyOptions)
    compression = Compression.NONE if is_short_lived else options.compression
    return Format(options.block_bytes, compression, options.bloom_bits)


def follows_move(job: Job) -> bool:
    """Whether a move of partitions has caused this job: it purges a dropped range, or compacts a
    table that was received by a stream."""
    if isinstance(job, Merge):
        return any(table.last_sequence == INGESTED for run in job.runs for table in run)
    return isinstance(job, Purge) and bool(job.table.dropped)


def job_bytes(job: Job) -> int:
    """Size of the job's inputs."""
    match job:
        case Flush(logs):
            return sum(log.size_bytes for log in logs)
        case Ingest(blocks):
            return sum(len(block.data) for block in blocks)
        case Merge(runs) | Export(runs):
            return sum(table.size_bytes for run in runs for table in run)
        case Scrub(table) | Salvage(table) | Purge(table):
            return table.size_bytes


@dataclass(frozen=True, slots=True)
class CompactionTask:
    """A job with its output format and its limits."""

    job: Job
    tag: str
    """Part of the names of temporary files, so that they differ for each attempt of a job."""
    format: Format
    bytes_per_second: int
    """Limit for reads and writes together; 0: no limit."""


@dataclass(frozen=True, slots=True)
class Built:
    """Outcome: the new SSTables in key order, synced, under temporary names
    (``file_names.build_name(tag, i)``) and with ``number`` 0. Empty if no rows were left."""

    tables: tuple[TableMeta, ...]
    read_bytes: int
    written_bytes: int
    lost: tuple[LostRange, ...] = ()
    """Key ranges that a salvage could not read."""
    blocks: tuple[Block, ...] = ()
    """The block of an export."""
    summaries: tuple[BlockSummary, ...] = ()
    """The summary of each block of an ``Ingest`` job."""


@dataclass(frozen=True, slots=True)
class Damaged:
    """Outcome: an input file is damaged. The job has removed its own files."""

    file: str
    """Name of the damaged file, without its directory."""
    number: int
    reason: str


@dataclass(frozen=True, slots=True)
class JobFailed:
    """Outcome: the job failed and may be retried. It has removed its own files."""

    reason: str
    full: bool
    """The disk is full."""
    sync: bool = False
    """A sync failed: it is unknown what is on this disk, and the store must stop."""


Outcome = Built | Damaged | JobFailed

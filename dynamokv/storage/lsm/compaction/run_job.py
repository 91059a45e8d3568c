"""Runs one background job of an LSM store, in this process or in a worker process.

A ``Flush`` writes a memtable's logs as an SSTable, and a ``Merge`` is a compaction. A ``Purge``
rewrites one table without its overwritten and deleted rows. A ``Scrub`` verifies a table, and a
``Salvage`` copies the readable rows of a damaged one. ``Export`` and ``Ingest`` read and write the
blocks of rows in which a partition is streamed to another member.

Invariants:

- A job changes no existing file. It leaves finished, synced and verified tables under temporary
  names, or nothing. So a crash or an error at any moment costs only the work.
- Memory is bounded by a slice of the rows, whatever the size of the tables. A flush is bounded by
  its memtable. A large value is read only when it is written, so an overwritten or deleted one is
  never read.
- A job that meets damage reports the damaged file and writes nothing. Only the caller can decide
  whether a partial table is acceptable. ``Salvage`` alone is asked for a partial table.

The output of a flush or compaction is a series of new SSTables, split by size. A *run* is a list of
tables in key order that do not overlap. A *sequence* of a table or log is the number of a batch of
writes.
"""

from __future__ import annotations

import os
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, closing
from dataclasses import replace
from itertools import chain, islice
from operator import itemgetter
from pathlib import Path
from typing import Final

from dynamokv.errors import CorruptionError
from dynamokv.limits import KiB, MiB
from dynamokv.ports import FileSystem, Row
from dynamokv.storage.files import FULL
from dynamokv.storage.lsm.cache import Cache
from dynamokv.storage.lsm.compaction import block_jobs
from dynamokv.storage.lsm.compaction.jobs import (
    INGESTED,
    Built,
    CompactionTask,
    Damaged,
    Export,
    Flush,
    Format,
    Ingest,
    JobFailed,
    LogPart,
    Merge,
    Outcome,
    Purge,
    Salvage,
    Scrub,
)
from dynamokv.storage.lsm.compaction.merge import SLICE_BYTES, merge
from dynamokv.storage.lsm.compaction.metered_files import UNLIMITED, MeteredFiles, Stopped, Throttle
from dynamokv.storage.lsm.compaction.output_tables import OutputTables
from dynamokv.storage.lsm.faults import damage_of
from dynamokv.storage.lsm.file_names import FileType, file_name
from dynamokv.storage.lsm.framing import SALT_BYTES
from dynamokv.storage.lsm.garbage import is_garbage
from dynamokv.storage.lsm.open_files import OpenFiles
from dynamokv.storage.lsm.sstable.table import LargeValues, Table, TableDamaged, loaded
from dynamokv.storage.lsm.tree import LostRange, TableMeta
from dynamokv.storage.lsm.wal.replay import replay
from dynamokv.util.resources import table_descriptors
from dynamokv.wire.messages.blocks import Block, BlockSummary

REASONS_MAX: Final = 3
"""An error message names at most this many damaged sections of one table."""

LARGE_ROWS: Final = 8
"""A block of a flushed or ingested table should hold at least this many rows. If the rows are too
large for that, the block size is raised, at most to twice its usual value. With rows of 1 KiB, that
makes a flush a fifth faster, and a read a microsecond slower."""

ROWS_AT_ONCE: Final = 4096
"""Rows of a memtable that are handed to the table builder at once."""

SLICE_BYTES_MIN: Final = 64 * KiB
"""A compaction reads at least this much ahead, however small its tables are."""

COPY_BYTES: Final = 256 * KiB
"""The bytes of large values that are handed to the table builder at once."""

PURGE_CACHE_BYTES: Final = 2 * MiB
"""The size of each of a purge's two caches: one for the blocks in which it looks keys up, and one
for parts of indexes. Keys come in order, so room for one block of each sorted run is enough to read
no block twice."""

SAMPLED_ROWS: Final = 100
"""The average row size of a memtable is estimated from this many rows."""


_key_of = itemgetter(0)


def random_salt() -> bytes:
    """A random salt for a new file."""
    return os.urandom(SALT_BYTES)


def run(
    task: CompactionTask,
    files: FileSystem,
    directory: Path,
    salt: Callable[[], bytes] = random_salt,
    throttle: Throttle = UNLIMITED,
) -> Outcome:
    """Run a job. File errors and damage become an ``Outcome``, not an exception."""
    job_run = _JobRun(task, files, directory, salt, throttle)
    return job_run.outcome(job_run.run)


def write_memtable(
    task: CompactionTask,
    files: FileSystem,
    directory: Path,
    rows: dict[bytes, bytes | None],
    first_sequence: int,
    end_sequence: int,
    salt: Callable[[], bytes] = random_salt,
) -> Outcome:
    """Flush a memtable from memory. The table equals the one that ``Flush`` makes of its logs."""
    job_run = _JobRun(task, files, directory, salt, UNLIMITED)
    return job_run.outcome(lambda: job_run.write(rows, first_sequence, end_sequence - 1))


class _LogDamaged(CorruptionError):
    def __init__(self, number: int, reason: str) -> None:
        super().__init__(reason)
        self.number = number


class _SequentialCache(Cache[int]):
    """Admits every entry even when it is full: the block that was just read is needed next."""

    offer = Cache.put


class _JobRun:
    """One execution of a task, and what it has produced so far."""

    def __init__(
        self,
        task: CompactionTask,
        files: FileSystem,
        directory: Path,
        salt: Callable[[], bytes],
        throttle: Throttle,
    ) -> None:
        self._task = task
        self._files = MeteredFiles(files, throttle)
        self._open_files = OpenFiles(self._files, table_descriptors())
        cache_bytes = PURGE_CACHE_BYTES if isinstance(task.job, Purge) else 0
        self._parts = _SequentialCache(cache_bytes)  # of partitioned indexes and filters
        self._block_cache = _SequentialCache(cache_bytes)
        self._directory = directory
        self._salt = salt
        self._output: OutputTables | None = None
        self._has_deferred = False  # some rows may have a reference in place of a large value
        self._lost: list[LostRange] = []
        self._blocks: list[Block] = []
        self._summaries: list[BlockSummary] = []

    def outcome(self, do: Callable[[], None]) -> Outcome:
        """Call ``do``, finish the new tables, and turn file errors into an ``Outcome``."""
        files = self._files
        try:
            do()
            tables = self._output.finish() if self._output is not None else ()
            return Built(
                tables,
                files.read_bytes,
                files.written_bytes,
                lost=tuple(self._lost),
                blocks=tuple(self._blocks),
                summaries=tuple(self._summaries),
            )
        except TableDamaged as error:
            failure: Outcome = Damaged(error.file, error.number, error.reason)
        except _LogDamaged as error:
            failure = Damaged(file_name(FileType.WAL, error.number), error.number, str(error))
        except OSError as error:
            failure = JobFailed(str(error), full=error.errno in FULL, sync=files.sync_failed)
        except (CorruptionError, Stopped) as error:
            # The possible causes: an input has a newer format version, a streamed block is damaged,
            # a new table differs when it is read back, or the store is closing.
            failure = JobFailed(str(error), full=False)
        except BaseException:
            self._abandon()
            raise
        self._abandon()
        return failure

    def run(self) -> None:
        match self._task.job:
            case Flush(logs):
                self._flush(logs)
            case Merge() as job:
                self._merge(job)
            case Purge() as job:
                self._purge(job)
            case Scrub(table):
                self._scrub(table)
            case Salvage(table):
                self._salvage(table)
            case Export() as job:
                self._blocks.append(block_jobs.export(job, self._open))
            case Ingest() as job:
                self._ingest(job)

    def write(
        self, rows: dict[bytes, bytes | None], first_sequence: int, last_sequence: int
    ) -> None:
        """Write the rows of a memtable, which come from the batches with these sequences."""
        if rows:
            keys = sorted(rows)
            self._task = replace(
                self._task, format=_with_blocks_for(rows.items(), self._task.format)
            )
            output = self._begin(inputs=(), sequences=(first_sequence, last_sequence))
            # In slices: a list of pairs for all rows would add a fifth to the memory of a flush.
            for start in range(0, len(keys), ROWS_AT_ONCE):
                part = keys[start : start + ROWS_AT_ONCE]
                output.add(list(zip(part, map(rows.__getitem__, part), strict=True)))

    def _flush(self, logs: Sequence[LogPart]) -> None:
        rows: dict[bytes, bytes | None] = {}
        expected = logs[0].first_sequence
        for log in logs:
            assert log.first_sequence == expected, "the logs of a memtable follow each other"
            self._replay(log, rows)
            expected = log.end_sequence
        self.write(rows, logs[0].first_sequence, expected - 1)

    def _replay(self, log: LogPart, rows: dict[bytes, bytes | None]) -> None:
        """Add every batch of a log to ``rows``, or raise."""
        path = self._directory / file_name(FileType.WAL, log.number)
        try:
            with closing(self._files.open_read(path)) as file:
                if file.size() < log.size_bytes:
                    raise CorruptionError(
                        f"the write-ahead log has {file.size()} bytes instead of {log.size_bytes}"
                    )
                end = replay(file, log.size_bytes, log.first_sequence, rows)
            if end != log.end_sequence:
                raise CorruptionError(f"the write-ahead log ends before batch {end}")
        except CorruptionError as error:
            raise _LogDamaged(log.number, str(error)) from error
        except OSError as error:
            raise _LogDamaged(log.number, damage_of(error)) from error

    def _merge(self, job: Merge) -> None:
        tables = list(chain(*job.runs))
        oldest = min(table.first_sequence for table in tables)
        newest = max(table.last_sequence for table in tables)
        output = self._begin(tables, (oldest, newest), job.table_bytes)
        # A slice is no larger than a table. Otherwise a few large rows could make a table many
        # times too large, and its later compactions too.
        slice_bytes = min(SLICE_BYTES, max(job.table_bytes or SLICE_BYTES, SLICE_BYTES_MIN))
        # The keys at which a new table begins, whatever the size of the current one.
        cuts = deque(job.cuts)
        with ExitStack() as opened:
            for merged in merge([self._rows(run, opened) for run in job.runs], slice_bytes):
                rows = merged if job.keep_deletions else _without_deletions(merged)
                while cuts and rows and cuts[0] <= _key_of(rows[-1]):
                    at = bisect_left(rows, cuts.popleft(), key=_key_of)
                    self._copy(rows[:at], output)
                    output.cut()
                    rows = rows[at:]
                self._copy(rows, output)

    def _purge(self, job: Purge) -> None:
        others: dict[int, Table] = {}  # the overlapping tables that are open, by their numbers

        def opened(meta: TableMeta) -> Table:
            if meta.number not in others:
                # Keys come in order, and a table of level 0 may overlap thousands of others.
                # So close the tables that end before this one begins.
                for number, table in list(others.items()):
                    if table.meta.last_key < meta.first_key:
                        others.pop(number).close()
                other = others[meta.number] = self._open(meta)
                # Each row of the purged table is looked up here. So this table's index stays in
                # memory, unless it is partitioned.
                other.pin(index=not other.parts.layout(), filter=True)
            return others[meta.number]

        output = self._begin([job.table], (job.table.first_sequence, job.table.last_sequence))
        try:
            with ExitStack() as source:
                for rows in self._rows([job.table], source):
                    live = [
                        row for row in rows if not is_garbage(row, job.newer, job.older, opened)
                    ]
                    self._copy(live, output)
        finally:
            for other in others.values():
                other.close()

    def _rows(self, run: Iterable[TableMeta], opened: ExitStack) -> Iterator[list[Row]]:
        """The rows of a sorted run, for ``_copy``. Large values are not read yet, so their tables
        stay open in ``opened``."""
        for meta in run:
            table = opened.enter_context(closing(self._open(meta)))
            # ``heads`` are the separate copies of the first bytes of a table's large values.
            has_large_values = table.heads is not None
            self._has_deferred |= has_large_values
            yield from table.rows(b"", None, LargeValues.DEFERRED)
            if not has_large_values:
                table.close()

    def _copy(self, rows: list[Row], new: OutputTables) -> None:
        """Write rows that ``_rows`` has yielded. Their large values are read now, a few at a time,
        to bound the memory."""
        if not self._has_deferred:
            new.add(rows)
            return
        part = list[Row]()
        size_bytes = 0
        for row in loaded(rows):
            part.append(row)
            size_bytes += len(row[1] or b"")
            if size_bytes >= COPY_BYTES:
                new.add(part)
                part = []
                size_bytes = 0
        new.add(part)

    def _ingest(self, job: Ingest) -> None:
        for block in job.blocks:
            try:
                rows, summary = block_jobs.check(job, block)
            except ValueError as error:
                raise CorruptionError(str(error)) from error
            if rows and self._output is None:
                self._task = replace(self._task, format=_with_blocks_for(rows, self._task.format))
                # These rows come from no batch of writes: ``INGESTED`` is a number that none has.
                self._begin(inputs=(), sequences=(INGESTED, INGESTED))
            if self._output is not None:
                self._output.add(rows)
            self._summaries.append(summary)

    def _scrub(self, meta: TableMeta) -> None:
        with closing(self._open(meta, damaged_ok=True)) as table:
            bad = table.verify()
        if bad:
            reasons = [piece.reason for piece in bad[:REASONS_MAX]]
            if len(bad) > REASONS_MAX:
                reasons.append(f"and {len(bad) - REASONS_MAX} more")
            raise TableDamaged(
                meta.number,
                file_name(FileType.TABLE, meta.number),
                (bad[0].start, bad[-1].end),
                "; ".join(reasons),
            )

    def _salvage(self, meta: TableMeta) -> None:
        output = self._begin([meta], (meta.first_sequence, meta.last_sequence))
        try:
            with closing(self._open(meta, damaged_ok=True)) as table:
                for rows_or_loss in table.salvage_rows():
                    if isinstance(rows_or_loss, LostRange):
                        self._add_lost(meta, rows_or_loss)
                    else:
                        output.add(rows_or_loss)
        except TableDamaged as error:
            # The file cannot even be opened, so all its keys are lost.
            self._add_lost(meta, LostRange(error.file, error.start, error.end, error.reason))

    def _add_lost(self, meta: TableMeta, lost: LostRange) -> None:
        """Record a lost range, joined with an adjacent one. A range in ``meta.dropped`` is no
        loss: the store has given those rows up, although the file still holds them."""
        if any(start <= lost.start and lost.end <= end for start, end in meta.dropped):
            return
        last = self._lost[-1] if self._lost else None
        if last is not None and last.end >= lost.start:
            lost = LostRange(last.file, last.start, max(last.end, lost.end), last.reason)
            self._lost.pop()
        self._lost.append(lost)

    def _open(self, meta: TableMeta, *, damaged_ok: bool = False) -> Table:
        path = self._directory / file_name(FileType.TABLE, meta.number)
        files = self._open_files
        blocks = self._block_cache
        table = Table(files, path, meta, blocks=blocks, parts=self._parts, damaged_ok=damaged_ok)
        # Keep neither its index nor its Bloom filter in memory.
        table.pin(index=False, filter=False)
        return table

    def _begin(
        self, inputs: Sequence[TableMeta], sequences: tuple[int, int], table_bytes: int = 0
    ) -> OutputTables:
        self._output = OutputTables(
            self._files, self._directory, self._task, self._salt, inputs, sequences, table_bytes
        )
        return self._output

    def _abandon(self) -> None:
        if self._output is not None:
            self._output.abandon()


def _without_deletions(rows: list[Row]) -> list[Row]:
    return [row for row in rows if row[1] is not None]


def _with_blocks_for(rows: Iterable[Row], format: Format) -> Format:
    """The format, with larger blocks if these rows are large (``LARGE_ROWS``)."""
    sample = list(islice(rows, SAMPLED_ROWS))
    row_bytes = sum(len(key) + len(value or b"") for key, value in sample) // len(sample)
    size = min(max(format.block_bytes, LARGE_ROWS * row_bytes), 2 * format.block_bytes)
    return replace(format, block_bytes=size)

"""Streams: bulk transfer of key ranges between stores, for partitions that move to another member.

To move a partition by ordinary writes would pass each row through the receiver's event loop, its
log and a flush. Instead, the sender reads the range in *blocks* of rows (``export``). The receiver
writes them directly as an SSTable (``build``), and *ingests* that table: adds it to level 0
(``install``).

Invariants:

- An ingested table neither hides a row nor is hidden by one. The table's key ranges must hold no
  live row when it is installed, and the deletion markers in these ranges are removed first. The
  markers of a memtable are in its log too, where a restart would find them. So a memtable with such
  markers is flushed first.
- An ingested table has the sequence number 0, so it is the oldest table of level 0, and every later
  write is newer.
- The log is synced before the table is installed, so a power cut cannot keep the table and lose
  writes that preceded it.
- A table is installed by one manifest edit. After a crash, all its rows are there or none.

A *sequence number* says from which batch of writes a row is. The *manifest* is the durable list of
the store's SSTables.

Threads: ``install`` belongs to the writing thread. ``export`` and ``build`` block on a worker
process, and any thread may call them.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from dynamokv.errors import CorruptionError, StorageError
from dynamokv.storage.lsm.compaction.jobs import (
    Built,
    CompactionTask,
    Damaged,
    Export,
    Ingest,
    Job,
    JobFailed,
    Outcome,
    format_for,
)
from dynamokv.storage.lsm.compaction.picker import pick
from dynamokv.storage.lsm.record_writer import RecordWriter, storage_error
from dynamokv.storage.lsm.sstable.table import LargeValues
from dynamokv.storage.lsm.store import TableStore
from dynamokv.storage.lsm.tree import Range
from dynamokv.storage.lsm.view import View
from dynamokv.storage.lsm.write_stall import WriteStall
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages.blocks import Block

EXPORT_TRIES: Final = 3
"""An export is tried again if it fails, because a compaction may delete a table after the export
has chosen it, and before the export opens it."""


class Prepared(NamedTuple):
    """A finished table that is not installed yet. Its temporary file name contains ``tag``."""

    tag: str
    built: Built


class Streams:
    """The streams of one store. All methods raise ``StorageError`` if the disk fails.

    Args:
        salt: returns random bytes, which make the names of a job's temporary files unique.
        perform: runs a job, and uses a worker process if the job is large.
        scan: returns the live rows of a range; it may return only the first bytes of large values.
        damaged: gets the number of a damaged table, and the reason.
        installed: called when a table has become part of the store.
    """

    def __init__(
        self,
        store: TableStore,
        log: RecordWriter,
        write_stall: WriteStall,
        *,
        salt: Callable[[], bytes],
        perform: Callable[[CompactionTask], Outcome],
        scan: Callable[[bytes, bytes], Iterator[tuple[bytes, bytes]]],
        damaged: Callable[[int, str], None],
        installed: Callable[[], None],
    ) -> None:
        self._store = store
        self._log = log
        self._write_stall = write_stall
        self._salt = salt
        self._perform = perform
        self._scan = scan
        self._installed = installed
        self._damaged = damaged
        self._working = threading.Lock()
        self._closed = False

    def export(self, start: bytes, end: bytes, size_bytes: int) -> Block:
        """The first rows with start <= key < end, until they fill ``size_bytes``."""
        for _ in range(EXPORT_TRIES):
            view = self._store.view
            view.check_lost(start, end)  # raises if the range is quarantined
            _, outcome = self._run(_export_of(view, start, end, size_bytes))
            if isinstance(outcome, Built) and outcome.blocks:
                return outcome.blocks[0]
            if isinstance(outcome, Damaged) and outcome.number in self._store.view.tables:
                self._damaged(outcome.number, outcome.reason)
                raise CorruptionError(f"{outcome.file}: {outcome.reason}")
        raise _failure("read a block of a stream", outcome)

    def build(self, job: Ingest) -> Prepared:
        """Check blocks, and write their table. ``install`` or ``discard`` has to follow."""
        tag, outcome = self._run(job)
        if not isinstance(outcome, Built):
            raise _failure("build the SSTable of a stream", outcome)
        return Prepared(tag, outcome)

    def install(self, prepared: Prepared, ranges: Sequence[Range]) -> bool:
        """Make a table visible, durably. All its keys lie in these ranges. Returns False if a flush
        or a compaction has to come first; then the call may be repeated.

        Raises:
            StorageError: a range has rows, or is quarantined; or the disk failed.
        """
        store = self._store
        self._log.sync()
        if any(next(self._scan(*keys), None) for keys in ranges):
            raise StorageError("the key range of a stream has rows already")
        # The ranges have no live rows, but may have deletion markers and the old rows that these
        # hide. The markers would also hide the new table's rows, so they must go: flush them out of
        # the active memtable, and then ``drop`` the ranges from the tables.
        if any(store.view.active.scan(*keys) for keys in ranges):
            self._write_stall.flush_early()
        view = store.view
        # Each ingested table adds to level 0, and too many tables there slow down ordinary writes.
        # So at half of that number, let a compaction that is due run first.
        if view.level0_tables >= store.options.slow_tables // 2 and pick(view.tree, store.options):
            return False
        if any(view.memory_runs(*keys) for keys in ranges):
            return False  # a memtable still has deletion markers there, and awaits its flush
        if marked := [keys for keys in ranges if _has_markers(view, *keys)]:
            store.drop(marked)
        store.install_ingested(prepared.tag, prepared.built.tables)
        self._installed()
        self._write_stall.wake()  # runs the compactions that the new table makes due
        return True

    def discard(self, prepared: Prepared) -> None:
        """Delete a table that was not installed."""
        self._store.folder.discard(prepared.tag, len(prepared.built.tables))

    def last_key(self, start: bytes, end: bytes) -> bytes | None:
        """The last key with start <= key < end; ``None`` if there is none. To read few rows, the
        scan begins at the highest block boundary that any table has in the range. If it finds no
        row, it begins again at a lower boundary."""
        boundaries = {start}
        for run in self._store.view.runs(start, end):
            for table in run:
                last_key = table.meta.last_key
                if last_key < end:
                    boundary = last_key
                else:
                    # A block's range begins with the last key of the block before, and a zero byte.
                    block_start, _ = table.block_keys(end)
                    boundary = block_start[:-1]
                boundaries.add(max(start, boundary))
        for boundary in sorted(boundaries, reverse=True):
            for key, _ in deque(self._scan(boundary, end), maxlen=1):  # the last row, if any
                return key
        return None

    def close(self) -> None:
        """Wait for the job that runs, and start no other."""
        with self._working:
            self._closed = True

    def _run(self, job: Job) -> tuple[str, Outcome]:
        task = CompactionTask(
            job, self._salt().hex(), format_for(job, self._store.options), bytes_per_second=0
        )
        with self._working:
            if self._closed:
                return task.tag, JobFailed("the store was closed", full=False)
            outcome = self._perform(task)
        if isinstance(outcome, JobFailed) and outcome.sync:
            self._log.stop(f"fsync failed for the SSTable of a stream: {outcome.reason}")
        return task.tag, outcome


def _export_of(view: View, start: bytes, end: bytes, size_bytes: int) -> Export:
    """Build the job that exports one block. A worker process cannot read the memtables, so the job
    carries their rows. If these rows alone would fill the block, the job's key range is
    shortened."""
    rows: list[tuple[bytes, bytes | None]] = []
    left_bytes = size_bytes
    for key, value in view.memory_rows(start, end):
        if rows and left_bytes <= 0:
            end = key
            break
        rows.append((key, value))
        left_bytes -= len(key) + len(value or b"")
    live = {key: value for key, value in rows if value is not None}
    return Export(
        runs=tuple(tuple(table.meta for table in run) for run in view.runs(start, end)),
        keys=tuple(live),
        values=tuple(live.values()),
        deleted=tuple(key for key, value in rows if value is None),
        start=start,
        end=end,
        size_bytes=size_bytes,
    )


def _has_markers(view: View, start: bytes, end: bytes) -> bool:
    """Whether a table has a deletion marker or a hidden row in this range. The caller knows that
    the range has no live row."""
    try:
        tables = (table for run in view.runs(start, end) for table in run)
        return any(any(table.rows(start, end, LargeValues.HEADS)) for table in tables)
    except OSError as error:
        raise storage_error("cannot read an SSTable", error) from error


def _failure(what: str, outcome: Outcome) -> StorageError:
    return StorageError(f"cannot {what}: {getattr(outcome, 'reason', '')}")

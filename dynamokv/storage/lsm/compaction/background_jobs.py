"""Scheduler of an LSM store's background jobs: decides which job is due, and installs its result.

=========== ========================================================================
flush       writes a full memtable as an SSTable
compaction  merges SSTables (a ``Merge``), or moves one to the next level unchanged
purge       rewrites one SSTable without its overwritten and deleted rows
salvage     replaces a damaged SSTable by its readable rows
scrub       verifies an SSTable
upgrade     rewrites an SSTable whose large index is slow because it is not partitioned
=========== ========================================================================

There are two kinds of job, each with a thread of its own (``job_threads``). Flushes are the kind
``"flush"``. All other jobs count as ``"merge"``. A job is chosen from the store's *view*, a
snapshot of its memtables and SSTables. The job writes its tables under temporary names that contain
the ``tag`` of its task, and ends as ``Built``, as ``JobFailed``, or as ``Damaged`` if an input
cannot be read.

Rules:

- Flushes run oldest first, one at a time, and so do compactions. A flush never waits for a
  compaction, because writers may be waiting for the flush.
- A failed job is retried, with backoff. Only a failed sync or a failed write to the manifest
  stops the store: after either, the state of the disk is unknown.
- A compaction that has filled the disk is not retried until there is a chance that it fits, because
  writes fail during each such attempt. The first attempt is made even if the inputs exceed the free
  space, because the output may be far smaller than the inputs.
- When partitions move between members, their rows arrive as SSTables, or are dropped. The jobs that
  follow from this are throttled to the member's background rate. But the rate is raised so that
  each of them ends within seconds, because the next job may be one that writers wait for.
- If a write-ahead log cannot be read back, the flush uses the memtable itself. So a damaged log
  loses nothing while its memtable is in memory.

A flush and a compaction may run at the same time. Large ones run in child processes, so their
threads mostly wait for a socket. No lock is held during a job, so a slow job never blocks a writer.
"""

from __future__ import annotations

import errno
import os
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from math import inf
from typing import Final

from dynamokv.errors import DiskFull, DynamoKVError, StorageError
from dynamokv.storage.lsm import garbage
from dynamokv.storage.lsm.compaction.jobs import (
    Built,
    CompactionTask,
    Damaged,
    Flush,
    Job,
    JobFailed,
    Merge,
    Outcome,
    Purge,
    Salvage,
    Scrub,
    follows_move,
    format_for,
    job_bytes,
)
from dynamokv.storage.lsm.compaction.picker import pick
from dynamokv.storage.lsm.compaction.run_job import write_memtable
from dynamokv.storage.lsm.file_names import FileType, file_name
from dynamokv.storage.lsm.memtable import Memtable
from dynamokv.storage.lsm.options import LazyOptions
from dynamokv.storage.lsm.store import TableStore
from dynamokv.storage.lsm.tree import LevelTree, LostRange, TableMeta, TreeEdit
from dynamokv.storage.lsm.view import View
from dynamokv.util.classes import NamedTuple
from dynamokv.util.logs import get_logger

RETRY_SECONDS: Final = (0.1, 0.3, 1.0, 3.0)
"""Pause after the first failure in a row, the second one, and so on."""

SPACE_CHECK_SECONDS: Final = 1.0
"""Interval at which a compaction that waits for disk space is considered again."""

MOVE_JOB_SECONDS: Final = 10.0
"""If the background rate is too low for a throttled job to end within this time, the job's rate is
raised accordingly."""

PASSES: Final = 3
"""A job's I/O is this many times its input: it reads its rows, writes them, and reads them back."""

COUNTERS: Final = (
    "flushes",
    "flush_bytes",
    "merges",
    "merge_read_bytes",
    "merge_bytes",
    "moves",
    "salvages",
    "scrubs",
    "scrub_bytes",
    "job_failures",
)

LOST_LOGGED_MAX: Final = 10
"""At most this many lost key ranges of one SSTable are logged one by one."""

_logger = get_logger("dynamokv.storage")


class _PurgePass:
    """One pass over all tables, which purges those that have at least this ``share`` of garbage.

    Attributes:
        is_done: no table is left to purge. A pass with a share of 0 is done from the start.
        clean: the numbers of the tables that have less garbage than ``share``.
        tries: how often each table's purge was begun, by its number.
    """

    def __init__(self, share: float) -> None:
        self.share = share
        self.is_done = not share
        self.clean: set[int] = set()
        self.tries = Counter[int]()


class _Shortage(NamedTuple):
    """A compaction for which the disk was too full: the size of its inputs, the free space when it
    began, and its outcome."""

    input_bytes: int
    free_bytes: float
    failure: JobFailed

    def rules_out(self, merge: Merge, free_bytes: float) -> bool:
        """Whether another compaction is expected to fail too. That is the case if its
        inputs exceed the free space, and its ratio of free space to inputs is at most twice that of
        the failed compaction."""
        input_bytes = job_bytes(merge)
        is_as_tight = free_bytes * self.input_bytes <= 2 * self.free_bytes * input_bytes
        return free_bytes < input_bytes and is_as_tight


class BackgroundJobs:
    """The background jobs of one store. Each call of ``flush_step`` or ``merge_step`` runs one job.
    ``JobThreads`` makes these calls. In a store without threads, the writer makes them.

    Args:
        salt: returns random bytes, for checksums and for the names of temporary files.
        perform_flush, perform_merge: run a task of that kind, here or in a child process.
        stop: makes the store refuse all further writes, for the given reason.

    Attributes:
        closing: the engine sets this when it begins to close. Failures from then on are a result
            of the closing, and are not counted.
        trouble: the last failure of ``"flush"`` and of ``"merge"``; absent after a success.
        free_bytes: returns the disk space that a job can take now; ``Space`` sets it.
        is_cramped: returns whether writers may be waiting for space; ``Space`` sets it.
        background_rate: returns the member's limit on background work, in bytes per second. The
            member sets it.
        quota_refusals: jobs that a disk quota has made fail.
        retry_at: the time of ``clock`` before which a failed flush or merge is not retried.
    """

    def __init__(
        self,
        store: TableStore,
        *,
        clock: Callable[[], float],
        salt: Callable[[], bytes],
        perform_flush: Callable[[CompactionTask], Outcome],
        perform_merge: Callable[[CompactionTask], Outcome],
        stop: Callable[[str], object],
    ) -> None:
        self._store = store
        self._clock = clock
        self._salt = salt
        self._perform_flush = perform_flush
        self._perform_merge = perform_merge
        self._stop = stop
        # Readers report damage as well. No lock: each access is one atomic dict operation.
        self._damaged: dict[int, str] = {}  # the reasons, by table number
        self._upgrades_tried: set[int] = set()
        self._verified: dict[int, float] = {}  # the times of the last scrubs, by table number
        self._failures = {"flush": 0, "merge": 0}
        self.retry_at = {"flush": 0.0, "merge": 0.0}
        self.trouble: dict[str, JobFailed] = {}
        self._purge = _PurgePass(share=0.0)
        self._shortage: _Shortage | None = None
        self.free_bytes: Callable[[], float] = lambda: inf
        self.is_cramped: Callable[[], bool] = lambda: False
        self.background_rate: Callable[[], float] = lambda: inf
        self.closing = False
        self.quota_refusals = 0
        self.counters = dict.fromkeys(COUNTERS, 0)

    # Flushes.

    def flush_step(self) -> bool:
        """Flush the oldest immutable memtable. False if there is none, or if the flush failed."""
        frozen = self._store.view.frozen
        if not frozen or self._store.failure is not None:
            return False
        memtable = frozen[-1]  # the immutable memtables are listed newest first
        task = self._task(Flush(tuple(memtable.logs)))
        outcome = self._perform_flush(task)
        if isinstance(outcome, Damaged):
            _logger.warning("%s: %s", outcome.file, outcome.reason)
            outcome = self._flush_from_memory(memtable, task)
        if not isinstance(outcome, Built):
            self._failed("flush", outcome)
            return False
        try:
            self._store.install_flush(memtable, task.tag, outcome.tables)
        except DynamoKVError as error:
            self._failed("flush", JobFailed(str(error), full=isinstance(error, DiskFull)))
            return False
        self._succeeded("flush")
        self.counters["flushes"] += 1
        self.counters["flush_bytes"] += outcome.written_bytes
        return True

    def _flush_from_memory(self, memtable: Memtable, task: CompactionTask) -> Outcome:
        store = self._store
        return write_memtable(
            task,
            store.files,
            store.directory,
            memtable.rows,
            memtable.logs[0].first_sequence,
            memtable.logs[-1].end_sequence,
            self._salt,
        )

    # Compactions, salvage, scrubbing.

    def report_damage(self, number: int, reason: str) -> bool:
        """Queue a damaged SSTable for salvage: a table of its readable rows will replace it. False
        if the damage is already known."""
        if number in self._damaged:
            return False
        self._damaged[number] = reason
        _logger.error("%s: %s", self._store.folder.path(FileType.TABLE, number), reason)
        return True

    def merge_step(self) -> bool:
        """Run one compaction, salvage or scrub. False if none is due, or if it failed."""
        if self._store.failure is not None:
            return False
        try:
            self._store.tidy_manifest()
            # Another thread first freezes a memtable, and then begins a purge pass, which must wait
            # for the flush of that memtable. So read the pass before the view: a view that is read
            # later cannot be from before the freezing.
            purge = self._purge
            was_purging = not purge.is_done
            # ``begin_merge`` returns the view. Ranges dropped from now on apply to the output too.
            job = self._next_merge(self._store.begin_merge(), purge)
            if job is None:
                return was_purging and purge.is_done  # True wakes a writer that awaits the pass
            if isinstance(job, TreeEdit):
                self._store.install_move(job)
                self.counters["moves"] += 1
                return True
            return self._run_merge_job(job)
        except DynamoKVError as error:
            self._failed("merge", JobFailed(str(error), full=isinstance(error, DiskFull)))
            return False

    def _next_merge(self, view: View, purge: _PurgePass) -> Job | TreeEdit | None:
        """The most urgent job of the kind ``"merge"``; None if none is due. A ``TreeEdit`` only
        moves tables to the next level, and needs no job."""
        tree = view.tree
        for number in self._damaged.copy():
            meta = next((meta for meta in tree.tables() if meta.number == number), None)
            if meta is not None:
                return Salvage(meta)
            self._damaged.pop(number, None)
        if self._purges_first(view) and (job := self._next_purge(view, purge)):
            return job
        return (
            self._next_compaction(tree)
            or self._next_purge(view, purge)
            or self._next_scrub(tree)
            or self._next_upgrade(view)
        )

    def _purges_first(self, view: View) -> bool:
        """Whether a due purge runs before a due compaction. Normally it does, because the
        compaction then has more space and copies no garbage. But the compaction goes first while
        level 0 has so many tables that writers are slowed. After failures, the two take turns."""
        options = self._store.options
        if isinstance(options, LazyOptions):  # a store with little space relies on purges
            return True
        if failures := self._failures["merge"]:
            return failures % 2 == 0
        return view.level0_tables < options.slow_tables

    def _next_compaction(self, tree: LevelTree) -> Merge | TreeEdit | None:
        free_bytes = self.free_bytes()
        shortage = self._shortage
        job = pick(tree, self._store.options, frozenset(self._damaged), free_bytes)
        if shortage and isinstance(job, Merge) and shortage.rules_out(job, free_bytes):
            self.trouble["merge"] = shortage.failure  # so no writer waits for this compaction
            self.retry_at["merge"] = self._clock() + SPACE_CHECK_SECONDS
            return None
        self._shortage = None
        return job

    def begin_purge(self, share: float) -> None:
        """Once the memtables are flushed, rewrite each table that has at least this share of
        garbage."""
        self._purge = _PurgePass(share)

    @property
    def is_purging(self) -> bool:
        """Whether the work of ``begin_purge`` is unfinished."""
        return not self._purge.is_done

    def _next_purge(self, view: View, purge: _PurgePass) -> Purge | None:
        """The next purge of this pass, if any. The oldest tables go first: once their deleted rows
        are gone, the deletion markers in newer tables can be dropped too. A table whose purge has
        failed goes last, because the other purges may free the space that it needs."""
        if purge.is_done or view.frozen:
            return None
        oldest_first = view.tree.tables()[::-1]
        for table in sorted(oldest_first, key=lambda meta: purge.tries[meta.number]):
            if table.number in purge.clean or self.closing:
                continue
            with suppress(StorageError, OSError):  # the job reports it
                if garbage.share_of_table(view, table) < purge.share:
                    purge.clean.add(table.number)
                    continue
            purge.tries[table.number] += 1
            return garbage.purge_of(view.tree, table)
        purge.is_done = True
        return None

    def _next_upgrade(self, view: View) -> Merge | None:
        """Rewrite a table whose large index is not partitioned, and does not fit into memory.
        This job exists because compactions might never reach that table. Each table is tried only
        once, because the disk may lack room."""
        tried = self._upgrades_tried
        for level, tables in enumerate(view.tree.levels):
            for meta in tables:
                if view.tables[meta.number].parts.is_slow and meta.number not in tried:
                    tried.add(meta.number)
                    # A compaction of this table alone. ``table_bytes=0`` sets no size limit.
                    return Merge(((meta,),), level, keep_deletions=True, table_bytes=0)
        return None

    def _next_scrub(self, tree: LevelTree) -> Scrub | None:
        period = self._store.options.scrub_seconds
        if not period:
            return None
        tables = tree.tables()
        now = self._clock()
        self._verified = {
            # Tables from before the opening are spread over the period, not all due at once.
            meta.number: self._verified.get(meta.number, now - period * at / len(tables))
            for at, meta in enumerate(tables)
        }
        for meta in tables:
            if now - self._verified[meta.number] >= period:
                return Scrub(meta)
        return None

    def _run_merge_job(self, job: Job) -> bool:
        if isinstance(job, Salvage):
            # Tables are opened by path, so in a directory that was moved, sound ones look missing.
            self._store.check_directory()
        task = self._task(job)
        free_bytes = self.free_bytes()
        outcome = self._perform_merge(task)
        if isinstance(outcome, JobFailed):
            if outcome.full and isinstance(job, Merge):
                self._shortage = _Shortage(job_bytes(job), free_bytes, outcome)
            self._failed("merge", outcome)
            return False
        if isinstance(outcome, Damaged):
            # A salvage never ends as ``Damaged``: it copies whatever is readable.
            if outcome.number in self._store.view.tables:  # else the table has been dropped
                self.report_damage(outcome.number, outcome.reason)
            return True
        if isinstance(job, Purge):
            # Its output is installed like that of a compaction of this one table.
            job = Merge(((job.table,),), job.level, keep_deletions=True, table_bytes=0)
        if isinstance(job, Merge):
            self._store.install_merge(job, task.tag, outcome.tables)
            self.counters["merges"] += 1
            self.counters["merge_read_bytes"] += outcome.read_bytes
            self.counters["merge_bytes"] += outcome.written_bytes
        elif isinstance(job, Salvage):
            self._install_salvage(job.table, task.tag, outcome)
        elif isinstance(job, Scrub):
            self._verified[job.table.number] = self._clock()
            self.counters["scrubs"] += 1
            self.counters["scrub_bytes"] += outcome.read_bytes
        self._succeeded("merge")
        return True

    def _install_salvage(self, table: TableMeta, tag: str, outcome: Built) -> None:
        try:
            self._store.check_directory()  # it may have moved during the job
        except StorageError:
            self._store.folder.discard(tag, len(outcome.tables))
            raise
        name = file_name(FileType.TABLE, table.number)
        lost = [LostRange(name, keys.start, keys.end, keys.reason) for keys in outcome.lost]
        self._store.install_salvage(table, tag, outcome.tables, lost)
        self.counters["salvages"] += 1
        self._damaged.pop(table.number, None)
        for keys in lost[:LOST_LOGGED_MAX]:
            _logger.error(
                "%s: %s: this member has lost the rows from key %r to %r: %s",
                self._store.directory,
                keys.file,
                keys.start,
                keys.end,
                keys.reason,
            )
        if len(lost) > LOST_LOGGED_MAX:
            _logger.error(
                "%s: %s: this member has lost %d key ranges in total",
                self._store.directory,
                name,
                len(lost),
            )

    def _task(self, job: Job) -> CompactionTask:
        rate = self._bytes_per_second(job)
        return CompactionTask(
            job,
            tag=self._salt().hex(),
            format=format_for(job, self._store.options),
            bytes_per_second=int(rate) if rate < inf else 0,  # 0 means no limit
        )

    def _bytes_per_second(self, job: Job) -> float:
        options = self._store.options
        # No limit applies to a flush, nor while level 0 has twice the number of tables that
        # triggers a compaction. In both cases, a slow job would soon slow the writers down.
        if isinstance(job, Flush) or self._store.view.level0_tables >= 2 * options.merge_tables:
            return inf
        rate = options.merge_bytes_per_second or inf
        if follows_move(job) and not self.is_cramped():
            least_rate = max(1, PASSES * job_bytes(job) / MOVE_JOB_SECONDS)
            return min(rate, max(least_rate, self.background_rate()))
        return rate

    def _succeeded(self, kind: str) -> None:
        self._failures[kind] = 0
        self.retry_at[kind] = 0.0
        self.trouble.pop(kind, None)

    def _failed(self, kind: str, outcome: Outcome) -> None:
        assert isinstance(outcome, JobFailed), outcome
        if self.closing:
            return
        self.counters["job_failures"] += 1
        failures = self._failures[kind]
        self._failures[kind] = failures + 1
        pause = RETRY_SECONDS[min(failures, len(RETRY_SECONDS) - 1)]
        self.retry_at[kind] = self._clock() + pause
        self.trouble[kind] = outcome
        if os.strerror(errno.EDQUOT) in outcome.reason:
            self.quota_refusals += 1
        if outcome.sync:  # what has failed is a sync
            self._stop(f"fsync failed during a background {kind}: {outcome.reason}")
        elif failures == 0:
            _logger.warning(
                "%s: a background %s failed: %s", self._store.directory, kind, outcome.reason
            )

"""LSM storage engine: the write path and the read path behind ``ports.StorageEngine``.

A write is appended to the write-ahead log, synced if requested, and then applied to the memtable. A
read checks the memtable, the immutable memtables, the row cache, and then the SSTables from new to
old.

Invariants:

- A row is visible only after its record is in the log. With ``sync``, the record must also be on
  the disk. Otherwise a crash could take back what a reader has seen.
- A refused write has had no effect.

The engine's parts:

=================== =====================================================================
``wal``, ``log``    the write-ahead log, and the writer of its current file
``manifest``        the durable list of the SSTables
``store``           memtables, SSTables and caches; readers use its snapshot ``view``
``background_jobs`` flushes and compactions
``write_stall``     switches memtables, and slows writers down when those jobs are behind
``streams``         moves whole key ranges between members, and bypasses the log
``space``           says when the store is full, and when to purge overwritten rows
=================== =====================================================================

A *head* is the first bytes of a large value, which SSTables also store apart for cheap reads. A key
range whose SSTable block was damaged is *lost*, or in *quarantine*: reads of it fail until ``heal``
is called, except for keys that were written again. In look-ups, ``MISSING`` means "not here", and
``None`` is a deletion marker.

Callers may use threads as ``ports.StorageEngine`` describes. The engine also has three threads of
its own for background jobs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import lru_cache
from pathlib import Path
from typing import Final, Protocol

from dynamokv.errors import StorageError
from dynamokv.limits import ROW_HEAD_BYTES, MiB
from dynamokv.ports import Bound, CacheBound, FileSystem, Row, Stat
from dynamokv.storage.files import DirectoryLock, RealFiles, resolved
from dynamokv.storage.lsm.checkpoint import write_checkpoint
from dynamokv.storage.lsm.compaction.background_jobs import BackgroundJobs
from dynamokv.storage.lsm.compaction.job_threads import JobThreads
from dynamokv.storage.lsm.compaction.jobs import CompactionTask, Outcome, job_bytes
from dynamokv.storage.lsm.compaction.metered_files import Stopped, Throttle
from dynamokv.storage.lsm.compaction.run_job import random_salt, run
from dynamokv.storage.lsm.compaction.supervisor import CompactionWorker
from dynamokv.storage.lsm.file_names import FileType, file_name
from dynamokv.storage.lsm.framing import RECORD_HEADER_BYTES
from dynamokv.storage.lsm.manifest.manifest import LENT_BYTES, MANIFEST_BYTES_MAX, Manifest
from dynamokv.storage.lsm.opening import Opening
from dynamokv.storage.lsm.options import LSMOptions, scaled
from dynamokv.storage.lsm.record_writer import storage_error
from dynamokv.storage.lsm.space import Room, Space
from dynamokv.storage.lsm.sstable.bloom_filter import key_hash
from dynamokv.storage.lsm.sstable.heads import LARGE_BYTES
from dynamokv.storage.lsm.sstable.table import MISSING, LargeValues, TableDamaged
from dynamokv.storage.lsm.store import TableStore
from dynamokv.storage.lsm.streams import Streams
from dynamokv.storage.lsm.tree import Range, within
from dynamokv.storage.lsm.view import View, scan_view, walk_view
from dynamokv.storage.lsm.wal.batch import encode_batch, encode_row_record
from dynamokv.storage.lsm.wal.log import WriteAheadLog
from dynamokv.storage.lsm.write_stall import SYNC_AHEAD_BYTES, WriteStall
from dynamokv.util.real_time import monotonic
from dynamokv.util.threads import OwnThread

CHILD_BYTES_MIN: Final = 1 * MiB
"""Smaller jobs start no child process. Such a start takes a quarter of a second, while these jobs
take some ten milliseconds in a thread of this process."""

NICENESS: Final = {"flush": 0, "merge": 0, "stream": 10}
"""The niceness of each worker process. Writers wait for flushes and compactions, so these keep the
application's priority. Otherwise a busy application would starve them until its writes fail."""

DROP_BATCH_ROWS: Final = 1000
"""Deletion markers in one log record, when a range is dropped."""


ANY_ROOM: Final = Room()
"""No bound but the size of the volume."""


class ProcessLock(Protocol):
    """A lock that keeps other processes out of a data directory."""

    def release(self) -> None:
        """Unlock the data directory."""


class LSMEngine:
    """The default durable storage engine: a log-structured merge (LSM) tree in a directory.

    Implements ``ports.StorageEngine``, ``ports.Walks``, ``ports.ReadsHeads``,
    ``ports.Quarantines``, ``ports.ReportsLoss``, ``ports.Bounded`` and ``ports.SharesVolume``.
    Unrelated files in the directory are left alone.

    Args:
        directory: the data directory; created if it does not exist.
        options: sizes, compaction style and compression.
        files: the file system; the real one by default.
        salt: returns the 8 random bytes that seed the checksums of each new file.
        lock: locks the directory against other processes.
        background: run flushes and compactions in threads and child processes. False runs them
            inside ``apply``, for tests and simulators.
        clock: returns monotonic seconds, for retries and scrubbing.
        room: the disk space that the store may use; by default, its whole volume.

    Attributes:
        forgot: acknowledged writes may be missing. Recovery found damage or truncated a log, now or
            at an earlier start, and the caller has not acknowledged the loss since, by calling
            ``taken_in``.
        damaged: ``forgot`` is true because of a damaged log or manifest, so the keys of the lost
            writes are unknown. A last write that a crash interrupted does not count as damage. Nor
            does a damaged table, whose lost keys are known (``quarantined``).
        set_aside: damaged files that recovery renamed, now or at an earlier start.
        bytes_cut, files_damaged: how many bytes recovery truncated from the end of the log, and how
            many files it found damaged or missing.
        opened_at: the log's sequence number when the store was opened.

    Raises:
        DataDirLocked: another engine is using the directory.
        CorruptionError: a file has a newer format version; nothing was changed.
        DiskFull, StorageError: the directory cannot be used.
        ResourceExhausted: the operating system allows no more threads.
    """

    def __init__(
        self,
        directory: Path,
        options: LSMOptions | None = None,
        *,
        files: FileSystem | None = None,
        salt: Callable[[], bytes] = random_salt,
        lock: Callable[[Path], ProcessLock] = DirectoryLock,
        background: bool = True,
        clock: Callable[[], float] = monotonic,
        room: Room = ANY_ROOM,
    ) -> None:
        self.directory = directory = resolved(directory) if files is None else directory.absolute()
        self.options = options = LSMOptions() if options is None else options
        self._files: FileSystem = RealFiles() if files is None else files
        self._salt = salt
        self._lock: ProcessLock | None = None
        self.wal = WriteAheadLog(self._files, directory, salt)
        self.log = self.wal.writer
        # The size at which the manifest is rewritten: sooner in a store with little spare room.
        manifest_bytes = min(MANIFEST_BYTES_MAX, int(room.headroom_bytes / 32))
        self.manifest = Manifest(self._files, directory, salt, manifest_bytes)
        self.store = TableStore(self._files, directory, options, self.manifest, self.log.stop)
        self._get_cached = self.store.rows.get  # of the row cache; ``view.rows`` is the memtable
        self._closed = self._fenced = False  # by ``close``, and by ``fence``
        # The key of the row that a member must write before it can serve; None once it is applied.
        self._start_key = room.start_key
        self._fitted_bytes = 0  # the space for which the options are scaled down; 0 if they are not
        # Calls of ``get``, and those that read a block from a file. Exact while one thread reads.
        self.reads = self.disk_reads = 0
        # A simulated disk exists in this process only, so a child process could not read it.
        use_workers = background and isinstance(self._files, RealFiles)
        self._workers = {
            kind: CompactionWorker(directory, niceness=niceness)
            for kind, niceness in NICENESS.items()
            if use_workers
        }
        self.background_jobs = BackgroundJobs(
            self.store,
            clock=clock,
            salt=salt,
            perform_flush=self._job_runner("flush"),
            perform_merge=self._job_runner("merge"),
            stop=self.log.stop,
        )
        self._background = (
            JobThreads(self.background_jobs, self._sync, clock) if background else None
        )
        self.write_stall = WriteStall(self.store, self.wal, self.background_jobs, self._background)
        self.streams = Streams(
            self.store,
            self.log,
            self.write_stall,
            salt=salt,
            perform=self._job_runner("stream"),
            scan=self.scan_heads,
            damaged=self._report_damage,
            installed=self._measure_space,
        )
        self.space = Space(
            self.store,
            self.log,
            self.background_jobs,
            room,
            storage_bytes=lambda: self.storage_bytes,
            clock=clock,
        )
        self._open(lock)

    def _open(self, lock: Callable[[Path], ProcessLock]) -> None:
        directory = self.directory
        try:
            self._files.make_dir(directory)
            self._lock = lock(directory)
            # Recover the store from its files, and repair it if necessary.
            opening = Opening(self.store, self.wal, self._salt)
            opening.run()
            self.opened_at = self.log.sequence
            self.forgot = opening.forgot
            self.damaged = self.wal.mark.damaged
            self.bytes_cut = opening.bytes_cut
            self.files_damaged = opening.files_damaged
            self.set_aside = opening.set_aside
            if self._start_key is not None:
                # Take back the disk space that ``_make_room_to_start`` has freed in earlier runs.
                self.manifest.refill_reserve()
            self.space.open()
            self._fit_options()
            if self._background is not None:
                self._background.start()
        except BaseException as error:
            self._release()
            if isinstance(error, OSError):
                raise storage_error(f"cannot open the data directory {directory}", error) from error
            raise
        if self._background is None:
            self.write_stall.work_off()

    def _sync(self) -> bool:
        """The periodic step of the sync thread. Returns False, so that the thread sleeps until its
        next turn."""
        self.log.sync_ahead(SYNC_AHEAD_BYTES)
        if not self._fenced:
            self.wal.mark_synced()
        self.store.delete_retired()
        self.space.tick()
        self._fit_options()
        return False

    def _fit_options(self) -> None:
        """Scale the sizes of logs and tables to the space that other programs leave free on the
        volume. A full store keeps its sizes, because smaller sizes would trigger compactions, which
        need space."""
        space_bytes = self.space.scarce_bytes
        if space_bytes != self._fitted_bytes and self.space.full is None:
            self._fitted_bytes = space_bytes
            self.store.options = scaled(self.options, space_bytes) if space_bytes else self.options
            self.write_stall.follow_options()

    def _job_runner(self, kind: str) -> Callable[[CompactionTask], Outcome]:
        """Returns a function that runs jobs of this kind. Large ones go to a worker, if there is
        one, because a child process does not hold the application's GIL."""
        worker = self._workers.get(kind)
        until_closed = Throttle(0, clock=monotonic, pause=self._stop_if_closed)  # no rate limit

        def perform(task: CompactionTask) -> Outcome:
            # A worker with a ``pid`` has started its child already, so it takes small jobs too.
            if worker is not None and (worker.pid or job_bytes(task.job) >= CHILD_BYTES_MIN):
                return worker.run(task)
            return run(task, self._files, self.directory, self._salt, until_closed)

        return perform

    def _stop_if_closed(self, _seconds: float) -> None:
        """A job in this process calls this after each read and write, so ``close`` ends it soon."""
        if self._closed:
            raise Stopped("the store is being closed")

    # Reads: any thread.

    def get(self, key: bytes) -> bytes | None:
        """Return the value of a key, or ``None`` if the key is absent.

        Raises:
            CorruptionError: the key is, or may be, in a damaged part of a file.
        """
        self.reads += 1
        view = self.store.view
        value = view.rows.get(key, MISSING)
        if value is not MISSING:
            return value
        for memtable in view.frozen:
            value = memtable.rows.get(key, MISSING)
            if value is not MISSING:
                return value
        cached = self._get_cached(key)
        if cached is not None:
            return cached
        return self._get_from_tables(view, key)

    def head(self, key: bytes) -> bytes | None:
        """Like ``get``, but may return only the first ``ROW_HEAD_BYTES`` of a large value."""
        self.reads += 1
        view = self.store.view
        if key in view.rows:
            return view.rows[key]
        for memtable in view.frozen:
            if key in memtable.rows:
                return memtable.rows[key]
        value = self._get_cached(key)
        if value is None:
            value = self._get_from_tables(view, key, head=True)
        # A table may lack a separate copy of a value's first bytes. The whole value was then read.
        # Cut it, so that the caller does not keep it all in memory.
        return value[:ROW_HEAD_BYTES] if value and len(value) >= LARGE_BYTES else value

    def _get_from_tables(self, view: View, key: bytes, head: bool = False) -> bytes | None:
        if self._closed:
            raise _was_closed(self.directory)
        if view.lost:
            view.check_lost(key, key + b"\0")
        blocks = self.store.blocks
        hits = blocks.hits
        misses = blocks.misses
        try:
            value = view.find(key, key_hash(key), head)
        except TableDamaged as error:
            self._on_damage(error)
            raise
        except OSError as error:
            raise storage_error(
                f"cannot read from the data directory {self.directory}", error
            ) from error
        if blocks.misses != misses:
            self.disk_reads += 1
        if value is MISSING or value is None:
            return None
        if head:
            return value  # Not cached: it may be cut off, and is often about to be replaced.
        if blocks.hits != hits or not blocks.budget_bytes:
            # The block was cached, so its rows are read repeatedly. Only then is the row cached
            # too. A row that is read once would only evict others, and caching it takes a tenth of
            # the time of a read.
            self.store.remember(view, key, value)
        return value

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Iterate over a snapshot of the rows with start <= key < end, in key order.

        Raises:
            CorruptionError: part of the range is, or may be, in a damaged part of a file. The
                iterator may also raise it.
        """
        return scan_view(self._view_for(start, end), start, end, self._on_damage)

    def walk(self, start: bytes, end: bytes, *, reverse: bool) -> Iterator[Row]:
        """Iterate lazily over the rows with start <= key < end, from either end. Deletion markers
        are included. Raises as ``scan`` does."""
        view = self._view_for(start, end)
        return walk_view(view, start, end, self._on_damage, LargeValues.DEFERRED, reverse=reverse)

    def scan_heads(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Like ``scan``, but may cut values as ``head`` does."""
        return scan_view(self._view_for(start, end), start, end, self._on_damage, LargeValues.HEADS)

    def walk_heads(self, start: bytes, end: bytes, *, reverse: bool) -> Iterator[Row]:
        """Like ``walk``, but may cut values as ``head`` does."""
        view = self._view_for(start, end)
        return walk_view(view, start, end, self._on_damage, LargeValues.HEADS, reverse=reverse)

    def _view_for(self, start: bytes, end: bytes) -> View:
        view = self.store.view
        if self._closed:
            raise _was_closed(self.directory)
        view.check_lost(start, end)
        return view

    def remains(self, key: bytes) -> bytes | None:
        """Return the newest readable value of a quarantined key, which may be out of date."""
        view = self.store.view
        for memtable in view.memtables():
            if key in memtable.rows:
                return memtable.rows[key]
        value = view.find(key, key_hash(key))
        return None if value is MISSING else value

    def quarantined(self) -> list[Range]:
        """Return the key ranges that cannot be read because their SSTable blocks are damaged."""
        return [(lost.start, lost.end) for lost in self.store.view.lost]

    @property
    def can_stream(self) -> bool:
        """False for a subclass, because streams would bypass its ``apply`` and its ``scan``."""
        return type(self) is LSMEngine

    @property
    def storage_bytes(self) -> int:
        """The size of the store's tables, logs and manifest."""
        view = self.store.view
        tables = sum(meta.size_bytes for meta in view.tree.tables())
        logs = sum(part.size_bytes for memtable in view.memtables() for part in memtable.logs)
        return tables + logs + self.log.size_bytes + self.store.manifest.writer.size_bytes

    @property
    def used_share(self) -> float:
        """The share of ``limit_bytes`` that is used: at 1 the store is full."""
        return self.space.used_bytes / self.space.limit_bytes

    @property
    def limit_bytes(self) -> float:
        """The room for data."""
        return self.space.limit_bytes

    @property
    def bound(self) -> Bound:
        """Describes what sets ``limit_bytes``, for error messages."""
        return self.space.bound

    @property
    def cache_bound(self) -> CacheBound:
        """The size near which cache entries are evicted; at most ``limit_bytes``."""
        return self.space.cache_bound

    @property
    def data_bytes(self) -> float:
        """The size of the data. Near ``cache_bound``, overwritten and deleted rows are left out of
        it. Far below that bound they are included, which saves estimating them."""
        return self.space.data_bytes

    @property
    def lasting_bytes(self) -> float:
        """About the size of the data without garbage and cache entries."""
        return self.space.lasting_bytes

    def measure(self) -> None:
        """Bring ``used_share`` up to date with all deletions. It may take milliseconds."""
        self.space.measure(always_estimates=True)

    def _measure_space(self) -> None:
        """Measure the store after a table has arrived from another member. Such a table bypasses
        the log, whose growth is what the store normally counts. It must be counted at once, so that
        the transfer stops before the store is full."""
        self.space.measure()

    def watch_bound(self, listener: Callable[[Bound | None], None]) -> None:
        """Call the listener now, and whenever the store becomes full or stops being full. The
        argument is ``bound`` if the store is full, and otherwise ``None``."""
        self.space.watch(listener)

    def stats(self) -> Mapping[str, Stat]:
        """Counters since opening, and sizes in bytes. ``rows`` is an estimate: a key counts once
        for each SSTable that holds it."""
        return statistics(self)

    def written_paths(self) -> list[Path]:
        """Return the paths of the log and the manifest that the store appends to."""
        numbers = {FileType.WAL: self.log.number, FileType.MANIFEST: self.manifest.writer.number}
        return [
            _path_of(self.directory, kind, number) for kind, number in numbers.items() if number
        ]

    def fence(self, reason: str) -> None:
        """Stop changing the directory, because it was moved or replaced. All further writes are
        refused, and no flush or compaction begins. Reads go on, but those of a table that has no
        open file fail until the directory is back."""
        self._fenced = True
        self.log.stop(reason)
        self.store.failure = reason

    def _on_damage(self, error: TableDamaged) -> None:
        self._report_damage(error.number, error.reason)

    def _report_damage(self, number: int, reason: str) -> None:
        if self.background_jobs.report_damage(number, reason) and self._background is not None:
            # ``wake`` takes a lock, so call it in a new thread. If this reader took the lock, a
            # signal handler could interrupt it and then wait for the same lock.
            OwnThread("dynamokv-damage", self._background.wake).start()

    # Writes: one thread at a time.

    @property
    def congested(self) -> bool:
        """Whether the next ``apply`` may wait: for a sync, for room, or because of a write stall.
        During a sync, the kernel may block writes to the same file."""
        return self.log.syncing() or self.write_stall.is_on(self.store.view)

    def apply(self, batch: Sequence[Row], *, sync: bool) -> None:
        """Append the batch to the log as one record, sync if requested, then make it visible.

        Raises:
            UsageError: the batch is too large for the format. Nothing was applied.
            DiskFull: nothing was applied, and no part of the batch will ever appear.
            StorageError: the store failed, now or earlier. Or a write stall lasted too long, and
                nothing was applied.
        """
        log = self.log
        if log.failure is not None:
            log.check()
        if self.space.full is not None:
            # Raises if repair would bring cache entries far beyond the limit of a full store.
            self.space.check_cache_entries(batch)
        # The write that a member needs in order to start must not wait for a compaction.
        if self._start_key is not None and self._start_key in dict(batch):
            self._make_room_to_start()
        elif self.write_stall.is_on(self.store.view):
            self.write_stall.make_room()
        if len(batch) == 1:
            # A shortcut for ``append``: the whole log record, with its checksum, is made at once.
            [(key, value)] = batch
            log.write(encode_row_record(log.seed, log.sequence, key, value), synced=sync)
        elif batch:
            log.append(encode_batch(batch), synced=sync)
        elif sync:
            log.sync()
        self.store.view.active.apply(batch)

    def _make_room_to_start(self) -> None:
        """Prepare for the write that a member needs in order to start. That write waits for no
        compaction, because on a full disk a compaction could never finish. If the disk lacks room
        for the write, a part of the manifest's reserve file is freed."""
        if self.space.free_bytes < LENT_BYTES:
            self.manifest.lend_reserve()
        self._start_key = None
        # After a start on a full disk, the log may still end in a partial record. ``make_room``
        # records that a write was lost, and cuts the partial record off. Both must precede any
        # write.
        if self.wal.torn:
            self.write_stall.make_room()

    def flush(self) -> None:
        """Sync all earlier unsynced batches. Raises ``StorageError`` as ``apply`` does."""
        self.log.sync()

    def reclaim(self) -> None:
        """Begin to free the space of overwritten and deleted rows, if ``space`` says that this is
        due. The memtable is flushed, because its log holds such rows too, and then the tables are
        purged. Raises as ``apply`` does."""
        if share := self.space.purge_share:
            self.log.check()
            if self.store.view.rows:
                self.write_stall.flush_early()
            self.background_jobs.begin_purge(share)
            self.space.purge_share = 0.0
            self.write_stall.wake()

    def drop(self, start: bytes, end: bytes) -> None:
        """Delete all rows with start <= key < end, durably. Not atomic: after a crash, repeat the
        call. Raises as ``apply`` does."""
        self.log.check()
        if start >= end:
            return
        view = self.store.view
        self._delete([key for key, value in view.memory_rows(start, end) if value is not None])
        self.log.sync()
        self.store.drop([(start, end)])
        self.write_stall.work_off()  # without background threads, this runs the due jobs

    def heal(self, ranges: Sequence[Range]) -> None:
        """Make these damaged key ranges readable again. Call it after their lost rows were written
        again, or given up. Rows that were not written again are deleted, because their values in
        older SSTables are out of date. Other damage, and damage that is found from now on, stays in
        quarantine.

        Raises as ``apply`` does, and ``CorruptionError`` if more damage is found. The caller then
        retries.
        """
        self.log.check()
        view = self.store.view
        healed = within(view.lost, ranges)
        for lost in healed:
            # A ``mixed`` range also has keys that are not lost, and must stay.
            if not lost.mixed:
                # What the tables still hold in this range is older than the lost rows.
                written = {key for key, _ in view.memory_rows(lost.start, lost.end)}
                rows = scan_view(view, lost.start, lost.end, self._on_damage, LargeValues.HEADS)
                self._delete([key for key, _ in rows if key not in written])
        # The new rows must be durable before the manifest forgets that the old ones were lost.
        self.log.sync()
        self.store.heal(healed)

    def taken_in(self) -> None:
        """Acknowledge the data loss that ``forgot`` reports, so that the next start does not report
        the loss again. Call this only after the reaction to the loss is durable. Raises as
        ``apply`` does."""
        self.log.check()
        self.store.record_loss(is_unhandled=False)
        try:
            self.wal.mark.set_damaged(False)
        except OSError as error:
            raise storage_error(f"cannot write to {self.directory}", error) from error

    def _delete(self, keys: Sequence[bytes]) -> None:
        """Write deletion markers for these keys, without a sync."""
        for at in range(0, len(keys), DROP_BATCH_ROWS):
            batch: list[Row] = [(key, None) for key in keys[at : at + DROP_BATCH_ROWS]]
            self.apply(batch, sync=False)

    def checkpoint(self, directory: Path) -> None:
        """Write a copy of the current state to a new directory: hard-linked tables, copied logs.

        Raises:
            StorageError: the directory exists already, or cannot be written; or the store failed.
        """
        self.log.sync()
        write_checkpoint(self.store, self.wal.part(), directory, self._salt)

    def close(self) -> None:
        """Sync the log and close all files. Running compactions are abandoned, and their inputs
        stay. Later writes are refused.

        Raises:
            StorageError: the sync failed. The files are closed nevertheless.
        """
        try:
            if self.log.failure is None:
                self.log.sync()
                self.wal.mark_synced()
        finally:
            self._release()

    def _release(self) -> None:
        if self._closed:
            return
        self._closed = True
        self.background_jobs.closing = True
        self.space.close()
        try:
            for worker in self._workers.values():
                worker.close()
            self.streams.close()
            if self._background is not None:
                self._background.close()
        finally:
            self.log.close()
            self.manifest.close()
            self.store.close()
            if isinstance(self._files, RealFiles):
                self._files.close()
            if self._lock is not None:
                self._lock.release()


@lru_cache(maxsize=16)
def _path_of(directory: Path, kind: FileType, number: int) -> Path:
    """The path of a numbered file. It is cached because writes wait while the caller of
    ``written_paths`` checks those files, and building a ``Path`` takes longer than that check."""
    return directory / file_name(kind, number)


def _was_closed(directory: Path) -> StorageError:
    return StorageError(f"{directory}: this store was closed")


def statistics(engine: LSMEngine) -> Mapping[str, Stat]:
    """Counters since opening, sizes in bytes, ratios as fractions. The Bloom filter counters cover
    the current tables only."""
    store = engine.store
    log = engine.log
    background_jobs = engine.background_jobs
    view = store.view
    metas = view.tree.tables()
    tables = list(view.tables.values())
    table_bytes = sum(meta.size_bytes for meta in metas)
    memtables = list(view.memtables())
    log_bytes = log.size_bytes + sum(part.size_bytes for m in memtables for part in m.logs)
    counters = background_jobs.counters
    written = (
        log.written_bytes
        + store.manifest.writer.written_bytes
        + counters["flush_bytes"]
        + counters["merge_bytes"]
    )
    # Bytes of keys, values and their lengths, without the record headers of the log.
    user_bytes = log.written_bytes - RECORD_HEADER_BYTES * (log.sequence - engine.opened_at)
    deepest = next((level for level in reversed(view.tree.levels) if level), ())
    filter_checks = sum(table.filter_checks for table in tables)
    filter_negatives = sum(table.filter_negatives for table in tables)
    filter_false = sum(table.filter_false for table in tables)
    levels = {
        f"level_{number}_{what}": value
        for number, level in enumerate(view.tree.levels)
        for what, value in (
            ("tables", len(level)),
            ("bytes", sum(meta.size_bytes for meta in level)),
        )
    }
    return {
        "rows": _rows(engine),
        "storage_bytes": engine.storage_bytes,
        "table_bytes": table_bytes,
        "log_bytes": log_bytes,
        "memtable_bytes": sum(memtable.size_bytes for memtable in memtables),
        "memtables": len(memtables),
        "tables": len(metas),
        **levels,
        **counters,
        "syncs": log.syncs,
        "written_bytes": written,
        "user_bytes": user_bytes,
        "write_amplification": written / max(user_bytes, 1),
        "space_amplification": table_bytes / max(sum(meta.size_bytes for meta in deepest), 1),
        "reads": engine.reads,
        "disk_reads": engine.disk_reads,
        # Of the reads that no memtable answered, the share that needed no disk.
        "cache_hit_rate": _rate(store.rows.hits + store.blocks.hits, store.blocks.misses),
        "row_cache_bytes": store.rows.size_bytes,
        "row_cache_hit_rate": _rate(store.rows.hits, store.rows.misses),
        "block_cache_bytes": store.blocks.size_bytes,
        "block_cache_hit_rate": _rate(store.blocks.hits, store.blocks.misses),
        "index_bytes": sum(table.memory_bytes for table in tables) + store.parts.size_bytes,
        "filter_checks": filter_checks,
        "filter_hit_rate": _rate(filter_negatives, filter_false),
        "stalls": engine.write_stall.stalls,
        "stall_seconds": engine.write_stall.stall_seconds,
        "removal_failures": store.folder.removal_failures,
        # The bounds of the ranges are left out: they are keys, which may be secrets.
        "quarantined": [f"{lost.file}: {lost.reason}" for lost in view.lost],
        "bytes_cut": engine.bytes_cut,
        "files_damaged": engine.files_damaged,
        "failed": int(log.failure is not None),
    }


def _rows(engine: LSMEngine) -> int:
    """Estimate the number of live rows. The estimate assumes that no key was overwritten."""
    view = engine.store.view
    # A deletion marker counts twice: it is no row itself, and it hides an older one.
    rows = sum(meta.rows - 2 * meta.deletions for meta in view.tree.tables())
    for memtable in view.memtables():
        # Counted exactly: in a small store all rows are here, and an estimate would look wrong.
        values = list(memtable.rows.values())
        deletions = values.count(None)
        # If there are no older rows, a marker hides nothing.
        has_older = view.frozen or view.tree.tables()
        rows += len(values) - deletions * (2 if has_older else 1)
    return max(rows, 0)


def _rate(hits: int, misses: int) -> float:
    return hits / (hits + misses) if hits + misses else 0.0

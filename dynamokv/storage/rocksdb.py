"""RocksDB as a storage engine, through rocksdict: ``pip install dynamokv[rocksdb]``.

Invariants:

- A batch is one RocksDB ``WriteBatch``, so it is applied entirely or not at all, even after a
  crash.
- With ``sync``, a batch is visible only once it is on the disk. RocksDB promises that only for a
  synchronous write, and rocksdict holds the GIL during one. So the engine writes the batch without
  a sync, then syncs the write-ahead log with the GIL free. Meanwhile reads use a snapshot from
  before the batch (``BeforeBatch``).
- After a failed write or sync, every later write is refused, and reads do not show that batch.
- To recover, RocksDB cuts a damaged log off, which destroys the evidence that writes were lost. If
  the member's start then failed, the next start would not know of the loss. So the empty file
  ``FORGOT`` is made durable first, and stays until the member has handled the loss (``taken_in``).
- The *synced mark* is a small file that says how far the log was synced. It tells a damaged log
  from one whose last write a crash interrupted. The mark has a flag ``damaged``, which like
  ``FORGOT`` stays until the member has handled the loss.
- No RocksDB object outlives ``close``: each would keep the directory locked.
- A scan that damage cuts short raises an error. It never passes for a complete result.

Threads: any thread reads, and one at a time writes. A read that misses the block cache holds the
GIL while it waits for the disk; that is how rocksdict works. An open engine does not survive a
fork: open it in the child.

Workarounds for rocksdict:

- Every call uses raw mode. In the default mode, rocksdict unpickles what it reads, so that damaged
  or foreign bytes could run code.
- The options are passed for the column family too. Otherwise rocksdict reopens a store with the
  options that it has saved, but without their Bloom filters, and with a cache of 8 MiB.
- Errors are classified by their text, because they have no distinct types.
- Scans use ``iter()``, not ``items()``. At a damaged block, ``items()`` ends as if there were no
  more rows, while ``iter()`` has a status to check.
- A scan keeps a reference to the ``bytes`` object of its upper bound. rocksdict 0.3.29 gives
  RocksDB a pointer into that object, but keeps no reference. If the object were freed, the scan
  would end at an arbitrary key.
- A reverse walk checks its lower bound itself, because in 0.3.29 the option for the lower bound
  sets the upper one. The walk stops at the range's first row, since a further step would pass all
  deleted rows below it.
- Snapshots serve single keys only. Iterators of a snapshot in rocksdict 0.3.29 read the present
  state.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re
import threading
import time
import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

from dynamokv.errors import ConfigError, CorruptionError, DataDirLocked, DiskFull, StorageError
from dynamokv.limits import KiB, MiB
from dynamokv.ports import Row
from dynamokv.storage.files import FULL, RealFiles
from dynamokv.storage.lsm.atomic_files import write_file
from dynamokv.storage.lsm.wal.synced_mark import SyncedMark
from dynamokv.storage.pinned_path import pin, unpin
from dynamokv.storage.walks import newest_rows
from dynamokv.util.backoff import Backoff
from dynamokv.util.interrupts import raise_interrupt
from dynamokv.util.logs import get_logger
from dynamokv.util.real_time import monotonic
from dynamokv.util.resources import table_descriptors

if TYPE_CHECKING:
    import rocksdict


STALL_SECONDS_MAX: Final = 60.0
"""RocksDB stalls writes while its compactions catch up. After this time they count as stuck."""

PAUSE_SECONDS_MIN: Final = 0.001
"""Pause before a stalled write is retried. It doubles each time, up to ``PAUSE_SECONDS_MAX``."""

PAUSE_SECONDS_MAX: Final = 0.05

COUNTERS: Final = {"reads": "number.keys.read", "disk_reads": "block.cache.data.add"}
"""Names in ``stats()``, and the RocksDB counter behind each. ``disk_reads`` counts blocks added to
the block cache, which only gets and walks do. A count of cache misses would include compactions and
scans."""

_COUNT: Final = re.compile(r"^rocksdb\.(\S+) COUNT : (\d+)$", re.MULTILINE)

PROPERTIES: Final = {
    "rows": "estimate-num-keys",
    "table_bytes": "total-sst-files-size",
    "live_bytes": "estimate-live-data-size",
    "memtable_bytes": "size-all-mem-tables",
    "block_cache_bytes": "block-cache-usage",
    "index_bytes": "estimate-table-readers-mem",
    "compaction_debt_bytes": "estimate-pending-compaction-bytes",
    "compactions_running": "num-running-compactions",
    "flushes_running": "num-running-flushes",
    "write_stopped": "is-write-stopped",
    "write_bytes_per_second_max": "actual-delayed-write-rate",
    "background_errors": "background-errors",
    "open_snapshots": "num-snapshots",
}
"""Names in ``stats()``, and the RocksDB property behind each. A write rate of 0 means no limit."""

HELD_BACK: Final = ("rocksdb.is-write-stopped", "rocksdb.actual-delayed-write-rate")
"""RocksDB properties that are not 0 during a write stall."""

FORGOT: Final = "FORGOT"

MARK_SECONDS: Final = 1.0
"""The shortest time between two writes of the synced mark."""

_logger = get_logger("dynamokv.storage")


class RocksDBEngine:
    """A storage engine that keeps a member's data in RocksDB, in a directory of its own.

    Args:
        directory: created when absent.
        cache_bytes: size of the block cache, which also holds indexes and Bloom filters.
        memtable_bytes: size at which a memtable is flushed. Up to two memtables exist.
        bloom_bits: Bloom filter bits per key; 0: no filter.
        tune: changes RocksDB's options, after this engine has set its own. ``set_wal_dir`` is
            refused. A member may move its store aside and begin a new one, which would then replay
            the log that was left behind.

    Attributes:
        forgot: RocksDB's write-ahead log is ``damaged``, or ends within a record, as after a power
            cut. Both are reported at every opening until ``taken_in``. If a power cut removes only
            whole unsynced records, the engine cannot tell. The member detects such an unclean stop
            by itself: a synced row of its own still says that it is running.
        damaged: a record of the log fails its checksum, or the log ends below the synced mark.
            Everything from there on is lost, which may include synced writes.

    Raises:
        ConfigError: rocksdict is not installed, or ``tune`` moves the log out of the directory.
        DataDirLocked: another engine, of this process or another, has the directory.
        CorruptionError: a file is damaged, missing, or of a newer format.
        DiskFull: the disk is too full to open the database.
        StorageError: the directory cannot be used, or holds the store of another engine.
    """

    def __init__(
        self,
        directory: Path,
        *,
        cache_bytes: int = 64 * MiB,
        memtable_bytes: int = 32 * MiB,
        bloom_bits: int = 12,
        tune: Tune | None = None,
    ) -> None:
        self._directory = directory
        # Why writes are refused; ``CLOSED`` after ``close``.
        self._failure: str | None = None
        # What reads see while a batch is not synced yet. If the batch fails, reads go on seeing
        # this state.
        self._before_batch: BeforeBatch | None = None
        self._scans: weakref.WeakSet[RangeReader] = weakref.WeakSet()
        self._scans_lock = threading.Lock()
        self._syncs = 0
        self._stalls = 0
        self._corrupt_reads = 0
        self._mark_at = 0.0  # the earliest time for the next write of the synced mark
        options = tuned(cache_bytes, memtable_bytes, bloom_bits, tune)
        self._db, self._options, self._mark = open_store(directory, options)
        self.damaged = self._mark.damaged
        self.forgot = self.damaged or (directory / FORGOT).exists()
        self._path = Path(self._db.path())
        # rocksdict cannot read an option back, but an open store always has a log file.
        if not any(self._path.glob("*.log")):
            self.close()
            raise ConfigError(
                f"tune has moved RocksDB's write-ahead log out of {directory}, so a later store "
                "could replay it: remove the call of set_wal_dir, which loses no write"
            )

    @property
    def congested(self) -> bool:
        """Whether RocksDB stalls writes, so that the next ``apply`` would wait."""
        return self._failure is None and any(map(self._db.property_int_value, HELD_BACK))

    # Reads: any thread.

    def get(self, key: bytes) -> bytes | None:
        """Return the value of a key, or ``None`` if the key is absent.

        Raises:
            CorruptionError: the bytes fail their checksum.
            StorageError: they cannot be read, or the store was closed.
        """
        try:
            while True:
                before_batch = self._before_batch
                value: bytes | None = (
                    self._db.get(key) if before_batch is None else before_batch.get(key)
                )
                # If a batch began or ended meanwhile, the value may be from an unsynced batch, so
                # read again.
                if self._before_batch is before_batch:
                    return value
        except Exception as error:
            raise self._read_error(error) from error

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Iterate over a snapshot of the rows with start <= key < end, in key order. Raises as
        ``get`` does, also from the iterator."""
        return self._read(start, end, reverse=False, is_short=False)

    def walk(self, start: bytes, end: bytes, *, reverse: bool) -> Iterator[Row]:
        """Iterate over the rows with start <= key < end, from either end. RocksDB skips deleted
        rows itself, and does not show them."""
        return self._read(start, end, reverse=reverse, is_short=True)

    def _read(
        self, start: bytes, end: bytes, *, reverse: bool, is_short: bool
    ) -> Iterator[tuple[bytes, bytes]]:
        if start >= end:
            return iter(())
        try:
            while True:
                before_batch = self._before_batch
                reader = RangeReader(
                    self._db, start, end, self._directory, reverse=reverse, is_short=is_short
                )
                earlier_rows = before_batch.rows(start, end) if before_batch is not None else []
                if self._before_batch is before_batch:
                    break
            with self._scans_lock:
                if self._failure == CLOSED:
                    # A concurrent ``close`` has closed the open scans already.
                    reader.close()
                self._scans.add(reader)
        except Exception as error:
            raise self._read_error(error) from error
        if not earlier_rows:
            return self._all_rows(reader)
        # The reader may see a batch that is not synced yet. For the keys of that batch, yield the
        # values from before it.
        rows = newest_rows(
            [earlier_rows[::-1] if reverse else earlier_rows, self._all_rows(reader)],
            reverse=reverse,
        )
        return ((key, value) for key, value in rows if value is not None)

    def _all_rows(self, reader: RangeReader) -> Iterator[tuple[bytes, bytes]]:
        """The rows that RocksDB has for this reader, including those of a batch being synced."""
        try:
            while piece := reader.take():
                yield from piece
        except Exception as error:
            raise self._read_error(error) from error

    def _read_error(self, error: Exception) -> StorageError:
        ours = our_error(f"cannot read from the data directory {self._directory}", error)
        self._corrupt_reads += isinstance(ours, CorruptionError)
        return ours

    def stats(self) -> Mapping[str, int | float]:
        """Return RocksDB's statistics. ``rows`` is an estimate. ``failed`` is 1 when writes are
        refused. ``storage_bytes`` is the size of the SSTables and the write-ahead log.
        ``corrupt_reads`` counts the reads that have met damage since the store was opened. RocksDB
        does not repair such damage."""
        try:
            properties = {
                name: self._db.property_int_value(f"rocksdb.{theirs}") or 0
                for name, theirs in PROPERTIES.items()
            }
        except Exception as error:
            raise self._read_error(error) from error
        counts = dict(_COUNT.findall(self._options.get_statistics() or ""))
        return {
            **properties,
            **{name: int(counts.get(theirs, 0)) for name, theirs in COUNTERS.items()},
            "storage_bytes": properties["table_bytes"] + _log_bytes(self._directory),
            "syncs": self._syncs,
            "stalls": self._stalls,
            "corrupt_reads": self._corrupt_reads,
            "failed": int(self._failure is not None),
        }

    # Writes: one thread at a time.

    def apply(self, batch: Sequence[Row], *, sync: bool) -> None:
        """Write the batch, sync when asked, then make it visible.

        Raises:
            DiskFull: nothing was applied, and no part of the batch will ever appear. Even so,
                writes are refused until the store is reopened.
            StorageError: RocksDB failed, now or earlier. Writes are refused until it is reopened.
        """
        with self._refusing_after("a write"):
            if not sync:
                self._write(batch)
                return
            self._before_batch = BeforeBatch(self._db.snapshot(), batch)
            self._write(batch)
            self._sync()
            self._before_batch = None

    def drop(self, start: bytes, end: bytes) -> None:
        """Delete all rows with start <= key < end, durably. Raises as ``apply`` does."""
        with self._refusing_after("deleting a key range"):
            if start < end:
                self._db.delete_range(start, end)
                self._sync()

    def flush(self) -> None:
        """Sync all earlier unsynced batches. Raises as ``apply`` does."""
        with self._refusing_after("a sync"):
            self._sync()

    def taken_in(self) -> None:
        """The member has handled the loss that ``forgot`` reports, so stop reporting it."""
        with self._refusing_after("acknowledging a loss"):
            self._mark.set_damaged(False)
            (self._directory / FORGOT).unlink(missing_ok=True)

    def checkpoint(self, directory: Path) -> None:
        """Write a copy of the store. It shares SSTables by hard links where the file system can.

        Raises:
            StorageError: the directory exists already, or cannot be written; or the store failed.
        """
        self._check()
        try:
            if directory.exists():
                raise StorageError(
                    f"{directory} exists already: a checkpoint needs a new directory"
                )
            checkpoint(self._db, directory)
        except Exception as error:
            raise our_error(f"cannot write a checkpoint to {directory}", error) from error

    def close(self) -> None:
        """Sync, then close every file. Later calls and open scans raise ``StorageError``.

        Raises:
            StorageError: the sync failed. The files are closed nevertheless.
        """
        with self._scans_lock:
            failure = self._failure
            self._failure = CLOSED
            for reader in self._scans:
                reader.close()
        if failure == CLOSED:
            return
        self._before_batch = None
        try:
            try:
                if failure is None:
                    self._mark_at = 0.0
                    self._sync()
            finally:
                self._db.close()
        except Exception as error:
            # After an earlier failure, RocksDB only repeats that error.
            if failure is None:
                raise our_error(f"cannot flush {self._directory}", error) from error
        finally:
            unpin(self._path)

    def _write(self, batch: Sequence[Row]) -> None:
        """Write a batch, and retry while RocksDB stalls writes. RocksDB would wait with the GIL
        held, so ``no_slowdown`` makes it fail instead, and the wait happens here."""
        waited = 0.0
        backoff = Backoff(PAUSE_SECONDS_MIN, PAUSE_SECONDS_MAX)
        while True:
            try:
                write(self._db, batch)
                return
            except Exception as error:
                if not stalled(error) or waited > STALL_SECONDS_MAX:
                    raise
            self._stalls += 1
            pause = backoff.take()
            time.sleep(pause)
            waited += pause

    def _sync(self) -> None:
        self._db.flush_wal(True)
        self._syncs += 1
        if (now := monotonic()) >= self._mark_at:
            self._mark_at = now + MARK_SECONDS
            self._mark.advance(_next_sequence(self._db))

    @contextlib.contextmanager
    def _refusing_after(self, doing: str) -> Iterator[None]:
        """Refuse all later writes if the block raises."""
        self._check()
        try:
            yield
        except Exception as error:
            ours = our_error(f"{doing} failed", error)
            self._failure = str(ours)
            _logger.error(
                "the store in %s refuses all further writes until it is reopened: %s",
                self._directory,
                ours,
            )
            kind = DiskFull if isinstance(ours, DiskFull) else StorageError
            raise self._refusal(kind) from error
        except BaseException:
            # A signal arrived during the call. It is unknown what is on the disk.
            self._failure = f"{doing} was interrupted"
            raise

    def _check(self) -> None:
        if self._failure is not None:
            raise self._refusal(StorageError)

    def _refusal(self, kind: type[StorageError]) -> StorageError:
        return kind(
            f"the store in {self._directory} refuses writes: {self._failure}; reopen the store by "
            "restarting the member"
        )


try:
    import rocksdict
except ImportError as error:
    _missing: ImportError | None = error
else:
    _missing = None

type Tune = Callable[[rocksdict.Options], None]
"""A function that changes RocksDB's options in place."""

CLOSED: Final = "the store was closed"

_LOCKED = ("lock hold by current process",)
_FULL = ("No space left on device",)
"""RocksDB's own texts, always in English. Other errors carry the text of the operating system, in
the language of the process (``_mentions``)."""

_STALLED = "Result incomplete"

_ROWS_FILE = re.compile(r"\d+\.(sst|log|blob)")
_OTHER_ENGINE = re.compile(r"(log|snapshot|wal|table|manifest)-\d+")


def open_store(
    directory: Path, tune: Tune
) -> tuple[rocksdict.Rdict, rocksdict.Options, SyncedMark]:
    """Open the store. Returns it, its options, and its synced mark, which says whether the
    write-ahead log was ``damaged``."""
    if _missing is not None:
        raise ConfigError(
            "RocksDBEngine needs the package rocksdict: pip install dynamokv[rocksdb]"
        ) from _missing
    options = rocksdict.Options(raw_mode=True)
    tune(options)
    options.create_if_missing(_is_fresh(directory))
    path = directory
    try:
        # RocksDB opens each new file by its path. ``pin`` gives a path that follows the directory
        # even if that is moved, such as ``/proc/self/fd/7``. It is valid until ``unpin``.
        mark = SyncedMark(RealFiles(), path := pin(directory))
        mark.read()
        store = _recover(path, options, mark)
        with contextlib.ExitStack() as on_failure:
            on_failure.callback(store.close)
            if (sequence := _next_sequence(store)) < mark.sequence:
                mark.set_damaged(True)
                mark.sequence = sequence  # RocksDB gives the lost numbers to the next writes.
            on_failure.pop_all()
    except Exception as error:
        if _error_type(error) is not DataDirLocked:  # if locked, another store uses the path
            unpin(path)
        raise our_error(f"cannot open {directory}", error) from error
    return store, options, mark


def _recover(path: Path, options: rocksdict.Options, mark: SyncedMark) -> rocksdict.Rdict:
    """RocksDB reports a fault of its log only by refusing to open. So the first attempt demands a
    whole log, the second accepts a torn tail, and only the third cuts the log at any damage."""
    modes = rocksdict.DBRecoveryMode

    def attempt(mode: rocksdict.DBRecoveryMode) -> rocksdict.Rdict:
        options.set_wal_recovery_mode(mode)
        return rocksdict.Rdict(str(path), options, column_families={"default": options})

    with _unless_corrupt():
        return attempt(modes.absolute_consistency())
    with contextlib.closing(RealFiles()) as files:
        write_file(files, path / FORGOT, [])
    with _unless_corrupt():
        return attempt(modes.tolerate_corrupted_tail_records())
    was_damaged = mark.damaged
    mark.set_damaged(True)
    try:
        return attempt(modes.point_in_time())
    except Exception as error:
        if _error_type(error) is CorruptionError:
            mark.set_damaged(was_damaged)  # Another file is at fault, and the log was not cut.
        raise


@contextlib.contextmanager
def _unless_corrupt() -> Iterator[None]:
    """Log and suppress RocksDB's error for a corrupt file."""
    try:
        yield
    except Exception as error:
        if _error_type(error) is not CorruptionError:
            raise
        _logger.warning("RocksDB cannot recover all its files, and tries with less: %s", error)


def _next_sequence(store: rocksdict.Rdict) -> int:
    return store.latest_sequence_number() + 1


def _is_fresh(directory: Path) -> bool:
    """Whether RocksDB may create an empty store here. If only CURRENT is missing, RocksDB would
    also create one, and then delete the SSTables of the old store."""
    files = RealFiles()
    try:
        files.make_dir(directory)
        names = files.list_dir(directory)
    except OSError as error:
        raise our_error(f"cannot open {directory}", error) from error
    if any(map(_OTHER_ENGINE.match, names)):
        raise StorageError(
            f"{directory} holds the files of another storage engine: RocksDB needs a directory of "
            "its own"
        )
    if "CURRENT" in names:
        return False
    if any(map(_ROWS_FILE.fullmatch, names)):
        raise CorruptionError(f"cannot open {directory}: the file CURRENT is missing")
    return True


def tuned(cache_bytes: int, memtable_bytes: int, bloom_bits: int, further: Tune | None) -> Tune:
    """The project's options for RocksDB, followed by those of the application (``further``)."""

    def tune(options: rocksdict.Options) -> None:
        tables = rocksdict.BlockBasedOptions()
        tables.set_block_cache(rocksdict.Cache(cache_bytes))
        # Indexes and filters count against the cache. They are partitioned, because a whole one has
        # some MiB, which a read would have to load again after each eviction.
        tables.set_cache_index_and_filter_blocks(True)
        tables.set_index_type(rocksdict.BlockBasedIndexType.two_level_index_search())
        tables.set_pin_top_level_index_and_filter(True)
        tables.set_pin_l0_filter_and_index_blocks_in_cache(True)
        if bloom_bits:
            tables.set_bloom_filter(bloom_bits, False)
            tables.set_partition_filters(True)
        options.set_block_based_table_factory(tables)
        options.set_max_open_files(table_descriptors())
        # RocksDB's cache of open files has shards, and each rounds its share of the limit up. The
        # default of 64 shards could exceed the limit by far, so use four.
        options.set_table_cache_num_shard_bits(2)
        options.set_write_buffer_size(memtable_bytes)
        options.set_compression_type(rocksdict.DBCompressionType.zstd())
        # Window -14 and strategy 0 are RocksDB's own defaults; 1 is the level.
        options.set_compression_options(-14, 1, 0, 0)
        # Sync SSTables in steps while they are written. One large sync would delay the log's syncs.
        options.set_bytes_per_sync(MiB)
        options.enable_statistics()
        options.set_keep_log_file_num(4)
        options.set_max_log_file_size(MiB)
        if further is not None:
            further(options)

    return tune


def write(store: rocksdict.Rdict, rows: Sequence[Row]) -> None:
    """Write one ``WriteBatch``. It fails instead of waiting during a write stall (``stalled``)."""
    batch = rocksdict.WriteBatch(raw_mode=True)
    put = batch.put
    delete = batch.delete
    for key, value in rows:
        if value is None:
            delete(key)
        else:
            put(key, value)
    options = rocksdict.WriteOptions()
    options.no_slowdown = True
    store.write(batch, options)


def _log_bytes(directory: Path) -> int:
    """The size of the files of the write-ahead log, which RocksDB may be deleting meanwhile."""
    size = 0
    for path in directory.glob("*.log"):
        with contextlib.suppress(OSError):
            size += path.stat().st_size
    return size


def stalled(error: Exception) -> bool:
    """Whether a write stall refused the write. Nothing was written, and a retry may succeed."""
    return str(error).startswith(_STALLED)


def checkpoint(store: rocksdict.Rdict, directory: Path) -> None:
    """Hard links to all SSTables, and a copy of the write-ahead log."""
    files = RealFiles()
    files.make_dir(directory.parent)
    # Without this flush, RocksDB would flush within the checkpoint, with the GIL held.
    store.flush(True)
    rocksdict.Checkpoint(store).create_checkpoint(str(directory))
    files.sync_dir(directory.parent)


def our_error(doing: str, error: Exception) -> StorageError:
    """Convert an error of rocksdict into dynamokv's matching error, whose text begins with
    ``doing``."""
    raise_interrupt(error)  # if the error only wraps an interrupt, such as Ctrl-C
    if isinstance(error, StorageError):
        return error
    if isinstance(error, rocksdict.DbClosedError):
        return StorageError(f"{doing}: {CLOSED}")
    kind = _error_type(error)
    if kind is DataDirLocked:
        return kind(
            f"{doing}: another engine is using the directory; every member needs its own data "
            f"directory ({error})"
        )
    return kind(f"{doing}: {error}{': free some disk space' if kind is DiskFull else ''}")


def _error_type(error: Exception) -> type[StorageError]:
    text = str(error)
    if text.startswith("Corruption"):
        return CorruptionError
    if "LOCK" in text and _mentions(text, _LOCKED, {errno.EAGAIN, errno.EACCES}):
        return DataDirLocked
    return DiskFull if _mentions(text, _FULL, FULL) else StorageError


def _mentions(text: str, signs: tuple[str, ...], numbers: Iterable[int]) -> bool:
    return any(sign in text for sign in (*signs, *map(os.strerror, numbers)))


PROBE_MARKERS: Final = 128
"""A reverse walk first looks for the first row of its range, to know where to stop. That search
gives up after this many deleted rows."""

PIECE_BYTES: Final = 64 * KiB
"""Read-ahead of a scan: large enough to need few calls, and small enough to waste little if the
scan ends early."""

_ABSENT = "key not found"


class BeforeBatch:
    """The state before a batch, for reads while the write-ahead log is being synced."""

    def __init__(self, before: rocksdict.Snapshot, batch: Sequence[Row]) -> None:
        self._before = before
        self._batch = batch

    def get(self, key: bytes) -> bytes | None:
        """The value before the batch, or ``None``."""
        try:
            value: bytes = self._before[key]
        except Exception as error:
            if str(error) != _ABSENT:
                raise
            return None
        return value

    def rows(self, start: bytes, end: bytes) -> list[Row]:
        """The batch's keys in this range with their earlier values, in key order."""
        keys = sorted({key for key, _ in self._batch if start <= key < end})
        return [(key, self.get(key)) for key in keys]


class RangeReader:
    """Reads the rows with start <= key < end in pieces, as of its creation. The iterator is
    released at its end, or by ``close``: an open one would keep the directory locked.

    With ``is_short``, it reads nothing ahead, and adds its blocks to the cache.
    """

    def __init__(
        self,
        store: rocksdict.Rdict,
        start: bytes,
        end: bytes,
        directory: Path,
        *,
        reverse: bool,
        is_short: bool,
    ) -> None:
        bounds = rocksdict.ReadOptions()
        bounds.set_iterate_upper_bound(end)
        bounds.fill_cache(is_short)  # type: ignore[call-arg]  # its stub lacks the argument
        rows = store.iter(bounds)
        if not reverse:
            rows.seek(start)
        else:
            # Find the range's first row, at which the walk is to stop.
            bounds.set_max_skippable_internal_keys(PROBE_MARKERS)
            probe = store.iter(bounds)
            probe.seek(start)
            with contextlib.suppress(Exception):  # the probe may give up, or meet damage
                probe.status()
                start = probe.key() if probe.valid() else end
            if start < end:
                rows.seek_to_last()
        self._last: bytes | None = None  # the iterator stays on this key until more is needed
        self._rows: rocksdict.RdictIter | None = rows
        self._start = start
        self._end = end  # the iterator points into this object
        self._reverse = reverse
        self._piece_bytes = 1 if is_short else PIECE_BYTES
        self._directory = directory

    def take(self) -> list[tuple[bytes, bytes]]:
        """The next rows. Empty only at the end. Damage raises an error of rocksdict."""
        rows = self._rows
        if rows is None:
            raise StorageError(f"cannot continue a scan of {self._directory}: {CLOSED}")
        taken: list[tuple[bytes, bytes]] = []
        size_bytes = 0
        # ``_last`` is set to ``final`` at the end of the range, so that the iterator moves no more.
        advance, final = (rows.prev, self._start) if self._reverse else (rows.next, self._end)
        while size_bytes < self._piece_bytes and self._last != final:
            if self._last is not None:
                advance()
            if (key := rows.key()) is None or key < self._start:
                self._last = final
                break
            value = rows.value()
            taken.append((key, value))
            self._last = key
            size_bytes += len(key) + len(value)
        if not taken:
            rows.status()
            self.close()
        return taken

    def close(self) -> None:
        """Release the iterator. Later reads raise ``StorageError``."""
        self._rows = None

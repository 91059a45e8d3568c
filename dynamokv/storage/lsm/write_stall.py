"""Write stalls: slow writers down when flushes or compactions are behind. Also switches memtables.

Writers can fill memtables faster than background jobs work them off. Memory and level 0 would then
grow without bound, and reads would slow down. But to stop all writes at a limit would make them
wait for seconds. So writes are slowed down before that limit.

When level 0 has many tables, or more bytes than one compaction takes, each write is delayed in
proportion to its size. So compactions can catch up before writes have to stop. When there is no
room at all, a write waits for a flush or a compaction, up to a time limit. Stalls are counted. A
refused write has had no effect.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final

from dynamokv.errors import DiskFull, StorageError
from dynamokv.limits import MiB
from dynamokv.storage.lsm.compaction.background_jobs import BackgroundJobs
from dynamokv.storage.lsm.compaction.job_threads import JobThreads
from dynamokv.storage.lsm.compaction.picker import backlog_steps
from dynamokv.storage.lsm.record_writer import storage_error
from dynamokv.storage.lsm.store import TableStore
from dynamokv.storage.lsm.tree import LevelTree
from dynamokv.storage.lsm.view import View
from dynamokv.storage.lsm.wal.log import WriteAheadLog
from dynamokv.util.logs import get_logger
from dynamokv.util.real_time import monotonic

FROZEN_MAX: Final = 2
"""Immutable memtables that may wait for a flush. With the active memtable, at most three are in
memory."""

LOG_FACTOR: Final = 4
"""Bound on the size of a log, as a multiple of ``memtable_bytes``. A log outgrows its memtable if
the same keys are overwritten."""

STALL_SECONDS_MAX: Final = 30.0
"""A write that waits longer than this is refused. A flush takes far less."""

SLOW_BYTES_PER_SECOND: Final = 64 * MiB
"""The write rate once level 0 has ``slow_tables`` tables, or as many bytes as two compactions take.
One more table, or one more compaction's worth of bytes, reduces the rate to a half. Two more reduce
it to a third, and so on. So compactions catch up before writes must stop."""

SLOW_PAUSE_SECONDS: Final = 0.00005
"""Shortest pause; smaller delays are added up until they reach it. The kernel needs half of this
time to wake a thread. Pauses are short and many, so that no single write bears the delay for many
others."""

CHECK_SECONDS: Final = 0.1
"""Longest sleep of a write that waits for room. Every finished job wakes it earlier. After each
sleep, the write checks its deadline and the health of the store again."""

SLOW_PAUSE_SECONDS_MAX: Final = 0.5
"""Longest pause. It keeps a single large batch from being delayed for seconds. With a lower limit,
batches of megabytes would outrun the compactions."""

ROTATE_RETRY_SECONDS: Final = 0.1
"""Time between two attempts to start a new log on a full disk."""

SYNC_AHEAD_BYTES: Final = 4 * MiB
"""Unsynced bytes of the log that trigger a background sync, if writers do not request syncs. So the
final sync of a log takes only a few milliseconds."""

_logger = get_logger("dynamokv.storage")


class WriteStall:
    """Write stall control of one store. Only the writing thread uses it.

    Args:
        background: the threads that run the flushes and compactions. If it is None, the writing
            thread runs these jobs itself (``work_off``).

    Attributes:
        stalls: writes that waited for room.
        stall_seconds: total time of all delays and waits.
    """

    def __init__(
        self,
        store: TableStore,
        wal: WriteAheadLog,
        background_jobs: BackgroundJobs,
        background: JobThreads | None,
    ) -> None:
        self._store = store
        self._wal = wal
        self._writer = wal.writer
        self._background_jobs = background_jobs
        self._background = background
        self.follow_options()
        self._check_at_bytes = self._next_check_bytes(0)
        self._rotate_at = 0.0  # after a failure, no new log is tried before this time
        self._bytes_at_last_delay: int | None = None  # written to the log
        self._overslept = 0.0  # seconds by which that delay was too long
        # How many compactions it would take to empty level 0, minus one. The number is computed
        # again when the store's tree is no longer ``_tree``.
        self._excess_steps = 0.0
        self._tree: LevelTree | None = None
        # ``stop_tables`` as configured. ``_stop_tables`` is lower while the disk is short of space.
        self._tables_max = store.options.stop_tables
        self.stalls = 0
        self.stall_seconds = 0.0

    def follow_options(self) -> None:
        """Take the sizes from the store's present options. Any thread may call this."""
        options = self._store.options
        self._slow_tables: int = options.slow_tables
        self._stop_tables: int = options.stop_tables
        self._memtable_bytes: int = options.memtable_bytes
        self._log_bytes: int = LOG_FACTOR * self._memtable_bytes

    def is_on(self, view: View) -> bool:
        """Whether ``make_room`` has anything to do. Checked before every write."""
        return (
            view.active.size_bytes >= self._memtable_bytes
            or self._writer.size_bytes >= self._check_at_bytes
            or view.level0_tables >= self._slow_tables
            or self._excess_steps > 0
            or self._wal.torn
        )

    def make_room(self) -> None:
        """Switch to a new memtable if the current one is full, and wait if background jobs are
        behind. If the store was opened on a full disk, its log may still be ``torn``: it ends in a
        damaged tail, which is the evidence of a data loss. Then first record that loss in the
        manifest, and cut the tail off.

        Raises:
            DiskFull, StorageError: there is no room, or the store failed.
        """
        if self._wal.torn:
            # In this order, a crash at any moment leaves evidence of the loss: either the tail or
            # the manifest's record. ``is_unhandled`` makes the next start report the loss again.
            self._store.record_loss(is_unhandled=True)
            self._wal.cut()
        if self._writer.size_bytes >= self._check_at_bytes:
            self._sync_ahead()
        if self._is_full() and monotonic() >= self._rotate_at:
            self.wait("flush", lambda: len(self._store.view.frozen) < FROZEN_MAX)
            self._rotate()
            self.work_off()
        if self._background is not None and (tree := self._store.view.tree) is not self._tree:
            self._tree = tree
            self._excess_steps = backlog_steps(tree, self._store.options) - 1
        excess = max(self._level0() - self._slow_tables + 1, self._excess_steps)
        if excess <= 0:
            self._bytes_at_last_delay = None
        elif self._level0() >= self._stop_tables:
            # ``_stop_tables`` is lowered while the disk is short of space. If the compaction finds
            # no room, the write is refused only at the configured limit, ``_tables_max``.
            may_refuse = self._level0() >= self._tables_max
            try:
                self.wait("merge", lambda: self._level0() < self._stop_tables)
            except DiskFull:
                if may_refuse:
                    raise
        elif self._background is not None:
            self._delay_write(excess)

    def _delay_write(self, excess: float) -> None:
        """Delay the writer for the bytes that were written since the last delay. ``excess``: by how
        many tables or compactions level 0 is too large."""
        written_bytes = self._writer.written_bytes
        if self._bytes_at_last_delay is None:
            self._bytes_at_last_delay = written_bytes
        new_bytes = written_bytes - self._bytes_at_last_delay
        due = new_bytes * excess / SLOW_BYTES_PER_SECOND - self._overslept
        if due >= SLOW_PAUSE_SECONDS:
            self._bytes_at_last_delay = written_bytes
            due = min(due, SLOW_PAUSE_SECONDS_MAX)
            before = monotonic()
            time.sleep(due)
            slept = monotonic() - before
            self._overslept = min(slept - due, SLOW_PAUSE_SECONDS_MAX)
            self.stall_seconds += slept

    def _next_check_bytes(self, size_bytes: int) -> int:
        """The log size at which ``make_room`` must run next: for a background sync or a new log."""
        following = size_bytes + SYNC_AHEAD_BYTES
        return min(following, self._log_bytes) if size_bytes < self._log_bytes else following

    def _sync_ahead(self) -> None:
        """Sync the log in the background, so that its final sync is short."""
        self._check_at_bytes = self._next_check_bytes(self._writer.size_bytes)
        self._wake_threads()

    def _wake_threads(self) -> None:
        if self._background is not None:
            self._background.wake()

    def work_off(self) -> bool:
        """Without background threads, run all due jobs now. True if any was done."""
        if self._background is not None:
            return False
        worked = False
        background_jobs = self._background_jobs
        while self._writer.failure is None and (
            background_jobs.flush_step() or background_jobs.merge_step()
        ):
            worked = True
        return worked

    def wake(self) -> None:
        """Start the jobs that a change of the tables has made due."""
        self._wake_threads()
        self.work_off()

    def flush_early(self) -> None:
        """Switch to a new memtable before the current one is full, if that needs no waiting."""
        if len(self._store.view.frozen) < FROZEN_MAX and not self._wal.torn:
            self._rotate()
            self.work_off()

    def _is_full(self) -> bool:
        return (
            self._store.view.active.size_bytes >= self._memtable_bytes
            or self._writer.size_bytes >= self._log_bytes
        )

    def _level0(self) -> int:
        return self._store.view.level0_tables

    def _rotate(self) -> None:
        """Switch to a new log and a new memtable. If no log can be created, the current ones stay
        in use, up to twice their size."""
        wal = self._wal
        # Synced before the next log has a record, so that a power cut removes only the end.
        self._writer.sync()
        part = wal.part()  # describes the finished log, which goes with the frozen memtable
        try:
            wal.begin(self._store.folder.take_number())
        except OSError as error:
            refusal = storage_error(
                f"{self._store.directory}: cannot create a new write-ahead log", error
            )
            if (
                self._writer.size_bytes >= 2 * self._log_bytes
                or self._store.view.active.size_bytes >= 2 * self._memtable_bytes
            ):
                raise refusal from error
            _logger.warning("%s", refusal)
            if self._background is not None:
                self._rotate_at = monotonic() + ROTATE_RETRY_SECONDS
            return
        self._check_at_bytes = self._next_check_bytes(0)
        self._store.freeze(part)
        self._wake_threads()

    def wait(self, kind: str, done: Callable[[], bool]) -> None:
        """Block until ``done()`` is true. ``kind`` names the background job that the caller waits
        for: "flush" or "merge"."""
        if done():
            return
        self.stalls += 1
        deadline = monotonic() + STALL_SECONDS_MAX
        while not done():
            self._writer.check()  # raises if the store takes no more writes
            if self._background is None:
                if not self.work_off() and not done():
                    raise self._no_room(kind)
            elif self._is_out_of_space(kind) or monotonic() > deadline:
                self._background.wake()
                raise self._no_room(kind)
            else:
                before = monotonic()
                self._background.wait(CHECK_SECONDS)
                self.stall_seconds += monotonic() - before

    def _is_out_of_space(self, kind: str) -> bool:
        """Whether the last job of this kind has failed, and did so because the disk is full."""
        trouble = self._background_jobs.trouble.get(kind)
        return trouble is not None and trouble.full

    def _no_room(self, kind: str) -> StorageError:
        where = self._store.directory
        trouble = self._background_jobs.trouble.get(kind)
        if trouble is not None and trouble.full:
            return DiskFull(
                f"{where}: the disk is too full for a background {kind} ({trouble.reason}): free "
                "some disk space"
            )
        because = f" ({trouble.reason})" if trouble is not None else ""
        return StorageError(
            f"{where}: writes are stalled: {len(self._store.view.frozen)} memtables and "
            f"{self._level0()} SSTables of level 0 wait for a {kind}{because}; try again later"
        )

"""Space accounting of an LSM store: says when it is full, and when to reclaim its garbage.

An LSM tree frees space only by writing new files. If it filled its volume, it could take neither
deletions nor the compactions that free their space, and would stay full for ever. The size of its
files is no good measure either, because it does not fall after a deletion. So the store estimates
how much of its files is still needed, and counts as full while some space is left.

*Garbage* is the overwritten and deleted rows that the files still hold, and *data* is the rest. A
*purge* is the background job that rewrites SSTables without their garbage. The *room* is the space
that the files may take. A setting, the volume and a disk quota may each restrict it, and the
smallest applies. The room is divided into a part for data, up to the *limit*, and the *headroom*::

    0                                  limit            limit + headroom
    | data                             | garbage, repair and compactions |

The *capacity* of a volume is its free space plus the store's files. The *cache bound* is the size
near which the member evicts cache entries. It may be below the limit, to leave space to other
programs.

Rules:

- The store is full when its data reaches the limit.
- Garbage does not count as data, so a deletion makes room even before a purge has shrunk the files.
- The headroom on a volume is at most 1 GiB, and at most half of the capacity. A fixed share of the
  volume would not do: a large disk may be mostly used by other programs, and still have all the
  space that a small store needs.
- The garbage is estimated by reading samples, but only after a change: an idle store reads nothing.

A purge is due in three cases:

1. The files exceed the limit by a quarter of the headroom, and at least that much is garbage
   (``measure``). If the share of garbage is worth a purge, the cache bound counts in place of the
   limit. Otherwise garbage would take the space that the cache bound leaves to the application.
2. Writes have paused after deletions (``_check_garbage``).
3. Writes go on, and deleted rows and old large values take a fifth of the files (also
   ``_check_garbage``). Overwritten small rows are left to the compactions that their writes cause,
   and so is garbage that is small compared with the write rate. Purging either kind would add much
   work, and the freed space would soon fill again. Nor is a purge due while partitions move in or
   out, because each step of the move would rewrite the tables.

Threads: the store's sync thread calls ``tick``, so no request waits for the volume's figures. Any
thread may call ``measure``.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice
from math import inf, log2
from pathlib import Path
from typing import Final

from dynamokv.errors import StorageError
from dynamokv.limits import KiB, MiB
from dynamokv.ports import Bound, CacheBound, Row
from dynamokv.storage.files import RealFiles
from dynamokv.storage.lasting import SAMPLE_ROWS, has_changed, lasting_share
from dynamokv.storage.lsm import garbage
from dynamokv.storage.lsm.compaction.background_jobs import BackgroundJobs
from dynamokv.storage.lsm.file_names import DAMAGED
from dynamokv.storage.lsm.memtable import ROW_OVERHEAD_BYTES, Memtable
from dynamokv.storage.lsm.record_writer import RecordWriter
from dynamokv.storage.lsm.store import TableStore
from dynamokv.storage.lsm.view import View
from dynamokv.storage.quota import Quota
from dynamokv.storage.volume import UNEVICTABLE_SHARE_MAX, Capacity, Crowding, default_bound
from dynamokv.util.classes import NamedTuple

HEADROOM_BYTES: Final = 512 * MiB
"""Enough for a compaction of level 0 and the flushes beside it."""

VOLUME_HEADROOM_BYTES_MAX: Final = 1024 * MiB
"""Enough for any compaction."""

SMALL_DISK_BYTES: Final = 2048 * MiB
"""With this capacity or less, the sizes of logs and tables are scaled down, because logs and
compactions of the usual sizes could fill the volume."""

NEAR: Final = 7 / 8
"""Below this share of the cache bound, garbage counts as data: an estimate would cost reads."""

MEASURES: Final = 64
"""The store is measured whenever it has written 1/64 of its headroom."""

CALM_MEASURES: Final = 4
"""The store is measured only whenever it has written 1/4 of its headroom, as long as the writes
cannot have filled the store or made a purge due (``_is_calm``)."""

QUIET_SECONDS: Final = 1.0
QUIET_BYTES: Final = 32 * KiB
"""Writes have paused if the log grew by less than ``QUIET_BYTES`` in ``QUIET_SECONDS``. The
threshold is above zero because even an idle member writes a little."""

QUIET_SHARE: Final = 1 / 8
QUIET_GARBAGE_BYTES: Final = 1 * MiB
"""In a pause, garbage is purged if it is at least ``QUIET_SHARE`` of the files, and at least
``QUIET_GARBAGE_BYTES``."""

TRAFFIC_SHARE: Final = 1 / 5
"""While writes go on, garbage is purged if it is this share of the files. A purge then writes at
most four bytes for each one that it frees. Deleted small rows count only half if the bytes written
since the last purge are at least as many as those rows take. That is typical of a queue, which
writes as much as it deletes."""

TRAFFIC_SECONDS: Final = 20.0
"""While writes go on, the garbage must also exceed what is written in this time."""

MOVE_SECONDS: Final = 30.0
"""A move of partitions counts as over if no range was dropped or received for this long."""

TRAFFIC_ESTIMATE_SECONDS: Final = 5.0
"""Shortest time between two estimates while writes go on."""

ROOMY_SHARE: Final = 1 / 8
ROOMY_SAMPLE_SECONDS: Final = 60.0
"""While writes go on, a store below ``ROOMY_SHARE`` of its limit updates ``lasting_bytes`` only
every ``ROOMY_SAMPLE_SECONDS``."""

SAMPLED_BYTES_MIN: Final = 256 * KiB
"""A smaller store is not sampled for ``lasting_bytes``, because it is too small to matter."""

ESTIMATED_BYTES_PER_SECOND: Final = 256 * MiB
ESTIMATE_SECONDS_MAX: Final = 60.0
"""Two estimates are a second apart for each 256 MiB of files, up to a minute. Each estimate takes
over a hundred random reads. Without this interval, a large store with a few deletions would make
those reads every second."""

TABLE_SHARE: Final = 1 / 16
"""A purge rewrites the tables that have at least this share of garbage. The threshold is lower if
the store as a whole has little garbage."""

QUICK_SHARE: Final = 1 / 4
"""The threshold that replaces ``TABLE_SHARE`` in a small space, where purges are frequent. It does
not apply while a write waits for room."""

_OUR_FILE_PREFIXES: Final = ("wal-", "table-", "manifest-", "build-")

DISK: Final = Bound(
    "disk", "the rest is kept for compactions", "delete keys, or free some disk space"
)

QUOTA: Final = Bound(
    "disk quota", "the rest is kept for compactions", "delete keys, or raise the quota"
)


@dataclass(frozen=True, slots=True)
class Room:
    """The space that a store may use.

    Attributes:
        bytes_max: the bound on its files.
        headroom_bytes: the part that is not for data.
        bound: what an error says if the store has reached ``bytes_max``.
        volume: what an error says if the store has filled its file system.
        is_enforced: writers wait for a purge when garbage takes half of the headroom. If False,
            writers do not wait, and garbage beyond half of the headroom counts as data.
        is_evictable: whether a row is a cache entry.
        start_key: the key of the row that a member has to write before it can serve. On a full
            disk, a part of the manifest's reserve file is freed for the first write of that row.
    """

    bytes_max: float = inf
    headroom_bytes: float = HEADROOM_BYTES
    bound: Bound = DISK
    volume: Bound = DISK
    is_enforced: bool = False
    is_evictable: Callable[[Row], bool] = field(default=lambda _: False)
    start_key: bytes | None = None


class _Limit(NamedTuple):
    """What a setting or the volume allows. Of several, the smallest applies."""

    limit_bytes: float
    headroom_bytes: float
    bound: Bound


class _Volume(NamedTuple):
    """The size of a volume, and the part of it that other programs leave to the store."""

    total_bytes: float
    capacity_bytes: float


def volume_of(directory: Path) -> tuple[int, int]:
    """The total and the free bytes of a directory's file system; zeros if they are unknown."""
    try:
        volume = os.statvfs(directory)
    except OSError:
        return 0, 0  # a write finds out what is wrong with the directory
    return volume.f_blocks * volume.f_frsize, volume.f_bavail * volume.f_frsize


def volume_bytes_at(directory: Path) -> int:
    """The size of the file system that a directory is on, or will be on; 0 if it is unknown."""
    totals = (volume_of(folder)[0] for folder in (directory, *directory.parents))
    return next(filter(None, totals), 0)


class Space:
    """The space of one store.

    Args:
        storage_bytes: returns the size of the store's files.

    Attributes:
        limit_bytes, headroom_bytes: as in the picture above.
        bound: describes for errors what sets the limit: a setting, the volume or a quota.
        free_bytes: the free space of the volume.
        cache_bound: the size of the cache bound, and whether other programs have made it small.
        full: ``bound`` while the data has reached the limit; otherwise ``None``.
        purge_share: if a purge is due, the least share of garbage for which a table is rewritten.
            If no purge is due, 0.
        on_garbage: called by ``tick`` while a purge is due. It has to make the writing thread call
            ``LSMEngine.reclaim``.
    """

    def __init__(
        self,
        store: TableStore,
        log: RecordWriter,
        jobs: BackgroundJobs,
        room: Room,
        *,
        storage_bytes: Callable[[], int],
        clock: Callable[[], float],
    ) -> None:
        self._store = store
        self._log = log
        self._jobs = jobs
        self._room = room
        self._storage_bytes = storage_bytes
        self._clock = clock
        self.limit_bytes = room.bytes_max - room.headroom_bytes
        self.headroom_bytes = room.headroom_bytes
        self.bound = room.bound
        self.full: Bound | None = None
        self.cache_bound = CacheBound(self.limit_bytes)
        self.free_bytes, self.purge_share = inf, 0.0
        self._capacity = Capacity()
        self._crowding = Crowding()
        self._volume: _Volume | None = None  # None if it is unknown, or a setting allows less
        self._total_bytes = 0.0  # the largest size that the volume has had
        self._quota = Quota(
            store.directory,
            lambda: _bytes_in(store.directory),
            lambda: volume_of(store.directory)[1],
        )
        # The jobs choose compactions that fit into the free space. And while space is short, they
        # do not throttle the purges and compactions that follow a move of partitions.
        jobs.free_bytes = self._free_bytes_now
        jobs.is_cramped = lambda: bool(self.is_near or self.scarce_bytes or room.is_enforced)
        # The estimated size of the unevictable data, and the tree of tables at that estimate.
        self._unevictable_bytes = 0.0
        self._unevictable_tree: object = None
        self.on_garbage: Callable[[], object] = lambda: None
        self._on_full: Callable[[Bound | None], None] = lambda _: None
        self._lock = threading.Lock()
        # The state of the store when ``measure`` last estimated its data, and the result.
        self._measured_state: object = None
        self._measured_bytes = 0.0
        self._written_bytes = 0  # the log's ``written_bytes`` at the last measurement
        self._replaced_bytes = 0  # the size of the rows that writes have hidden since then
        # The measured size of files, used space and data, each minus ``_written_bytes``. Adding the
        # log's present ``written_bytes`` gives an up-to-date size without another measurement.
        self._files_offset = self._used_offset = self._data_offset = 0.0
        # The time of the last check for a pause in the writes, and the log's written bytes then.
        self._checked_at = -inf
        self._written_at_check = 0
        # The active memtable of the last tick, and the largest size that a tick has seen it have.
        self._memtable: Memtable | None = None
        self._peak_bytes = 0
        # At the last estimate of ``_check_garbage``: the counts of deletions, the state of the
        # store, the time, and the log's written bytes.
        self._deletions = (0, 0)  # in memtables, and in tables
        self._estimated_state: object = None
        self._estimated_at = -inf
        self._written_at_estimate = 0
        self._written_at_purge = inf  # written to the log when an estimate last led to a purge
        # The store's count of dropped and received ranges, and when that last changed.
        self._moves = 0
        self._moved_at = -inf
        # At the last sample for ``lasting_bytes``: the time, the size of the files, and the result.
        self._sampled_at = -inf
        self._sampled_bytes = SAMPLED_BYTES_MIN
        self._data_share = 1.0  # the share of the files that is no garbage
        self._lasting_share = 1.0  # the share of that data that cannot be evicted

    @property
    def files_bytes(self) -> float:
        """About the size of the files, computed without any I/O."""
        return self._files_offset + self._log.written_bytes

    @property
    def used_bytes(self) -> float:
        """The bytes that count against the limit. The data always counts. Garbage beyond half of
        the headroom counts too, unless ``Room.is_enforced``. All writes since the last measurement
        count as new data."""
        return self._used_offset + self._log.written_bytes

    @property
    def data_bytes(self) -> float:
        """``used_bytes`` without any garbage. Eviction goes by this size, because evicted rows
        become garbage, and must not count any more."""
        return self._data_offset + self._log.written_bytes

    @property
    def lasting_bytes(self) -> float:
        """About the size of the data without garbage and cache entries."""
        # Near the limit, ``used_bytes`` has no garbage anyway.
        data_bytes = inf if self.is_near else self.files_bytes * self._data_share
        return min(self.used_bytes, data_bytes) * self._lasting_share

    @property
    def scarce_bytes(self) -> int:
        """The capacity, rounded to a power of two, if it is too small for the store's sizes of logs
        and tables; otherwise 0. The engine then scales these sizes down."""
        total, capacity = self._volume or (inf, inf)
        # With ``Room.is_enforced``, the store's sizes were already chosen for a small volume. They
        # need no further scaling while the capacity is more than half of the volume.
        is_sized = self._room.is_enforced and capacity > total / 2
        return 0 if is_sized or capacity > SMALL_DISK_BYTES else 1 << round(log2(capacity))

    @property
    def is_near(self) -> bool:
        """Whether the files are near the limit, so that a measurement reads from the tables."""
        return self.files_bytes >= self.limit_bytes * NEAR

    def watch(self, listener: Callable[[Bound | None], None]) -> None:
        """Call the listener with ``full``: now, and after each change."""
        with self._lock:
            self._on_full = listener
            listener(self.full)

    def open(self) -> None:
        """Take the first measurement."""
        self._read_volume()
        self.measure()
        if self._volume and self.data_bytes > self.cache_bound.bytes:
            # There is more data than the cache bound allows, so there was more space when it was
            # written. On ZFS, a volume shrinks when other datasets fill the pool. Assume a
            # proportionally larger volume, so that the missing space counts as taken by others.
            self._total_bytes *= self.data_bytes / self.cache_bound.bytes
            self._read_volume()
            self.measure()

    def close(self) -> None:
        """Forget the listeners and the memtable."""
        self._memtable = None
        self._on_full = lambda _: None
        self.on_garbage = lambda: None

    def note_write(self, replaced_bytes: int = 0) -> None:
        """Measure if enough has changed. ``replaced_bytes``: the size of the rows that the write
        has overwritten or deleted."""
        self._replaced_bytes += replaced_bytes
        changed_bytes = self._log.written_bytes - self._written_bytes + self._replaced_bytes
        if changed_bytes * MEASURES < self.headroom_bytes:
            return
        if changed_bytes * CALM_MEASURES >= self.headroom_bytes or not self._is_calm():
            self.measure()

    def _is_calm(self) -> bool:
        """Whether a measurement would cost reads, and find neither a full store nor a due purge."""
        limit = self.limit_bytes
        may_purge = (
            self.files_bytes >= limit + self.headroom_bytes / 4 and not self._jobs.is_purging
        )
        return self.is_near and self.used_bytes < limit and not (self.full or may_purge)

    def tick(self) -> None:
        """Update the figures of the volume and the store, and ask for a purge if one is due."""
        self._read_volume()
        now = self._clock()
        written_bytes = self._log.written_bytes
        if (active := self._store.view.active) is not self._memtable:
            self._memtable = active
            self._peak_bytes = 0
        self._peak_bytes = max(self._peak_bytes, active.size_bytes)
        if now - self._checked_at < QUIET_SECONDS:
            self.note_write()
        else:
            is_quiet = written_bytes - self._written_at_check < QUIET_BYTES
            self._checked_at = now
            self._written_at_check = written_bytes
            self.measure()
            self._check_garbage(now, is_quiet=is_quiet)
            self._sample_lasting(now, is_quiet=is_quiet)
        if self.purge_share and self._log.failure is None:
            self.on_garbage()

    def measure(self, needed_bytes: int = 0, *, always_estimates: bool = False) -> None:
        """Find out whether the store is full, and whether a purge is due. ``needed_bytes``: the
        room that a waiting write needs, which may make a purge due sooner. ``always_estimates``:
        estimate the garbage even if the files are far below the cache bound."""
        with self._lock:
            limit = self.limit_bytes
            headroom = self.headroom_bytes
            written = self._log.written_bytes
            view = self._store.view
            # While this stays the same, so does the garbage, and the last estimate still holds.
            state = (written, view.active.size_bytes, view.tree)
            files_bytes = self._storage_bytes()
            cache_bytes = self._cache_bytes(files_bytes)
            if files_bytes + needed_bytes < cache_bytes * NEAR and not always_estimates:
                # There is much room, so the garbage may count as data.
                data_bytes = float(files_bytes)
                self._measured_state = None
            elif self._measured_state == state and not needed_bytes:
                data_bytes = self._measured_bytes
            else:
                data_bytes = self._measured_bytes = min(files_bytes, self._estimate_data_bytes())
                self._measured_state = state
                self._purge_if_too_large(data_bytes, files_bytes, needed_bytes, cache_bytes)
            used = (
                data_bytes
                if self._room.is_enforced
                else max(data_bytes, files_bytes - headroom / 2)
            )
            self._written_bytes = written
            self._replaced_bytes = 0
            self._files_offset = files_bytes - written
            self._used_offset = used - written
            self._data_offset = data_bytes - written
            # If the volume does not set the limit, the store counts as having all of it.
            total, capacity = self._volume or (1, 1)
            # ``judge`` adds whether the volume is *crowded*: other programs have made the bound
            # small.
            self.cache_bound = self._crowding.judge(data_bytes, cache_bytes, capacity / total)
            full = self.bound if used >= limit else None
            if self.full != full:
                self.full = full
                self._on_full(full)

    def _purge_if_too_large(
        self, data_bytes: float, files_bytes: int, needed_bytes: int, cache_bytes: float
    ) -> None:
        """Make a purge due if garbage makes the files exceed their bound by a quarter of the
        headroom. The ``needed_bytes`` of a waiting write are added to the size of the files."""
        garbage_bytes = files_bytes - data_bytes
        # At the cache bound, a purge must be worth its cost: it needs a minimum share of garbage.
        # With less garbage, the bound is the limit instead, so the purge comes later.
        is_worthwhile = garbage_bytes >= files_bytes * TABLE_SHARE
        bound_bytes = cache_bytes if is_worthwhile else self.limit_bytes
        excess_bytes = files_bytes + needed_bytes - bound_bytes
        if min(garbage_bytes, excess_bytes) >= self.headroom_bytes / 4:
            is_quick = self._room.is_enforced and not needed_bytes
            self._want_purge(data_bytes, files_bytes, is_quick=is_quick)

    def check_cache_entries(self, batch: Sequence[Row]) -> None:
        """Raise ``DiskFull`` if these rows would bring cache entries far beyond the limit. A full
        member gets no new writes, but the copies that other members send to repair it would still
        fill its volume to the last byte."""
        is_beyond = self.data_bytes >= self.limit_bytes + self.headroom_bytes / 4
        if is_beyond and self.cache_bound.is_crowded and any(map(self._room.is_evictable, batch)):
            raise self.bound.refusal()

    def _cache_bytes(self, files_bytes: int) -> float:
        """Compute the cache bound. It is raised if the data that cannot be evicted needs more
        space, but never above the limit."""
        volume = self._volume
        view = self._store.view
        limit = self.limit_bytes
        if volume is None or self._room.bytes_max < inf:
            return limit
        # ``default_bound`` is the capacity without a part that is spared for the application. It is
        # higher if its last argument, the data that cannot be evicted, needs that.
        least_bytes = default_bound(*volume, 0)
        if least_bytes >= limit or files_bytes < least_bytes * UNEVICTABLE_SHARE_MAX:
            return min(limit, least_bytes)
        if self._unevictable_tree is not view.tree:
            with suppress(StorageError, OSError):  # reads and scrubs report the damage
                share = garbage.share_that_stays(view, self._room.is_evictable)
                self._unevictable_bytes = share * _table_bytes(view)
                self._unevictable_tree = view.tree
        return min(limit, default_bound(*volume, self._unevictable_bytes))

    def _check_garbage(self, now: float, *, is_quiet: bool) -> None:
        """Estimate the garbage if that is due and the store has changed, and ask for a purge if
        there is enough. ``is_quiet``: writes have paused."""
        files_bytes = self._storage_bytes()
        since_estimate = now - self._estimated_at
        interval = min(files_bytes // ESTIMATED_BYTES_PER_SECOND, ESTIMATE_SECONDS_MAX)
        if self._moves != self._store.moves:  # a partition has moved in or out
            self._moves = self._store.moves
            self._moved_at = now
        if not is_quiet:
            interval = max(interval, TRAFFIC_ESTIMATE_SECONDS)
        is_moving = not is_quiet and now < self._moved_at + MOVE_SECONDS
        if self._jobs.is_purging or is_moving or since_estimate < interval:
            return
        view = self._store.view
        written = self._log.written_bytes
        # ``dropped`` are the key ranges that the store has given up, but the table still holds.
        deletions = (
            sum(memtable.deletions for memtable in view.memtables()),
            sum(table.deletions + len(table.dropped) for table in view.tree.tables()),
        )
        # ``view.rows`` are the rows of the active memtable.
        state: object = (view.tree, len(view.rows), view.active.size_bytes // QUIET_BYTES)
        # The least garbage that is worth a purge.
        least_bytes = min(QUIET_GARBAGE_BYTES, self._room.headroom_bytes / 8)
        if is_quiet and any(deletions) and deletions != self._deletions:
            # A pause after deletions: all garbage counts.
            self._deletions = deletions
            least_bytes = max(least_bytes, files_bytes * QUIET_SHARE)
            garbage_bytes = (
                files_bytes - self._estimate_data_bytes() if files_bytes >= least_bytes else 0
            )
        elif state != self._estimated_state:
            # Any other change: count only the garbage that compactions will not soon remove.
            rate = 0 if is_quiet else (written - self._written_at_estimate) / since_estimate
            least_bytes = max(least_bytes, files_bytes * TRAFFIC_SHARE)
            traffic_bytes = rate * TRAFFIC_SECONDS
            garbage_bytes = (
                self._bytes_worth_purging(view)
                if files_bytes >= max(least_bytes, traffic_bytes)
                else 0
            )
            if traffic_bytes > least_bytes:
                least_bytes = traffic_bytes
                state = None  # so that it is judged again when the write rate falls
        else:
            return
        self._estimated_state = state
        self._estimated_at = now
        self._written_at_estimate = written
        if not any(deletions):
            self._deletions = deletions
        if garbage_bytes >= least_bytes:
            self._written_at_purge = written
            self._want_purge(
                files_bytes - garbage_bytes,
                files_bytes,
                is_quick=self._room.is_enforced and not is_quiet,
            )

    def _sample_lasting(self, now: float, *, is_quiet: bool) -> None:
        """Estimate the shares for ``lasting_bytes``, if the store has changed enough."""
        files = self._storage_bytes()
        limit = self.limit_bytes
        view = self._store.view
        interval = ROOMY_SAMPLE_SECONDS if files < limit * ROOMY_SHARE else TRAFFIC_ESTIMATE_SECONDS
        is_due = is_quiet or now - self._sampled_at >= interval
        size = max(files, SAMPLED_BYTES_MIN)
        if not is_due or not has_changed(self._sampled_bytes, size, limit):
            return
        self._sampled_at = now
        self._sampled_bytes = size
        is_evictable = self._room.is_evictable
        lasting = float(self._store.manifest.writer.size_bytes)
        for memtable in view.memtables():
            rows = memtable.rows.copy()  # another thread writes to it
            sample = islice(rows.items(), 0, None, max(1, len(rows) // SAMPLE_ROWS))
            size_bytes = memtable.size_bytes - len(rows) * ROW_OVERHEAD_BYTES
            lasting += size_bytes * lasting_share(sample, is_evictable)
        with suppress(StorageError, OSError):  # reads and scrubs report the damage
            lasting += _table_bytes(view) * garbage.share_that_stays(view, is_evictable)
            data = max(self._estimate_data_bytes(), 1)
            self._data_share = min(1, data / files)
            self._lasting_share = min(1, lasting / data)

    def _bytes_worth_purging(self, view: View) -> float:
        """The garbage that counts while writes go on: old large values, deleted small rows, and
        garbage in the current log. The log's garbage is estimated as the bytes by which its
        memtable has shrunk from its peak."""
        large_share = small_share = 0.0
        with suppress(StorageError, OSError):  # reads and scrubs report the damage
            large_share, small_share = garbage.shares_worth_purging(view)
        large_bytes = large_share * _table_bytes(view)
        small_bytes = small_share * _table_bytes(view)
        if self._log.written_bytes - self._written_at_purge >= small_bytes:
            small_bytes /= 2  # as much was written since the last purge, as in a queue
        in_log = self._peak_bytes - view.active.size_bytes if view.active is self._memtable else 0
        return large_bytes + small_bytes + in_log

    def _want_purge(self, data_bytes: float, files_bytes: int, *, is_quick: bool = False) -> None:
        """Make a purge due, unless one is running. With ``is_quick``, the purge rewrites only the
        tables with the most garbage."""
        if not self._jobs.is_purging:
            share = 1 - data_bytes / files_bytes
            self.purge_share = min(QUICK_SHARE, share) if is_quick else min(TABLE_SHARE, share / 2)

    def _estimate_data_bytes(self) -> float:
        """About the size of the files after a flush and a purge."""
        view = self._store.view
        share = 0.0
        with suppress(StorageError, OSError):  # reads and scrubs report the damage
            share = garbage.share_of_store(view)
        unflushed_bytes = sum(
            memtable.size_bytes - len(memtable.rows) * ROW_OVERHEAD_BYTES
            for memtable in view.memtables()
        )
        return (
            _table_bytes(view) * (1 - share)
            + unflushed_bytes
            + self._store.manifest.writer.size_bytes
        )

    def _volume_now(self) -> tuple[int, int]:
        """The total and the free bytes of the volume; zeros for a simulated disk."""
        store = self._store
        return volume_of(store.directory) if isinstance(store.files, RealFiles) else (0, 0)

    def _free_bytes_now(self) -> float:
        """The free space within the quota, read afresh. The attribute ``free_bytes`` is from the
        last tick, when a compaction that has since ended may have taken space."""
        total, free = self._volume_now()
        return min(free if total else inf, max(self._quota.bytes - self._storage_bytes(), 0))

    def _read_volume(self) -> None:
        """Set the limit and the headroom from the volume's present figures and the quota."""
        room = self._room
        directory = self._store.directory
        total, free = self._volume_now()
        limit = _Limit(room.bytes_max - room.headroom_bytes, room.headroom_bytes, room.bound)
        volume = None
        if total:
            headroom = min(room.headroom_bytes, VOLUME_HEADROOM_BYTES_MAX)
            # The output of a running compaction takes free space for a moment only, so it belongs
            # to the capacity. The store's own count lacks that output, so the directory is listed
            # to find it, but only if space is short.
            in_directory_bytes = _bytes_in(directory) if free < 2 * headroom else 0
            store_bytes = self._storage_bytes()
            refusals = self._log.quota_refusals + self._jobs.quota_refusals
            # The quota probe (see below) allocates space, which on tmpfs is memory. So the probe
            # must stay within ``bytes_max`` too.
            probe_bytes_max = min(headroom, max(room.bytes_max - store_bytes, 0))
            is_full = self.full is QUOTA
            # A quota is found by a *probe*, which tries to allocate space. ``follow`` makes one if
            # the store has grown or a write was refused, and updates ``_quota.bytes``.
            self._quota.follow(
                store_bytes, probe_bytes_max, refusals, self._clock(), is_full=is_full
            )
            capacity = int(
                max(min(free + max(in_directory_bytes, store_bytes), total, self._quota.bytes), 1)
            )
            capacity = self._capacity.smoothed(capacity, self._clock())
            headroom = min(headroom, capacity / 2)
            bound = QUOTA if capacity == self._quota.bytes else room.volume
            of_volume = _Limit(capacity - headroom, headroom, bound)
            self._total_bytes = max(self._total_bytes, total)
            if of_volume < limit:  # compares ``limit_bytes`` first
                limit = of_volume
                volume = _Volume(self._total_bytes, capacity)
        with self._lock:
            self.limit_bytes, self.headroom_bytes, self.bound = limit
            self._volume = volume
            self.free_bytes = free if total else inf


def _table_bytes(view: View) -> int:
    return sum(table.size_bytes for table in view.tree.tables())


def _bytes_in(directory: Path) -> int:
    """The size of the files that a store writes, without those that it has set aside."""
    size_bytes = 0
    with suppress(OSError), os.scandir(directory) as entries:
        for entry in entries:
            if entry.name.startswith(_OUR_FILE_PREFIXES) and not entry.name.endswith(DAMAGED):
                with suppress(FileNotFoundError):
                    size_bytes += entry.stat().st_size
    return size_bytes

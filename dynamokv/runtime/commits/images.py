"""Copy-on-write for a backup: keeps the atomic rows of one member as they were at one instant
between two batches of writes, the *cut*.

Atomic rows hold the keys that Paxos decides, including all keys that transactions write.
A backup reads for a long time, while writes go on. If it read the present rows, it could save one
half of a transaction. So before a batch first changes an atomic row after the cut, the store gets a
copy of it: its *image*, whose key is the row's key with a prefix. ``keep`` is called before each
batch, and ``records`` and ``heads`` read for the backup. All may wait for the disk, so they run off
the event loop, and beside each other.

Rules:
    - A missing row gets an empty image. Otherwise the backup would have keys that were created
      after the cut.
    - A reader takes the row first, and the image second. In the other order, it could find no
      image, and then read a row that a batch has changed in between. With this order, readers need
      no lock, and hold up no commit.
    - Listings include the images. Otherwise the backup would lack keys that were removed after the
      cut.
    - Images are rows, so any engine can keep them. They are never synced: a restart ends them.
    - An error or a lack of room ends the snapshot, and never fails a write. ``loss`` is set before
      the batch is applied, so a read is correct if ``loss`` is still unset afterwards.
"""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import groupby
from math import inf
from pathlib import Path
from typing import Final

from dynamokv.errors import DiskFull, StorageError
from dynamokv.limits import MiB
from dynamokv.ports import Bounded, Range, Row, StorageEngine
from dynamokv.protocol.base.cleared import as_listed, as_saved
from dynamokv.records import keys as row_keys
from dynamokv.records.record import without_values
from dynamokv.ring.record import ClearMark
from dynamokv.runtime.commits.heads import heads_of
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.walks import walk
from dynamokv.util.logs import get_logger
from dynamokv.wire.messages.snapshots import SnapshotLoss

log = get_logger("dynamokv.storage")

PAGE_ROWS: Final = 512
PAGE_BYTES: Final = MiB
PAGE_SECONDS: Final = 0.05
"""One read for the backup ends when it reaches any of these three bounds, but takes at least one
row. The time limit matters when the rows have to come from a slow disk. Images are also written in
pieces of about ``PAGE_BYTES``."""

FREE_SHARE_MIN: Final = 1 / 16
"""Images may take half of a store's free room. The snapshot also ends before a batch would leave
less than this share of the store's size limit free. A store begins to refuse cache entries when
only 1/20 is free, so with this margin no write is refused because of images."""

READ_SECONDS_MAX: Final = 2.0
"""The longest that a batch waits for the reads of its images. Those reads run one after another, so
without a limit a large batch on a slow disk could outlast the timeouts of its writes."""

VOLUME_RESERVE_BYTES: Final = 256 * MiB
"""If an engine reports no bound, images may take half of what its volume has free beyond this."""

UNMEASURED_BYTES_MAX: Final = 256 * MiB
"""The most bytes of images in a store that has neither a size limit nor a directory."""

SKIPPED_ROWS_MAX: Final = 8
"""Once a scan for some keys has passed this many unwanted rows in a row, it ends, and the remaining
keys are looked up one by one."""


class PageBudget:
    """The work that is left for one read."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._until = clock() + PAGE_SECONDS
        self._rows = PAGE_ROWS
        self._bytes = PAGE_BYTES

    def add(self, key: bytes, row: bytes | None) -> None:
        self._rows -= 1
        self._bytes -= len(key) + len(row or b"")

    @property
    def is_full(self) -> bool:
        return self._rows <= 0 or self._bytes <= 0 or self._clock() >= self._until

    def take(self, rows: Iterator[Row], end: bytes) -> tuple[list[Row], bytes]:
        """Take rows until the budget is used up, but at least one. Returns them and the key of the
        next row, or ``end`` if no row is left."""
        taken: list[Row] = []
        for key, row in rows:
            if taken and self.is_full:
                return taken, key
            taken.append((key, row))
            self.add(key, row)
        return taken, end


class Images:
    """The images of one snapshot.

    Args:
        partitions: the partitions that the snapshot covers.
        clears: the ring's clear marks at the cut, which hide the keys of cleared caches.
        directory: the store's directory, if it has one.

    Attributes:
        prefix: the prefix of the keys of its images.
        is_cut: the cut has passed. A backup pauses the commits, and ``snapshots.py`` sets this once
            the batch that was under way has ended. That batch belongs to the snapshot.
        size_bytes: the size of its images, with their keys.
        loss: why the snapshot has ended; false while it has not.
    """

    def __init__(
        self,
        id: bytes,
        engine: StorageEngine,
        partitions: Sequence[int],
        clears: Sequence[ClearMark],
        directory: Path | None,
        clock: Callable[[], float],
    ) -> None:
        self.prefix = row_keys.IMAGES + id
        self.is_cut = False
        self.size_bytes = 0
        self.loss = SnapshotLoss.NONE
        # The key ranges of the snapshot: those of its partitions, and that of its own images.
        self._ranges = [
            *map(row_keys.partition_range, partitions),
            (self.prefix, row_keys.end_of_prefix(self.prefix)),
        ]
        self._engine = engine
        self._heads = heads_of(engine)  # reads *heads*: rows that may lack their values
        self._bounded = engine if isinstance(engine, Bounded) else None
        self._clears = clears
        self._directory = directory
        self._clock = clock

    def lose(self, loss: SnapshotLoss) -> None:
        """End the snapshot. If it has ended already, the earlier reason is kept."""
        self.loss = self.loss or loss

    def before_bypass(self, changes: Sequence[Range]) -> None:
        """These ranges change outside any batch, and so get no images. That ends the snapshot if it
        has rows there."""
        if any(start < high and low < end for start, end in changes for low, high in self._ranges):
            self.lose(SnapshotLoss.RANGE_CHANGED)

    # --- before a batch ---------------------------------------------------------------------------

    def keep(self, batch: Sequence[Row]) -> None:
        """Store the images that this batch needs, or end the snapshot. It never raises."""
        if self.loss or not self.is_cut:
            return
        try:
            self._keep(batch)
        except DiskFull:
            self.lose(SnapshotLoss.NO_ROOM)
        except Exception as error:  # a foreign engine may raise anything; the write goes on
            log.warning("cannot keep a row for a backup: %s", error)
            self.lose(SnapshotLoss.DISK_ERROR)

    def _keep(self, batch: Sequence[Row]) -> None:
        images: list[Row] = []
        size_bytes = 0
        until = self._clock() + READ_SECONDS_MAX
        for key in filter(row_keys.is_atomic_row, dict(batch)):
            if self._clock() > until:
                raise StorageError(f"the reads for one batch take over {READ_SECONDS_MAX:g} s")
            if self._heads.get(self.prefix + key) is None:
                row = self._engine.get(key) or b""
                images.append((self.prefix + key, row))
                size_bytes += len(self.prefix) + len(key) + len(row)
            if size_bytes >= PAGE_BYTES:  # a batch of deletes may replace gigabytes
                left = until - self._clock()  # a write stall would hold the batch up anyway
                self._store(images, size_bytes, batch)
                images = []
                size_bytes = 0
                until = self._clock() + left
                if self.loss:
                    return
        # Even without new images, this batch may need the room that the existing images take.
        if images or self.size_bytes:
            self._store(images, size_bytes, batch)

    def _store(self, images: list[Row], size_bytes: int, batch: Sequence[Row]) -> None:
        if self.size_bytes + size_bytes > self._bytes_max(size_bytes, batch):
            self.lose(SnapshotLoss.NO_ROOM)
        elif images:
            self.size_bytes += size_bytes
            self._engine.apply(images, sync=False)

    def _bytes_max(self, added_bytes: int, batch: Sequence[Row]) -> float:
        """The most that the images may take, once these bytes are added before this batch."""
        if (store := self._bounded) is not None and (limit_bytes := store.limit_bytes) < inf:
            free_bytes = limit_bytes * (1 - store.used_share) - added_bytes
            left_bytes = free_bytes - sum([len(row) for _, row in batch if row])
            return free_bytes / 2 if left_bytes >= limit_bytes * FREE_SHARE_MIN else 0
        if self._directory is None:
            return UNMEASURED_BYTES_MAX
        volume = os.statvfs(self._directory)
        return (volume.f_bavail * volume.f_frsize - VOLUME_RESERVE_BYTES) / 2

    # --- for the backup ---------------------------------------------------------------------------

    def records(self, keys: Sequence[bytes]) -> dict[bytes, bytes]:
        """The records that these keys had at the cut, for as many of the keys, in their order, as
        fit into one page. A missing row has an empty record."""
        page = PageBudget(self._clock)
        records_at_cut = dict[bytes, bytes]()
        for key, row in self._present(keys):
            image = self._engine.get(self.prefix + key) if self.size_bytes else None
            record = (row or b"") if image is None else image
            # Values that a clear mark hides are shown as expired.
            records_at_cut[key] = record and as_saved(self._clears, key, record)
            page.add(key, max(record, row or b"", key=len))
            if page.is_full:
                break
        return records_at_cut

    def _present(self, keys: Sequence[bytes]) -> Iterator[Row]:
        """The present rows of these keys. The LSM engine caches what ``get`` reads, so neighbours
        are read in a scan. Otherwise a backup would push the application's rows out of that
        cache."""
        engine = self._engine
        for _, group in groupby(keys, row_keys.partition_of):
            run = [*group]
            left = deque(run)
            if isinstance(engine, LSMEngine) and len(run) > 1 and run == sorted(run):
                skipped = 0
                for key, row in engine.scan(run[0], run[-1] + b"\0"):
                    skipped += 1
                    while left and left[0] <= key:
                        wanted = left.popleft()
                        skipped = 0
                        yield wanted, row if wanted == key else None
                    if skipped >= SKIPPED_ROWS_MAX:
                        break
            yield from ((key, engine.get(key)) for key in left)

    def heads(self, partitions: Sequence[int], start: bytes) -> tuple[dict[bytes, bytes], bytes]:
        """Read one page of the atomic rows that these partitions had at the cut, from ``start`` on
        and without their values. Returns the rows and the key at which the next page starts. That
        key is empty after the last page."""
        prefix = self.prefix
        heads_at_cut = dict[bytes, bytes]()
        row_budget = PageBudget(self._clock)
        image_budget = PageBudget(self._clock)
        # Only the value of a row says whether a clear has deleted it.
        read = partial(rows_in, self._engine, whole=bool(self._clears))
        for partition in partitions:
            _, atomic_start = row_keys.ordinary_range(partition)  # atomic rows follow the others
            _, end = row_keys.partition_range(partition)
            first = max(start, atomic_start)
            if first >= end:
                continue
            rows, until = row_budget.take(read(first, end), end)
            images, until = image_budget.take(read(prefix + first, prefix + until), prefix + until)
            until = until.removeprefix(prefix)
            at_cut = dict(rows)
            at_cut |= {key[len(prefix) :]: image for key, image in images if image is not None}
            for key, row in sorted(at_cut.items()):
                if row and key < until:
                    heads_at_cut[key] = without_values(as_listed(self._clears, key, row))
            if until < end or row_budget.is_full or image_budget.is_full:
                return heads_at_cut, until
        return heads_at_cut, b""


def rows_in(engine: StorageEngine, start: bytes, end: bytes, whole: bool = False) -> Iterator[Row]:
    """The rows of a range, or their heads, at a cost that depends on how many are taken. A key
    without a row may come with ``None``. With ``whole``, the rows always have their values."""
    if isinstance(engine, LSMEngine):  # its walks fill the cache, and its scans do not
        # ``snapshot=True``: the scan shows no write that comes after its start.
        return (
            engine.scan(start, end) if whole else heads_of(engine).scan(start, end, snapshot=True)
        )
    return walk(engine, start, end, reverse=False)


def has_images(engine: StorageEngine) -> bool:
    """Whether a store that has just been opened may have images. It blocks."""
    try:
        return any(rows_in(engine, row_keys.IMAGES, row_keys.END_OF_IMAGES))
    except StorageError:
        return True

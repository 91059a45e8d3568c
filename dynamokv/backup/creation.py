"""Incremental backups: copies only what has changed since the last backup.

Reading every value of a large ring each night would take hours. So the partitions that have not
changed are taken over from the last backup unread. The keys of the other partitions are listed and
compared with the last backup, and only the records that differ are copied.

A backup's *lists* name each of its keys, and say where the record is: in its own data files, or in
those of an earlier backup. Three objects do the work: ``RingRows`` reads the ring, ``Earlier`` says
what the last backup already has, and ``BackupWriter`` writes the new files.

A *row* is a key as a member stores it. Its *row key* is its partition, a keyspace byte, and then
the bucket and the key. Its *record* has all its versions. A *head* is a record without the values.

A partition's *fingerprint* is a hash of its state, which every write changes. A partition is
unchanged if a quorum of its owners confirms the fingerprint that the last backup has for it, and
none of its keys has expired since.

Rules:
    - Each backup lists all its keys, so it can be restored without the lists of other backups.
      Deleted keys are not listed.
    - The ring's keys are listed page by page. If most keys of a page have changed, the next pages
      are requested with their values. Otherwise the few changed records are read separately.
    - A snapshot shows all atomic keys as of one instant. It is needed only if a changed partition
      has atomic keys. If no such partition has changed since before this backup began, all atomic
      keys are as they were at that beginning.
    - If every attempt loses its snapshot, the backup is made without one, because a full or damaged
      ring needs a backup most. Its manifest says so. Without ``accept_no_snapshot``, the call then
      raises an error, and deletes no older backup.
"""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Iterator
from contextlib import closing
from itertools import starmap

from dynamokv.api.blocking import BlockingStore
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.backup.catalog import BackupManifest, Catalog
from dynamokv.backup.earlier import Earlier
from dynamokv.backup.pruning import prune
from dynamokv.backup.targets import open_target
from dynamokv.backup.writer import BackupWriter
from dynamokv.bulk.attempts import no_snapshot, read_snapshot, warn_of_no_snapshot
from dynamokv.bulk.hinted_writes import warn_of_hints
from dynamokv.bulk.pace import Pacer
from dynamokv.bulk.progress import SHARE, Progress, Report
from dynamokv.bulk.ring_rows import RingRows
from dynamokv.bulk.snapshot import SnapshotLost
from dynamokv.bulk.snapshot_rows import OrdinaryRows
from dynamokv.errors import UsageError, repr_of
from dynamokv.records import record as records
from dynamokv.records.keys import ROW_PREFIX_BYTES, is_atomic_name, partition_of
from dynamokv.util.classes import NamedTuple


class _SummaryFields(NamedTuple):
    name: str
    keys: int
    read: int
    copied: int
    size: int
    pruned: list[str]


class Summary(_SummaryFields):
    """The result of ``create``: the name and size of the new backup.

    Attributes:
        name: the name of the backup; pass it to ``restore`` or ``verify``.
        keys: the number of keys in the backup.
        read: the number of keys read from the ring; the other keys were unchanged since an earlier
            backup.
        copied: the number of bytes written by this backup.
        size: the bytes needed to restore the backup, including data reused from earlier backups.
        pruned: the names of the older backups that were deleted.
        consistent: whether all atomic keys were read as of one instant. This is an attribute only,
            and not an item of the tuple.
    """

    consistent: bool = False


def create(
    store: BlockingStore,
    place: str | os.PathLike[str],
    *,
    keep: int | None = None,
    share: float = SHARE,
    accept_no_snapshot: bool = False,
    progress: Report = lambda _: None,
) -> Summary:
    """Make an incremental backup of the whole ring, which keeps serving requests meanwhile.

    All atomic keys are read as of one instant, from a snapshot. A warning is logged if the backup
    may miss writes that have not reached their owners yet (hinted handoff).

    Args:
        store: a member or client of the ring.
        place: the backup target: a directory, or ``s3://BUCKET/PATH``. Values that earlier backups
            have stored there are not copied again.
        keep: the number of this ring's backups to retain, including the new backup. A faulty backup
            (without a snapshot, or with a missing file) never displaces a good backup. None retains
            all.
        share: above 0 and at most 1. While the ring's other requests are slowed down, the backup
            sends requests for only this fraction of the time, and pauses for the rest. On an idle
            ring, it never pauses.
        accept_no_snapshot: return normally if the backup had to do without a snapshot.
        progress: called with a ``Progress`` after each page of keys. If a snapshot is lost, the
            reports begin again at 0.

    Returns:
        A ``Summary`` with the name and size of the backup.

    Raises:
        UsageError: an argument is invalid.
        BackupError: the target cannot be read or written.
        NoSnapshot: the backup has no snapshot. It is kept and marked, and no other was deleted.
        DiskFull: the target directory is out of space.
        QuorumError, Overloaded: the ring did not answer for two minutes. The next backup reuses the
            data that was already copied.
    """
    if keep is not None and (type(keep) is not int or keep < 1):
        raise UsageError(
            f"keep must be the number of backups to retain, 1 or more, not {repr_of(keep)}"
        )
    pace = Pacer(store, share)
    with closing(open_target(place, writes=True)) as target:
        warn_of_hints(store, "backup")
        backup = _Backup(Catalog(target), Internals(store).clock.wall_ms(), progress)
        try:
            # Try without a snapshot first, because taking one pauses the members' writes.
            # ``read_snapshot`` calls ``attempt`` with each new snapshot, until one lasts.
            written = backup.attempt_if_ordinary(OrdinaryRows(store, pace))
            name, manifest = written or read_snapshot(store, pace, backup.attempt, "backup")
        except SnapshotLost as lost:
            name, manifest = backup.attempt(RingRows(store, pace))
            if not accept_no_snapshot:
                outcome = f". It is kept as {name}, and no older backup was deleted"
                raise no_snapshot("backup", lost.reason, outcome) from None
            warn_of_no_snapshot("backup", lost.reason)
        return backup.finish(name, manifest, keep)


def create_without_snapshot(
    store: BlockingStore, place: str | os.PathLike[str], progress: Report
) -> Summary:
    """``create`` for a ring that may itself hold half a transaction, because it was put together
    from the data of too few members. The backup is marked as one without a snapshot.
    """
    with closing(open_target(place, writes=True)) as target:
        backup = _Backup(Catalog(target), Internals(store).clock.wall_ms(), progress)
        return backup.finish(*backup.attempt(RingRows(store, Pacer(store, 1.0))), keep=None)


class _Backup:
    """The attempts of one backup. Each attempt writes a folder of its own. To the next attempt,
    that folder is an interrupted backup, whose values can be reused.

    Attributes:
        read, copied: the keys read and the bytes written by the attempts that have ended.
    """

    def __init__(self, catalog: Catalog, began_ms: int, progress: Report) -> None:
        self.read = self.copied = 0
        self._catalog = catalog
        self._began_ms = began_ms
        self._progress = progress

    def attempt(self, rows: RingRows) -> tuple[str, BackupManifest]:
        """Write the rows. Returns the name of the backup, and its manifest."""
        return self._write(rows, *self._begin(rows))

    def attempt_if_ordinary(self, rows: OrdinaryRows) -> tuple[str, BackupManifest] | None:
        """``attempt`` without a snapshot. Returns None if a changed partition has atomic keys."""
        name, earlier = self._begin(rows)
        if rows.has_atomic_rows(b"", without=earlier.unchanged):  # The empty prefix matches all.
            return None
        return self._write(rows, name, earlier)

    def finish(self, name: str, manifest: BackupManifest, keep: int | None) -> Summary:
        """Check the files of the new backup, and delete the backups that ``keep`` leaves out."""
        self._catalog.refresh()
        self._catalog.check(manifest)
        pruned = prune(self._catalog, name, keep)
        self._progress(Progress(1.0, manifest.keys, self.copied))
        made = Summary(name, manifest.keys, self.read, self.copied, manifest.needed_bytes, pruned)
        made.consistent = bool(manifest.consistent)
        return made

    def _begin(self, rows: RingRows) -> tuple[str, Earlier]:
        catalog = self._catalog
        catalog.refresh()
        name = catalog.new_name(self._began_ms)
        ring_id, _ = rows.ring
        return name, Earlier(catalog, ring_id, self._began_ms, rows.confirmed)

    def _write(self, rows: RingRows, name: str, earlier: Earlier) -> tuple[str, BackupManifest]:
        ring = rows.ring
        clock = rows.scope.clock
        target = self._catalog.target
        with closing(BackupWriter(target, name)) as writer:
            copier = _Copier(rows, writer, earlier)
            try:
                for done in copier.steps():
                    self._progress(Progress(done, writer.keys, self.copied + writer.copied))
                    rows.keep_alive()  # This renews the snapshot, if there is one.
                times_ms = (self._began_ms, clock.wall_ms())
                return name, writer.finish(
                    ring, times_ms, copier.fingerprints(), consistent=rows.is_consistent
                )
            except SnapshotLost:
                writer.flush()  # The next attempt reuses what this one has copied.
                raise
            except KeyboardInterrupt, SystemExit:
                # Otherwise, closing the writer could wait for an object store that hangs.
                target.interrupt()
                raise
            finally:
                self.read += copier.read
                self.copied += writer.copied


class _Copier:
    """Passes the ring's keys to the writer in order, with the records that have to be copied.

    Attributes:
        read: the number of keys whose records were copied.
    """

    def __init__(self, rows: RingRows, writer: BackupWriter, earlier: Earlier) -> None:
        self.read = 0
        self._rows = rows
        self._writer = writer
        self._earlier = earlier
        self._unchanged = deque(earlier.unchanged.items())

    def steps(self) -> Iterator[float]:
        """Copy all keys. After each page, yields the fraction of the work that is done."""
        rows = self._rows
        # ``with_values`` makes the next pages bring their values along, which ``records`` then need
        # not read. Without earlier keys to take over, all values are needed.
        rows.with_values = self._earlier.is_empty
        for page in rows.pages(without=self._earlier.unchanged):
            if page:
                first_key, _ = page[0]
                self._take_over(until=partition_of(first_key))
                self._copy(page)
            yield rows.done
        self._take_over(until=rows.partitions)
        yield 1.0

    def fingerprints(self) -> list[bytes]:
        """The fingerprints of all partitions, as they were copied."""
        kept = {number: it.fingerprint for number, it in self._earlier.unchanged.items()}
        found = self._rows.fingerprints | kept
        return [found[number] for number in range(self._rows.partitions)]

    def _take_over(self, until: int) -> None:
        """Add the unchanged partitions below this number, which the listing has skipped."""
        while self._unchanged:
            number, partition = self._unchanged[0]
            if number >= until:
                return
            self._unchanged.popleft()
            listed = map(self._earlier.frames_at, partition.extents)
            self._writer.take_over(number, partition, listed)
            self._rows.keep_alive()

    def _copy(self, page: list[tuple[bytes, bytes]]) -> None:
        """Add one page of the listing: pairs of a row key, and its record without the values."""
        # ``find`` returns the earlier backup's list entry if it can be reused, and else None.
        entries = list(starmap(self._earlier.find, page))
        changed = [row for row, entry in zip(page, entries, strict=True) if entry is None]
        new_records = self._rows.records(changed)
        self.read += len(new_records)
        is_mostly_new = 2 * len(changed) > len(page)
        self._rows.with_values = is_mostly_new
        for (key, listed), entry in zip(page, entries, strict=True):
            if entry is not None:
                self._writer.keep(entry)
            elif record := new_records.get(key):
                is_atomic = is_atomic_name(key[ROW_PREFIX_BYTES:])
                # For an atomic key, ``record`` is built from a read, and differs from what a
                # listing shows. The next backup compares our list with its own listing, so the list
                # gets the listed form.
                head = listed if is_atomic else records.without_values(record)
                self._writer.add(key, head, record)

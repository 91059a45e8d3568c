"""Incremental backups: a listing of the ring is merged with the lists of earlier backups, and only
records that have changed are read.

Rules:
    - The dots of a record show whether it has changed, because a dot identifies one write. So a key
      whose expiry was extended is not copied again, and only its list entry is new.
    - Each backup lists all its keys, so it can be restored without the lists of other backups.
      Deleted keys are not listed.
    - The values of an interrupted backup are reused, but the keys are listed again. So a backup
      shows the ring as it was during its own run, not partly as it was days before.
    - A data file of which only a small part is still needed is no longer referred to. Its remaining
      values are copied, so that pruning can free its space.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import closing
from itertools import chain
from typing import Final

from dynamokv.api.blocking import BlockingStore
from dynamokv.backup.catalog import Catalog, Manifest
from dynamokv.backup.lists import Entry
from dynamokv.backup.pace import Pace
from dynamokv.backup.ring_rows import READ_AT_ONCE, RingRows
from dynamokv.backup.targets import open_target
from dynamokv.backup.writer import Writer
from dynamokv.classes import NamedTuple
from dynamokv.errors import BackupDamaged, UsageError
from dynamokv.logs import get_logger
from dynamokv.wire import record as records
from dynamokv.wire.keys import ROW_PREFIX_BYTES, is_atomic_name

SHARE: Final = 0.5
"""Default part of the time in which a backup sends requests."""

WORTH_KEEPING: Final = 1 / 4
"""The part of a data file that has to be needed for a new backup to refer to it."""

ROWS_AT_ONCE: Final = 4096
"""Listed rows that wait until enough of them have to be read."""


_log = get_logger("dynamokv.backup")

_COPIED_AGAIN: Final = "an earlier backup is damaged, so its keys are copied again: %s"


class Summary(NamedTuple):
    """The result of ``create``: the name and size of the new backup.

    Attributes:
        name: the name of the backup; pass it to ``restore`` or ``verify``.
        keys: the number of keys in the backup.
        read: the number of keys read from the ring; the other keys were unchanged since an earlier
            backup.
        copied: the number of bytes written by this backup.
        size: the bytes needed to restore the backup, including data reused from earlier backups.
        pruned: the names of the older backups that were deleted.
    """

    name: str
    keys: int
    read: int
    copied: int
    size: int
    pruned: list[str]


class Progress(NamedTuple):
    """A progress report of a backup, restore, verification, export or import.

    Attributes:
        done: the completed fraction, from 0 to 1. Always 0 for an import.
        keys: the number of keys processed so far.
        copied: the bytes written to the backup so far. 0 except in ``create``.
    """

    done: float
    keys: int
    copied: int


Report = Callable[[Progress], object]


def create(
    store: BlockingStore,
    place: str | os.PathLike[str],
    *,
    keep: int | None = None,
    share: float = SHARE,
    progress: Report = lambda _: None,
) -> Summary:
    """Make an incremental backup of the whole ring, which keeps serving requests meanwhile.

    Args:
        store: a member or client of the ring.
        place: the backup target: a directory, or ``s3://BUCKET/PATH``. Values that earlier backups
            have stored there are not copied again.
        keep: the number of backups to retain, including the new backup. Older backups are deleted.
            None retains all.
        share: the fraction of time spent sending requests, above 0 and at most 1. The backup pauses
            for the rest, to limit the load on the ring.
        progress: called with a ``Progress`` after each page of keys.

    Returns:
        A ``Summary`` with the name and size of the backup.

    Raises:
        UsageError: an argument is invalid.
        BackupError: the target cannot be read or written.
        DiskFull: the target directory is out of space.
        QuorumError, Overloaded: the ring did not answer for two minutes. The next backup reuses the
            data that was already copied.
    """
    if keep is not None and (type(keep) is not int or keep < 1):
        raise UsageError(f"keep must be the number of backups to retain, 1 or more, not {keep!r}")
    pace = Pace(store, share)
    with closing(open_target(place, writes=True)) as target:
        catalog, rows = Catalog(target), RingRows(store, pace)
        (ring, cluster), clock = rows.ring, rows.scope.clock
        began_ms = clock.wall_ms()
        name = catalog.new_name(began_ms)
        writer = Writer(target, name)
        copier = _Copier(rows, writer, _Earlier(catalog, ring))
        for page in rows.pages():
            copier.take(page)
            progress(Progress(rows.done, writer.keys, writer.copied))
        copier.settle()
        catalog.refresh()
        manifest = writer.finish(ring, cluster, began_ms, clock.wall_ms(), catalog.sizes)
        pruned = _pruned(catalog, name, keep)
        progress(Progress(1.0, writer.keys, writer.copied))
    return Summary(name, writer.keys, copier.read, writer.copied, manifest.needed_bytes, pruned)


def _pruned(catalog: Catalog, name: str, keep: int | None) -> list[str]:
    catalog.refresh()
    try:
        return catalog.prune(keep)
    except BackupDamaged as error:
        raise BackupDamaged(
            f"the backup {name} is complete, but old backups were not deleted, because {error}"
        ) from error


class _Earlier:
    """The keys of earlier backups of this ring, in its order, each with its latest record.

    The lists of an interrupted backup reach up to some key. Behind it, those of the backup before
    it go on. What is damaged or gone counts as if it had never been copied.
    """

    def __init__(self, catalog: Catalog, ring: bytes) -> None:
        self._catalog = catalog
        self._usable = set(catalog.sizes)
        self._sources: list[list[str]] = []
        last = ""
        for name in reversed(catalog.finished):
            manifest = self._manifest(name)
            if manifest is not None and manifest.ring == ring:
                last = name
                self._sources = [[name for name, _ in manifest.lists]]
                self._usable -= {
                    name
                    for name, size, needed in manifest.data
                    if catalog.sizes.get(name) != size or needed < size * WORTH_KEEPING
                }
                break
        newer = [name for name in reversed(catalog.unfinished) if name > last]
        self._sources = [catalog.lists_of(name) for name in newer] + self._sources
        self._entries = self._merged()
        self._next = next(self._entries, None)

    def find(self, key: bytes, record: bytes) -> Entry | None:
        """The entry for this key, if its record has not changed. Keys have to come in order."""
        while self._next is not None and self._next.key < key:
            self._next = next(self._entries, None)
        entry = self._next
        if entry is None or entry.key != key or entry.frame.file not in self._usable:
            return None
        if entry.record == record:
            return entry
        if is_atomic_name(key[ROW_PREFIX_BYTES:]):
            # Its expiry is a part of what was read.
            return None
        same = records.dots_of(entry.record) == records.dots_of(record)
        return entry._replace(record=record) if same else None

    def _manifest(self, name: str) -> Manifest | None:
        try:
            return self._catalog.manifest(name)
        except BackupDamaged as error:
            _log.warning(_COPIED_AGAIN, error)
            return None

    def _merged(self) -> Iterator[Entry]:
        last = b""
        names = chain.from_iterable(self._sources)
        for name in filter(self._catalog.sizes.__contains__, names):
            try:
                for entry in self._catalog.entries([name]):
                    if entry.key > last:
                        last = entry.key
                        yield entry
            except BackupDamaged as error:
                _log.warning(_COPIED_AGAIN, error)


class _Copier:
    """Passes listed rows on to the writer in their order, and reads the records that it needs."""

    def __init__(self, rows: RingRows, writer: Writer, earlier: _Earlier) -> None:
        self.read = 0
        self._rows = rows
        self._writer = writer
        self._earlier = earlier
        self._listed: list[tuple[bytes, bytes, Entry | None]] = []
        self._changed: list[tuple[bytes, bytes]] = []

    def take(self, page: list[tuple[bytes, bytes]]) -> None:
        """The next rows of the ring."""
        for key, record in page:
            entry = self._earlier.find(key, record)
            self._listed.append((key, record, entry))
            if entry is None:
                self._changed.append((key, record))
            if len(self._changed) >= READ_AT_ONCE or len(self._listed) >= ROWS_AT_ONCE:
                self.settle()

    def settle(self) -> None:
        """Read the records that have changed, and write all rows so far."""
        found = self._rows.records(self._changed) if self._changed else {}
        self.read += len(found)
        for key, listed, entry in self._listed:
            if entry is not None:
                self._writer.keep(entry)
            elif record := found.get(key):
                is_atomic = is_atomic_name(key[ROW_PREFIX_BYTES:])
                shown = listed if is_atomic else records.without_values(record)
                self._writer.add(key, shown, record)
        self._listed, self._changed = [], []

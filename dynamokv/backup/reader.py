"""Reads the selected keys of one backup, without a ring.

A backup keeps its records in *data frames*, and may reuse those of earlier backups. Its *key list*
has each key with its record without the values, and says in which frame the whole record is. A
*storage name* encodes a bucket and a key. The list's ``entry.key`` is that name after a prefix of
``ROW_PREFIX_BYTES``, which has the partition.

Rules:
    - Every record is checked: its frame has the right checksum, and it has the versions that the
      key list names. So reading a backup verifies it.
    - To find selected keys, the reader searches the whole key list. It cannot compute a key's
      partition, which depends on a secret of the ring. But it decodes only the list frames whose
      bytes contain a match, and reads only the data frames of the selected keys. That needs no
      index, so it works for backups of every release.
    - Data frames are cached. All backups have their keys in the same order, so each frame is read
      once, as long as a list refers to fewer backups than the cache has frames.
    - A key comes with all that it needs from other buckets: the definitions of its bucket's
      indexes, and the parts of a large entry.

A *large entry* is a cache value over 1 MiB. Its key holds only a *head* with a random token. The
value is in *parts*, which are keys of a reserved bucket with that token in their names. A *label*
in the same bucket says to which key the parts belong.
"""

from __future__ import annotations

import os
from collections import OrderedDict, defaultdict
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import PurePath
from typing import Final

from dynamokv.api.atomic.bucket_catalog import catalog_name
from dynamokv.api.large.heads import Head, head_in
from dynamokv.api.plumbing.calls import Scope
from dynamokv.backup import frames, lists
from dynamokv.backup.catalog import Catalog, damaged
from dynamokv.backup.folders import BACKUP_NAME
from dynamokv.backup.lists import Frame, ListedKey
from dynamokv.backup.targets import open_target
from dynamokv.bulk.atomic_writes import PART
from dynamokv.bulk.changes import PARTS
from dynamokv.bulk.definitions import CATALOGS
from dynamokv.bulk.progress import KEYS_A_REPORT, Progress, Report
from dynamokv.bulk.selection import Selection
from dynamokv.causality.vector_clock import KeyState
from dynamokv.errors import BackupDamaged, BackupError
from dynamokv.records import record as records
from dynamokv.records.keys import (
    ROW_PREFIX_BYTES,
    atomic_name,
    is_atomic_name,
    partition_of,
    split_name,
)
from dynamokv.records.part_names import HEAD_TRAILER
from dynamokv.util.classes import NamedTuple

type Row = tuple[bytes, bytes]
"""A storage name, and its record."""

FRAMES_CACHED: Final = 128
"""The number of data frames that are cached. They take 64 MiB, unless records are large."""


class StoppedClock(NamedTuple):
    """A clock that is stopped at the time when a backup began, so that its keys do not expire."""

    began_ms: int

    def wall_ms(self) -> int:
        """See ``Clock``."""
        return self.began_ms

    def monotonic(self) -> float:
        """See ``Clock``."""
        return 0.0


@contextmanager
def open_backup(
    place: str | os.PathLike[str], name: str | None = None, ring: bytes | None = None
) -> Iterator[BackupReader]:
    """A reader of the backup that ``Catalog.chosen`` names. Raises ``BackupError``."""
    with closing(open_target(place)) as target:
        catalog = Catalog(target)
        if not catalog.finished and BACKUP_NAME.fullmatch(folder := PurePath(place).name):
            raise BackupError(
                f"the location ends with {folder}, which is the name of one backup: pass the "
                f"location that contains this folder, and --name {folder}"
            )
        yield BackupReader(catalog, catalog.chosen(name, ring))


class BackupReader:
    """Reads one backup. All methods raise ``BackupDamaged`` if a file is missing or damaged.

    Attributes:
        name, manifest: the backup's name and manifest.
        catalog: the catalog of the directory or object store that holds the backup.
        scope: the default settings, with the clock of the backup's time.
    """

    def __init__(self, catalog: Catalog, name: str) -> None:
        self.name = name
        self.catalog = catalog
        self.manifest = catalog.manifest(name)
        self.scope = Scope(clock=StoppedClock(self.manifest.began_ms))
        catalog.check(self.manifest)
        self._frames: OrderedDict[Frame, list[bytes]] = OrderedDict()

    def names(self, selection: Selection) -> Iterator[bytes]:
        """The selected storage names. This reads no data file."""
        for entry in self._entries(selection.prefixes):
            if (name := entry.key[ROW_PREFIX_BYTES:]) in selection:
                yield name

    def check(self, selection: Selection) -> None:
        """Raise ``UsageError`` if a selected bucket, key or prefix matches nothing."""
        selection.check(self.names(selection), f"the backup {self.name}")

    def stored(
        self, prefixes: tuple[bytes, ...], progress: Report = lambda _: None
    ) -> Iterator[Row]:
        """The rows whose names begin with one of the prefixes, as they are stored."""
        for entry in self._entries(prefixes, progress):
            yield entry.key[ROW_PREFIX_BYTES:], self._record(entry)

    def record_of(self, name: bytes) -> bytes | None:
        """The record of one storage name, if the backup has it."""
        entries = (it for it in self._entries((name,)) if it.key[ROW_PREFIX_BYTES:] == name)
        return next(map(self._record, entries), None)

    def rows(self, selection: Selection, progress: Report = lambda _: None) -> Iterator[Row]:
        """The selected rows with all that they need, in the order in which they can be written:
        the buckets' *catalogs*, which are the keys that define their indexes; all small keys; and
        each large entry after its parts and label."""
        if self.manifest.has_catalogs:
            scopes = [Scope(prefix=atomic_name(it, b"")) for it in selection.buckets]
            yield from self.stored(tuple(map(catalog_name, scopes)) or (CATALOGS,))
        # ``CATALOGS`` and ``PARTS`` are the prefixes of the names in the two reserved buckets.
        large: dict[bytes, Row] = {}  # by the token of the head, in hexadecimal
        is_all = not selection.buckets
        for entry in self._entries(selection.prefixes, progress):
            name = entry.key[ROW_PREFIX_BYTES:]
            if name.startswith((CATALOGS, PARTS)) or not (is_all or name in selection):
                continue
            row = name, (record := self._record(entry))
            # Every head ends with these bytes, so most records need no decoding.
            if record.endswith(HEAD_TRAILER) and (head := head_of(row)):
                large[head.token.hex().encode()] = row
            else:
                yield row
        if large:
            yield from self._with_parts(large)

    def _with_parts(self, large: dict[bytes, Row]) -> Iterator[Row]:
        """For each large entry, the rows of its parts and its label, and then that of its head.

        An entry that lacks a part is left out if it could expire or be evicted, because it was a
        cache miss already. Any other entry is passed on, so that the restore reports the loss.
        """
        pieces: dict[bytes, list[ListedKey]] = defaultdict(list)
        for entry in self._entries((PARTS,)):
            if (token := token_in(entry.key[ROW_PREFIX_BYTES:])) in large:
                pieces[token].append(entry)
        for token, row in large.items():
            head = head_of(row)
            assert head is not None
            # The pieces without the label. ``PART`` is the prefix of the names of parts alone.
            parts = [it for it in pieces[token] if it.key.startswith(PART, ROW_PREFIX_BYTES)]
            if len(parts) == head.parts or (head.is_lasting and not head.is_evictable):
                for entry in pieces[token]:
                    yield entry.key[ROW_PREFIX_BYTES:], self._record(entry)
                yield row

    def _entries(
        self, prefixes: tuple[bytes, ...], progress: Report = lambda _: None
    ) -> Iterator[ListedKey]:
        partitions = len(self.manifest.partitions)
        is_all = prefixes == lists.ALL
        count = 0
        files = [name for name, _ in self.manifest.lists]
        for count, entry in enumerate(self.catalog.entries(files, prefixes), 1):
            yield entry
            if not count % KEYS_A_REPORT:
                # A manifest of version 1 has no partitions, so the progress is then unknown unless
                # all keys are read.
                passed = partition_of(entry.key) / partitions if partitions else 0.0
                done = count / self.manifest.keys if is_all else passed
                progress(Progress(done, keys=count, copied=0))
        if is_all and count != self.manifest.keys:
            raise BackupDamaged(
                f"the backup has {count:,} keys instead of {self.manifest.keys:,}: restore "
                "another backup, and make a new backup in another location"
            )

    def _record(self, entry: ListedKey) -> bytes:
        found = self._frames.get(entry.frame)
        if found is None:
            found = self._frames[entry.frame] = self._read(entry.frame)
            if len(self._frames) > FRAMES_CACHED:
                self._frames.popitem(last=False)
        else:
            self._frames.move_to_end(entry.frame)
        record = found[entry.index_in_frame]
        try:
            records.check(record)
        except ValueError as error:
            raise damaged(entry.frame.file, error) from error
        # A backup reuses the frame of an ordinary key whose expiry alone has changed, and lists the
        # new expiry. It reads an atomic key again after any change, so that record needs no update.
        if is_atomic_name(entry.key[ROW_PREFIX_BYTES:]):
            return record
        if records.without_values(record) == entry.record:
            return record
        return self._with_expiries(entry, record)

    def _with_expiries(self, entry: ListedKey, record: bytes) -> bytes:
        """The record with the expiry times from the key list, which were extended after the record
        was written to its data frame.
        """
        versions, context = records.decode(record)
        listed = records.decode(entry.record).versions
        if [it.dot for it in versions] != [it.dot for it in listed]:
            error = ValueError("a record has other versions than the backup's key list says")
            raise damaged(entry.frame.file, error)
        later = [
            version._replace(expires_ms=it.expires_ms)
            for version, it in zip(versions, listed, strict=True)
        ]
        return records.encode(KeyState(tuple(later), context))

    def _read(self, frame: Frame) -> list[bytes]:
        try:
            item = frames.item_in(self.catalog.target.read(frame.file, frame.offset, frame.length))
            if type(item) is not list or len(item) != frame.records:
                raise ValueError(
                    "the number of records in a frame differs from the backup's key list"
                )
        except ValueError as error:
            raise damaged(frame.file, error) from error
        return item


def head_of(row: Row) -> Head | None:
    """The head of a large entry, if the row has one."""
    name, record = row
    return head_in(records.decode(record).versions[0].value) if is_atomic_name(name) else None


def token_in(name: bytes) -> bytes:
    """The token in the storage name of a part or a label, in hexadecimal. Empty for any other key
    of their bucket.
    """
    match split_name(name)[1].split(b":"):
        case [b"part", token, _] | [b"label", _, _, token]:
            return token
    return b""

"""The files of one backup: records are packed into data frames, keys into lists that refer to them.

A *frame* is a compressed, checksummed block of a file. A *data file* has frames of records. A
*list* has frames of keys, each with the place of its record, which may be in an earlier backup. The
*manifest* is written last, and names all files.

For each partition, the manifest has its *extents*, the byte ranges of the lists that have its keys,
and its *fingerprint*, a keyed hash of its Merkle root. The next backup knows by the fingerprint
whether the partition is unchanged.

Rules:
    - Keys come in the ring's order, each with a new record or with a reference to an earlier one.
    - A *piece* is a data file together with its list. The data is written and read back before the
      list, so that a list never refers to bytes that a disk or a network has lost.
    - A list frame has keys of one partition only. So the next backup can copy the frames of an
      unchanged partition without decoding them.
    - The manifest says whether the backup has *catalogs*: the keys that define a bucket's indexes.
      Copied frames are searched for those keys too, because the earlier manifest does not say in
      which partitions they are.
    - A piece is stored while the next one is filled. Memory holds these two at most,
      whatever the size of the ring.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from concurrent.futures import Future, wait
from dataclasses import replace
from itertools import groupby
from typing import Any, Final

from dynamokv.backup import frames, lists
from dynamokv.backup.catalog import MANIFEST, MARKS, BackupManifest
from dynamokv.backup.frames import BackupFileKind
from dynamokv.backup.lists import Frame, ListedKey
from dynamokv.backup.partitions import Extent, Partition, table_of
from dynamokv.backup.targets import Target
from dynamokv.bulk.background import in_background
from dynamokv.bulk.definitions import CATALOGS
from dynamokv.errors import BackupDamaged
from dynamokv.limits import KiB, MiB
from dynamokv.records import record as records
from dynamokv.records.keys import ROW_PREFIX_BYTES, partition_of
from dynamokv.wire import codec

FRAME_BYTES: Final = 512 * KiB
"""A data frame ends once its records have this size. A restore has to decompress a whole frame even
if it needs only one record.
"""

FRAME_KEYS: Final = 8192
"""A list frame ends after this many keys, unless its data frame has reached ``FRAME_BYTES``."""

DATA_BYTES: Final = 32 * MiB
"""Size of a data file, compressed. After an interruption, an unfinished file is copied again."""

LIST_BYTES: Final = 4 * MiB
"""Size of a list, compressed: some 100,000 keys."""


class BackupWriter:
    """Writes one backup.

    Attributes:
        keys: the number of keys that were added.
        copied: bytes of all files written.
    """

    def __init__(self, target: Target, backup: str) -> None:
        self.keys = 0
        self.copied = 0
        self._target = target
        self._backup = backup
        # The keys and records of the frames that are being filled. Each entry has the fields of a
        # ``ListedKey``. Its frame is None if its record is in the data frame that is being filled.
        self._entries: list[tuple[bytes, bytes, Frame | None, int]] = []
        self._records: list[bytes] = []
        self._records_bytes = 0
        # The two files of the open piece.
        self._data = bytearray(frames.header(BackupFileKind.DATA))
        self._list = bytearray(frames.header(BackupFileKind.LIST))
        self._lists: list[list[Any]] = []  # the finished ones, each as [name, size]
        self._sizes: dict[str, int] = {}  # of the written files
        self._storing: list[Future[None]] = []  # the piece that is being stored, if any
        self._partitions: dict[int, Partition] = defaultdict(Partition)
        self._has_catalogs = False

    def close(self) -> None:
        """Wait until no file is being written any more, also after an error."""
        wait(self._storing)

    def keep(self, entry: ListedKey) -> None:
        """Add a key whose record is in an earlier backup."""
        self._entries.append(entry)
        self.keys += 1
        self._end_frame_if_full()

    def add(self, key: bytes, listed: bytes, record: bytes) -> None:
        """Add a key with its record. ``listed`` is the record without its values. It goes into
        the list, where the next backup looks whether the key has changed."""
        self._entries.append((key, listed, None, len(self._records)))
        self._records.append(record)
        self._records_bytes += len(record)
        self.keys += 1
        self._end_frame_if_full()

    def take_over(self, number: int, partition: Partition, listed: Iterable[bytes]) -> None:
        """Add a whole partition of an earlier backup. ``listed`` are the bytes of its extents."""
        self._end_frame()
        self._partitions[number] = replace(partition, extents=[])
        self.keys += partition.keys
        for part in listed:
            self._add_to_list(number, part)
            self._end_piece_if_full()

    def flush(self) -> None:
        """Store all that was added, so that a later backup can reuse it."""
        self._end_frame()
        self._end_piece()
        self._await_piece()

    def finish(
        self,
        ring: tuple[bytes, str],
        times_ms: tuple[int, int],
        fingerprints: Sequence[bytes],
        *,
        consistent: bool,
    ) -> BackupManifest:
        """Write what is left, and the manifest.

        Args:
            ring: the id and the name of the ring.
            times_ms: when the backup began, and when it ended.
            fingerprints: one for each partition.
            consistent: all atomic keys were read as of one instant.

        Raises:
            BackupDamaged: a file that this backup needs is gone.
        """
        self.flush()
        known = self._target.names()
        partitions = [
            replace(self._partitions[number], fingerprint=fingerprint)
            for number, fingerprint in enumerate(fingerprints)
        ]
        # By data file: how many of its bytes the keys of this backup refer to.
        needed: dict[str, float] = defaultdict(float)
        for partition in partitions:
            for name, size in partition.needed.items():
                needed[name] += size
        for name in (*needed, *self._sizes):
            has_other_size = name in self._sizes and known.get(name) != self._sizes[name]
            if name not in known or has_other_size:
                raise BackupDamaged(
                    f"backup file {name} was deleted or replaced while this backup used it: run "
                    "one backup at a time"
                )
        data = [[name, known[name], round(size)] for name, size in needed.items()]
        # The table has one row for each partition, and a last row that says whether the backup is
        # consistent.
        table = table_of(partitions, [name for name, _ in self._lists], list(needed))
        table.append(MARKS[consistent])
        manifest = BackupManifest(
            *ring,
            *times_ms,
            keys=self.keys,
            lists=self._lists,
            data=data,
            table=table,
            has_catalogs=self._has_catalogs,
        )
        self._write(f"{self._backup}/{MANIFEST}", manifest.encoded())
        return manifest

    def _end_frame_if_full(self) -> None:
        if self._records_bytes >= FRAME_BYTES or len(self._entries) >= FRAME_KEYS:
            self._end_frame()
            self._end_piece_if_full()

    def _end_piece_if_full(self) -> None:
        if len(self._data) >= DATA_BYTES or len(self._list) >= LIST_BYTES:
            self._end_piece()

    def _end_frame(self) -> None:
        """Write the collected records as a data frame. Then write their keys as list frames, which
        need the position of that data frame.
        """
        if not self._entries:
            return
        new = Frame(file="", offset=0, length=0, records=0)  # unused if no record is new
        if self._records:
            body = frames.frame(self._records)
            new = Frame(self._name("data"), len(self._data), len(body), len(self._records))
            self._data += body
        entries = [
            ListedKey(key, listed, frame or new, index)
            for key, listed, frame, index in self._entries
        ]
        for number, alike in groupby(entries, lambda entry: partition_of(entry.key)):
            self._list_keys(number, list(alike))
        self._entries = []
        self._records = []
        self._records_bytes = 0

    def _list_keys(self, number: int, entries: list[ListedKey]) -> None:
        """Add a frame with these keys of one partition to the list."""
        partition = self._partitions[number]
        partition.keys += len(entries)
        for frame, count in Counter([entry.frame for entry in entries]).items():
            size = count * frame.length / frame.records
            partition.needed[frame.file] = partition.needed.get(frame.file, 0.0) + size
        # Note when the partition's first key expires; 0 means never. ``is_passing`` says that a
        # record has only tombstones and values that expire.
        ends = [_end_of(entry.record) for entry in entries if records.is_passing(entry.record)]
        partition.expires_ms = min(filter(None, [partition.expires_ms, *ends]), default=0)
        self._add_to_list(number, frames.frame(lists.item_of(entries)))

    def _add_to_list(self, number: int, part: bytes) -> None:
        self._partitions[number].extend(Extent(self._name("list"), len(self._list), len(part)))
        self._list += part
        self._has_catalogs = self._has_catalogs or any(map(_has_catalog, frames.split(part)))

    def _end_piece(self) -> None:
        """Begin to write the data file and its list, once the piece before is stored."""
        self._await_piece()
        files = {self._name("data"): self._data, self._name("list"): self._list}
        if len(self._list) > frames.HEADER_BYTES:
            self._lists.append([self._name("list"), len(self._list)])
        self._storing.append(in_background(lambda: self._store(files)))
        self._data = bytearray(frames.header(BackupFileKind.DATA))
        self._list = bytearray(frames.header(BackupFileKind.LIST))

    def _await_piece(self) -> None:
        if self._storing:
            self._storing[0].result()
            self._storing.clear()

    def _store(self, files: dict[str, bytearray]) -> None:
        for name in list(files):
            if len(files[name]) > frames.HEADER_BYTES:
                self._write(name, bytes(files.pop(name)))

    def _name(self, kind: str) -> str:
        return f"{self._backup}/{len(self._lists) + 1:06d}.{kind}"

    def _write(self, name: str, content: bytes) -> None:
        self._target.write(name, content)
        if self._target.read(name) != content:
            self._target.delete(name)
            raise BackupDamaged(
                f"backup file {name} differs from what was written when it is read back: check "
                "the disk or the network of the backup location"
            )
        self._sizes[name] = len(content)
        self.copied += len(content)


def _has_catalog(frame: bytes) -> bool:
    """Whether a frame of a list has the key of a catalog of indexes."""
    encoded = frames.decompressed(frame)
    if CATALOGS not in encoded:  # most frames need no decoding
        return False
    _, keys, *_ = codec.decode(encoded)
    return any(key.startswith(CATALOGS, ROW_PREFIX_BYTES) for key in keys)


def _end_of(record: bytes) -> int:
    """When the last value of a record expires."""
    return max(version.expires_ms for version in records.decode(record).versions)

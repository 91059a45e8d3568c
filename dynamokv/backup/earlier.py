"""What a new backup can take over from earlier ones: whole partitions, and single records.

A backup has *data files* with records, and *lists* of its keys. For each key, a list has the place
of its record, and its *head*: the record without the values. An *extent* is a range of bytes in a
list. The backup's manifest has, for each partition, the extents that list its keys, and its
*fingerprint*: a hash of the partition's state.

Rules:
    - A partition has not changed if a quorum of its owners confirms the fingerprint that the last
      backup has for it. Every write, delete, touch and collected tombstone changes a fingerprint.
    - Expiry changes no fingerprint, so a partition is listed again once one of its keys has
      expired. If the clock has gone back, all partitions are listed again, because the last backup
      may have left out keys as expired that are alive by the present clock.
    - Each version in a record has a *dot*, the id of the write that made it. So the dots show
      whether a record has changed. If only the expiry of an ordinary key was extended, the key is
      not copied again, and only its list entry is new. Only an eviction changes a version without
      giving it a new dot: the version becomes a tombstone.
    - The ring lists a key with ``UNSETTLED_HEAD`` in place of its head if a transaction holds the
      key, or its copies differ. Such a key is always read, because the listing does not show
      whether it has changed.
    - The values of an interrupted backup are reused, but its keys are listed again. So a backup
      shows the ring as it was during its own run, not partly as it was days before.
    - A data file of which only a small part is still needed is no longer referred to. Its remaining
      values are copied, so that pruning can free its space.
    - A backup refers to at most ``REFERRED_MAX`` others, because a restore keeps one frame (a
      compressed block) of each in memory. If the last backup exceeds that limit, the new backup
      refers to only half that number, choosing the backups from which it needs the most bytes. It
      copies the other values again.
    - What is damaged, gone or unreadable counts as if it had never been copied. So each data file
      is checked before the new backup refers to it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from typing import Final

from dynamokv.backup import frames, lists
from dynamokv.backup.catalog import BackupManifest, Catalog, damaged
from dynamokv.backup.folders import AccessDenied
from dynamokv.backup.frames import BackupFileKind
from dynamokv.backup.lists import ListedKey
from dynamokv.backup.partitions import Extent, Partition
from dynamokv.bulk.ring_rows import UNSETTLED_HEAD
from dynamokv.causality.vector_clock import Dot
from dynamokv.errors import BackupDamaged
from dynamokv.records import record as records
from dynamokv.records.keys import ROW_PREFIX_BYTES, is_atomic_name
from dynamokv.util.logs import get_logger

WORTH_KEEPING: Final = 1 / 4
"""A new backup refers to an earlier data file only if this fraction of the file is still needed."""

REFERRED_MAX: Final = 64
"""The most earlier backups that a new backup refers to. A restore caches twice as many frames."""

_log = get_logger("dynamokv.backup")

_COPIED_AGAIN: Final = "an earlier backup cannot be read, so its keys are copied again: %s"


class Earlier:
    """The last backup of a ring, and those that were interrupted since.

    An interrupted backup has listed the keys only up to some point. For the later keys, the lists
    of the backup before it are used.

    Args:
        confirmed: returns the present fingerprints of the ring's partitions.

    Attributes:
        unchanged: the partitions that are as the last backup has them, in order.
        is_empty: outside the ``unchanged`` partitions, no earlier backup has a key.
    """

    def __init__(
        self, catalog: Catalog, ring: bytes, wall_ms: int, confirmed: Callable[[], list[bytes]]
    ) -> None:
        self.unchanged: dict[int, Partition] = {}
        self._catalog = catalog
        self._usable = catalog.reusable(wall_ms)  # the files that the new backup may refer to
        # The list that was read last.
        self._list_name = ""
        self._list_content = b""
        last, manifest = self._last_of(ring)
        # Collect the extents that ``find`` searches, newest backup first: all lists of backups
        # interrupted since the last one, and then what that has of the changed partitions.
        newer = [name for name in reversed(catalog.unfinished) if name > last]
        extents = self._whole_extents(
            [name for backup in newer for name in catalog.lists_of(backup)]
        )
        if manifest is not None:
            # ``data`` has each data file's name and size, and the bytes of it that are needed.
            self._usable -= {
                name
                for name, size, needed in manifest.data
                if catalog.sizes.get(name) != size or needed < size * WORTH_KEEPING
            }
            self._usable -= _surplus_files(manifest)
            partitions = manifest.partitions
            has_fingerprints = any(it.fingerprint for it in partitions)
            if has_fingerprints and wall_ms >= manifest.ended_ms:  # the clock has not gone back
                self.unchanged = self._unchanged(partitions, confirmed(), wall_ms)
            for number, partition in enumerate(partitions):
                if number not in self.unchanged:
                    extents += partition.extents
            if not partitions:  # a manifest of version 1
                extents += self._whole_extents([name for name, _ in manifest.lists])
        self.is_empty = not extents
        self._entries = self._ascending_entries(extents)
        self._next = next(self._entries, None)

    def find(self, key: bytes, record: bytes) -> ListedKey | None:
        """The earlier list entry for this key, if the new backup can refer to the same record.
        The argument ``record`` and an entry's ``record`` are both heads: the one that the ring
        lists now, and the saved one.

        This advances through the earlier lists, so keys have to come in order, and from partitions
        that are not ``unchanged``."""
        while self._next is not None and self._next.key < key:
            self._next = next(self._entries, None)
        entry = self._next
        if entry is None or entry.key != key or not self._may_refer_to(entry.frame.file):
            return None
        if entry.record == record and record != UNSETTLED_HEAD:
            return entry
        if is_atomic_name(key[ROW_PREFIX_BYTES:]):
            # An atomic key is copied again after any change of its head, even of the expiry alone.
            return None
        same = _writes_in(entry.record) == _writes_in(record)
        return entry._replace(record=record) if same else None

    def frames_at(self, extent: Extent) -> bytes:
        """These frames of a list, with their checksums verified. Raises ``BackupDamaged``."""
        name, offset, length = extent
        if self._list_name != name:
            self._list_content = self._catalog.target.read(name)
            self._list_name = name
        found = self._list_content[offset : offset + length]
        try:
            frames.check_header(self._list_content, BackupFileKind.LIST)
            frames.check(found, length)
        except ValueError as error:
            raise damaged(name, error) from error
        return found

    def _may_refer_to(self, data_file: str) -> bool:
        return data_file in self._usable and self._catalog.is_sound(data_file)

    def _last_of(self, ring: bytes) -> tuple[str, BackupManifest | None]:
        """The name and the manifest of the last sound backup of the ring with this id."""
        for name in reversed(self._catalog.finished):
            try:
                manifest = self._catalog.manifest(name)
            except (BackupDamaged, AccessDenied) as error:
                _log.warning(_COPIED_AGAIN, error)
                continue
            if manifest.ring == ring:
                return name, manifest
        return "", None

    def _whole_extents(self, names: list[str]) -> list[Extent]:
        """For each of these list files that exists, one extent that covers all its frames."""
        sizes = self._catalog.sizes
        start = frames.HEADER_BYTES
        return [Extent(name, start, sizes[name] - start) for name in names if name in sizes]

    def _unchanged(
        self, partitions: list[Partition], fingerprints: list[bytes], wall_ms: int
    ) -> dict[int, Partition]:
        """The saved partitions that can be taken over, given the ring's present fingerprints."""
        return {
            number: saved
            for number, (saved, present) in enumerate(zip(partitions, fingerprints, strict=False))
            if present  # empty if the owners do not agree
            and saved.fingerprint == present
            and not 0 < saved.expires_ms <= wall_ms  # no key has expired
            and all(map(self._may_refer_to, saved.needed))  # the data files with its records
            and all(map(self._is_sound, saved.extents))
        }

    def _is_sound(self, extent: Extent) -> bool:
        try:
            return extent.file in self._usable and bool(self.frames_at(extent))
        except BackupDamaged, AccessDenied:
            return False  # reported when its keys are looked for

    def _ascending_entries(self, extents: list[Extent]) -> Iterator[ListedKey]:
        """The keys of these extents, ascending. The extents may overlap, so a key is skipped unless
        it sorts after all keys that were yielded so far.
        """
        last = b""
        reported = set[str]()
        for extent in extents:
            try:
                for entry in self._entries_at(extent) if extent.file in self._usable else ():
                    if entry.key > last:
                        last = entry.key
                        yield entry
            except (BackupDamaged, AccessDenied) as error:
                if extent.file not in reported:
                    reported.add(extent.file)
                    _log.warning(_COPIED_AGAIN, error)

    def _entries_at(self, extent: Extent) -> Iterator[ListedKey]:
        found = self.frames_at(extent)
        try:
            for frame in frames.split(found):
                yield from lists.entries_in(frames.item_in(frame))
        except ValueError as error:
            raise damaged(extent.file, error) from error


def _surplus_files(manifest: BackupManifest) -> set[str]:
    """If a backup refers to too many others, the files of those from which it needs the fewest
    bytes."""
    needed = Counter[str]()
    for name, _, needed_bytes in manifest.data:
        backup = name.partition("/")[0]
        needed[backup] += needed_bytes
    if len(needed) <= REFERRED_MAX:
        return set()
    kept = dict(needed.most_common(REFERRED_MAX // 2))
    return {name for name, _, _ in manifest.data if name.partition("/")[0] not in kept}


def _writes_in(record: bytes) -> list[tuple[Dot, bool]]:
    """The dot of each version, and whether it is a tombstone. The dot alone is not enough, because
    an eviction turns a value into a tombstone with the same dot.
    """
    return [(it.dot, it.tombstone) for it in records.versions_without_values(record)]

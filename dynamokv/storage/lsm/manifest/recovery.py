"""Manifest recovery: rebuilds the tree of SSTables from the manifest, after a crash or disk damage.

The manifest is a log: its first record lists all SSTables, and each later *edit* adds or removes
some. The file ``CURRENT`` names the manifest in use. This module changes no file.

- The manifest that ``CURRENT`` names is used. If that manifest or ``CURRENT`` is unreadable, the
  newest readable manifest is used.
- Invalid bytes at the end of a manifest count as an edit that a crash interrupted. They may also be
  a damaged last edit, which looks the same. In that case the SSTables on the disk do not match the
  tree, and ``lsm/opening.py`` detects that, with the help of ``adopt``.
- All other invalid bytes are damage. Every valid edit around them is still applied, if it is
  consistent with the tree so far.
- If edits may be lost, ``could_have_had`` tells which tables they may have added.

An orphan is an SSTable that the manifest does not list. Normally it is the output of an interrupted
compaction, and is deleted. But if edits were lost, it may be the output of a finished compaction,
whose inputs are already deleted. The orphan then has the only copy of their rows, so it is added to
the tree again.
"""

from __future__ import annotations

from collections.abc import Iterable, Set
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from xxhash import xxh3_128_digest

from dynamokv.errors import CorruptionError
from dynamokv.ports import FileSystem
from dynamokv.storage.lsm.faults import FileFault, read_or_fault
from dynamokv.storage.lsm.file_names import CURRENT, FileType, file_name, numbers_of
from dynamokv.storage.lsm.framing import (
    HEADER_BYTES,
    Damage,
    FileKind,
    RecordType,
    decode_header,
    scan,
)
from dynamokv.storage.lsm.manifest.codec import UnknownFields, decode_edit
from dynamokv.storage.lsm.sstable.file import TableDamaged, TableFile
from dynamokv.storage.lsm.tree import LevelTree, TableMeta, TreeEdit, overlapping
from dynamokv.util.classes import NamedTuple

NO_CURRENT: Final = FileFault(CURRENT, 0, "the file is missing")


@dataclass(slots=True)
class FoundManifest:
    """The recovered tree, and where it was found. After recovery, the store begins a new manifest.
    Only on a full disk does it continue the recovered manifest, truncated to ``size_bytes``."""

    tree: LevelTree = field(default_factory=LevelTree)
    number: int = 0
    """Number of the manifest; 0 if there is none."""
    salt: bytes = b""
    size_bytes: int = 0
    """Size up to the end of the last valid record."""
    sequence: int = 0
    """Sequence of the next record."""
    cut_bytes: int = 0
    """Size of the invalid bytes at the end, which count as an interrupted edit."""
    faults: list[FileFault] = field(default_factory=list)
    known_below: int = 0
    """No lost edit can have added a table with a number below this one."""
    removed: set[int] = field(default_factory=set)
    """Numbers of the tables that an edit removed."""

    def could_have_had(self, number: int) -> bool:
        """Whether a lost edit may have added this table, which the tree lacks. Any other unlisted
        table is a left-over, and its rows may be obsolete."""
        return number >= self.known_below and number not in self.removed


def recover_manifest(files: FileSystem, directory: Path, names: list[str]) -> FoundManifest:
    """Find and read the manifest in use.

    Raises:
        CorruptionError: a manifest is of a newer format version, or written by a newer library.
        OSError: a temporary error; the file may be readable later.
    """
    numbers = numbers_of(FileType.MANIFEST, names)[::-1]  # the newest first
    faults: list[FileFault] = []
    if CURRENT in names:
        data, fault = read_or_fault(files, directory, CURRENT)
        name = data.decode("ascii", "replace").removesuffix("\n")
        current = numbers_of(FileType.MANIFEST, [name])  # empty unless it names a manifest
        if fault is None and current:
            # Other manifests are older, or were never in use.
            numbers = current + [number for number in numbers if number not in current]
        else:
            faults.append(
                fault or FileFault(CURRENT, 0, "the file does not contain the name of a manifest")
            )
    elif not numbers:
        return FoundManifest(faults=faults)
    else:
        faults.append(NO_CURRENT)
    for number in numbers:
        manifest = _read_manifest(files, directory, number)
        if manifest is not None:
            manifest.faults[:0] = faults
            return manifest
        faults.append(
            FileFault(
                file_name(FileType.MANIFEST, number),
                0,
                "the manifest does not begin with the full list of SSTables",
            )
        )
    return FoundManifest(faults=faults)


def _read_manifest(files: FileSystem, directory: Path, number: int) -> FoundManifest | None:
    """Read one manifest; ``None`` if its first record, the whole tree, is unreadable."""
    name = file_name(FileType.MANIFEST, number)
    data, fault = read_or_fault(files, directory, name)
    if fault is not None:
        return None
    try:
        header = decode_header(data, FileKind.MANIFEST)
    except CorruptionError as error:
        raise CorruptionError(f"{directory / name}: {error}") from error
    manifest = FoundManifest(number=number, salt=header.salt, size_bytes=HEADER_BYTES)
    if header.fault is not None:
        manifest.faults.append(FileFault(name, 0, header.fault))
    header_faults = len(manifest.faults)
    # ``scan`` yields the valid records in order, and a ``Damage`` for the bytes between them.
    # ``manifest.sequence`` is the number that the next record should have.
    for item in scan(data, header.salt, 0):
        if isinstance(item, Damage):
            # If the search for the next record ``gave_up``, these bytes may still hold valid edits.
            # So they count as damage even at the end of the file.
            if item.end == len(data) and not item.gave_up:
                manifest.cut_bytes = item.end - item.offset
            else:
                reason = f"{item.end - item.offset} bytes are not a valid record"
                manifest.faults.append(FileFault(name, item.offset, reason))
            continue
        if item.sequence != manifest.sequence and manifest.sequence == 0:
            # The first record is lost, and later edits mean nothing without it.
            return None
        if item.sequence != manifest.sequence:
            reason = f"found manifest edit {item.sequence}, expected edit {manifest.sequence}"
            manifest.faults.append(FileFault(name, item.offset, reason))
            if item.sequence < manifest.sequence:
                continue
        manifest.sequence = item.sequence + 1
        manifest.size_bytes = item.end
        try:
            if item.type != RecordType.EDIT:
                raise CorruptionError(f"unexpected record type {item.type} in the manifest")
            edit = decode_edit(item.payload)
            manifest.removed.update(edit.removed)
            manifest.tree = manifest.tree.apply(edit)
        except UnknownFields as error:
            raise CorruptionError(f"{directory / name}: {error}") from error
        except (CorruptionError, ValueError) as error:
            if item.sequence == 0:
                return None
            manifest.faults.append(FileFault(name, item.offset, str(error)))
        if len(manifest.faults) == header_faults:  # no edit is lost so far
            manifest.known_below = manifest.tree.next_number
    return manifest if manifest.sequence else None


class Orphan(NamedTuple):
    """An unlisted table, and the numbers of the tables that it was merged from."""

    meta: TableMeta
    inputs: tuple[int, ...]


def describe(files: FileSystem, directory: Path, number: int) -> Orphan | None:
    """Describe an SSTable by its own properties; ``None`` if it cannot be read.

    Raises:
        CorruptionError: the file is of a newer format version.
        OSError: a temporary error; the file may be readable later.
    """
    name = file_name(FileType.TABLE, number)
    data, fault = read_or_fault(files, directory, name)
    if fault is not None:
        return None
    # A blank entry is enough to open the file. The true one is made from the table's properties.
    meta = TableMeta(
        number=number,
        size_bytes=len(data),
        digest=xxh3_128_digest(data),
        rows=0,
        deletions=0,
        first_key=b"",
        last_key=b"",
        first_sequence=0,
        last_sequence=0,
    )
    try:
        with closing(TableFile(files, directory / name, meta)) as file:
            properties = file.read_properties()
    except TableDamaged:
        return None
    return Orphan(properties.table_meta(number, meta.size_bytes, meta.digest), properties.inputs)


def adopt(
    tree: LevelTree, orphans: Iterable[Orphan], tables_there: Set[int]
) -> tuple[LevelTree, set[int]]:
    """Add the orphans that the tree lacks. Returns the new tree, and the numbers of the tables in
    the old tree that the orphans replace.

    ``tables_there``: numbers of all tables that have a file.

    Inputs of a compaction are deleted only after its edit is durable. So if an input is missing,
    the compaction was complete, and its output replaces all inputs. If all inputs exist, the
    compaction may have been interrupted. Its output is then left out, which loses nothing, because
    the inputs hold the same rows.

    An orphan goes to the deepest level of its inputs. If that level is unknown, or if the orphan
    overlaps a table there, it goes to level 0, whose tables are ordered by age.
    """
    by_number = sorted(orphans, key=lambda orphan: orphan.meta.number)
    levels = {meta.number: n for n, level in enumerate(tree.levels) for meta in level}
    for orphan in by_number:
        inputs = (levels.get(number, 0) for number in orphan.inputs)
        levels[orphan.meta.number] = max(inputs, default=0)
    replaced: set[int] = set()
    chosen: list[Orphan] = []
    # Choose the orphans to add, newest first. An orphan may itself be an input of a newer, complete
    # compaction. It is then replaced, and so are its own inputs.
    for orphan in reversed(by_number):
        has_all_inputs = all(number in tables_there for number in orphan.inputs)
        if orphan.meta.number in replaced:
            replaced.update(orphan.inputs)
        elif not orphan.inputs or not has_all_inputs:  # a flush, or a complete compaction
            replaced.update(orphan.inputs)
            chosen.append(orphan)
    replaced.intersection_update(meta.number for meta in tree.tables())
    tree = tree.apply(TreeEdit(removed=tuple(sorted(replaced))))
    for orphan in reversed(chosen):
        meta = orphan.meta
        level = levels[meta.number]
        if level and overlapping(tree.levels[level], meta.first_key, meta.last_key):
            level = 0
        tree = tree.apply(TreeEdit(added=((level, meta),)))
    return tree, replaced

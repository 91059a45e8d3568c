"""File inspection: prints any file of a store as text, for ``dynamokv inspect``.

A store has three kinds of numbered file: write-ahead logs, whose records are batches of rows;
SSTables; and manifests, whose records are *edits* of the list of SSTables. A *sequence* is the
number of a record, and a *salt* seeds a file's checksums.

No file is opened for writing, so inspection is safe on a store in use.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from struct import Struct
from typing import Final

from xxhash import xxh3_128_hexdigest

from dynamokv.errors import CorruptionError, StorageError, UsageError
from dynamokv.ports import Row
from dynamokv.storage.engine_mark import ENGINE_MARK
from dynamokv.storage.files import LOCK_NAME, RealFiles
from dynamokv.storage.lsm.file_names import CURRENT, DAMAGED, RESERVE, SYNCED
from dynamokv.storage.lsm.framing import (
    HEADER_BYTES,
    MAGIC,
    Damage,
    FileKind,
    FramedRecord,
    decode_header,
    scan,
)
from dynamokv.storage.lsm.manifest.codec import decode_edit
from dynamokv.storage.lsm.sstable.block import decode_block
from dynamokv.storage.lsm.sstable.file import TableDamaged, TableFile
from dynamokv.storage.lsm.sstable.heads import read_head_layout
from dynamokv.storage.lsm.tree import TableMeta, TreeEdit
from dynamokv.storage.lsm.wal.batch import decode_batch
from dynamokv.storage.lsm.wal.synced_mark import decode_mark

SHOWN_BYTES: Final = 48
"""Bytes of a key or a value that are printed."""

DAMAGE: Final = "DAMAGED"
"""Prefix of every line that reports damage."""

_KIND = Struct(">H")


def inspect(path: Path, *, rows: bool = False) -> Iterator[str]:
    """Describe a file of a store, line by line. Each fault has a line that begins with "DAMAGED".

    ``rows``: print every row as well.

    Raises:
        UsageError: the path is a directory, or not a file of a store.
        CorruptionError: the file is of a newer format version.
        StorageError: the file cannot be read.
    """
    name = path.name.removesuffix(DAMAGED)
    try:
        if path.is_dir():
            raise UsageError(f"{path} is a directory: pass one of the files in it")
        data = path.read_bytes()
    except OSError as error:
        raise StorageError(f"{path} cannot be read: {error.strerror}") from error
    if name in (CURRENT, ENGINE_MARK, LOCK_NAME):
        yield f"{name}: {data.decode('ascii', 'replace').strip()}"
    elif name == RESERVE:
        yield f"{name}: {len(data)} bytes, kept free for the manifest"
    elif name == SYNCED:
        sequence, damaged = decode_mark(data)
        note = ", damage not acknowledged" if damaged else ""
        yield f"{name}: log records below {sequence} were on the disk{note}"
    else:
        yield from _numbered(path, data, rows)


def _numbered(path: Path, data: bytes, rows: bool) -> Iterator[str]:
    # The file's name tells its kind. If the file was renamed, take the kind from its header, even
    # if that is damaged. In the header, the kind follows the magic and the two bytes of the format
    # version.
    kind_in_header = _KIND.unpack_from(data, len(MAGIC) + 2)[0] if len(data) >= HEADER_BYTES else 0
    named = {"wal": FileKind.WAL, "table": FileKind.TABLE, "manifest": FileKind.MANIFEST}
    kind = named.get(path.name.partition("-")[0])
    if kind is None and data[: len(MAGIC)] == MAGIC and kind_in_header in set(FileKind):
        kind = FileKind(kind_in_header)
    if kind is None:
        raise UsageError(
            f"{path} is not a file of a dynamokv store that can be inspected: pass a log, table "
            "or manifest from a member's data directory"
        )
    try:
        header = decode_header(data, kind)
    except CorruptionError as error:
        raise CorruptionError(f"{path}: {error}") from error
    yield f"{kind.name.lower()}, {len(data)} bytes, salt {header.salt.hex()}"
    if header.fault:
        yield f"{DAMAGE}: {header.fault}"
    if kind is FileKind.TABLE:
        yield from _table(path, data, rows)
        return
    yield f"first sequence {header.sequence}"
    for item in scan(data, header.salt, header.sequence):
        if isinstance(item, Damage):
            yield f"{DAMAGE}: {item.end - item.offset} bytes at {item.offset} are no record"
        elif kind is FileKind.WAL:
            yield from _batch(item, rows)
        else:
            yield from _edit(item)


def _batch(record: FramedRecord, rows: bool) -> Iterator[str]:
    try:
        batch = decode_batch(record.payload)
    except CorruptionError as error:
        yield f"{DAMAGE}: record {record.sequence} at {record.offset}: {error}"
        return
    yield f"batch {record.sequence} at {record.offset}: {len(batch)} rows, " + (
        f"{len(record.payload)} bytes"
    )
    if rows:
        yield from map(_row, batch)


def _edit(record: FramedRecord) -> Iterator[str]:
    yield f"edit {record.sequence} at {record.offset}, {len(record.payload)} bytes"
    try:
        edit = decode_edit(record.payload)
    except CorruptionError as error:
        yield f"{DAMAGE}: {error}"
        return
    yield from _edit_lines(edit)


def _edit_lines(edit: TreeEdit) -> Iterator[str]:
    for label, number in (
        ("logs from", edit.log_number),
        ("first sequence in the logs", edit.sequence),
        ("next number", edit.next_number),
    ):
        if number is not None:
            yield f"  {label}: {number}"
    for number in edit.removed:
        yield f"  - table {number}"
    for level, meta in edit.added:
        yield f"  + level {level}: {_meta(meta)}"
    if edit.forgot is not None:
        yield "  data loss, not acknowledged" if edit.forgot else "  data loss acknowledged"
    for lost in edit.lost:
        yield f"  lost {_shown(lost.start)} to {_shown(lost.end)}: {lost.file}: {lost.reason}"
    for start, end in edit.healed:
        yield f"  healed {_shown(start)} to {_shown(end)}"


def _meta(meta: TableMeta) -> str:
    dropped = "".join(f", without {_shown(start)} to {_shown(end)}" for start, end in meta.dropped)
    return (
        f"table {meta.number}: {meta.size_bytes} bytes, {meta.rows} rows "
        f"({meta.deletions} deletions), {_shown(meta.first_key)} to {_shown(meta.last_key)}, "
        f"sequences {meta.first_sequence} to {meta.last_sequence}{dropped}"
    )


def _table(path: Path, data: bytes, rows: bool) -> Iterator[str]:
    """Describe an SSTable by its own properties, because the manifest is another file."""
    # A ``TableFile`` needs the manifest's entry. A blank entry is enough to read the table's
    # properties, from which the real entry is then made.
    unknown_meta = TableMeta(
        number=0,
        size_bytes=len(data),
        digest=b"",
        rows=0,
        deletions=0,
        first_key=b"",
        last_key=b"",
        first_sequence=0,
        last_sequence=0,
    )
    file = TableFile(RealFiles(), path, unknown_meta)
    try:
        if file.fault:
            yield f"{DAMAGE}: {file.fault}"
            return
        props = file.read_properties()
        yield f"digest {xxh3_128_hexdigest(data)}"
        yield f"{props.rows} rows ({props.deletions} deletions) in {props.blocks} blocks"
        yield f"{_shown(props.first_key)} to {_shown(props.last_key)}"
        yield f"sequences {props.first_sequence} to {props.last_sequence}"
        if props.inputs:
            yield f"merged from {', '.join(map(str, props.inputs))}"
    except TableDamaged as error:
        yield f"{DAMAGE}: {error}"
        return
    finally:
        file.close()
    meta = props.table_meta(number=0, size_bytes=len(data), digest=b"")
    file = TableFile(RealFiles(), path, meta)
    try:
        yield from _blocks(file, rows)
    finally:
        file.close()


def _blocks(file: TableFile, rows: bool) -> Iterator[str]:
    try:
        filter_bytes = 8 * len(file.read_filter())  # it returns 64-bit words
        index = file.read_index()
    except TableDamaged as error:
        yield f"{DAMAGE}: {error}"
        return
    yield f"filter of {filter_bytes} bytes"
    # A table may repeat the first bytes of its large values, at the start of its properties.
    if heads := read_head_layout(file):
        yield f"heads of large values: {heads.end - file.footer().properties} bytes"
    for block in range(len(index.last_keys)):
        offset = index.offsets[block]
        end = index.offsets[block + 1]
        try:
            block_rows = decode_block(file.read_block(index, block))
        except TableDamaged as error:
            yield f"{DAMAGE}: block {block} to {_shown(index.last_keys[block])}: {error.reason}"
            continue
        yield f"block {block} at {offset}: {end - offset} bytes, {len(block_rows)} rows, " + (
            f"to {_shown(index.last_keys[block])}"
        )
        if rows:
            yield from map(_row, block_rows)


def _row(row: Row) -> str:
    key, value = row
    return f"  {_shown(key)}: {'deleted' if value is None else _shown(value)}"


def _shown(data: bytes) -> str:
    more = f"... ({len(data)} bytes)" if len(data) > SHOWN_BYTES else ""
    return f"{data[:SHOWN_BYTES]!r}{more}"

"""Serialisation of manifest edits: the payload of an EDIT record. ``docs/formats/manifest.md``
describes the format in prose.

An edit is a CBOR map whose keys are numbers, which must never change or be reused. The decoder
rejects unknown keys, because applying only a part of an edit would give a wrong list of SSTables.

The manifest is the log of changes to a store's list of SSTables. Each of its edits removes and adds
SSTables. An edit's ``lost`` key ranges were in a damaged file, and are *quarantined* from now on:
reads of them fail. An edit's ``healed`` ranges leave the quarantine. A lost range is ``mixed`` if
some of its keys are readable. ``forgot`` says whether opening the store has found a loss of data
that the member has yet to handle. ``log_number`` is the oldest write-ahead log that is still
needed, ``sequence`` the first batch of writes that is in no SSTable, and ``next_number`` the next
unused file number. An SSTable's ``dropped`` key ranges were deleted from the store, although the
file still holds their rows.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import cbor2

from dynamokv.errors import CorruptionError
from dynamokv.storage.lsm.tree import LostRange, Range, TableMeta, TreeEdit

DIGEST_BYTES: Final = 16

_REMOVED = 1
_ADDED = 2
_LOG = 3
_SEQUENCE = 4
_NEXT = 5
_LOST = 6
_HEALED = 7
_FORGOT = 8
_U64: Final = 1 << 64


def encode_edit(edit: TreeEdit) -> bytes:
    """Encode an edit as deterministic CBOR (RFC 8949, 4.2.1)."""
    fields: dict[int, Any] = {}
    if edit.removed:
        fields[_REMOVED] = list(edit.removed)
    if edit.added:
        fields[_ADDED] = [[level, *_table_fields(table)] for level, table in edit.added]
    for number, value in (
        (_LOG, edit.log_number),
        (_SEQUENCE, edit.sequence),
        (_NEXT, edit.next_number),
    ):
        if value is not None:
            fields[number] = value
    if edit.lost:
        fields[_LOST] = [_lost_fields(x) for x in edit.lost]
    if edit.healed:
        fields[_HEALED] = [list(r) for r in edit.healed]
    if edit.forgot is not None:
        fields[_FORGOT] = edit.forgot
    return cbor2.dumps(fields, canonical=True)


class UnknownFields(CorruptionError):
    """The edit was written by a newer version of this library."""


def decode_edit(payload: bytes) -> TreeEdit:
    """Decode an edit.

    Raises:
        UnknownFields: it has fields that this library does not know.
        CorruptionError: the edit is invalid. Its checksum was right, so its writer has a bug.
    """
    try:
        fields = cbor2.loads(payload)
        if type(fields) is not dict:
            raise ValueError("the manifest edit is not a CBOR map")
        unknown = set(map(_int, fields)) - set(_READERS)
        if unknown:
            raise UnknownFields(
                f"a manifest edit has fields {sorted(unknown)}, which are newer than this "
                "library: upgrade dynamokv"
            )
        edit = TreeEdit(**{_NAMES[n]: _READERS[n](value) for n, value in fields.items()})
        # Only the deterministic form is valid, so an edit cannot carry hidden or ambiguous data.
        if encode_edit(edit) != payload:
            raise ValueError("the edit is not in deterministic CBOR encoding")
    except (cbor2.CBORError, ValueError, TypeError) as error:
        raise CorruptionError(
            f"an edit record in the manifest file cannot be read: {error}"
        ) from error
    return edit


def _table_fields(table: TableMeta) -> list[Any]:
    return [
        table.number,
        table.size_bytes,
        table.digest,
        table.rows,
        table.deletions,
        table.first_key,
        table.last_key,
        table.first_sequence,
        table.last_sequence,
        [list(r) for r in table.dropped],
    ]


def _added(value: Any) -> tuple[int, TableMeta]:
    level, number, size, digest, rows, deletions, first, last, oldest, newest, dropped = value
    digest = _bytes(digest)
    first = _bytes(first)
    last = _bytes(last)
    if len(digest) != DIGEST_BYTES or first > last:
        raise ValueError(f"the manifest entry of SSTable {number!r} has inconsistent fields")
    table = TableMeta(
        number=_int(number),
        size_bytes=_int(size),
        digest=digest,
        rows=_int(rows),
        deletions=_int(deletions),
        first_key=first,
        last_key=last,
        first_sequence=_int(oldest),
        last_sequence=_int(newest),
        dropped=tuple(map(_range, dropped)),
    )
    return _int(level), table


def _lost_fields(lost: LostRange) -> list[Any]:
    fields: list[Any] = [lost.file, lost.start, lost.end, lost.reason]
    # ``mixed`` is a fifth item, which is present only if it is true.
    return [*fields, True] if lost.mixed else fields


def _lost(value: Any) -> LostRange:
    file, start, end, reason, *more = value
    return LostRange(_text(file), _bytes(start), _bytes(end), _text(reason), mixed=bool(more))


def _range(value: Any) -> Range:
    start, end = value
    return _bytes(start), _bytes(end)


def _int(value: Any) -> int:
    if type(value) is not int or not 0 <= value < _U64:
        raise ValueError(f"expected an unsigned 64-bit integer in the manifest, got {value!r}")
    return value


def _bytes(value: Any) -> bytes:
    if type(value) is not bytes:
        raise ValueError(f"expected bytes in the manifest, got {value!r}")
    return value


def _bool(value: Any) -> bool:
    if type(value) is not bool:
        raise ValueError(f"expected a boolean in the manifest, got {value!r}")
    return value


def _text(value: Any) -> str:
    if type(value) is not str:
        raise ValueError(f"expected a string in the manifest, got {value!r}")
    return value


def _all(read: Callable[[Any], Any]) -> Callable[[Any], tuple[Any, ...]]:
    return lambda values: tuple(map(read, values))


_NAMES: Final = {
    _REMOVED: "removed",
    _ADDED: "added",
    _LOG: "log_number",
    _SEQUENCE: "sequence",
    _NEXT: "next_number",
    _LOST: "lost",
    _HEALED: "healed",
    _FORGOT: "forgot",
}
_READERS: Final[dict[int, Callable[[Any], Any]]] = {
    _REMOVED: _all(_int),
    _ADDED: _all(_added),
    _LOG: _int,
    _SEQUENCE: _int,
    _NEXT: _int,
    _LOST: _all(_lost),
    _HEALED: _all(_range),
    _FORGOT: _bool,
}

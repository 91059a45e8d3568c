"""Record framing of the write-ahead log and the manifest: headers, checksums, and resynchronisation
after damage.

A crash may cut a file within a record, and a disk may damage any byte. A reader has to recognise
both, and still find the valid records behind the damage. So each record has a checksum, and a
*sequence*: its number in the history of the store. Each file has a *salt*, random bytes that seed
its checksums::

    header = magic 8 bytes | version u16 | kind u16 | salt 8 bytes | sequence u64 | checksum u64
    record = checksum u64 | length u32 | type u8 | sequence u64 | payload

``docs/formats/wal.md`` describes the format in prose, with worked bytes. ``tests/golden`` pins it.

Invariants:

- The layout of the header is the same in every version and every kind of file. So an old library
  can name the version of a newer file.
- A checksum covers the salt of its file. So bytes of another file never pass for a record.
- A length is compared with the available bytes before any allocation. So a damaged length cannot
  exhaust the memory.
- A scan always terminates: it only moves forward, and its search after damage has a budget.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from enum import IntEnum
from struct import Struct
from typing import Final

from xxhash import xxh3_64_intdigest

from dynamokv import limits
from dynamokv.errors import CorruptionError
from dynamokv.util.classes import NamedTuple

MAGIC: Final = b"dynamokv"
VERSION: Final = 1
SALT_BYTES: Final = 8

PAYLOAD_BYTES_MAX: Final = 1024 * limits.MiB
"""Bound on one batch. A real batch has some hundred KiB, so a larger length is damage."""

SEARCH_BUDGET: Final = 16
"""The search for records after damage reads at most this many times the size of the file. Without a
bound, values that look like records would make it quadratic. Normally it reads the file once."""

_HEADER = Struct(">8sHH8sQ")  # magic, version, kind, salt, sequence; a checksum follows
_U64 = Struct(">Q")
_BODY = Struct(">IBQ")  # of a record, after its checksum: the payload's length, type, sequence

HEADER_BYTES: Final = _HEADER.size + _U64.size
RECORD_HEADER_BYTES: Final = _U64.size + _BODY.size
"""Size of a record besides its payload."""

_TYPE_OFFSET = _U64.size + 4  # in a record: after the checksum and the length
_TYPES: Final = frozenset({1, 2})  # the values of ``RecordType``


class FileKind(IntEnum):
    """The type of a file. The numbers are stored, so they must never change or be reused."""

    WAL = 1
    TABLE = 2
    MANIFEST = 3


class RecordType(IntEnum):
    """The type of a record. The numbers are stored, so they must never change or be reused."""

    BATCH = 1
    EDIT = 2


class Header(NamedTuple):
    """The start of a file. If it is damaged, ``fault`` says how. Then ``sequence`` is meaningless,
    but ``salt`` may still be right."""

    salt: bytes
    sequence: int
    fault: str | None = None


class FramedRecord(NamedTuple):
    """A record with a valid checksum, at ``data[offset:end]`` of its file."""

    offset: int
    end: int
    type: int
    sequence: int
    payload: bytes


class Damage(NamedTuple):
    """Bytes ``data[offset:end]`` without a valid record. ``gave_up`` means that the search used up
    its budget, so these bytes may still hold a valid record."""

    offset: int
    end: int
    gave_up: bool = False


def encode_header(kind: FileKind, salt: bytes, sequence: int) -> bytes:
    """Encode a header. ``sequence``: that of the first record; 0 for an SSTable."""
    assert len(salt) == SALT_BYTES, salt
    fields = _HEADER.pack(MAGIC, VERSION, kind, salt, sequence)
    return fields + _U64.pack(xxh3_64_intdigest(fields))


def decode_header(data: bytes, kind: FileKind) -> Header:
    """Decode a header. Damage is reported in its ``fault``.

    Raises:
        CorruptionError: the header is valid, but of a newer format version.
    """
    if len(data) < HEADER_BYTES:
        return Header(bytes(SALT_BYTES), 0, "the file header is truncated")
    magic, version, found_kind, salt, sequence = _HEADER.unpack_from(data)
    (checksum,) = _U64.unpack_from(data, _HEADER.size)
    if magic != MAGIC or checksum != xxh3_64_intdigest(data[: _HEADER.size]):
        return Header(salt, 0, "the file header fails its checksum")
    # The version counts only after the checksum: a flipped bit must not look like a newer library.
    if version > VERSION:
        raise CorruptionError(
            f"the file's format version {version} is newer than this library's {VERSION}: upgrade "
            "dynamokv"
        )
    if version != VERSION or found_kind != kind:
        return Header(
            salt, 0, f"unexpected file header: file type {found_kind}, format version {version}"
        )
    return Header(salt, sequence)


def salt_seed(salt: bytes) -> int:
    """The seed of a file's checksums, made from its salt."""
    return int.from_bytes(salt, "big")


def encode_record(seed: int, type: int, sequence: int, payload: bytes) -> bytes:
    """Encode a whole record, to be written by one system call."""
    body = _BODY.pack(len(payload), type, sequence) + payload
    return _U64.pack(xxh3_64_intdigest(body, seed)) + body


def scan(data: bytes, salt: bytes, lowest: int) -> Iterator[FramedRecord | Damage]:
    """All valid records after the header, in order, and the damaged stretches between them.

    ``lowest``: the smallest sequence that a record after damage can have. Values may contain copies
    of older records, and this bound keeps the search from mistaking such a copy for the next
    record.
    """
    budget = SEARCH_BUDGET * len(data)
    offset = HEADER_BYTES
    seed = salt_seed(salt)
    while offset < len(data):
        record = _record_at(data, offset, seed)
        if record is None:
            record, spent = _search(data, offset + 1, seed, lowest, budget)
            budget -= spent
            yield Damage(offset, record.offset if record else len(data), gave_up=budget < 0)
            if record is None:
                return
        yield record
        offset = record.end
        lowest = max(lowest, record.sequence + 1)


def _record_at(data: bytes, offset: int, seed: int) -> FramedRecord | None:
    start = offset + _U64.size
    if offset + RECORD_HEADER_BYTES > len(data):
        return None
    length, type, sequence = _BODY.unpack_from(data, start)
    end = offset + RECORD_HEADER_BYTES + length
    if end > len(data) or length > PAYLOAD_BYTES_MAX or type not in _TYPES:
        return None
    (checksum,) = _U64.unpack_from(data, offset)
    if checksum != xxh3_64_intdigest(memoryview(data)[start:end], seed):
        return None
    return FramedRecord(offset, end, type, sequence, data[offset + RECORD_HEADER_BYTES : end])


def _search(
    data: bytes, start: int, seed: int, lowest: int, budget: int
) -> tuple[FramedRecord | None, int]:
    """The next valid record at ``start`` or later, and the number of bytes that were examined.

    Every record contains a type, and then its sequence, which is less than 2**32 above ``lowest``.
    So the upper half of the sequence has one of two values. ``re`` finds these patterns at the
    speed of C. Length and checksum are checked only where a pattern matches.
    """
    upper = lowest >> 32
    uppers = (half.to_bytes(4, "big") for half in (upper, (upper + 1) & 0xFFFFFFFF))
    likely = re.compile(b"[\x01\x02](?:" + b"|".join(map(re.escape, uppers)) + b")")
    spent = 0
    match = likely.search(data, start + _TYPE_OFFSET)
    while match and spent <= budget:
        offset = match.start() - _TYPE_OFFSET
        spent += RECORD_HEADER_BYTES
        if offset + RECORD_HEADER_BYTES <= len(data):
            length, _, sequence = _BODY.unpack_from(data, offset + _U64.size)
            if sequence >= lowest and offset + RECORD_HEADER_BYTES + length <= len(data):
                record = _record_at(data, offset, seed)
                if record is not None:
                    return record, spent
                spent += length
        match = likely.search(data, match.start() + 1)
    return None, spent

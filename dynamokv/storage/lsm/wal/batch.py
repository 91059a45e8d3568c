"""Batch encoding: the payload of a BATCH record in the write-ahead log.

::

    batch  = count u32 | row...
    row    = key_bytes u16 | value_bytes u32 | key | value
    record = checksum u64 | length u32 | type u8 | sequence u64 | batch

``encode_row_record`` is the fast path for the most frequent record, a batch with one row. It
produces the same bytes as ``encode_batch`` followed by the general record encoder in
``framing.py``, in half the time.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from struct import Struct
from struct import error as StructError
from typing import Final

from xxhash import xxh3_64, xxh3_64_intdigest

from dynamokv.errors import CorruptionError, UsageError
from dynamokv.limits import KiB
from dynamokv.ports import Row
from dynamokv.storage.lsm.framing import PAYLOAD_BYTES_MAX, RECORD_HEADER_BYTES, RecordType

KEY_BYTES_MAX: Final = 0xFFFF
"""Limit of the two-byte length field. Keys of the ring have at most about 1 KiB."""

VALUE_BYTES_MAX: Final = PAYLOAD_BYTES_MAX - KEY_BYTES_MAX - 10
"""Largest value that fits into a batch by itself. The count and the two lengths take 10 bytes."""

_U32 = Struct(">I")
_LENGTHS = Struct(">HI")
DELETED: Final = 0xFFFFFFFF
"""Stored in place of a value's length, for a deletion marker."""


def encode_batch(rows: Sequence[Row]) -> bytes:
    """Encode a batch.

    Raises:
        UsageError: a key, a value or the whole batch is too large for the format.
    """
    try:
        parts = [_U32.pack(len(rows))]
        add = parts.append
        for key, value in rows:
            if value is None:
                add(_LENGTHS.pack(len(key), DELETED))
                add(key)
            else:
                add(_LENGTHS.pack(len(key), len(value)))
                add(key)
                add(value)
    except StructError as error:
        raise UsageError(
            f"cannot store a key of more than {KEY_BYTES_MAX} bytes or a value of more than 4 "
            f"GiB: {error}"
        ) from error
    payload = b"".join(parts)
    if len(payload) > PAYLOAD_BYTES_MAX:
        raise UsageError(
            f"a write batch of {len(payload)} bytes is over the limit of {PAYLOAD_BYTES_MAX} "
            "bytes: split it into smaller batches"
        )
    return payload


def decode_batch(payload: bytes) -> list[Row]:
    """Decode a batch.

    Raises:
        CorruptionError: the batch is malformed. Its checksum was valid, so its writer has a bug.
    """
    rows: list[Row] = []
    try:
        (count,) = _U32.unpack_from(payload)
        at = _U32.size
        for _ in range(count):
            key_bytes, value_bytes = _LENGTHS.unpack_from(payload, at)
            at += _LENGTHS.size
            key = payload[at : at + key_bytes]
            at += key_bytes
            if value_bytes == DELETED:
                rows.append((key, None))
            else:
                rows.append((key, payload[at : at + value_bytes]))
                at += value_bytes
    except StructError as error:
        raise CorruptionError(
            f"a batch in the write-ahead log ends in the middle of a row: {error}"
        ) from error
    if at != len(payload):
        raise CorruptionError(
            f"a batch in the write-ahead log has {len(payload)} bytes, but its rows take {at} bytes"
        )
    return rows


def read_batch(read: Callable[[int], bytes]) -> Iterator[Row]:
    """Decode a batch from a stream. ``read(n)`` returns exactly n bytes, or raises."""
    (count,) = _U32.unpack(read(_U32.size))
    for _ in range(count):
        key_bytes, value_bytes = _LENGTHS.unpack(read(_LENGTHS.size))
        yield read(key_bytes), None if value_bytes == DELETED else read(value_bytes)


HEAD = Struct(">QIBQIHI")
"""Checksum, length, type and sequence; then the batch's row count, and the lengths of its first
row.
"""

ROW_AT: Final = HEAD.size - 8
"""Offset of the first row's key, within the bytes that the checksum covers."""

COPIED_BYTES_MAX: Final = 32 * KiB
"""Up to this size, copying a value for its checksum is faster than hashing it separately."""

FIXED: Final = HEAD.size - RECORD_HEADER_BYTES
"""Size of a batch of one row, without its key and value."""

_COVERED = Struct(">IBQIHI")  # the fields of ``HEAD`` that the checksum covers
_CHECKSUM = Struct(">Q")
_BATCH: Final = int(RecordType.BATCH)


def encode_row_record(seed: int, sequence: int, key: bytes, value: bytes | None) -> bytes:
    """Encode the record of a batch with this one row. ``seed`` seeds the log's checksums.

    Raises:
        UsageError: the key or the value is too large for the format.
    """
    try:
        if value is None:
            body = _COVERED.pack(FIXED + len(key), _BATCH, sequence, 1, len(key), DELETED) + key
        else:
            size = len(value)
            if size > VALUE_BYTES_MAX:
                raise UsageError(
                    f"a value of {size} bytes is over the limit of {VALUE_BYTES_MAX} bytes: split "
                    "it across several keys"
                )
            length = FIXED + len(key) + size
            body = _COVERED.pack(length, _BATCH, sequence, 1, len(key), size) + key
            if size > COPIED_BYTES_MAX:
                checksum = xxh3_64(body, seed)
                checksum.update(value)
                return b"".join((checksum.digest(), body, value))
            body += value
    except StructError as error:
        raise UsageError(
            f"cannot store a key of more than {KEY_BYTES_MAX} bytes: {error}"
        ) from error
    return _CHECKSUM.pack(xxh3_64_intdigest(body, seed)) + body

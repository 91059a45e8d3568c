"""Log replay for a flush: reads an intact write-ahead log back into rows, as fast as possible.

Records and batches are decoded together. So the most frequent record, a batch of one row, costs one
``unpack`` and three copies. Replay takes half of the time of a flush.

A record has these fields. ``HEAD`` unpacks the first seven, and the checksum covers all the
others::

    checksum length type sequence | count key_bytes value_bytes key value [further rows]
    <--- RECORD_HEADER_BYTES --->   <------------------- length ----------------------->

The log is read in pieces. The whole log is as large as its memtable, and holding all of it beside
the rows would double the memory of a flush.
"""

from __future__ import annotations

from io import BytesIO
from typing import Final

from xxhash import xxh3_64, xxh3_64_intdigest

from dynamokv.errors import CorruptionError
from dynamokv.limits import MiB
from dynamokv.ports import ReadFile
from dynamokv.storage.lsm.framing import (
    HEADER_BYTES,
    RECORD_HEADER_BYTES,
    FileKind,
    RecordType,
    decode_header,
    salt_seed,
)
from dynamokv.storage.lsm.wal.batch import FIXED, HEAD, ROW_AT, decode_batch, read_batch

PIECE_BYTES: Final = 1 * MiB
"""Bytes per read; more if a single record is larger."""

WHOLE_BYTES_MAX: Final = 4 * MiB
"""A larger record is read row by row. That is slower, but makes no copies of the whole record."""

_BATCH: Final = int(RecordType.BATCH)


def replay(
    file: ReadFile, size_bytes: int, first_sequence: int, rows: dict[bytes, bytes | None]
) -> int:
    """Apply the rows of a log, up to this size, to ``rows``. Returns the sequence after the last
    record.

    Raises:
        CorruptionError: a record is damaged. ``rows`` is then incomplete.
        OSError: the disk failed.
    """
    header = decode_header(file.read_at(0, HEADER_BYTES), FileKind.WAL)
    if header.fault is not None:
        raise CorruptionError(header.fault)
    replayer = _Replayer(salt_seed(header.salt), first_sequence, rows)
    at = HEADER_BYTES
    wanted = PIECE_BYTES
    while at < size_bytes:
        wanted = min(wanted, size_bytes - at)
        data = file.read_at(at, wanted)
        if len(data) < wanted:
            raise CorruptionError(f"the write-ahead log is truncated at offset {at + len(data)}")
        is_last_piece = at + wanted == size_bytes
        applied_bytes = replayer.apply_records(data)
        if is_last_piece and 0 < len(data) - applied_bytes < HEAD.size:
            applied_bytes += replayer.apply_short_record(data[applied_bytes:])
        # If not even one record was whole, read again with the size of that record. The check below
        # compares that size with the file, so a damaged length cannot cause a huge read.
        wanted = PIECE_BYTES if applied_bytes else replayer.record_bytes(data)
        if not applied_bytes and (is_last_piece or wanted > size_bytes - at):
            raise CorruptionError(f"the write-ahead log has no valid record at offset {at}")
        if wanted > WHOLE_BYTES_MAX:
            replayer.apply_long_record(file, at, data)
            applied_bytes = wanted
            wanted = PIECE_BYTES
        at += applied_bytes
    return replayer.sequence


class _Replayer:
    """Applies records to ``rows``. ``sequence`` is the number that the next record must have."""

    def __init__(self, seed: int, sequence: int, rows: dict[bytes, bytes | None]) -> None:
        self._seed = seed
        self._rows = rows
        self.sequence = sequence

    def apply_records(self, data: bytes) -> int:
        """Apply all whole records in ``data``. Returns their total size."""
        seed = self._seed
        sequence = self.sequence
        rows = self._rows
        unpack = HEAD.unpack_from
        offset = 0
        size = len(data)
        # Only a record without rows is shorter than ``HEAD``. It is left for
        # ``apply_short_record``.
        last = size - HEAD.size
        while offset <= last:
            checksum, length, type, found_sequence, count, key_bytes, value_bytes = unpack(
                data, offset
            )
            end = offset + RECORD_HEADER_BYTES + length
            if end > size:
                break
            body = data[offset + 8 : end]  # skips the 8 bytes of the checksum
            if checksum != xxh3_64_intdigest(body, seed):
                raise CorruptionError(f"batch {sequence} of the write-ahead log fails its checksum")
            if type != _BATCH or found_sequence != sequence:
                raise CorruptionError(f"batch {sequence} of the write-ahead log is out of sequence")
            # ``FIXED`` is the size of the fields from ``count`` to ``value_bytes``, and ``ROW_AT``
            # is the offset of the key in ``body``.
            # A deletion has a marker in place of ``value_bytes``, so it takes the second branch.
            if count == 1 and FIXED + key_bytes + value_bytes == length:
                value_at = ROW_AT + key_bytes
                rows[body[ROW_AT:value_at]] = body[value_at:]
            else:
                rows.update(decode_batch(body[RECORD_HEADER_BYTES - 8 :]))
            offset = end
            sequence += 1
        self.sequence = sequence
        return offset

    def apply_short_record(self, data: bytes) -> int:
        """Apply a last record that is shorter than ``HEAD``. Padding makes it long enough to
        unpack."""
        checksum, length, type, found_sequence, *_ = HEAD.unpack_from(data + bytes(HEAD.size))
        sound = (
            len(data) == RECORD_HEADER_BYTES + length
            and type == _BATCH
            and found_sequence == self.sequence
        )
        if not sound or checksum != xxh3_64_intdigest(data[8:], self._seed):
            raise CorruptionError("the write-ahead log ends with an incomplete record")
        self._rows.update(decode_batch(data[RECORD_HEADER_BYTES:]))
        self.sequence += 1
        return len(data)

    def apply_long_record(self, file: ReadFile, at: int, head: bytes) -> None:
        """Apply the record at this offset, which begins with ``head``."""
        checksum, length, type, found_sequence, *_ = HEAD.unpack_from(head)
        digest = xxh3_64(head[8:RECORD_HEADER_BYTES], self._seed)
        damaged = f"batch {self.sequence} of the write-ahead log is damaged"
        at += RECORD_HEADER_BYTES
        end = at + length
        piece = BytesIO()  # read from the file, but not yet decoded

        def read(size_bytes: int) -> bytes:
            nonlocal at, piece
            data = piece.read(size_bytes)
            if missing := size_bytes - len(data):
                more = file.read_at(at, min(max(missing, PIECE_BYTES), end - at))
                if len(more) < missing:
                    raise CorruptionError(damaged)
                digest.update(more)
                at += len(more)
                piece = BytesIO(more)
                data += piece.read(missing)
            return data

        self._rows.update(read_batch(read))
        expected = (digest.intdigest(), _BATCH, self.sequence)
        has_bytes_left = at < end or piece.read(1)
        if has_bytes_left or (checksum, type, found_sequence) != expected:
            raise CorruptionError(damaged)
        self.sequence += 1

    def record_bytes(self, data: bytes) -> int:
        """Size of the record at the start of ``data``."""
        if len(data) < HEAD.size:
            raise CorruptionError(f"batch {self.sequence} of the write-ahead log is truncated")
        _, length, *_ = HEAD.unpack_from(data)
        return RECORD_HEADER_BYTES + int(length)

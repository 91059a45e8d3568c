"""SSTable builder: writes sorted rows to a new table file.

Rows are buffered until they fill a block. After the blocks come the index, the Bloom filter, the
properties and the footer. Each section is a *piece* with its own checksum. The properties also hold
a copy of the first bytes of large values (``heads``). If the index or the filter is large, they
also hold a copy of the index that can be read in parts (``parts``).

Invariants:

- Keys ascend strictly over all calls, because readers search them by bisection.
- ``finish`` returns only after the file was synced and read back with the expected digest. So a
  manifest never lists a damaged new table. After an error, the file is useless: call ``abandon``.
"""

from __future__ import annotations

import contextlib
from array import array
from bisect import bisect_left
from collections.abc import Sequence
from itertools import accumulate, islice
from operator import itemgetter, lt
from pathlib import Path
from typing import Final

from xxhash import xxh3_64_digest, xxh3_128

from dynamokv.errors import CorruptionError
from dynamokv.limits import MiB
from dynamokv.ports import FileSystem, Row
from dynamokv.storage.lsm.compaction.jobs import Format
from dynamokv.storage.lsm.framing import FileKind, encode_header, salt_seed
from dynamokv.storage.lsm.options import Compression
from dynamokv.storage.lsm.sstable import bloom_filter, heads, parts
from dynamokv.storage.lsm.sstable.block import ROW_BYTES, encode_block
from dynamokv.storage.lsm.sstable.format import (
    HEADS_AT,
    PIECE_HEADER_BYTES,
    BlockIndex,
    Footer,
    PieceKind,
    Properties,
    encode_footer,
    encode_index,
    encode_piece,
    encode_properties,
    with_heads,
    with_parts,
)
from dynamokv.storage.lsm.tree import TableMeta

TRIES: Final = 16
"""After 16 blocks in a row that did not compress, compression is tried only for every 16th block.
That saves time: a useless attempt takes two fifths of the time that a compaction spends on such a
block."""

WRITE_BYTES: Final = 1 * MiB
"""Bytes per write, and per read when the file is verified."""

_key_of = itemgetter(0)
_value_of = itemgetter(1)


class TableBuilder:
    """Builds one SSTable.

    Args:
        salt: random bytes, which seed the file's checksums.
        inputs: the numbers of the tables that it is merged from, for its properties.
        first_sequence, last_sequence: the numbers of the oldest and the newest batch of writes that
            a row can be from.

    Raises, on every call but ``abandon``:
        OSError: the disk failed. After that, only ``abandon`` may be called.
    """

    def __init__(
        self,
        files: FileSystem,
        path: Path,
        format: Format,
        *,
        salt: bytes,
        inputs: Sequence[int],
        first_sequence: int,
        last_sequence: int,
    ) -> None:
        self._files = files
        self._path = path
        self._format = format
        self._salt = salt
        self._seed = salt_seed(salt)
        self._inputs = tuple(inputs)
        self._uncompressed = 0  # how many of the latest blocks in a row were stored uncompressed
        self._first_sequence = first_sequence
        self._last_sequence = last_sequence
        # Rows that are not in a block yet, and the total size of all rows up to each of them.
        self._keys: list[bytes] = []
        self._values: list[bytes | None] = []
        self._ends: list[int] = []
        self._last_block_end = 0  # that total at the end of the last block
        self._first_key = b""
        # For each block that is written: its last key, its offset, and the hashes of its keys.
        self._last_keys: list[bytes] = []
        self._offsets: list[int] = []
        self._hashes: list[bytes] = []
        self._heads = heads.HeadWriter()
        self._rows = 0
        self._deletions = 0
        self._raw_bytes = 0
        self._digest = xxh3_128()
        self._unwritten: list[bytes] = []
        self._unwritten_bytes = 0
        self._offset = 0  # the size of the file, with the bytes in ``_unwritten``
        self._closed = False
        self._file = files.open_append(path)
        try:
            if self._file.size():
                # An interrupted attempt left this file.
                self._file.truncate(0)
        except BaseException:
            self.abandon()
            raise
        self._append(encode_header(FileKind.TABLE, salt, 0))

    @property
    def size_bytes(self) -> int:
        """Size of the file so far. Buffered rows and heads count uncompressed."""
        buffered = self._ends[-1] - self._last_block_end if self._ends else 0
        return self._offset + buffered + len(self._heads.entries)

    def add(self, rows: Sequence[Row]) -> None:
        """Append rows, in key order. Long lists cost less per row."""
        if not rows:
            return
        keys = list(map(_key_of, rows))
        values = list(map(_value_of, rows))
        self._check_order(keys)
        sizes = [len(k) + ROW_BYTES if v is None else len(k) + len(v) + ROW_BYTES for k, v in rows]
        start = self._ends[-1] if self._ends else self._last_block_end
        large = []  # the positions in the buffer of the rows that get a block of their own
        least = min(self._format.block_bytes, heads.LARGE_BYTES)
        if max(sizes) >= least:
            large = [at for at, size in enumerate(sizes, len(self._keys)) if size >= least]
        self._keys += keys
        self._values += values
        self._ends += islice(accumulate(sizes, initial=start), 1, None)
        self._add_blocks(large)

    def finish(self) -> TableMeta:
        """Complete the file, sync it and verify it. The returned ``number`` is 0.

        Raises:
            CorruptionError: the file, read back, differs from what was written.
        """
        if self._keys:
            self._add_block(0, len(self._keys))
        assert self._rows, "a table has at least one row"
        properties = Properties(
            rows=self._rows,
            deletions=self._deletions,
            first_key=self._first_key,
            last_key=self._last_keys[-1],
            first_sequence=self._first_sequence,
            last_sequence=self._last_sequence,
            blocks=len(self._last_keys),
            raw_bytes=self._raw_bytes,
            bloom_bits=self._format.bloom_bits,
            inputs=self._inputs,
        )
        footer = self._append_metadata(encode_properties(properties))
        self._append(encode_footer(footer, self._offset))
        self._write()
        self._file.sync()
        self._close()
        self._read_back()
        return properties.table_meta(
            number=0, size_bytes=self._offset, digest=self._digest.digest()
        )

    def abandon(self) -> None:
        """Delete the file, in any state. The next opening of the store deletes a file that cannot
        be deleted now."""
        with contextlib.suppress(OSError):
            self._close()
        with contextlib.suppress(OSError):
            self._files.remove(self._path)

    def _close(self) -> None:
        # Only once: the kernel may have reused the descriptor for another file.
        if not self._closed:
            self._closed = True
            self._file.close()

    def _check_order(self, keys: list[bytes]) -> None:
        last = self._keys[-1:] or self._last_keys[-1:]
        assert not last or last[0] < keys[0], "keys must ascend between calls"
        assert all(map(lt, keys, islice(keys, 1, None))), "keys must ascend"

    def _add_blocks(self, large: list[int]) -> None:
        """Write the full blocks among the buffered rows. Each row at one of the positions ``large``
        gets a block of its own, so that its neighbours stay cheap to read."""
        ends = self._ends
        size = self._format.block_bytes
        done = 0
        for stop in (*large, len(ends)):
            # A block ends with the first row that makes it full.
            while (end := bisect_left(ends, self._last_block_end + size, done, stop) + 1) <= stop:
                self._add_block(done, end)
                done = end
            if stop < len(ends):
                if done < stop:
                    self._add_block(done, stop)  # the rest before the large row
                done = stop + 1
                self._add_block(stop, done)
        del self._keys[:done], self._values[:done], ends[:done]

    def _add_block(self, start: int, end: int) -> None:
        keys = self._keys[start:end]
        values = self._values[start:end]
        hashes = b"".join(map(xxh3_64_digest, keys))
        if not self._rows:
            self._first_key = keys[0]
        self._rows += len(keys)
        self._deletions += values.count(None)
        # A block has the lowest byte of each key's hash, by which a look-up finds its row. The
        # hashes are big-endian, so that is every eighth byte.
        raw = encode_block(keys, values, hashes[7::8])
        self._raw_bytes += len(raw)
        self._hashes.append(hashes)
        self._last_keys.append(keys[-1])
        is_tried = self._uncompressed < TRIES or not self._uncompressed % TRIES
        compression = self._format.compression if is_tried else Compression.NONE
        offset = self._append_piece(PieceKind.BLOCK, raw, compression)
        stored_bytes = self._offset - offset
        self._offsets.append(offset)
        # A piece has a header, so one that was not compressed is longer than its raw block.
        self._uncompressed = self._uncompressed + 1 if stored_bytes > len(raw) else 0
        self._heads.add(offset, stored_bytes, values[0] if len(values) == 1 else None)
        self._last_block_end = self._ends[end - 1]

    def _append_metadata(self, properties: bytes) -> Footer:
        """Append index, filter and properties, and return where they are."""
        compression = self._format.compression
        index = BlockIndex(self._last_keys, [*self._offsets, self._offset])
        whole_index = encode_index(index)
        filter = bloom_filter.encode(self._filter())
        index_offset = self._append_piece(PieceKind.INDEX, whole_index, compression)
        # The bits of a Bloom filter are nearly random, so they do not compress.
        filter_offset = self._append_piece(PieceKind.FILTER, filter, Compression.NONE)
        # Heads and parts lie within the properties, as their first and their last entry. They
        # consist of pieces, and the checksum of a piece covers its offset in the file. So their
        # final offsets are computed here, before they are encoded.
        if self._heads.entries:
            encoded = self._heads.encode(self._seed, self._offset + HEADS_AT, compression)
            properties = with_heads(properties, encoded)
        if max(len(whole_index), len(filter)) > parts.WHOLE_BYTES_MAX:
            offset = self._offset + PIECE_HEADER_BYTES + len(with_parts(properties, b""))
            encoded = parts.encode_parts(self._seed, offset, index, filter, compression)
            properties = with_parts(properties, encoded)
        properties_offset = self._append_piece(PieceKind.PROPERTIES, properties, Compression.NONE)
        return Footer(index_offset, filter_offset, properties_offset, self._salt)

    def _filter(self) -> array[int]:
        # ``decode`` is used here only to split the bytes into 64-bit integers.
        hashes = bloom_filter.decode(b"".join(self._hashes))
        return bloom_filter.build(hashes, self._rows, self._format.bloom_bits)

    def _append_piece(self, kind: PieceKind, payload: bytes, compression: Compression) -> int:
        offset = self._offset
        self._append(encode_piece(self._seed, offset, kind, payload, compression))
        return offset

    def _append(self, data: bytes) -> None:
        self._unwritten.append(data)
        self._unwritten_bytes += len(data)
        self._offset += len(data)
        if self._unwritten_bytes >= WRITE_BYTES:
            self._write()

    def _write(self) -> None:
        data = b"".join(self._unwritten)
        self._unwritten.clear()
        self._unwritten_bytes = 0
        self._digest.update(data)
        self._file.append(data)

    def _read_back(self) -> None:
        """Read the file, and raise ``CorruptionError`` unless it has the digest of the written
        bytes."""
        digest = xxh3_128()
        file = self._files.open_read(self._path)
        try:
            # Read beyond the expected end, so that a file that is too long differs too.
            for offset in range(0, self._offset + 1, WRITE_BYTES):
                digest.update(file.read_at(offset, WRITE_BYTES))
        finally:
            file.close()
        if digest.digest() != self._digest.digest():
            raise CorruptionError(
                f"the new SSTable {self._path.name} differs from what was written when it is read "
                "back: check the disk"
            )

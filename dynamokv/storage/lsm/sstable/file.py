"""SSTable file access: reads pieces of a table file and verifies their checksums.

Only pieces with a valid checksum are returned. Damage, and bytes that the disk has lost, raise
``TableDamaged`` with the affected key range. Other disk errors may be temporary, so they pass
through unchanged.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from itertools import pairwise
from pathlib import Path
from typing import Final

from dynamokv.errors import CorruptionError
from dynamokv.limits import KiB
from dynamokv.ports import FileSystem, ReadFile
from dynamokv.storage.lsm.faults import UNREADABLE
from dynamokv.storage.lsm.framing import (
    HEADER_BYTES,
    SALT_BYTES,
    FileKind,
    Header,
    decode_header,
    salt_seed,
)
from dynamokv.storage.lsm.sstable import bloom_filter
from dynamokv.storage.lsm.sstable.format import (
    FOOTER_BYTES,
    Footer,
    Index,
    PieceKind,
    Properties,
    decode_footer,
    decode_index,
    decode_piece,
    decode_properties,
)
from dynamokv.storage.lsm.tree import Range, TableMeta

READ_BLOCKS: Final = 8
READ_BYTES: Final = 64 * KiB
"""Limits of one read of a scan. A block has only a few large rows, so the work for each block would
cost more than that for its rows."""

_BLOCK: Final = int(PieceKind.BLOCK)


class TableDamaged(CorruptionError):
    """An SSTable, or a block of one, cannot be read.

    Attributes:
        number: number of the table.
        file: name of the file, without its directory.
        start, end: all affected keys have start <= key < end.
        reason: description of the damage.
    """

    def __init__(self, number: int, file: str, keys: Range, reason: str) -> None:
        super().__init__(number, file, keys, reason)
        self.number = number
        self.file = file
        self.start, self.end = keys
        self.reason = reason

    def __str__(self) -> str:
        return f"{self.file}: {self.reason}"


class TableFile:
    """The file of one open SSTable.

    Attributes:
        keys: range from the first key to just behind the last one.
        fault: what is wrong with header, footer or length. If set, only ``read_piece`` is usable.
        salt: salt from the header, or from the footer if the header is damaged.

    Raises:
        CorruptionError: the file is of a newer version.
        TableDamaged: the file is missing or cannot be opened.
    """

    def __init__(self, files: FileSystem, path: Path, meta: TableMeta) -> None:
        self.name = path.name
        self.number = meta.number
        self.last_key = meta.last_key
        self.keys: Range = (meta.first_key, meta.last_key + b"\0")
        self.fault: str | None = None
        self._file = self._open(files, path)
        self._read_at = self._file.read_at
        try:
            self.size_bytes = self._file.size()
            self._read_ends(meta.size_bytes)
        except BaseException:
            self._file.close()
            raise
        self._seed = salt_seed(self.salt)

    def close(self) -> None:
        """Close the file."""
        self._file.close()

    def damaged(self, reason: str, keys: Range | None = None) -> TableDamaged:
        """Create the error for damage to these keys; by default, to all keys of the table."""
        return TableDamaged(self.number, self.name, keys or self.keys, reason)

    def read_at(self, offset: int, size_bytes: int) -> bytes:
        """Up to ``size_bytes`` bytes; fewer at the end of the file."""
        try:
            return self._read_at(offset, size_bytes)
        except OSError as error:
            if error.errno not in UNREADABLE:
                raise
            raise self.damaged(f"the disk cannot read the SSTable: {error.strerror}") from error

    def read_piece(self, offset: int, end: int, kind: PieceKind) -> bytes:
        """The payload of the piece between these offsets."""
        data = self.read_at(offset, end - offset)
        try:
            return decode_piece(data, self._seed, offset, kind)
        except CorruptionError as error:
            raise self.damaged(f"{kind.name.lower()} at {offset}: {error}") from error

    def read_block(self, index: Index, block: int) -> bytes:
        """A block, decompressed."""
        offset, end = index.offsets[block], index.offsets[block + 1]
        try:
            # ``read_piece`` inlined: every read that misses the cache waits for this.
            data = self._read_at(offset, end - offset)
            return decode_piece(data, self._seed, offset, _BLOCK)
        except OSError as error:
            if error.errno not in UNREADABLE:
                raise
            reason = f"the disk cannot read the SSTable: {error.strerror}"
            raise self.damaged(reason, self.block_keys(index, block)) from error
        except CorruptionError as error:
            reason = f"block at {offset}: {error}"
            raise self.damaged(reason, self.block_keys(index, block)) from error

    def read_blocks(self, index: Index, first: int, stop: int) -> list[bytes]:
        """The block ``first``, and some of those that follow it before ``stop``, by one read.

        Only damage of the first block is raised. A later damaged block ends the list, because the
        caller may never need it.
        """
        offsets = index.offsets[first : min(stop, first + READ_BLOCKS) + 1]
        start, blocks, room = offsets[0], list[bytes](), READ_BYTES
        offsets = offsets[: bisect_right(offsets, start + READ_BYTES)]
        if len(offsets) > 2:
            try:
                data = self._read_at(start, offsets[-1] - start)
                for offset, end in pairwise(offsets):
                    piece = data[offset - start : end - start]
                    blocks.append(block := decode_piece(piece, self._seed, offset, _BLOCK))
                    if (room := room - len(block)) <= 0:
                        break
            except OSError as error:
                if error.errno not in UNREADABLE:
                    raise
            except CorruptionError:
                pass
        return blocks or [self.read_block(index, first)]

    def block_keys(self, index: Index, block: int) -> Range:
        """The range of keys that a block can hold."""
        start = index.last_keys[block - 1] + b"\0" if block else self.keys[0]
        return start, index.last_keys[block] + b"\0"

    def read_index(self) -> Index:
        """The index. Also checks that its blocks fill the file from the header on, without gaps."""
        footer = self._sound_footer()
        payload = self.read_piece(footer.index, footer.filter, PieceKind.INDEX)
        try:
            index = decode_index(payload)
            if index.offsets[0] != HEADER_BYTES or index.offsets[-1] != footer.index:
                raise CorruptionError("the SSTable's index does not match its data blocks")
            if index.last_keys[-1] != self.last_key:
                raise CorruptionError("the SSTable's index belongs to another SSTable")
        except CorruptionError as error:
            raise self.damaged(str(error)) from error
        return index

    def read_filter(self) -> array[int]:
        """The words of the Bloom filter."""
        footer = self._sound_footer()
        payload = self.read_piece(footer.filter, footer.properties, PieceKind.FILTER)
        try:
            return bloom_filter.decode(payload)
        except CorruptionError as error:
            raise self.damaged(str(error)) from error

    def read_properties(self) -> Properties:
        """The properties that the table holds about itself."""
        start = self._sound_footer().properties
        end = self.size_bytes - FOOTER_BYTES
        payload = self.read_piece(start, end, PieceKind.PROPERTIES)
        try:
            return decode_properties(payload)
        except CorruptionError as error:
            raise self.damaged(str(error)) from error

    def _open(self, files: FileSystem, path: Path) -> ReadFile:
        try:
            return files.open_read(path)
        except FileNotFoundError as error:
            raise self.damaged("the file is missing") from error
        except OSError as error:
            if error.errno not in UNREADABLE:
                raise
            raise self.damaged(f"the disk cannot open the SSTable: {error.strerror}") from error

    def _read_ends(self, size_bytes: int) -> None:
        """Read header and footer. Both hold the salt, and either is enough."""
        header = self._read_header()
        footer_offset = max(self.size_bytes - FOOTER_BYTES, 0)
        try:
            footer = decode_footer(self.read_at(footer_offset, FOOTER_BYTES), footer_offset)
        except CorruptionError as error:
            footer = Footer(0, 0, 0, header.salt)
            self.fault = str(error)
        self._footer = footer
        self.salt = footer.salt if header.fault else header.salt
        if self.size_bytes != size_bytes:
            self.fault = f"the SSTable has {self.size_bytes} bytes instead of {size_bytes}"
        elif header.fault or self.salt != footer.salt:
            self.fault = header.fault or "the header and the footer belong to different SSTables"

    def _read_header(self) -> Header:
        try:
            data = self.read_at(0, HEADER_BYTES)
        except TableDamaged as error:
            return Header(bytes(SALT_BYTES), 0, error.reason)
        try:
            return decode_header(data, FileKind.TABLE)
        except CorruptionError as error:
            raise CorruptionError(f"{self.name}: {error}") from error

    def _sound_footer(self) -> Footer:
        if self.fault:
            raise self.damaged(self.fault)
        return self._footer

"""SSTable file access: reads pieces of a table file and verifies their checksums.

A *piece* is a section between the file's header and its footer: a block of rows, the index, the
Bloom filter or the properties.

Only pieces with a valid checksum are returned. Damage, and bytes that the disk has lost, raise
``TableDamaged`` with the affected key range. Other disk errors may be temporary, so they pass
through unchanged.
"""

from __future__ import annotations

import errno
import os
from array import array
from bisect import bisect_right
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from typing import Final

from dynamokv.errors import CorruptionError
from dynamokv.limits import KiB
from dynamokv.ports import FileSystem, ReadFile
from dynamokv.storage.lsm.faults import UNREADABLE
from dynamokv.storage.lsm.file_names import DAMAGED, TEMPORARY
from dynamokv.storage.lsm.framing import (
    HEADER_BYTES,
    SALT_BYTES,
    FileKind,
    Header,
    decode_header,
    salt_seed,
)
from dynamokv.storage.lsm.open_files import OpenFiles
from dynamokv.storage.lsm.sstable import bloom_filter
from dynamokv.storage.lsm.sstable.format import (
    FOOTER_BYTES,
    PEEK_BYTES,
    PIECE_HEADER_BYTES,
    BlockIndex,
    Footer,
    PieceKind,
    Properties,
    decode_footer,
    decode_index,
    decode_piece,
    decode_properties,
    payload_bytes,
)
from dynamokv.storage.lsm.tree import Range, TableMeta

READ_BLOCKS: Final = 8
READ_BYTES: Final = 64 * KiB
"""A scan reads up to this many blocks and bytes at once. If rows are large, a block has only a few
of them, and a separate read for each block would cost more than decoding its rows."""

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
    """The file of one SSTable. ``files`` may be an ``OpenFiles``, which bounds the descriptors of a
    store. The file may then be closed between two reads, and is opened again when needed.

    Attributes:
        keys: range from the first key to just behind the last one.
        fault: what is wrong with header, footer or length. If set, only ``read_piece`` is usable.
        salt: salt from the header, or from the footer if the header is damaged.
        filter_bytes: size of the Bloom filter.

    Raises:
        CorruptionError: the file is of a newer version.
        TableDamaged: the file is missing or cannot be opened.
    """

    def __init__(self, files: FileSystem | OpenFiles, path: Path, meta: TableMeta) -> None:
        self._files = files if isinstance(files, OpenFiles) else OpenFiles(files, 1)
        self._cached = self._files.cached  # the open files, by table number
        self._path = path
        self._is_closed = self._was_open = False
        self.name = path.name
        self.number = meta.number
        self.last_key = meta.last_key
        self.keys: Range = (meta.first_key, meta.last_key + b"\0")
        self.fault: str | None = None
        try:
            self.size_bytes = self._open().size()
            self._was_open = True
            self._read_ends(meta.size_bytes)
        except BaseException:
            self.close()
            raise
        self._seed = salt_seed(self.salt)
        self.filter_bytes = self._footer.properties - self._footer.filter - PIECE_HEADER_BYTES

    def close(self) -> None:
        """Close the file. No thread may be reading it."""
        was_closed = self._is_closed
        self._is_closed = True
        if not was_closed and (file := self._files.forget(self.number)) is not None:
            file.close()

    def __del__(self) -> None:
        if not self._is_closed:
            self._files.forget(self.number)

    def damaged(self, reason: str, keys: Range | None = None) -> TableDamaged:
        """Create the error for damage to these keys; by default, to all keys of the table."""
        return TableDamaged(self.number, self.name, keys or self.keys, reason)

    def read_at(self, offset: int, size_bytes: int) -> bytes:
        """Up to ``size_bytes`` bytes; fewer at the end of the file. All reads go through this
        method."""
        file = self._cached.get(self.number) or self._open()
        try:
            return file.read_at(offset, size_bytes)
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

    def read_block(self, index: BlockIndex, block: int) -> bytes:
        """A block, decompressed."""
        try:
            return self.read_piece(index.offsets[block], index.offsets[block + 1], PieceKind.BLOCK)
        except TableDamaged as error:
            raise self.damaged(error.reason, self.block_keys(index, block)) from error

    def read_blocks(self, index: BlockIndex, first: int, stop: int) -> list[bytes]:
        """Read the block ``first``, and with the same system call some of the following blocks, up
        to but not including the block ``stop``.

        Only damage of the first block is raised. A later damaged block ends the list, because the
        caller may never need it.
        """
        offsets = index.offsets[first : min(stop, first + READ_BLOCKS) + 1]
        start = offsets[0]
        blocks = list[bytes]()
        room = READ_BYTES  # for the decompressed blocks
        offsets = offsets[: bisect_right(offsets, start + READ_BYTES)]
        if len(offsets) > 2:  # more than one block
            with suppress(CorruptionError):
                data = self.read_at(start, offsets[-1] - start)
                for offset, end in pairwise(offsets):
                    piece = data[offset - start : end - start]
                    block = decode_piece(piece, self._seed, offset, _BLOCK)
                    blocks.append(block)
                    room -= len(block)
                    if room <= 0:
                        break
        return blocks or [self.read_block(index, first)]

    def block_keys(self, index: BlockIndex, block: int) -> Range:
        """The range of keys that a block can hold."""
        # ``index`` may be a slice of the table's index. Its ``before`` is the last key of the
        # preceding block, if there is one.
        before = index.last_keys[block - 1] if block else index.before
        start = self.keys[0] if before is None else before + b"\0"
        return start, index.last_keys[block] + b"\0"

    def read_index(self) -> BlockIndex:
        """The index. Also checks that its blocks fill the file from the header on, without gaps."""
        footer = self.footer()
        payload = self.read_piece(footer.index, footer.filter, PieceKind.INDEX)
        try:
            index = decode_index(payload)
            if index.offsets[0] != HEADER_BYTES or index.offsets[-1] != footer.index:
                raise CorruptionError("the SSTable's index does not match its data blocks")
        except CorruptionError as error:
            raise self.damaged(str(error)) from error
        self.check_last_key(index)
        return index

    def check_last_key(self, index: BlockIndex) -> None:
        """Raise ``TableDamaged`` unless an index ends with the key that the manifest names."""
        if index.last_keys[-1] != self.last_key:
            raise self.damaged("the SSTable's index belongs to another SSTable")

    def peek_index_bytes(self) -> int:
        """The size of the encoded index, from its first bytes only. No checksum is verified, so the
        size may be wrong if the file is damaged."""
        try:
            return payload_bytes(self.read_at(self.footer().index, PEEK_BYTES))
        except TableDamaged:
            return 0  # the first read of the index reports it

    def read_filter(self) -> array[int]:
        """The words of the Bloom filter."""
        footer = self.footer()
        payload = self.read_piece(footer.filter, footer.properties, PieceKind.FILTER)
        try:
            return bloom_filter.decode(payload)
        except CorruptionError as error:
            raise self.damaged(str(error)) from error

    def read_properties(self) -> Properties:
        """The properties that the table holds about itself."""
        start = self.footer().properties
        end = self.size_bytes - FOOTER_BYTES
        payload = self.read_piece(start, end, PieceKind.PROPERTIES)
        try:
            return decode_properties(payload)
        except CorruptionError as error:
            raise self.damaged(str(error)) from error

    def footer(self) -> Footer:
        """The footer. Raises ``TableDamaged`` if the file has a ``fault``."""
        if self.fault:
            raise self.damaged(self.fault)
        return self._footer

    def _open(self) -> ReadFile:
        if self._is_closed:
            raise OSError(errno.EBADF, os.strerror(errno.EBADF))
        # A table may leave the store while it has readers. Its file is then deleted but kept open
        # in ``held``, or renamed with the suffix ``TEMPORARY``, or ``DAMAGED`` if it was set aside.
        # So try each of these names. The table may leave between two attempts, so each attempt
        # looks into ``held`` again.
        for suffix in ("", TEMPORARY, DAMAGED) if self._was_open else ("",):
            path = self._path.with_name(self.name + suffix) if suffix else self._path
            try:
                return self._files.held.get(self.number) or self._files.open(self.number, path)
            except FileNotFoundError:
                continue
            except OSError as error:
                if error.errno not in UNREADABLE:
                    raise
                raise self.damaged(f"the disk cannot open the SSTable: {error.strerror}") from error
        raise self.damaged("the file is missing")

    def _read_ends(self, size_bytes: int) -> None:
        """Read header and footer. Both hold the salt, and either is enough."""
        header = self._read_header()
        footer_offset = max(self.size_bytes - FOOTER_BYTES, 0)
        try:
            footer = decode_footer(self.read_at(footer_offset, FOOTER_BYTES), footer_offset)
        except CorruptionError as error:
            footer = Footer(index=0, filter=0, properties=0, salt=header.salt)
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
            return Header(salt=bytes(SALT_BYTES), sequence=0, fault=error.reason)
        try:
            return decode_header(data, FileKind.TABLE)
        except CorruptionError as error:
            raise CorruptionError(f"{self.name}: {error}") from error

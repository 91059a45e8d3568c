"""SSTable reader: point look-ups, range reads and verification of one immutable table.

A table has blocks of rows, an index with the last key of each block, and a Bloom filter. A look-up
asks the filter, finds its block in the index, and reads that block. Index and filter are each
either *pinned* or read in small parts. A pinned index or filter is loaded whole, by ``warm`` or on
first use, and stays in memory.

A large value has a block of its own. Its first bytes, its *head*, are also stored apart, for
readers that need no more.

Invariants:

- Damage raises an error. It never results in a wrong value, or in ``MISSING``, which would make an
  older value appear. The exception is a damaged Bloom filter, which can be rebuilt from the keys in
  the blocks.
- When a partition leaves the member, its key range is added to ``meta.dropped``. Reads treat such
  keys as absent, although the file still holds their rows.
- Any thread may read at any time, without a lock. If two threads load the same part of the file at
  once, both results are valid.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from copy import copy
from enum import Enum
from itertools import accumulate
from operator import itemgetter
from pathlib import Path
from typing import Final, cast

from dynamokv.ports import FileSystem, Row
from dynamokv.storage.lsm.cache import BlockCache, Cache, block_id
from dynamokv.storage.lsm.framing import HEADER_BYTES
from dynamokv.storage.lsm.open_files import OpenFiles
from dynamokv.storage.lsm.sstable import bloom_filter
from dynamokv.storage.lsm.sstable.block import MISSING, Found, decode_block, decode_blocks, find
from dynamokv.storage.lsm.sstable.file import READ_BLOCKS, TableDamaged, TableFile
from dynamokv.storage.lsm.sstable.format import INDEX_ENTRY_BYTES, BlockIndex, PieceKind
from dynamokv.storage.lsm.sstable.heads import PAGE_HEADS, HeadReader, read_head_layout
from dynamokv.storage.lsm.sstable.parts import TableParts
from dynamokv.storage.lsm.sstable.salvage import salvage
from dynamokv.storage.lsm.sstable.verify import BadPiece, verify
from dynamokv.storage.lsm.tree import LostRange, Range, TableMeta

__all__ = ["MISSING", "BadPiece", "Found", "LargeValues", "Table", "TableDamaged", "loaded"]

FEW_BLOCKS: Final = 256
"""A pinned index of up to this many blocks also keeps the first keys of the blocks that scans have
read. With only last keys, a short scan would read a block of every table, mostly in vain."""

REBUILT_BITS: Final = 12
"""Bits per key of a rebuilt Bloom filter. It is kept in memory only, so its size may differ from
that of the damaged filter."""

DECODED_ENTRY_BYTES: Final = 69
"""The extra memory of an index entry once it is decoded: two objects, and the pointers to them."""

FEW_SAMPLES: Final = 4
"""How many results of ``key_at`` a table remembers if its index is not pinned."""

_BLOCK: Final = PieceKind.BLOCK
_NO_CACHE: Final[BlockCache] = Cache(0)
_key_of = itemgetter(0)


class LargeValues(Enum):
    """What a range read yields for a large value: all of it, its head, or a reference."""

    WHOLE = "whole"
    HEADS = "heads"
    DEFERRED = "deferred"
    """A reference to the value. A merge discards outdated rows without reading their values, and
    ``loaded`` then reads the values of the remaining rows."""


class _Deferred:
    """A large value that has not been read. Its ``len`` is the size of its block, so that a merge
    can count the value against its read-ahead limit."""

    __slots__ = ("_block", "_cache", "_file", "_index")

    def __init__(self, file: TableFile, index: BlockIndex, block: int, cache: BlockCache) -> None:
        self._file = file
        self._index = index
        self._block = block
        self._cache = cache

    def __len__(self) -> int:
        return self._index.offsets[self._block + 1] - self._index.offsets[self._block]

    def row(self) -> Row:
        return _cached_rows(self._file, self._index, self._block, self._cache)[0]


def loaded(rows: Iterable[Row]) -> Iterator[Row]:
    """These rows, with each deferred value read when it is reached. Raises as a ``Table`` does."""
    for row in rows:
        value: object = row[1]
        yield value.row() if isinstance(value, _Deferred) else row


def _cached_rows(file: TableFile, index: BlockIndex, at: int, cache: BlockCache) -> list[Row]:
    block = cache.get(key := block_id(file.number, index.offsets[at]))
    if block is None:
        block = file.read_block(index, at)
        cache.offer(key, block)
    return decode_block(block)


class Table:
    """One open SSTable.

    Attributes:
        meta: the table's entry in the manifest.
        file: its file, which all results of ``with_meta`` share.
        heads: where the copies of the first bytes of large values are; ``None`` if the table has no
            such copies.
        parts: reads the index and the filter in small parts while they are not pinned.
        words: words of a pinned Bloom filter, once loaded. ``View.find`` checks them itself, which
            saves most calls of ``get``.
        index_bytes: about the memory that the index takes if it is pinned.
        memory_bytes: memory of what is pinned and loaded.
        filter_negatives: look-ups that the filter answered with "absent".
        filter_passes: look-ups that the filter let through.
        filter_false: look-ups that the filter let through for a key that the table lacks.
        filter_rebuilt: the filter in the file was damaged.

    With ``damaged_ok``, a file with a damaged header, footer or length can be opened as well, to be
    verified or salvaged. All other methods then raise ``TableDamaged``.

    Raises, on every call that reads:
        TableDamaged: bytes that are needed are damaged.
        CorruptionError: on opening: the file is of a newer version.
        OSError: the disk reported an error that may be temporary.
    """

    __slots__ = (
        "_blocks",
        "_first_keys",
        "_id",
        "_index",
        "_keys_at",
        "_masks",
        "_pins_filter",
        "_pins_index",
        "file",
        "filter_false",
        "filter_negatives",
        "filter_passes",
        "filter_rebuilt",
        "heads",
        "index_bytes",
        "memory_bytes",
        "meta",
        "parts",
        "words",
    )

    def __init__(
        self,
        files: FileSystem | OpenFiles,
        path: Path,
        meta: TableMeta,
        *,
        blocks: BlockCache | None = None,
        parts: BlockCache = _NO_CACHE,
        damaged_ok: bool = False,
    ) -> None:
        self.meta = meta
        self.memory_bytes = 0
        self.filter_negatives = 0
        self.filter_passes = 0
        self.filter_false = 0
        self.filter_rebuilt = False
        self._blocks = _NO_CACHE if blocks is None else blocks
        self._keys_at: dict[float, tuple[bytes, int | None]] = {}  # the results of ``key_at``
        self._first_keys: dict[int, bytes] = {}  # by block; see ``FEW_BLOCKS``
        self._index: BlockIndex | None = None
        self.words: array[int] | None = None
        # By the upper bits of a key's hash, the bits that the key has in its word of the filter.
        self._masks = bloom_filter.masks()
        self.file = TableFile(files, path, meta)
        if self.file.fault and not damaged_ok:
            self.file.close()
            raise self.file.damaged(self.file.fault)
        self.heads = read_head_layout(self.file)
        self.parts = TableParts(self.file, parts, self.heads.end if self.heads else 0)
        self._id = block_id(meta.number, 0)  # ``| offset`` makes it the cache key of a block
        self._pins_index = self._pins_filter = True
        # Estimate the memory of the index from its size, without reading it.
        encoded_bytes = self.file.peek_index_bytes()
        entry_bytes = INDEX_ENTRY_BYTES + min(len(meta.first_key), len(meta.last_key))
        entries = min(encoded_bytes // entry_bytes, meta.rows)
        self.index_bytes = encoded_bytes + DECODED_ENTRY_BYTES * entries

    def with_meta(self, meta: TableMeta) -> Table:
        """Return a copy of this object with the dropped ranges of ``meta``. Readers of the original
        object keep the earlier ranges."""
        table = copy(self)
        table.meta = meta
        return table

    def pin(self, *, index: bool, filter: bool) -> None:
        """Choose whether the index and the filter stay in memory. In a new ``Table``, both do."""
        self._pins_index = index
        self._pins_filter = filter
        if self._index and not index:
            self._index = None
            self._first_keys = {}
            self._keys_at = {}
            self._count_memory()
        if self.words and not filter:
            self.words = None
            self._count_memory()

    @property
    def filter_checks(self) -> int:
        """Look-ups that the Bloom filter has answered."""
        return self.filter_negatives + self.filter_passes

    def get(self, key: bytes, hash: int, head: bool = False) -> Found:
        """The value; ``None`` if the key is deleted, ``MISSING`` if the table does not hold it.
        ``hash``: ``bloom_filter.key_hash(key)``. With ``head``, a large value may be cut to its
        head."""
        meta = self.meta
        if key < meta.first_key or key > meta.last_key:
            return MISSING
        words = self.words or self._pinned_filter()
        word = words[hash % len(words)] if words else self.parts.filter_word(hash)
        if word & self._masks[hash >> bloom_filter.MASK_SHIFT]:  # the words are stored inverted
            self.filter_negatives += 1
            return MISSING
        self.filter_passes += 1
        if meta.dropped and _is_dropped(key, meta.dropped):
            return MISSING
        if index := self._index or self._pinned_index():
            at = bisect_left(index.last_keys, key)
            offset = index.offsets[at]
            end = index.offsets[at + 1]
            last_key = index.last_keys[at]
        else:
            offset, end, last_key = self.parts.locate(key)
        if heads := self.heads:
            if key != last_key:
                # A block larger than ``plain_bytes_max`` holds one large value, under its last key,
                # so it cannot hold ``key``. A smaller block is simply read: to find out whether it
                # holds a large value would cost as much as that read.
                if end - offset > heads.plain_bytes_max:
                    self.filter_false += 1
                    return MISSING
            elif head and (first := HeadReader(self.file, heads, self._blocks).head(offset, end)):
                return first
        block = self._blocks.get(self._id | offset)
        if block is None:
            try:
                block = self.file.read_piece(offset, end, _BLOCK)
            except TableDamaged as error:
                raise self.file.damaged(error.reason, self.block_keys(key)) from error
            self._blocks.offer(self._id | offset, block)
        # A block stores the lowest byte of each key's hash. ``find`` compares only the keys whose
        # byte matches.
        found = find(block, key, hash & 0xFF)
        if found is MISSING:
            self.filter_false += 1
        return found

    def warm(self) -> None:
        """Load what is pinned, so that the first reader need not wait for it."""
        if self.words is None:
            self._pinned_filter()  # this also loads the index, if that is pinned too

    def rows(
        self, start: bytes, end: bytes | None, large: LargeValues = LargeValues.WHOLE
    ) -> Iterator[list[Row]]:
        """Rows with start <= key < end, with deletion markers, in non-empty lists of a few blocks.
        ``end=None`` reads to the last key."""
        heads = self._head_reader(large)
        for low, high in self._undropped(start, end):
            for index in self._slices(low):
                yield from self._rows_of(index, low, high, heads, large)
                if index.last_keys[-1] >= high:
                    break

    def _undropped(self, start: bytes, end: bytes | None) -> list[Range]:
        """The parts of a range that may have rows, in order. What was dropped is never read."""
        first, table_end = self.file.keys
        start = max(start, first)
        end = table_end if end is None else min(end, table_end)
        kept = []
        dropped = [(low, high) for low, high in self.meta.dropped if low < end and start < high]
        for low, high in sorted(dropped):
            kept.append((start, low))
            start = max(start, high)
        return [(low, high) for low, high in (*kept, (start, end)) if low < high]

    def _rows_of(
        self,
        index: BlockIndex,
        start: bytes,
        end: bytes,
        heads: HeadReader | None,
        large: LargeValues,
    ) -> Iterator[list[Row]]:
        """The rows with start <= key < end, in the blocks of this index or slice of it."""
        first_keys = self._first_keys if index is self._index else {}
        last_keys = index.last_keys
        block = bisect_left(last_keys, start)
        stop = min(len(last_keys), bisect_left(last_keys, end) + 1)
        while block < stop:
            low, _ = self.file.block_keys(index, block)
            if first_keys.get(block, low) >= end:
                return
            # Take either a few large rows without reading them, or a few blocks of small rows.
            if heads and (rows := self._large_rows(index, range(block, stop), heads, large)):
                count = len(rows)
            else:
                until = _next_large(index, block, stop, heads) if heads else stop
                blocks = self.file.read_blocks(index, block, until)
                rows = decode_blocks(blocks)
                count = len(blocks)
            if len(last_keys) <= FEW_BLOCKS:
                first_keys[block] = rows[0][0]
            block += count
            high = last_keys[block - 1] + b"\0"
            if low < start:
                del rows[: bisect_left(rows, start, key=_key_of)]
            if high > end:
                del rows[bisect_left(rows, end, key=_key_of) :]
            if rows:
                yield rows

    def _head_reader(self, large: LargeValues) -> HeadReader | None:
        if self.heads is None or large is LargeValues.WHOLE:
            return None
        return HeadReader(self.file, self.heads, self._blocks)

    def _large_rows(
        self,
        index: BlockIndex,
        blocks: range,
        heads: HeadReader,
        large: LargeValues,
        cache: BlockCache = _NO_CACHE,
    ) -> list[Row]:
        """Heads or references for the first few of these blocks, which are not read. The list ends
        before the first block that holds no large value."""
        rows: list[Row] = []
        for block in blocks[:PAGE_HEADS]:
            offset, end = index.offsets[block : block + 2]
            value = None
            if large is LargeValues.HEADS:
                value = heads.head(offset, end)
            elif heads.has_head(offset, end):
                value = cast("bytes", _Deferred(self.file, index, block, cache))
            if value is None:
                break
            rows.append((index.last_keys[block], value))
        return rows

    def walk(
        self, start: bytes, end: bytes, large: LargeValues = LargeValues.WHOLE, *, reverse: bool
    ) -> Iterator[Row]:
        """Rows with start <= key < end from either end, with deletion markers. Unlike ``rows``, it
        reads one block at a time, through the block cache."""
        ranges = self._undropped(start, end)
        for low, high in reversed(ranges) if reverse else ranges:
            for rows in self._walk_blocks(low, high, large, reverse=reverse):
                yield from reversed(rows) if reverse else rows

    def _walk_blocks(
        self, start: bytes, end: bytes, large: LargeValues, *, reverse: bool
    ) -> Iterator[list[Row]]:
        index = None
        heads = self._head_reader(large)
        cache = self._blocks
        while start < end:
            # The range of a block ends with its last key and a zero byte.
            key = end.removesuffix(b"\0") if reverse else start
            if index is None or not index.last_keys[0] <= key <= index.last_keys[-1]:
                index = next(iter(self._slices(key)))
            at = bisect_left(index.last_keys, key)
            rows = self._large_rows(index, range(at, at + 1), heads, large, cache) if heads else []
            rows = rows or _cached_rows(self.file, index, at, cache)
            yield rows[bisect_left(rows, start, key=_key_of) : bisect_left(rows, end, key=_key_of)]
            low, high = self.file.block_keys(index, at)
            start, end = (start, low) if reverse else (high, end)

    def block_keys(self, key: bytes) -> Range:
        """The key range of the block that may hold ``key``. The key must not be greater than the
        table's last key."""
        index = next(iter(self._slices(key)))
        return self.file.block_keys(index, bisect_left(index.last_keys, key))

    def last_keys(self) -> Sequence[bytes]:
        """The last key of each block."""
        return [key for index in self._slices(b"") for key in index.last_keys]

    def row_at(self, share: float, large: LargeValues = LargeValues.WHOLE) -> Row:
        """Return a sample row. ``share`` says how far into the table's bytes it lies: 0 is the
        start, and 1 is the end. The row may be in a dropped range."""
        blocks_end = self.file.footer().index  # the offset of the index, which follows the blocks
        at = HEADER_BYTES + share * (blocks_end - HEADER_BYTES)
        index = self._index or self._pinned_index() or self.parts.slice_at(at)
        offsets = index.offsets
        block = bisect_right(offsets, at, 1, len(offsets) - 1) - 1
        heads = self._head_reader(large)
        if heads and (rows := self._large_rows(index, range(block, block + 1), heads, large)):
            return rows[0]
        rows = decode_block(self.file.read_block(index, block))
        # Within the block, choose the row by its bytes too.
        ends = list(accumulate(len(key) + len(value or b"") for key, value in rows))
        within = (at - offsets[block]) / (offsets[block + 1] - offsets[block])
        return rows[bisect_right(ends, within * ends[-1], 0, len(rows) - 1)]

    def key_at(self, share: float) -> tuple[bytes, int | None]:
        """The key of ``row_at``, and about the size of its value; ``None`` for a deletion marker.
        Results stay in memory, so callers should use only a few different values of ``share``."""
        if (row := self._keys_at.get(share)) is None:
            key, value = self.row_at(share, LargeValues.DEFERRED)
            row = key, None if value is None else len(value)
            if self._pins_index or len(self._keys_at) < FEW_SAMPLES:
                self._keys_at[share] = row
        return row

    def verify(self) -> list[BadPiece]:
        """Check every byte, and the consistency of all pieces. Empty if the table is valid."""
        return verify(self.file, self.meta)

    def salvage_rows(self) -> Iterator[list[Row] | LostRange]:
        """Rows of all valid blocks, and key ranges of the damaged ones, in key order. Dropped rows
        are left out."""
        dropped = self.meta.dropped
        for piece in salvage(self.file):
            if isinstance(piece, LostRange):
                yield piece
            elif rows := [row for row in piece if not _is_dropped(row[0], dropped)]:
                yield rows

    def close(self) -> None:
        """Close the file. No reader may use the table any more. Releasing the last reference has
        the same effect. A second call does nothing."""
        self.file.close()

    def _slices(self, start: bytes) -> Iterable[BlockIndex]:
        """The index in consecutive slices, of which the first has the block for ``start``. A pinned
        index is one slice."""
        index = self._index or self._pinned_index()
        return (index,) if index else self.parts.slices(start)

    def _pinned_index(self) -> BlockIndex | None:
        if not self._pins_index:
            return None
        self._index = index = self.file.read_index()
        self._count_memory()
        return index

    def _pinned_filter(self) -> array[int] | None:
        if not self._pins_filter:
            return None
        # The index proves that this is the file that the manifest lists, so it is read first.
        if not (self._index or self._pinned_index()):
            self.parts.check()
        try:
            words = self.file.read_filter()
        except TableDamaged:
            self.filter_rebuilt = True
            words = self._rebuild_filter(self._index or self.file.read_index())
        self.words = words
        self._count_memory()
        return words

    def _rebuild_filter(self, index: BlockIndex) -> array[int]:
        hashes: list[int] = []
        try:
            for block in range(len(index.last_keys)):
                rows = decode_block(self.file.read_block(index, block))
                hashes += map(bloom_filter.key_hash, map(_key_of, rows))
        except TableDamaged:
            # The keys of a damaged block are unknown, so the filter must not exclude any key.
            return bloom_filter.OPEN
        return bloom_filter.build(hashes, len(hashes), REBUILT_BITS)

    def _count_memory(self) -> None:
        words = self.words
        index = self._index
        size = len(words) * words.itemsize if words else 0
        if index:
            self.index_bytes = index.encoded_bytes + DECODED_ENTRY_BYTES * len(index.last_keys)
            size += self.index_bytes
        self.memory_bytes = size


def _next_large(index: BlockIndex, block: int, stop: int, heads: HeadReader) -> int:
    """Where a read that begins with ``block`` has to end, so that it takes in no large value."""
    following = range(block + 1, min(stop, block + READ_BLOCKS))
    return next((at for at in following if heads.has_head(*index.offsets[at : at + 2])), stop)


def _is_dropped(key: bytes, dropped: Sequence[Range]) -> bool:
    return any(start <= key < end for start, end in dropped)

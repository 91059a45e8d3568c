"""SSTable reader: point look-ups, range reads and verification of one immutable table.

Invariants:

- Damage raises an error. It never results in a wrong value, or in ``MISSING``, which would make an
  older value appear. Only a damaged Bloom filter is rebuilt, because the blocks hold the same keys.
- Keys in ``meta.dropped`` are not in the table, whatever the file holds.
- Any thread may read at any time, without a lock. Index and filter are loaded by ``warm`` or on
  first use. If two threads load them at once, both results are valid.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import accumulate
from operator import itemgetter
from pathlib import Path
from sys import getsizeof
from typing import Final

from dynamokv.ports import FileSystem, Row
from dynamokv.storage.lsm.cache import BlockCache, block_id
from dynamokv.storage.lsm.sstable import bloom_filter
from dynamokv.storage.lsm.sstable.block import MISSING, Found, decode_block, decode_blocks, find
from dynamokv.storage.lsm.sstable.file import TableDamaged, TableFile
from dynamokv.storage.lsm.sstable.format import Index
from dynamokv.storage.lsm.sstable.salvage import salvage
from dynamokv.storage.lsm.sstable.verify import BadPiece, verify
from dynamokv.storage.lsm.tree import LostRange, Range, TableMeta

__all__ = ["MISSING", "BadPiece", "Found", "Table", "TableDamaged"]

FEW_BLOCKS: Final = 256
"""A table of this size remembers the first keys of the blocks that scans have read. The index has
only last keys, so a short scan would read a block of every table, mostly in vain."""

REBUILT_BITS: Final = 12
"""Bits per key of a rebuilt Bloom filter. It is kept in memory only, so it need not equal the
damaged one."""

_key_of = itemgetter(0)


class Table:
    """One open SSTable.

    Attributes:
        meta: the table's entry in the manifest. If its dropped ranges change, ``TableStore`` opens
            the table again.
        words: words of the Bloom filter, once loaded. ``View.find`` checks them itself, which saves
            most calls of ``get``.
        memory_bytes: memory of index and filter, once loaded.
        filter_negatives: look-ups that the filter answered with "absent".
        filter_passes: look-ups that the filter let through.
        filter_false: false positives among these.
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
        "_file",
        "_first_keys",
        "_index",
        "_keys_at",
        "_masks",
        "filter_false",
        "filter_negatives",
        "filter_passes",
        "filter_rebuilt",
        "memory_bytes",
        "meta",
        "words",
    )

    def __init__(
        self,
        files: FileSystem,
        path: Path,
        meta: TableMeta,
        *,
        blocks: BlockCache | None = None,
        damaged_ok: bool = False,
    ) -> None:
        self.meta = meta
        self.memory_bytes = 0
        self.filter_negatives = 0
        self.filter_passes = 0
        self.filter_false = 0
        self.filter_rebuilt = False
        self._blocks = blocks
        self._keys_at: dict[float, Row] = {}
        self._first_keys: dict[int, bytes] = {}
        self._index: Index | None = None
        self.words: array[int] | None = None
        self._masks = bloom_filter.masks()
        self._file = TableFile(files, path, meta)
        if self._file.fault and not damaged_ok:
            self._file.close()
            raise self._file.damaged(self._file.fault)

    @property
    def filter_checks(self) -> int:
        """Look-ups that the Bloom filter has answered."""
        return self.filter_negatives + self.filter_passes

    def get(self, key: bytes, hash: int) -> Found:
        """The value; ``None`` if the key is deleted, ``MISSING`` if the table does not hold it.
        ``hash``: ``bloom_filter.key_hash(key)``."""
        meta = self.meta
        if key < meta.first_key or key > meta.last_key:
            return MISSING
        words = self.words or self._read_filter()
        if words[hash % len(words)] & self._masks[hash >> bloom_filter.MASK_SHIFT]:
            self.filter_negatives += 1
            return MISSING
        self.filter_passes += 1
        if meta.dropped and _is_dropped(key, meta.dropped):
            return MISSING
        index = self._index or self._read_index()
        found = find(self._block(index, bisect_left(index.last_keys, key)), key, hash & 0xFF)
        if found is MISSING:
            self.filter_false += 1
        return found

    def warm(self, earlier: Table | None = None) -> None:
        """Load index and filter, so that the first reader need not wait for them. Those of an
        ``earlier`` opening of the same file are used again."""
        if earlier is not None:
            self._index, self.words = earlier._index, earlier.words
            self.memory_bytes, self.filter_rebuilt = earlier.memory_bytes, earlier.filter_rebuilt
        if self.words is None:
            self._read_filter()

    def rows(self, start: bytes, end: bytes | None) -> Iterator[list[Row]]:
        """Rows with start <= key < end, with deletion markers, in non-empty lists of a few blocks.
        ``end=None`` reads to the last key."""
        index = self._index or self._read_index()
        dropped = self.meta.dropped
        last_keys = index.last_keys
        block, stop = bisect_left(last_keys, start), len(last_keys)
        if end is not None:
            stop = min(stop, bisect_left(last_keys, end) + 1)
        while block < stop:
            low, high = self._file.block_keys(index, block)
            if end is not None and self._first_keys.get(block, low) >= end:
                return
            if dropped and any(a <= low and high <= b for a, b in dropped):
                block += 1
                continue
            blocks = self._file.read_blocks(index, block, stop)
            rows = decode_blocks(blocks)
            if len(last_keys) <= FEW_BLOCKS:
                self._first_keys[block] = rows[0][0]
            block += len(blocks)
            high = last_keys[block - 1] + b"\0"
            if low < start:
                del rows[: bisect_left(rows, start, key=_key_of)]
            if end is not None and high > end:
                del rows[bisect_left(rows, end, key=_key_of) :]
            if dropped and any(a < high and low < b for a, b in dropped):
                rows = [row for row in rows if not _is_dropped(row[0], dropped)]
            if rows:
                yield rows

    def index(self, known: Index | None) -> Index:
        """The index. ``known``: that of an earlier opening of the same file, to be used again."""
        self._index = index = self._index or known or self._read_index()
        return index

    def last_keys(self) -> Sequence[bytes]:
        """The last key of each block."""
        return (self._index or self._read_index()).last_keys

    def row_at(self, share: float) -> Row:
        """The row that lies this far into the table's bytes, from 0 to 1. It may be dropped."""
        index = self._index or self._read_index()
        offsets = index.offsets
        at = offsets[0] + share * (offsets[-1] - offsets[0])
        block = bisect_right(offsets, at, 1, len(offsets) - 1) - 1
        rows = decode_block(self._file.read_block(index, block))
        ends = list(accumulate(len(key) + len(value or b"") for key, value in rows))
        within = (at - offsets[block]) / (offsets[block + 1] - offsets[block])
        return rows[bisect_right(ends, within * ends[-1], 0, len(rows) - 1)]

    def key_at(self, share: float) -> Row:
        """``row_at`` with an empty value. It is remembered, so ask for few different shares."""
        if (row := self._keys_at.get(share)) is None:
            key, value = self.row_at(share)
            row = self._keys_at[share] = key, value and b""
        return row

    def verify(self) -> list[BadPiece]:
        """Check every byte, and the consistency of all pieces. Empty if the table is valid."""
        return verify(self._file, self.meta)

    def salvage_rows(self) -> Iterator[list[Row] | LostRange]:
        """Rows of all valid blocks, and key ranges of the damaged ones, in key order. Dropped rows
        are left out."""
        dropped = self.meta.dropped
        for found in salvage(self._file):
            if isinstance(found, LostRange):
                yield found
            elif rows := [row for row in found if not _is_dropped(row[0], dropped)]:
                yield rows

    def close(self) -> None:
        """Close the file. No reader may use the table any more. Releasing the last reference has
        the same effect. A second call does nothing."""
        self._file.close()

    def _block(self, index: Index, number: int) -> bytes:
        blocks = self._blocks
        if blocks is None:
            return self._file.read_block(index, number)
        id = block_id(self.meta.number, number)
        block = blocks.get(id)
        if block is None:
            block = self._file.read_block(index, number)
            blocks.offer(id, block)
        return block

    def _read_index(self) -> Index:
        self._index = index = self._file.read_index()
        self._count_memory()
        return index

    def _read_filter(self) -> array[int]:
        # The index proves that this is the file that the manifest lists, so it is loaded first.
        index = self._index or self._read_index()
        try:
            words = self._file.read_filter()
        except TableDamaged:
            self.filter_rebuilt = True
            words = self._rebuild_filter(index)
        self.words = words
        self._count_memory()
        return words

    def _rebuild_filter(self, index: Index) -> array[int]:
        hashes: list[int] = []
        try:
            for block in range(len(index.last_keys)):
                rows = decode_block(self._file.read_block(index, block))
                hashes += map(bloom_filter.key_hash, map(_key_of, rows))
        except TableDamaged:
            # The keys of that block are unknown, so the filter must not exclude any key.
            return bloom_filter.OPEN
        return bloom_filter.build(hashes, len(hashes), REBUILT_BITS)

    def _count_memory(self) -> None:
        size = getsizeof(self.words) if self.words is not None else 0
        if self._index is not None:
            size += getsizeof(self._index.last_keys) + getsizeof(self._index.offsets)
            size += sum(map(getsizeof, self._index.last_keys))
            # Each offset is an integer object of 32 bytes.
            size += 32 * len(self._index.offsets)
        self.memory_bytes = size


def _is_dropped(key: bytes, dropped: Sequence[Range]) -> bool:
    return any(start <= key < end for start, end in dropped)

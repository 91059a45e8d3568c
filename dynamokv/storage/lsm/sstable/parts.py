"""Partitioned index and filter: a look-up reads a few KiB of each, through a bounded cache.

The indexes and Bloom filters of a large store do not fit into memory, and to read a whole one for
each look-up would take megabytes. So, as with RocksDB's two-level index, a large table holds its
index a second time, cut into parts, with a top-level index of these parts. It also holds a checksum
for each page of its Bloom filter. A table ends with a list of named *properties*, and these
additions are the value of one optional property (``docs/formats/table.md``)::

    parts = index_part... top_index page_checksums layout

Each element of that value is a *piece*: a stretch of the file with a checksum of its own. The
layout is the last piece before the table's footer, and says where the top-level index and the page
checksums begin. ``search_index`` finds a key in an encoded index, and returns the entry that covers
the key: its position in the index, the start and end offsets of its block or part, and its last
key.

Rules:

- The cache holds encoded parts, and a look-up searches their bytes. Decoding a part would take
  longer than reading it, and the decoded part would take three times the memory.
- A table without parts is read the same way: its whole index is one part, its filter one page.
- Parts repeat what the whole index says. If a part is damaged, the table is read without parts.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator
from math import isqrt
from struct import Struct
from typing import Final

from xxhash import xxh3_64_digest

from dynamokv.limits import KiB
from dynamokv.storage.lsm.cache import BlockCache, block_id
from dynamokv.storage.lsm.options import Compression
from dynamokv.storage.lsm.sstable.file import TableDamaged, TableFile
from dynamokv.storage.lsm.sstable.format import (
    FOOTER_BYTES,
    PIECE_HEADER_BYTES,
    BlockIndex,
    PieceKind,
    encode_index,
    encode_piece,
    index_count,
    index_slice,
    search_index,
)
from dynamokv.util.classes import NamedTuple

WHOLE_BYTES_MAX: Final = 16 * KiB
"""A table gets parts if its index or its filter is larger than this."""

PART_BYTES: Final = 2 * KiB
"""The least size of an index part. In a large index, each part is about as large as the top-level
index."""

RAW_SHARE_MAX: Final = 1 / 32
"""Index parts are compressed only if they would take more than this share of their table. To
decompress one takes four times as long as to read it from the kernel's page cache."""

PAGE_BYTES: Final = 4 * KiB
"""The size of a filter page. Part of the format."""

SLICE_BLOCKS: Final = 64
"""Index entries that a scan decodes at once."""

READ_AHEAD_BYTES: Final = 512 * KiB
"""The first look-up in a table reads this much of its parts at once. That brings them into the
kernel's page cache. This one large read costs as much as a few random reads, and saves about a
hundred."""

_LAYOUT: Final = Struct(">QQ")
_LAYOUT_BYTES: Final = PIECE_HEADER_BYTES + _LAYOUT.size
_CHECKSUM_BYTES: Final = 8
_WORD_BYTES: Final = 8
_ENDS_WITH_LAST_KEY: Final = (PieceKind.INDEX, PieceKind.TOP_INDEX)
_TOP_INDEX = PieceKind.TOP_INDEX
_INDEX_PART = PieceKind.INDEX_PART
type _Block = tuple[int, int, bytes]
"""Start, end and last key of a block."""
_word_at = Struct(">Q").unpack_from


class PartsLayout(NamedTuple):
    """The offsets at which a table's last three pieces begin. Each piece ends where the next one
    begins."""

    top_index: int
    page_checksums: int
    layout: int


def encode_parts(
    seed: int, offset: int, index: BlockIndex, filter: bytes, compression: Compression
) -> bytes:
    """Encode the parts of this index and filter, to be written at ``offset`` of the table's file.
    ``seed`` is the seed of that file's checksums."""
    pieces: list[bytes] = []
    offsets = [offset]

    def append(kind: PieceKind, payload: bytes, how: Compression = Compression.NONE) -> None:
        pieces.append(encode_piece(seed, offsets[-1], kind, payload, how))
        offsets.append(offsets[-1] + len(pieces[-1]))

    if index.encoded_bytes <= offset * RAW_SHARE_MAX:  # ``offset`` is about the table's size
        compression = Compression.NONE
    keys = index.last_keys
    top_keys = []
    step = max(PART_BYTES * len(keys) // index.encoded_bytes, isqrt(len(keys)))
    for at in range(0, len(keys), step):
        part = BlockIndex(keys[at : at + step], index.offsets[at : at + step + 1])
        append(PieceKind.INDEX_PART, encode_index(part), compression)
        top_keys.append(part.last_keys[-1])
    top_index_at = offsets[-1]
    append(PieceKind.TOP_INDEX, encode_index(BlockIndex(top_keys, offsets)))
    page_checksums_at = offsets[-1]
    append(PieceKind.PAGE_CHECKSUMS, _page_checksums(filter))
    append(PieceKind.LAYOUT, _LAYOUT.pack(top_index_at, page_checksums_at))
    return b"".join(pieces)


def _page_checksums(filter: bytes) -> bytes:
    starts = range(0, len(filter), PAGE_BYTES)
    return b"".join(xxh3_64_digest(filter[at : at + PAGE_BYTES]) for at in starts)


def _slice_at(offset: float, count: int, read: Callable[[int], BlockIndex]) -> BlockIndex:
    """Binary search among ``count`` slices of an index, for the one that covers an offset."""
    return read(bisect_right(range(count - 1), offset, key=lambda at: read(at).offsets[-1]))


class TableParts:
    """Reads the index and the filter of one table in parts. Any thread may call, without a lock.
    The methods raise ``TableDamaged`` for damage, and ``OSError`` for an error that may pass.
    ``heads_end`` is the offset at which the table's copies of the first bytes of large values end.
    These copies lie before the parts, and the read-ahead leaves them out.

    Attributes:
        is_slow: a large index or filter had to be read whole, because the table has no parts.
    """

    __slots__ = (
        "_cache",
        "_file",
        "_heads_end",
        "_id",
        "_is_checked",
        "_latest",
        "_layout",
        "is_slow",
    )

    def __init__(self, file: TableFile, cache: BlockCache, heads_end: int = 0) -> None:
        self._heads_end = heads_end
        self._file = file
        self._cache = cache
        self._id = block_id(file.number, 0)  # ``| offset`` makes it the cache key of a piece
        self._is_checked = self.is_slow = False
        self._layout: PartsLayout | tuple[()] | None = None  # empty: no parts; None: not read yet
        # What the last call of ``locate`` found: its key, the start and end of that key's index
        # part, and the key's block if the call got that far. A look-up that missed the kernel's
        # page cache is soon repeated, and can then skip the searches that it has already done. The
        # four values are one tuple, so that other threads see them change together.
        self._latest: tuple[bytes | None, int, int, _Block | None] = None, 0, 0, None

    def layout(self) -> PartsLayout | tuple[()]:
        """Where the parts are; empty if the table has none."""
        if self._layout is None:
            self._layout = self._read_layout()
        return self._layout

    def check(self) -> None:
        """Check that the index ends with the last key that the manifest lists for this table. If
        the file were another table, its filter would wrongly report keys as absent."""
        if not self._is_checked:
            self.locate(self._file.last_key)
            self._is_checked = True

    def locate(self, key: bytes) -> _Block:
        """Return the start, end and last key of the block that may hold ``key``. The key must not
        be greater than the table's last key."""
        if layout := self._layout or self.layout():
            latest_key, offset, end, block = self._latest
            try:
                if key != latest_key:
                    top = self._piece(layout.top_index, layout.page_checksums, _TOP_INDEX)
                    _, offset, end, _ = search_index(top, key)
                    block = None
                    self._latest = key, offset, end, block
                if block is None:
                    part = self._piece(offset, end, _INDEX_PART)
                    _, block_start, block_end, last_key = search_index(part, key)
                    block = block_start, block_end, last_key
                    self._latest = key, offset, end, block
            except TableDamaged:
                self._layout = ()
            else:
                return block
        _, block_start, block_end, last_key = search_index(self._whole_index(), key)
        return block_start, block_end, last_key

    def slices(self, start: bytes) -> Iterator[BlockIndex]:
        """The index in consecutive slices, of which the first has the block for ``start``."""
        if start > self._file.last_key:
            return
        if layout := self.layout():
            try:
                top = self._piece(layout.top_index, layout.page_checksums, PieceKind.TOP_INDEX)
                first, *_ = search_index(top, start)
                for at in range(first, index_count(top)):
                    index = self._part(top, at)
                    yield index
                    start = index.last_keys[-1] + b"\0"
            except TableDamaged:
                self._layout = ()
            else:
                return
        whole = self._whole_index()
        first, *_ = search_index(whole, start)
        for at in range(first, index_count(whole), SLICE_BLOCKS):
            yield index_slice(whole, at, SLICE_BLOCKS)

    def slice_at(self, offset: float) -> BlockIndex:
        """A slice of the index with the block that lies at this offset of the file."""
        if layout := self.layout():
            try:
                top = self._piece(layout.top_index, layout.page_checksums, PieceKind.TOP_INDEX)
                return _slice_at(offset, index_count(top), lambda at: self._part(top, at))
            except TableDamaged:
                self._layout = ()
        whole = self._whole_index()
        return _slice_at(offset, index_count(whole), lambda at: index_slice(whole, at, 1))

    def filter_word(self, hash: int) -> int:
        """Return the word of the Bloom filter for a key's hash. If the filter is damaged, return 0,
        which excludes no key because the words are stored inverted."""
        self.check()
        file = self._file
        layout = self._layout
        footer = file.footer()
        at = hash % (file.filter_bytes // _WORD_BYTES) * _WORD_BYTES
        try:
            if layout:
                number, at = divmod(at, PAGE_BYTES)
                offset = footer.filter + PIECE_HEADER_BYTES + number * PAGE_BYTES
                page = self._cache.get(self._id | offset) or self._read_page(layout, number, offset)
            else:
                page = self._piece(footer.filter, footer.properties, PieceKind.FILTER)
        except TableDamaged:
            return 0
        word: int = _word_at(page, at)[0]
        return word

    def _part(self, top: bytes, at: int) -> BlockIndex:
        entry = index_slice(top, at, 1)
        part = self._piece(entry.offsets[0], entry.offsets[1], PieceKind.INDEX_PART)
        previous_last_key = entry.before  # of the preceding part; None for the first part
        return index_slice(part, 0, index_count(part), before=previous_last_key)

    def _whole_index(self) -> bytes:
        footer = self._file.footer()
        return self._piece(footer.index, footer.filter, PieceKind.INDEX)

    def _piece(self, offset: int, end: int, kind: PieceKind) -> bytes:
        payload = self._cache.get(self._id | offset)
        if payload is None:
            payload = self._file.read_piece(offset, end, kind)
            if kind in _ENDS_WITH_LAST_KEY:
                self._file.check_last_key(index_slice(payload, index_count(payload) - 1, 1))
            if len(payload) > WHOLE_BYTES_MAX and not self._layout:
                self.is_slow = True
            self._cache.offer(self._id | offset, payload)
        return payload

    def _read_page(self, layout: PartsLayout, number: int, offset: int) -> bytes:
        file = self._file
        checksums = self._piece(layout.page_checksums, layout.layout, PieceKind.PAGE_CHECKSUMS)
        page = file.read_at(offset, min(PAGE_BYTES, file.filter_bytes - number * PAGE_BYTES))
        if not checksums.startswith(xxh3_64_digest(page), number * _CHECKSUM_BYTES):
            raise file.damaged(f"checksum mismatch in the filter page at {offset}")
        self._cache.offer(self._id | offset, page)
        return page

    def _read_layout(self) -> PartsLayout | tuple[()]:
        file = self._file
        end = file.size_bytes - FOOTER_BYTES
        start = max(file.footer().properties, self._heads_end, end - READ_AHEAD_BYTES)
        try:
            if self._cache.budget_bytes:
                file.read_at(start, end - start)  # only to fill the kernel's page cache
            payload = file.read_piece(end - _LAYOUT_BYTES, end, PieceKind.LAYOUT)
        except TableDamaged:
            # Without parts, these bytes are other properties, and fail the checksum.
            return ()
        top_index, page_checksums = _LAYOUT.unpack(payload)
        return PartsLayout(top_index, page_checksums, layout=end - _LAYOUT_BYTES)

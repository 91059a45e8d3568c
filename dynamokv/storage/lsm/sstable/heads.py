"""Heads: copies of the first bytes of an SSTable's large values, stored apart from the values.

A delete, an overwrite or a repair needs only a record's vector clock, which is in its first bytes.
To read a block of a megabyte for those bytes would be slow, and would flood the cache. So the table
keeps a copy of them, the *head*, in small pages. Pebble's value blocks have the same purpose. The
large row itself has an ordinary block of its own, so the table's index has its key.

The heads are the value of one property of the table, which is optional
(``docs/formats/table.md``). That value consists of *pieces*, which each have a checksum::

    heads = layout page... index
    page  = up to 16 times: the offset of a block, and its head
    index = for each page, the offset of its last block

Rules:

- Only a block with exactly one row has a head. So a reader knows the block's only key from the
  index, and skips the block unless it wants that key.
- Heads are only copies. If a head is damaged, its block is read instead.
"""

from __future__ import annotations

from struct import Struct
from typing import Final

from dynamokv.limits import ROW_HEAD_BYTES, KiB
from dynamokv.storage.lsm.cache import BlockCache, block_id
from dynamokv.storage.lsm.options import Compression
from dynamokv.storage.lsm.sstable.file import TableDamaged, TableFile
from dynamokv.storage.lsm.sstable.format import (
    HEADS_AT,
    PIECE_HEADER_BYTES,
    BlockIndex,
    PieceKind,
    encode_index,
    encode_piece,
    search_index,
)
from dynamokv.util.classes import NamedTuple

LARGE_BYTES: Final = 3 * KiB
"""A row of at least this size has a block of its own, and a head. The head adds 7 % to a row of
exactly this size."""

STORED_BYTES_MIN: Final = 2 * KiB
"""A block that compresses to less has no head, because it is no larger than a page of heads."""

PAGE_HEADS: Final = 16
"""The number of heads in one page, which is then about as large as a block."""

HEADS_MAX: Final = 1 << 16
"""A table has at most this many heads, because its builder holds them all in memory, where they
take 13 MB. Only a table of over 128 MiB can reach this limit."""

_ENTRY: Final = Struct(f">Q{ROW_HEAD_BYTES}s")
_OFFSET: Final = Struct(">Q")
_LAYOUT: Final = Struct(">4Q")
_LAYOUT_BYTES: Final = PIECE_HEADER_BYTES + _LAYOUT.size


class HeadLayout(NamedTuple):
    """The offsets of the heads' index (``start`` and ``end``), and two block sizes. For most
    blocks, these sizes tell without a read whether the block has a head."""

    start: int
    end: int
    headed_bytes_min: int
    """The stored size of the smallest block with a head."""
    plain_bytes_max: int
    """The stored size of the largest block without one."""


class HeadWriter:
    """Collects the heads of a new table in ``entries``."""

    def __init__(self) -> None:
        self.entries = bytearray()
        self._headed_bytes_min = 1 << 63
        self._plain_bytes_max = 0

    def add(self, offset: int, stored_bytes: int, value: bytes | None) -> None:
        """Note a new block, and give it a head if it needs one. ``value`` is the value of the
        block's only row, or None if it has several rows."""
        if (
            value is not None
            and len(value) > ROW_HEAD_BYTES
            and stored_bytes >= STORED_BYTES_MIN
            and len(self.entries) < HEADS_MAX * _ENTRY.size
        ):
            self.entries += _ENTRY.pack(offset, value)  # cuts the value to its head
            self._headed_bytes_min = min(self._headed_bytes_min, stored_bytes)
        elif stored_bytes > self._plain_bytes_max:
            self._plain_bytes_max = stored_bytes

    def encode(self, seed: int, offset: int, compression: Compression) -> bytes:
        """Encode the layout, the pages and their index. ``offset`` is where they will be in the
        file, and ``seed`` is the seed of the file's checksums."""
        pieces = []
        last_blocks = []
        offsets = [offset + _LAYOUT_BYTES]
        page_bytes = PAGE_HEADS * _ENTRY.size
        for at in range(0, len(self.entries), page_bytes):
            page = bytes(self.entries[at : at + page_bytes])
            pieces.append(encode_piece(seed, offsets[-1], PieceKind.HEAD_PAGE, page, compression))
            offsets.append(offsets[-1] + len(pieces[-1]))
            last_blocks.append(page[-_ENTRY.size : -ROW_HEAD_BYTES])  # the last entry's offset
        start = offsets[-1]
        index = encode_index(BlockIndex(last_blocks, offsets))
        pieces.append(encode_piece(seed, start, PieceKind.HEAD_INDEX, index, Compression.NONE))
        end = start + len(pieces[-1])
        layout = _LAYOUT.pack(start, end, self._headed_bytes_min, self._plain_bytes_max)
        first = encode_piece(seed, offset, PieceKind.HEAD_LAYOUT, layout, Compression.NONE)
        return b"".join((first, *pieces))


def read_head_layout(file: TableFile) -> HeadLayout | None:
    """Read the layout of a table's heads. Returns ``None`` if the table has no heads."""
    try:
        start = file.footer().properties + HEADS_AT
        payload = file.read_piece(start, start + _LAYOUT_BYTES, PieceKind.HEAD_LAYOUT)
    except TableDamaged:
        return None  # without heads, these bytes are other properties, and fail the checksum
    return HeadLayout(*_LAYOUT.unpack(payload))


class HeadReader:
    """Reads heads for one look-up or scan. It keeps its latest page itself, because a full cache
    may refuse that page. A block is named by the offsets of its start and its end."""

    __slots__ = ("_cache", "_file", "_index", "_layout", "_page", "_page_at")

    def __init__(self, file: TableFile, layout: HeadLayout, cache: BlockCache) -> None:
        self._file = file
        self._layout = layout
        self._cache = cache
        self._index = b""
        self._page_at = 0
        self._page: dict[int, bytes] = {}

    def has_head(self, offset: int, end: int) -> bool:
        """Whether a block is known to hold one large row. This mostly reads nothing."""
        return end - offset > self._layout.plain_bytes_max or self.head(offset, end) is not None

    def head(self, offset: int, end: int) -> bytes | None:
        """The head of a block; ``None`` if it has none, or the head is damaged."""
        layout = self._layout
        if offset not in self._page and end - offset >= layout.headed_bytes_min:
            try:
                if not self._index:
                    self._index = self._piece(layout.start, layout.end, PieceKind.HEAD_INDEX)
                # The start and end of the first page whose last block is not before this one.
                _, page_at, page_end, _ = search_index(self._index, _OFFSET.pack(offset))
                if page_at != self._page_at:
                    page = self._piece(page_at, page_end, PieceKind.HEAD_PAGE)
                    self._page = dict(_ENTRY.iter_unpack(page))
                    self._page_at = page_at
            except TableDamaged:
                return None  # a scrub reports it
        return self._page.get(offset)

    def _piece(self, offset: int, end: int, kind: PieceKind) -> bytes:
        payload = self._cache.get(key := block_id(self._file.number, offset))
        if payload is None:
            payload = self._file.read_piece(offset, end, kind)
            self._cache.offer(key, payload)
        return payload

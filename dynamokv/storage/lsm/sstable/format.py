"""SSTable format: sections ("pieces" in the code), index, properties and footer.

::

    table = header block... index filter properties footer
    piece = checksum u64 | length u32 | kind u8 | codec u8 | payload
    index = count u32 | offsets u64... | key_offsets u32... | keys

Each part between header and footer is a piece. The properties may hold two optional entries with
further pieces: ``heads``, the first bytes of large values, and ``parts``, a partitioned index.

``block`` and ``bloom_filter`` encode the blocks and the filter, and this module encodes the rest.
``docs/formats/table.md`` describes the format in prose, with worked bytes. ``tests/golden`` pins
it.

Invariants:

- Every byte of a table is covered by a checksum: that of the header, of a piece or of the footer.
- A checksum covers the salt of the file and the offset of the piece. So bytes from another file or
  another offset never pass for a piece.
- A checksum covers the kind of the piece. So an index is never read as a block.

A piece is compressed with zstd where that saves space, and names its codec (``compression``).
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from enum import IntEnum
from itertools import accumulate, pairwise
from struct import Struct, unpack_from
from struct import error as StructError
from typing import Any, Final

import cbor2
from xxhash import xxh3_64_intdigest
from zstandard import ZstdError, frame_content_size

from dynamokv.errors import CorruptionError
from dynamokv.storage.lsm.framing import SALT_BYTES, salt_seed
from dynamokv.storage.lsm.options import Compression
from dynamokv.storage.lsm.sstable.compression import Codec, compress, decompress
from dynamokv.storage.lsm.tree import TableMeta

# A plain integer: comparing with an enum member takes three times as long.
_RAW: Final = int(Codec.RAW)

_PIECE_HEADER = Struct(">QIBB")  # checksum, length, kind, codec
_CHECKSUM = Struct(">Q")
_COVERED = Struct(">IBB")  # the fields of ``_PIECE_HEADER`` that the checksum covers
_FOOTER = Struct(f">QQQ{SALT_BYTES}s")
_U32 = Struct(">I")
_two_offsets = Struct(">QQ").unpack_from
_two_key_offsets = Struct(">II").unpack_from

_CHECKSUM_BYTES: Final = _CHECKSUM.size

PIECE_HEADER_BYTES: Final = _PIECE_HEADER.size
"""Size of a piece besides its payload."""

PEEK_BYTES: Final = PIECE_HEADER_BYTES + 18
"""Enough bytes from the start of a piece to find its uncompressed size: the piece's own header, and
the longest header of a zstd frame."""

INDEX_ENTRY_BYTES: Final = 12
"""Size of an index entry besides its key."""

HEADS_AT: Final = PIECE_HEADER_BYTES + 12
"""Where the value of ``heads`` begins in the piece of the properties. The 12 bytes are CBOR: one
for the map, six for the name, and five that begin the byte string."""

FOOTER_BYTES: Final = _FOOTER.size + _CHECKSUM.size


class PieceKind(IntEnum):
    """The type of a piece. The numbers are stored, so they must never change or be reused."""

    BLOCK = 1
    INDEX = 2
    FILTER = 3
    PROPERTIES = 4
    INDEX_PART = 5
    TOP_INDEX = 6
    PAGE_CHECKSUMS = 7
    LAYOUT = 8
    HEAD_LAYOUT = 9
    HEAD_PAGE = 10
    HEAD_INDEX = 11


def encode_piece(
    seed: int, offset: int, kind: PieceKind, payload: bytes, compression: Compression
) -> bytes:
    """Encode a piece for this offset of its file. ``seed`` is the file's salt as an integer."""
    codec, stored = compress(payload, compression)
    covered = _COVERED.pack(len(stored), kind, codec) + stored
    return _CHECKSUM.pack(xxh3_64_intdigest(covered, seed ^ offset)) + covered


def decode_piece(data: bytes, seed: int, offset: int, kind: int) -> bytes:
    """The payload of a piece. ``data`` is exactly the piece.

    Raises:
        CorruptionError: the checksum, the kind or the codec is wrong.
    """
    if len(data) < PIECE_HEADER_BYTES:
        raise CorruptionError(f"truncated SSTable section: only {len(data)} bytes")
    checksum, _, found_kind, codec = _PIECE_HEADER.unpack_from(data)
    # Copying a few KiB costs less than creating memoryviews.
    if checksum != xxh3_64_intdigest(data[_CHECKSUM_BYTES:], seed ^ offset):
        raise CorruptionError("checksum mismatch in SSTable section")
    if found_kind != kind:
        raise CorruptionError(f"unexpected section type {found_kind} in SSTable")
    return (
        data[PIECE_HEADER_BYTES:] if codec == _RAW else decompress(data[PIECE_HEADER_BYTES:], codec)
    )


def piece_bytes(head: bytes) -> int:
    """The size of a whole piece, from its first ``PIECE_HEADER_BYTES`` bytes. Not verified."""
    (length,) = _U32.unpack_from(head, _CHECKSUM.size)
    return PIECE_HEADER_BYTES + int(length)


def payload_bytes(head: bytes) -> int:
    """The size of a payload before compression, from the first ``PEEK_BYTES`` bytes of its piece.
    Not verified; 0 if they make no sense."""
    with suppress(StructError, ZstdError):
        _, length, _, codec = _PIECE_HEADER.unpack_from(head)
        return (
            max(frame_content_size(head[PIECE_HEADER_BYTES:]), 0)
            if codec == Codec.ZSTD
            else int(length)
        )
    return 0


@dataclass(frozen=True, slots=True)
class BlockIndex:
    """The sparse index, or a slice of it: offset and last key of each block."""

    last_keys: list[bytes]
    """The last key of each block."""
    offsets: Sequence[int]
    """The start of each block, and the end of the last one."""
    before: bytes | None = None
    """The last key of the block before these, if there is one."""

    @property
    def encoded_bytes(self) -> int:
        """The size of the encoded entries."""
        return INDEX_ENTRY_BYTES * len(self.last_keys) + sum(map(len, self.last_keys))


def encode_index(index: BlockIndex) -> bytes:
    """Encode as ``count offsets key_offsets keys``. Both lists of offsets have one more entry, for
    the end."""
    count = len(index.last_keys)
    columns = Struct(f">{count + 1}Q{count + 1}I")
    start = _U32.size + columns.size
    key_offsets = accumulate(map(len, index.last_keys), initial=start)
    return b"".join(
        (_U32.pack(count), columns.pack(*index.offsets, *key_offsets), *index.last_keys)
    )


def decode_index(payload: bytes) -> BlockIndex:
    """Decode an index.

    Raises:
        CorruptionError: the payload is not a valid index.
    """
    try:
        (count,) = _U32.unpack_from(payload)
        # Checked before anything of this size is allocated.
        if count > len(payload):
            raise CorruptionError(f"invalid SSTable index: {len(payload)} bytes for {count} blocks")
        columns = Struct(f">{count + 1}Q{count + 1}I").unpack_from(payload, _U32.size)
    except StructError as error:
        raise CorruptionError(f"truncated SSTable index: {error}") from error
    keys = [payload[start:end] for start, end in pairwise(columns[count + 1 :])]
    index = BlockIndex(keys, columns[: count + 1])
    if not count or encode_index(index) != payload:
        raise CorruptionError("the offsets in the SSTable index are inconsistent")
    return index


def index_count(payload: bytes) -> int:
    """The number of entries of an encoded index."""
    return int(_U32.unpack_from(payload)[0])


def search_index(payload: bytes, key: bytes) -> tuple[int, int, int, bytes]:
    """Find the first entry of an encoded index whose key is not below ``key``, or else the last
    entry. Returns the entry's position in the index, the start and end offsets of its block, and
    its key."""
    (count,) = _U32.unpack_from(payload)
    # The count has 4 bytes, an offset 8, and a key offset 4.
    key_offsets = 4 + 8 * (count + 1)
    low = 0
    high = count - 1
    while low < high:
        middle = (low + high) >> 1
        start, end = _two_key_offsets(payload, key_offsets + 4 * middle)
        if payload[start:end] < key:
            low = middle + 1
        else:
            high = middle
    key_start, key_end = _two_key_offsets(payload, key_offsets + 4 * low)
    start, end = _two_offsets(payload, 4 + 8 * low)
    return low, start, end, payload[key_start:key_end]


def index_slice(payload: bytes, first: int, count: int, before: bytes | None = None) -> BlockIndex:
    """Decode up to ``count`` entries of an index, from position ``first`` on. ``before``: the key
    that precedes the whole payload."""
    total = index_count(payload)
    count = min(count, total - first)
    # The count has 4 bytes, an offset 8, and a key offset 4.
    key_offsets = 4 + 8 * (total + 1) + 4 * first
    if first:
        before = payload[slice(*_two_key_offsets(payload, key_offsets - 4))]
    bounds = unpack_from(f">{count + 1}I", payload, key_offsets)
    keys = [payload[start:end] for start, end in pairwise(bounds)]
    return BlockIndex(keys, unpack_from(f">{count + 1}Q", payload, 4 + 8 * first), before)


@dataclass(frozen=True, slots=True)
class Properties:
    """What a table stores about itself: enough to use it after the manifest has lost it."""

    rows: int
    deletions: int
    first_key: bytes
    last_key: bytes
    first_sequence: int
    last_sequence: int
    blocks: int
    raw_bytes: int
    """Total size of the uncompressed blocks."""
    bloom_bits: int
    inputs: tuple[int, ...]
    """Numbers of the tables that this one was compacted from. They are older."""

    def table_meta(self, number: int, size_bytes: int, digest: bytes) -> TableMeta:
        """The manifest's entry for this table, in a file with this number, size and digest."""
        return TableMeta(
            number=number,
            size_bytes=size_bytes,
            digest=digest,
            rows=self.rows,
            deletions=self.deletions,
            first_key=self.first_key,
            last_key=self.last_key,
            first_sequence=self.first_sequence,
            last_sequence=self.last_sequence,
        )


_PROPERTIES: Final = tuple(Properties.__dataclass_fields__)


def encode_properties(properties: Properties) -> bytes:
    """Encode as a CBOR map with names as keys, so that later versions can add fields."""
    fields: dict[str, Any] = {name: getattr(properties, name) for name in _PROPERTIES}
    return cbor2.dumps(fields | {"inputs": list(properties.inputs)})


def with_heads(properties: bytes, heads: bytes) -> bytes:
    """Add ``heads`` to encoded properties, as their first entry."""
    # The first byte of a small CBOR map counts its entries.
    return bytes([properties[0] + 1]) + _entry("heads", heads) + properties[1:]


def with_parts(properties: bytes, parts: bytes) -> bytes:
    """Add ``parts`` to encoded properties, as their last entry."""
    return bytes([properties[0] + 1]) + properties[1:] + _entry("parts", parts)


def _entry(name: str, pieces: bytes) -> bytes:
    # In CBOR, 0x5a begins a byte string whose length is written in four bytes. That width is fixed,
    # so the offset of the pieces is known before they are encoded.
    return cbor2.dumps(name) + b"\x5a" + _U32.pack(len(pieces)) + pieces


def decode_properties(payload: bytes) -> Properties:
    """Decode properties. Unknown names are ignored.

    Raises:
        CorruptionError: the payload is not a valid map, or lacks a field.
    """
    try:
        fields = cbor2.loads(payload)
        known = {name: fields[name] for name in _PROPERTIES}
        known["inputs"] = tuple(known["inputs"])
        properties = Properties(**known)
    except (cbor2.CBORError, LookupError, TypeError, ValueError) as error:
        raise CorruptionError(f"cannot decode the SSTable properties: {error}") from error
    return properties


@dataclass(frozen=True, slots=True)
class Footer:
    """Offsets of the pieces after the blocks. Each piece ends where the next one begins."""

    index: int
    filter: int
    properties: int
    salt: bytes
    """The same salt as in the header. Either copy is enough to salvage the table."""


def encode_footer(footer: Footer, offset: int) -> bytes:
    """Encode the last bytes of a table, for this offset."""
    fields = _FOOTER.pack(footer.index, footer.filter, footer.properties, footer.salt)
    return fields + _CHECKSUM.pack(xxh3_64_intdigest(fields, salt_seed(footer.salt) ^ offset))


def decode_footer(data: bytes, offset: int) -> Footer:
    """Decode a footer.

    Raises:
        CorruptionError: the footer is cut off or fails its checksum.
    """
    if len(data) != FOOTER_BYTES:
        raise CorruptionError("the SSTable footer is truncated")
    footer = Footer(*_FOOTER.unpack_from(data))
    if encode_footer(footer, offset) != data:
        raise CorruptionError("the SSTable footer fails its checksum")
    return footer

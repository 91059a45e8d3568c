"""Block encoding: sorted rows in columns. A block is the unit of reading and of checksums.

Columns make a look-up cheap, because it decodes nothing. Each row has a *tag*, one byte of its
key's hash. ``bytes.find`` searches the column of tags, and only the keys with a matching tag are
compared. To decode a whole block, one call in C unpacks the offsets of all its rows::

    block = count deleted_count tags offsets deleted keys values

``tags`` has the lowest byte of each key's hash, and ``deleted`` the positions of the rows that are
deletion markers. ``offsets`` holds a pair for each row: the start of its key and the start of its
value. A last pair holds the end of all keys and the end of all values. So the pairs of a row and of
the next one locate both key and value. Offsets count from the start of the block. They have two
bytes in a block of up to 65,535 bytes, and four in a larger one, which contains a very large row.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from enum import Enum
from functools import cache
from itertools import accumulate
from struct import Struct
from struct import error as StructError
from typing import Final, Literal

from dynamokv.errors import CorruptionError
from dynamokv.ports import Row


class Missing(Enum):
    """The type of ``MISSING``."""

    MISSING = "missing"


MISSING: Final = Missing.MISSING
"""The key is not in this table, but an older table may hold it. A result of ``None``, in contrast,
means that this table has a deletion marker for the key."""

type Found = bytes | Literal[Missing.MISSING] | None

ROW_BYTES: Final = 5
"""Size of a row besides its key and its value: a tag and two offsets."""

_NARROW_MAX: Final = 0xFFFF
_HEAD = Struct(">HH")
_HEAD_BYTES: Final = _HEAD.size
_pairs_narrow = Struct(">4H").unpack_from
_pairs_wide = Struct(">4I").unpack_from
_head_of = _HEAD.unpack_from


@cache
def _narrow(count: int) -> Struct:
    return Struct(f">{count}H")


@cache
def _wide(count: int) -> Struct:
    return Struct(f">{count}I")


def encode_block(keys: Sequence[bytes], values: Sequence[bytes | None], tags: bytes) -> bytes:
    """Encode a block. ``tags``: the lowest byte of each key's hash."""
    count = len(keys)
    contents: Sequence[bytes]
    deleted = [i for i, value in enumerate(values) if value is None]
    contents = [value or b"" for value in values] if deleted else values  # type: ignore[assignment]
    key_lengths = list(map(len, keys))
    value_lengths = list(map(len, contents))
    offset_count = 2 * count + 2
    other_bytes = _HEAD_BYTES + count + 2 * len(deleted)  # the two counts, tags, deleted rows
    content_bytes = sum(key_lengths) + sum(value_lengths)
    columns = _narrow(offset_count)
    if other_bytes + columns.size + content_bytes > _NARROW_MAX:
        columns = _wide(offset_count)
    offsets = [0] * offset_count
    start = other_bytes + columns.size
    # Offsets of keys and of values alternate. The values begin where the last key ends.
    offsets[::2] = accumulate(key_lengths, initial=start)
    offsets[1::2] = accumulate(value_lengths, initial=offsets[-2])
    return b"".join(
        (
            _HEAD.pack(count, len(deleted)),
            tags,
            columns.pack(*offsets),
            _narrow(len(deleted)).pack(*deleted),
            *keys,
            *contents,
        )
    )


def find(block: bytes, key: bytes, tag: int) -> Found:
    """The value of a key; ``None`` if it is deleted, ``MISSING`` if the block does not hold it."""
    count, deleted_count = _head_of(block)
    tags_end = _HEAD_BYTES + count
    at = block.find(tag, _HEAD_BYTES, tags_end)
    while at >= 0:
        row = at - _HEAD_BYTES
        # The offset pairs of this row and of the next one. A pair has 4 bytes, or 8 if it is wide.
        if len(block) <= _NARROW_MAX:
            start, value_start, end, value_end = _pairs_narrow(block, tags_end + 4 * row)
        else:
            start, value_start, end, value_end = _pairs_wide(block, tags_end + 8 * row)
        if block[start:end] == key:
            # An empty value may be a real one. Deleted rows are listed separately.
            if value_start == value_end and row in _deleted(block, count, deleted_count):
                return None
            return block[value_start:value_end]
        at = block.find(tag, at + 1, tags_end)
    return MISSING


def decode_block(block: bytes) -> list[Row]:
    """All rows, in order. The block is not validated, because the caller has verified its
    checksum."""
    return decode_blocks((block,))


def decode_blocks(blocks: Iterable[bytes]) -> list[Row]:
    """``decode_block`` of consecutive blocks, as one list."""
    rows: list[Row] = []
    for block in blocks:
        count, deleted_count = _head_of(block)
        columns = (_narrow if len(block) <= _NARROW_MAX else _wide)(2 * count + 2)
        offsets = iter(columns.unpack_from(block, _HEAD_BYTES + count))
        start = next(offsets)
        value_start = next(offsets)
        for end in offsets:
            value_end = next(offsets)
            rows.append((block[start:end], block[value_start:value_end]))
            start = end
            value_start = value_end
        if deleted_count:
            for row in _deleted(block, count, deleted_count):
                at = row - count  # from the end, because ``rows`` also has the earlier blocks
                key, _ = rows[at]
                rows[at] = (key, None)
    return rows


def check_block(block: bytes) -> tuple[list[Row], bytes]:
    """Validate a block; returns its rows and tags.

    Raises:
        CorruptionError: ``encode_block`` cannot have made these bytes.
    """
    try:
        count, _ = _head_of(block)
        rows = decode_block(block)
    except (StructError, IndexError) as error:
        raise CorruptionError(f"truncated SSTable block: {error}") from error
    tags = block[_HEAD_BYTES : _HEAD_BYTES + count]
    # The encoding is unique, so encoding the rows again reveals any inconsistency.
    if not rows or block != encode_block([key for key, _ in rows], [v for _, v in rows], tags):
        raise CorruptionError("the offsets in an SSTable block are inconsistent")
    return rows, tags


def _columns(block: bytes, count: int) -> Struct:
    return (_narrow if len(block) <= _NARROW_MAX else _wide)(2 * count + 2)


def _deleted(block: bytes, count: int, deleted_count: int) -> tuple[int, ...]:
    start = _HEAD_BYTES + count + _columns(block, count).size
    return _narrow(deleted_count).unpack_from(block, start)

"""Chunking: a large value as a head and parts. ``docs/formats/large-entries.md`` has the layout.

A key takes at most 1 MiB. So a larger value is cut into *parts*, which are stored under other keys.
The value's own key gets a *head*, which names the parts.

Rules:
    - Only a value that is too large for one key is compressed or split. All other values are stored
      as usual, at no extra cost.
    - The head is under the entry's own key. So any delete or overwrite of that key ends the entry.
    - A head begins with a *stand-in*, a short value. A reader of an earlier release that knows no
      parts decodes the stand-in in place of the real value. In this release, a call that reads no
      parts raises ``SerializationError`` instead.
    - The head has the size and the checksum of the value. Decompression stops at that size.
"""

from __future__ import annotations

import zlib
from typing import Final

from xxhash import xxh3_128_digest

from dynamokv import limits
from dynamokv.records import evictable
from dynamokv.records.part_names import HEAD_FIELDS, HEAD_FORMAT, HEAD_KINDS, HEAD_TRAILER
from dynamokv.records.part_names import PART_BYTES as PART_BYTES
from dynamokv.records.part_names import PARTS_BUCKET as PARTS_BUCKET
from dynamokv.util.classes import NamedTuple

BYTES_MAX: Final = 32 * limits.MiB + 4096
"""The size limit of an encoded value: 32 MiB, and room for what a serializer adds. A reader holds
the whole value in memory."""

KIND: Final = HEAD_KINDS[0]
"""The first byte of an atomic key's content if that is a head. The content of an ordinary value
begins with another byte, such as ``VALUE`` of ``wire/messages/atomic.py``."""

KINDS: Final = HEAD_KINDS
"""The first bytes of all heads, also of those that may be evicted."""

TOKEN_BYTES: Final = 16

NONE: Final = b"\xf6"
"""The stand-in that adapters use: None, encoded in CBOR. cachelib and Celery take None for a
missing entry."""

UNDECODABLE: Final = b"\xff"
"""The stand-in of cached functions, where None is a valid result. It cannot be decoded, so a
reader that knows no parts computes the result again."""

_SAMPLES: Final = 16
_SAMPLE_BYTES: Final = 8192
_PAYING_RATIO: Final = 0.9
"""A value is compressed if samples of it shrink to this share of their size. Samples are used
because compressing a whole value may take a second."""


class Head(NamedTuple):
    """What the key of a large entry holds.

    Attributes:
        token: random bytes that are in the names of the parts. So no two writes share a part.
        parts: the number of parts.
        is_lasting: if the entry has no expiry, the parts stay even if nobody reads them.
        size: the bytes of the encoded value, before compression.
        is_evictable: the ring may evict the head, its parts and its label, each by itself. The
            *label* is a key beside the parts that names their entry, so that unused parts can be
            found.
    """

    token: bytes
    parts: int
    is_compressed: bool
    is_lasting: bool
    size: int
    checksum: bytes
    is_evictable: bool = False

    def content(self, stand_in: bytes) -> bytes:
        """The content of the key. ``stand_in`` is one value in CBOR, or a byte that is invalid in
        CBOR."""
        kind = evictable.HEAD if self.is_evictable else KIND
        # The last field, ``is_evictable``, is not packed, because the first byte says it.
        return kind + stand_in + HEAD_FIELDS.pack(HEAD_FORMAT, *self[:-1]) + HEAD_TRAILER

    def joined(self, parts: list[bytes]) -> bytes | None:
        """The encoded value, or None if these are not its parts."""
        data = b"".join(parts)
        if self.is_compressed:
            try:
                data = zlib.decompressobj().decompress(data, self.size + 1)
            except zlib.error:
                return None
        return data if len(data) == self.size and xxh3_128_digest(data) == self.checksum else None


def head_in(content: bytes) -> Head | None:
    """The head that a key holds. None for other content, and for a head that is not valid."""
    start = len(content) - len(HEAD_TRAILER) - HEAD_FIELDS.size
    if content[:1] not in KINDS or start < len(KIND):
        return None
    version, *fields = HEAD_FIELDS.unpack_from(content, start)
    head = Head(*fields)._replace(is_evictable=content[:1] == evictable.HEAD)
    is_valid = version == HEAD_FORMAT and (head.parts - 1) * PART_BYTES < head.size <= BYTES_MAX
    return head if is_valid else None


def stand_in_of(content: bytes) -> bytes:
    """The stand-in of a valid head."""
    return content[len(KIND) : -len(HEAD_TRAILER) - HEAD_FIELDS.size]


def split(data: bytes, token: bytes, *, is_lasting: bool) -> tuple[Head, list[memoryview]]:
    """The head and the parts of an encoded value of at most ``BYTES_MAX``."""
    payload = min(data, zlib.compress(data, 1), key=len) if _shrinks(data) else data
    parts = [memoryview(payload)[at : at + PART_BYTES] for at in range(0, len(payload), PART_BYTES)]
    checksum = xxh3_128_digest(data)
    return Head(token, len(parts), payload is not data, is_lasting, len(data), checksum), parts


def _shrinks(data: bytes) -> bool:
    starts = range(0, len(data), len(data) // _SAMPLES + 1)
    sample = b"".join(data[at : at + _SAMPLE_BYTES] for at in starts)
    return len(zlib.compress(sample, 1)) <= _PAYING_RATIO * len(sample)

"""The keys under which a large entry is stored in parts.

A value that is too large for one key is split into *parts*, each an atomic key of its own. The
entry's key then holds only a *head*, which names the number of parts and their *token*, the unique
id of the write that made them. The token includes the size of the whole entry, so that the owner of
any one part knows the size of all parts together::

    key   = "part:" | token in hexadecimal | ":" | number of the part
    token = 0x512ED001 | bytes of all parts u32 | 8 random bytes
            or any other 16 bytes, which name no size
"""

from __future__ import annotations

import re
from struct import Struct
from typing import Final

from dynamokv.limits import MiB
from dynamokv.records import evictable
from dynamokv.records.keys import atomic_name
from dynamokv.records.registers import latest

PARTS_BUCKET: Final = "dynamokv.parts"
"""The atomic bucket of all parts, and of the *labels* by which unused parts are found later
(``docs/formats/large-entries.md``)."""

PART_BYTES: Final = MiB // 2
"""The size of a part. With its encoding, it stays well below the size limit of a value."""

HEAD_KINDS: Final = (b"\2", evictable.HEAD)
"""The first byte of an atomic key's content if that content is a head. There is one byte for an
ordinary entry, and one for an entry that may be evicted."""

HEAD_FORMAT: Final = 1
HEAD_FIELDS: Final = Struct(">B16sH??I16s")
"""Near the end of a head: its format, the token, the number of parts, and fields that only its
readers need."""

HEAD_TRAILER: Final = bytes.fromhex("ff8e1d6ac35b97f0")
"""Ends a head, after its fields. The default serializer ignores what is between a CBOR item and
these bytes."""

_SIZED: Final = bytes.fromhex("512ed001")
_PREFIX: Final = atomic_name(PARTS_BUCKET.encode(), b"part:" + _SIZED.hex().encode())
# The name of a part without its number. The group is the entry's size in hexadecimal. It matches
# only sizes below 48 MiB, which is more than any entry has.
_STEM: Final = re.compile(re.escape(_PREFIX) + rb"(0[0-2][0-9a-f]{6})[0-9a-f]{16}:")


def sized_token(size_bytes: int, unique: bytes) -> bytes:
    """The token of an entry whose parts have this size in all. ``unique``: random bytes."""
    return _SIZED + size_bytes.to_bytes(4) + unique[:8]


def part_names(token: bytes, parts: int) -> list[str]:
    """The keys of the parts of one write."""
    return [f"part:{token.hex()}:{number}" for number in range(parts)]


def parts_of(record: bytes) -> list[bytes]:
    """If a record contains the head of a large entry, the storage names of that entry's parts.
    Otherwise an empty list."""
    # An atomic key's record holds its value in a *register*. ``latest`` picks the one with the
    # highest ballot.
    content = register.content if (register := latest(record)) else b""
    start = len(content) - len(HEAD_TRAILER) - HEAD_FIELDS.size
    if not content.startswith(HEAD_KINDS) or start < 1 or content[start] != HEAD_FORMAT:
        return []
    _, token, parts, *_ = HEAD_FIELDS.unpack_from(content, start)
    return [atomic_name(PARTS_BUCKET.encode(), key.encode()) for key in part_names(token, parts)]


def parts_beside(name: bytes) -> dict[bytes, int]:
    """Given the storage name of one part, the names of all parts of its entry, with their sizes.
    Empty for any other name, and if the token has no size."""
    if not (stem := _STEM.match(name)):
        return {}
    # Each part's number, with the bytes from its start to the end of the entry.
    rests = enumerate(range(int(stem[1], 16), 0, -PART_BYTES))
    return {b"%b%d" % (stem[0], number): min(rest, PART_BYTES) for number, rest in rests}

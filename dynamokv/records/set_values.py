"""What can be told of stored sets without decoding them: whether a record has one, and whether a
write only removes items.

Sets and ordinary values share their keys, and a write of one kind must not replace the other kind.
``api/sets/stored.py`` writes the sets, and ``docs/formats/value.md`` has the layout.

A *record* is the encoded versions of one key. It begins with its *head*, the version vector and the
list of versions, which the values follow. A read of the head may return only the first
``ROW_HEAD_BYTES`` of a large record, so its values may be cut off.
"""

from __future__ import annotations

import re
from typing import Final

from dynamokv.records import record as records

SET_HEADER: Final = bytes.fromhex("db5e7c41d2a9306b03")
"""Begins a set of ``kv.sets``. It is a random CBOR tag, which no other value has."""

SHAPE, SMALL_SHAPE = slice(2, 6), b"\0\1\0\x09"
"""``record[SHAPE] <= SMALL_SHAPE`` says that a record has one version and at most 9 actors. Its
first ``ROW_HEAD_BYTES`` then include the header of a set. Every put makes this test, so callers use
the expression in place of a function, to save a call. The four bytes are two big-endian counts: of
the versions, and of the actors."""

_NEW_ADD: Final = re.compile(rb"\x84\x48.{8}\x40\x00", re.DOTALL)
"""A stored set has an *add* for each time that an item was added. This pattern matches the CBOR at
the start of an add that the present write makes: a list of four (0x84), an id of 8 bytes (0x48),
and then an empty actor (0x40) and the time 0, because the add has no dot yet."""


def is_removal(value: bytes) -> bool:
    """Whether a value is a set whose write adds no item. The answer is also False if the bytes of
    an item happen to match ``_NEW_ADD``."""
    return value.startswith(SET_HEADER) and _NEW_ADD.search(value) is None


def has_set(record: bytes, wall_ms: int) -> bool:
    """Whether a version of the record is a set that has not expired. An emptied set is stored as
    expired, and so does not count. For the head of a record, it is also True if a value that is cut
    off may be such a set."""
    at, versions = records.version_heads(record)  # ``at``: where the first value begins
    for *_, expires_ms, length in versions:
        is_alive = not 0 < expires_ms <= wall_ms
        start = record[at : at + len(SET_HEADER)]
        if is_alive and length >= len(SET_HEADER) and SET_HEADER.startswith(start):
            return True
        at += length
    return False


def without_sets(record: bytes, wall_ms: int) -> bytes:
    """The record for an ordinary read: without its sets, if a live ordinary value is beside
    them."""
    if SET_HEADER not in record:
        return record
    found = records.decode(record)
    others = tuple([it for it in found.versions if not it.value.startswith(SET_HEADER)])
    has_value = any(it.alive(wall_ms) for it in others)
    return records.encode(found._replace(versions=others)) if has_value else record

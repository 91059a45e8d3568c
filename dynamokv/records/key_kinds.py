"""The items of ordered buckets, and counters, as keys of an ordinary bucket.

::

    item    = 0xFF | partition key | SEPARATOR | sort key
    counter = 0xFE | SEPARATOR | key

In an ordered bucket, an *item* has a key of two parts: a partition key, and a sort key that orders
the items of one partition key. Both encodings above are valid keys, so records, repair, hints and
transfers treat them like any other.

A *bucket* is a namespace of keys. A *storage name* is a bucket and a key in one byte string, which
``split_name`` takes apart.

Rules:
    - An item is hashed without its sort key. So the items of one partition key share a partition,
      in which the store sorts them.
    - No UTF-8 text looks like either encoding. Random bytes do so with a chance of 2^-64 for each
      position at which the separator could stand. The API refuses an ordinary key of such a shape,
      so no ordinary call reaches an item or a counter.
    - The first byte keeps each kind together, so that a listing can ask for that kind alone.
"""

from __future__ import annotations

from enum import Enum
from typing import Final

from dynamokv import limits
from dynamokv.records.keys import split_name

SEPARATOR: Final = bytes.fromhex("f89d3be671c0a4")
"""Random bytes that are not valid UTF-8. They all differ, so a search for the separator cannot find
a match that begins in the partition key and ends in the real separator."""

ITEM_BYTE: Final = 0xFF
ITEMS: Final = bytes((ITEM_BYTE,))
COUNTERS: Final = b"\xfe" + SEPARATOR

KEY_BYTES_MAX: Final = limits.KEY_BYTES_MAX - len(COUNTERS)
"""The most bytes for a counter's key, or for a partition key and a sort key together."""


class KeyKind(Enum):
    """Which calls a key belongs to."""

    ORDINARY = "ordinary"
    ITEM = "item"
    COUNTER = "counter"


def kind_of(name: bytes) -> KeyKind:
    """The kind of a storage name, or of the prefix that all names of a handle share."""
    key = split_name(name)[1]
    if key.startswith(COUNTERS):
        return KeyKind.COUNTER
    return KeyKind.ITEM if key.startswith(ITEMS) and SEPARATOR in key else KeyKind.ORDINARY


def item_key(partition_key: bytes, sort_key: bytes = b"") -> bytes:
    """The key of an item in its bucket; without a sort key, the prefix of all such items."""
    return ITEMS + partition_key + SEPARATOR + sort_key


def split_item(name: bytes) -> tuple[bytes, bytes]:
    """The partition key and the sort key in the storage name of an item."""
    partition_key, _, sort_key = split_name(name)[1][len(ITEMS) :].partition(SEPARATOR)
    return partition_key, sort_key


def own_key(name: bytes) -> bytes:
    """The key that the application has passed for a storage name; for an item, only the sort
    key."""
    key = split_name(name)[1]
    return key if kind_of(name) is KeyKind.ORDINARY else key.partition(SEPARATOR)[2]


def hashed_part(name: bytes) -> bytes:
    """The part of a storage name that decides its partition. Hot paths call this only if
    ``ITEM_BYTE in name``."""
    # A name is one byte, the bucket, and the key. That byte is the bucket's length, plus 128 if the
    # key is atomic.
    start = 1 + name[0] % 128
    end = name.find(SEPARATOR, start) if name.startswith(ITEMS, start) else -1
    return name if end < 0 else name[:end]

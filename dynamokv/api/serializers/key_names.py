"""Keys and buckets as the application sees them, from the bytes under which they are stored."""

from __future__ import annotations

from dynamokv.records.key_kinds import KeyKind, kind_of, own_key, split_item
from dynamokv.records.keys import split_name


def whole_key(name: bytes) -> tuple[str | bytes, str | bytes, str | bytes | None]:
    """Split the bytes under which a key is stored into the key, its bucket and its partition key,
    as listings show them. The partition key is None unless the key is in an ordered bucket.
    """
    partition_key = shown(split_item(name)[0]) if kind_of(name) is KeyKind.ITEM else None
    return shown(own_key(name)), shown(split_name(name)[0]), partition_key


def shown(key: bytes) -> str | bytes:
    """A key or bucket name as ``str``, or as ``bytes`` if it is not valid UTF-8."""
    try:
        return key.decode()
    except UnicodeDecodeError:
        return key

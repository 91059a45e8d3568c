"""The first bytes, or *mark*, by which a stored value says that it is a cache entry, which a full
member may evict. Applications write the mark, and members look for it.

An ordinary value gets a header. The content of an atomic key (one that is written by Paxos) already
begins with a byte for its kind, so it gets another kind. A *large entry* is a value that is stored
in parts, and whose own key holds only a *head*::

                                       not evictable     evictable
    ordinary value                     value             HEADER | value
    atomic key, with a value           0 u8 | value      3 u8 | value
    atomic key, with the head of a     2 u8 | head       4 u8 | head
      large entry (which names its parts)

Rules:
    - A mark is at the start of the stored bytes, which an application's value cannot choose freely.
      So no other value has one by chance.
    - The header's first byte starts no CBOR item, so a marked value is never decoded as it is.
    - An atomic integer has no mark, because it may be a counter, which an eviction would reset.
"""

from __future__ import annotations

from typing import Final

HEADER: Final = bytes.fromhex("ff6b52d1e08c47a9")
"""Begins an ordinary value that may be evicted."""

VALUE: Final = b"\3"
"""Begins the content of an atomic key with a value that may be evicted."""

HEAD: Final = b"\4"
"""Begins the content of an atomic key with the head of a large entry that may be evicted."""

KINDS: Final = (VALUE, HEAD)

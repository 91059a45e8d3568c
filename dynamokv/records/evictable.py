"""The marks of values that the ring may evict. Applications write them, and members look for them.

::

    ordinary value   header 8 bytes | the value as it is stored without the mark
    atomic content   3 u8 | value                    in place of 0 u8
                     4 u8 | rest of a head           in place of 2 u8

Rules:
    - A mark is at the start, which no application chooses. So no other value has one by chance.
    - Earlier releases take any content but an integer for a value, so they read a marked one. They
      refuse the header, because its first byte starts no CBOR item.
    - An integer has no mark. Earlier releases could not read it, and it may be a counter.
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

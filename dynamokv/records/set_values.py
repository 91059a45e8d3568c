"""Lets a member tell from the bytes of a stored set, without decoding them, whether its write only
removes items.

``api/sets/stored.py`` writes them, and ``docs/formats/value.md`` has the layout.
"""

from __future__ import annotations

import re
from typing import Final

SET_HEADER: Final = bytes.fromhex("db5e7c41d2a9306b03")
"""Begins a set of ``kv.sets``. It is a random CBOR tag, which no other value has."""

_NEW_ADD: Final = re.compile(rb"\x84\x48.{8}\x40\x00", re.DOTALL)
"""The CBOR that begins an add which this write makes: a list of four (0x84), an id of 8 bytes
(0x48), and then an empty actor (0x40) and the time 0, because the add has no dot yet."""


def is_removal(value: bytes) -> bool:
    """Whether a value is a set whose write adds no item. An item that looks like a new add makes
    the answer False."""
    return value.startswith(SET_HEADER) and _NEW_ADD.search(value) is None

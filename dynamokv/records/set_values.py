"""Set values: what a member can tell from the bytes of a set, without decoding them.

``api/sets/stored.py`` writes them, and ``docs/formats/value.md`` has the layout.
"""

from __future__ import annotations

import re
from typing import Final

SET_HEADER: Final = bytes.fromhex("db5e7c41d2a9306b03")
"""Begins a set of ``kv.sets``. It is a random CBOR tag, which no other value has."""

_NEW_ADD: Final = re.compile(rb"\x84\x48.{8}\x40\x00", re.DOTALL)
"""The add that a write makes: a list of four, with its id, and no actor and time yet."""


def is_removal(value: bytes) -> bool:
    """Whether a value is a set whose write adds no item. An item that looks like a new add makes
    the answer False."""
    return value.startswith(SET_HEADER) and _NEW_ADD.search(value) is None

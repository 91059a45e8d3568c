"""Sets in backups and exports. They need no serializer, because their items stay encoded.

A stored set is an observed-remove set: each add has a unique id, its *dot*, and a discard removes
the adds whose dots it has seen.

Rules:
    - A restore merges the saved siblings, and writes their items as a new add. The saved dots mean
      nothing in another ring. In the same ring, a discard that was made after the backup has seen
      those dots, and would remove the restored items again.
    - Concurrent adds may have made a set larger than a value can be. It is then written as several
      siblings.
"""

from __future__ import annotations

import os
from typing import Any, Final

from dynamokv.api.sets import stored
from dynamokv.api.sets.calls import SET_BYTES_MAX, encode_items
from dynamokv.bulk import plain_values
from dynamokv.bulk.ring_rows import single_version
from dynamokv.causality.add_wins_set import SetState
from dynamokv.causality.vector_clock import Context
from dynamokv.errors import SerializationError
from dynamokv.ports import Serializer
from dynamokv.records import record as records

EMPTY: Final[tuple[object, ...]] = ([], set(), {"$set": []})
"""The ways in which an imported file can write a set without items."""

_ITEM_HEAD_BYTES: Final = 5
"""CBOR puts a header of at most this many bytes before each item."""


def set_of(record: bytes, wall_ms: int) -> stored.StoredSet | None:
    """The set in a record. Returns None if no live sibling is a set. It also returns None for a
    malformed set, so that callers copy its bytes like an ordinary value."""
    if not record or not any(map(stored.is_set, records.live_values(record, wall_ms))):
        return None
    try:
        return stored.set_in(record, wall_ms)
    except SerializationError:
        return None


def siblings_of(items: list[bytes], seen: Context) -> list[bytes]:
    """The sibling values that hold these items, and replace the adds that the vector clock ``seen``
    covers. There are none if there are no items."""
    return [_value_of(part, seen) for part in parts_of(items)]


def emptied(seen: Context) -> bytes:
    """The value of a set without the adds that the vector clock ``seen`` covers."""
    return stored.encode(SetState({}, seen, []))


def parts_of(items: list[bytes]) -> list[list[bytes]]:
    """These items, in parts that each fit into a value."""
    parts: list[list[bytes]] = []
    room = 0
    for item in dict.fromkeys(items):
        size = _ITEM_HEAD_BYTES + len(item)
        if size > room:
            parts.append([])
            # ``SET_BYTES_MAX`` is under half of a value's limit, so twice as much still fits.
            room = 2 * SET_BYTES_MAX
        parts[-1].append(item)
        room -= size
    return parts


def content_of(value: bytes) -> bytes | frozenset[bytes]:
    """A sibling's value in a form that can be compared. For a set, that is only its items, because
    each restore writes them under a new random id."""
    # ``set_of`` takes a record, so wrap the value in one that never expires. Any time will do.
    found = (
        set_of(single_version(time=1, value=value, expires_ms=0), 0)
        if stored.is_set(value)
        else None
    )
    return value if found is None else frozenset(found.state.items)


def imported(found: Any, serializer: Serializer) -> bytes:
    """Encode a set from an imported file for storage. ``found`` is a set or a list of items, in the
    file's notation (see ``plain_values.py``).

    Raises:
        ValueError: ``found`` is neither a set nor a list, or an item cannot be in a set.
    """
    if type(found) is dict and list(found) == ["$set"]:
        found = found["$set"]
    if type(found) not in (list, set):
        raise ValueError(f"the value of a set must be a list or a $set, not {type(found).__name__}")
    # Items that were exported as stored bytes (``$stored``) are encoded already.
    items = [data for item in found if (data := plain_values.stored_in(item)) is not None]
    others = [plain_values.value_of(it) for it in found if plain_values.stored_in(it) is None]
    items += encode_items(others, serializer).values()
    if any(len(item) > SET_BYTES_MAX for item in items):
        raise ValueError(f"an item of a set may have at most {SET_BYTES_MAX:,} bytes encoded")
    # Sort a Python set, which has no fixed order. A large set is split into several siblings, and a
    # repeated import has to split it in the same way.
    return _value_of(sorted(items) if type(found) is set else items, {})


def _value_of(items: list[bytes], seen: Context) -> bytes:
    # An empty set that has seen these dots, with the items as one new add under a random id.
    return stored.encode(SetState({}, seen, []).adding(os.urandom(stored.ID_BYTES), items))

"""Decides when two members of a set or a sorted set are the same, as Redis would.

Redis compares members by their bytes. Here, the integer 2 is stored as a number, but an ``IntEnum``
of that value goes through the cache's serializer. With JSON, Redis would get the text ``2`` for
both, and hold them as one member. In a sorted set, django-redis serializes all members, so there
the same happens with msgpack.

So a serialized member that equals an integer is compared as that integer. But it keeps its stored
bytes: a read returns the member as it was added.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

SET: Final = "set"
HASH: Final = "hash"
SORTED_SET: Final = "sorted set"


class SerializedInteger(int):
    """A member that equals an integer, and is stored as these ``encodings``. A stored set may
    have it under more than one."""

    encodings: tuple[Any, ...]

    @classmethod
    def of(cls, number: int, *encodings: Any) -> SerializedInteger:
        """The member for this number."""
        member = cls(number)
        member.encodings = encodings
        return member


def merged(stored: dict[Any, Any], identify: Callable[[Any], Any]) -> dict[Any, Any]:
    """A stored collection, in which members that ``identify`` makes equal have become one.

    Of two scores of one member, the higher one counts, because a sorted set is stored in order.
    """
    # Each member is also in its value, because a dict does not return the key that it holds.
    found: dict[Any, tuple[Any, Any]] = {}
    for data, value in stored.items():
        member = identify(data)
        if earlier := found.pop(member, None):
            twin, _ = earlier
            member = SerializedInteger.of(member, *_encodings(twin), data)
        found[member] = member, value
    return dict(found.values())


def as_stored(members: dict[Any, Any]) -> dict[Any, Any]:
    """The reverse of ``merged``."""
    if SerializedInteger not in map(type, members):
        return members
    return {data: value for member, value in members.items() for data in _encodings(member)}


def _encodings(member: Any) -> tuple[Any, ...]:
    return member.encodings if type(member) is SerializedInteger else (member,)

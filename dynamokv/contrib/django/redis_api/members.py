"""Decides when two members of a set or a sorted set are the same, as Redis would.

Redis compares members by their bytes. Here, the integer 2 is stored as a number, but an ``IntEnum``
of that value goes through the cache's serializer. With JSON, Redis would get the text ``2`` for
both, and hold them as one member. In a sorted set, django-redis serializes even plain integers. So
there the two are also one member with a binary serializer such as msgpack.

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
    """A member of a set that is compared as an integer, but is stored in serialized form.
    ``encodings`` has its stored forms. There can be several, because a stored set may contain the
    same number in more than one form."""

    encodings: tuple[Any, ...]

    @classmethod
    def of(cls, number: int, *encodings: Any) -> SerializedInteger:
        """The member for this number."""
        member = cls(number)
        member.encodings = encodings
        return member


def merged(stored: dict[Any, Any], identify: Callable[[Any], Any]) -> dict[Any, Any]:
    """The ``stored`` collection, with members merged into one if ``identify`` returns equal results
    for them.

    If merged members have different scores, the last score wins. That is the highest, because a
    sorted set is stored in order.
    """
    # Each value of ``unique`` repeats its key, because a lookup in a dict does not return the key
    # object that the dict holds, and we need that object's encodings.
    unique: dict[Any, tuple[Any, Any]] = {}
    for data, value in stored.items():
        member = identify(data)
        if earlier := unique.pop(member, None):
            twin, _ = earlier
            member = SerializedInteger.of(member, *_encodings(twin), data)
        unique[member] = member, value
    return dict(unique.values())


def as_stored(members: dict[Any, Any]) -> dict[Any, Any]:
    """The reverse of ``merged``."""
    if SerializedInteger not in map(type, members):
        return members
    return {data: value for member, value in members.items() for data in _encodings(member)}


def _encodings(member: Any) -> tuple[Any, ...]:
    return member.encodings if type(member) is SerializedInteger else (member,)

"""Equality of members: an integer may have several encodings, which Redis holds as one member.

An integer is stored as it is, but an ``IntEnum`` is serialized. With JSON, Redis gets the text
``2`` for both. In a sorted set django-redis serializes all members, so msgpack makes them one too.

Such members are compared as integers, and keep their stored encodings. Workers of earlier releases
compare the encodings, and would not find a member that was rewritten.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

SET: Final = "set"
HASH: Final = "hash"
SORTED_SET: Final = "sorted set"


class SerializedInteger(int):
    """A member that equals an integer, and is stored as these ``encodings``. Earlier releases may
    have stored it under more than one."""

    encodings: tuple[Any, ...]

    @classmethod
    def of(cls, number: int, *encodings: Any) -> SerializedInteger:
        """The member for this number."""
        member = cls(number)
        member.encodings = encodings
        return member


def merged(stored: dict[Any, Any], identify: Callable[[Any], Any]) -> dict[Any, Any]:
    """Stored members by their identity. Of two scores of one member, the higher one counts."""
    found: dict[Any, tuple[Any, Any]] = {}
    for data, value in stored.items():
        member = identify(data)
        if twin := found.pop(member, None):
            member = SerializedInteger.of(member, *_encodings(twin[0]), data)
        found[member] = member, value
    return dict(found.values())


def as_stored(members: dict[Any, Any]) -> dict[Any, Any]:
    """The reverse of ``merged``."""
    if SerializedInteger not in map(type, members):
        return members
    return {data: value for member, value in members.items() for data in _encodings(member)}


def _encodings(member: Any) -> tuple[Any, ...]:
    return member.encodings if type(member) is SerializedInteger else (member,)

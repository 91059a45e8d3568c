"""Collections: sets, hashes and sorted sets, each stored as the value of one key of the cache.

``docs/formats/django-collections.md`` has the layout.

Rules:
    - One key holds the whole collection. So expiry, deletes, patterns and ``clear`` need to know
      nothing of collections. With a key for each member, none of these would be atomic.
    - A change is a compare-and-set, which keeps the expiry. ``kv.sets`` would not do: it merges
      concurrent changes, so two callers could pop the same member.
    - An empty collection is deleted, as in Redis.
    - A collection is never evicted. Its next change would begin a new one, and nobody could tell
      that members are missing.
    - ``IGNORE_EXCEPTIONS`` does not apply, as in django-redis. Otherwise a list of blocked users
      would look empty in an outage.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from dynamokv.api.large.updates import NO_VALUE, UNCHANGED, change_entry
from dynamokv.api.serializers.values import Unencoded
from dynamokv.contrib.django.cache import DynamoCache
from dynamokv.contrib.django.redis_api.errors import wrong_type
from dynamokv.contrib.django.redis_api.members import HASH, SET, as_stored, merged
from dynamokv.contrib.django.redis_api.options import RedisEncoding
from dynamokv.errors import UsageError, ValueTooLarge, repr_of
from dynamokv.util.interrupts import ignoring

type Members = dict[Any, Any]
"""A hash maps each field to its value, and a sorted set each member to its score. A set maps each
member to None, or to the token of an ``smove`` that is moving it to another set."""


def packed(kind: str, members: Members) -> Any:
    """The value to store for a collection. ``NO_VALUE``, for an empty one, deletes the key."""
    return [kind, as_stored(members)] if members else NO_VALUE


def at_least_one(given: Any, method: str, what: str = "member") -> None:
    """Refuse a call without members, as Redis does."""
    if not given:
        raise UsageError(f"{method}() needs at least one {what}")


def whole_number(name: str, given: Any, *, may_be_negative: bool = True) -> int:
    """An argument that is an integer, or the text of one."""
    with ignoring(ValueError):  # too many digits
        text = given.decode(errors="replace") if isinstance(given, bytes) else str(given)
        if (text.removeprefix("-") if may_be_negative else text).isdecimal():
            return int(text)
    least = "" if may_be_negative else " of at least 0"
    raise UsageError(f"{name} must be an integer{least}, not {repr_of(given)}")


class CollectionCache(DynamoCache):
    """Reads and changes collections, for the subclasses that have the commands of Redis.

    ``kind`` is the type of the collection, such as ``SET`` or ``HASH``. ``version`` is Django's
    cache version, which is a part of the key's name.
    """

    _encoding: RedisEncoding

    def _member(self, value: Any, kind: str = SET) -> Any:
        """The form in which a member is compared. That is its encoding, because Redis compares
        bytes. If those bytes are also an integer's, the form is that integer: with JSON, 2 and an
        ``IntEnum`` of that value are one member."""
        data = self._dump(value)
        # ``_dump`` returns this stand-in for a value that is too large.
        if type(data) is Unencoded:
            raise ValueTooLarge(data.reason)
        return self._encoding.identity(kind, data)

    def _unpacked(self, kind: str, data: Any) -> Members:
        """The members of a collection, given the value that its key holds. Raises ``WrongType``."""
        if data is NO_VALUE:
            return {}
        if type(data) is not list or data[0] != kind:
            raise wrong_type(data, kind)
        members: Members = data[1]  # The list is ``[kind, members]``.
        # Unless the serializer encodes all types differently, as pickle does, two stored members
        # may be the same member for Redis. ``merged`` combines them into one.
        if kind == HASH or self._encoding.keeps_types:
            return members
        return merged(members, partial(self._encoding.identity, kind))

    def _members(self, kind: str, key: str, version: int | None) -> Members:
        return self._unpacked(kind, self._bucket.look_up(self._key(key, version), NO_VALUE))

    def _change[T](
        self, kind: str, key: str, version: int | None, edit: Callable[[Members], T]
    ) -> T:
        """Let ``edit`` change the dict of members in place, store the changed dict, and return the
        result of ``edit``. If another write came first, ``edit`` runs again."""

        # ``change_entry`` applies this by compare-and-set. It gets the stored value, and returns
        # the value to store and the result of the call.
        def change(data: Any) -> tuple[Any, T]:
            before = self._unpacked(kind, data)
            result = edit(members := dict(before))
            return UNCHANGED if members == before else packed(kind, members), result

        return change_entry(self._bucket, self._key(key, version), change)

    def _remove(self, kind: str, key: str, version: int | None, unwanted: list[Any]) -> int:
        """Remove these members, and return how many of them existed."""

        def remove(members: Members) -> int:
            count = len(members)
            for member in unwanted:
                members.pop(member, None)
            return count - len(members)

        return self._change(kind, key, version, remove)

    def _put(self, kind: str, key: str, version: int | None, wanted: Members) -> int:
        """Add or replace these members, and return how many of them are new."""

        def put(members: Members) -> int:
            count = len(members)
            members.update(wanted)
            return len(members) - count

        return self._change(kind, key, version, put)

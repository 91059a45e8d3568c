"""The hashes of django-redis. As in Redis, a field is a byte string, so 7 and "7" are the same.

A hash is stored whole, as the value of one cache key. The methods build on three of the base class.
``_members`` reads the hash as a dict of fields and encoded values. ``_put`` and ``_remove`` change
the hash atomically, and return how many fields they have added or removed. ``@command`` lets a
method take ``client=None``, and raise errors that are also those of redis-py.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import wraps
from typing import Any, cast

from dynamokv.api.plumbing.tracing import traced
from dynamokv.contrib.django.redis_api.errors import command
from dynamokv.contrib.django.redis_api.members import HASH
from dynamokv.contrib.django.redis_api.stored import CollectionCache, at_least_one
from dynamokv.errors import UsageError

type HashField = str | bytes | int | float


def _with_names_of_version_6[F: Callable[..., Any]](method: F) -> F:
    """Also accept the keywords of django-redis 6, which calls the hash ``name``, and its field
    ``key``. Only calls that would be invalid in version 7 are rewritten."""

    @wraps(method)
    def call(self: Any, *arguments: Any, **options: Any) -> Any:
        if "name" in options:
            arguments = (options.pop("name"), *arguments)
        if arguments and "key" in options:
            arguments = (*arguments, options.pop("key"))
        return method(self, *arguments, **options)

    return cast(F, call)


# The methods that get a span while tracing is on. ``store`` names the attribute that holds the
# handle or bucket.
@traced(
    reads="hlen hkeys hexists hget hgetall",
    others="hset hdel",
    store="_store_if_open",
    cache="django",
)
class HashMethods(CollectionCache):
    """The methods of ``DjangoRedisCache`` for hashes."""

    @command
    @_with_names_of_version_6
    def hset(
        self,
        key: str,
        field: HashField | None = None,
        value: Any = None,
        mapping: Mapping[HashField, Any] | int | None = None,
        version: int | None = None,
    ) -> int:
        """Set a field, or all fields of ``mapping``. Returns how many of them are new."""
        if isinstance(mapping, int):  # django-redis 6 has the version in this position
            mapping, version = None, mapping
        if field is not None and value is None:
            raise UsageError("hset() needs a value for its field: to store None, use mapping=")
        pairs = [*([] if field is None else [(field, value)]), *(mapping or {}).items()]
        at_least_one(pairs, "hset", "field")
        return self._put(HASH, key, version, {_name(name): self._dump(new) for name, new in pairs})

    @command
    @_with_names_of_version_6
    def hdel(self, key: str, field: HashField, version: int | None = None) -> int:
        """Remove a field. Returns 1 if it existed, or else 0."""
        return self._remove(HASH, key, version, [_name(field)])

    @command
    @_with_names_of_version_6
    def hlen(self, key: str, version: int | None = None) -> int:
        """The number of fields."""
        return len(self._members(HASH, key, version))

    @command
    @_with_names_of_version_6
    def hkeys(self, key: str, version: int | None = None) -> list[str]:
        """The fields, oldest first."""
        return [name.decode() for name in self._members(HASH, key, version)]

    @command
    @_with_names_of_version_6
    def hexists(self, key: str, field: HashField, version: int | None = None) -> bool:
        """Whether a hash has this field."""
        return _name(field) in self._members(HASH, key, version)

    # django-redis lacks the next two methods: there, only the raw Redis client can read values.

    @command
    def hget(self, key: str, field: HashField, version: int | None = None) -> Any:
        """The value of a field, or None."""
        data = self._members(HASH, key, version).get(_name(field))
        return None if data is None else self._encoding.load(data)

    @command
    def hgetall(self, key: str, version: int | None = None) -> dict[str, Any]:
        """All fields with their values."""
        fields = self._members(HASH, key, version)
        return {name.decode(): self._encoding.load(data) for name, data in fields.items()}


def _name(field: object) -> bytes:
    """A field as redis-py sends it."""
    if isinstance(field, str):
        return field.encode()
    if isinstance(field, (bytes, bytearray, memoryview)):
        return bytes(field)
    if isinstance(field, (int, float)) and not isinstance(field, bool):
        return repr(field).encode()
    raise UsageError(f"a field must be str, bytes, int or float, not {type(field).__name__}")

"""The settings and the serializers of django-redis, for ``DjangoRedisCache``.

A project that moves from django-redis should be able to keep its ``OPTIONS``. ``translated`` turns
them into those of ``DynamoCache``. ``RedisEncoding`` encodes values, and the *members* of sets and
sorted sets, so that they compare and sort as they would in Redis.
"""

from __future__ import annotations

import logging
from enum import Enum
from typing import Any, Final

from django.conf import settings
from django.core.cache.backends.redis import RedisSerializer
from django.core.exceptions import ImproperlyConfigured
from django.utils.module_loading import import_string

from dynamokv.api.cached.parameters import signature_of
from dynamokv.api.large.encoding import by_pickle
from dynamokv.contrib.django.cache import _Encoding
from dynamokv.contrib.django.redis_api.errors import wrong_type
from dynamokv.contrib.django.redis_api.members import SORTED_SET, SerializedInteger
from dynamokv.errors import ConfigError
from dynamokv.util.interrupts import ignoring

WITHOUT_EFFECT: Final = (
    "CLOSE_CONNECTION",
    "COMPRESSOR",
    "CONNECTION_FACTORY",
    "CONNECTION_POOL_CLASS",
    "CONNECTION_POOL_KWARGS",
    "LOG_IGNORED_EXCEPTIONS",
    "PARSER_CLASS",
    "PICKLE_VERSION",
    "REDIS_CLIENT_CLASS",
    "REDIS_CLIENT_KWARGS",
    "REPLICA_READ_ONLY",
    "SENTINELS",
    "SENTINEL_KWARGS",
)
"""Options of django-redis that are accepted and ignored, because they change no result of a call.
Options for a password or a timeout are not among them: those are refused, with an error that names
their replacement."""

PICKLE_PROTOCOL: Final = 5
"""The protocol is fixed, because the members of a set are compared by their pickled bytes. So all
hosts must pickle them alike, whatever their version of Python."""

_BINARY_INTEGER_BYTES_MAX: Final = 9
"""The greatest length of an integer in msgpack or CBOR. A longer member of a sorted set cannot be
such an integer, so it need not be decoded to find that out."""

_PICKLE: Final = "django_redis.serializers.pickle.PickleSerializer"
_PLAIN_CLIENTS: Final = ("DefaultClient", "ShardClient", "SentinelClient")


def setting(name: str, default: Any) -> Any:
    """A Django setting, or ``default``. This also works if Django's settings are not configured."""
    with ignoring(ImproperlyConfigured):
        return getattr(settings, name, default)
    return default


def logger_of_ignored() -> logging.Logger | None:
    """Where the project wants each ignored error to be logged, if anywhere."""
    if not setting("DJANGO_REDIS_LOG_IGNORED_EXCEPTIONS", default=False):
        return None
    return logging.getLogger(setting("DJANGO_REDIS_LOGGER", "django_redis.cache"))


def translated(given: dict[str, Any]) -> dict[str, Any]:
    """The ``OPTIONS`` for ``DynamoCache``."""
    options = {name: value for name, value in given.items() if name not in WITHOUT_EFFECT}
    client = str(options.pop("CLIENT_CLASS", "django_redis.DefaultClient"))
    if not client.startswith("django_redis.") or not client.endswith(_PLAIN_CLIENTS):
        raise ConfigError(
            f"OPTIONS of a cache: the CLIENT_CLASS {client} would not be used, because there is no "
            "Redis: remove it, and move any code of your own to a subclass of DjangoRedisCache"
        )
    options.setdefault(
        "IGNORE_EXCEPTIONS", setting("DJANGO_REDIS_IGNORE_EXCEPTIONS", default=False)
    )
    chosen = [options.pop(name, None) for name in ("SERIALIZER", "serializer")]
    return options | {"SERIALIZER": _serializer(chosen[0] or chosen[1], given)}


def _serializer(chosen: Any, options: dict[str, Any]) -> Any:
    """The serializer to pass on to ``DynamoCache``. A serializer class of django-redis needs the
    cache's options as an argument, so it is instantiated here. Any other serializer is passed on,
    and ``DynamoCache`` loads or refuses it."""
    if chosen in (None, _PICKLE):
        return RedisSerializer(PICKLE_PROTOCOL)
    with ignoring(ImportError):
        chosen = import_string(chosen) if isinstance(chosen, str) else chosen
    if isinstance(chosen, type) and "options" in signature_of(chosen).parameters:
        return chosen(options=options)
    return chosen


class RedisEncoding(_Encoding):
    """Encodes as django-redis does: integers bypass the serializer, so the ring can add to them."""

    def dump(self, value: Any) -> Any:
        """Encode a value or a member."""
        if isinstance(value, int) and not isinstance(value, (bool, Enum)):
            return int(value)
        return super().dump(value)

    def load(self, data: Any) -> Any:
        """Decode a value or a member. Raises ``WrongType`` for a collection."""
        # A set, a sorted set or a hash is stored as a list that begins with its kind.
        if type(data) is list:
            raise wrong_type(data, "value")
        return int(data) if type(data) is SerializedInteger else super().load(data)

    @property
    def keeps_types(self) -> bool:
        """Whether values of different types surely have different encodings, as with pickle."""
        return type(self._serializer) is RedisSerializer

    def identity(self, kind: str, data: Any) -> Any:
        """The form in which an encoded member of a collection of this ``kind`` is compared.

        Redis compares bytes, so with JSON, 2 and an ``IntEnum`` of that value are one member. If
        Redis would get the bytes of an integer, this returns a ``SerializedInteger``: an ``int``
        that remembers its stored encoding. Any other member is returned as it is.
        """
        text = data.encode() if type(data) is str else data
        if type(text) is not bytes:
            return data
        # A sorted set has its integers serialized, and a set has them as decimal digits.
        is_short = kind == SORTED_SET and len(text) <= _BINARY_INTEGER_BYTES_MAX
        if is_short or text.removeprefix(b"-").isdigit():
            with ignoring(Exception):  # A member of another serializer must not fail the call.
                if type(number := self.load(data)) is not int:
                    return data
                if kind == SORTED_SET:
                    has_same_bytes = self.serialized(number) == data
                else:
                    has_same_bytes = int(text) == number
                if has_same_bytes:
                    return SerializedInteger.of(number, data)
        return data

    def serialized(self, value: Any) -> Any:
        """Encode a value, and serialize it even if it is an integer."""
        data = super().dump(value)
        # Django's serializer does not pickle an integer, so pickle it here. The serializer's
        # ``loads`` can read that pickle.
        return by_pickle(data, PICKLE_PROTOCOL) if type(data) is int else data

    def rank(self, member: Any) -> Any:
        """The sort key of an encoded member among those of equal score. Redis orders such members
        by their bytes. So an integer is serialized here, as django-redis would serialize it."""
        return self.serialized(int(member)) if isinstance(member, int) else member

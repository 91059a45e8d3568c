"""Our version of django-redis's ``cache.client``.

In django-redis, that object has the methods of the cache, and also hands out raw Redis clients.
Ours has those methods too, but raises ``NoRedisClient`` when it is asked for a raw client."""

from __future__ import annotations

from typing import Any, NoReturn, cast

from dynamokv.contrib.django.cache import DynamoCache
from dynamokv.contrib.django.redis_api.errors import no_client, refuse_client
from dynamokv.contrib.django.redis_api.options import RedisEncoding
from dynamokv.errors import UsageError


class CacheKey(str):
    """A key that has its prefix and version already. django-redis has a class of this name too."""

    def original_key(self) -> str:
        """The text after the last colon, as in django-redis."""
        return self.rsplit(":", 1)[1]


def is_made(key: object) -> bool:
    """Whether the key is a ``CacheKey``, ours or django-redis's."""
    return type(key).__name__ == CacheKey.__name__


class CacheClient:
    """Passes calls on to the cache, and refuses those that need Redis."""

    def __init__(self, cache: DynamoCache) -> None:
        self._backend = cache

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(f"the client of a DjangoRedisCache has no attribute {name!r}")
        return getattr(self._backend, name)

    def __contains__(self, key: str) -> bool:
        return key in self._backend

    def make_key(self, key: str, version: int | None = None, prefix: str | None = None) -> str:
        """The key with its prefix and version. The methods of the cache take it as it is."""
        self._check_prefix(prefix)
        return key if is_made(key) else CacheKey(self._backend.make_key(key, version))

    def make_pattern(
        self, pattern: str, version: int | None = None, prefix: str | None = None
    ) -> str:
        """The pattern with its prefix and version. ``keys``, ``iter_keys`` and ``delete_pattern``
        take it as it is."""
        self._check_prefix(prefix)
        # ``_pattern`` applies the cache's key function, with wildcards in the prefix escaped.
        return CacheKey(self._backend._pattern(pattern, self._backend.key_prefix, version))

    def reverse_key(self, key: str) -> str:
        """The reverse of ``make_key``."""
        return self._backend._original_key(key, None)

    def _check_prefix(self, prefix: str | None) -> None:
        if prefix not in (None, self._backend.key_prefix):
            raise UsageError(
                f"the keys of the KEY_PREFIX {prefix!r} are in another bucket: use the entry of "
                "CACHES that has this prefix"
            )

    def encode(self, value: Any, *, allow_int: bool = True) -> Any:
        """A value as it is stored. Without ``allow_int``, an integer is serialized too."""
        encoding = cast(RedisEncoding, self._backend._encoding)
        return encoding.dump(value) if allow_int else encoding.serialized(value)

    def decode(self, value: Any) -> Any:
        """The reverse of ``encode``."""
        return self._backend._encoding.load(value)

    def disconnect(self, index: int = 0, client: None = None) -> None:
        """Do nothing: all caches of a process share its connections to the ring."""
        # Raises unless ``client``, a Redis connection or pipeline, is None.
        refuse_client(client)

    def do_close_clients(self) -> None:
        """Do nothing, like ``disconnect``."""

    def get_client(self, *arguments: Any, **options: Any) -> NoReturn:
        """Raise ``NoRedisClient``. ``get_redis_connection`` calls this."""
        no_client()

    get_client_with_index = get_next_client_index = get_server = connect = get_client

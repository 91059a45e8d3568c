"""A cache backend for Django whose keys are atomic.

::

    CACHES = {
        "default": {
            "BACKEND": "dynamokv.contrib.django.DynamoCache",
            "LOCATION": ["10.0.0.1:7401", "10.0.0.2:7401"],
        }
    }

Rules:
    - All keys of a cache are in one atomic bucket. So ``add`` and ``incr`` are exact, however many
      workers there are, and so are the throttles, locks and sessions that build on them.
    - The bucket has the name of the cache's ``KEY_PREFIX``, so that ``clear`` spares the keys of
      other prefixes.
    - A key over the limit of the store is replaced by its SHA-256. Django's limit of 250 characters
      is only a warning, and long keys occur: they contain URLs.
    - Values are encoded as by Django's Redis backend: integers as they are, and all others by
      pickle. Django's caches accept any object. ``OPTIONS["SERIALIZER"]`` replaces that.
    - Errors of the store are raised, as by the Redis backend. A cache that hides them makes a lock
      of ``add`` look taken, and a throttle look unused.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import cached_property, partial
from hashlib import sha256
from typing import Any, Final

from asgiref.sync import sync_to_async
from django.core.cache.backends.base import DEFAULT_TIMEOUT, BaseCache
from django.core.cache.backends.redis import RedisSerializer
from django.utils.module_loading import import_string

from dynamokv import limits
from dynamokv.api import atomic_calls
from dynamokv.api.atomic_blocking import AtomicBucket
from dynamokv.api.blocking import BlockingStore
from dynamokv.api.calls import Key, milliseconds
from dynamokv.api.client import CONNECT_SECONDS
from dynamokv.api.values import CBOR
from dynamokv.config import ClientConfig
from dynamokv.contrib.process_client import ProcessClient
from dynamokv.errors import ConfigError, UsageError

BUCKET: Final = "django"

_MISSING: Final = object()


class DynamoCache(BaseCache):  # type: ignore[misc]  # Django has no annotations
    """The backend. Its methods are those of all Django caches.

    Args:
        location: addresses of members, as a list or as text. Default: ``DYNAMOKV_NODES``.
        params: the other settings of the cache. Its ``OPTIONS`` are ``SERIALIZER`` and those of
            ``dynamokv.connect``. Instead of the latter and a location, ``store`` names an open
            handle.

    Raises:
        ConfigError: a setting is wrong; the message names it.
    """

    def __init__(self, location: str | Iterable[str], params: dict[str, Any]) -> None:
        super().__init__(params)
        options = dict(params.get("OPTIONS") or {})
        serializers = [options.pop(name, None) for name in ("SERIALIZER", "serializer")]
        self._encoding = _Encoding(serializers[0] or serializers[1])
        self._store = _store_of(location, options)
        name = f"{BUCKET}:{self.key_prefix}" if self.key_prefix else BUCKET
        self._name = _fitted(name, limits.BUCKET_NAME_BYTES_MAX)
        self._opened: tuple[BlockingStore, AtomicBucket] | None = None

    @property
    def _bucket(self) -> AtomicBucket:
        """The bucket in the open store, which is another one after a fork."""
        store = self._store()
        if self._opened is None or self._opened[0] is not store:
            # The serializer and the ttl of a handle that the application lends do not count.
            scope = store._scope.atomic(self._name, None, None)._replace(serializer=CBOR, ttl_ms=0)
            self._opened = store, AtomicBucket(store._run, scope, store._session)
        return self._opened[1]

    def _key(self, key: str, version: int | None) -> str:
        name = self.make_and_validate_key(key, version=version)
        return _fitted(name, limits.KEY_BYTES_MAX)

    def get_backend_timeout(self, timeout: Any = DEFAULT_TIMEOUT) -> float | None:
        """Seconds to live; None: for ever, and 0: not at all."""
        seconds = self.default_timeout if timeout is DEFAULT_TIMEOUT else timeout
        return None if seconds is None else max(0, seconds)

    def add(
        self, key: str, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> bool:
        """Write a value if there is none. Returns whether it was written."""
        name, data = self._key(key, version), self._encoding.dump(value)
        ttl = self.get_backend_timeout(timeout)
        if ttl == 0:
            return name not in self._bucket
        return self._bucket.add(name, data, ttl=ttl)

    def get(self, key: str, default: Any = None, version: int | None = None) -> Any:
        """The value of a key, or ``default``."""
        data = self._bucket.get(self._key(key, version), _MISSING)
        return default if data is _MISSING else self._encoding.load(data)

    def set(
        self, key: str, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> None:
        """Write a value."""
        name, data = self._key(key, version), self._encoding.dump(value)
        ttl = self.get_backend_timeout(timeout)
        if ttl == 0:
            self._bucket.delete(name)
        else:
            self._bucket.put(name, data, ttl=ttl)

    def touch(self, key: str, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        """Change when a value expires. Returns whether there is one."""
        name, ttl = self._key(key, version), self.get_backend_timeout(timeout)
        return self._bucket.delete(name) if ttl == 0 else self._bucket.touch(name, ttl)

    def delete(self, key: str, version: int | None = None) -> bool:
        """Delete a key. Returns whether there was a value."""
        return self._bucket.delete(self._key(key, version))

    def has_key(self, key: str, version: int | None = None) -> bool:
        """Whether there is a value."""
        return self._key(key, version) in self._bucket

    def incr(self, key: str, delta: int = 1, version: int | None = None) -> Any:
        """Add to a value, and return the sum. The expiry stays. Raises ``ValueError`` if there is
        no value."""
        bucket, name = self._bucket, self._key(key, version)
        missing = ValueError(f"Key '{key}' not found")
        if self._encoding.keeps_integers:
            try:
                total = bucket._run(atomic_calls.increment_existing(bucket._scope, name, delta))
            except UsageError:
                pass  # Nothing was applied. Python can add what the ring cannot, such as floats.
            else:
                if total is None:
                    raise missing
                return total

        def added(data: Any) -> Any:
            if data is _MISSING:
                raise missing
            return self._encoding.dump(self._encoding.load(data) + delta)

        return self._encoding.load(bucket.update(name, added, default=_MISSING))

    def get_many(self, keys: Iterable[str], version: int | None = None) -> dict[str, Any]:
        """The values of those keys that have one."""
        names: dict[Key, str] = {self._key(key, version): key for key in keys}
        found = self._bucket.batch_get(names, _MISSING)
        found.raise_for_errors()
        load = self._encoding.load
        return {names[name]: load(data) for name, data in found.items() if data is not _MISSING}

    def set_many(
        self, data: Mapping[str, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> list[str]:
        """Write many values. Returns no failed keys, because an error is raised."""
        items: dict[Key, Any] = {
            self._key(key, version): self._encoding.dump(value) for key, value in data.items()
        }
        ttl = self.get_backend_timeout(timeout)
        if ttl == 0:
            self._bucket.batch_delete(items).raise_for_errors()
        else:
            self._bucket.batch_put(items, ttl=ttl).raise_for_errors()
        return []

    def delete_many(self, keys: Iterable[str], version: int | None = None) -> None:
        """Delete many keys."""
        self._bucket.batch_delete([self._key(key, version) for key in keys]).raise_for_errors()

    def clear(self) -> None:
        """Delete all keys of this cache, whatever their version."""
        self._bucket.clear()

    # Django's own versions of these make one call after the other, so that increments get lost.

    async def aincr(self, key: str, delta: int = 1, version: int | None = None) -> Any:
        """``incr``."""
        return await sync_to_async(self.incr)(key, delta, version)

    async def aget_many(self, keys: Iterable[str], version: int | None = None) -> dict[str, Any]:
        """``get_many``."""
        return await sync_to_async(self.get_many)(keys, version)

    async def aset_many(
        self, data: Mapping[str, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> list[str]:
        """``set_many``."""
        return await sync_to_async(self.set_many)(data, timeout, version)

    async def adelete_many(self, keys: Iterable[str], version: int | None = None) -> None:
        """``delete_many``."""
        await sync_to_async(self.delete_many)(keys, version)


class _Encoding:
    """The serializer of a cache. What it returns as an integer is stored as one, and read without
    it.

    Args:
        serializer: an object with ``dumps`` and ``loads``, its class, or the dotted path of either.
    """

    def __init__(self, serializer: Any) -> None:
        found = import_string(serializer) if isinstance(serializer, str) else serializer
        found = RedisSerializer if found is None else found
        self._serializer = found() if callable(found) else found

    @cached_property
    def keeps_integers(self) -> bool:
        """Whether integers are stored as they are, so that the ring can add to them."""
        return type(self.dump(0)) is int

    def dump(self, value: Any) -> Any:
        """What is stored."""
        return self._serializer.dumps(value)

    def load(self, data: Any) -> Any:
        """The value."""
        return data if type(data) is int else self._serializer.loads(data)


def _fitted(name: str, most: int) -> str:
    """The name, or its SHA-256 if it has too many bytes."""
    data = name.encode("utf-8", "surrogatepass")
    return name if len(data) <= most else sha256(data).hexdigest()


def _store_of(
    location: str | Iterable[str], options: dict[str, Any]
) -> Callable[[], BlockingStore]:
    """Returns the open store whenever it is called."""
    if "store" in options:
        store = options.pop("store")
        if location or options:
            others = ", ".join(["LOCATION"] * bool(location) + [*options])
            raise ConfigError(f"a cache with OPTIONS['store'] connects to nothing: remove {others}")
        return partial(_handle, store)
    nodes = {"nodes": location} if location else {}
    try:
        seconds = milliseconds("timeout", options.pop("timeout", CONNECT_SECONDS)) / 1000
        config = ClientConfig.load(options.pop("config", None), **options | nodes)
    except UsageError as error:
        raise ConfigError(f"LOCATION or OPTIONS of a cache: {error}") from None
    return ProcessClient(config, seconds).get


def _handle(store: BlockingStore | str) -> BlockingStore:
    """The application's own handle. It may be opened after the settings were read."""
    found = import_string(store) if isinstance(store, str) else store
    if not isinstance(found, BlockingStore):
        raise ConfigError(
            "OPTIONS['store'] must be what dynamokv.join() or connect() returned, or the dotted "
            f"path of it, not {found!r}: open it before the first use of the cache"
        )
    return found

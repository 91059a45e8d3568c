"""A cache backend with the methods and the results of django-redis.

The backend derives from ``DynamoCache``, and is a class of its own because some methods return
other results in django-redis than in Django. Most methods only adapt the arguments or the result of
the method that they inherit. They share four conventions:

- ``@command`` refuses a Redis ``client`` as an argument, and makes each error also an instance of
  the matching class of redis-py.
- ``with self._ignoring()`` swallows an error of the ring under ``IGNORE_EXCEPTIONS``. The method
  then reaches its final ``return None``. If the key may belong to a session, it is passed to
  ``_ignoring``, because sessions have their own rule. Errors are always ignored for Django's
  session engine ``cached_db``, and never for the session engine ``cache``.
- ``change_entry`` changes a key by compare-and-set. Its function gets the stored data, or
  ``NO_VALUE``, and returns a pair: the data to store, or ``UNCHANGED``, and the result of the call.
- A key is called *made* if ``client.make_key`` has already added its prefix and version.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime, timedelta
from functools import cached_property
from sys import float_info
from typing import Any, Final

from django.core.cache.backends.base import DEFAULT_TIMEOUT, default_key_func, get_key_func

from dynamokv import limits
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.large.updates import NO_VALUE, UNCHANGED, change_entry
from dynamokv.api.plumbing.tracing import traced
from dynamokv.config.parsing import cache_timeout
from dynamokv.contrib.django import cache as plain
from dynamokv.contrib.django.redis_api import options
from dynamokv.contrib.django.redis_api.client import CacheClient, is_made
from dynamokv.contrib.django.redis_api.errors import (
    WrongType,
    as_redis_errors,
    command,
    refuse_client,
)
from dynamokv.contrib.django.redis_api.hashes import HashMethods
from dynamokv.contrib.django.redis_api.locks import RedisLock
from dynamokv.contrib.django.redis_api.sets import SetMethods
from dynamokv.contrib.django.redis_api.sorted_sets import SortedSetMethods
from dynamokv.contrib.django.redis_api.stored import whole_number
from dynamokv.errors import DynamoKVError, UsageError, one_line, repr_of


# The methods that get a span while tracing is on. ``store`` names the attribute that holds the
# handle or bucket.
@traced(
    reads="get get_many has_key ttl pttl",
    others="set add set_many delete delete_many clear incr decr incr_version touch persist "
    "expire pexpire expire_at pexpire_at keys delete_pattern",
    listings="iter_keys",
    store="_store_if_open",
    cache="django",
)
class DjangoRedisCache(SetMethods, HashMethods, SortedSetMethods):
    """A ``DynamoCache`` for code that was written for django-redis. It has all methods of that
    library's version 7, with their arguments and results, and also ``hget`` and ``hgetall``. Both
    backends read each other's values, but ``DynamoCache`` reads no set, hash or sorted set.

    If redis-py has been imported, each error is also an instance of the matching class of redis-py.
    For a lock, that is ``LockError`` or ``LockNotOwnedError``. A wrong call raises an error that is
    both a ``ResponseError`` and a ``DataError``. A failure of the ring is a ``ConnectionError``.

    These things differ from django-redis:

    - There is no raw client. ``get_redis_connection``, ``cache.client.get_client`` and the argument
      ``client`` raise ``NoRedisClient``.
    - A set, a hash or a sorted set is stored as one value of at most 32 MiB, and is never evicted.
      Each call reads it whole, and each change writes it whole. That suits some thousand members.
    - A call on one key is atomic. ``set(xx=True)`` and the changes of sets, hashes and sorted sets
      use compare-and-set. If too many processes change one key at once, a call raises
      ``Overloaded`` and changes nothing.
    - A call on several keys is not atomic: ``get_many``, ``set_many``, ``delete_many``, ``smove``,
      and ``sdiff``, ``sinter`` and ``sunion`` with their ``store`` forms.
    - Concurrent calls of ``persist`` may all return True.
    - ``clear`` spares the caches that have another ``KEY_PREFIX``.
    - The methods for hashes also take ``name=`` and ``key=``, as in django-redis 6. But as in
      django-redis 7, the cache's key prefix and version apply to the hash, and not to its fields.
    - ``sscan`` returns all matches at once. It matches its pattern against the text of each member,
      and not against the member's pickle.

    Args:
        location: as for ``DynamoCache``.
        params: as for ``DynamoCache``. django-redis's serializers, ``REVERSE_KEY_FUNCTION``, and
            its settings that ignore and log errors work too. ``COMPRESSOR`` and the options for
            pools, parsers and sentinels have no effect. Nor has a ``CLIENT_CLASS`` of django-redis,
            except that ``HerdClient`` is refused. ``USERNAME``, ``PASSWORD``, ``SOCKET_TIMEOUT``
            and ``SOCKET_CONNECT_TIMEOUT`` are refused, because they would protect nothing. The
            error names their replacements.

    Raises:
        ConfigError: a setting is wrong; the message names it.
    """

    _collection_type = list  # a set, a hash or a sorted set is stored as a list

    def __init__(self, location: str | Iterable[str], params: dict[str, Any]) -> None:
        translated = options.translated(params.get("OPTIONS") or {})
        super().__init__(location, {**params, "OPTIONS": translated})
        self._encoding = options.RedisEncoding(translated["SERIALIZER"])
        self._logger = options.logger_of_ignored()
        reverse = params.get("REVERSE_KEY_FUNCTION")
        self._reverse_key = reverse and get_key_func(reverse)

    @cached_property
    def client(self) -> CacheClient:
        """The counterpart of django-redis's ``cache.client``. It has the methods of the cache, and
        also ``make_key``, ``make_pattern``, ``reverse_key``, ``encode`` and ``decode``."""
        return CacheClient(self)

    def validate_key(self, key: str) -> None:
        """Take any key without a warning, as django-redis does."""

    def _key(self, key: str, version: int | None) -> str:
        """The key in ``_bucket``, the atomic bucket of this ``KEY_PREFIX``. ``_fitted`` replaces a
        name that is too long by its hash."""
        if type(key) is not str and is_made(key):
            return plain._fitted(str.__str__(key), limits.KEY_BYTES_MAX)
        return super()._key(key, version)

    def _report(self, error: DynamoKVError) -> None:
        """Log an ignored error, to django-redis's logger if its settings ask for that."""
        if self._logger is None:
            super()._report(error)
        else:
            self._logger.error("Exception ignored", exc_info=error)

    # Values.

    @command
    def get(
        self, key: str, default: Any = None, version: int | None = None, client: None = None
    ) -> Any:
        """The value of a key, or ``default``."""
        refuse_client(client)
        try:
            return super().get(key, default, version)
        except WrongType as error:
            if not self._ignores_errors:
                raise
            self._report(error)
            return default

    @command
    def get_many(self, keys: Iterable[str], version: int | None = None) -> dict[str, Any]:
        """A dict with the values of the keys that exist. Keys that hold a set, a hash or a sorted
        set are left out."""
        return super().get_many(keys, version)

    @command
    def _fill(self, key: str, value: Any, timeout: Any, version: int | None) -> Any:
        """The write of ``get_or_set`` and ``aget_or_set``."""
        return super()._fill(key, value, timeout, version)

    @command
    def has_key(self, key: str, version: int | None = None) -> bool | None:
        """Whether the key exists."""
        return super().has_key(key, version)

    @command
    def set(  # type: ignore[override]  # The result is why this class exists.
        self,
        key: str,
        value: Any,
        timeout: Any = DEFAULT_TIMEOUT,
        version: int | None = None,
        client: None = None,
        nx: bool = False,
        xx: bool = False,
    ) -> bool | None:
        """Write a value, and return whether it was written. A timeout of 0 deletes the key.

        Args:
            nx: only if the key does not exist.
            xx: only if it exists. A value that is written with ``nx`` or ``xx`` may be a lock, so
                it is never evicted.
        """
        refuse_client(client)
        if nx and xx:
            raise UsageError("set() takes only one of nx and xx")
        if nx:
            return super().add(key, value, timeout, version)
        name = self._key(key, version)
        ttl = self.get_backend_timeout(timeout)
        with self._ignoring(key):
            if ttl == 0:
                return self._bucket.delete(name)
            if not xx:
                return self._set(key, name, value, ttl)
            data = self._dump(value)

            def replace(stored: Any) -> tuple[Any, bool]:
                return (UNCHANGED, False) if stored is NO_VALUE else (data, True)

            return change_entry(self._bucket, name, replace, ttl=ttl, keeps_expiry=False)
        return None

    @command
    def add(
        self, key: str, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> bool | None:
        """The same as ``set`` with ``nx=True``."""
        return super().add(key, value, timeout, version)

    @command
    def set_many(  # type: ignore[override]
        self, data: Mapping[str, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> list[str] | None:
        """Write many values. Returns None, or the keys that were not written."""
        return super().set_many(data, timeout, version) or None

    async def aset_many(
        self, data: Mapping[str, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> list[str]:
        """Like ``set_many``, but always returns a list, as in django-redis."""
        return await super().aset_many(data, timeout, version) or []

    @command
    def delete(
        self, key: str, version: int | None = None, prefix: str | None = None
    ) -> bool | None:
        """Delete a key, and return whether it existed. ``prefix`` replaces the cache's own
        ``KEY_PREFIX`` for this call."""
        if prefix is None or is_made(key):
            return super().delete(key, version)
        name = self.key_func(key, prefix, self.version if version is None else version)
        with self._ignoring():
            # ``hurried``: if errors are ignored, wait only for the first attempt to open the store.
            bucket = plain._bucket_of(self._source.store(hurried=self._ignores_errors), prefix)
            return bucket.delete(plain._fitted(name, limits.KEY_BYTES_MAX))
        return None

    @command
    def delete_many(  # type: ignore[override]
        self, keys: Iterable[str], version: int | None = None
    ) -> int | None:
        """Delete many keys. Returns how many of them existed."""
        names = dict.fromkeys(self._key(key, version) for key in keys)
        with self._ignoring():
            deleted = self._bucket.batch_delete(names, partial=True)
            deleted.raise_for_errors()
            return sum(deleted.values())
        return None

    @command
    def clear(self) -> None:
        """Delete all keys of this cache, whatever their version."""
        super().clear()

    @command
    def incr(
        self,
        key: str,
        delta: int = 1,
        version: int | None = None,
        client: None = None,
        ignore_key_check: bool = False,
    ) -> Any:
        """Add to a value, and return the sum. The expiry stays. A missing key raises
        ``ValueError``. With ``ignore_key_check``, a missing key starts at 0 instead, and never
        expires."""
        refuse_client(client)
        name = self._key(key, version)
        missing = ValueError(one_line(f"Key '{key}' not found"))

        def add(data: Any) -> tuple[Any, Any]:
            if data is NO_VALUE and not ignore_key_check:
                raise missing
            total = (0 if data is NO_VALUE else self._encoding.load(data)) + delta
            return self._encoding.dump(total), total

        with self._ignoring():
            bucket = self._bucket
            try:
                step = whole_number("delta", delta) if isinstance(delta, (str, bytes)) else delta
                if ignore_key_check:
                    return bucket.incr(name, step)
                total = bucket.incr_existing(name, step)
            except UsageError:
                pass  # Nothing was applied. Python can add what the ring cannot, such as floats.
            else:
                if total is None:
                    raise missing
                return total
            return change_entry(bucket, name, add)
        return None

    @command
    def decr(self, key: str, delta: int = 1, version: int | None = None) -> Any:
        """``incr`` by ``-delta``."""
        return self.incr(key, -delta, version)

    @command
    def incr_version(self, key: str, delta: int = 1, version: int | None = None) -> int | None:
        """Move a value with its expiry to the version that is ``delta`` higher, and return the new
        version. Raises ``ValueError`` if there is no value."""
        old: int = self.version if version is None else version
        with self._ignoring():
            name = self._key(key, old)
            entry = self._bucket.read(name)
            data = self._bucket.get(name, NO_VALUE)
            if not entry.exists or data is NO_VALUE:
                raise ValueError(one_line(f"Key '{key}' not found"))
            plain_key = key.rsplit(":", 1)[1] if is_made(key) else key
            self.set(plain_key, self._encoding.load(data), entry.ttl, old + delta)
            self._bucket.delete(name)
            return old + delta
        return None

    # Expiry. A time that is not in the future deletes the key.

    @command
    def ttl(self, key: str, version: int | None = None) -> int | None:
        """Whole seconds until a key expires: 0 for a missing key, None for no expiry."""
        return super().ttl(key, version)

    @command
    def pttl(self, key: str, version: int | None = None) -> int | None:
        """Like ``ttl``, in milliseconds."""
        with self._ignoring():
            entry = self._bucket.read(self._key(key, version))
            if not entry.exists:
                return 0
            return None if entry.ttl is None else max(0, round(entry.ttl * 1000))
        return None

    @command
    def touch(
        self, key: str, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> bool | None:
        """Set a new expiry, and return whether the key exists. With None, this is ``persist``."""
        if self.get_backend_timeout(timeout) is None:
            return self.persist(key, version)
        return super().touch(key, timeout, version)

    @command
    def persist(self, key: str, version: int | None = None) -> bool | None:
        """Remove the expiry of a key. Returns whether it had one."""
        name = self._key(key, version)
        with self._ignoring(key):
            return self._bucket.read(name).ttl is not None and self._bucket.expire(name, None)
        return None

    @command
    def expire(self, key: str, timeout: Any, version: int | None = None) -> bool | None:
        """Let a key expire after these seconds or this ``timedelta``. Returns whether it exists."""
        return super().touch(key, self._seconds(timeout, 1), version)

    @command
    def pexpire(self, key: str, timeout: Any, version: int | None = None) -> bool | None:
        """Like ``expire``, in milliseconds."""
        return super().touch(key, self._seconds(timeout, 1000), version)

    @command
    def expire_at(self, key: str, when: Any, version: int | None = None) -> bool | None:
        """Let a key expire at this Unix time or ``datetime``. Returns whether it exists."""
        return self._expire_at(key, _unix_seconds(when, 1), version)

    @command
    def pexpire_at(self, key: str, when: Any, version: int | None = None) -> bool | None:
        """Like ``expire_at``, in milliseconds."""
        return self._expire_at(key, _unix_seconds(when, 1000), version)

    def _seconds(self, timeout: Any, per_second: int) -> float:
        if timeout is DEFAULT_TIMEOUT:
            return cache_timeout(self.default_timeout)
        if isinstance(timeout, timedelta):
            return int(timeout.total_seconds() * per_second) / per_second
        return cache_timeout(timeout) / per_second

    def _expire_at(self, key: str, seconds: float, version: int | None) -> bool | None:
        with self._ignoring(key):
            now = Internals(self._bucket).clock.wall_ms() / 1000
            return super().touch(key, seconds - now, version)
        return None

    # Patterns and locks.

    @command
    def keys(self, search: str, version: int | None = None) -> list[str]:
        """The keys that match a pattern of Redis, such as ``"user:*"``."""
        return super().keys(search, version)

    def iter_keys(  # type: ignore[override]
        self,
        search: str,
        itersize: int | None = None,
        client: None = None,
        version: int | None = None,
    ) -> Iterator[str]:
        """Like ``keys``, but fetches the keys page by page. ``itersize`` has no effect."""
        refuse_client(client)
        with as_redis_errors():
            yield from super().iter_keys(search, itersize, version)

    def _pattern(self, pattern: str, prefix: str, version: int | None) -> str:
        """For the inherited listings: the pattern with its prefix and version."""
        return pattern if is_made(pattern) else super()._pattern(pattern, prefix, version)

    def _original_key(self, name: str, version: int | None) -> str:
        """For the inherited listings: the application's key for a stored name."""
        if self._reverse_key:
            return str(self._reverse_key(name))
        if self.key_func is default_key_func:  # A made key or pattern may have any version.
            return name.removeprefix(f"{self.key_prefix}:").partition(":")[2]
        return super()._original_key(name, version)

    @command
    def delete_pattern(  # type: ignore[override]
        self,
        pattern: str,
        version: int | None = None,
        prefix: str | None = None,
        client: None = None,
        itersize: int | None = None,
    ) -> int | None:
        """Delete the keys that match a pattern of Redis. Returns their number."""
        refuse_client(client)
        return super().delete_pattern(pattern, version, prefix, itersize)

    def lock(  # type: ignore[override]
        self,
        key: str,
        version: int | None = None,
        timeout: float | None = None,
        sleep: float = 0.1,
        blocking: bool = True,
        blocking_timeout: float | None = None,
        client: None = None,
        thread_local: bool = True,
    ) -> RedisLock:
        """The lock of ``DynamoCache.lock``."""
        refuse_client(client)
        name = self._key(key, version)
        return RedisLock(
            lambda: self._bucket, name, timeout, sleep, blocking, blocking_timeout, thread_local
        )

    def _own_methods(self) -> dict[str, Any]:
        """The read methods as this class defines them. The async reads, such as ``aget``, run on
        the event loop only if the project has not overridden or patched these methods."""
        return _OWN_METHODS


_OWN_METHODS: Final = plain._read_methods_of(DjangoRedisCache)


def _unix_seconds(when: Any, per_second: int) -> float:
    if isinstance(when, datetime):
        return int(when.timestamp() * per_second) / per_second
    if (
        isinstance(when, (int, float))
        and not isinstance(when, bool)
        and abs(when) <= float_info.max
    ):
        return when / per_second
    raise UsageError(f"when must be a datetime or a Unix time, not {repr_of(when)}")

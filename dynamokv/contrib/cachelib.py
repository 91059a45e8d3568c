"""A cache for cachelib, and so for Flask-Session and Flask-Caching.

Each entry is an *atomic* key, whose writes are decided by consensus. The cache reaches its keys
through a ``LargeBucket``: an atomic bucket that also takes values too large for one key.

Rules:
    - Keys are atomic, so that ``add`` and ``inc`` are exact, and a deleted session stays deleted.
    - Each key prefix has a bucket of its own, so that ``clear`` spares all other caches.
    - A key or prefix that the store would refuse is replaced by its SHA-256. Long keys are common,
      because they contain URLs.
    - Integers are stored as they are, so that the ring can add to them. The serializer encodes all
      other values. A stored dict is an exception: it is a session that the command ``import --for
      flask-session`` has written, and is returned as it is.
    - Errors of the store are raised, as by ``RedisCache``. A hidden error would log a user out.
    - A value over 1 MiB is split over several keys (``api/large``). A value over 32 MiB is not
      cached, and ``set`` returns False. A session over 32 MiB raises an error instead, because
      Flask-Session ignores the result of ``set``.
    - What ``set`` stores may be evicted, except for integers and sessions. If the ring has no room
      for an evictable value, the value is not cached. What ``add`` stores is never evicted, because
      it may be a lock.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from hashlib import sha256
from math import ceil
from typing import Any, Final

import dynamokv
from dynamokv.api.large.bucket import LargeBucket, set_all, warn_uncached
from dynamokv.api.large.encoding import by_any, by_pickle, encoded
from dynamokv.api.plumbing.tracing import traced
from dynamokv.config.parsing import cache_timeout
from dynamokv.contrib.boot import start, store_of
from dynamokv.contrib.extras import extra
from dynamokv.contrib.sharing import Adapters
from dynamokv.errors import repr_of

with extra("cachelib"):
    from cachelib import BaseCache
    from cachelib.serializers import BaseSerializer, RedisSerializer

BUCKET: Final = "cachelib"

_KEY_BYTES_MAX: Final = 1024
_BUCKET_NAME_BYTES_MAX: Final = 64
"""The documented limits of the store."""

# All caches of this process. ``clear`` looks here for another cache with the same ring and prefix,
# and refuses to run if there is one, because it would empty that cache too.
CACHES: Final = Adapters("key_prefix (CACHE_KEY_PREFIX in Flask-Caching)")


# The methods that get a span while tracing is on. ``store`` names the attribute that holds the
# handle or bucket.
@traced(
    reads="get get_many has",
    others="set add set_many delete delete_many unlink clear inc dec",
    store="store",
    cache="cachelib",
)
class DynamoKVCache(BaseCache):
    """A cachelib cache that stores its entries in a ring, in the place of ``RedisCache``.

    Args:
        store: a URL as for ``dynamokv.from_url``, or a blocking client or member.
        default_timeout: seconds until an entry expires, unless a call names its own timeout. A
            timeout of 0 means never, and a negative one means at once.
        key_prefix: text, or a function that returns it. Caches with different prefixes share no
            keys.
        ignore_delete_many_errors: has no effect, because ``delete_many`` raises the store's error.
        evict: whether the ring may evict what ``set`` stores, when it needs room. It never evicts
            integers or the sessions of Flask-Session.
        settings: further settings of ``dynamokv.from_url``, if ``store`` is a URL.

    Attributes:
        store: the client or member. A member from a URL starts in the background, and a client
            connects at its first call. Both connect again after a fork.
        serializer: encodes values. The default uses pickle; cachelib also has ``JSONSerializer``.

    Raises:
        ConfigError: the store, its URL or a setting is invalid.
    """

    serializer: BaseSerializer = RedisSerializer()

    def __init__(
        self,
        store: str | dynamokv.BlockingStore,
        default_timeout: int | timedelta = 300,
        key_prefix: str | Callable[[], str] | None = None,
        ignore_delete_many_errors: bool = True,
        *,
        evict: bool = True,
        **settings: Any,
    ) -> None:
        super().__init__(_seconds(default_timeout))
        self.ignore_delete_many_errors = ignore_delete_many_errors
        if type(evict) is not bool:
            raise dynamokv.ConfigError(
                f"evict of a cache must be True or False, not {repr_of(evict)}"
            )
        self._evicts = evict
        if isinstance(store, str):
            store = store_of(store, **settings)
        elif not isinstance(store, dynamokv.BlockingStore):
            raise dynamokv.ConfigError(
                f"a cache needs a URL or a blocking client or member, not {type(store).__name__}"
            )
        elif settings:
            raise dynamokv.ConfigError(
                f"an open store takes no settings: remove {', '.join(settings)}, or pass a URL"
            )
        else:
            # If the store is a shared member that is not open yet, this may start it early.
            start(store)
        self.store = store
        self.key_prefix = key_prefix or ""
        # The store and the name for which a bucket was last opened, and that bucket.
        self._last: tuple[object, str, LargeBucket] | None = None
        CACHES.add(self, store, self.key_prefix)

    @property
    def _bucket(self) -> LargeBucket:
        prefix = self.key_prefix() if callable(self.key_prefix) else self.key_prefix
        name = f"{BUCKET}:{prefix}" if prefix else BUCKET
        if (last := self._last) is not None:
            last_store, last_name, bucket = last
            if last_store is self.store and last_name == name:
                return bucket
        bucket = LargeBucket(self.store.atomic(_fitted(name, _BUCKET_NAME_BYTES_MAX)))
        self._last = self.store, name, bucket
        return bucket

    def _normalize_timeout(self, timeout: int | timedelta | None) -> int:
        return super()._normalize_timeout(None if timeout is None else _seconds(timeout))

    def _dump(self, value: Any) -> Any:
        if type(value) is int:
            return value
        if type(self.serializer) is RedisSerializer:
            # The bytes that ``RedisSerializer`` would make, but with a bound on their size.
            return encoded(partial(by_pickle, mark=b"!"), value)
        data = encoded(partial(by_any, self.serializer), value)
        if data is None:
            raise dynamokv.SerializationError(
                f"{type(self.serializer).__name__} cannot encode this {type(value).__name__}: "
                "cache plainer data, or choose another serializer"
            )
        return data

    def _load(self, data: Any) -> Any:
        return data if data is None or type(data) in (int, dict) else self.serializer.loads(data)

    def _is_session(self, key: str, value: Any) -> bool:
        """Whether the entry is named like a session, or Flask-Session has made it."""
        prefix = self.key_prefix() if callable(self.key_prefix) else self.key_prefix
        if f"{key}".startswith("session:") or "session" in f"{prefix}".lower():
            return True
        return isinstance(value, dict) and ("_permanent" in value or self._is_of_flask_session(key))

    def _is_of_flask_session(self, key: str) -> bool:
        """Whether the current Flask application keeps its sessions in this cache, under such keys.
        This is the only way to recognise a session that is not permanent, in an application with
        its own ``SESSION_KEY_PREFIX``."""
        flask = sys.modules.get("flask")  # cachelib also works without Flask
        if flask is None or not flask.has_app_context():
            return False
        sessions = flask.current_app.session_interface
        return getattr(sessions, "cache", None) is self and f"{key}".startswith(sessions.key_prefix)

    def _bucket_for(self, key: str, value: Any) -> LargeBucket:
        """The bucket to which ``set`` writes this entry."""
        is_kept = not self._evicts or type(value) is int or self._is_session(key, value)
        return self._bucket if is_kept else self._bucket.evicting

    def get(self, key: str) -> Any:
        """Return the value of a key, or None."""
        return self._load(self._bucket.look_up(_key(key)))

    def get_many(self, *keys: str) -> list[Any]:
        """Return the values of many keys in their order, with None for a missing key."""
        names = [_key(key) for key in keys]
        stored = self._bucket.look_up_all(names)
        stored.raise_for_errors()
        return [self._load(stored.get(name)) for name in names]

    def has(self, key: str) -> bool:
        """Return whether a key exists."""
        return _key(key) in self._bucket

    def set(self, key: str, value: Any, timeout: int | timedelta | None = None) -> bool:
        """Store a value, and return True. If the value cannot be cached, delete the key instead,
        and return False. That happens if the value is over 32 MiB, or if it is evictable and the
        ring has no room for it. A session over 32 MiB raises ``ValueTooLarge``."""
        seconds = self._normalize_timeout(timeout)
        if seconds < 0:
            self.delete(key)
            return True
        bucket = self._bucket_for(key, value)
        try:
            bucket.put(_key(key), self._dump(value), ttl=seconds or None)
        except dynamokv.DynamoKVError as error:
            # An entry may be skipped if it is too large, or is evictable and has found no room.
            # ``skip`` logs a warning, and deletes the key's older value.
            if not bucket.may_skip(error) or self._is_session(key, value):
                raise
            bucket.skip(_key(key), error)
            return False
        return True

    def add(self, key: str, value: Any, timeout: int | timedelta | None = None) -> bool:
        """Store a value if the key does not exist, and return whether it was stored. The value is
        never evicted."""
        seconds = self._normalize_timeout(timeout)
        if seconds < 0:
            return not self.has(key)
        try:
            return self._bucket.add(_key(key), self._dump(value), ttl=seconds or None)
        except dynamokv.ValueTooLarge as error:
            if self._is_session(key, value):
                raise
            warn_uncached(key, error)
            return False

    def set_many(
        self, mapping: dict[str, Any], timeout: int | timedelta | None = None
    ) -> list[Any]:
        """Store many values, and return the keys of those that were cached. After an error, some
        may be stored."""
        seconds = self._normalize_timeout(timeout)
        if seconds < 0:
            return self.delete_many(*mapping)
        sessions = [key for key, value in mapping.items() if self._is_session(key, value)]
        entries: dict[str | bytes, tuple[str, Any]] = {
            _key(key): (key, value) for key, value in mapping.items()
        }
        items = {name: self._dump(value) for name, (_, value) in entries.items()}
        # ``set_all`` skips values that cannot be cached. For a session that must be an error, so
        # sessions are written separately.
        session_items = {name: items.pop(name) for name in set(map(_key, sessions))}
        result = set_all(items, lambda name: self._bucket_for(*entries[name]), seconds or None)
        self._bucket.batch_put(session_items, ttl=seconds or None, partial=True).raise_for_errors()
        result.raise_for_errors()
        return [key for key in mapping if _key(key) in result or _key(key) in session_items]

    def delete(self, key: str) -> bool:
        """Delete a key, and return whether it existed."""
        return self._bucket.delete(_key(key))

    def delete_many(self, *keys: str) -> list[Any]:
        """Delete many keys, and return them all. After an error, some may be deleted."""
        self._bucket.batch_delete([_key(key) for key in keys], partial=True).raise_for_errors()
        return list(keys)

    unlink = delete_many

    def clear(self) -> bool:
        """Delete all entries of this cache's key prefix, and return True. Raises ``ConfigError``
        if another cache of this process has the same ring and prefix."""
        CACHES.refuse_if_shared(self, "clear()", self._is_twin)
        self._bucket.clear_cache()
        return True

    def _is_twin(self, other: object) -> bool:
        """Whether another cache is meant to share this cache's entries, so that ``clear`` may empty
        both. A subclass can override this."""
        return False

    def inc(self, key: str, delta: int = 1) -> int:
        """Add to an integer atomically, and return the sum. A missing key starts at 0 and never
        expires. Raises ``UsageError`` if the value is no 64-bit integer."""
        return self._bucket.incr(_key(key), delta)

    def dec(self, key: str, delta: int = 1) -> int:
        """Subtract from an integer, as ``inc`` adds to it."""
        return self._bucket.decr(_key(key), delta)


def _seconds(timeout: int | str | timedelta) -> int:
    """A timeout in seconds. Text and ``timedelta`` are converted here, because cachelib accepts no
    text, and its older releases accept no ``timedelta``."""
    return ceil(cache_timeout(timeout)) if isinstance(timeout, (str, timedelta)) else timeout


def _key(key: object) -> bytes:
    return _fitted(f"{key}", _KEY_BYTES_MAX)


def _fitted(name: str, most: int) -> bytes:
    """The name in UTF-8, or its hash if the name is empty or longer than ``most`` bytes. The hash
    is prefixed with the byte 0xFF, which never occurs in UTF-8, so no short name can collide with a
    hashed one."""
    data = name.encode("utf-8", "surrogatepass")
    return data if 0 < len(data) <= most else b"\xff" + sha256(data).digest()

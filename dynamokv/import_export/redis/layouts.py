"""How each adapter's keys and values are laid out in Redis, and in a ring.

An *adapter* is dynamokv's backend for a library such as Django or Celery. In Redis, the layout is
that of the library's own backend. In a ring, it is that of the adapter in ``dynamokv.contrib``:
atomic keys in one bucket. The tests run both side by side.

The commands that move a library's keys from Redis into a ring, or back, pass each Redis string to
``Layout.to_ring``, or each key of the bucket to ``Layout.to_redis``. There is one subclass for each
library.

Rules:
    - No framework is imported, because the command also runs where none is installed.
    - A pickle is recognised by its first and last bytes, and is never loaded.
    - A key is converted whole, or raises ``LeftOut``. Keys of other programs are not converted.
"""

# ruff: noqa: D102 (Layout describes the methods)

from __future__ import annotations

import json
import re
from abc import ABC, abstractmethod
from contextlib import suppress
from hashlib import sha256
from typing import Any, ClassVar, Final
from urllib.parse import quote

from dynamokv import limits
from dynamokv.errors import UsageError
from dynamokv.import_export.redis.django_redis import decompressed, is_compressed, without_herd

# The reasons for ``LeftOut``.
UNKNOWN_VALUE: Final = "compressed, or of an unknown serializer"
OTHER_PREFIX: Final = "another key prefix"
HASHED_KEY: Final = "long key, of which the ring has only a hash"
WINDOW: Final = "moving or sliding window"
CHORD: Final = "running chord"

EVICTABLE_BYTES_MIN: Final = 256
"""Smaller values are never evicted after an import. Applications store locks and marks with the
cache's ``add``, and these must not be evicted. Redis does not record which call wrote a value, but
such values are small: a flag, a time or a task's id. Evicting such a value would free little more
space than its tombstone takes."""

_DICT: Final = re.compile(rb"!?\x80[\x02-\x05](\x95.{8})?\}|\s*\{", re.DOTALL)
"""The beginning of a dict, as a pickle or in JSON."""

_RANDOM_ID: Final = re.compile(rb"[\w+/-]{16}")
"""Part of a key that could be a session's id, or a hash of it."""

_INTEGER: Final = re.compile(rb"0|-?[1-9][0-9]{0,4000}")
_PICKLE: Final = re.compile(rb"\x80[\x02-\x05].+\.", re.DOTALL)
_NOT_JSON: Final = object()


class LeftOut(Exception):
    """A key of the adapter that cannot be copied. The text is the reason."""


class Layout(ABC):
    """The keys of one adapter, with one key prefix.

    Args:
        prefix: the key prefix in the library's settings; None for the library's default.
        bucket: the adapter's bucket; empty for the adapter's default bucket.
    """

    DEFAULT_PREFIX: ClassVar[bytes] = b""
    HAS_LARGE_ENTRIES: ClassVar[bool] = False
    """Whether an import writes large entries: values over 1 MiB, stored in several parts."""

    IS_LASTING: ClassVar[bool] = False
    """Whether large entries without an expiry stay even if they are not read."""

    EVICTS: ClassVar[bool] = False
    """Whether ``may_evict`` holds for any value."""

    def __init__(self, prefix: bytes | None = None, bucket: bytes = b"") -> None:
        self.prefix = self.DEFAULT_PREFIX if prefix is None else prefix
        self.bucket = bucket or self.default_bucket()
        self.is_prefix_given = prefix is not None
        self.is_bucket_given = bool(bucket)

    @abstractmethod
    def default_bucket(self) -> bytes:
        """The bucket that the adapter uses with this prefix."""

    @classmethod
    @abstractmethod
    def resembles(cls, key: bytes, data: bytes) -> bool:
        """Whether this string of Redis looks like one of the library's, with any prefix."""

    @abstractmethod
    def to_ring(self, key: bytes, data: bytes) -> tuple[bytes, Any] | None:
        """The key and the value in the bucket, or None if the key is another program's."""

    @abstractmethod
    def to_redis(self, key: bytes, value: Any) -> tuple[bytes, bytes]:
        """The reverse of ``to_ring``, for a key of the bucket."""

    def may_own(self, key: bytes) -> bool:
        """Whether a key whose value is not read, such as a list, may be the library's."""
        try:
            return self.to_ring(key, b"") is not None
        except LeftOut:
            return True

    def needs_json(self, value: Any) -> bool:
        """Whether the adapter reads this value of the bucket only with a serializer for JSON."""
        return False

    def unpacks(self, data: bytes) -> bool:
        """Whether ``to_ring`` would have to decompress this Redis string."""
        return False

    def may_evict(self, key: bytes, value: Any) -> bool:
        """Whether the ring may evict this value, because it is not a session or a lock. ``key`` is
        the key in Redis, because the ring may have only its hash."""
        return False

    def _has_prefix(self, key: bytes, data: bytes) -> bool:
        """Whether the key begins with this layout's prefix. An empty prefix would match every key,
        so it matches only those that do not look like another library's."""
        return key.startswith(self.prefix) if self.prefix else self._is_unclaimed(key, data)

    def _is_unclaimed(self, key: bytes, data: bytes) -> bool:
        """Whether the string does not look like one of another library."""
        name = adapter_of(key, data)
        return name is None or isinstance(self, LAYOUTS[name])


class Django(Layout):
    """Django's ``RedisCache`` and django-redis: ``PREFIX:VERSION:KEY`` on both sides. With a bucket
    given, a key may have any form, as under a ``KEY_FUNCTION``."""

    HAS_LARGE_ENTRIES = EVICTS = True
    _VERSION: Final = re.compile(rb"(?=:-?\d+:)")
    _SESSION: Final = re.compile(rb"(.*?):-?\d+:django\.contrib\.sessions\.cache", re.DOTALL)

    def default_bucket(self) -> bytes:
        name = b"django:" + self.prefix if self.prefix else b"django"
        return name if len(name) <= limits.BUCKET_NAME_BYTES_MAX else _hex_hash(name)

    @classmethod
    def prefix_in_redis(cls, key: bytes, data: bytes) -> bytes | None:
        """The ``KEY_PREFIX`` of a Redis key, if the key or its value shows that Django wrote it. A
        name such as ``user:7:visits`` has Django's form, but is no proof by itself."""
        if session := cls._SESSION.match(key):
            return session[1]
        version = cls._VERSION.search(key)
        if version and (version.start() == 0 or _PICKLE.fullmatch(decompressed(data))):
            return key[: version.start()]
        return None

    @classmethod
    def prefixes_that_fit(cls, key: bytes) -> list[bytes]:
        """Each ``KEY_PREFIX`` that may have made a key: ``site:1:1:page`` fits two. No prefix
        begins with a version, or has the name of a session in it."""
        if session := cls._SESSION.match(key):
            return [session[1]]
        found = [key[: version.start()] for version in cls._VERSION.finditer(key)]
        return [b""] if b"" in found else found

    @classmethod
    def prefix_in_ring(cls, bucket: bytes, key: bytes) -> bytes | None:
        """The ``KEY_PREFIX`` whose bucket this is. The bucket of a long prefix is named by a hash,
        so the prefix is also looked for at the start of the key."""
        in_key = [key[: version.start()] for version in cls._VERSION.finditer(key)]
        prefixes = [bucket.partition(b":")[2], *in_key]
        return next((it for it in prefixes if cls(it).bucket == bucket), None)

    @classmethod
    def resembles(cls, key: bytes, data: bytes) -> bool:
        return cls.prefix_in_redis(key, data) is not None

    def to_ring(self, key: bytes, data: bytes) -> tuple[bytes, Any] | None:
        has_prefix = key.startswith(self.prefix) and self._VERSION.match(key, len(self.prefix))
        if not (has_prefix or (self.is_bucket_given and self._is_unclaimed(key, data))):
            return None
        # django-redis may compress a value, and its ``HerdClient`` wraps it in a tuple. Undo both.
        if (plain := without_herd(decompressed(data))) is None:
            raise LeftOut(UNKNOWN_VALUE)
        name = key if len(key) <= limits.KEY_BYTES_MAX else _hex_hash(key)
        return name, _cached(plain, mark=b"")

    def to_redis(self, key: bytes, value: Any) -> tuple[bytes, bytes]:
        if not self.is_bucket_given and re.fullmatch(rb"[0-9a-f]{64}", key):
            raise LeftOut(HASHED_KEY)
        return key, _string(value)

    def needs_json(self, value: Any) -> bool:
        return type(value) is bytes and not _PICKLE.fullmatch(value)

    def unpacks(self, data: bytes) -> bool:
        return is_compressed(data)

    def may_evict(self, key: bytes, value: Any) -> bool:
        if type(value) is not bytes:
            return False
        # A session of the engine ``cached_db`` may be evicted, because the database has it too.
        if b"django.contrib.sessions.cached_db" in key:
            return True
        is_session = b"django.contrib.sessions.cache" in key or b"_auth_user_id" in value
        return not (is_session or _may_be_session_or_lock(key.removeprefix(self.prefix), value))


class Cachelib(Layout):
    """cachelib's ``RedisCache``. The prefix begins each key in Redis, and names the bucket.
    cachelib writes ``!`` before each pickle."""

    HAS_LARGE_ENTRIES = EVICTS = True

    def default_bucket(self) -> bytes:
        name = b"cachelib:" + self.prefix if self.prefix else b"cachelib"
        return _fitted(name, limits.BUCKET_NAME_BYTES_MAX)

    @classmethod
    def resembles(cls, key: bytes, data: bytes) -> bool:
        return _is_pickle(data, b"!")

    def to_ring(self, key: bytes, data: bytes) -> tuple[bytes, Any] | None:
        if not self._has_prefix(key, data):
            return None
        return _fitted(key.removeprefix(self.prefix), limits.KEY_BYTES_MAX), _cached(data, b"!")

    def to_redis(self, key: bytes, value: Any) -> tuple[bytes, bytes]:
        return self.prefix + _unhashed(key), _string(value)

    def needs_json(self, value: Any) -> bool:
        return type(value) is bytes and not _is_pickle(value, b"!")

    def may_evict(self, key: bytes, value: Any) -> bool:
        # Sessions are never evicted. By default, Flask-Session's keys begin with ``session:``, and
        # its values have the field ``_permanent``.
        is_named = key.startswith(self.prefix + b"session:")
        is_session = is_named or b"session" in (self.prefix + self.bucket).lower()
        if type(value) is not bytes or is_session or b"_permanent" in value:
            return False
        return not _may_be_session_or_lock(key.removeprefix(self.prefix), value)


class FlaskCaching(Cachelib):
    """Flask-Caching, which is cachelib with a prefix."""

    DEFAULT_PREFIX = b"flask_cache_"

    @classmethod
    def resembles(cls, key: bytes, data: bytes) -> bool:
        return key.startswith(cls.DEFAULT_PREFIX)


class FlaskSession(Layout):
    """Flask-Session, which uses its Redis store in Redis, and its cachelib store in a ring.

    The Redis store encodes a session as MessagePack or JSON. The cachelib store leaves that to the
    cache, which pickles. An imported session is stored as a dict, which the cache reads under any
    serializer. A pickled session goes back as it is, because the Redis store also reads pickles.
    """

    DEFAULT_PREFIX = b"session:"
    HAS_LARGE_ENTRIES = True

    def default_bucket(self) -> bytes:
        return b"cachelib:sessions"

    @classmethod
    def resembles(cls, key: bytes, data: bytes) -> bool:
        has_mark = b"_permanent" in data or re.fullmatch(rb"session:[\w-]{36,}", key)
        return bool(has_mark) and not Cachelib.resembles(key, data)

    def to_ring(self, key: bytes, data: bytes) -> tuple[bytes, Any] | None:
        if not self._has_prefix(key, data):
            return None
        name = _fitted(key, limits.KEY_BYTES_MAX)
        if _PICKLE.fullmatch(data):
            return name, b"!" + data
        msgspec = _msgspec()
        for codec in (msgspec.msgpack, msgspec.json):
            with suppress(msgspec.DecodeError, ValueError, TypeError, RecursionError):
                return name, codec.decode(data, type=dict)
        raise LeftOut(UNKNOWN_VALUE)

    def to_redis(self, key: bytes, value: Any) -> tuple[bytes, bytes]:
        if not _unhashed(key).startswith(self.prefix):
            raise LeftOut(OTHER_PREFIX)
        if type(value) is dict:
            return key, _msgspec().msgpack.encode(value)
        return key, _string(value).removeprefix(b"!")


class Limits(Layout):
    """The fixed windows of limits, which are counters. Moving and sliding windows, which Redis
    keeps in a list or in two keys, are not copied."""

    DEFAULT_PREFIX = b"LIMITS"
    _KEY_BYTES_MAX: Final = 1000

    def default_bucket(self) -> bytes:
        return self.prefix

    @classmethod
    def resembles(cls, key: bytes, data: bytes) -> bool:
        return key.startswith(b"LIMITS:") or bool(re.search(rb":\{?LIMITER/", key))

    def to_ring(self, key: bytes, data: bytes) -> tuple[bytes, Any] | None:
        if (name := key.removeprefix(self.prefix + b":")) == key:
            return None
        if name.startswith(b"{") and name.endswith((b"}", b"}/-1")):  # a sliding window's two keys
            raise LeftOut(WINDOW)
        if not _INTEGER.fullmatch(data):
            raise LeftOut(UNKNOWN_VALUE)
        fits = len(name) <= self._KEY_BYTES_MAX
        return b"fixed:" + name if fits else b"fixed#" + _hex_hash(name), int(data)

    def to_redis(self, key: bytes, value: Any) -> tuple[bytes, bytes]:
        if not key.startswith(b"fixed:"):
            raise LeftOut(HASHED_KEY if key.startswith(b"fixed#") else WINDOW)
        return self.prefix + key.removeprefix(b"fixed"), _string(value)


class Celery(Layout):
    """The results of tasks and saved groups: the same keys and bytes on both sides, with any
    ``global_keyprefix``. The keys of a running chord differ between the two backends, and are not
    copied."""

    HAS_LARGE_ENTRIES = IS_LASTING = True
    _RESULT: Final = re.compile(rb"celery-task(set)?-meta-")
    _CHORD: Final = re.compile(rb"chord-unlock-|celery-taskset-meta-.*\.[cdjst]$")

    def default_bucket(self) -> bytes:
        return b"celery"

    @classmethod
    def resembles(cls, key: bytes, data: bytes) -> bool:
        return bool(cls._RESULT.search(key))

    def to_ring(self, key: bytes, data: bytes) -> tuple[bytes, Any] | None:
        if not (key.startswith(self.prefix) and self.resembles(key, data)):
            return None
        # django-celery-results can keep results in Django's cache, under the same names.
        if not self.prefix and Django.resembles(key, data):
            return None
        return self.to_redis(key, data)

    def to_redis(self, key: bytes, value: Any) -> tuple[bytes, bytes]:
        if not key.startswith(self.prefix):
            raise LeftOut(OTHER_PREFIX)
        if self._CHORD.search(key):
            raise LeftOut(CHORD)
        return key, _string(value)


class KeyValue(Layout):
    """py-key-value: a JSON document, under ``COLLECTION::KEY`` in Redis. The document contains the
    collection and the key, so an entry can be copied back to Redis even if the ring has hashed
    these names."""

    _COLLECTION_BYTES_MAX: Final = 200
    _KEY_BYTES_MAX: Final = 800

    def default_bucket(self) -> bytes:
        return b"key-value"

    @classmethod
    def resembles(cls, key: bytes, data: bytes) -> bool:
        return b"::" in key and cls._redis_key(_json(data)) == key

    def may_own(self, key: bytes) -> bool:
        return key.startswith(self.prefix) and b"::" in key

    @staticmethod
    def _redis_key(document: Any) -> bytes | None:
        match document:
            case {"collection": str(collection), "key": str(key), "value": _}:
                return f"{collection}::{key}".encode(errors="surrogatepass")
        return None

    def to_ring(self, key: bytes, data: bytes) -> tuple[bytes, Any] | None:
        if not (key.startswith(self.prefix) and self.resembles(key, data)):
            return None
        collection = _json(data)["collection"].encode(errors="surrogatepass")
        name = key.removeprefix(collection + b"::")
        quoted = quote(collection, safe="").encode()
        if len(quoted) > self._COLLECTION_BYTES_MAX:
            quoted = b"#" + _hex_hash(collection)
        suffix = b":" + name if len(name) <= self._KEY_BYTES_MAX else b"#" + _hex_hash(name)
        # In the ring the key is ``COLLECTION/:KEY``, or ``COLLECTION/#HASH`` if ``KEY`` is long.
        return quoted + b"/" + suffix, data.decode()

    def to_redis(self, key: bytes, value: Any) -> tuple[bytes, bytes]:
        data = _string(value)
        if (redis_key := self._redis_key(_json(data))) is None:
            raise LeftOut(UNKNOWN_VALUE)
        if not redis_key.startswith(self.prefix):
            raise LeftOut(OTHER_PREFIX)
        return redis_key, data


LAYOUTS: Final[dict[str, type[Layout]]] = {
    "django": Django,
    "flask-caching": FlaskCaching,
    "celery": Celery,
    "limits": Limits,
    "key-value": KeyValue,
    "cachelib": Cachelib,
    "flask-session": FlaskSession,
}
"""The layouts, by the adapter's name. ``adapter_of`` takes the first that matches, so the layouts
whose keys are most distinctive come first."""


def adapter_of(key: bytes, data: bytes) -> str | None:
    """The name of the adapter whose library seems to have written this string."""
    return next((name for name, kind in LAYOUTS.items() if kind.resembles(key, data)), None)


def _may_be_session_or_lock(key: bytes, data: bytes) -> bool:
    """Whether an entry has the shape of a lock, or of a session: a dict under a random id. The
    application may give sessions any prefix, or hash its keys, so their names prove nothing."""
    return len(data) < EVICTABLE_BYTES_MIN or bool(_DICT.match(data) and _RANDOM_ID.search(key))


def _cached(data: bytes, mark: bytes) -> int | bytes:
    """A cache's value: an integer, or what its serializer has made. ``mark`` precedes a pickle."""
    if _INTEGER.fullmatch(data):
        return int(data)
    if not _is_pickle(data, mark) and _json(data) is _NOT_JSON:
        raise LeftOut(UNKNOWN_VALUE)
    return data


def _string(value: Any) -> bytes:
    """A value as redis-py sends it."""
    if type(value) in (int, str):
        return str(value).encode()
    if type(value) is not bytes:
        raise LeftOut(UNKNOWN_VALUE)
    return value


def _is_pickle(data: bytes, mark: bytes) -> bool:
    return data.startswith(mark) and bool(_PICKLE.fullmatch(data, len(mark)))


def _json(data: bytes) -> Any:
    try:
        return json.loads(data.decode())
    except ValueError, RecursionError:
        return _NOT_JSON


def _hex_hash(name: bytes) -> bytes:
    return sha256(name).hexdigest().encode()


def _fitted(name: bytes, most: int) -> bytes:
    """A key or a bucket's name, as the cache for cachelib shortens it."""
    return name if 0 < len(name) <= most else b"\xff" + sha256(name).digest()


def _unhashed(key: bytes) -> bytes:
    if key.startswith(b"\xff"):
        raise LeftOut(HASHED_KEY)
    return key


def _msgspec() -> Any:
    try:
        import msgspec
    except ImportError:
        raise UsageError(
            "the sessions of Flask-Session need the package msgspec: pip install msgspec"
        ) from None
    return msgspec

"""The calls that get a span: those of handles, buckets, locks and adapters.

Classes are named and not imported, because an adapter needs its library. A method that only calls
one of these, as ``kv[key]`` calls ``get``, is left out.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from operator import attrgetter
from typing import Any, Final

from dynamokv.api.internals import Internals


@dataclass(frozen=True)
class TracedClass:
    """The traced methods of a class. Names are separated by spaces."""

    path: str
    """The module below ``dynamokv``, and the class."""
    reads: str = ""
    """The methods that local memory may answer."""
    others: str = ""
    listings: str = ""
    """The methods that return an iterator."""
    generators: str = ""
    """The methods that return a call for ``api/waiting.py`` to run."""
    store: Callable[[Any], Any] = lambda instance: instance
    """Finds the handle or bucket of an instance, if it has one, and opens nothing."""
    bucket: Callable[[Any], str] | None = None
    """Names the bucket, where that is not the one of ``store``."""

    @property
    def methods(self) -> list[str]:
        """All traced methods."""
        return f"{self.reads} {self.others} {self.listings} {self.generators}".split()

    def operation(self, method: str) -> str:
        """The name of a method in spans. Django's ``aget`` is ``get``."""
        is_twin = method.startswith("a") and method[1:] in self.methods
        return method[1:] if is_twin else _OPERATIONS.get(method, method)

    def bucket_of(self, instance: Any) -> str:
        """The name of the bucket that an instance uses, or ``""``."""
        if self.bucket is not None:
            return self.bucket(instance)
        store = self.store(instance)
        return "" if store is None else Internals(store).scope.bucket


_OPERATIONS: Final = {
    "__contains__": "contains",
    "__delitem__": "delete",
    "__exit__": "release",
    "__aexit__": "release",
    "call": "cached",
    "call_async": "cached",
    "_delete": "invalidate",
    "_delete_all": "invalidate_all",
}

CALLBACKS: Final = {"update": "fn", "get_or_set": "default", "cached": "compute"}
"""The operations that run a function of the application, and the parameter that takes it."""

MISSES: Final = {
    "delete": KeyError,
    **dict.fromkeys(("incr", "decr", "incr_version", "decr_version"), ValueError),
}
"""The operations that report a missing key with an exception. That is an answer, not a failure."""


def _cache_bucket(name: str) -> Callable[[Any], str]:
    """A prefix that a function computes is left out: it may name a user, as a key may."""

    def bucket(cache: Any) -> str:
        prefix = cache.key_prefix
        return f"{name}:{prefix}" if prefix and type(prefix) is str else name

    return bucket


def _with_async(methods: str) -> str:
    return " ".join(f"{method} a{method}" for method in methods.split())


_READS: Final = "get read batch_get"
_COMMON: Final = "put delete update touch batch_put batch_delete wait estimated_count"
_ORDINARY: Final = f"{_COMMON} extend publish batch_read"
_ATOMIC: Final = f"{_COMMON} add compare_and_set pop incr decr expire clear"
_SETS: Final = "add discard delete clear"
_COUNTERS: Final = "incr decr reset delete clear estimated_count"
_LISTINGS: Final = "keys items"
_OF_STORES: Final = f"{_LISTINGS} partition_keys"
_OF_BUCKET: Final = attrgetter("_bucket")


def _django_store(cache: Any) -> Any:
    return cache._opened[0] if cache._opened else cache._source.known_store()


def _of_django_redis(path: str, reads: str, others: str, listings: str = "") -> TracedClass:
    return TracedClass(
        f"contrib.django.redis_api.{path}",
        reads,
        others,
        listings,
        store=_django_store,
        bucket=_cache_bucket("django"),
    )


TRACED: Final = (
    TracedClass(
        "api.blocking.BlockingStore",
        f"{_READS} __contains__",
        f"{_ORDINARY} buckets __delitem__",
        _OF_STORES,
    ),
    TracedClass("api.blocking.Bucket", others="clear"),
    TracedClass("api.blocking.CopiedBucket", "get __contains__"),
    TracedClass("api.asynchronous.AsyncStore", _READS, f"{_ORDINARY} buckets", _OF_STORES),
    TracedClass("api.asynchronous.AsyncBucket", others="clear"),
    TracedClass("api.asynchronous.AsyncCopiedBucket", "get"),
    TracedClass("api.blocking.OrderedBucket", "", "clear estimated_count", _LISTINGS),
    TracedClass("api.asynchronous.AsyncOrderedBucket", "", "clear estimated_count", _LISTINGS),
    TracedClass("api.atomic.blocking.AtomicBucket", f"{_READS} __contains__", _ATOMIC, _LISTINGS),
    TracedClass("api.atomic.asynchronous.AsyncAtomicBucket", _READS, _ATOMIC, _LISTINGS),
    TracedClass("api.sets.blocking.SetBucket", "get read __contains__", _SETS, _LISTINGS),
    TracedClass("api.sets.asynchronous.AsyncSetBucket", "get read", _SETS, _LISTINGS),
    TracedClass(
        "api.counters.blocking.CounterBucket", "get batch_get __contains__", _COUNTERS, _LISTINGS
    ),
    TracedClass(
        "api.counters.asynchronous.AsyncCounterBucket", "get batch_get", _COUNTERS, _LISTINGS
    ),
    TracedClass("api.locks.blocking.Lock", "locked", "acquire release __exit__"),
    TracedClass("api.locks.asynchronous.AsyncLock", "locked", "acquire release __aexit__"),
    TracedClass("api.cached.lookup.Lookup", "call call_async"),
    TracedClass("api.cached.decorator.CacheDecorator", generators="_delete _delete_all"),
    TracedClass(
        "contrib.django.cache.DynamoCache",
        _with_async("get get_many get_or_set has_key") + " ttl",
        _with_async("add set touch delete incr decr set_many delete_many clear")
        + f" {_with_async('incr_version decr_version')} keys delete_pattern",
        "iter_keys",
        store=_django_store,
        bucket=_cache_bucket("django"),
    ),
    _of_django_redis(
        "cache.DjangoRedisCache",
        "get get_many has_key ttl pttl",
        "set add set_many delete delete_many clear incr decr incr_version touch persist expire "
        "pexpire expire_at pexpire_at keys delete_pattern",
        "iter_keys",
    ),
    _of_django_redis(
        "sets.SetMethods",
        "scard smembers sismember smismember srandmember sscan sscan_iter sdiff sinter sunion",
        "sadd srem spop smove sdiffstore sinterstore sunionstore",
    ),
    _of_django_redis("hashes.HashMethods", "hlen hkeys hexists hget hgetall", "hset hdel"),
    _of_django_redis(
        "sorted_sets.SortedSetMethods",
        "zcard zcount zscore zrank zrange zrevrange zrangebyscore zrevrangebyscore",
        "zadd zincrby zrem zremrangebyscore zpopmin zpopmax",
    ),
    TracedClass(
        "contrib.django.locks.CacheLock",
        "locked owned",
        "acquire release do_release extend reacquire",
        store=lambda _: None,
    ),
    TracedClass(
        "contrib.cachelib.DynamoKVCache",
        "get get_many has",
        "set add set_many delete delete_many unlink clear inc dec",
        store=attrgetter("store"),
        bucket=_cache_bucket("cachelib"),
    ),
    TracedClass(
        "contrib.flask_store.SessionStore", "read", "create save", store=attrgetter("_records")
    ),
    *(
        TracedClass(
            f"contrib.limits.{name}",
            "get get_expiry get_moving_window get_sliding_window check",
            "incr acquire_entry acquire_sliding_window_entry clear clear_sliding_window reset",
            store=_OF_BUCKET,
        )
        for name in ("DynamoKVStorage", "AsyncDynamoKVStorage")
    ),
    TracedClass(
        "contrib.celery.DynamoKVBackend",
        "get mget get_task_meta wait_for restore_group",
        "set delete expire store_result forget save_group delete_group "
        "apply_chord set_chord_size add_to_chord on_chord_part_return",
        "get_many",
        store=_OF_BUCKET,
    ),
    TracedClass(
        "contrib.key_value.DynamoKVStore",
        "get get_many ttl ttl_many",
        "put put_many delete delete_many keys destroy destroy_collection",
        store=_OF_BUCKET,
    ),
    TracedClass(
        "contrib.channels.DynamoChannelLayer",
        others="send group_send group_add group_discard flush",
        store=lambda _: None,
    ),
    TracedClass("contrib.broadcast.Publisher", others="publish", store=lambda _: None),
)

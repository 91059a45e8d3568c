"""The decorator that ``kv.cached(...)`` returns, and the functions that it makes.

A decorated function asks ``Keys`` for the atomic key of its arguments. A ``Lookup`` then finds the
result under that key, waits for another caller that is computing it, or computes and stores it.

Rules:
    - Decorating sends no request, so it works at import time.
    - A function needs a bucket or a ``name=``. Two applications in one ring may both have a
      ``main.get_user``, even with the same code and path, so only their author can tell them apart.
    - A decorated function is still a real function, because frameworks inspect and pickle their
      handlers. Only a method becomes a descriptor, which binds ``invalidate`` to the instance too.
"""

from __future__ import annotations

import inspect
import math
from collections.abc import Callable, Coroutine
from contextlib import suppress
from datetime import timedelta
from functools import partial, update_wrapper
from types import FunctionType, MethodType
from typing import Any, Concatenate, Final, Protocol, Self, overload

from dynamokv.api.atomic import batches
from dynamokv.api.atomic import calls as atomic_calls
from dynamokv.api.cached.breaker import Breaker
from dynamokv.api.cached.keys import DIGEST_BYTES, Keys, NoKey
from dynamokv.api.cached.lookup import Lookup
from dynamokv.api.large.calls import LargeEntries
from dynamokv.api.large.clearing import clear_cache
from dynamokv.api.large.heads import BYTES_MAX
from dynamokv.api.plumbing.calls import Call, milliseconds
from dynamokv.api.plumbing.handles import BaseStore
from dynamokv.api.plumbing.tracing import traced
from dynamokv.api.serializers.values import decode_value, encode_value
from dynamokv.errors import UsageError, ValueTooLarge, repr_of
from dynamokv.util.durations import Duration

BUCKET: Final = "dynamokv.cached"
"""The atomic bucket of all cached results."""


class CachedFunction[**P, R_co, D_co](Protocol):
    """A function that ``cached`` has decorated. The type parameters are its parameters, its
    result, and the result of ``invalidate``.

    Results are stored under a key that is made of the bucket's name, the function's name and the
    arguments. The rest of this text is about rare cases.

    The key also holds the cached properties of the arguments. The function, one of its decorators
    or the class of an argument may be defined inside another function (a factory). The key then
    also holds the values that were taken from the factory, which are read only once. If such a
    value cannot be part of a key, the call runs without the cache, and logs a warning. If such a
    value differs between processes, those processes share results only if you pass ``name=``.

    A decorator below ``cached`` that takes ``*args`` can tell ``price("tea")`` from
    ``price(item="tea")``. So these calls have separate results, and ``invalidate`` discards both.
    If that decorator changes the arguments, pass them to ``invalidate`` exactly as in the call.

    Sometimes ``invalidate`` cannot compute all keys of a call, and has to list the cache, which is
    slow. That happens if the key can hold cached properties or a factory's values, or if a
    decorator adds or hides arguments.

    While one caller runs the function and others wait for its result:

    - If the function raises or is cancelled, one waiting caller takes over. If that fails too, the
      rest stop waiting, so that they do not fail one after the other.
    - If the running caller's process dies, or blocks the event loop or the GIL, another caller
      takes over after ``lock_ttl``, by default 10 seconds.
    - If the function calls itself with the same key, the inner call skips the cache. If the inner
      call runs in a thread pool, start it with ``contextvars.copy_context().run``. Otherwise it
      waits forever for the outer call.
    - If the function calls another cached function, it waits at most six times ``lock_ttl`` for
      that result, in case the two wait for each other.

    A key does not hold the following, so a result that depends on one of them needs ``name=`` or
    ``key=``:

    - the attributes and decorators of classes and functions at the top of a module, and any default
      value of such a function that cannot be part of a key;
    - an object that cannot be part of a key, such as a connection, if a decorator holds it, or if a
      factory's class holds it without using it in any method;
    - arguments that are added by a decorator below ``cached``. ``key=`` and ``invalidate`` do not
      take these arguments either.
    """

    __name__: str
    __qualname__: str

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R_co:
        """Return the cached result for these arguments, or compute it."""

    def invalidate(self, *args: P.args, **kwargs: P.kwargs) -> D_co:
        """Discard the result for these arguments, also one that is being computed. Await this call
        if the function is a coroutine function. Raises the errors of an atomic ``delete``."""

    def invalidate_all(self) -> D_co:
        """Discard the results for all arguments and instances, also those that are being computed,
        and those of functions with the same name in other buckets. Await this call if the function
        is a coroutine function. It lists the keys of the cache; after an error, call it again."""

    def uncached(self, *args: P.args, **kwargs: P.kwargs) -> R_co:
        """Call the original function, without reading or writing the cache."""

    def __wrapped__(self, *args: P.args, **kwargs: P.kwargs) -> R_co: ...

    @overload
    def __get__(self, instance: None, owner: type, /) -> Self: ...

    @overload
    def __get__[S, **Q, R, D](
        self: CachedFunction[Concatenate[S, Q], R, D], instance: S, owner: type | None = None, /
    ) -> CachedFunction[Q, R, D]: ...

    @overload
    def __get__(self, instance: object, owner: type | None = None, /) -> Self: ...


@traced(generators="_delete _delete_all")
class CacheDecorator:
    """The decorator that ``kv.cached(...)`` returns. See that method for the arguments."""

    def __init__(
        self,
        store: BaseStore,
        ttl: Duration | None,
        key: Callable[..., object] | None,
        name: str | None,
        lock_ttl: Duration,
        max_wait: Duration | None,
        evict: bool,
    ) -> None:
        if callable(ttl):
            raise UsageError("cached needs parentheses: write @bucket.cached(ttl=60)")
        if key is not None and not callable(key):
            raise UsageError(f"key must be a function of the call's arguments, not {repr_of(key)}")
        if name is not None and not (isinstance(name, str) and name):
            raise UsageError(f"name must be text that is not empty, not {repr_of(name)}")
        self._store = store
        self._session = store._session
        scope = store._scope.atomic(BUCKET, ttl, None).evicting(evict)
        # If the store is a typed bucket, ``atomic`` has dropped its type, but the results keep it.
        self._scope = scope._replace(serializer=store._scope.serializer)
        self._key = key
        self._name = name
        self._claim_ttl_ms = milliseconds("lock_ttl", lock_ttl)
        self._wait_seconds_max = _wait_seconds(max_wait)

    @overload
    def __call__[**P, R](  # type: ignore[overload-overlap]
        self, function: Callable[P, Coroutine[Any, Any, R]], /
    ) -> CachedFunction[P, Coroutine[Any, Any, R], Coroutine[Any, Any, None]]: ...

    @overload
    def __call__[**P, R](self, function: Callable[P, R], /) -> CachedFunction[P, R, None]: ...

    def __call__(self, function: Any, /) -> Any:
        """Return the cached version of a function. Raises ``UsageError`` if it cannot be cached."""
        if isinstance(function, staticmethod):
            return staticmethod(self._cached(function.__func__))
        if isinstance(function, classmethod):
            return _ClassMethod(self._cached(function.__func__))
        cached = self._cached(function)
        return _Method(cached) if _is_in_class(function) else cached

    def _cached(self, function: Callable[..., Any]) -> Any:
        if not callable(function):
            raise UsageError(f"cached() decorates a function, not a {type(function).__name__}")
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise UsageError("a generator cannot be cached: return a list instead of yielding")
        keys = Keys(function, self._store._scope.prefix, self._key, self._name)
        if self._name is None and not self._store._scope.bucket:
            raise UsageError(
                f"caching {keys.name} needs a bucket, because another application in the ring may "
                "have a function of that name, and the two would get each other's results. Use a "
                "bucket of this application's own, as in @kv.bucket('shop').cached(...), or pass "
                "a name= that is unique in the ring"
            )
        is_async = any(map(inspect.iscoroutinefunction, (function, type(function).__call__)))
        return (self._for_tasks if is_async else self._for_threads)(function, keys)

    def _for_threads(self, function: Callable[..., Any], keys: Keys) -> Any:
        """The cached version of a plain function. A call for which no key can be made (``NoKey``)
        runs without the cache."""

        def call(*args: Any, **kwargs: Any) -> Any:
            with suppress(NoKey):
                key, compute = _prepared(function, keys, args, kwargs)
                return self._lookup(self._view("blocking"), key).call(compute)
            return self._read_back(function(*args, **kwargs))

        def invalidate(*args: Any, **kwargs: Any) -> None:
            store = self._view("blocking")
            store._run(self._delete(store, *keys.related(args, kwargs)))

        def invalidate_all() -> None:
            self._view("blocking")._run(self._delete_all(keys.prefix))

        return _wrapped_like(call, function, invalidate=invalidate, invalidate_all=invalidate_all)

    def _for_tasks(self, function: Callable[..., Any], keys: Keys) -> Any:
        store = self._view("asyncio")

        async def call(*args: Any, **kwargs: Any) -> Any:
            with suppress(NoKey):
                key, compute = _prepared(function, keys, args, kwargs)
                return await self._lookup(store, key).call_async(compute)
            return self._read_back(await function(*args, **kwargs))

        async def invalidate(*args: Any, **kwargs: Any) -> None:
            await store._run(self._delete(store, *keys.related(args, kwargs)))

        async def invalidate_all() -> None:
            await store._run(self._delete_all(keys.prefix))

        return _wrapped_like(call, function, invalidate=invalidate, invalidate_all=invalidate_all)

    def _read_back(self, result: object) -> Any:
        """Encode and decode a result, so that the caller gets the same as from a cache hit."""
        serializer = self._scope.serializer
        is_upgrading = self._scope.catalogs.is_upgrading
        try:
            data = encode_value(result, serializer, BYTES_MAX, is_upgrading=is_upgrading)
            return decode_value(data, serializer)
        except ValueTooLarge:
            return result  # it is never cached

    def _delete(self, store: BaseStore, stem: str, longer: list[str] | None) -> Call[None]:
        """Delete the results of one call in all its variants: the key ``stem``, and the ``longer``
        keys that begin with it. If ``longer`` is None, those keys are found by a listing."""
        yield from atomic_calls.delete(self._scope, stem)
        if longer is None:
            yield from self._delete_all(stem)
        elif longer:
            (yield from batches.batch_delete(self._scope, longer, None)).raise_for_errors()
        # A large result is stored in parts. Delete the parts too, if this member or client has seen
        # a large result under one of these keys.
        yield from LargeEntries(store._session, self._scope).sweep_seen([stem, *(longer or ())])

    def _delete_all(self, start: str) -> Call[None]:
        """Delete the keys in which one or two digests follow ``start``. A key is a function's
        prefix, a digest of the arguments, and sometimes a second digest for a variant of the call,
        such as ``f(x=1)`` for ``f(1)``."""
        # The name of another function may begin with this prefix.
        # So a key is deleted only if the text after the prefix is as long as one or two digests in
        # hexadecimal.
        lengths = 2 * DIGEST_BYTES, 4 * DIGEST_BYTES
        prefix = start.encode(errors="surrogatepass")
        return clear_cache(self._session, self._scope, prefix, lengths)

    def _view(self, api: str) -> BaseStore:
        """The store with the API "blocking" or "asyncio". A blocking store has the attribute
        ``asyncio``, and an asyncio store has ``blocking``. If the attribute is missing, the store
        itself has the wanted API."""
        return getattr(self._store, api, self._store)

    def _lookup(self, store: BaseStore, key: str) -> Lookup:
        breaker = Breaker.of(self._session)
        return Lookup(store, breaker, self._scope, key, self._claim_ttl_ms, self._wait_seconds_max)


def _prepared(
    function: Callable[..., Any], keys: Keys, args: tuple[Any, ...], kwargs: dict[str, Any]
) -> tuple[str, Callable[[], Any]]:
    """The key of a call, and a function that computes its result. That function raises ``NoKey`` if
    the arguments have changed meanwhile, because the result would belong to another key."""
    key = keys.of(args, kwargs)

    def compute() -> Any:
        if keys.of(args, kwargs) != key:  # Another task or thread has changed an argument.
            raise NoKey
        return function(*args, **kwargs)

    return key, compute


def _wait_seconds(max_wait: Duration | None) -> float:
    if max_wait is None:
        return math.inf
    if max_wait in (0, timedelta(0)) and max_wait is not False:
        return 0.0
    return milliseconds("max_wait", max_wait) / 1000


def _wrapped_like(call: Any, function: Callable[..., Any], **methods: object) -> Any:
    """``call``, with the name and attributes of the function, and with these methods."""
    update_wrapper(call, function)
    vars(call).update(methods, uncached=function)
    return call


def _is_in_class(function: object) -> bool:
    around = getattr(function, "__qualname__", "").rpartition(".")[0]
    return bool(around) and not around.endswith("<locals>") and not inspect.ismethod(function)


class _Method:
    """A cached function in a class. Other decorators can use it as they would the function."""

    def __init__(self, cached: Any) -> None:
        self._cached = cached
        update_wrapper(self, cached.uncached, updated=())

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """Pretend to be a function. In a pydantic model, an attribute that is not a function would
        be mistaken for a field."""
        return FunctionType

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        return self._cached(*args, **kwargs)

    def __getattr__(self, name: str) -> Any:
        return getattr(object.__getattribute__(self, "_cached"), name)

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        return self._cached if instance is None else self._bound(instance)

    def _bound(self, first: object) -> Any:
        cached = self._cached
        uncached = MethodType(cached.uncached, first)
        return _wrapped_like(
            partial(cached, first),
            uncached,
            invalidate=partial(cached.invalidate, first),
            invalidate_all=cached.invalidate_all,
        )


class _ClassMethod(_Method):
    def __get__(self, instance: object, owner: type | None = None) -> Any:
        return self._bound(owner or type(instance))

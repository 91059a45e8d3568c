"""The decorator that ``kv.cached(...)`` returns, and the functions that it makes.

Rules:
    - Decorating sends no request, so it works at import time.
    - A function stays a real function, because frameworks inspect and pickle their handlers. Only a
      method becomes a descriptor, which binds ``invalidate`` to the instance too.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Coroutine
from functools import partial, update_wrapper
from types import FunctionType, MethodType
from typing import Any, Concatenate, Final, ParamSpec, Protocol, Self, TypeVar, overload

from dynamokv.api.atomic import calls as atomic_calls
from dynamokv.api.cached.breaker import Breaker
from dynamokv.api.cached.keys import Keys
from dynamokv.api.cached.lookup import Lookup
from dynamokv.api.calls import milliseconds
from dynamokv.api.feeds.watch import Store
from dynamokv.durations import Duration
from dynamokv.errors import UsageError

BUCKET: Final = "dynamokv.cached"
"""The atomic bucket of all cached results."""

P = ParamSpec("P")
Q = ParamSpec("Q")
R = TypeVar("R")
D = TypeVar("D")
S = TypeVar("S")
R_co = TypeVar("R_co", covariant=True)
D_co = TypeVar("D_co", covariant=True)


class CachedFunction(Protocol[P, R_co, D_co]):
    """A function that ``kv.cached`` has decorated. The type parameters are its parameters, its
    result, and the result of ``invalidate``."""

    __name__: str
    __qualname__: str

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R_co:
        """Return the cached result for these arguments, or compute it."""
        ...

    def invalidate(self, *args: P.args, **kwargs: P.kwargs) -> D_co:
        """Discard the result for these arguments, also one that is being computed. Await this call
        if the function is a coroutine function. Raises the errors of an atomic ``delete``."""
        ...

    def uncached(self, *args: P.args, **kwargs: P.kwargs) -> R_co:
        """Call the original function, without reading or writing the cache."""
        ...

    def __wrapped__(self, *args: P.args, **kwargs: P.kwargs) -> R_co: ...

    @overload
    def __get__(self, instance: None, owner: type, /) -> Self: ...

    @overload
    def __get__(
        self: CachedFunction[Concatenate[S, Q], R, D], instance: S, owner: type | None = None, /
    ) -> CachedFunction[Q, R, D]: ...

    @overload
    def __get__(self, instance: object, owner: type | None = None, /) -> Self: ...


class CacheDecorator:
    """The result of ``kv.cached(...)``, which describes the arguments."""

    def __init__(
        self,
        store: Store,
        ttl: Duration | None,
        key: Callable[..., object] | None,
        name: str | None,
        lock_ttl: Duration,
    ) -> None:
        if callable(ttl):
            raise UsageError("cached needs parentheses: write @kv.cached(ttl=60)")
        if key is not None and not callable(key):
            raise UsageError(f"key must be a function of the call's arguments, not {key!r}")
        if name is not None and not (isinstance(name, str) and name):
            raise UsageError(f"name must be text that is not empty, not {name!r}")
        self._store = store
        self._scope = store._scope.atomic(BUCKET, ttl, None)._replace(
            serializer=store._scope.serializer  # with the bucket's type
        )
        self._key = key
        self._name = name
        self._claim_ttl_ms = milliseconds("lock_ttl", lock_ttl)

    @overload
    def __call__(  # type: ignore[overload-overlap]
        self, function: Callable[P, Coroutine[Any, Any, R]], /
    ) -> CachedFunction[P, Coroutine[Any, Any, R], Coroutine[Any, Any, None]]: ...

    @overload
    def __call__(self, function: Callable[P, R], /) -> CachedFunction[P, R, None]: ...

    def __call__(self, function: Any, /) -> Any:
        """Return the cached version of a function. Raises ``UsageError`` if it cannot have one."""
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
        is_async = any(map(inspect.iscoroutinefunction, (function, type(function).__call__)))
        call, invalidate = (self._for_tasks if is_async else self._for_threads)(function, keys)
        update_wrapper(call, function)
        vars(call).update(invalidate=invalidate, uncached=function)
        return call

    def _for_threads(self, function: Callable[..., Any], keys: Keys) -> tuple[Any, Any]:
        def call(*args: Any, **kwargs: Any) -> Any:
            lookup = self._lookup(self._view("blocking"), keys.of(args, kwargs))
            return lookup.call(partial(function, *args, **kwargs))

        def invalidate(*args: Any, **kwargs: Any) -> None:
            self._view("blocking")._run(atomic_calls.delete(self._scope, keys.of(args, kwargs)))

        return call, invalidate

    def _for_tasks(self, function: Callable[..., Any], keys: Keys) -> tuple[Any, Any]:
        store = self._view("asyncio")

        async def call(*args: Any, **kwargs: Any) -> Any:
            lookup = self._lookup(store, keys.of(args, kwargs))
            return await lookup.call_async(partial(function, *args, **kwargs))

        async def invalidate(*args: Any, **kwargs: Any) -> None:
            await store._run(atomic_calls.delete(self._scope, keys.of(args, kwargs)))

        return call, invalidate

    def _view(self, api: str) -> Store:
        """The store in this API. It has a view only for the one that is not its own."""
        return getattr(self._store, api, self._store)

    def _lookup(self, store: Store, key: str) -> Lookup:
        breaker = Breaker.of(self._store._session)
        return Lookup(store, breaker, self._scope, key, self._claim_ttl_ms)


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
        """Pass for a function. pydantic takes any other attribute of a model for a field."""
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
        bound = update_wrapper(partial(cached, first), uncached)
        vars(bound).update(invalidate=partial(cached.invalidate, first), uncached=uncached)
        return bound


class _ClassMethod(_Method):
    def __get__(self, instance: object, owner: type | None = None) -> Any:
        return self._bound(owner or type(instance))

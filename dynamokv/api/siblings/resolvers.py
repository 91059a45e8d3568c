"""Conflict resolvers: they merge siblings, the values of concurrent writes, into one value.

A resolver gets the live values, newest first by hybrid time, and returns one value. It only affects
what a read returns. The siblings stay stored until a put with a context that has seen them. The
result should not depend on the order or repetition of the values, so that two readers agree without
communication.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable
from functools import lru_cache, partial
from typing import Any, Final, Literal, TypeAlias

from dynamokv.api.serializers.key_names import whole_key
from dynamokv.api.serializers.values import CBOR, TypedSerializer
from dynamokv.errors import UsageError, key_phrase, repr_of
from dynamokv.ports import Serializer
from dynamokv.records.context import context_in
from dynamokv.util.interrupts import ignoring, raise_interrupt
from dynamokv.util.logs import get_logger

log = get_logger("dynamokv.resolvers")

Resolver: TypeAlias = Callable[[list[Any]], Any]
ResolverName: TypeAlias = Literal["latest", "keep_all", "union", "merge"]

WARNED_CONFLICTS_MAX: Final = 1024
"""Conflicts that are remembered as logged. An older one is logged again when it is read."""

_CURE: Final = "pass an ordinary function that takes the list of values and returns one value"


def latest(values: list[Any]) -> Any:
    """Last write wins: the newest value. If the newest version was deleted or has expired, there
    is no value, even if there are older siblings (``plumbing/calls.py`` recognises this
    function by identity)."""
    return values[0]


def keep_all(values: list[Any]) -> Any:
    """No resolution: ``get`` raises ``SiblingsError`` with all values (``plumbing/calls.py``
    recognises this function by identity)."""
    return values


def union(values: list[Any]) -> Any:
    """The union of sets, lists and tuples without repetition, and of dicts key by key. For other
    values, the newest. A removed item returns if a sibling still has it: see ``kv.sets``."""
    return _merged(values, greatest=False)


def merge(values: list[Any]) -> Any:
    """As ``union``, but the greatest of numbers: for high-water marks. It cannot count, because
    two concurrent increments of 5 merge to 6: use ``incr`` of an atomic key."""
    return _merged(values, greatest=True)


RESOLVERS: dict[str, Resolver] = {
    "latest": latest,
    "keep_all": keep_all,
    "union": union,
    "merge": merge,
}


def resolver_of(given: str | Resolver | None) -> Resolver:
    """A resolver by name, or your own function; ``None`` means ``latest``."""
    if given is None:
        return latest
    if isinstance(given, str) and given in RESOLVERS:
        return RESOLVERS[given]
    if callable(given):
        _check_function(given)
        return given
    raise UsageError(
        f"resolver must be one of {', '.join(RESOLVERS)} or a function, not {repr_of(given)}"
    )


def resolve(
    resolver: Resolver, values: list[Any], serializer: Serializer, name: bytes, context: bytes
) -> Any:
    """The one value for the siblings of the key with this storage name and context."""
    if type(serializer) is TypedSerializer and resolver in (union, merge):
        from dynamokv.api.typed.merging import merged  # it imports pydantic

        kind = serializer.value_type
        prefer_json = serializer.inner is not CBOR
        value, problem = merged(kind, values, greatest=resolver is merge, prefer_json=prefer_json)
        if problem is not None:
            versions = frozenset(context_in(context).items())
            _warn_once(name, versions, resolver, f"{kind.name} ({problem})")
        return value
    value = resolver([*values])  # a copy, which the function may sort or empty
    if inspect.iscoroutine(value):
        value.close()
        raise UsageError(f"the resolver returned a coroutine, which is never awaited: {_CURE}")
    return value


@lru_cache(WARNED_CONFLICTS_MAX)
def _warn_once(name: bytes, versions: object, resolver: Resolver, problem: str) -> None:
    """The cache keeps further reads of the same siblings from repeating the warning."""
    log.warning(
        "the %s of the siblings of %s does not fit %s. Reads take the offending parts from the "
        "newest sibling, and the next write drops the rest, which read().values still has: give "
        "the bucket a resolver function of your own",
        resolver.__name__,
        key_phrase(*whole_key(name)),
        problem,
    )


def _merged(values: list[Any], *, greatest: bool) -> Any:
    from dynamokv.api.siblings.merging import ValueMerger  # few programs need its decimal

    return ValueMerger(greatest=greatest).merged(values)


def _check_function(given: Resolver) -> None:
    """Refuse a function that would fail only at the first conflict, perhaps months later."""
    inner = given
    while isinstance(inner, partial):
        inner = inner.func
    functions = inner, type(inner).__call__
    for function in functions:
        if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function):
            raise UsageError(f"the resolver {given!r} is async, but is never awaited: {_CURE}")
        if inspect.isgeneratorfunction(function):
            raise UsageError(f"the resolver {given!r} is a generator function: {_CURE}")
    try:
        # A decorator may supply arguments, so the wrapper's own signature counts.
        signature = inspect.signature(given, follow_wrapped=False)
    except (TypeError, ValueError) as error:
        # An error that a signal handler has raised must not be taken for a missing signature.
        raise_interrupt(error)
        # Some built-ins, such as max, have no signature. Nor has a partial with surplus arguments.
        if not any(hasattr(it, "__code__") for it in functions):
            return
    else:
        with ignoring(TypeError):
            signature.bind([])
            return
    raise UsageError(f"the resolver {given!r} cannot be called with one argument: {_CURE}")

"""Conflict resolvers: they merge siblings, the values of concurrent writes, into one value.

A resolver gets the live values, newest first by the hybrid logical clock, and returns one value. It
only affects what a read returns. The siblings stay stored until a write that has seen them replaces
them. The result should not depend on the order or repetition of the values, so that two readers
agree without communication.
"""

from __future__ import annotations

import inspect
from annotationlib import Format
from collections.abc import Callable
from functools import partial
from typing import Any, Final, Literal

from dynamokv.api.serializers.values import CBOR, TypedSerializer
from dynamokv.errors import UsageError, repr_of
from dynamokv.ports import Serializer
from dynamokv.util.interrupts import ignoring, raise_interrupt

type Resolver = Callable[[list[Any]], Any]
ResolverName = Literal["latest", "keep_all", "union", "merge"]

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
    """Combine the siblings. Sets, lists and tuples are joined, without repeating the items that
    they share, and dicts are merged key by key. For other values, the newest wins. A removed item
    comes back if a sibling still has it; ``kv.sets`` avoids that.
    """
    return _merged(values, greatest=False)


def merge(values: list[Any]) -> Any:
    """Like ``union``, but among numbers the greatest wins, which suits high-water marks. It cannot
    count, because two writers that each raise 5 to 6 give 6, and not 7: use ``incr`` of an atomic
    key.
    """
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


def resolve(resolver: Resolver, values: list[Any], serializer: Serializer) -> Any:
    """The one value for the siblings of a key."""
    if type(serializer) is TypedSerializer and resolver in (union, merge):
        from dynamokv.api.typed.merging import merged  # it imports pydantic

        kind = serializer.value_type
        prefer_json = serializer.inner is not CBOR
        return merged(kind, values, greatest=resolver is merge, prefer_json=prefer_json)
    value = resolver([*values])  # a copy, which the function may sort or empty
    if inspect.iscoroutine(value):
        value.close()
        raise UsageError(f"the resolver returned a coroutine, which is never awaited: {_CURE}")
    return value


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
        # A decorator may supply arguments, so the wrapper's own signature counts. Annotations are
        # not evaluated, because they may use names that are imported only for type checkers.
        signature = inspect.signature(given, follow_wrapped=False, annotation_format=Format.STRING)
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

"""Conflict resolvers: they merge siblings, the values of concurrent writes, into one value.

A resolver gets the live values, newest first by hybrid time, and returns one value. It only affects
what a read returns. The siblings stay stored until a put with a context that has seen them. The
result should not depend on the order or repetition of the values, so that two readers agree without
communication.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Literal, TypeAlias

from dynamokv.api.values import TypedSerializer
from dynamokv.errors import UsageError
from dynamokv.ports import Serializer

Resolver: TypeAlias = Callable[[list[Any]], Any]
ResolverName: TypeAlias = Literal["latest", "keep_all", "union", "merge"]


def latest(values: list[Any]) -> Any:
    """Last write wins: the newest value. If the newest version was deleted or has expired, there
    is no value, even if there are older siblings (``calls.py`` recognises this function by
    identity)."""
    return values[0]


def keep_all(values: list[Any]) -> Any:
    """No resolution: ``get`` raises ``SiblingsError`` with all values (``calls.py`` recognises this
    function by identity)."""
    return values


def union(values: list[Any]) -> Any:
    """The union of sets, lists and tuples without repetition, and of dicts key by key. For other
    values, the newest. A removed item returns if a sibling still has it: see ``kv.sets``."""
    return _combine(values, _newest)


def merge(values: list[Any]) -> Any:
    """As ``union``, but the greatest of numbers: for counters that only grow, and for high-water
    marks."""
    return _combine(values, _greatest)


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
        return given
    raise UsageError(f"resolver must be one of {', '.join(RESOLVERS)} or a function, not {given!r}")


def resolve(resolver: Resolver, values: list[Any], serializer: Serializer) -> Any:
    """The one value for several siblings of a bucket with this serializer."""
    if type(serializer) is TypedSerializer and resolver in (union, merge):
        plain = resolver([serializer.value_type.to_plain(value) for value in values])
        return serializer.value_type.from_plain(plain)
    return resolver(values)


def _newest(values: list[Any]) -> Any:
    return values[0]


def _greatest(values: list[Any]) -> Any:
    numbers = [v for v in values if isinstance(v, (int, float)) and not isinstance(v, bool)]
    return max(numbers) if len(numbers) == len(values) else values[0]


def _combine(values: list[Any], otherwise: Resolver) -> Any:
    if len(values) == 1:
        return values[0]
    if all(isinstance(value, (set, frozenset)) for value in values):
        return set().union(*values)
    if all(isinstance(value, (list, tuple)) for value in values):
        joined = _distinct(values)
        return tuple(joined) if isinstance(values[0], tuple) else joined
    if all(isinstance(value, dict) for value in values):
        keys = dict.fromkeys(key for value in values for key in value)
        return {k: _combine([v[k] for v in values if k in v], otherwise) for k in keys}
    return otherwise(values)


def _distinct(lists: Sequence[Sequence[Any]]) -> list[Any]:
    """Items of all lists in order of first appearance, oldest list first. They need not be
    hashable."""
    found: list[Any] = []
    is_plain = all(type(item) in (str, bytes, int) for items in lists for item in items)
    for items in reversed(lists):
        known = set(found) if is_plain else found
        found += [item for item in items if item not in known]
    return found

"""Guards for arguments that Python would accept with another meaning than their caller's."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Set
from copy import deepcopy
from typing import Any

from dynamokv.api.value_size import check_repeats
from dynamokv.errors import UsageError
from dynamokv.util.interrupts import ignoring, raise_interrupt


def changeable(default: Any) -> Any:
    """A copy of a default, for a function that may change it. A marker such as ``object()`` has no
    state, and is recognised by its identity, so it stays the same object."""
    kind: Any = type(default)
    if default is not None:
        with ignoring(Exception):  # an object of the application that cannot be copied
            if kind.__eq__ is not object.__eq__ or default.__getstate__() is not None:
                check_repeats(default)  # ``deepcopy`` enters a shared tuple for each reference
                return deepcopy(default)
    return default


def unshared(default: Any) -> Any:
    """A default for one of several results. Each gets its own list, dict or other unhashable
    object, or a change of one result would show in all."""
    return default if type(default).__hash__ is not None else changeable(default)


def pairs_of(items: Any) -> dict[Any, Any]:
    """The items of a ``batch_put`` as a dict. Raises ``UsageError`` if they are no pairs."""
    try:
        return dict(items if hasattr(items, "keys") else _checked_pairs(items))
    except (TypeError, ValueError) as error:
        raise_interrupt(error)
        raise UsageError(
            f"batch_put takes a mapping, or pairs of a key and a value: {error}"
        ) from error


def _checked_pairs(items: Iterable[Any]) -> Iterable[Any]:
    """``dict`` takes anything of length two for a pair, also the field names of a record."""
    for item in items:
        if type(item) is not tuple and isinstance(item, (str, bytes, bytearray, Mapping, Set)):
            raise TypeError(
                f"a {type(item).__name__} is no pair. Name the key of each record, as in "
                "{record['id']: record for record in records}"
            )
        yield item

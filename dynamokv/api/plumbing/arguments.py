"""Guards for arguments that Python would accept with another meaning than their caller's."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Set
from typing import Any

from dynamokv.errors import UsageError
from dynamokv.util.interrupts import raise_interrupt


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

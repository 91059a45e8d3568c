"""Refuses arguments that Python would accept, but with a meaning that the caller did not intend."""

from __future__ import annotations

from collections.abc import Mapping, Set
from typing import Any, Final

from dynamokv.errors import UsageError
from dynamokv.util.interrupts import raise_interrupt

_TAKES: Final = "batch_put takes a mapping, or pairs of a key and a value"


def pairs_of(items: Any) -> dict[Any, Any]:
    """The items of a ``batch_put`` as a dict. Raises ``UsageError`` if they are not pairs. An
    exception of the caller's own generator passes unchanged."""
    if hasattr(items, "keys"):
        return dict(items)
    try:
        items = iter(items)
    except TypeError as error:
        raise_interrupt(error)  # an error that a signal handler has raised stays what it is
        raise UsageError(f"{_TAKES}: {error}") from error
    pairs = {}
    for item in items:
        # Anything of length two could be unpacked as a pair. A dict with two fields would store the
        # name of its second field under the name of its first.
        if type(item) is not tuple and isinstance(item, (str, bytes, bytearray, Mapping, Set)):
            raise UsageError(
                f"{_TAKES}: a {type(item).__name__} is no pair. Name the key of each record, as in "
                "{record['id']: record for record in records}"
            )
        try:
            key, value = item
            pairs[key] = value
        except (TypeError, ValueError) as error:
            raise_interrupt(error)
            raise UsageError(f"{_TAKES}: {error}") from error
    return pairs

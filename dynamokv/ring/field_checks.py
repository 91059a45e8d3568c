"""Checks of single fields of a ring record, which arrives from a peer or from the disk.

Each check takes the field's name for its error, and raises ``ValueError``.

Rules:
    - Types are exact, because ``bool`` is an ``int`` in Python.
    - An error message shows the type and the size of a wrong value, never its contents. The
      contents may be huge, or may be the ring's secret in the wrong field.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from dynamokv import limits


def check_type(name: str, value: object, expected: type) -> None:
    """Refuse a value of any other type, subclasses included."""
    if type(value) is not expected:
        raise ValueError(f"{name} must be {expected.__name__}, not {shown(value)}")


def check_integer(name: str, value: object, low: int, high: int) -> int:
    """The value, if it is an integer from ``low`` to ``high``."""
    if type(value) is not int or not low <= value <= high:
        raise ValueError(f"{name} must be an integer from {low} to {high}, not {shown(value)}")
    return value


def check_integers(name: str, values: Sequence[Any], low: int, high: int) -> None:
    """``check_integer`` for many values, of which few differ."""
    # Check each distinct value once, but only if all are of type ``int``: a set does not
    # distinguish ``True`` or ``1.0`` from 1.
    for value in set(values) if set(map(type, values)) == {int} else values:
        check_integer(name, value, low, high)


def check_bytes(name: str, value: object, *lengths: int) -> None:
    """Refuse all but byte strings of one of these lengths."""
    if type(value) is not bytes or len(value) not in lengths:
        expected = " or ".join(str(length) for length in lengths)
        raise ValueError(f"{name} must have {expected} bytes, not {shown(value)}")


def check_text(name: str, value: object, at_least: int) -> None:
    """Refuse all but text that fits into a message."""
    # A lone surrogate has no UTF-8 encoding, so the text could not be sent.
    if type(value) is not str or any("\ud800" <= char <= "\udfff" for char in value):
        raise ValueError(f"{name} must be text, not {shown(value)}")
    if not at_least <= len(value.encode()) <= limits.TEXT_BYTES_MAX:
        raise ValueError(f"{name} must have {at_least} to {limits.TEXT_BYTES_MAX} bytes as UTF-8")


def check_row(name: str, value: object, low: int, high: int) -> Sequence[Any]:
    """The value, if it is a list or tuple of ``low`` to ``high`` items. Its items are not
    checked."""
    if not isinstance(value, (list, tuple)) or not low <= len(value) <= high:
        raise ValueError(f"{name} must be a list of {low} to {high} items, not {shown(value)}")
    return value


def shown(value: object) -> str:
    """Describe a wrong value for an error message, without the contents of bytes, texts or
    lists."""
    match value:
        case int() | None:
            return repr(value)
        case bytes() | str() | list() | tuple():
            return f"{type(value).__name__} of length {len(value)}"
        case _:
            return type(value).__name__

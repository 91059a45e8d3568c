"""Sentinel defaults: they equal the documented default values, but can be told from an explicit
argument. An explicit argument overrides the environment, even if it equals the default."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final


class _Text(str):
    """A string that equals its value, but is never the same object as a caller's string."""


class _Number(int):
    """An integer that equals its value, but is never the same object as a caller's integer."""


class _Addresses(tuple[str, ...]):
    """A tuple of addresses that is never the same object as a caller's tuple."""


DEFAULT_CLUSTER: Final[str] = _Text("dynamokv")
DEFAULT_WEIGHT: Final[int] = _Number(1)
NO_ADDRESSES: Final[Sequence[str]] = _Addresses()

_NOT_GIVEN = (DEFAULT_CLUSTER, DEFAULT_WEIGHT, NO_ADDRESSES, None)


def given(arguments: dict[str, Any]) -> dict[str, Any]:
    """The arguments that the caller passed explicitly."""
    return {
        name: value
        for name, value in arguments.items()
        if not any(value is default for default in _NOT_GIVEN)
    }

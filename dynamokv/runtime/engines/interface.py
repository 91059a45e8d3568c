"""Whether an object has the interface of ``StorageEngine``. Without this check, a missing method
would only show when the member first needs it, perhaps at its shutdown."""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from typing import Final

from dynamokv.config.parsing import accepts
from dynamokv.errors import ConfigError
from dynamokv.ports import StorageEngine

_CALLS: Final[dict[str, tuple[tuple[str, ...], tuple[str, ...]]]] = {
    "get": (("key",), ()),
    "scan": (("start", "end"), ()),
    "apply": (("batch",), ("sync",)),
    "flush": ((), ()),
    "stats": ((), ()),
    "close": ((), ()),
}
"""The methods, with the positional and the keyword arguments that a member passes."""

_ATTRIBUTES: Final = ("forgot", "congested")


def check_interface(engine: object) -> None:
    """Raise ``ConfigError`` with all that the engine lacks."""
    if engine is None:
        raise ConfigError("the function given as engine returned None: return the open engine")
    if faults := list(_faults(engine)):
        raise ConfigError(
            f"the engine {type(engine).__name__} does not implement dynamokv.StorageEngine: "
            + "; ".join(faults)
        )


def _faults(engine: object) -> Iterator[str]:
    for name, (arguments, keywords) in _CALLS.items():
        call = f"{name}({', '.join([*arguments, *(f'{word}=...' for word in keywords)])})"
        if not _has(engine, name):
            yield f"it lacks the method {call}"
        elif not accepts(getattr(engine, name), *arguments, **dict.fromkeys(keywords)):
            yield f"its {name} must be a method, not async, that can be called as {call}"
    for name in _ATTRIBUTES:
        if not _has(engine, name):
            yield f"it lacks the attribute {name}"
        elif callable(getattr(engine, name)):
            yield f"its {name} must be an attribute or a property, not a method"


def _has(engine: object, name: str) -> bool:
    """Whether the engine has this attribute. The empty methods that a subclass inherits from
    ``StorageEngine`` do not count."""
    empty = vars(StorageEngine).get(name, NotImplemented)
    return hasattr(engine, name) and inspect.getattr_static(engine, name, None) is not empty

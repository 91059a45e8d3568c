"""Cache keys: a digest of a function's name and of the canonical form of its arguments.

Rules:
    - A key is the same in all processes and releases. So it depends on no ``hash()``, address,
      pickle or order of insertion.
    - Values of different types have different forms, because a function may tell 1 from True.
    - What has no such form is refused. A guess, such as ``repr``, could give one caller the result
      of another.
"""

from __future__ import annotations

import dataclasses
import inspect
import sys
from collections import OrderedDict
from collections.abc import Callable, Iterable
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum, Flag
from hashlib import blake2b
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from pathlib import Path, PurePath
from typing import Any, Final
from uuid import UUID

from dynamokv.errors import UsageError

DIGEST_BYTES: Final = 16
"""Users choose arguments, so the digest is a cryptographic one."""

NAME_SHOWN_MAX: Final = 200
"""Characters of a function's name that begin its keys, for those who list them."""


class _NoStableForm(Exception):
    """Its text describes the value."""


class Keys:
    """The keys of one function. Raises ``UsageError`` if the function cannot have any.

    Args:
        namespace: tells the buckets apart.
        key, name: as for ``kv.cached``.
    """

    def __init__(
        self,
        function: Callable[..., object],
        namespace: bytes,
        key: Callable[..., object] | None,
        name: str | None,
    ) -> None:
        self.name = name or _name_of(function)
        self._namespace = namespace
        self._key = key
        try:
            self._signature = inspect.signature(function)
        except ValueError:
            raise UsageError(f"{self.name} has no signature: wrap it in a function") from None

    def of(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> str:
        """The key of a call. Raises ``TypeError`` if the arguments do not fit the function."""
        try:
            call = self._signature.bind(*args, **kwargs)
        except TypeError as error:
            raise TypeError(f"{self.name}(): {error}") from None
        call.apply_defaults()
        if self._key is None:
            forms = [self._argument(name, value) for name, value in call.arguments.items()]
        else:
            forms = [self._chosen(self._key(*call.args, **call.kwargs))]
        text = ascii((self._namespace, self.name)) + ",".join(forms)
        digest = blake2b(text.encode(), digest_size=DIGEST_BYTES).hexdigest()
        return f"{self.name[:NAME_SHOWN_MAX]}:{digest}"

    def _argument(self, name: str, value: object) -> str:
        try:
            return f"{name}={canonical(value)}"
        except _NoStableForm as error:
            if value is self._signature.parameters[name].default:  # a sentinel, for example
                return name
            raise UsageError(
                f"the argument {name!r} of {self.name} cannot be part of a cache key, because "
                f"{error}. Pass cached() a function that picks what identifies the result, as in "
                f"key=lambda {', '.join(self._signature.parameters)}: ..."
            ) from None

    def _chosen(self, value: object) -> str:
        try:
            return canonical(value)
        except _NoStableForm as error:
            raise UsageError(
                f"the result of key= for {self.name} cannot be a cache key, because {error}: "
                "return text, numbers, or a tuple of them"
            ) from None


def canonical(value: object) -> str:
    """The text that stands for a value in a key."""
    try:
        return _form(value)
    except RecursionError:
        raise _NoStableForm("it contains itself, or is nested too deeply") from None


def _form(value: Any) -> str:
    kind = type(value)
    if value is None or kind in (bool, float, str, bytes):
        return ascii(value)
    if kind is int:
        return hex(value)  # decimal text has a limit on its length
    if isinstance(value, PurePath):  # its module differs between versions of Python
        return f"Path({str(value)!a})"
    return f"{_qualified(kind)}({','.join(_parts(value))})"


def _parts(value: Any) -> Iterable[str]:
    """The forms of all that tells a value from others of its class."""
    if isinstance(value, Enum):
        return [_form(value.value if isinstance(value, Flag) else value.name)]
    if isinstance(value, type) and "<locals>" not in value.__qualname__:
        return [_qualified(value)]
    if dataclasses.is_dataclass(type(value)):
        return _items((it.name, getattr(value, it.name)) for it in dataclasses.fields(value))
    pydantic = sys.modules.get("pydantic")
    if pydantic and isinstance(value, pydantic.BaseModel):
        return _items(_fields(value))
    if pydantic and isinstance(value, pydantic.AnyUrl):
        return [_form(str(value))]
    if isinstance(value, (IPv4Address, IPv4Network, IPv6Address, IPv6Network)):
        return [_form(str(value))]
    if isinstance(value, (date, time)):
        zone = getattr(getattr(value, "tzinfo", None), "key", None)
        return [value.isoformat(), _form(zone)]
    if isinstance(value, (timedelta, Decimal, UUID)):
        return [str(value)]
    # An instance of a subclass may have attributes too.
    return [*_contents(value), *_items(getattr(value, "__dict__", {}).items())]


def _fields(model: Any) -> Iterable[tuple[str, object]]:
    """The fields of a pydantic model, without the values of its cached properties."""
    declared = getattr(type(model), "model_fields", None) or vars(model)
    yield from ((name, value) for name, value in vars(model).items() if name in declared)
    yield from (getattr(model, "model_extra", None) or {}).items()
    yield from (getattr(model, "__pydantic_private__", None) or {}).items()


def _contents(value: Any) -> Iterable[str]:
    if isinstance(value, (list, tuple)):
        return map(_form, value)
    if isinstance(value, (set, frozenset)):
        return sorted(map(_form, value))
    if isinstance(value, OrderedDict):
        return map(_form, value.items())
    if isinstance(value, dict):
        return _items(dict.items(value))  # ``items`` of a MultiDict hides values
    for base in (int, float, str, bytes):
        if isinstance(value, base):
            return [_form(base.__getnewargs__(value)[0])]  # type: ignore[arg-type]
    raise _NoStableForm(f"a {type(value).__qualname__} has no form that all processes agree on")


def _items(pairs: Iterable[tuple[object, object]]) -> list[str]:
    return sorted(f"{_form(name)}:{_form(value)}" for name, value in pairs)


def _name_of(function: Callable[..., object]) -> str:
    """The name that stands for this function alone, in all processes."""
    inner = inspect.unwrap(function, stop=inspect.ismethod)
    if not inspect.isfunction(inner):
        problem = f"a {type(inner).__name__} has no name of its own"
    elif inner.__name__ == "<lambda>":
        problem = "a lambda has no name"
    elif captured := set(inner.__code__.co_freevars) - {"__class__", inner.__name__}:
        problem = (
            f"{inner.__qualname__} uses {', '.join(sorted(captured))} of the function around it, "
            "so functions of this name may have different results"
        )
    else:
        return _qualified(inner)
    raise UsageError(f"{problem}: pass cached() a name= that identifies it in all processes")


def _qualified(named: Any) -> str:
    """The module and name of a class or function. A script has the name that it is imported by."""
    module = named.__module__
    if module in ("__main__", "__mp_main__"):
        main = sys.modules.get(module)
        spec, file = getattr(main, "__spec__", None), getattr(main, "__file__", "__main__")
        module = spec.name if spec else Path(file).stem
    return f"{module}.{named.__qualname__}"

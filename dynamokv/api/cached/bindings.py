"""What a factory has bound in a class, or in the decorators of a function.

Another process may have called the factory with other arguments. Its class or function then has the
same name as ours, and cannot be compared with ours. So a key holds the values that were bound.

Rules:
    - A class or function that a module defines under its own name has no bindings. What it holds is
      as global as the module's variables.
    - Bindings are read once, so that a counter among them does not change the key.
    - Reading them evaluates no lazy object.
"""

from __future__ import annotations

import dataclasses
import inspect
import sys
from collections.abc import Callable, Iterator
from enum import Enum
from functools import WRAPPER_ASSIGNMENTS, cached_property, lru_cache
from types import FunctionType, ModuleType
from typing import Any, Final, NamedTuple

from dynamokv.api.cached.definitions import (
    constant_form,
    declared,
    defaults_of,
    fields_of,
    names_in,
    parts,
    unmemoized,
)
from dynamokv.api.cached.forms import (
    NoStableForm,
    attributes,
    canonical,
    is_proxy,
    is_pure_python,
    package,
    qualified,
)
from dynamokv.interrupts import ignoring

_LIBRARIES: Final = sys.stdlib_module_names | {"pydantic", "typing_extensions"}
"""Their bases and special methods do not tell the products of one factory apart."""

_OF_PYDANTIC: Final = ("__pydantic", "model_config", "model_post", "model_fields", "model_computed")


class Bindings(NamedTuple):
    """Those of a class.

    Attributes:
        form: as a key holds them. It is empty if there are none.
        missing: the members that hold a value without a form.
        used: the names in the code of its methods.
    """

    form: str = ""
    missing: frozenset[str] = frozenset()
    used: frozenset[str] = frozenset()


@lru_cache(maxsize=1024)
def of_class(kind: type, *, with_fields: bool) -> Bindings:
    """The bindings of a class. Its fields can be left out if an instance shows them."""
    if _is_global(kind):
        return Bindings()
    forms: list[object] = []
    missing: set[str] = set()
    used: set[str] = set()
    for name, member in _members(kind):
        reader = _Reader(kind)
        if found := list(reader.forms(member)):
            forms.append((name, found))
        if not reader.is_complete:
            missing.add(name)
        used |= reader.names
    if with_fields or "<locals>" not in kind.__qualname__:  # else it is never an argument itself
        forms += [it for it in fields_of(kind) if it != "None"]
    return Bindings(ascii(forms) if forms else "", frozenset(missing), frozenset(used))


def of_decorators(function: Callable[..., object], inner: FunctionType) -> str:
    """The form of the values that decorators hold, unless they are a part of a module's ``def``.
    Those without a form, such as a decorator's own lock, are left out."""
    if "<locals>" not in inner.__qualname__ and inspect.unwrap(_named_like(inner)) is not inner:
        return ""
    forms = list(_Reader(inner).forms(function))
    return ascii(forms) if forms else ""


def _named_like(named: Any) -> Any:
    """What its module has under its name. For pydantic's ``Page[int]``, that is ``Page``."""
    found: Any = sys.modules.get(named.__module__)
    for name in named.__qualname__.partition("[")[0].split("."):
        found = getattr(found, "__dict__", {}).get(name)
    return found


def _is_global(kind: type) -> bool:
    found = _named_like(kind)
    return found is kind or (found is not None and "[" in kind.__qualname__)


def _members(kind: type) -> Iterator[tuple[str, object]]:
    """All that a class from a factory declares or inherits, except for the defaults of fields."""
    fields = dataclasses.fields(kind) if dataclasses.is_dataclass(kind) else ()
    for base in kind.__mro__:
        if not _is_global(base):
            members = declared(base)
            if issubclass(base, Enum):
                members |= {name: it.value for name, it in base.__members__.items()}
            for name in sorted(members.keys() - {it.name for it in fields}):
                if not _is_generated(name, members[name]):
                    yield name, members[name]
        elif package(base) not in _LIBRARIES:
            yield "__bases__", base


def _is_generated(name: str, member: Any) -> bool:
    is_special_method = name.endswith("__") and type(member) is FunctionType
    return name.startswith(_OF_PYDANTIC) or (is_special_method and package(member) in _LIBRARIES)


class _Reader:
    """Finds the values that a part of one class or function holds.

    Attributes:
        is_complete: all values so far had a form.
        names: those in the code so far.
    """

    def __init__(self, whole: Any) -> None:
        self._name: str = whole.__qualname__
        self._seen: dict[int, object] = {id(whole): whole}
        self.is_complete = True
        self.names: set[str] = set()

    def forms(self, value: Any) -> Iterator[str]:
        value = unmemoized(value)
        if id(value) in self._seen:
            return
        if is_proxy(value):
            if package(type(value)) == "dynamokv":  # a cached method
                yield from self.forms(value.__wrapped__)
            else:
                self.is_complete = False
        elif form := _form(value):
            yield form
        else:
            self._seen[id(value)] = value  # it may contain itself
            for part in self._parts(value):
                yield from self.forms(part)

    def _parts(self, value: Any) -> list[Any]:
        if isinstance(value, type):
            if value.__qualname__ == self._name:  # as it was before a dataclass got its slots
                return []
            return [qualified(value), *(member for _, member in _members(value))]
        if isinstance(value, FunctionType):
            if hasattr(value, "invalidate_all"):  # a cached one
                return [value.__wrapped__]  # type: ignore[attr-defined]
            self.names |= names_in(value.__code__)
            held = [*defaults_of(value).values(), *(value.__closure__ or ())]
            if value.__qualname__.startswith(self._name):
                return held
            self.is_complete &= value.__name__ != "<lambda>"
            return [qualified(value), *held]
        kind: type = type(value)
        is_active = callable(value) or hasattr(kind, "__get__")  # as a decorator or a method is
        if not is_active or not is_pure_python(kind) or kind is cached_property:
            found = parts(value)
            self.is_complete &= found is not None
            return found or []
        # Its other objects are not followed, because they may lead to the whole application.
        state = [it for name, it in attributes(value).items() if name not in WRAPPER_ASSIGNMENTS]
        found = [it for it in state if type(it) is FunctionType or _form(it)]
        self.is_complete &= len(found) == len(state)
        return found + ([value.__wrapped__] if "__wrapped__" in attributes(value) else [])


def _form(value: Any) -> str | None:
    """That of a value which needs no closer look."""
    if is_proxy(value):
        return None
    if isinstance(value, ModuleType):
        return value.__name__
    if isinstance(value, type) and not _is_global(value):
        return None
    with ignoring(NoStableForm):
        return canonical(value, whole=False)
    return constant_form(value)

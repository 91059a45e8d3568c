"""The part of a cache key that tells apart the classes, or functions, that one factory makes.

The key of a cached call names its function, and the classes of its arguments. That is not enough
for a class that is made inside a function (its *factory*)::

    def tax(percent):
        class Tax:
            def on(self, price):
                return price * percent / 100

        return Tax

``tax(7)`` and ``tax(19)`` are both named ``tax.<locals>.Tax``, and must not share results. They may
live in two processes, where they cannot be compared. So the key also holds their *bindings*: the
values that the factory has left in them. Each value is written as its *form*, a text that is the
same in every process. ``of_class`` walks the members, and finds ``percent`` in the closure of
``on``::

    of_class(tax(7)).form == "[('on', ['0x7'])]"
    of_class(tax(19)).form == "[('on', ['0x13'])]"

A value such as ``object()`` has no form, so ``of_class(tax(object())).missing == {"on"}``.
``of_decorators`` does the same for the values that the decorators of a function hold.

Rules:
    - A class or function that a module defines under its own name has no bindings. The values in it
      are treated like the module's global variables, which no key holds either.
    - The fields of a dataclass or model do not count as bindings if the body of the class uses no
      variable of its factory, because the factory then cannot have chosen them.
    - Bindings are read once, so that a counter among them does not change the key.
    - Reading the bindings evaluates no lazy object.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Iterator
from dataclasses import MISSING
from enum import Enum
from functools import WRAPPER_ASSIGNMENTS, cached_property, lru_cache
from types import CodeType, FunctionType, ModuleType
from typing import Any, Final, NamedTuple

from dynamokv.api.cached.definitions import (
    FIELD_TABLES,
    INCIDENTAL,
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
from dynamokv.util.interrupts import ignoring

_LIBRARIES: Final = sys.stdlib_module_names | {"pydantic", "typing_extensions"}
"""Base classes and special methods from these packages do not count as bindings."""

_GENERATED: Final = (
    *("__pydantic", "model_post", "model_fields", "model_computed", "__class_vars__"),
    *("__private_attributes__", "__signature__", "__dataclass", "__match_args__", "__hash__"),
    *("__abstractmethods__", "__annotations", "__orig_bases__", "__parameters__", "__slot"),
    *("__static_attributes__", "__type_params__"),
)
"""Prefixes of the attributes that Python, dataclasses and pydantic derive from a class's other
attributes."""

_OF_ENUMS: Final = frozenset({"_name_", "_value_", "_sort_order_", "_inverted_", "__objclass__"})
"""The attributes that ``enum`` gives a member."""


class Bindings(NamedTuple):
    """The values that a factory has left in a class.

    Attributes:
        form: the text that stands for these values in a cache key. It is empty if the factory has
            left no values.
        missing: the members that hold a value without a form.
        used: the names of the globals and attributes that the class's methods use.
    """

    form: str = ""
    missing: frozenset[str] = frozenset()
    used: frozenset[str] = frozenset()


@lru_cache(maxsize=1024)
def of_class(kind: type) -> Bindings:
    """The bindings of a class."""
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
    return Bindings(ascii(forms) if forms else "", frozenset(missing), frozenset(used))


def of_decorators(function: Callable[..., object], inner: FunctionType) -> str:
    """The form of the values that a function's decorators hold. It is empty if they decorate a
    ``def`` at the top of a module. Values without a form, such as a lock, are left out."""
    # ``inner`` is the function under all decorators. If its module does not have it under its name
    # yet, then the decorators above its own ``def`` are being applied right now, and no factory has
    # chosen them.
    if "<locals>" not in inner.__qualname__ and inspect.unwrap(_named_like(inner)) is not inner:
        return ""
    forms = list(_Reader(inner).forms(function))
    return ascii(forms) if forms else ""


def _named_like(named: Any) -> Any:
    """What the module of a class or function has under the name of that class or function. For
    pydantic's ``Page[int]``, that is ``Page``."""
    return _find(named.__module__, named.__qualname__.partition("[")[0])


def _find(module: str, path: str) -> Any:
    found: Any = sys.modules.get(module)
    for name in path.split("."):
        found = getattr(found, "__dict__", {}).get(name)
    return found


def _is_global(kind: type) -> bool:
    found = _named_like(kind)
    return found is kind or (found is not None and "[" in kind.__qualname__)


def _members(kind: type) -> Iterator[tuple[str, object]]:
    """Yield the name and value of each member that a class from a factory declares or inherits."""
    for base in kind.__mro__:
        if not _is_global(base):
            fields = _fields(base)
            # ``declared``: the attributes that the class's author has written.
            members = _options(base) | declared(base)
            if issubclass(base, Enum):
                members |= {name: _held_by(it) for name, it in base.__members__.items()}
            for name, member in sorted(members.items()):
                is_default = name in fields and member is fields[name].default
                if not is_default and not _is_generated(name, member):
                    yield name, member
            if fields and _may_use_variables(base):
                yield "__fields__", fields_of(base)
                yield from ((name, _defaults(field)) for name, field in fields.items())
        elif package(base) not in _LIBRARIES:
            yield "__bases__", base


def _options(kind: type) -> dict[str, object]:
    """The data that a class has under special names, such as ``__table_args__``. In an enum,
    names such as ``_member_map_`` belong to the module ``enum``, and are left out."""
    return {
        name: it
        for name, it in vars(kind).items()
        if name.endswith("__" if issubclass(kind, Enum) else "_")
        and name not in INCIDENTAL
        and not inspect.isroutine(it)
    }


def _held_by(member: Enum) -> list[object]:
    """The value of an enum's member, and its further attributes, such as a label."""
    return [member.value, *(it for name, it in vars(member).items() if name not in _OF_ENUMS)]


def _fields(kind: type) -> dict[str, Any]:
    tables = (vars(kind).get(name, {}) for name in (*FIELD_TABLES, "__private_attributes__"))
    return {name: field for table in tables for name, field in table.items()}


def _defaults(field: Any) -> list[object]:
    """A field's ``default`` and ``default_factory``, as far as they are set."""
    found = field.default, field.default_factory
    return [it for it in found if it is not MISSING and package(type(it)) != "pydantic_core"]


def _may_use_variables(kind: type) -> bool:
    """Whether the body of a class may use variables of its factory. The answer is False only if the
    body's code is found within the factory, and uses none of them."""
    name, is_local, _ = kind.__qualname__.partition(".<locals>")
    factory = inspect.unwrap(_find(kind.__module__, name)) if is_local else None
    if not isinstance(factory, FunctionType):
        return True
    bodies = [it for it in _nested(factory.__code__) if it.co_qualname == kind.__qualname__]
    # ``co_freevars`` are the factory's variables that a body uses. The class's own name is one if a
    # method refers to the class, but that is no value which the factory has chosen.
    return not bodies or any({*it.co_freevars} - {kind.__name__} for it in bodies)


def _nested(code: CodeType) -> Iterator[CodeType]:
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield constant
            yield from _nested(constant)


def _is_generated(name: str, member: Any) -> bool:
    # pydantic gives every model a configuration. So an empty configuration counts as generated, and
    # any other was written by the application.
    if name == "model_config":
        return not member
    is_special_method = name.endswith("__") and type(member) is FunctionType
    return name.startswith(_GENERATED) or (is_special_method and package(member) in _LIBRARIES)


class _Reader:
    """Walks through a member of a class, or through the decorators of a function, and yields the
    forms of the values that it finds there.

    Attributes:
        is_complete: all values so far had a form.
        names: the globals and attributes that the code so far uses.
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
            # Skip the original of a class that ``dataclass(slots=True)`` has recreated.
            if value.__qualname__ == self._name:
                return []
            return [qualified(value), *(member for _, member in _members(value))]
        if isinstance(value, FunctionType):
            if hasattr(value, "invalidate_all"):  # a function under this library's cache decorator
                return [value.__wrapped__]  # type: ignore[attr-defined]
            self.names |= names_in(value.__code__)
            held = [*defaults_of(value).values(), *(value.__closure__ or ())]
            # If this function is defined outside the class or function that is being read, its name
            # goes into the key too. All lambdas of a scope have the same name, so a lambda cannot
            # be identified in this way.
            if value.__qualname__.startswith(self._name):
                return held
            self.is_complete &= value.__name__ != "<lambda>"
            return [qualified(value), *held]
        kind: type = type(value)
        # Containers, closure cells and built-in wrappers are taken apart by ``parts``, which
        # returns None for a value that it does not know.
        is_active = callable(value) or hasattr(kind, "__get__")  # as a decorator or a method is
        if not is_active or not is_pure_python(kind) or kind is cached_property:
            found = parts(value)
            self.is_complete &= found is not None
            return found or []
        # What is left is a decorator or a descriptor written in Python. Only those attributes count
        # that are functions or have a form, because the others may lead to the whole application.
        state = [it for name, it in attributes(value).items() if name not in WRAPPER_ASSIGNMENTS]
        found = [it for it in state if type(it) is FunctionType or _form(it)]
        self.is_complete &= len(found) == len(state)
        return found + ([value.__wrapped__] if "__wrapped__" in attributes(value) else [])


def _form(value: Any) -> str | None:
    """The form of a simple value; None for one that has to be taken apart."""
    if is_proxy(value):
        return None
    if isinstance(value, ModuleType):
        return value.__name__
    if isinstance(value, type) and not _is_global(value):
        return None
    with ignoring(NoStableForm):
        return canonical(value, whole=False)  # without the values of its cached properties
    return constant_form(value)

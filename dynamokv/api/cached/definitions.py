"""Whether a name stands for one function or class, so that a cache key can hold just the name.

Python lets many definitions have one qualified name: a second ``def`` in a module, a ``def`` in a
loop or in a *factory* (a function that defines functions), one function under different decorators.
They must not return each other's cached results. So ``cached`` makes a ``Definition`` of each
function that has no ``name=``, which raises if the function's name could be ambiguous.

A *form* is a text that stands for a value in a key, and is the same in every process.
``canonical`` returns it, or raises ``NoStableForm`` for a value that has none.

Rules:
    - A lambda, or a closure over variables of its factory, may be one of several functions with its
      name. So it is always refused unless it has a ``name=``, even if this process has only one
      such function.
    - Any other function is compared with the earlier functions of its name in this process. The
      comparison spans all members and clients of the process, because two of them may use the same
      ring.
    - The same definition may run again, as in an application factory or a module that is reloaded.
"""

from __future__ import annotations

import dis
import inspect
import os
import re
from annotationlib import Format, call_evaluate_function
from collections.abc import Callable, Iterator
from dataclasses import Field
from enum import Enum
from functools import cache, cached_property, partial
from types import CellType, CodeType, FunctionType, MethodDescriptorType, MethodType, ModuleType
from typing import (
    Any,
    Final,
    NoReturn,
    ParamSpec,
    TypeAliasType,
    TypeVar,
    TypeVarTuple,
    get_args,
    get_origin,
)

from dynamokv.api.cached.forms import NoStableForm, attributes, canonical, is_pure_python, qualified
from dynamokv.api.serializers.value_size import DICTS
from dynamokv.errors import UsageError
from dynamokv.util.interrupts import ignoring

_MEMOIZED: Final = type(cache(len))
"""``functools.cache`` and ``lru_cache`` do not change what a function returns."""

_PARTS_BY_TYPE: Final[dict[type, tuple[str, ...]]] = {
    partial: ("func", "args", "keywords"),
    MethodType: ("__func__", "__self__"),
    staticmethod: ("__func__",),
    classmethod: ("__func__",),
    property: ("fget",),
    cached_property: ("func",),
    Enum: ("name", "value"),
}

FIELD_TABLES: Final = ("__dataclass_fields__", "__pydantic_fields__")
"""The class attributes in which dataclasses and pydantic keep a class's fields."""

INCIDENTAL: Final = frozenset(
    {"_abc_impl", "__annotate__", "__annotate_func__", "__doc__", "__firstlineno__", "__module__"}
)
"""Attributes that may differ between two runs of one class statement."""

_OF_CACHED: Final = frozenset({"invalidate", "invalidate_all", "uncached", "__wrapped__"})
"""The attributes that ``cached`` gives a function."""

_ADDRESS: Final = re.compile(r" at 0x[0-9a-f]+")


class Definition:
    """A function that has no ``name=``. Raises ``UsageError`` if it needs one.

    Args:
        namespace: tells the buckets apart. Only functions of one bucket are compared.

    Attributes:
        name: its module and qualified name.
        code: a text for the function's code if it was defined in a notebook or a shell, and
            otherwise empty. All notebooks have the module name ``__main__``, so only the code tells
            their functions apart.
        classes: the classes that its arguments have had so far. All definitions with the same name
            share this object.
        inner: the function under all decorators.
        is_nested: it is defined inside a factory, which may have chosen its defaults.
    """

    def __init__(self, function: Callable[..., object], namespace: bytes) -> None:
        self._function = function
        self.inner = inner = _innermost(function)
        self.name = qualified(inner)
        self.code = _code_form(inner.__code__) if _is_interactive(inner) else ""
        self.classes = Classes()
        self.is_nested = "<locals>" in self.name
        # The parameters whose defaults differ from those of an earlier function of this name.
        self._rebound: set[str] = set()
        self._implied: dict[str, str | None] = {}  # remembers the results of ``default_form``
        cells = dict(zip(inner.__code__.co_freevars, inner.__closure__ or (), strict=True))
        # The closure cell by which a nested function refers to itself.
        self._own_cell = cells.get(inner.__code__.co_name)
        # The closure cell ``__class__`` holds the class in which the function is defined. If the
        # function calls ``super()``, the cell is ignored. That call needs ``self`` or ``cls``, so
        # the class is in the key already, through that argument.
        self._class_cell = None if "super" in names_in(inner.__code__) else cells.get("__class__")
        self._read_attributes = _only_read(inner.__code__) if self._own_cell else set()
        self._first_forms: dict[str, str] | None = None
        place = namespace, self.name, self.code
        earlier = _definitions.setdefault(place, self)
        if earlier is not self:
            self._compare_with(earlier)
            if _is_rerun(earlier.inner, inner):
                _definitions[place] = self

    def default_form(self, parameter: str, value: object) -> str | None:
        """The text that stands in a key for a default value without a canonical form. The text is
        empty if the function's name already determines the default. The result is None if no text
        can identify the default."""
        if parameter in self._rebound:
            return None
        if not self.is_nested:
            return ""
        if parameter not in self._implied:
            form = constant_form(value)
            if form is not None and not inspect.isroutine(value):
                form += _sentinel_names(value, self.inner.__globals__)
            self._implied[parameter] = form
        return self._implied[parameter]

    def owners(self) -> list[type]:
        """The class that the function uses as ``__class__``, if there is one."""
        owners: list[type] = (parts(self._class_cell) or []) if self._class_cell else []
        try:
            for kind in owners:
                self.classes.check(kind)
        except NoStableForm as error:
            _refuse(f"{self.name} uses its class, and {error}")
        return owners

    def state(self) -> str:
        """The text that stands in a key for the attributes of a nested function that refers to
        itself. Such a function can read attributes that its factory has set on it, even after it
        was decorated.

        If the function only reads an attribute, the key holds the present value. For any other
        attribute, such as a counter of calls, the key holds the value at the first call.
        """
        if self._own_cell is None:
            return ""
        holder = (parts(self._own_cell) or [None])[0]
        forms = {}
        for name, value in list(getattr(holder, "__dict__", {}).items()):
            if name not in _OF_CACHED and (
                name in self._read_attributes or self._first_forms is None
            ):
                try:
                    forms[name] = canonical(value)
                except NoStableForm as error:
                    if name in self._read_attributes:
                        _refuse(
                            f"{self.name} reads its attribute {name!r}, which cannot be part of a "
                            f"cache key, because {error}"
                        )
        if self._first_forms is None:
            self._first_forms = {
                name: it for name, it in forms.items() if name not in self._read_attributes
            }
        forms |= self._first_forms
        return ascii(sorted(forms.items())) if forms else ""

    def _compare_with(self, earlier: Definition) -> None:
        """Raise ``UsageError`` unless an earlier function of this name behaves alike."""
        old = earlier.inner
        new = self.inner
        is_rerun = _is_rerun(old, new)
        comparison = _Comparison(is_lenient=is_rerun)
        comparison.assume_alike(old, new)
        if not (
            _code_form(old.__code__) == _code_form(new.__code__)
            and comparison.have_alike_globals(old, new)
            and comparison.are_alike(vars(old), vars(new))
            and comparison.are_alike(earlier._function, self._function)
        ):
            _refuse(
                f"another cached function is called {self.name} too (see line "
                f"{old.__code__.co_firstlineno} of {old.__code__.co_filename}), and has other "
                "code, globals or decorators, so the two would return each other's results"
            )
        self.classes = earlier.classes
        before = defaults_of(old)
        for name, value in defaults_of(new).items():
            if not _Comparison(is_lenient=is_rerun).are_alike(before.get(name), value):
                self._rebound.add(name)


_definitions: dict[tuple[bytes, str, str], Definition] = {}
"""By namespace, name and ``code``: the definition with which later ones are compared."""


class Classes:
    """The classes that the keys of one function have named."""

    def __init__(self) -> None:
        self._by_name: dict[str, type] = {}

    def check(self, kind: type) -> None:
        """Raise ``NoStableForm`` if the name has stood for a class that behaves differently."""
        name = qualified(kind)
        earlier = self._by_name.setdefault(name, kind)
        if earlier is not kind and not _is_interactive(kind):
            # A second class of this name outside any function is compared leniently, like the
            # functions of a module that has run again.
            if not _Comparison(is_lenient="<locals>" not in name).are_alike(earlier, kind):
                raise NoStableForm(f"two different classes are called {name}")
            self._by_name[name] = kind


def _innermost(function: Callable[..., object]) -> FunctionType:
    """The function under all decorators, if its name can identify it."""
    inner = inspect.unwrap(function, stop=lambda it: isinstance(it, (MethodType, partial)))
    if not inspect.isfunction(inner):
        _refuse(f"a {type(inner).__name__} has no name of its own")
    if inner.__name__ == "<lambda>":
        _refuse("a lambda has no name")
    captured = set(inner.__code__.co_freevars) - {"__class__"}
    if inner.__code__.co_qualname.endswith(f"<locals>.{inner.__code__.co_name}"):
        captured.discard(inner.__code__.co_name)  # it calls itself
    if "<locals>" not in inner.__code__.co_qualname:
        # The ``T`` of ``def first[T]`` is in the closure too, but no factory has chosen it.
        for name, cell in zip(inner.__code__.co_freevars, inner.__closure__ or (), strict=True):
            if any(type(it) in (TypeVar, TypeVarTuple, ParamSpec) for it in parts(cell) or ()):
                captured.discard(name)
    if captured:
        _refuse(
            f"{inner.__qualname__} uses {', '.join(sorted(captured))} of the function around it, "
            "so functions of this name may have different results"
        )
    return inner


def _refuse(problem: str) -> NoReturn:
    raise UsageError(f"{problem}: pass cached() a name= that identifies it in all processes")


def _is_interactive(named: Any) -> bool:
    return qualified(named).startswith(("__main__.", "<stdin>.", "_pyrepl.__main__."))


def constant_form(value: Any) -> str | None:
    """The form of a value without state, such as a function of a module, or an instance without
    attributes. That form is a name. It is empty for ``object()`` and ``...``, which are the usual
    sentinels. For a value with state, the result is None."""
    kind: type = type(value)
    if kind is object or value is ...:
        return ""
    if inspect.isfunction(value):
        return None if "<" in value.__code__.co_qualname else qualified(value)
    if inspect.isbuiltin(value):
        return qualified(value) if isinstance(value.__self__, (ModuleType, type)) else None
    if kind is MethodDescriptorType:
        return str(value.__qualname__)
    is_empty = (
        is_pure_python(kind) and "<locals>" not in kind.__qualname__ and not attributes(value)
    )
    return f"{qualified(kind)}()" if is_empty else None


def _sentinel_names(value: object, variables: dict[str, object]) -> str:
    """The names under which a module holds a sentinel. They tell it from the module's other
    sentinels of the same class, so they are left out if there are no others."""
    alike = {name: it for name, it in variables.copy().items() if type(it) is type(value)}
    names = sorted(name for name, it in alike.items() if it is value)
    return "" if len(names) == len(alike) else ascii(names)


def _is_rerun(old: FunctionType, new: FunctionType) -> bool:
    """Whether the module has been run again, which replaces all of its objects."""
    return (
        old.__code__ is not new.__code__
        and old.__code__.co_firstlineno == new.__code__.co_firstlineno
        and _are_of_one_module(old, new)
    )


def _are_of_one_module(old: FunctionType, new: FunctionType) -> bool:
    if old.__globals__ is new.__globals__:
        return True
    one = old.__globals__.get("__file__")
    other = new.__globals__.get("__file__")
    return bool(one and other and os.path.realpath(one) == os.path.realpath(other))


def defaults_of(function: FunctionType) -> dict[str, object]:
    """The defaults of this very function, and not of one that it wraps."""
    positional = function.__code__.co_varnames[: function.__code__.co_argcount]
    defaults = zip(reversed(positional), reversed(function.__defaults__ or ()), strict=False)
    return dict(defaults) | (function.__kwdefaults__ or {})


def _code_form(code: object) -> str:
    """A text that describes what a code object does, without its file name and line numbers. The
    function also calls itself for each constant in the code."""
    if isinstance(code, frozenset):
        return f"{{{sorted(map(_code_form, code))}}}"
    if not isinstance(code, CodeType):
        return hex(code) if type(code) is int else ascii(code)
    names = code.co_names, code.co_varnames, code.co_freevars
    shape = code.co_argcount, code.co_posonlyargcount, code.co_kwonlyargcount, code.co_flags
    constants = ",".join(map(_code_form, code.co_consts))
    return f"{(code.co_code, code.co_exceptiontable, names, shape)!a}({constants})"


def names_in(code: CodeType) -> set[str]:
    """The globals and attributes that code names."""
    nested = [names_in(it) for it in code.co_consts if isinstance(it, CodeType)]
    return set(code.co_names).union(*nested)


def _only_read(code: CodeType) -> set[str]:
    """The attributes that code may read, also with ``getattr``, and does not assign."""
    names = {*code.co_names, *(it for it in code.co_consts if type(it) is str)}
    names.update(*(_only_read(it) for it in code.co_consts if isinstance(it, CodeType)))
    return names - {it.argval for it in dis.get_instructions(code) if it.opname == "STORE_ATTR"}


def unmemoized(function: Any) -> Any:
    """The function under ``functools.cache`` or ``lru_cache``; any other value as it is."""
    return function.__wrapped__ if type(function) is _MEMOIZED else function


class _Comparison:
    """Whether two functions or classes behave alike, judged by all that they hold.

    Args:
        is_lenient: objects that cannot be compared, such as two connections, count as alike.
    """

    def __init__(self, *, is_lenient: bool) -> None:
        self._is_lenient = is_lenient
        self._assumed: dict[tuple[int, int], object] = {}

    def assume_alike(self, old: object, new: object) -> None:
        # Holding the objects prevents the reuse of their ids.
        self._assumed[id(old), id(new)] = old, new

    def are_alike(self, old: Any, new: Any) -> bool:
        old = unmemoized(old)
        new = unmemoized(new)
        if old is new or (id(old), id(new)) in self._assumed:
            return True
        self.assume_alike(old, new)  # they may contain themselves
        if not self.are_alike(type(old), type(new)):
            return False
        if type(old) is type(new) is FunctionType and not self.have_alike_globals(old, new):
            return False
        ours = parts(old)
        theirs = parts(new)
        if ours is not None and theirs is not None:
            return len(ours) == len(theirs) and all(map(self.are_alike, ours, theirs))
        try:
            return canonical(old) == canonical(new)
        except NoStableForm:
            # Two bare ``object()`` are sentinels, which hold nothing that could differ.
            return self._is_lenient or type(old) is object

    def have_alike_globals(self, old: FunctionType, new: FunctionType) -> bool:
        return _are_of_one_module(old, new) or all(
            self.are_alike(old.__globals__.get(name), new.__globals__.get(name))
            for name in names_in(old.__code__) - {old.__name__}
        )


def parts(value: Any) -> list[Any] | None:
    """What a function, class or container is made of; None for any other value."""
    if isinstance(value, type):
        enumerated = dict(value.__members__) if issubclass(value, Enum) else None
        return [value.__qualname__, value.__bases__, declared(value), enumerated, fields_of(value)]
    if isinstance(value, FunctionType):
        if hasattr(value, "invalidate_all"):  # a cached one
            return [value.__wrapped__]  # type: ignore[attr-defined]
        return [_code_form(value.__code__), defaults_of(value), value.__closure__, vars(value)]
    if isinstance(value, CellType):
        with ignoring(ValueError):  # the variable has no value yet
            return [value.cell_contents]
        return []
    if type(value) in (list, tuple):
        return list(value)
    if type(value) in DICTS:
        return list(value.items())
    for kind, names in _PARTS_BY_TYPE.items():
        if isinstance(value, kind):
            return [getattr(value, name) for name in names]
    if "__wrapped__" in getattr(value, "__dict__", ()):  # a decorator that is a class
        return [{name: it for name, it in vars(value).items() if name != "__annotate__"}]
    # A slot, or a field of a named tuple.
    return [] if inspect.isdatadescriptor(value) else None


def declared(kind: type) -> dict[str, Any]:
    """The attributes that a class has from its author."""
    return {name: it for name, it in vars(kind).items() if _is_declared(name, it)}


def _is_declared(name: str, member: object) -> bool:
    """Whether a class has this attribute from its author, and not from Python or a metaclass. An
    attribute with underscores at both ends of its name counts only if it is a string, such as
    ``__tablename__``, or a method that is written in a source file."""
    if name in INCIDENTAL:
        return False
    if not (name.startswith("_") and name.endswith("_")) or type(member) is str:
        return True
    if isinstance(member, FunctionType):
        member = inspect.unwrap(member)
    return (
        isinstance(member, FunctionType)
        and member.__code__.co_qualname == member.__qualname__
        and not member.__code__.co_filename.startswith("<")
    )


def fields_of(kind: type) -> list[str]:
    """The fields of a dataclass or a model, with their types and options. They are compared as
    text, because each run of a class statement creates new types and validators."""
    return [_ADDRESS.sub("", repr(it)) for it in _definitions_of(kind, {kind})]


def _definitions_of(named: Any, seen: set[object]) -> Iterator[object]:
    """The tables of a class's fields, or the value of an alias. Their text shows only the names of
    the aliases and classes that they use, so the definitions of these follow. A class outside any
    function is left out, because its name identifies it."""
    if isinstance(named, type):
        tables = [vars(named).get(name) for name in FIELD_TABLES]
        yield from tables
        fields = [field for table in tables if table for field in table.values()]
        unvisited = [it.type if isinstance(it, Field) else it.annotation for it in fields]
    else:
        unvisited = []
        with ignoring(Exception):  # evaluating an alias may raise anything
            unvisited = [call_evaluate_function(named.evaluate_value, Format.FORWARDREF)]
        yield from unvisited
    while unvisited:
        it = unvisited.pop()
        is_local = isinstance(it, type) and "<locals>" in it.__qualname__
        if (is_local or type(it) is TypeAliasType) and it not in seen:
            seen.add(it)
            yield from _definitions_of(it, seen)
        elif origin := get_origin(it):
            unvisited += origin, *get_args(it)

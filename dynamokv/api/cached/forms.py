"""Canonical forms: the text that stands for a value in a cache key.

Rules:
    - A form is the same in all processes and releases. So it depends on no ``hash()``, address,
      pickle or order of insertion. If a release adds a part to a form, it must leave that part out
      for usual values, whose keys would change otherwise.
    - A form holds everything by which a function could tell two values apart: the class, the
      contents and every attribute. Equality is not enough, because a function may tell 1 from True.
    - A value that has no such form is refused. A guess, such as ``repr``, could give one caller the
      result of another.
"""

from __future__ import annotations

import dataclasses
import re
import struct
import sys
from collections import OrderedDict
from collections.abc import Iterable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, Flag
from functools import lru_cache
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from pathlib import Path, PurePath, PureWindowsPath
from types import MemberDescriptorType
from typing import Any, Final
from uuid import UUID

from dynamokv.api.serializers.value_size import DICTS, check_repeats
from dynamokv.errors import ValueTooLarge

_ADDRESSES: Final = (IPv4Address, IPv4Network, IPv6Address, IPv6Network)
_SHOWN_AS_TEXT: Final = (PurePath, timedelta, Decimal, UUID, *_ADDRESSES)

_KNOWN_MODULES: Final = frozenset({"datetime", "ipaddress", "pathlib", "pydantic", "uuid"})
"""The slots of classes from these modules are left out of a form, because the value's text or its
fields already contain the same information."""

_EMPTY_FACTORIES: Final = (list, dict, set, frozenset, tuple, str)
"""Default factories that can be called without any effect."""

_NAME_OF_AN_OFFSET: Final = re.compile(r"(UTC)?([+-][\d:.]+)?")

_SCRIPT: Final = re.compile(r"(?<![\w.])__(mp_)?main__(?=\.)")
"""A script's module in the name of a class. Workers of ``multiprocessing`` have the longer name."""

_ADDRESS_ATTRIBUTES: Final = ("network", "netmask", "network_address", "_prefixlen", "hosts")
"""The attributes that ``ipaddress`` sets itself. They are left out of a form, because the text of
the address or network already determines them."""


class NoStableForm(Exception):
    """A value has no form. The message says why."""


def canonical(value: object, classes: list[type] | None = None, *, whole: bool = True) -> str:
    """The text that stands for a value. The classes that it names are added to ``classes``. With
    ``whole=True``, the form also holds the values of cached properties. These can matter, because
    the application may have assigned them."""
    try:
        if type(value) not in (str, int):
            check_repeats(value)
        return _Writer([] if classes is None else classes, whole).form(value)
    except RecursionError:
        raise NoStableForm("it contains itself, or is nested too deeply") from None
    except ValueTooLarge:
        raise NoStableForm("it refers to the same parts millions of times") from None


def qualified(named: Any) -> str:
    """The module and name of a class or function. For a script, ``__main__`` is replaced by the
    name under which another program would import it."""
    return f"{_imported_as(named.__module__)}.{named.__qualname__}"


def _imported_as(module: str) -> str:
    if module not in ("__main__", "__mp_main__"):
        return module
    main = sys.modules.get(module)
    spec = getattr(main, "__spec__", None)
    return spec.name if spec else Path(getattr(main, "__file__", "__main__")).stem


def attributes(value: object, *, whole: bool = True) -> dict[str, Any]:
    """What an instance holds in its ``__dict__`` and slots. With ``whole=True``, this includes the
    values of the cached properties that the application has defined. A cached value that is a bare
    ``object()`` is left out, because it holds nothing."""
    kind: type = type(value)
    slots, cached, assignable = _layout(kind)
    found = {
        name: it
        for name, it in getattr(value, "__dict__", {}).items()
        if name not in cached or (whole and name in assignable and type(it) is not object)
    }
    found.update({name: getattr(value, name) for name in slots if hasattr(value, name)})
    if "__orig_class__" in found:  # the ``Box[int]`` of a ``Box[int]()``
        text = str(found["__orig_class__"])
        found["__orig_class__"] = _SCRIPT.sub(lambda it: _imported_as(it[0]), text)
    return found


def has_cached_properties(kind: type) -> bool:
    """Whether the application has given this class cached properties. If so, the form of an
    instance may depend on the argument ``whole`` of ``canonical``."""
    _, _, assignable = _layout(kind)
    return bool(assignable)


@lru_cache(maxsize=1024)
def _layout(kind: type) -> tuple[frozenset[str], frozenset[str], frozenset[str]]:
    """Three sets of names: the slots of a class, all its cached properties, and the cached
    properties that the application has defined."""
    slots: set[str] = set()
    own: set[str] = set()
    members: dict[str, object] = {}
    for base in reversed(kind.__mro__):
        members.update(vars(base))
        if package(base) not in _KNOWN_MODULES:
            own.update(vars(base))
            slots |= {name for name, it in vars(base).items() if type(it) is MemberDescriptorType}
    # Recognise cached properties by the name of their class, because Django and Werkzeug each have
    # their own ``cached_property``.
    cached = {name for name, it in members.items() if type(it).__name__ == "cached_property"}
    return (
        frozenset(slots - {"__dict__", "__weakref__"}),
        frozenset(cached),
        frozenset(cached & own),
    )


def package(named: Any) -> str:
    """The top-level package that a class or function is from."""
    return str(named.__module__).partition(".")[0]


def is_proxy(value: object) -> bool:
    """Whether a value may pretend to be another object, by overriding ``__class__``. Only its type
    is inspected, because reading ``value.__class__`` could evaluate a lazy object."""
    return any("__class__" in vars(base) for base in type(value).__mro__[:-1])


@lru_cache(maxsize=1024)
def is_pure_python(kind: type) -> bool:
    """Whether all state of an instance is in its attributes, and none in a base written in C. Like
    pickle, this function infers that from the size of an instance."""
    slots = [it for base in kind.__mro__ if "__slots__" in vars(base) for it in vars(base).values()]
    pointers = sum([type(it) is MemberDescriptorType for it in slots])
    pointers += (kind.__dictoffset__ > 0) + (kind.__weakrefoffset__ > 0)
    return kind.__basicsize__ <= object.__basicsize__ + pointers * struct.calcsize("P")


class _Writer:
    """Writes the form of one value."""

    def __init__(self, classes: list[type], whole: bool) -> None:
        self._classes = classes
        self._whole = whole

    def form(self, value: Any) -> str:
        kind = type(value)
        if value is None or kind in (bool, float, str, bytes):
            return ascii(value)
        if kind is int:
            return hex(value)  # decimal text has a limit on its length
        if is_proxy(value) or value.__class__ is not kind:
            raise NoStableForm(f"a {kind.__qualname__} is a proxy for another object")
        if isinstance(value, PurePath) and package(kind) == "pathlib":
            # The class's module is left out, because it differs between versions of Python.
            return f"{'Windows' if isinstance(value, PureWindowsPath) else ''}Path({str(value)!a})"
        return f"{self._name(kind)}({','.join(self._parts(value))})"

    def _name(self, kind: type) -> str:
        if kind.__module__ != "builtins":
            self._classes.append(kind)
        return qualified(kind)

    def _parts(self, value: Any) -> list[str]:
        """The forms of all that tells a value from others of its class."""
        kind = type(value)
        if kind in (list, tuple, dict, set, frozenset):
            return self._contents(value)
        if isinstance(value, Flag):
            return [self.form(value.value)]
        if isinstance(value, Enum):
            is_declared = kind.__members__.get(value.name) is value  # or made by ``_missing_``
            return [self.form(value.name if is_declared else (value.name, value.value))]
        if isinstance(value, type) and "<locals>" not in value.__qualname__:
            return [self._name(value)]
        state = attributes(value, whole=self._whole)
        pydantic = sys.modules.get("pydantic")
        if pydantic and isinstance(value, pydantic.BaseModel):
            return self._model(value, state)
        if pydantic and isinstance(value, pydantic.AnyUrl):
            state.pop("_url", None)
            return [self.form(str(value)), *self._items(state.items())]
        if dataclasses.is_dataclass(kind):
            names = [it.name for it in dataclasses.fields(kind)]
            state |= {name: getattr(value, name) for name in names if hasattr(value, name)}
            if is_pure_python(kind) and not isinstance(value, _SHOWN_AS_TEXT):
                return self._items(state.items())
        if isinstance(value, _ADDRESSES):
            for name in _ADDRESS_ATTRIBUTES:
                state.pop(name, None)
        contents = self._contents(value)
        if state and isinstance(value, DICTS) and not isinstance(value, OrderedDict):
            contents.append("attributes")  # a separator, or they would look like more items
        return contents + self._items(state.items())

    def _contents(self, value: Any) -> list[str]:
        """What a value holds as an instance of a built-in class. It is read with the methods of
        that class, because the methods of a subclass may hide some of the contents. For example,
        ``items`` of a MultiDict shows only one value for each key."""
        base: Any
        if isinstance(value, OrderedDict):
            return [self.form(item) for item in OrderedDict.items(value)]
        for base in DICTS:
            if isinstance(value, base):
                return self._items(base.items(value))
        for base in (list, tuple):
            if isinstance(value, base):
                return list(map(self.form, base.__iter__(value)))
        for base in (set, frozenset):
            if isinstance(value, base):
                return sorted(map(self.form, base.__iter__(value)))
        for base in (int, float, str, bytes):
            if isinstance(value, base):
                return [self.form(base.__getnewargs__(value)[0])]
        if isinstance(value, (date, time)):
            return self._moment(value)
        for base in _SHOWN_AS_TEXT:
            if isinstance(value, base):
                text = str(value)
                # A subclass from another package may show less, so add the text of its base too.
                if package(type(value)) != package(base) and text != base.__str__(value):
                    return [self.form(text), self.form(base.__str__(value))]
                return [text if base in (timedelta, Decimal, UUID) else self.form(text)]
        raise NoStableForm(f"a {type(value).__qualname__} has no form that all processes agree on")

    def _moment(self, value: Any) -> list[str]:
        """The forms of a date or time, and of its zone. The offset is not enough, because two zones
        with the same offset now may differ at other times."""
        zone = getattr(value, "tzinfo", None)
        parts = [value.isoformat(), self.form(None if zone is None else _zone_name(zone))]
        base: Any = next(it for it in (datetime, date, time) if isinstance(value, it))
        if not parts[0].startswith(base.isoformat(value)):  # a subclass may show less
            parts.append(base.isoformat(value))
        if getattr(value, "fold", 0) and value.utcoffset() is None:  # else the offset shows it
            parts.append("fold")
        return parts

    def _model(self, model: Any, state: dict[str, Any]) -> list[str]:
        """The forms of all values of a pydantic model. They also show which fields were set
        explicitly, because a function can see that through ``exclude_unset``."""
        fields = getattr(type(model), "model_fields", None)
        if fields is None:  # pydantic 1
            fields = type(model).__fields__
            were_set = model.__fields_set__
        else:
            were_set = model.model_fields_set
        extra = getattr(model, "model_extra", None) or {}
        private = getattr(model, "__pydantic_private__", None) or {}
        forms = {name: self.form(value) for name, value in state.items()}
        parts = [f"{name!a}:{form}" for name, form in forms.items()]
        parts += self._items([*extra.items(), *private.items()])
        # Usually a field was set if and only if it differs from its default. So the form names only
        # the fields for which that is not true.
        unusual = [
            f"{'set' if name in were_set else 'unset'} {name!a}"
            for name, field in fields.items()
            if name in forms and (name in were_set) == (forms[name] == _default_form(field))
        ]
        # In ``parts``, an extra field looks like a declared field or a private attribute. So mark
        # those whose names could be one of these.
        unusual += [
            f"extra {name!a}:{self.form(value)}"
            for name, value in extra.items()
            if name in forms or name.startswith("_")
        ]
        return sorted(parts) + sorted(unusual)

    def _items(self, pairs: Iterable[tuple[object, object]]) -> list[str]:
        return sorted([f"{self.form(name)}:{self.form(value)}" for name, value in pairs])


def _default_form(field: Any) -> str | None:
    """The form of the default of a model's field; None if that is not known."""
    factory = field.default_factory
    if factory is not None:
        return canonical(factory()) if factory in _EMPTY_FACTORIES else None
    try:
        return canonical(field.default, whole=False)
    except NoStableForm:  # also the marker of a field without a default
        return None


def _zone_name(zone: Any) -> str | tuple[str] | None:
    """What identifies a time zone, apart from its present offset; None if the offset says it all.
    A name that is not from ``zoneinfo`` comes in a tuple, so that the forms of pytz's and
    zoneinfo's ``Europe/Berlin`` differ."""
    if isinstance(key := getattr(zone, "key", None), str):  # zoneinfo
        return key
    if zone.utcoffset(None) is not None:  # a fixed offset
        name = zone.tzname(None) or ""
        return None if _NAME_OF_AN_OFFSET.fullmatch(name) else (name,)
    for attribute in ("zone", "_filename"):  # pytz, dateutil
        if isinstance(name := getattr(zone, attribute, None), str):
            return (name,)
    raise NoStableForm(f"its time zone, a {type(zone).__qualname__}, has no name")

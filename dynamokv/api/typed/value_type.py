"""Typed buckets: conversion between the application's objects and plain values, by pydantic.

A *plain* value has only the types of the default serializer, such as dicts, lists and numbers. A
write calls ``to_plain`` and then ``check``, and a read calls ``from_plain``.

Rules:
    - What is stored is a plain value, with no trace of the class. So untyped readers and exports
      understand it, and stored bytes never choose which class is created.
    - Fields are stored under their names, not their aliases, because a field may have one alias for
      writing and another for reading.
    - A field has the same stored form whatever the other fields hold, or an index would miss it.
      So pydantic's ``json`` mode is used only for the parts that its ``python`` mode cannot
      convert, and not for the whole value around them.
    - A value is stored only if it is read back the same. pydantic does not check an existing
      object, and would silently drop the fields of a subclass or pick another class of a union.
    - Messages name fields and types, never values (``problems``). Errors are raised outside of the
      ``except`` clause, so that their ``__context__`` is not pydantic's error, which quotes the
      value.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Collection, Mapping
from datetime import date, datetime
from decimal import Decimal
from enum import Enum
from functools import cached_property, lru_cache, partial
from typing import Any, Final
from uuid import UUID
from zoneinfo import ZoneInfo

from dynamokv.errors import InvalidValue, UsageError, repr_of
from dynamokv.util.interrupts import ignoring, raise_interrupt

try:
    from pydantic import RootModel, TypeAdapter, ValidationError
    from pydantic_core import to_jsonable_python
except ImportError as error:
    raise UsageError(
        "a bucket with type= needs pydantic 2: pip install 'dynamokv[typed]'"
    ) from error

from dynamokv.api.serializers.value_size import check_repeats
from dynamokv.api.typed import problems
from dynamokv.api.typed.differences import SECRETS, fields_of, first_difference, with_fields
from dynamokv.api.typed.outlines import Outline, outline_of

CACHED_TYPES_MAX: Final = 1024
"""The size of the cache of types, which is more than an application normally has. The bound matters
only if an application creates a new type for each call.
"""

_MASK: Final = "*" * 10
"""The text that pydantic writes in place of a secret when it dumps JSON."""

_WITH_FIELDS: Final = re.compile("'type': '(model|dataclass|typed-dict|function-plain)")
"""Finds a class with fields in the text of a schema. A validator function counts too, because it
may convert a class of attrs or msgspec.
"""


class ValueType:
    """The ``type=`` of a bucket. Raises ``UsageError`` if pydantic cannot convert that type.

    Attributes:
        name: the type, as messages show it.
        schema: pydantic's core schema of the type.
        is_integer: whether its values are all integers, without any constraint.
    """

    def __init__(self, annotation: Any) -> None:
        self.name = annotation.__name__ if isinstance(annotation, type) else repr_of(annotation)
        try:
            self._adapter: TypeAdapter[Any] = TypeAdapter(annotation)
            self._adapter.rebuild()  # raises for a name that is not defined
        except Exception as error:  # the application's classes may raise anything
            raise_interrupt(error)
            reason = str(error).partition("\n")[0].partition(" Set `arbitrary_types")[0]
            raise UsageError(
                f"type={self.name} is not supported: pass a dataclass, a pydantic model, an enum, "
                f"a built-in type, or a container or union of them. pydantic says: {reason}"
            ) from error
        self.schema = self._adapter.core_schema
        # The ``ref`` is only the name of an alias, as in ``type Count = int``.
        self.is_integer = self.schema["type"] == "int" and self.schema.keys() <= {"type", "ref"}

    @cached_property
    def has_fields(self) -> bool:
        """Whether its values may contain objects with fields."""
        return bool(_WITH_FIELDS.search(repr(self.schema)))

    def measure(self, value: object, repeats_max: float) -> Outline | None:
        """The *outline* of a value, a summary by which ``check`` can compare it quickly; None if it
        has none. Raises ``ValueTooLarge`` if converting the value would repeat more than
        ``repeats_max`` items, because pydantic copies a shared part for each reference."""
        with ignoring(Exception):  # a field may be missing, or be computed
            if outline := outline_of(value, repeats_max):
                return outline
        check_repeats(value, repeats_max)
        return None

    def to_plain(self, value: object, *, prefer_json: bool = False) -> Any:
        """The plain form of a value, which ``check`` has yet to accept. With ``prefer_json``, it
        has only JSON's types if possible. Raises ``InvalidValue`` if the value cannot be
        converted."""
        try:
            return self._dump(value, prefer_json)
        except Exception as error:  # the application's classes may raise anything
            problem = self.describe(error)
        raise InvalidValue(f"the value cannot be stored as {self.name}: {problem}")

    def check(self, value: object, plain: object, outline: Outline | None = None) -> None:
        """Raise ``InvalidValue`` unless ``plain`` is read back as ``value``. A validator may modify
        ``plain`` during this check.
        """
        try:
            back = self._validate(plain)
            if outline and outline == outline_of(back):
                return
            difference = first_difference(value, back)
        except Exception as error:  # the application's classes may raise anything
            problem = self.describe(error)
        else:
            if difference is None:
                return
            problem = problems.at(*difference, self.schema)
        raise InvalidValue(f"the value cannot be stored as {self.name}: {problem}")

    def from_plain(self, plain: object) -> Any:
        """The value of a plain form. Raises ``InvalidValue`` if that does not fit this type."""
        try:
            return self._validate(plain)
        except Exception as error:  # the application's classes may raise anything
            problem = self.describe(error)
        raise InvalidValue(
            f"the stored value does not fit {self.name}: {problem}. Give new fields a default, or "
            "read the value from a bucket without type="
        )

    def read_back(self, value: object, prefer_json: bool) -> Any:
        """The value after validation of its plain form. It raises what pydantic or a validator
        raises, which may quote secrets: pass that to ``describe``."""
        return self._validate(self._dump(value, prefer_json))

    def describe(self, error: BaseException) -> str:
        """Describe a caught error without quoting any values. If the error came from a signal
        handler, it is raised again instead.
        """
        _raise_interrupt(error)
        return problems.describe(error, self.schema)

    def _validate(self, plain: object) -> Any:
        # Not strict, whatever the model says: strict mode would not convert a dict to a dataclass.
        return self._adapter.validate_python(plain, strict=False, by_name=True, by_alias=True)

    def _dump(self, value: object, prefer_json: bool) -> Any:
        """Convert a value to its plain form. Neither of pydantic's two modes is enough by itself.
        ``json`` cannot dump bytes that are not UTF-8. ``python`` cannot dump sets of objects, and
        leaves an object unconverted if its serializer applies only to JSON.
        """
        if prefer_json:
            with ignoring(TypeError, ValueError):
                return _revealed(value, self._dump_in("json", value))
        with ignoring(TypeError, ValueError):
            dumped = self._dump_in("python", value)
            outline = outline_of(dumped)
            return dumped if outline and outline.is_plain else _plain(dumped)
        as_json = _revealed(value, self._dump_in("json", value), keeps_zones=True)
        return _filled(self._dump_in("python", _without_sets_of_objects(value)), as_json)

    def _dump_in(self, mode: str, value: object) -> Any:
        return self._adapter.serializer.to_python(
            value, mode=mode, by_alias=False, round_trip=True, warnings=False
        )


def value_type(annotation: object) -> ValueType:
    """The ``ValueType`` of an annotation. It is cached, because building one takes as long as many
    requests, and applications call ``bucket()`` for each request."""
    try:
        return _cached(annotation, repr_of(annotation))
    except TypeError as error:  # not hashable
        raise_interrupt(error)
        return ValueType(annotation)


@lru_cache(CACHED_TYPES_MAX)
def _cached(annotation: object, spelling: str) -> ValueType:
    """``spelling`` tells ``A | B`` from ``B | A``, which are equal but may be read differently."""
    return ValueType(annotation)


def _plain(value: Any) -> Any:
    """A copy of what pydantic has dumped, in the types of the default serializer. Other types, such
    as paths and datetimes without a time zone, become the text that they are in JSON."""
    if value is None or type(value) in (bool, int, float, str, bytes):
        return value
    if isinstance(value, Enum):
        return _plain(value.value)
    if isinstance(value, Mapping):
        return {_plain(key): _plain(item) for key, item in value.items()}
    if isinstance(value, (list, deque)):
        return [_plain(item) for item in value]
    for container in (tuple, set, frozenset):
        if isinstance(value, container):
            return container(map(_plain, value))
    if isinstance(value, SECRETS):
        return _plain(value.get_secret_value())
    is_naive = isinstance(value, datetime) and value.utcoffset() is None
    if isinstance(value, (date, Decimal, UUID, bytes)) and not is_naive:
        return value
    return _json(value)


def _without_sets_of_objects(value: Any) -> Any:
    """The value with its sets of objects emptied, as a copy if there are any. pydantic's ``python``
    mode would dump these objects as dicts, which cannot be members of a set.
    """
    if isinstance(value, (set, frozenset)):
        outline = outline_of([it.value if isinstance(it, Enum) else it for it in value])
        return value if outline and outline.is_plain else type(value)()
    if isinstance(value, SECRETS):
        return value
    parts: dict[Any, Any]
    if (fields := fields_of(value)) is not None:
        declared = getattr(value, "__dataclass_fields__", fields)  # others may form cycles
        parts = {name: part for name, part in fields.items() if name in declared}
    elif isinstance(value, Mapping):
        parts = dict(value)
    else:
        parts = dict(enumerate(value)) if isinstance(value, (list, tuple, deque)) else {}
    made = {step: _without_sets_of_objects(part) for step, part in parts.items()}
    if not (changed := {step: part for step, part in made.items() if part is not parts[step]}):
        return value
    if fields is not None:
        return with_fields(value, changed)
    if isinstance(value, Mapping):
        return made
    return getattr(value, "_make", type(value))(made.values())


def _filled(dumped: Any, as_json: Any) -> Any:
    """``_plain(dumped)``, but a part is taken from ``as_json`` if it has no plain form, or is a set
    that ``_without_sets_of_objects`` has emptied."""
    if isinstance(dumped, (set, frozenset)) and not dumped:
        return as_json or dumped
    with ignoring(TypeError, ValueError):
        if isinstance(dumped, Mapping):
            parts = zip(dumped.items(), dict.values(as_json), strict=True)
            return {_plain(key): _filled(part, other) for (key, part), other in parts}
        if isinstance(dumped, (list, tuple, deque)) and type(as_json) is list:
            items = [_filled(*pair) for pair in zip(dumped, as_json, strict=True)]
            return tuple(items) if isinstance(dumped, tuple) else items
        return _plain(dumped)
    return as_json


def _revealed(value: Any, dumped: Any, *, keeps_zones: bool = False) -> Any:
    """The dump of a value in JSON's types, with its secrets in the place of pydantic's asterisks.
    With ``keeps_zones``, a time with a ``ZoneInfo`` stays a time, because its text has only an
    offset. If a serializer of the application has converted a secret or a time, its result
    stays."""
    within = partial(_revealed, keeps_zones=keeps_zones)
    if isinstance(value, SECRETS):
        return _json(value.get_secret_value()) if dumped in (str(value), _MASK) else dumped
    if keeps_zones and isinstance(value, datetime) and isinstance(value.tzinfo, ZoneInfo):
        return value if dumped == to_jsonable_python(value) else dumped
    if isinstance(value, RootModel):
        return within(value.root, dumped)
    if type(dumped) is dict and (fields := fields_of(value)) is not None:
        return {name: within(fields.get(name), part) for name, part in dumped.items()}
    if type(dumped) is dict and isinstance(value, Mapping) and len(value) == len(dumped):
        return dict(zip(dumped, map(within, value.values(), dumped.values()), strict=True))
    if type(dumped) is list and isinstance(value, Collection) and len(value) == len(dumped):
        return list(map(within, value, dumped))
    return dumped


def _json(value: Any) -> Any:
    return _revealed(value, to_jsonable_python(value, by_alias=False))


def _raise_interrupt(error: BaseException) -> None:
    """Raise the error again if it is an interrupt, such as that of a signal handler, or wraps one.
    pydantic collects the ``ValueError`` of a validator without chaining it, so look there too."""
    raise_interrupt(error)
    if isinstance(error, ValidationError):
        for problem in error.errors():
            if isinstance(cause := problem.get("ctx", {}).get("error"), Exception):
                raise_interrupt(cause)

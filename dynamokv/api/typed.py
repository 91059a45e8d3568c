"""Typed buckets: conversion between the application's objects and plain values, by pydantic.

This module is imported by the first bucket with ``type=``, because pydantic is an extra.

Rules:
    - What is stored is a plain value, with no trace of the class. So untyped readers and exports
      understand it, and stored bytes never choose which class is created.
    - Fields are stored under their names. An alias may differ between writing and reading.
    - A value is stored only if it is read back the same. pydantic does not check an existing
      object, and would silently drop the fields of a subclass or pick another class of a union.
    - Messages name fields and types, never values, which may be secret.
"""

from __future__ import annotations

import dataclasses
from collections import deque
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import date, datetime
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from typing import Any, Final, TypeAlias
from uuid import UUID

from dynamokv.errors import InvalidValue, UsageError

try:
    from pydantic import BaseModel, Secret, SecretBytes, SecretStr, TypeAdapter, ValidationError
    from pydantic_core import to_jsonable_python
except ImportError as error:
    raise UsageError(
        "a bucket with type= needs pydantic 2: pip install 'dynamokv[typed]'"
    ) from error

CACHED_TYPES_MAX: Final = 1024
"""More types than an application has. The bound is for one that creates a type for each call."""

PROBLEMS_SHOWN_MAX: Final = 5
"""A list may have a problem in each of its items."""

_Path: TypeAlias = tuple[object, ...]


class ValueType:
    """The ``type=`` of a bucket. Raises ``UsageError`` if pydantic cannot convert that type.

    Attributes:
        name: the type, as messages show it.
        is_integer: whether its values are all integers, without any constraint.
    """

    def __init__(self, annotation: Any) -> None:
        self.name = annotation.__name__ if isinstance(annotation, type) else repr(annotation)
        try:
            self._adapter: TypeAdapter[Any] = TypeAdapter(annotation)
            self._adapter.rebuild()  # raises for a name that is not defined
        except Exception as error:  # the application's classes may raise anything
            reason = str(error).partition("\n")[0].partition(" Set `arbitrary_types")[0]
            raise UsageError(
                f"type={self.name} is not supported: pass a dataclass, a pydantic model, an enum, "
                f"a built-in type, or a container or union of them. pydantic says: {reason}"
            ) from error
        self.is_integer = self._adapter.core_schema == {"type": "int"}

    def to_plain(self, value: object, *, prefer_json: bool = False) -> Any:
        """The plain form of a value. With ``prefer_json``, it has only JSON's types if possible.

        Raises:
            InvalidValue: the value is not of this type, or would not be read back the same.
        """
        refusal = f"the value cannot be stored as {self.name}"
        try:
            plain = self._dump(value, prefer_json)
            back = self._validate(_plain(plain))  # a copy, because a validator may change it
            difference = next(_differences(value, back, ()), None)
        except Exception as error:  # as above
            raise InvalidValue(f"{refusal}: {_problems(error)}") from error
        if difference is not None:
            raise InvalidValue(f"{refusal}: {difference}")
        return plain

    def from_plain(self, plain: object) -> Any:
        """The value of a plain form. Raises ``InvalidValue`` if that does not fit this type."""
        try:
            return self._validate(plain)
        except Exception as error:  # as above
            raise InvalidValue(
                f"the stored value does not fit {self.name}: {_problems(error)}. Give new fields "
                "a default, or read the value from a bucket without type="
            ) from error

    def _validate(self, plain: object) -> Any:
        # Not strict, whatever the model says: in strict mode, a dict is no dataclass.
        return self._adapter.validate_python(plain, strict=False, by_name=True, by_alias=True)

    def _dump(self, value: object, prefer_json: bool) -> Any:
        """Each of pydantic's modes has its gaps: ``python`` has no sets of dataclasses, and
        ``json`` has no bytes other than UTF-8."""
        first, second = ("json", "python") if prefer_json else ("python", "json")
        options: Any = {"by_alias": False, "round_trip": True, "warnings": False}
        try:
            return _plain(self._adapter.serializer.to_python(value, mode=first, **options))
        except (TypeError, ValueError):
            return _plain(self._adapter.serializer.to_python(value, mode=second, **options))


def value_type(annotation: object) -> ValueType:
    """The ``ValueType`` of an annotation. It is cached, because building one takes as long as many
    requests, and applications call ``bucket()`` for each request."""
    try:
        return _cached(annotation, repr(annotation))
    except TypeError:  # not hashable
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
    if isinstance(value, (Secret, SecretStr, SecretBytes)):
        return _plain(value.get_secret_value())
    is_naive = isinstance(value, datetime) and value.utcoffset() is None
    if isinstance(value, (date, Decimal, UUID, bytes)) and not is_naive:
        return value
    return to_jsonable_python(value)


def _differences(given: Any, back: Any, path: _Path) -> Iterator[str]:
    """Describe where a value that was read back differs from the given one."""
    with suppress(TypeError, ValueError):  # arrays have no truth value
        if given == back:
            return
    kind = type(given)
    parts, parts_back = _parts(given), _parts(back)
    are_mappings = isinstance(given, Mapping) and isinstance(back, Mapping)
    if kind is not type(back) and not are_mappings:
        yield _at(path, f"{kind.__name__} would be read back as {type(back).__name__}")
    elif parts is not None and parts_back is not None and parts.keys() == parts_back.keys():
        for name, part in parts.items():
            yield from _differences(part, parts_back[name], (*path, name))
    elif parts is not None or _is_comparable(given):
        yield _at(path, f"this {kind.__name__} would be read back with another value")


def _parts(value: Any) -> Mapping[Any, Any] | None:
    """The stored fields or the items of a value; None if it has neither."""
    if isinstance(value, BaseModel):
        excluded = {name for name, field in type(value).model_fields.items() if field.exclude}
        names = type(value).model_fields.keys() - excluded
        return {name: getattr(value, name) for name in sorted(names)} | (value.model_extra or {})
    if dataclasses.is_dataclass(value):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    if isinstance(value, (list, tuple, deque)):
        return dict(enumerate(value))
    return value if isinstance(value, Mapping) else None


def _is_comparable(value: Any) -> bool:
    """Whether ``==`` finds a copy of the value equal: not for NaN, arrays and plain objects."""
    kind: Any = type(value)
    return kind.__eq__ is not object.__eq__ and (value == value) is True


def _problems(error: Exception) -> str:
    if not isinstance(error, ValidationError):
        return f"{type(error).__name__}: {error}"
    problems = [_at(it["loc"], it["msg"]) for it in error.errors()]
    if len(problems) > PROBLEMS_SHOWN_MAX:
        problems[PROBLEMS_SHOWN_MAX:] = [f"and {len(problems) - PROBLEMS_SHOWN_MAX} more"]
    return "; ".join(problems)


def _at(path: _Path, problem: str) -> str:
    return f"{'.'.join(map(str, path))}: {problem}" if path else problem

"""Whether a value was read back the same in all its parts.

A typed bucket stores a value only if it would come back unchanged, so each write converts the value
to its stored form and back, and compares the two with ``first_difference``.

``==`` is not enough: it skips fields with ``compare=False``, a class may compare only its id, and
datetimes of different zones are equal.

Rules:
    - A simple value may come back as an equal one of another type, such as 1 as 1.0.
    - Private attributes, cached properties and excluded fields are not stored, and not compared.
"""

from __future__ import annotations

import dataclasses
from collections import deque
from collections.abc import Iterator, Mapping
from copy import copy
from datetime import datetime, time
from functools import cached_property
from typing import Any, Final

from pydantic import BaseModel, Secret, SecretBytes, SecretStr

from dynamokv.util.interrupts import ignoring

type Path = tuple[object, ...]

SECRETS: Final = (Secret, SecretStr, SecretBytes)

_SIMPLE: Final = frozenset({type(None), bool, int, float, str, bytes})


def first_difference(given: Any, back: Any) -> tuple[Path, str] | None:
    """The path of the first part in which ``given`` and ``back`` differ, and a description of the
    difference; None if they are the same. The description quotes no values, which may be secret.
    """
    return next(_differences(given, back, (), {}), None)


def fields_of(value: Any) -> dict[str, Any] | None:
    """The fields and other public attributes of a model or a data class; None for other values."""
    kind = type(value)
    if isinstance(value, BaseModel):
        names = [*kind.model_fields]
    elif dataclasses.is_dataclass(kind):
        names = [field.name for field in dataclasses.fields(value)]
    elif hasattr(kind, "__attrs_attrs__"):
        names = [field.name for field in kind.__attrs_attrs__]
    elif hasattr(kind, "__struct_fields__"):  # msgspec
        names = [*kind.__struct_fields__]
    else:
        return None
    found = {
        name: part
        for name, part in getattr(value, "__dict__", {}).items()
        if not name.startswith("_") and not isinstance(getattr(kind, name, None), cached_property)
    }
    found |= {name: getattr(value, name) for name in names}
    for name, field in getattr(kind, "__pydantic_fields__", {}).items():
        if field.exclude:
            found.pop(name, None)
    return found | (value.model_extra or {}) if isinstance(value, BaseModel) else found


def with_fields(value: Any, changed: dict[str, Any]) -> Any:
    """A copy of a model or data class with the ``changed`` fields replaced. It is not validated."""
    if isinstance(value, BaseModel):
        return value.model_copy(update=changed)
    if hasattr(value, "__struct_fields__"):  # msgspec refuses ``object.__setattr__``
        fields = {name: getattr(value, name) for name in value.__struct_fields__}
        return type(value)(**fields | changed)
    made = copy(value)
    for name, part in changed.items():
        object.__setattr__(made, name, part)  # the class may be frozen
    return made


def _differences(
    given: Any, back: Any, path: Path, seen: dict[tuple[int, int], object]
) -> Iterator[tuple[Path, str]]:
    """Yield the path and description of each difference. ``seen`` has the pairs that were compared
    already, so that a cycle ends. It keeps them alive, so that no other objects get their ids.
    """
    kind = type(given)
    if given is back or (kind in _SIMPLE and kind is type(back) and given == back):
        return
    if (pair := (id(given), id(back))) in seen:
        return
    seen[pair] = given, back
    if kind is not type(back) and not _may_replace(given, back):
        yield path, _change_of_class(kind, type(back))
    elif isinstance(given, (datetime, time)) and not _keeps_zone(given, back):
        cure = (
            "only the default serializer keeps a zone, and only a datetime's ZoneInfo; else store "
            "UTC, and the zone in a field of type ZoneInfo"
        )
        yield path, f"this {kind.__name__} would be read back without its time zone: {cure}"
    elif (pairs := _pairs(given, back)) is None:
        yield path, _change_of_value(given, back)
    else:
        for step, part, part_back in pairs:
            yield from _differences(part, part_back, path + step, seen)


def _change_of_class(given: type, back: type) -> str:
    """Describe a change of class, with names that tell the two classes apart."""
    if given.__name__ != back.__name__:
        return f"{given.__name__} would be read back as {back.__name__}"
    first, second = (f"{it.__module__}.{it.__qualname__}" for it in (given, back))
    if first != second:
        return f"{first} would be read back as {second}"
    return (
        f"the class {given.__name__} was defined twice, as when a notebook's cell runs again or a "
        "module is reloaded: create the bucket, the value and any class that contains it again"
    )


def _change_of_value(given: Any, back: Any) -> str:
    """Describe a change of value. For a dict or set, the real cause may be that its keys are read
    back with another class of the same name, so that is checked first.
    """
    if isinstance(given, (Mapping, set, frozenset)):
        classes = {type(it).__name__: type(it) for it in back}
        for kind in map(type, given):
            if (other := classes.get(kind.__name__, kind)) is not kind:
                return _change_of_class(kind, other)
    if isinstance(given, (datetime, time)) and _is_equal(given, back):
        return (
            f"this {type(given).__name__} has no time zone, and lies in the hour that is repeated "
            "when summer time ends (fold=1), so it would be read back as an hour earlier: give it "
            "a zone, as in datetime.now(UTC)"
        )
    return f"this {type(given).__name__} would be read back with another value"


def _may_replace(given: Any, back: Any) -> bool:
    """Whether ``back`` may stand for ``given`` despite its other type, if their parts are equal."""
    if fields_of(given) is not None:
        return origin_of(given) is origin_of(back)
    return (isinstance(given, Mapping) and isinstance(back, Mapping)) or _is_equal(given, back)


def origin_of(value: Any) -> Any:
    """The class of a value: ``Page`` for the generic model ``Page[int]``."""
    return getattr(value, "__pydantic_generic_metadata__", {}).get("origin") or type(value)


def _keeps_zone(given: datetime | time, back: datetime | time) -> bool:
    """Whether a time has kept its zone. For a zone with a fixed offset, that offset is enough."""
    if given.tzinfo is None or given.tzinfo == back.tzinfo:
        return True
    offset = given.tzinfo.utcoffset(None)
    return offset is not None and offset == back.utcoffset()


def _pairs(given: Any, back: Any) -> list[tuple[Path, Any, Any]] | None:
    """Pair each part of ``given`` with the same part of ``back``, and with the path step that leads
    to it. Returns None if the two values differ in some other way, such as their length.
    """
    if isinstance(given, SECRETS):
        return [((), given.get_secret_value(), back.get_secret_value())]
    if (fields := fields_of(given)) is not None:
        others = fields_of(back) or {}
        if not fields.keys() <= others.keys():
            return None
        return [((name,), part, others[name]) for name, part in fields.items()]
    if isinstance(given, (list, tuple, deque)):
        if len(given) != len(back) or (isinstance(given, deque) and given.maxlen != back.maxlen):
            return None
        return [((at,), part, back[at]) for at, part in enumerate(list(given))]
    if isinstance(given, (Mapping, set, frozenset)):
        keys = {key: key for key in back}
        if keys.keys() != set(given):
            return None
        pairs: list[tuple[Path, Any, Any]] = [((), key, keys[key]) for key in given]
        if isinstance(given, Mapping):
            pairs += [((key,), part, back[key]) for key, part in given.items()]
        return pairs
    return _opaque_pairs(given, back)


def _opaque_pairs(given: Any, back: Any) -> list[tuple[Path, Any, Any]] | None:
    """``_pairs`` for a value that has neither fields nor items. An empty list says that the two
    are the same, and None that they differ."""
    if _is_equal(given, back):
        is_naive = isinstance(given, (datetime, time)) and given.tzinfo is None
        return None if is_naive and given.fold != back.fold else []
    kind: Any = type(given)
    if kind.__eq__ is object.__eq__:  # ``==`` compares only the identity
        return [((), given.__getstate__(), back.__getstate__())]
    if hasattr(given, "tolist"):  # an array
        return [((), given.tolist(), back.tolist())]
    are_both_nan = not (_is_equal(given, given) or _is_equal(back, back))
    return [] if are_both_nan else None


def _is_equal(one: Any, other: Any) -> bool:
    with ignoring(TypeError, ValueError):  # arrays have no truth value
        return bool(one == other)
    return False

"""The outline of a value: its classes, lengths and simple values, level by level.

A typed write has to know that a value is not too large to convert, that its plain form has only
types that can be stored, and that it is read back the same. An outline answers each of these for
the usual value. It is made breadth first, and built-in functions handle all parts of the same class
and level together. So a list of 500 objects needs no Python loop over these objects.

Rules:
    - Values with equal outlines are the same in all their parts. Different outlines prove nothing,
      and neither does a missing outline. The slower, exact checks then decide, and name the part
      that is at fault.
    - A shared part counts for each reference. The limit is checked before a level is built, so a
      value that contains itself, or repeats a part a billion times, is given up quickly, and gets
      no outline.
"""

from __future__ import annotations

import dataclasses
from datetime import date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from functools import cached_property, lru_cache
from itertools import chain, compress, repeat
from operator import attrgetter, is_
from typing import Any, Final, NamedTuple
from uuid import UUID

from pydantic import BaseModel

from dynamokv.api.serializers.value_size import TEXT_BYTES_PER_ITEM
from dynamokv.limits import VALUE_DEPTH_MAX

ITEMS_MAX: Final = 1 << 20
"""A value with more parts gets no outline, because an outline takes 16 bytes for each part."""

CLASSES_MAX: Final = 1024
"""The size of the cache of ``_fields_of``: more classes than an application stores."""

_SCALARS: Final = frozenset({type(None), bool, float, date, Decimal, UUID, timedelta})
_COLLECTIONS: Final = frozenset({list, tuple, set, frozenset})
_STORABLE: Final = _SCALARS - {timedelta} | _COLLECTIONS | {int, str, bytes, datetime, dict}

_flat = chain.from_iterable
_zone_of = attrgetter("tzinfo")
_fold_of = attrgetter("fold")


class Outline(NamedTuple):
    """What ``outline_of`` has found.

    Attributes:
        columns: lists of classes, of lengths, and of simple values.
        is_plain: the default serializer takes all its parts as they are.
    """

    columns: list[list[Any]]
    is_plain: bool


class _Fields(NamedTuple):
    """A getter for each stored field of a class, and the attributes that its objects may have."""

    getters: list[attrgetter[Any]]
    attributes: frozenset[str]


def outline_of(value: object, items_max: float = ITEMS_MAX) -> Outline | None:
    """The outline of a value. None if a part has an unusual class, or there are more than
    ``items_max`` parts. A long string or a large integer counts as several parts, as in the size
    check of the default serializer (``check_repeats`` in ``serializers/value_size.py``).
    """
    columns: list[list[Any]] = []
    is_plain = True
    room = min(items_max, ITEMS_MAX)  # how many more parts the value may have
    # A level is kept in groups, such as the values of one field. Most groups have one class.
    level: list[list[Any]] = [[value]]
    for _ in range(VALUE_DEPTH_MAX):
        below: list[list[Any]] = []
        for kind, parts in _by_class(level, columns):
            is_plain = is_plain and kind in _STORABLE
            if kind is str or kind is bytes:
                room -= sum(map(len, parts)) // TEXT_BYTES_PER_ITEM
                columns.append(parts)
            elif kind is int:
                room -= sum(map(int.bit_length, parts)) // (8 * TEXT_BYTES_PER_ITEM)
                columns.append(parts)
            elif kind in _SCALARS:
                columns.append(parts)
            elif kind is dict or kind in _COLLECTIONS:
                columns.append(lengths := [*map(len, parts)])
                if (room := room - sum(lengths)) < 0:
                    return None
                below.append([*_flat(parts)])
                if kind is dict:
                    below += _values_of(parts, lengths)
            elif kind is datetime:
                columns += parts, [*map(_zone_of, parts)], [*map(_fold_of, parts)]
                is_plain = is_plain and None not in map(datetime.utcoffset, parts)
            elif issubclass(kind, Enum):
                columns.append([*map(id, parts)])
            elif fields := _fields_of(kind):
                room -= len(parts) * len(fields.getters)
                if room < 0 or not _have_only(fields, parts):
                    return None
                below += [[*map(getter, parts)] for getter in fields.getters]
            else:
                return None
        if not below:
            return Outline(columns, is_plain) if room >= 0 else None
        level = below
    return None


def _by_class(level: list[list[Any]], columns: list[list[Any]]) -> list[tuple[Any, list[Any]]]:
    """The parts of a level by their classes. The order of the classes is added to ``columns``."""
    found: dict[type, list[Any]] = {}
    for group in level:
        columns.append(kinds := [*map(type, group)])
        if kinds and kinds.count(kinds[0]) == len(kinds):
            found.setdefault(kinds[0], []).extend(group)
        else:
            for kind in dict.fromkeys(kinds):
                found.setdefault(kind, []).extend(compress(group, map(is_, kinds, repeat(kind))))
    return [*found.items()]


def _values_of(dicts: list[dict[Any, Any]], lengths: list[int]) -> list[list[Any]]:
    """The values of some dicts, in groups. Many dicts of one length usually have the same fields,
    so they are grouped by position, and then need not be sorted by class."""
    values = [*_flat(map(dict.values, dicts))]
    width = lengths[0]
    have_one_length = lengths.count(width) == len(dicts)
    if have_one_length and width < len(dicts):
        return [values[at::width] for at in range(width)]
    return [values]


def _have_only(fields: _Fields, objects: list[Any]) -> bool:
    """Whether these objects of one class have only the expected attributes. Any other attribute
    would not be stored.
    """
    return not hasattr(objects[0], "__dict__") or fields.attributes.issuperset(
        _flat(map(vars, objects))
    )


@lru_cache(CLASSES_MAX)
def _fields_of(kind: type) -> _Fields | None:
    """The fields of a pydantic model or a dataclass; None for any other class."""
    if issubclass(kind, BaseModel):
        names = [*kind.model_fields, "__pydantic_extra__"]
    elif dataclasses.is_dataclass(kind):
        names = [field.name for field in dataclasses.fields(kind)]
    else:
        return None
    excluded = {name for name, it in getattr(kind, "__pydantic_fields__", {}).items() if it.exclude}
    cached = {name for name, it in vars(kind).items() if isinstance(it, cached_property)}
    getters = [attrgetter(name) for name in names if name not in excluded]
    return _Fields(getters, frozenset({*names, *cached}))

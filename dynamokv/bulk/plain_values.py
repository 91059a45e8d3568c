"""Tagged encoding of stored values in the types that JSON or CBOR supports.

An export must bring a tuple back as a tuple, and bytes as bytes, although JSON has neither. So only
the types that the format has stay as they are: text, numbers, lists and maps in JSON; bytes, dates
and sets in CBOR as well. Any other value becomes a map with one key, a *mark* that names its type::

    {"$bytes": "AP8="}                    base64
    {"$tuple": [1, 2]}  {"$set": [1, 2]}
    {"$dict": [[1, "one"]]}               a map whose keys are not text, or look like marks
    {"$datetime": "2026-12-20T12:00:00+00:00"}  {"$date": "2026-12-20"}
    {"$datetime": "2026-12-20T13:00:00+01:00[Europe/Berlin]"}        RFC 9557
    {"$decimal": "1.50"}  {"$uuid": "..."}  {"$float": "nan"}
    {"$int": "0x1f..."}                   beyond the 4,300 digits that Python converts to decimal
    {"$stored": "/zzn..."}                a whole value of another serializer, as stored, in base64

Rules:
    - ``value_of(plain(value, ...))`` equals the value, and has the same types.
    - So a time with a zone and an infinite ``Decimal`` get a mark in CBOR too, because CBOR would
      lose the zone, and has no infinite decimal.
    - In files, every map with one key that begins with ``$`` is a mark, so that a misspelt one is
      refused. On the command line (``lenient``) only the names listed above are marks, so that
      ordinary JSON such as ``{"$ref": "a"}`` stays what it is.
"""

from __future__ import annotations

import math
from base64 import b64decode, b64encode
from collections.abc import Callable
from datetime import date, datetime
from decimal import Decimal
from functools import partial
from typing import Any, Final
from uuid import UUID

from dynamokv.api.serializers import zones
from dynamokv.api.serializers.atoms import detail_of

MARK: Final = "$"
STORED: Final = "$stored"

_JSON_INT_LIMIT: Final = 10**4300
"""Python's ``json`` module can neither write nor read an integer of this size or larger."""

JSON_TYPES: Final = frozenset({type(None), bool, int, str})
CBOR_TYPES: Final = JSON_TYPES | {float, bytes, set, datetime, date, Decimal, UUID}
"""Types that stay as they are, unless CBOR would lose a detail, such as the zone of a time."""


def plain(value: Any, types: frozenset[type], *, lenient: bool = False) -> Any:
    """The *plain form* of a value, which consists only of lists, maps and these ``types``.

    Raises:
        TypeError: a part of the value has a type for which there is no mark.
    """
    kind = type(value)
    if kind is int and abs(value) >= _JSON_INT_LIMIT and bytes not in types:  # CBOR has any size
        return {"$int": hex(value)}
    if kind in types and (kind in JSON_TYPES or not _has_details(value)):
        return value
    part = partial(plain, types=types, lenient=lenient)
    if kind is list:
        return [part(item) for item in value]
    if kind is dict:
        pairs = [[part(key), part(item)] for key, item in value.items()]
        if all(type(key) is str for key in value) and not _is_mark(dict(pairs), lenient):
            return dict(pairs)
        return {"$dict": pairs}
    if kind is float and math.isfinite(value):
        return value
    if kind is frozenset:
        kind = set
    for mark, (known, write, _) in _MARKED.items():
        if kind is known:
            return {mark: [part(it) for it in value] if write is list else write(value)}
    raise TypeError(f"cannot export a value of type {kind.__name__}")


def value_of(found: Any, *, lenient: bool = False) -> Any:
    """Turn a plain form back into the value. This is the inverse of ``plain``.

    Raises:
        ValueError: a marked part is not as ``plain`` makes it.
    """
    if type(found) not in (list, dict) or not found:
        return found
    part = partial(value_of, lenient=lenient)
    if type(found) is list:
        return [part(item) for item in found]
    if not _is_mark(found, lenient):
        return {key: part(item) for key, item in found.items()}
    ((mark, content),) = found.items()
    if mark == "$dict":
        return {_hashable(part(key)): part(item) for key, item in _pairs(content)}
    if mark == STORED:
        raise ValueError(
            f"{STORED} must hold a base64 string, and cannot be nested inside another value"
        )
    if mark not in _MARKED:
        raise ValueError(
            f"unknown type tag {mark!r}; write an ordinary object with such a key as $dict"
        )
    _, write, read = _MARKED[mark]
    if type(content) is not (list if write is list else str):
        raise ValueError(
            f"the type tag {mark} cannot hold a value of type {type(content).__name__}"
        )
    try:
        return read(part(content))
    except (ArithmeticError, TypeError, ValueError) as error:
        raise ValueError(
            f"the value tagged {mark} cannot be read: {str(error) or type(error).__name__}"
        ) from error


def stored(data: bytes) -> dict[str, str]:
    """The plain form of a value that only another serializer can decode."""
    return {STORED: _bytes_text(data)}


def stored_in(found: Any) -> bytes | None:
    """The bytes in a ``$stored`` form; None for other forms. Raises ``ValueError`` for bad
    base64."""
    if type(found) is dict and list(found) == [STORED] and type(found[STORED]) is str:
        return _bytes_of(found[STORED])
    return None


def _has_details(value: Any) -> bool:
    """Whether CBOR would lose a detail of this value, or of an item of this set or tuple."""
    if type(value) in (set, frozenset, tuple):
        return any(map(_has_details, value))
    return bool(_detail(value))


def _detail(atom: object) -> str:
    try:
        return detail_of(atom)
    except ValueError as error:  # another serializer has stored a zone without a name
        raise TypeError(str(error)) from error


def _datetime_text(moment: datetime) -> str:
    return moment.isoformat() + _detail(moment)


def _datetime_of(text: str) -> datetime:
    time, bracket, rest = text.partition("[")
    moment = datetime.fromisoformat(time)
    return zones.in_zone(moment, bracket + rest) if bracket else moment


def _is_mark(found: dict[Any, Any], lenient: bool) -> bool:
    if len(found) != 1:
        return False
    ((key, content),) = found.items()
    if not lenient:
        return type(key) is str and key.startswith(MARK)
    is_known = key in _MARKED or key in ("$dict", STORED)
    return is_known and type(content) is (list if key in ("$dict", "$tuple", "$set") else str)


def _pairs(content: Any) -> list[list[Any]]:
    if type(content) is not list or any(type(it) is not list or len(it) != 2 for it in content):
        raise ValueError("$dict must hold a list of [key, value] pairs")
    return content


def _hashable(value: Any) -> Any:
    """Make a value fit to be an item of a set or a key of a dict: lists become tuples, and sets
    become frozensets."""
    if type(value) in (list, tuple):
        return tuple([_hashable(item) for item in value])
    return frozenset(value) if type(value) is set else value


def _as_set(items: list[Any]) -> set[Any]:
    return {_hashable(item) for item in items}


def _bytes_text(value: bytes) -> str:
    return b64encode(value).decode()


def _bytes_of(text: str) -> bytes:
    return b64decode(text, validate=True)


_MARKED: Final[dict[str, tuple[type, Callable[[Any], Any], Callable[[Any], Any]]]] = {
    "$bytes": (bytes, _bytes_text, _bytes_of),
    "$tuple": (tuple, list, tuple),
    "$set": (set, list, _as_set),
    "$datetime": (datetime, _datetime_text, _datetime_of),
    "$date": (date, date.isoformat, date.fromisoformat),
    "$decimal": (Decimal, str, Decimal),
    "$uuid": (UUID, str, UUID),
    "$float": (float, repr, float),
    "$int": (int, hex, partial(int, base=0)),
}
"""For each mark: the type, the function that writes a value of it, and the function that reads the
value back. If the writing function is ``list``, the items are written in their plain forms."""

"""DynamoDB's typed values (``AttributeValue``), in JSON and in the CSV of its console.

In JSON, a value is wrapped in a tag for its type: ``{"S": "a"}`` is text, ``{"N": "1.5"}`` a
number, and ``{"L": [...]}`` a list of such values. The CSV that AWS's web console saves has these
tags only within lists and maps.

Rules:
    - No number passes through a float.
    - A list or map may hold plain JSON, as in models of NoSQL Workbench. A list or map that mixes
      plain and typed values is refused, because ``{"S": "a"}`` in it could mean the text "a" or a
      plain map.
    - A CSV cell is read as a list or a map only if all its parts are valid typed values. Other JSON
      is text.
    - The console writes the number 7 and the text "7" alike. So such a cell stays text, unless the
      user or the header gives its type. After the last row, a warning suggests a type for each
      column whose cells all fit that type.
    - The cell ``null`` is None in a column of any type but text.
"""

from __future__ import annotations

import json
import re
import reprlib
from base64 import b64decode
from contextlib import suppress
from decimal import Decimal
from typing import Any, Final

from dynamokv.import_export.advice import option
from dynamokv.import_export.readers.cql_types import NUMBER, CqlType, cell_value, columns_text
from dynamokv.util.logs import get_logger

TYPE_TAG: Final = "(?:[SNB]S?|M|L|BOOL|NULL)"

TYPED_COLUMN: Final = re.compile(rf"(.+) \(({TYPE_TAG})\)")
"""A name in the header of the older console, such as ``id (S)``."""

_NUMBER: Final = re.compile(NUMBER)
_TYPE_TAG: Final = re.compile(TYPE_TAG)
# The start of a list or map whose first value is typed: `[{"S":` or `{"name": {"S":`.
_COLLECTION: Final = re.compile(rf'(?:\[|\{{\s*"(?:[^"\\]|\\.)*+"\s*:)\s*\{{\s*"{TYPE_TAG}"\s*:')
_EMPTY_COLLECTION: Final = re.compile(r"\[ *\]|\{ *\}")
_QUOTED_CELL: Final = re.compile(r'"((?:[^"]++|"")*+)"')

_INT: Final = r"-?(?:0|[1-9][0-9]{0,125})"  # DynamoDB's numbers are below 10**126
_FRACTION: Final = rf"{_INT}(?:\.[0-9]+)?(?:[eE][-+]?[0-9]{{1,3}})?"
_SPELLINGS: Final = {
    CqlType("int"): re.compile(_INT),
    CqlType("decimal"): re.compile(_FRACTION),
    CqlType("boolean"): re.compile("true|false"),
    **{
        CqlType("set", (CqlType(name),)): re.compile(rf'\{{ *"{form}"(?: *, *"{form}")*+ *\}}')
        for name, form in (
            ("int", _INT),
            ("decimal", _FRACTION),
            ("text", r'(?:[^"\\\0-\x1f]|\\["\\/bfnrt]|\\u[0-9a-fA-F]{4})*+'),
        )
    },
}
"""Patterns for the types that the console writes without a tag. The narrowest type comes first."""

_log = get_logger("dynamokv.backup")


def attribute_value(typed: Any, *, strict: bool = True) -> Any:
    """The value of an ``AttributeValue``. Raises ``ValueError``.

    Without ``strict``, a number may lack its quotes, and the parts of a list or map may lack their
    type tags, as in files that were written by hand. That is only for files known to be DynamoDB's,
    because plain JSON may have ``{"N": 1}`` too.
    """
    match next(iter(typed.items())) if type(typed) is dict and len(typed) == 1 else None:
        case ("S", str(value)) | ("BOOL", bool(value)):
            return value
        case "N", str(digits) if _NUMBER.fullmatch(digits):
            return int(digits) if digits.lstrip("+-").isdigit() else Decimal(digits)
        case "N", number if type(number) in (int, Decimal) and not strict:
            return number
        case "B", str(encoded):
            try:
                return b64decode(encoded, validate=True)
            except ValueError:
                raise ValueError(f"expected base64, found {reprlib.repr(encoded)}") from None
        case "NULL", True:
            return None
        case ("L", list(parts)) | ("M", dict(parts)) if not strict and _is_plain(parts):
            return parts
        case "L", list(items):
            return [attribute_value(it, strict=strict) for it in items]
        case "M", dict(named):
            return {name: attribute_value(it, strict=strict) for name, it in named.items()}
        case ("SS" | "NS" | "BS") as kind, list(items):
            item_tag = kind[0]  # "SS" is a set of "S"
            return {attribute_value({item_tag: it}, strict=strict) for it in items}
    raise ValueError(f'expected a typed value such as {{"N": "1.5"}}, found {reprlib.repr(typed)}')


def has_type(found: Any) -> bool:
    """Whether this has the form of an ``AttributeValue``, which need not be valid."""
    return type(found) is dict and len(found) == 1 and bool(_TYPE_TAG.fullmatch(str(*found)))


def _is_plain(collection: Any) -> bool:
    """Whether no part of a list or dict has a type, at any depth."""
    for part in collection.values() if type(collection) is dict else collection:
        if has_type(part) or (type(part) in (list, dict) and not _is_plain(part)):
            return False
    return True


def is_typed(found: Any) -> bool:
    """Whether this is a valid ``AttributeValue``."""
    if type(found) is dict and len(found) == 1:
        with suppress(ValueError):
            attribute_value(found)
            return True
    return False


def collection_in(cell: str) -> Any:
    """The list or map of typed values in a cell, or None."""
    if _COLLECTION.match(cell):
        with suppress(ValueError):
            return attribute_value({"L" if cell[0] == "[" else "M": json.loads(cell)})
    return None


def has_collections(rows: str) -> bool:
    """Whether a cell of this CSV is a list or map of typed values."""
    with suppress(RecursionError):  # reported when the reader reaches its line
        return any(collection_in(it[1].replace('""', '"')) for it in _QUOTED_CELL.finditer(rows))
    return False


class CellValues:
    """Converts the cells of a table in CSV, which the console may have written.

    Args:
        declared: the types of ``--columns``.
        keys: the key columns, which are text unless they have a type.
        tags: the types in the header, by column.
        is_console: whether the file is known to be the console's, so that ``[]`` is a list.
    """

    def __init__(
        self,
        declared: dict[str, CqlType],
        keys: tuple[str, ...],
        tags: dict[str, str],
        is_console: bool,
    ) -> None:
        self._declared = declared
        self._keys = keys
        self._tags = tags
        self._is_console = is_console or bool(tags)
        self._fitting: dict[str, list[CqlType]] = {}  # by column, the types that fit all cells

    def value(self, column: str, cell: str) -> Any:
        """The value of a cell. Raises ``ValueError``."""
        kind = self._declared.get(column)
        tag = self._tags.get(column)
        cannot_be_text = not kind.is_text if kind else tag in ("N", "BOOL")
        if cell == "null" and cannot_be_text:
            return None
        if kind:
            # Only a collection has ``parts``, the types of its elements. One that is not in the
            # console's spelling is left to ``cell_value``, like any other declared cell.
            found = _declared_collection(column, kind, cell) if kind.parts else None
            return found or cell_value(column, kind, cell)
        if not tag:
            self._note_types(column, cell)
            if column in self._keys:
                return cell
        if tag in ("S", "N", "B"):
            return attribute_value({tag: cell}) if cell or tag == "S" else None
        if tag == "BOOL":
            return cell_value(column, CqlType("boolean"), cell)
        if tag == "NULL":
            return None
        if found := collection_in(cell):
            self._is_console = True  # so from now on, ``[]`` and ``{}`` are collections too
            return found
        return json.loads(cell) if self._is_console and _EMPTY_COLLECTION.fullmatch(cell) else cell

    def _note_types(self, column: str, cell: str) -> None:
        """Narrow the types whose spelling fits every cell of this column so far."""
        is_absent = cell in ("", "null") and column not in self._keys
        if not is_absent and (kinds := self._fitting.get(column, _SPELLINGS)):
            self._fitting[column] = [it for it in kinds if _SPELLINGS[it].fullmatch(cell)]

    def warn_of_untyped_columns(self, is_quoted: bool) -> None:
        """Warn of columns that were imported as text, but look like another type. ``is_quoted``
        says that all cells were in quotes, which suggests a file of the console."""
        found = {column: kinds[0] for column, kinds in self._fitting.items() if kinds}
        if found and (is_quoted or self._is_console):
            _log.warning(
                "the file looks like the CSV of DynamoDB's console, which has no types. So its "
                "numbers, booleans and sets stay text, in which 10 precedes 9. To convert them, "
                "import into an empty bucket with %s",
                option("--columns", columns_text(self._declared | found)),
            )


def _declared_collection(column: str, kind: CqlType, cell: str) -> Any:
    """The collection in a cell if it has the console's spelling, and otherwise None."""
    if kind.name != "set":
        return collection_in(cell)
    (member_type,) = kind.parts
    is_in_brackets = cell[:1] + cell[-1:] in ("{}", "[]")
    if is_in_brackets and not member_type.parts:
        with suppress(json.JSONDecodeError):
            members = json.loads(f"[{cell[1:-1]}]")
            if all(type(it) is str for it in members):
                return {cell_value(column, member_type, it) for it in members}
    return None

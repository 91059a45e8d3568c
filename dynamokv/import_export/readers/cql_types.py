"""The types of CQL, and a recursive-descent parser of their values as cqlsh prints them.

A CSV file has only text, so the user of an import declares the types, as in
``--columns 'id uuid, tags set<text>'``. ``parse_columns`` reads that option, and ``cell_value``
then converts each cell, such as ``{'a', 'b'}``, to a Python value.

Rules:
    - Only the user declares the type of a column. It is never guessed from the cells, so ``007`` in
      a text column stays text.
    - Only cqlsh's default spellings are read. ``1,5`` or a time without a zone is ambiguous.
    - On Linux, cqlsh does not pad the year of a timestamp. So a year of one or three digits is
      accepted. A year of two digits is refused, because in other programs' files, ``26`` means
      2026.
    - ``time``, ``duration`` and ``inet`` stay text, because no stored type holds them exactly.
"""

from __future__ import annotations

import re
import reprlib
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import date, datetime
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

from dynamokv import limits
from dynamokv.errors import UsageError
from dynamokv.util.classes import NamedTuple

NUMBER: Final = r"[-+]?(?:[0-9]++\.?[0-9]*+|\.[0-9]++)(?:[eE][-+]?[0-9]{1,9})?"

_DAY: Final = r"\d{4}-\d\d-\d\d"
_TEXTS: Final = ("text", "varchar", "ascii", "inet", "time", "duration")
_SCALARS: Final[dict[str, tuple[re.Pattern[str], Callable[[str], Any], str]]] = {
    name: (re.compile(pattern), read, example)
    for names, pattern, read, example in (
        ("int bigint smallint tinyint varint counter", r"[-+]?[0-9]+", int, "1234"),
        ("decimal", NUMBER, Decimal, "1234.5"),
        ("float double", rf"{NUMBER}|NaN|-?Infinity", float, "1234.5"),
        ("boolean", r"(?i)true|false", lambda it: it.lower() == "true", "True"),
        ("blob", r"0x[0-9a-fA-F]*", lambda it: bytes.fromhex(it[2:]), "0x00ff"),
        ("uuid timeuuid", r"[-0-9a-fA-F]{36}", UUID, str(UUID(int=0))),
        ("date", _DAY, date.fromisoformat, "2026-12-20"),
        (
            "timestamp",
            r"(\d|\d{3,4})-\d\d-\d\d[ T][\d:.]+(Z|[-+][\d:]+)",
            lambda it: datetime.fromisoformat("0" * (4 - it.index("-")) + it),
            "2026-12-20 12:00:00.000+0000",
        ),
    )
    for name in names.split()
}
"""By type: the form of a value, what converts it, and an example."""

_BRACKETS: Final = {"list": "[]", "set": "{}", "map": "{}", "tuple": "()"}
_WORD: Final = re.compile(r'"(?:[^"]|"")+"|[^\s,<>"]+|\S')
_LITERAL: Final = re.compile(r"'(?:[^']|'')*+'|\d\d:\d\d:[\d.]+|[\w.+-]+|\S")


class CqlType(NamedTuple):
    """A type, with the types of its parts if it is a collection."""

    name: str
    parts: tuple[CqlType, ...] = ()

    @property
    def is_text(self) -> bool:
        """Whether this type is stored as text, so that every cell is valid without conversion."""
        return self.name in _TEXTS

    def __str__(self) -> str:
        return f"{self.name}<{', '.join(map(str, self.parts))}>" if self.parts else self.name


TEXT: Final = CqlType("text")


class _Tokens:
    """The tokens of a text. ``next`` is empty at its end."""

    def __init__(self, pattern: re.Pattern[str], text: str) -> None:
        self._rest = (it[0] for it in pattern.finditer(text))
        self.next = next(self._rest, "")

    def take(self) -> str:
        taken = self.next
        self.next = next(self._rest, "")
        return taken

    def expect(self, wanted: str) -> None:
        if (found := self.take()) != wanted:
            names = [reprlib.repr(it) if it else "the end" for it in (wanted, found)]
            raise ValueError("expected {}, found {}".format(*names))

    def until(self, closing: str) -> Iterator[int]:
        """Yield the index of each part of a comma-separated list that ends with ``closing``. The
        caller consumes the part's tokens before it asks for the next index."""
        index = 0
        while self.next != closing:
            if index:
                self.expect(",")
            yield index
            index += 1
        self.take()


def parse_columns(text: str) -> dict[str, CqlType]:
    """The columns of a text such as ``id uuid, tags set<text>``. Raises ``UsageError``."""
    tokens = _Tokens(_WORD, text)
    columns = dict[str, CqlType]()
    try:
        for _ in tokens.until(""):
            if (name := _unquoted(tokens.take())) in ("", ",", *columns):
                raise ValueError(f"the name {name!r} is empty or repeated")
            columns[name] = TEXT if tokens.next in (",", "") else _type(tokens)
    except ValueError as error:
        raise UsageError(
            f"--columns must list names and CQL types, as in 'id uuid, tags set<text>': {error}"
        ) from None
    return columns


def columns_text(columns: dict[str, CqlType]) -> str:
    """The reverse of ``parse_columns``."""
    return ", ".join(f"{_quoted(name)} {kind}" for name, kind in columns.items())


def _quoted(name: str) -> str:
    return name if name.isidentifier() else '"{}"'.format(name.replace('"', '""'))


def _unquoted(word: str) -> str:
    return word[1:-1].replace('""', '"') if word.startswith('"') else word


def _type(tokens: _Tokens, depth: int = 0) -> CqlType:
    if depth > limits.VALUE_DEPTH_MAX:
        raise ValueError(f"a type is nested deeper than {limits.VALUE_DEPTH_MAX} levels")
    if (name := tokens.take().lower()) in (*_SCALARS, *_TEXTS):
        return CqlType(name)
    if name not in ("frozen", *_BRACKETS):
        raise ValueError(
            f"unknown type {name!r}; declare a vector as a list, and a column with a user-defined "
            "type as text. A name with spaces needs double quotes"
        )
    tokens.expect("<")
    parts = tuple([_type(tokens, depth + 1) for _ in tokens.until(">")])
    needed = 2 if name == "map" else 1
    is_valid = bool(parts) if name == "tuple" else len(parts) == needed
    if not is_valid:
        raise ValueError(f"{name} cannot have {len(parts)} types")
    return parts[0] if name == "frozen" else CqlType(name, parts)


def cell_value(column: str, kind: CqlType, cell: str) -> Any:
    """The value of a cell. An empty one is None, unless it is text. Raises ``ValueError``."""
    if not cell and not kind.is_text:
        return None
    try:
        if not kind.parts:
            return _scalar(kind, cell)
        value = _literal(kind, tokens := _Tokens(_LITERAL, cell))
        tokens.expect("")
    except ValueError as error:
        raise ValueError(f"the column {column!r} ({kind.name} in --columns): {error}") from None
    return value


def _scalar(kind: CqlType, text: str) -> Any:
    if kind.is_text:
        return text
    pattern, read, example = _SCALARS[kind.name]
    if pattern.fullmatch(text):
        with suppress(ValueError):
            return read(text)
    if kind.name in ("date", "timestamp") and re.match(r"-?(?!\d{4}-)\d+-\d\d-\d\d", text):
        example += " (write the year with four digits, or declare the column as text)"
    elif kind.name == "timestamp":
        example += " (declare days as date, and times without a zone as text)"
    raise ValueError(f"expected {kind.name} of the form {example}, found {reprlib.repr(text)}")


def _literal(kind: CqlType, tokens: _Tokens) -> Any:
    if tokens.next in (",", ")"):  # how COPY writes a null in a tuple
        return None
    if not kind.parts:
        token = tokens.take()
        if len(token) > 1 and token.startswith("'"):
            return _scalar(kind, token[1:-1].replace("''", "'"))
        if token in ("null", "None"):
            return None
        if not token or kind.name in ("text", "varchar", "ascii"):
            raise ValueError(f"expected a literal of {kind.name}, found {reprlib.repr(token)}")
        return _scalar(kind, token)
    opening, closing = tuple(_BRACKETS[kind.name])
    tokens.expect(opening)
    items = []
    for index in tokens.until(closing):
        # Each part of a tuple has its own type. A tuple with too many parts is refused below.
        position = index % len(kind.parts) if kind.name == "tuple" else 0
        item = _literal(kind.parts[position], tokens)
        if kind.name == "map":
            tokens.expect(":")
            item = _frozen(item), _literal(kind.parts[1], tokens)
        items.append(item)
    if kind.name == "tuple":
        if len(items) != len(kind.parts):
            raise ValueError(f"the tuple has {len(items)} parts, not {len(kind.parts)}")
        return tuple(items)
    if kind.name == "set":
        return set(map(_frozen, items))
    return dict(items) if kind.name == "map" else items


def _frozen(value: Any) -> Any:
    """A hashable form of a value, for use as a member of a set or as a key of a map."""
    if type(value) in (list, tuple, dict):
        return tuple(map(_frozen, value.items() if type(value) is dict else value))
    return frozenset(value) if type(value) is set else value

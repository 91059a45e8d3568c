r"""A streaming reader of the CSV that cqlsh's ``COPY TO`` writes.

cqlsh first formats a text as for a terminal, with ``\\`` and ``\n``. Its CSV writer then puts a
backslash before each quote, and since Python 3.10 before each backslash too (CASSANDRA-21131). The
csv module cannot read this, because it takes ``\n`` for ``n``.

Rules:
    - ``\\n`` is a line end in one file, and a backslash and a letter in another. So a cell with a
      backslash is refused, unless the user says which it is.
    - The first row is a header if it has the name of a known column. It must then have them all, so
      that a misspelt name does not turn the header into a row.
    - The delimiter is the only one with which the first row fits.
    - Spaces are data, and an empty cell is null.
"""

from __future__ import annotations

import re
from contextlib import suppress
from functools import cache
from typing import Any, Final

from dynamokv.backup.exchange.cql_types import TEXT, cell_value
from dynamokv.backup.exchange.csv_reader import DELIMITERS, refuse_rounded, skip_preamble
from dynamokv.backup.exchange.file_input import Entries, PeekableFile, Text, located
from dynamokv.backup.exchange.tables import TableSchema, check_header

_ESCAPE: Final = re.compile(r"\\(x[0-9a-f]{2}|.?)", re.DOTALL)
_ESCAPED: Final = {"\\": "\\", '"': '"', "n": "\n", "r": "\r", "t": "\t"}
_ROW: Final = re.compile(r'(?:[^"\\\r\n]++|\\.|"(?:[^"\\]++|\\.)*+")*+', re.DOTALL)


def read_copy(
    content: PeekableFile, schema: TableSchema, delimiter: str | None, backslashes: int | None
) -> Entries:
    """The cells of each row that is not blank, by their columns."""
    text, start, names = Text(content), 1, list[str]()
    with located(lambda: f"line {start}"):
        skip_preamble(text)
        while True:
            start = text.line
            if (row := _next_row(text)) is None:
                return
            if not row.strip(f" {delimiter or ''}"):
                continue
            text.begin_entry()
            delimiter = delimiter or _delimiter(row, schema)
            cells = _cells(row, delimiter)
            if not names:
                is_header = not schema.types or _is_header(cells, schema)
                names = cells if is_header else list(schema.types)
                _check_names(names, schema)
                if is_header:
                    continue
            found = _typed(names, cells, schema, backslashes)
            for name in (*(schema.keys or ["key"]), *schema.sort_keys):
                if type(key := found[name]) is str and f'"{key}"' not in row:
                    refuse_rounded(key)
            yield f"line {start}", found


def _next_row(text: Text) -> str | None:
    """The text of a row without its line end; None at the end of the file."""
    while True:
        end = _ROW.match(text.buffer, text.at).end()  # type: ignore[union-attr]
        if text.buffer.startswith(("\r", "\n"), end):
            row = text.take(end - text.at)
            text.take(len(text.peek_line()))
            return row
        if not text.read_more():
            if end < len(text.buffer):
                raise ValueError("a quote or an escape does not end: is the file cut off?")
            return text.take(end - text.at) or None


@cache
def _cell_pattern(delimiter: str) -> re.Pattern[str]:
    mark = re.escape(delimiter)
    return re.compile(rf'(?s)(?:"((?:[^"\\]++|\\.)*+)"|((?:[^"\\{mark}]++|\\.)*+))({mark}|\Z)')


def _cells(row: str, delimiter: str) -> list[str]:
    """The cells, without their quotes but with their escapes."""
    pattern, cells, at = _cell_pattern(delimiter), list[str](), 0
    while found := pattern.match(row, at):
        cells.append(found[1] or found[2] or "")
        if not found[3]:
            return cells
        at = found.end()
    raise ValueError(
        f"cell {len(cells) + 1} has a quote without a backslash, which COPY does not write by "
        "default: pass --format csv for a file with doubled quotes"
    )


def _is_header(cells: list[str], schema: TableSchema) -> bool:
    known = {name.lower() for name in (*schema.keys, *schema.types)} or {"key"}
    return any(cell.strip().lower() in known for cell in cells)


def _delimiter(row: str, schema: TableSchema) -> str:
    splits = {}
    for delimiter in reversed(DELIMITERS):  # for a single column, the comma remains
        with suppress(ValueError):
            splits[tuple(_cells(row, delimiter))] = delimiter
    splits = {cells: it for cells, it in splits.items() if len(cells) > 1 or it == ","}
    fitting = [it for cells, it in splits.items() if _is_header(list(cells), schema)]
    fitting = fitting or [it for cells, it in splits.items() if len(cells) == len(schema.types)]
    if len(fitting) > 1:
        raise ValueError(f"the delimiter may be {fitting[0]!r} or {fitting[1]!r}: pass --delimiter")
    if not fitting:
        raise ValueError(
            f"the first row, with {len(_cells(row, ','))} cells between commas, is no header with "
            "the column of --key-column. Remove any title. Without a header, --columns must list "
            "all columns in the file's order, as in 'id uuid, age int'"
        )
    if 0 < row.count(fitting[0]) == row.count(f"{fitting[0]} "):
        raise ValueError("a space follows each delimiter: remove these, or pass --delimiter")
    return fitting[0]


def _check_names(names: list[str], schema: TableSchema) -> None:
    if any(not name or name != name.strip() for name in names):
        raise ValueError("a name in the header is empty, or has spaces around it")
    check_header(names, schema)
    if not schema.keys and {*names} - {schema.expires} != {"key", "value"}:
        raise ValueError("name the partition key with --key-column")


def _typed(
    names: list[str], cells: list[str], schema: TableSchema, backslashes: int | None
) -> dict[str, Any]:
    if len(cells) != len(names):
        raise ValueError(f"the row has {len(cells)} cells, but the table has {len(names)} columns")
    if {*cells} == {*names}:
        raise ValueError("only the first row may be a header: remove this row, or a title above it")
    row = dict.fromkeys(names)
    for name, cell in zip(names, cells, strict=True):
        if cell:
            row[name] = cell_value(name, schema.types.get(name, TEXT), _text(cell, backslashes))
    return row


def _text(cell: str, backslashes: int | None) -> str:
    text = _ESCAPE.sub(_unescaped, cell)
    if "\\" not in text or backslashes == 2:
        return text
    if backslashes is None:
        raise ValueError(
            "a cell has backslashes, which versions of cqlsh write differently: pass --backslashes "
            "4 if the file has four for one, as on Python 3.10 and later, or else --backslashes 2"
        )
    return _ESCAPE.sub(_unescaped, text)


def _unescaped(escape: re.Match[str]) -> str:
    if len(code := escape[1]) > 1:
        return chr(int(code[1:], 16))
    if code not in _ESCAPED:
        raise ValueError(
            f"COPY writes no backslash before {code!r}: check --backslashes, or pass --format csv"
        )
    return _ESCAPED[code]

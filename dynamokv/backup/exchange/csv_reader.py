"""A streaming reader of CSV (RFC 4180), as spreadsheets save it.

Rules:
    - The first row names the columns. The delimiter is the one with which it has a column ``key``.
    - Cells stay text, so that ``007`` keeps its zeros.
    - Without a column ``value``, the value is a dict of the columns that are no fields of an entry.
    - A row with more or fewer cells than the first is refused: its cells may be in wrong columns.
"""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final

from dynamokv.backup.exchange.entries import FIELDS, Foreign
from dynamokv.backup.exchange.streams import Content, Entries, Text, located

DELIMITERS: Final = ",;\t|"

LINES_MAX: Final = 1 << 20
"""Lines of an entry, with the blank rows before it: as many as a value or a spreadsheet has."""

HEADER_CHARACTERS: Final = 1 << 14
"""How far a first row of several lines is searched for the column ``key``."""

_EXCEL_HINT: Final = re.compile(r'"?sep=."?\s*')
_BLANK_ROWS: Final = re.compile(rf"[\s{DELIMITERS}]*[\r\n]")
_FLAGS: Final = {"true": True, "false": False}


def read_rows(content: Content) -> Entries:
    """One entry from each row that is not blank."""
    text, start = Text(content), 1
    with located(lambda: f"line {start}"):
        if _EXCEL_HINT.fullmatch(line := text.peek_line()):
            text.take(len(line))
        while text.peek_line() and (blank := _BLANK_ROWS.match(text.buffer, text.at)):
            text.take(len(blank[0]))
        if not text.peek_line().strip():
            return
        start = text.line
        try:
            rows = csv.reader(_lines(text), delimiter=_delimiter(text), strict=True)
            columns = _columns(next(rows))
            start = text.line
            for row in rows:
                if any(row):
                    yield f"line {start}", _entry(columns, row)
                    text.begin_entry()
                start = text.line
        except csv.Error as error:
            raise ValueError(f"the row is not valid CSV ({error}): check its quotes") from None


def _lines(text: Text) -> Iterator[str]:
    count = 0
    while line := text.peek_line():
        count = count + 1 if text.entry_size else 1
        if count > LINES_MAX:
            raise ValueError(f"the entry does not end within {LINES_MAX:,} lines")
        # The limit of the csv module is global, so it is raised only for a file that needs it.
        if (size := text.entry_size + len(line)) > csv.field_size_limit():
            csv.field_size_limit(2 * size)
        yield text.take(len(line))


def _delimiter(text: Text) -> str:
    """The delimiter of the row that begins here, whose quoted names may span several lines."""
    with suppress(ValueError):  # damage is reported when the reader reaches its line
        while len(text.buffer) - text.at < HEADER_CHARACTERS and text.read_more():
            pass
    size = max(HEADER_CHARACTERS, len(text.peek_line()))
    head = text.buffer[text.at : text.at + size]
    for delimiter in DELIMITERS:
        with suppress(csv.Error):
            names = next(csv.reader(io.StringIO(head, newline=""), delimiter=delimiter))
            if "key" in (name.strip().lower() for name in names):
                return delimiter
    raise ValueError("the first row must name the columns, and one of them 'key', as in: key,value")


def _columns(header: list[str]) -> list[str]:
    names = [name.strip() for name in header]
    columns = [name.lower() if name.lower() in FIELDS else name for name in names]
    named = [name for name in columns if name]
    if len(set(named)) < len(named):
        raise ValueError("two columns have the same name")
    others = [name for name in named if name not in FIELDS]
    if "value" in columns and others:
        raise ValueError(
            f"unknown column {others[0]!r}: remove it, or rename the column 'value' to store each "
            "row as a dict"
        )
    if "value" not in columns and not others:
        raise ValueError("the file has no column 'value', and no other column with data")
    return columns


def _entry(columns: list[str], row: list[str]) -> dict[str, Any]:
    if len(row) != len(columns):
        raise ValueError(f"the row has {len(row)} cells, but the first row has {len(columns)}")
    if any(cell and not name for name, cell in zip(columns, row, strict=True)):
        raise ValueError("the row has a cell in a column without a name: name or remove the column")
    cells = {name: cell for name, cell in zip(columns, row, strict=True) if name}
    if not cells["key"]:
        raise ValueError("the row's cell in the column 'key' is empty")
    entry = {name: _field(name, cell) for name in FIELDS if (cell := cells.get(name))}
    others = {name: cell for name, cell in cells.items() if name not in FIELDS}
    return entry | {"value": Foreign(cells.get("value", others))}


def _field(name: str, cell: str) -> Any:
    """A cell as the type of its field. If it is none, it stays text, which the field refuses."""
    if name in ("atomic", "set"):
        return _FLAGS.get(cell.lower(), cell)
    if name == "ttl" and re.fullmatch(r"-?\d+(\.\d+)?", cell.strip()):
        return float(cell)
    return cell

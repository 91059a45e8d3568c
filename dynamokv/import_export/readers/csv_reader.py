"""A streaming reader of CSV (RFC 4180), as spreadsheets save it.

It reads two kinds of file. By default, each row is an *entry*: one key, whose *fields* are columns
such as ``key``, ``value``, ``bucket`` and ``ttl``. If the user names key columns (``schema.keys``),
the file is a table from another database. Each row is then a record of that table, and is yielded
whole as a dict.

``Text`` is a position in the file: ``peek_line`` and ``look_ahead`` show what follows, and ``take``
uses it up. It limits the size of an entry, which it counts from ``begin_entry``.

Rules:
    - The first row names the columns, in any letter case. The delimiter is found by trying which
      one gives that row a column ``key``.
    - Cells stay text, so that ``007`` keeps its zeros.
    - Without a column ``value``, the value is a dict of the columns that are not fields of an
      entry.
    - ``partition_key`` and ``sort_key`` are fields only if there is no column ``key``. ``counter``
      is a field only if there is a column ``value``. In other files, columns of these names are
      data.
    - A row with more or fewer cells than the first is refused: its cells may be in wrong columns.
    - Spaces are data, as in RFC 4180. The spaces around an unquoted cell are dropped only if the
      first row has a space at each delimiter, or if the column's type is not text.
    - What a spreadsheet may have spoilt is refused: a key such as ``1.2E+15``, which was rounded; a
      ``ttl`` such as ``1.500``, whose point may separate thousands; and a row of totals.
    - A cell with a backslash before each quote is refused, because that is Cassandra's dialect.
    - In the rows of a table, only the key columns are fields. The other cells may hold lists and
      maps, as DynamoDB's web console saves them.
"""

from __future__ import annotations

import csv
import io
import re
import reprlib
from collections.abc import Iterator
from contextlib import suppress
from itertools import pairwise
from typing import Any, Final

from dynamokv.import_export.advice import NeedsOption
from dynamokv.import_export.entries import FIELDS, ITEM_FIELDS, Decoded
from dynamokv.import_export.readers.dynamodb_types import (
    TYPED_COLUMN,
    CellValues,
    collection_in,
    has_collections,
)
from dynamokv.import_export.readers.file_input import Entries, PeekableFile, Text, located
from dynamokv.import_export.tables import TableSchema, check_header, key_correction
from dynamokv.util.classes import NamedTuple
from dynamokv.util.logs import get_logger

DELIMITERS: Final = ",;\t|"

LINES_MAX: Final = 1 << 20
"""The most lines of one entry, including the blank rows before it. A value of 1 MiB cannot have
more lines than this, and a spreadsheet cannot have more rows."""

HEADER_CHARACTERS: Final = 1 << 14
"""How many characters at the start of a file are searched for the column ``key``, and for signs
that DynamoDB's console wrote the file."""

_EXCEL_HINT: Final = re.compile(r'"?sep=."?\s*')
_BLANK_ROWS: Final = re.compile(rf"[\s{DELIMITERS}]*[\r\n]")
_KEY_FIELDS: Final = ("key", *ITEM_FIELDS)
_FLAG_FIELDS: Final = ("atomic", "set", "counter")
_FLAGS: Final = {"true": True, "false": False}
_SPACES: Final = re.compile(" *")
_NUMBER: Final = re.compile(r"-?\d+(\.\d+)?")
_COUNT: Final = re.compile(r"-?[0-9]+")
_THOUSANDS: Final = re.compile(r"[1-9]\d{0,2}\.\d{3}")
_ROUNDED: Final = re.compile(r"\d([.,]\d+)?[Ee]\+\d\d")
"""How a spreadsheet shows and saves a number of many digits."""

_TOTAL: Final = re.compile(r"(?i)((grand|sub) ?)?(totals?|sum):?")

_BARE_QUOTE: Final = re.compile(r'(?<!\\)"')
_OF_ENTRIES: Final = TableSchema(keys=(), sort_keys=(), expires=None, types={})

_log = get_logger("dynamokv.backup")


class _Cell(NamedTuple):
    """A cell, and the blank space around it that is not in quotes."""

    before: str
    text: str
    after: str
    is_quoted: bool


def skip_preamble(text: Text) -> None:
    """Use up what spreadsheets put before the first row."""
    if _EXCEL_HINT.fullmatch(line := text.peek_line()):
        text.take(len(line))
    while text.peek_line() and (blank := _BLANK_ROWS.match(text.buffer, text.at)):
        text.take(len(blank[0]))


def read_rows(
    content: PeekableFile,
    schema: TableSchema = _OF_ENTRIES,
    delimiter: str | None = None,
    is_console: bool = False,
) -> Entries:
    """One entry, or one row of a table, from each row that is not blank. ``is_console`` says that
    the file is known to come from DynamoDB's web console."""
    text = Text(content)
    start = 1
    with located(lambda: f"line {start}"):
        skip_preamble(text)
        if not text.peek_line().strip():
            return
        start = text.line
        try:
            rows = _rows(text, _delimiter(text, schema.keys, delimiter or DELIMITERS))
            is_console = is_console or has_collections(text.look_ahead(HEADER_CHARACTERS))
            table = _Columns(next(rows), schema, is_console)
            start = text.line
            for row in rows:
                if any(cell.text for cell in row):
                    yield f"line {start}", table.entry(row, start)
                    text.begin_entry()
                start = text.line
            table.finish()
        except csv.Error as error:
            raise ValueError(
                f"the row is not valid CSV ({error}): check its quotes, and remove any space after "
                "a closing one; if backslashes escape them, pass --format cassandra"
            ) from None


def _rows(text: Text, delimiter: str) -> Iterator[list[_Cell]]:
    """The rows. The csv module does not tell which cells had quotes, so the raw lines of each row
    are kept, and scanned again for quotes and spaces."""
    lines: list[str] = []
    reader = csv.reader(
        _lines(text, lines), delimiter=delimiter, skipinitialspace=True, strict=True
    )
    for row in reader:
        source = "".join(lines)
        at = 0  # where the next cell begins in ``source``
        cells = []
        lines.clear()
        for found in row:
            spaces = _SPACES.match(source, at)[0]  # type: ignore[index]
            at += len(spaces)
            if source.startswith('"', at):
                cells.append(_Cell(before=spaces, text=found, after="", is_quoted=True))
                at += found.count('"') + len('""')  # its doubled quotes, and those around it
            else:
                if '"' in found and not _BARE_QUOTE.search(found):
                    raise ValueError(
                        "a cell has a backslash before each quote, as Cassandra's COPY writes it: "
                        "pass --format cassandra, or quote the cell to keep its backslashes"
                    )
                bare = found.strip()
                before, _, after = found.partition(bare) if bare else (found, "", "")
                cells.append(_Cell(spaces + before, bare, after, is_quoted=False))
            at += len(found) + len(delimiter)
        yield cells


def _lines(text: Text, taken: list[str]) -> Iterator[str]:
    """The lines of the file, each of which is also appended to ``taken``."""
    count = 0
    while line := text.peek_line():
        # ``entry_size`` counts the characters since ``begin_entry``, so 0 means a new entry.
        count = count + 1 if text.entry_size else 1
        if count > LINES_MAX:
            raise ValueError(f"the entry does not end within {LINES_MAX:,} lines")
        # The limit of the csv module is global, so it is raised only for a file that needs it.
        if (size := text.entry_size + len(line)) > csv.field_size_limit():
            csv.field_size_limit(2 * size)
        taken.append(text.take(len(line)))
        yield line


def _delimiter(text: Text, keys: tuple[str, ...], choices: str) -> str:
    """The delimiter of the row that begins here, whose quoted names may span several lines."""
    head = text.look_ahead(max(HEADER_CHARACTERS, len(text.peek_line())))
    for delimiter in choices:
        with suppress(csv.Error):
            lines = io.StringIO(head, newline="")
            names = next(csv.reader(lines, delimiter=delimiter, skipinitialspace=True))
            names = [*_type_tags(names, keys)] or names
            ways_to_name_a_key = [[keys[0].lower()]] if keys else [["key"], ITEM_FIELDS]
            if any(map(_lowered(names).issuperset, ways_to_name_a_key)):
                return delimiter
    if keys:
        raise NeedsOption(
            f"the first row must name the columns, and one of them {keys[0]!r} (remove any title "
            "above that row); for Cassandra's COPY, pass --format cassandra"
            f"{key_correction(text.peek_line(), keys[0], choices)}"
        )
    raise ValueError(
        "the first row must name the columns, and one of them 'key', as in: key,value (remove any "
        "title above that row); ordered items have 'partition_key' and 'sort_key' instead. "
        "--key-column names another column, and --format cassandra reads a COPY without a header"
    )


def _type_tags(header: list[str], keys: tuple[str, ...]) -> dict[str, str]:
    """The type of each column, from a header such as ``id (S),age (N)``, which DynamoDB's older
    console writes. The result is empty unless every name has a type, and the user has named the key
    column without its type."""
    matches = filter(None, map(TYPED_COLUMN.fullmatch, header))
    tags = {found[1]: found[2] for found in matches}  # the column's name, and its type
    return tags if len(tags) == len(header) and keys and keys[0] in tags else {}


def _lowered(header: list[str]) -> set[str]:
    return {name.strip().lower() for name in header}


def _fields(header: list[str]) -> tuple[str, ...]:
    """The names that are fields of an entry in a file with this first row."""
    names = _lowered(header)
    if "key" not in names:
        return FIELDS + ITEM_FIELDS
    return (*FIELDS, "counter") if "value" in names else FIELDS


def _columns(header: list[str], fields: tuple[str, ...]) -> list[str]:
    names = [name.strip() for name in header]
    columns = [name.lower() if name.lower() in fields else name for name in names]
    named = [name for name in columns if name]
    if len(set(named)) < len(named):
        raise ValueError("two columns have the same name")
    others = [name for name in named if name not in fields]
    if "value" in columns and others:
        raise ValueError(
            f"unknown column {others[0]!r}: remove it, or rename the column 'value' to store each "
            "row as a dict"
        )
    if "value" not in columns and not others:
        raise ValueError("the file has no column 'value', and no other column with data")
    return columns


def _as_named(header: list[str], schema: TableSchema) -> list[str]:
    """The header, with the user's spelling of each name that differs only in its letter case."""
    named = (*schema.keys, *schema.sort_keys, *schema.types, schema.expires)
    spellings = {name.lower(): name for name in named if name and name not in header}
    return [name if name in named else spellings.get(name.lower(), name) for name in header]


class _Columns:
    """Makes entries of the rows that follow this first row."""

    def __init__(self, header: list[_Cell], schema: TableSchema, is_console: bool) -> None:
        names = [cell.text.strip() for cell in header]
        expires = (schema.expires or "").lower()
        self._schema = schema
        if schema.keys:
            self._fields = self._keys = (*schema.keys, *schema.sort_keys)
            tags = _type_tags(names, schema.keys)
            self._columns = names = _as_named([*tags] or names, schema)
            self._values = CellValues(schema.types, self._keys, tags, is_console)
            check_header([name for name in names if name], schema)
        else:
            self._fields = (*_fields(names), expires) if expires else _fields(names)
            self._keys = _KEY_FIELDS
            self._columns = _columns(names, self._fields)
            check_header([name for name in self._columns if name], schema._replace(expires=expires))
        # The header has a space at each delimiter, so spaces around cells are layout.
        self._is_spaced = all(left.after or right.before for left, right in pairwise(header))
        self._has_warned = False
        # All cells so far had quotes, which suggests a file from DynamoDB's console.
        self._is_quoted = all(cell.is_quoted for cell in header)

    def finish(self) -> None:
        """After the last row, warn of text columns whose cells all look like another type."""
        if self._schema.keys:
            self._values.warn_of_untyped_columns(self._is_quoted)

    def entry(self, row: list[_Cell], line: int) -> dict[str, Any]:
        """The entry of a row, or for a table the row as a dict. Raises ``ValueError``."""
        columns = self._columns
        if len(row) != len(columns):
            raise ValueError(f"the row has {len(row)} cells, but the first row has {len(columns)}")
        pairs = list(zip(columns, row, strict=True))
        if any(cell.text and not name for name, cell in pairs):
            raise ValueError(
                "the row has a cell in a column without a name: name or remove the column"
            )
        if _TOTAL.fullmatch(row[0].text) and not row[0].is_quoted and columns[0] in self._keys:
            _refuse_totals(row[0].text, [cell.text for name, cell in pairs if name])
        cells = {name: self._text(name, cell, line) for name, cell in pairs if name}
        if self._schema.keys:
            if all(name == cell for name, cell in cells.items()):
                raise ValueError("the header is repeated: remove this row")
            self._is_quoted = self._is_quoted and all(it.is_quoted for it in row if it.text)
            return {name: self._values.value(name, cell) for name, cell in cells.items()}
        if self._is_quoted:
            _refuse_typed_cells(cells)
        expires = self._schema.expires
        entry: dict[str, Any] = {expires: cells.pop(expires.lower()).strip()} if expires else {}
        entry |= {name: _field(name, cell) for name in self._fields if (cell := cells.get(name))}
        others = {name: cell for name, cell in cells.items() if name not in self._fields}
        if entry.get("counter") is True and _COUNT.fullmatch(count := cells["value"].strip()):
            return entry | {"value": int(count)}
        # ``Decoded`` tells the import not to read a key such as "$set" as a type tag.
        return entry | {"value": Decoded(cells.get("value", others))}

    def _text(self, name: str, cell: _Cell, line: int) -> str:
        """The text of a cell in the column of this name, with or without its surrounding spaces, as
        the module's rules say."""
        field = name if name in self._fields else None
        if field in self._keys:
            # A part of a sort key may be empty. ``tables.py`` refuses a sort key that is all empty.
            if cell.text or field not in self._schema.sort_keys:
                _check_key(name, cell)
        elif field in ("ttl", "expires", *_FLAG_FIELDS):
            return cell.text.strip()
        if cell.before and not cell.is_quoted and cell.text.startswith('"'):
            raise ValueError(f"a tab or a special space precedes the quote in the column {name!r}")
        if self._is_spaced or cell.is_quoted or not (cell.before or cell.after):
            return cell.text
        if (kind := self._schema.types.get(name)) and not kind.is_text:
            return cell.text
        if not self._has_warned:
            self._has_warned = True
            _log.warning(
                "line %d: the cell in the column %r %s with a space; such spaces are imported as "
                "they are written",
                line,
                name,
                "begins" if cell.before else "ends",
            )
        return cell.before + cell.text + cell.after


def _refuse_totals(key: str, cells: list[str]) -> None:
    """Refuse a row with a key such as "Total" if it has an empty cell. A spreadsheet's row of
    totals has sums, and leaves the columns of text empty."""
    if not all(cells):
        raise ValueError(
            f"the row {key!r} looks like the totals of a spreadsheet: remove it, or put its key in "
            "quotes to keep it"
        )


def _refuse_typed_cells(cells: dict[str, str]) -> None:
    """Refuse a cell with DynamoDB's typed JSON, which would be stored as text. This is for a file
    whose header is in quotes, as DynamoDB's console writes it."""
    with suppress(RecursionError):  # as text, a cell may have any depth
        if any(map(collection_in, cells.values())):
            raise NeedsOption(
                "a cell has DynamoDB's typed JSON: pass --key-column key to read it as a list or a "
                "dict, or remove the quotes of the first row to keep it as text"
            )


def _check_key(column: str, cell: _Cell) -> None:
    if not cell.text:
        raise ValueError(f"the row's cell in the column {column!r} is empty")
    if not cell.is_quoted:
        refuse_rounded(cell.text)


def refuse_rounded(key: str) -> None:
    """Raise ``ValueError`` for a key whose digits a spreadsheet has dropped."""
    if _ROUNDED.fullmatch(key):
        raise ValueError(
            f"the key {key} looks like a number that a spreadsheet has rounded: format the "
            "column as text, or put the key in quotes to keep it"
        )


def _field(name: str, cell: str) -> Any:
    """A cell as the type of its field. In a flag such as ``atomic``, a cell other than true or
    false stays text, and is refused later."""
    if name in _FLAG_FIELDS:
        return _FLAGS.get(cell.lower(), cell)
    return _seconds(cell) if name == "ttl" else cell


def _seconds(cell: str) -> float:
    if _THOUSANDS.fullmatch(cell):
        raise ValueError(
            f"the point in the ttl {cell} may separate thousands or decimals: write "
            f"{cell.replace('.', '')} or {cell}0"
        )
    if not _NUMBER.fullmatch(cell):
        raise ValueError(
            "the field 'ttl' must be seconds in plain digits, such as 86400 or 1.5, not "
            f"{reprlib.repr(cell)} (--expires-column ttl reads dates)"
        )
    return float(cell)

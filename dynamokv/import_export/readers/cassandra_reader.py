r"""A streaming reader of the CSV that cqlsh's ``COPY TO`` writes.

cqlsh first formats a text as for a terminal, with ``\\`` and ``\n``. Its CSV writer then puts a
backslash before each quote, and since Python 3.10 before each backslash too (CASSANDRA-21131). The
csv module cannot read this, because it takes ``\n`` for ``n``.

``schema`` has what the user has said about the columns: ``keys`` and ``sort_keys`` name the columns
of the primary key, and ``types`` has the CQL type of each column in ``--columns``, in that order.
``Text`` is a position in the file: ``buffer`` has the unused text from the offset ``at`` on,
``take`` uses text up, and ``read_more`` extends the buffer. ``NeedsOption`` is a ``ValueError``
that tells the user which option to pass.

Rules:
    - ``\\n`` is a line end in one file, and a backslash and a letter in another. So a cell with a
      backslash is refused, unless the user says with ``--backslashes`` which is meant.
    - The first row is a header if it has the name of a column that the user has named. The header
      must then have all the columns that the user has named, so that a misspelt name does not turn
      the header into a row. The exception is a row of data in which a cell happens to equal such a
      name (``_is_data``).
    - A first row that may be either a header or data is refused. So is a file without a header
      whose rows fit two orders of the columns: that of ``--columns``, and the default order of
      ``COPY``. By default, ``COPY`` writes the key columns and then the others in alphabetical
      order, not in the order of ``CREATE TABLE``. ``--as-listed`` settles both doubts.
    - Unless the user names the delimiter, each usual delimiter is tried on the first row. Exactly
      one of them must split that row into a header. If none does, exactly one must split it into
      one cell for each column.
    - A cell without backslashes may escape its quotes by doubling them, as with ``ESCAPE='"'``.
    - Spaces are data, except around the names of a header.
    - An empty cell is null. In a key, which cannot be null, it is empty text.
"""

from __future__ import annotations

import re
from contextlib import suppress
from functools import cache
from typing import Any, Final

from dynamokv.import_export.advice import NeedsOption, listed, option
from dynamokv.import_export.readers.cql_types import TEXT, cell_value, columns_text
from dynamokv.import_export.readers.csv_reader import DELIMITERS, refuse_rounded, skip_preamble
from dynamokv.import_export.readers.file_input import Entries, PeekableFile, Text, located
from dynamokv.import_export.tables import TableSchema, check_header, key_correction

EXCERPT_CHARACTERS: Final = 12
"""How many characters of a cell an error shows, before and after a backslash."""

_ESCAPE: Final = re.compile(r"\\(x[0-9a-f]{2}|.?)", re.DOTALL)
_ESCAPED: Final = {"\\": "\\", '"': '"', "n": "\n", "r": "\r", "t": "\t"}
_ROW: Final = re.compile(r'(?:[^"\\\r\n]++|\\.|"(?:[^"\\]++|\\.)*+")*+', re.DOTALL)
"""Matches up to the first line end that is neither escaped nor in quotes."""
_NAME: Final = re.compile(r" *[^\W\d][\w ]*")


def read_copy(
    content: PeekableFile,
    schema: TableSchema,
    delimiter: str | None,
    backslashes: int | None,
    as_listed: bool,
) -> Entries:
    """The cells of each row that is not blank, by their columns. ``as_listed`` says that the file
    has no header, and that its columns are in the order of ``--columns``."""
    text = Text(content)
    start = 1  # the line at which the present row begins
    names = list(schema.types) if as_listed else []
    is_order_in_doubt = False  # there is no header, and no row has shown the order of the columns
    begins_spaced = False  # in the first row, a space follows each delimiter
    with located(lambda: f"line {start}"):
        if as_listed:
            _check_names(names, schema)
        skip_preamble(text)  # what spreadsheets put before the first row
        while True:
            start = text.line
            if (row := _next_row(text)) is None:
                return
            if not row.strip(f" {delimiter or ''}"):
                continue
            text.begin_entry()  # the size of an entry is counted from here
            if not delimiter:
                delimiter = _delimiter(row, schema)
                begins_spaced = _is_spaced(row, delimiter)
            cells = _cells(row, delimiter)
            if not names:
                is_header = not schema.types or (
                    _is_header(cells, schema) and not _is_data(cells, schema)
                )
                names = [it.strip() for it in cells] if is_header else list(schema.types)
                if is_header:
                    _check_header(names, schema)
                    continue
                _check_names(names, schema)
                _refuse_possible_header(cells, schema)
                is_order_in_doubt = names != _default_order(schema)
            if begins_spaced and _is_spaced(row, delimiter):
                raise NeedsOption(
                    "a space follows each delimiter: remove these, or pass "
                    f"{option('--delimiter', delimiter)} to keep them"
                )
            if is_order_in_doubt:
                is_order_in_doubt = not _proves_listed_order(cells, schema, backslashes)
            values = _typed(names, cells, schema, backslashes)
            # Refuse an unquoted key such as ``1.2E+15``, which a spreadsheet has rounded.
            for name in (*(schema.keys or ["key"]), *schema.sort_keys):
                if type(key := values[name]) is str and f'"{key}"' not in row:
                    refuse_rounded(key)
            yield f"line {start}", values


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
    """Matches one cell. Its four groups are the text of a quoted cell with backslash escapes; the
    text of a quoted cell with doubled quotes; the text of an unquoted cell; and the delimiter,
    which is empty after the last cell."""
    mark = re.escape(delimiter)
    escaped = r'"((?:[^"\\]++|\\.)*+)"'
    doubled = r'"((?:[^"\\]++|"")*+)"'
    return re.compile(rf'(?s)(?:{escaped}|{doubled}|((?:[^"\\{mark}]++|\\.)*+))({mark}|\Z)')


def _cells(row: str, delimiter: str) -> list[str]:
    """The cells, without their quotes but with their escapes."""
    pattern = _cell_pattern(delimiter)
    cells = list[str]()
    at = 0
    while found := pattern.match(row, at):
        escaped, doubled, bare, mark = found.groups("")
        cells.append(escaped or doubled.replace('""', '"') or bare)
        if not mark:
            return cells
        at = found.end()
    raise ValueError(
        f"cell {len(cells) + 1} has a quote without a backslash, which COPY does not write by "
        "default: for another program's file, pass --format csv, which needs a header"
    )


def _is_header(cells: list[str], schema: TableSchema) -> bool:
    known = {name.lower() for name in (*schema.keys, *schema.types)} or {"key"}
    return any(cell.strip().lower() in known for cell in cells)


def _is_data(cells: list[str], schema: TableSchema) -> bool:
    """Whether a first row is data, although a cell is the name of a column."""
    known = {it.strip().lower() for it in cells} & {it.lower() for it in schema.types}
    return (
        len(cells) == len(schema.types)
        and 2 * len(known) <= len(cells)  # at most half of the cells are names of columns
        and known.isdisjoint(it.lower() for it in schema.keys)
        and not all(map(_NAME.fullmatch, cells))  # some cell cannot be a name at all
    )


def _refuse_possible_header(cells: list[str], schema: TableSchema) -> None:
    """Refuse a first row that may be a header, although it lacks the user's column names. A row of
    words may be a header with other names, such as ``User`` where the user wrote ``id``."""
    could_be_names = all(map(_NAME.fullmatch, cells))
    contain_the_names = all(
        _letters(name) in _letters(cell) for cell, name in zip(cells, schema.types, strict=False)
    )
    # In a column of another type, a header's name would fail to parse anyway.
    is_text = all(kind.is_text for kind in schema.types.values())
    if is_text and (could_be_names or contain_the_names):
        raise NeedsOption(
            f"the first row may be a header or data: {listed(cells)}. For a header, use its names "
            "in --columns and --key-column. For data in the order of --columns, pass --as-listed"
        )


def _letters(text: str) -> str:
    """Only the letters and digits of a text, in lower case."""
    return re.sub(r"[\W_]", "", text).lower()


def _default_order(schema: TableSchema) -> list[str]:
    """The columns as ``COPY`` writes them if it is given no list."""
    others = sorted(schema.types, key=str.lower)  # CQL folds names that are not in quotes
    return [*dict.fromkeys((*schema.keys, *schema.sort_keys, *others))]


def _proves_listed_order(cells: list[str], schema: TableSchema, backslashes: int | None) -> bool:
    """Whether a row fits only the column order of ``--columns``. Returns False if the default order
    of ``COPY`` gives the same values. Raises ``NeedsOption`` if the default order gives different
    values that are valid too."""
    order = [*schema.types]
    default = _default_order(schema)
    try:
        _typed(default, cells, schema, backslashes)
    except ValueError:
        return True
    moved = [
        (cell, as_listed, by_default)
        for cell, as_listed, by_default in zip(cells, order, default, strict=True)
        if cell and as_listed != by_default
    ]
    if not moved:
        return False
    readings = (
        "the cell {!r:.40} is {!r} in the order of --columns, but {!r} in COPY's default order "
        "(the key, then the alphabet)"
    ).format(*moved[0])
    columns = option("--columns", columns_text({it: schema.types[it] for it in default}))
    try:
        _typed(order, cells, schema, backslashes)
    except ValueError:
        raise NeedsOption(
            f"the row does not fit the listed types: {readings}. Export WITH HEADER=true, or pass "
            f"{columns}"
        ) from None
    raise NeedsOption(
        f"the file has no header, and fits two orders of its columns: {readings}. If the first is "
        f"right, pass --as-listed. Otherwise export WITH HEADER=true, or pass {columns}"
    )


def _delimiter(row: str, schema: TableSchema) -> str:
    """The one delimiter that makes the first row a header, or else gives it a cell per column."""
    splits = {}  # each way to split the row into cells, with a delimiter that gives it
    for delimiter in reversed(DELIMITERS):  # for a single column, the comma remains
        with suppress(ValueError):
            splits[tuple(_cells(row, delimiter))] = delimiter
    splits = {cells: mark for cells, mark in splits.items() if len(cells) > 1 or mark == ","}
    fitting = [mark for cells, mark in splits.items() if _is_header(list(cells), schema)]
    if not fitting:
        fitting = [mark for cells, mark in splits.items() if len(cells) == len(schema.types)]
    if len(fitting) > 1:
        options = " or ".join(option("--delimiter", it) for it in fitting)
        raise NeedsOption(f"the first row fits several delimiters: pass {options}")
    if not fitting:
        cure = key_correction(row, schema.keys[0], DELIMITERS) if schema.keys else ""
        count = len(max(splits, key=len, default=()) or _cells(row, ","))
        raise NeedsOption(
            f"the first row, with {count} cells, is no header with the column of --key-column. "
            "Remove any title. Without a header, --columns must list all columns in the file's "
            f"order, as in 'id uuid, age int'{cure}"
        )
    return fitting[0]


def _is_spaced(row: str, delimiter: str) -> bool:
    """Whether the row has delimiters, and a space after each."""
    return 0 < row.count(delimiter) == row.count(f"{delimiter} ")


def _check_header(names: list[str], schema: TableSchema) -> None:
    try:
        _check_names(names, schema)
    except ValueError as error:
        raise type(error)(
            f"the first row is taken for a header (if it is data, put a header above it): {error}"
        ) from None


def _check_names(names: list[str], schema: TableSchema) -> None:
    if not all(names):
        raise ValueError("a name in the header is empty")
    check_header(names, schema)
    if not schema.keys and {*names} - {schema.expires} != {"key", "value"}:
        raise ValueError("name the partition key with --key-column")


def _typed(
    names: list[str], cells: list[str], schema: TableSchema, backslashes: int | None
) -> dict[str, Any]:
    if len(cells) != len(names):
        raise ValueError(f"the row has {len(cells)} cells, but the table has {len(names)} columns")
    if {it.strip() for it in cells} == {*names}:
        raise ValueError("only the first row may be a header: remove this row, or a title above it")
    row = dict.fromkeys(names)
    for name, cell in zip(names, cells, strict=True):
        if cell or name in schema.keys or name in schema.sort_keys:
            row[name] = cell_value(name, schema.types.get(name, TEXT), _text(cell, backslashes))
    return row


def _text(cell: str, backslashes: int | None) -> str:
    """A cell without its escapes. ``backslashes`` is the number of backslashes that the file has
    for each backslash in the data."""
    text = _ESCAPE.sub(_unescaped, cell)
    if "\\" not in text or backslashes == 2:
        return text
    if backslashes is None:
        raise ValueError(
            "a cell has backslashes, which versions of cqlsh write differently: pass "
            f"--backslashes 4 (cqlsh on Python 3.10 and later) or 2. {_readings(text)}"
        )
    return _ESCAPE.sub(_unescaped, text)


def _readings(text: str) -> str:
    """What each value of ``--backslashes`` makes of the text around its first backslash."""
    at = text.index("\\")
    excerpt = slice(max(0, at - EXCERPT_CHARACTERS), at + EXCERPT_CHARACTERS)
    with_two = f"With 2, it reads '{_visible(text[excerpt])}'"
    try:
        return f"{with_two}, and with 4 '{_visible(_ESCAPE.sub(_unescaped, text)[excerpt])}'"
    except ValueError:
        return f"{with_two}, and with 4 it is invalid"


def _visible(text: str) -> str:
    """A text with its control characters in words, because escapes would add backslashes."""
    words = {"\n": "<line break>", "\r": "<carriage return>", "\t": "<tab>"}
    return "".join(it if it.isprintable() else words.get(it, f"<U+{ord(it):04X}>") for it in text)


def _unescaped(escape: re.Match[str]) -> str:
    if len(code := escape[1]) > 1:  # a character by its number, as in ``\x1b``
        return chr(int(code[1:], 16))
    if code not in _ESCAPED:
        raise ValueError(
            f"COPY writes no backslash before {code!r}: check --backslashes; or, without that "
            "option, pass --format csv, where a cell in quotes keeps its backslashes"
        )
    return _ESCAPED[code]

"""Converts the rows of another store's table, such as DynamoDB's, into keys and values.

With ``--key-column id``, the row ``{"id": 7, "name": "Ada"}`` becomes the key ``"7"``. With a
``--sort-column`` too, it becomes an ordered item under the partition key ``"7"``.

A reader of the file supplies ``Entries``: pairs of a position, for errors, and the parsed row.
``_entry`` gives each row the form that a key has in an export file, and ``row_of`` converts that to
what the ring stores. ``NeedsOption`` is a ``ValueError`` that tells the user which option to pass.

Rules:
    - The value is the whole row, with its key columns, as that store has returned it.
    - Applications compute the same keys in order to read the rows, so the form of the keys must
      never change (``docs/formats/export.md``).
    - A primary key is unique. If two rows get one key, the user has not named all columns of the
      primary key, and the second row is refused: it would replace the first.
    - An expiry that may be a duration, or in milliseconds, is refused.
    - An expiry column that no row has is refused, because it is probably misspelt. The rows would
      stay for ever, and a second import with the right name would not remove the expired ones.
    - A file does not tell which column its store has used as the expiry. So a column ``ttl``, or a
      date in a column such as ``expires_at``, is refused until the user says what it is. DynamoDB
      allows any name for that column. So in its items, any number that looks like a future Unix
      time is refused in the same way.
"""

from __future__ import annotations

import re
import reprlib
from collections.abc import Collection, Iterator, Sequence
from datetime import UTC, datetime
from decimal import Decimal
from functools import lru_cache, partial
from typing import Any, Final
from uuid import UUID

from dynamokv.api.ordered.sort_keys import EXPONENT_MAX, sort_key
from dynamokv.api.plumbing.calls import Scope
from dynamokv.bulk.ring_rows import described
from dynamokv.bulk.written_names import WrittenNames
from dynamokv.errors import UsageError
from dynamokv.import_export.advice import NeedsOption, listed, nearest, option
from dynamokv.import_export.entries import (
    UNIX_SECONDS_MIN,
    Decoded,
    ImportedRow,
    is_date,
    row_of,
    zoned_time,
)
from dynamokv.import_export.readers.cql_types import TEXT, CqlType, parse_columns
from dynamokv.import_export.readers.dynamodb_types import is_typed
from dynamokv.import_export.readers.file_input import (
    FAULTS,
    Entries,
    InvalidEntry,
    located,
    reason_of,
)
from dynamokv.util.classes import NamedTuple

UNIX_SECONDS_MAX: Final = 253_402_300_799
"""The end of the year 9999. Any time after 1978 is a larger number if it is given in milliseconds,
so such a time is recognised and refused."""

COMPARED_COLUMNS_MAX: Final = 1000
"""The most column names that are kept to suggest a correction for a misspelt one. A bound is needed
because each row may have names of its own."""

_PLAIN_NUMBER: Final = re.compile(r"-?[0-9]+(\.[0-9]+)?")

_NEVER: Final = (None, "", "null", 0, -1)
"""What an expiry column holds for a row that does not expire."""

_TTL_NAMES: Final = ("ttl", "timetolive")
_EXPIRY_NAME: Final = re.compile(r"expir(e|es|y|ation)(at|on|date|time|timestamp)?")
"""The usual names of an expiry column, in lower case and without separators."""


class RepeatedKey(ValueError):
    """Two rows get the same key, most likely because a column of the key was not named."""


class TableSchema(NamedTuple):
    """What the user has said about the columns of a file.

    Attributes:
        keys, sort_keys: the columns of the partition key and of the sort key. Without ``keys``, the
            file is not a table. It then has *entries*, as an export does, with the fields key and
            value.
        expires: the column of the expiry. It is empty if the user has said that there is none, and
            None if the user has said nothing.
        types: the type of each column that ``--columns`` lists, in that order.
    """

    keys: tuple[str, ...]
    sort_keys: tuple[str, ...]
    expires: str | None
    types: dict[str, CqlType]


def schema_of(
    keys: str | Sequence[str], sort_keys: str | Sequence[str], expires: str | None, columns: str
) -> TableSchema:
    """The schema of an import's arguments. Raises ``UsageError``."""
    if not isinstance(columns, str) or not isinstance(expires, str | None):
        raise UsageError("columns and expires_column must be str, as in 'id uuid, age int'")
    schema = TableSchema(_names(keys), _names(sort_keys), expires, parse_columns(columns))
    if (schema.sort_keys or schema.types) and not schema.keys:
        raise UsageError("--sort-column and --columns need --key-column")
    return schema


def _names(given: object) -> tuple[str, ...]:
    names = (given,) if isinstance(given, str) else given
    if not isinstance(names, list | tuple) or not all(isinstance(it, str) and it for it in names):
        raise UsageError(f"a key or sort column must be a name or a list of names, not {given!r}")
    return tuple(names)


def table_rows(
    scope: Scope, rows: Entries, defaults: dict[str, Any], schema: TableSchema, *, is_dynamodb: bool
) -> Iterator[ImportedRow]:
    """The storage name and the record of each row. Raises ``InvalidEntry``."""
    seen = WrittenNames()
    for where, row in rows:
        try:
            entry = _entry(row, schema)
            if schema.sort_keys and defaults.get("atomic"):
                # ``row_of`` applies this default only to keys without a sort key.
                entry["atomic"] = True
            name, record = row_of(scope, entry, defaults)
            if schema.expires is None:
                now_ms = scope.clock.wall_ms()
                future = _future_times(row, schema, now_ms) if is_dynamodb else []
                _refuse_possible_expiry(row, future, now_ms)
            if seen.intersection([name]):
                raise RepeatedKey(
                    "two rows get the same key: name the table's whole primary key with "
                    f"--key-column and --sort-column, or remove one row of {described(name)}"
                )
        except FAULTS as error:
            raise InvalidEntry(f"{where}: {reason_of(error)}") from error
        seen.update([name])
        # ``is_stated``: the user has chosen the kind of key, which a table can do only by --atomic.
        yield ImportedRow(name, record, is_stated=bool(defaults.get("atomic")))


def _entry(row: Any, schema: TableSchema) -> dict[str, Any]:
    if type(row) is not dict:
        raise ValueError(f"a row must be an object, not {type(row).__name__}")
    if not schema.keys:
        raise NeedsOption(
            "the items of --format dynamodb need a key: name the partition key with "
            f"--key-column; the row has {listed(row)}"
        )
    entry: dict[str, Any] = {"value": Decoded(row)}  # so that no part is read as a type tag
    if schema.expires:
        entry["expires"] = _expiry(schema.expires, row.get(schema.expires))
    key = _partition_key([_key_part(row, name, "--key-column") for name in schema.keys])
    if not key:
        raise ValueError(_empty_key(schema.keys[0], "--key-column"))
    if not schema.sort_keys:
        return entry | {"key": key}
    parts = []
    for name in schema.sort_keys:
        part = _key_part(row, name, "--sort-column")
        # Cassandra orders a timeuuid by its time, which its bytes do not begin with.
        parts += [part.time, part] if schema.types.get(name, TEXT).name == "timeuuid" else [part]
    if not (sort := _joined(parts)):
        raise ValueError(_empty_key(schema.sort_keys[0], "--sort-column"))
    return entry | {"partition_key": key, "sort_key": sort}


def _empty_key(column: str, flag: str) -> str:
    return (
        f"the key column {column!r} is empty, which only a key of several columns allows: fill it, "
        f"or import into a new bucket with a second {flag}, which may name the same column"
    )


def _key_part(row: dict[str, Any], name: str, flag: str) -> Any:
    if name not in row:
        cure = ": pass --format dynamodb" if _is_envelope(row) else _correction(flag, name, row)
        raise NeedsOption(f"the row has no column {name!r} for its key, but {listed(row)}{cure}")
    if (part := row[name]) is None:
        raise ValueError(f"the key column {name!r} is empty")
    if type(part) in (dict, list, set):
        cure = "pass --format dynamodb" if is_typed(part) else "name another column"
        raise ValueError(f"the key column {name!r} holds a {type(part).__name__}: {cure}")
    return part


def _is_envelope(row: dict[Any, Any]) -> bool:
    """Whether a row holds DynamoDB's typed items, and does not merely have a column named ``Item``
    or ``Items``."""
    match row:
        case {"Item": dict(item)} | {"Items": [dict(item), *_]}:
            return any(map(is_typed, item.values()))
    return False


def _correction(flag: str, wrong: str, names: Collection[Any]) -> str:
    """The end of an error about a column that is missing, if another has a similar name."""
    near = nearest(wrong, names) if len(names) <= COMPARED_COLUMNS_MAX else None
    return f". If {wrong!r} is misspelt, pass {option(flag, near)} in its place" if near else ""


def _partition_key(parts: list[Any]) -> str | bytes:
    """The key for the values of the key columns. A single number or UUID becomes text."""
    match parts:
        case [int() | UUID() as part]:
            return str(part)
        case [Decimal() | float() as part]:
            number = Decimal(str(part))
            if not number.is_finite() or abs(number.adjusted()) > EXPONENT_MAX:
                raise ValueError(f"the number {number} cannot be a key")
            digits = f"{number:f}"
            return digits.rstrip("0").rstrip(".") if "." in digits else digits
    return _joined(parts)


def _joined(parts: list[Any]) -> str | bytes:
    """The key for the values of one or more columns. A single ``str`` or ``bytes`` is used as it
    is. Other values are encoded so that the keys sort like the values."""
    match parts:
        case [str() | bytes() as part]:
            return part
    return sort_key(*parts)


def _future_times(row: dict[str, Any], schema: TableSchema, wall_ms: int) -> list[str]:
    """The columns beside the keys whose numbers may be future times, in Unix seconds."""
    now = wall_ms // 1000
    return [
        name
        for name, value in row.items()
        if type(value) in (int, Decimal)
        and now < value <= UNIX_SECONDS_MAX
        and name not in schema.keys + schema.sort_keys
    ]


def _refuse_possible_expiry(row: dict[Any, Any], suspects: list[str], wall_ms: int) -> None:
    """Raise ``NeedsOption`` if a column may be the row's expiry. That is so if a column such as
    ``ttl`` holds a duration. It is also so if a date is in a column with a usual name for an
    expiry, or in one of the columns ``suspects``."""
    names = [name for name in row if type(name) is str and _names_expiry(name) and row[name]]
    keep = "--expires-column '' to keep the keys for ever"
    for name in names + suspects:
        if is_date(_as_number(row[name]), wall_ms):
            try:
                _expiry(name, row[name])
            except ValueError as error:
                raise NeedsOption(f"to be an expiry, {error}: convert it, or pass {keep}") from None
            raise NeedsOption(
                f"the column {name!r} looks like a date: pass {option('--expires-column', name)} "
                f"to let the keys expire then, or {keep}"
            )
        if _folded(name) in _TTL_NAMES and _is_duration(_as_number(row[name])):
            raise NeedsOption(
                f"with --key-column, the column {name!r} is data, and lets no key expire: convert "
                f"it to Unix times and pass {option('--expires-column', name)}, or pass {keep}"
            )


def _is_duration(ttl: Any) -> bool:
    return type(ttl) in (int, float, Decimal) and ttl > 0


@lru_cache(COMPARED_COLUMNS_MAX)
def _names_expiry(name: str) -> bool:
    return (folded := _folded(name)) in _TTL_NAMES or bool(_EXPIRY_NAME.fullmatch(folded))


def _folded(name: str) -> str:
    return name.lower().replace("_", "").replace("-", "")


def _as_number(value: Any) -> Any:
    is_number = type(value) is str and _PLAIN_NUMBER.fullmatch(value.strip())
    return Decimal(value) if is_number else value


def _expiry(column: str, value: Any) -> datetime | None:
    """The time in an expiry column; None for a value that means "never", such as 0 or -1."""
    if (found := _as_number(value)) in _NEVER:
        return None
    if type(found) in (int, float, Decimal) and UNIX_SECONDS_MIN <= found <= UNIX_SECONDS_MAX:
        return datetime.fromtimestamp(float(found), UTC)
    if not (moment := zoned_time(found)):
        raise ValueError(
            f"the column {column!r} must hold a Unix time in seconds (no milliseconds or duration) "
            f"or an ISO 8601 time with a time zone, not {reprlib.repr(value)}"
        )
    return moment


def with_expiry(entries: Entries, field: str) -> Entries:
    """Entries whose expiry time is in this field."""
    for where, entry in entries:
        if type(entry) is dict and field in entry:
            try:
                moment = _expiry(field, entry.pop(field))
                if moment and entry.setdefault("expires", moment) is not moment:
                    raise ValueError(f"an entry may have {field!r} or 'expires', but not both")
            except FAULTS as error:
                raise InvalidEntry(f"{where}: {reason_of(error)}") from error
        yield where, entry


def without_dates(entries: Entries, wall_ms: int) -> Entries:
    """Pass the entries on, but raise ``InvalidEntry`` for a ``ttl`` that may be a Unix time. Read
    as a duration, such a number would keep an expired key for decades."""
    for where, entry in entries:
        if type(entry) is dict and type(ttl := entry.get("ttl")) in (int, float):
            with located(partial(str, where)):
                _refuse_unix_time(ttl, wall_ms)
        yield where, entry


def _refuse_unix_time(ttl: Any, wall_ms: int) -> None:
    if is_date(ttl, wall_ms):
        convert = "" if ttl <= UNIX_SECONDS_MAX else "convert it from milliseconds to seconds, and "
        raise NeedsOption(
            f"the ttl {ttl:.0f} looks like a Unix time, but a ttl counts seconds from now: "
            f"{convert}pass --expires-column ttl to let the key expire then, or pass "
            "--expires-column '' for a duration of over 31 years"
        )


def check_expiry_column(rows: Entries, column: str) -> None:
    """Read up to the first row with this column. Raises ``UsageError`` if all rows lack it."""
    names = dict[str, None]()
    is_envelope = False
    for _, row in rows:
        if type(row) is dict:
            if column in row:
                return
            is_envelope |= _is_envelope(row)
            if len(names) < COMPARED_COLUMNS_MAX:
                names |= dict.fromkeys(name for name in row if type(name) is str)
    if not names:
        return
    cure = "pass --format dynamodb" if is_envelope else "correct its spelling"
    if near := nearest(column, names):
        cure = f"pass {option('--expires-column', near)}"
    raise UsageError(
        f"no row has the column {column!r} of --expires-column, but {listed(names)}; nothing was "
        f"imported: {cure}, or omit the option if no row expires"
    )


def check_header(names: Sequence[str], schema: TableSchema) -> None:
    """Raise ``ValueError`` unless these are distinct columns, with all that the user has named."""
    if len(set(names)) < len(names):
        raise ValueError("two columns have the same name")
    for flag, wanted in (
        ("--key-column", schema.keys),
        ("--sort-column", schema.sort_keys),
        ("--expires-column", [schema.expires]),
        ("--columns", [*schema.types]),
    ):
        for name in wanted:
            if name and name not in names:
                cure = "" if flag == "--columns" else _correction(flag, name, names)
                raise NeedsOption(
                    f"there is no column {name!r} for {flag}, but {listed(names)}{cure}"
                )


def key_correction(first_row: str, key: str, delimiters: str) -> str:
    """The end of an error about a row of CSV without the key column, if it has a similar name."""
    cells = re.split(f"[{re.escape(delimiters)}]", first_row, maxsplit=COMPARED_COLUMNS_MAX)
    names = [it.strip().strip('"').replace('""', '"') for it in cells]
    return _correction("--key-column", key, names)

"""Imports: the entries of a file, written to a ring as they are read.

An *entry* is one key with its value, as the file has it. A *row* is that key as the ring stores it:
a storage name and a record. ``_ImportSource`` chooses a reader for the file's format, which yields
entries, and converts those to rows. ``import_from`` passes the rows to ``RingWrites``, and
``preview`` converts them back to entries. If the user names key columns (``schema.keys``), the file
is a table of another database, and each of its records becomes one value.

Rules:
    - The error for a faulty entry gives its position in the file. The entries before it were
      written, and the import can be repeated.
    - Before the first write, the file is read ahead, to recognise DynamoDB's formats and to find
      its tables. A pipe cannot be read twice, so the bytes that are read ahead from it are kept in
      a temporary file.
    - ``expires_column``, ``atomic`` and ``ordinary`` are refused if they apply to no entry. So the
      file is also read ahead up to the first entry to which they apply.
    - JSON Lines has one entry on each line, and nothing else. JSON in any other layout, such as one
      array, needs the format ``json``.
    - A preview converts each entry as an import does, so it refuses what an import refuses.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO, Final

from dynamokv.api.blocking import BlockingStore
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.plumbing.calls import Key, Scope
from dynamokv.bulk.bucket_scope import bucket_scope
from dynamokv.bulk.pace import Pacer
from dynamokv.bulk.plain_values import JSON_TYPES
from dynamokv.bulk.progress import KEYS_A_REPORT, Progress, Report, Restored
from dynamokv.bulk.ring_writes import RingWrites
from dynamokv.errors import UsageError
from dynamokv.import_export import positions, tables
from dynamokv.import_export.advice import ACCEPT_MISSING, NeedsOption, option
from dynamokv.import_export.entries import (
    FirstEntry,
    OnFirst,
    entries_of,
    may_be_atomic,
    may_be_ordinary,
)
from dynamokv.import_export.kind_check import KindCheck, check_kind_options
from dynamokv.import_export.readers import (
    cassandra_reader,
    cbor_reader,
    csv_reader,
    dynamodb_reader,
    json_reader,
)
from dynamokv.import_export.readers.dynamodb_detection import has_typed_items
from dynamokv.import_export.readers.file_input import (
    Entries,
    IncompleteSource,
    InvalidEntry,
    PeekableFile,
    Text,
    content_of,
    opened,
    rewindable,
)
from dynamokv.import_export.readers.model_indexes import offer_indexes
from dynamokv.import_export.redis.redis_import import import_redis
from dynamokv.import_export.redis.redis_server import is_redis_url
from dynamokv.import_export.siblings import rows_of
from dynamokv.util.classes import NamedTuple
from dynamokv.util.logs import get_logger

_READERS: Final[dict[str, Callable[[PeekableFile], Entries]]] = {
    "jsonl": json_reader.read_lines,
    "json": json_reader.read_document,
    "csv": csv_reader.read_rows,
    "cbor": cbor_reader.read_items,
    "map": json_reader.read_map,
}

IMPORT_FORMATS: Final = (*_READERS, "dynamodb", "cassandra")

_BEGINNINGS: Final = (
    (rb"\[\s*(\{|\]|$)", "a JSON array", ("json", "dynamodb")),
    (rb"\{ *[\r\n]", "JSON with objects of several lines", ("json", "map", "dynamodb")),
    (rb'\{\s*"', "JSON", ("json", "jsonl", "map", "dynamodb")),
    (rb'(?i)([\w" ]*[,;\t|])*[" ]*(sort_)?key[" ]*[,;\t|]', "CSV", ("csv", "cassandra")),
    (rb"(?s)[\x80-\xbf].{0,9}(ckey|fbucket|evalue)", "CBOR", ("cbor",)),
)
"""For the error about a wrong format: a pattern for the start of a file, a description of such a
file, and the formats that read it. The first match counts."""

MESSAGE_CHARACTERS_MAX: Final = 400
"""The reason for a refusal is cut after this many characters, because it may quote megabytes of the
entry."""

_CSV_HEADER: Final = re.compile(r'"|[\w .()-]+,')
_CONSOLE_HEADER: Final = re.compile(r'"[^"\r\n]+"[,\r\n]')
"""DynamoDB's web console puts each name in quotes, which Cassandra's ``COPY`` does not."""

_ATOMIC_UNUSED: Final = (
    "--atomic applies to no entry of the file, because sets, counters, ordered items and entries "
    "with the field 'atomic' stay what they are; nothing was imported: omit the option, or give "
    'the entries the field "atomic": true'
)
_ORDINARY_UNUSED: Final = (
    "--ordinary applies to no entry of the file, because atomic keys, sets and counters stay what "
    "they are; nothing was imported: omit the option"
)

_log = get_logger("dynamokv.backup")


def import_from(
    store: BlockingStore,
    file: BinaryIO | Path | str,
    *,
    format: str = "jsonl",
    bucket: Key = "",
    atomic: bool = False,
    ordinary: bool = False,
    key_column: str | Sequence[str] = (),
    sort_column: str | Sequence[str] = (),
    expires_column: str | None = None,
    columns: str = "",
    delimiter: str | None = None,
    backslashes: int | None = None,
    as_listed: bool = False,
    table: str | None = None,
    accept_missing: bool = False,
    overwrite: bool = False,
    share: float = 1.0,
    progress: Report = lambda _: None,
    on_first: OnFirst = None,
) -> Restored:
    """Load the keys and values of a file into the ring. An import is safe to repeat.

    If the file has a key several times, its last entry counts. Entries that an export has marked
    as siblings become siblings again, and are refused with ``atomic``. Indexes: see ``restore``.

    Args:
        store: a member or client of the ring.
        file: a binary file or its ``Path``, which may be compressed with gzip; the ``Path`` of a
            DynamoDB export's folder; or a Redis URL, for which ``import_redis`` has more options.
        format: ``"jsonl"``, ``"json"`` (also an array of entries, or an object of keys and values),
            ``"map"`` (only such an object), ``"csv"``, ``"cbor"``, ``"dynamodb"`` (typed
            items, also recognised in JSON and CSV) or ``"cassandra"`` (the CSV of ``COPY TO``).
        bucket: the bucket to import into. An entry that names another one is refused.
        atomic: store table rows, and ordinary keys without the field ``atomic``, as atomic keys.
        ordinary: write ordinary keys even if the bucket has an index, a feed or other key kinds.
        key_column: the column or columns of a table's partition key. Each row is then stored as a
            dict, and a repeated key is refused.
        sort_column: the column or columns of a table's sort key. The rows become ordered items.
        expires_column: the column of expiry times, in Unix seconds or ISO 8601; ``""`` for none.
        columns: names and CQL types for CSV, as in ``"id uuid, tags set<text>"``. Other columns are
            text. For a ``COPY`` without a header, list all in the file's order.
        delimiter: the delimiter of a CSV file, if its first row does not show it.
        backslashes: if the data has backslashes, how many ``COPY`` wrote for each: 2 or 4.
        as_listed: a ``COPY`` has no header, and its columns have the order of ``columns``.
        table: the table to import, if DynamoDB's JSON has several.
        accept_missing: accept a cut-off or empty export, or a DynamoDB export without manifests.
        overwrite: replace the keys that already exist in the ring. By default, they are skipped.
        share: the fraction of time spent sending requests, above 0 and at most 1.
        progress: called with a ``Progress`` after every 1,024 keys.
        on_first: called with the first entry before it is written, in the form of ``preview``.

    Raises:
        UsageError: an argument or an entry is invalid, an export is cut off or empty, or an index
            has failed. The message gives an entry's line; all earlier entries were imported.
        BackupError: the file cannot be read.
        TooManySiblings: keys with too many siblings were left out. All other keys were written.
        QuorumError, Overloaded: the ring did not answer for two minutes.
    """
    schema = tables.schema_of(key_column, sort_column, expires_column, columns)
    dialect = _Dialect(delimiter, backslashes, as_listed)
    source = _ImportSource(file, format, schema, dialect, table, accept_missing)
    if isinstance(file, str) and is_redis_url(file):
        run = partial(import_redis, store, file, bucket=bucket, atomic=atomic, ordinary=ordinary)
        run = partial(run, accept_missing=accept_missing, overwrite=overwrite, share=share)
        return Restored("", *run(progress=progress, on_first=on_first)[:3])  # written/kept/expired
    writes = RingWrites(store, Pacer(store, share), overwrite=overwrite, unique=bool(schema.keys))
    rows = source.rows(Internals(store).scope, bucket, atomic, ordinary, KindCheck(store, share))
    return _write(source, rows, writes, progress, FirstEntry(on_first))


def _write(
    source: _ImportSource,
    rows: Iterator[tuple[bytes, bytes]],
    writes: RingWrites,
    progress: Report,
    first: FirstEntry,
) -> Restored:
    count = 0
    try:
        for count, row in enumerate(rows, 1):
            first.offer(*row)  # calls ``on_first``, once
            writes.add(*row)
            # If an index needs a function of the application, its bucket refuses further writes.
            if reason := writes.indexes.lacks_function:
                writes.flush()
                raise UsageError(f"the import has stopped, because {reason}")
            if not count % KEYS_A_REPORT:
                progress(Progress(source.part_read(), keys=count, copied=0))
    except InvalidEntry as error:
        writes.flush()
        raise _refusal(error, count, source.format, source.head) from error.__cause__
    writes.finish()
    return Restored("", writes.written, writes.kept, writes.expired)


def preview(
    file: BinaryIO | Path,
    *,
    store: BlockingStore | None = None,
    format: str = "jsonl",
    bucket: Key = "",
    atomic: bool = False,
    ordinary: bool = False,
    key_column: str | Sequence[str] = (),
    sort_column: str | Sequence[str] = (),
    expires_column: str | None = None,
    columns: str = "",
    delimiter: str | None = None,
    backslashes: int | None = None,
    as_listed: bool = False,
    table: str | None = None,
    accept_missing: bool = False,
) -> Iterator[dict[str, Any]]:
    """Yield what ``import_from`` would store with these arguments. Nothing is written.

    It needs no ring. With ``store``, it also refuses ordinary keys where ``import_from`` would.

    The entries are those of an export to JSON, with type tags. Expired ones are left out. The file
    is read as far as the iterator is used, so run that to its end to check the whole file.

    Raises:
        UsageError: an argument or an entry of the file is invalid.
        BackupError: the file cannot be read.
    """
    for entries in preview_by_key(
        file,
        format,
        bucket,
        atomic,
        ordinary,
        store,
        key_column=key_column,
        sort_column=sort_column,
        expires_column=expires_column,
        columns=columns,
        delimiter=delimiter,
        backslashes=backslashes,
        as_listed=as_listed,
        table=table,
        accept_missing=accept_missing,
    ):
        yield from entries


def preview_by_key(
    file: BinaryIO | Path,
    format: str,
    bucket: Key,
    atomic: bool,
    ordinary: bool,
    store: BlockingStore | None,
    key_column: str | Sequence[str] = (),
    sort_column: str | Sequence[str] = (),
    expires_column: str | None = None,
    columns: str = "",
    delimiter: str | None = None,
    backslashes: int | None = None,
    as_listed: bool = False,
    table: str | None = None,
    accept_missing: bool = False,
) -> Iterator[list[dict[str, Any]]]:
    """The entries of ``preview`` for each key of the file. A key that has expired has none."""
    schema = tables.schema_of(key_column, sort_column, expires_column, columns)
    dialect = _Dialect(delimiter, backslashes, as_listed)
    source = _ImportSource(file, format, schema, dialect, table, accept_missing)
    scope = Scope()
    check = None if store is None else KindCheck(store, share=1)
    try:
        for name, record in source.rows(scope, bucket, atomic, ordinary, check):
            yield entries_of(scope, name, record, JSON_TYPES)
    except InvalidEntry as error:
        raise _refusal(error, 0, source.format, source.head) from error.__cause__


class _Dialect(NamedTuple):
    """What the user has said about the form of a CSV file: see ``import_from``."""

    delimiter: str | None
    backslashes: int | None
    as_listed: bool


class _ImportSource:
    """A file or a folder, and how to read it. Raises ``UsageError`` for options that conflict.

    Attributes:
        format: one of ``IMPORT_FORMATS``. It changes if the content turns out to have another
            format.
        head: the first bytes of a file, once they are read.
    """

    def __init__(
        self,
        file: Any,
        format: str,
        schema: tables.TableSchema,
        dialect: _Dialect,
        table: str | None,
        accept_missing: bool,
    ) -> None:
        delimiter, backslashes, as_listed = dialect
        if format not in IMPORT_FORMATS:
            raise UsageError(f"format must be one of {', '.join(IMPORT_FORMATS)}, not {format!r}")
        is_server = isinstance(file, str) and is_redis_url(file)
        if is_server and (format != "jsonl" or any(schema) or delimiter or table is not None):
            raise UsageError("formats, columns and tables apply to a file, not to a Redis server")
        if as_listed and not (format == "cassandra" and schema.types):
            raise UsageError("--as-listed needs --format cassandra and --columns")
        if any(schema) and format == "map":
            raise UsageError("--format map has no columns: omit the options that name them")
        if backslashes is not None and (format != "cassandra" or backslashes not in (2, 4)):
            raise UsageError("--backslashes must be 2 or 4, and needs --format cassandra")
        if delimiter is not None and not re.fullmatch(r'[^\w "\\\r\n]', str(delimiter)):
            raise UsageError(f"--delimiter must be one character, such as '|', not {delimiter!r}")
        self.head = b""
        self._file = file
        self.format = format
        self._schema = schema
        self._dialect = dialect
        self._accept_missing = accept_missing
        self._table = table
        self._items = dynamodb_reader.ItemReader(table)
        self._is_surely_console = False  # the CSV is known to come from DynamoDB's web console
        self._is_export = False  # dynamokv has exported the file, so each key's kind is known
        self._unread = file  # what the next pass reads: for a pipe, a wrapper that replays it
        self._stack = ExitStack()
        self._rewind: Callable[[], object] = lambda: None

    def rows(
        self, scope: Scope, bucket: Key, atomic: bool, ordinary: bool, check: KindCheck | None
    ) -> Iterator[tuple[bytes, bytes]]:
        """The storage name and the record of each key. Raises ``InvalidEntry``."""
        check_kind_options(atomic=atomic, ordinary=ordinary)
        # Raise for an invalid bucket name now, or the first entry would be blamed for it.
        bucket_scope(scope, bucket, atomic)
        # Unlike ``Path.is_dir``, this raises no ``OSError``.
        is_folder = isinstance(self._file, Path) and os.path.isdir(self._file)  # noqa: PTH112
        with self._stack:
            entries = self._read_folder() if is_folder else self._read_file(atomic, ordinary)
            schema = self._schema
            defaults = {"bucket": bucket, "atomic": atomic}
            # An import does not create the indexes of a model. Log the commands that would.
            offer_indexes(self._items.indexes, bucket, atomic)
            if (is_dynamodb := self.format == "dynamodb") or schema.keys:
                rows = tables.table_rows(scope, entries, defaults, schema, is_dynamodb=is_dynamodb)
            else:
                if schema.expires:
                    entries = tables.with_expiry(entries, schema.expires)
                # Refuse a ``ttl`` that looks like a Unix time, unless the user has said, with
                # ``expires_column=""``, that the file has no expiry times.
                if schema.expires != "":
                    entries = tables.without_dates(entries, scope.clock.wall_ms())
                rows = rows_of(scope, entries, defaults)
            # Refuse ordinary keys for a bucket with an index, a feed or only other kinds of keys.
            if check and not (ordinary or self._is_export):
                rows = check.passed(rows)
            for name, record, _ in rows:
                yield name, record

    def part_read(self) -> float:
        """The part of a file that was read; 0 for a source without a size, such as a pipe."""
        try:
            return float(min(1, self._file.tell() / os.fstat(self._file.fileno()).st_size))
        except OSError, AttributeError, ZeroDivisionError:
            return 0.0

    def _read_folder(self) -> Entries:
        if self._schema.keys and self.format in ("json", "jsonl"):
            self.format = "dynamodb"
        if self.format != "dynamodb":
            raise UsageError(f"{self._file} is a directory: name a file, or pass --format dynamodb")
        self._check_options()
        files = dynamodb_reader.data_files(self._file, self._accept_missing)
        self._adopt_keys(self._items.survey(partial(dynamodb_reader.contents_of, files)))
        if expires := self._schema.expires:
            tables.check_expiry_column(self._items.read_export(files), expires)
        return self._items.read_export(files)

    def _read_file(self, atomic: bool, ordinary: bool) -> Entries:
        if isinstance(self._file, Path):
            self._unread = self._file = self._stack.enter_context(opened(self._file))
        if self.format in ("json", "jsonl", "dynamodb"):
            self._recognise(Text(self._content()))
        self._check_options()
        may_be_export = self.format in ("jsonl", "json", "cbor") and not self._schema.keys
        if self._accept_missing and not may_be_export:
            raise UsageError(
                "--accept-missing applies to a Redis server, a folder or an export, not to this "
                "file: omit it"
            )
        if self.format == "dynamodb":
            self._adopt_keys(self._items.survey(lambda: [self._content()]))
        expires = self._schema.expires
        if expires and self.format not in ("csv", "cassandra"):  # these check their header
            tables.check_expiry_column(self._parse(self._content()), expires)
        if not (self._schema.keys or self.format == "dynamodb"):
            if atomic:
                _check_applies(self._parse(self._content()), may_be_atomic, _ATOMIC_UNUSED)
            if ordinary:
                _check_applies(self._parse(self._content()), may_be_ordinary, _ORDINARY_UNUSED)
        content = self._content(is_last_pass=True)
        # A program that fails at once leaves an empty file. But so does a ``COPY`` of no rows.
        if not (content.head or self._accept_missing or self.format == "cassandra"):
            cure = f". If there was no key to export, pass {ACCEPT_MISSING}"
            raise UsageError(
                "the file is empty: check that the program that wrote it has succeeded"
                + (cure if may_be_export else "")
            )
        if may_be_export:
            # An export numbers its first entries and marks its last, so that a cut is noticed.
            self._is_export, entries = positions.recognised(self._parse(content))
            return positions.unmarked(entries, accept_missing=self._accept_missing)
        return self._parse(content)

    def _content(self, *, is_last_pass: bool = False) -> PeekableFile:
        """The file from its start. Unless this is the last pass, it can be read again later."""
        self._rewind()
        if not is_last_pass:
            self._unread, self._rewind = self._stack.enter_context(rewindable(self._unread))
        content = content_of(self._unread)
        self.head = content.head
        return content

    def _recognise(self, text: Text) -> None:
        """Change the format if the file is DynamoDB's JSON, or the CSV of its console."""
        keys = self._schema.keys
        is_dynamodb = self.format == "dynamodb"
        with suppress(ValueError):  # damage is reported when the reader reaches its line
            if text.skip_space() in ("[", "{"):
                if not is_dynamodb and has_typed_items(json_reader.first_value(text), keys):
                    self.format = "dynamodb"
                    _log.info("the file has DynamoDB's typed items, and is read as such")
            elif (is_dynamodb and _CSV_HEADER.match(text.peek_line())) or (
                keys and _CONSOLE_HEADER.match(text.peek_line())
            ):
                self.format = "csv"
                self._is_surely_console = is_dynamodb  # other programs quote their headers too
                if not is_dynamodb:
                    _log.info("the file is not JSON, and is read with --format csv")

    def _check_options(self) -> None:
        has_csv_options = self._schema.types or self._dialect.delimiter
        if has_csv_options and self.format not in ("csv", "cassandra"):
            raise UsageError("--columns and --delimiter need --format csv or --format cassandra")
        if self._table is not None and self.format != "dynamodb":
            raise UsageError("--table applies only to DynamoDB's JSON (--format dynamodb)")

    def _adopt_keys(self, declared: tuple[str, ...]) -> None:
        """Use the key columns that the file declares, unless the user has named others. Only a
        *model*, a design from AWS's NoSQL Workbench, declares key columns. ``declared`` is what
        ``survey`` has returned for the chosen table."""
        if not declared or declared == (*self._schema.keys, *self._schema.sort_keys):
            return
        options = " ".join(map(option, ("--key-column", "--sort-column"), declared))
        if self._schema.keys:
            _log.info("your keys are used, but the model's are %s", options)
        else:
            self._schema = self._schema._replace(keys=declared[:1], sort_keys=declared[1:])
            _log.info("the model's keys are used: %s", options)

    def _parse(self, content: PeekableFile) -> Entries:
        schema = self._schema
        if self.format == "dynamodb":
            return self._items.read_file(content)
        if self.format == "cassandra":
            return cassandra_reader.read_copy(content, schema, *self._dialect)
        if self.format == "csv":
            return csv_reader.read_rows(
                content, schema, self._dialect.delimiter, self._is_surely_console
            )
        if self.format == "json" and schema.keys:
            return json_reader.read_objects(content)
        return _READERS[self.format](content)


def _check_applies(entries: Entries, applies: Callable[[Any], bool], refusal: str) -> None:
    """Read up to the first entry to which an option applies. Raises ``UsageError`` if the file has
    entries, but the option applies to none."""
    count = 0
    for _, entry in entries:
        if applies(entry):
            return
        count += 1
    if count:
        raise UsageError(refusal)


def _refusal(error: InvalidEntry, imported: int, format: str, head: bytes) -> UsageError:
    """The error for a faulty entry, which says what was imported before it, and what to do."""
    needs_option = isinstance(error.__cause__, NeedsOption)
    if len(reason := str(error)) > MESSAGE_CHARACTERS_MAX and not needs_option:
        reason = f"{reason[:MESSAGE_CHARACTERS_MAX]}..."
    if isinstance(error, IncompleteSource):
        return UsageError(f"{reason}; {imported:,} items were imported")
    is_repeated = isinstance(error.__cause__, tables.RepeatedKey)
    if imported and is_repeated:
        return UsageError(
            f"{reason}; all earlier entries were imported, and an import with other key columns "
            "leaves their keys behind: delete them first, or use another bucket"
        )
    if imported and needs_option:
        return UsageError(
            f"{reason}; all earlier entries were imported, and the import can be repeated"
        )
    if imported:
        return UsageError(
            f"{reason}; all earlier entries were imported: correct this entry, and import the file "
            "again"
        )
    if found := _other_format(head, format):
        what, right = found
        return UsageError(
            f"the file is {what}, but was read as {format}; nothing was imported: pass --format "
            f"{right} (in Python, format={right!r}), or omit it and end the file's name with "
            f".{right}"
        )
    names_option = needs_option or is_repeated or re.search("pass --(format|expires)", reason)
    if names_option or format in ("dynamodb", "cassandra"):
        return UsageError(f"{reason}; nothing was imported")
    return UsageError(
        f"{reason}; nothing was imported: correct this entry, or give the file's format if it is "
        f"not {format} (jsonl, json for an array or object, csv, cbor), and import the file again"
    )


def _other_format(head: bytes, format: str) -> tuple[str, str] | None:
    """If the first bytes clearly show that the file does not have this ``format``, return a
    description of the file, and the format that reads it."""
    # Removing the byte order mark and the zero bytes turns UTF-16 or UTF-32 into plain ASCII, so
    # that the patterns match these encodings too.
    start = head.replace(b"\0", b"").lstrip(b"\xef\xbb\xbf\xfe\xff").lstrip()
    for pattern, what, formats in _BEGINNINGS:
        if re.match(pattern, start):
            return None if format in formats else (what, formats[0])
    return None

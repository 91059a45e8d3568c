"""A streaming reader of one table in DynamoDB's JSON: in a file, or in a full export to S3.

A file is read in two steps. ``survey`` reads ahead to learn which tables it has, and ``read_file``
or ``read_export`` then yields the items of one table as plain dicts. A file may be the pages of a
scan, write requests, or a *model*: a design from AWS's NoSQL Workbench, with sample items.

``Envelopes`` finds the items within the JSON that surrounds them. During each pass, which begins
with ``rewind``, it notes by table the ``keys`` and ``indexes`` that a model declares. Items for
which the file names no table belong to the table ``UNNAMED``.

Rules:
    - Tables are never mixed. A survey finds their names before the first item is written.
    - An incomplete table must be noticed. So the last page of a scan must not point to a further
      page, and an export must have the files and the numbers of items that its manifests list.
    - Only the file name of a path in a manifest is used, so that a manifest cannot point to a file
      outside the export's folder.
    - A model may show the same item in several facets (views of one table). Such an item is read
      once.
"""

from __future__ import annotations

import json
import reprlib
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from hashlib import sha256
from itertools import chain
from pathlib import Path
from typing import Any, Final

from dynamokv.errors import UsageError
from dynamokv.import_export.advice import (
    ACCEPT_MISSING,
    LISTED_NAMES_MAX,
    listed,
    option,
    shell_word,
)
from dynamokv.import_export.readers.dynamodb_envelopes import (
    FULL_EXPORT,
    UNNAMED,
    Envelopes,
    FoundItem,
)
from dynamokv.import_export.readers.dynamodb_types import attribute_value, has_type
from dynamokv.import_export.readers.file_input import (
    Entries,
    IncompleteSource,
    InvalidEntry,
    PeekableFile,
    Text,
    content_of,
    located,
    opened,
)
from dynamokv.import_export.readers.json_reader import read_objects

_FILES: Final = "manifest-files.json"
_SUMMARY: Final = "manifest-summary.json"

SURVEY_ITEMS: Final = 10_000
"""After this many items without a table's name, the file counts as a plain scan or export. The
survey then ends, so that a large pipe is not copied to disk."""


class ItemReader:
    """Reads the items of one table. If ``table`` is None, the file must have only one table."""

    def __init__(self, table: str | None) -> None:
        self._table = table
        self._is_chosen = table is not None
        self._envelopes = Envelopes()

    def survey(self, contents: Callable[[], Iterable[PeekableFile]]) -> tuple[str, ...]:
        """Find the table, and return its key attributes if the file declares them. Each call of
        ``contents`` returns the files of the source from their start, for one pass.

        Raises:
            UsageError: the file lacks the chosen table, or has several of which none is chosen.
        """
        names, is_whole = self._table_names(contents())
        # If a table's name follows its items, only a second pass can assign them to that table.
        if self._envelopes.late_names:
            names, is_whole = self._table_names(contents())
        if not self._is_chosen:
            if len(names) > 1:
                raise UsageError(
                    "the file has several tables; nothing was imported: give each its own bucket, "
                    f"and choose one, as with {option('--table', names[0])} (in Python, table=). "
                    f"They are {listed(names)}"
                )
            self._table = names[0] if names else None
        elif is_whole and self._table not in names:
            raise UsageError(
                f"the file has no items for --table {self._table!r}; nothing was imported: omit "
                f"the option, or name another table. The file has {listed(names)}"
            )
        if self._envelopes.keys and is_whole and not names:
            raise UsageError(
                "the file is a NoSQL Workbench model without items: import a scan of its table"
            )
        return self._envelopes.keys.get(self._table or "", ())

    @property
    def indexes(self) -> dict[str, tuple[str, ...]]:
        """After ``survey``, the key attributes of each index that the file declares, by name."""
        return self._envelopes.indexes.get(self._table or "", {})

    def read_file(self, content: PeekableFile) -> Entries:
        """The attributes of each item of a file."""
        self._envelopes.rewind()
        yield from self._read(content)
        self._check_last_page()

    def read_export(self, files: list[tuple[Path, int | None]]) -> Entries:
        """The attributes of each item of these ``data_files``."""
        self._envelopes.rewind()
        for path, expected in files:
            count = 0
            with _content(path) as content:
                for where, item in self._read(content):
                    count += 1
                    yield f"{path.name}, {where}", item
            if expected not in (None, count):
                raise IncompleteSource(
                    f"{path.name} has {count:,} items, but {_FILES} lists {expected}: download it "
                    "again"
                )
        self._check_last_page()

    def _table_names(self, contents: Iterable[PeekableFile]) -> tuple[list[str], bool]:
        """The tables that have items, and whether the source was read to its end."""
        self._envelopes.rewind()
        names: dict[str, None] = {}
        with suppress(InvalidEntry):  # damage is reported when the import reaches it
            for count, item in enumerate(chain.from_iterable(map(self._items_in, contents))):
                if len(names) <= LISTED_NAMES_MAX or item.table == self._table:
                    names[item.table] = None
                if count == SURVEY_ITEMS and not self._is_chosen and [*names] == [UNNAMED]:
                    break
            else:
                return [*names], True
        return [*names], False

    def _items_in(self, content: PeekableFile) -> Iterator[FoundItem]:
        text = Text(content)
        with located(lambda: f"line {text.line}"):
            if content.head.startswith(b"$ion"):
                raise ValueError(f"the file is Amazon Ion: {FULL_EXPORT}")
            yield from self._envelopes.items(text)

    def _read(self, content: PeekableFile) -> Entries:
        """The items of the wanted table in one file."""
        digests_seen: set[bytes] = set()
        for count, found in enumerate(self._items_in(content)):
            if self._table not in (None, found.table):
                if self._is_chosen:
                    continue
                raise InvalidEntry(
                    f"{found.where}: the file has several tables: choose one, as with "
                    f"{option('--table', found.table)}"
                )
            item = _attributes(found, is_first=not count)
            # Only a model declares keys, and several of its facets may show the same item.
            if found.table in self._envelopes.keys:
                with located(partial(str, found.where)):
                    text = json.dumps(found.typed, sort_keys=True, default=repr)
                    digest = sha256(text.encode()).digest()
                if digest in digests_seen:
                    continue
                digests_seen.add(digest)
            yield found.where, item

    def _check_last_page(self) -> None:
        # A cursor is the JSON member by which a page says that another page follows, so the last
        # page must have none. A cursor that covers several tables is filed under "".
        for table, cursor in self._envelopes.cursors.items():
            if cursor and (not self._is_chosen or table in ("", self._table)):
                raise IncompleteSource(
                    f"the scan is incomplete, because its last page has a {cursor}: scan "
                    "without --max-items, --limit and --no-paginate, or append the other pages"
                )


def _attributes(found: FoundItem, *, is_first: bool) -> dict[str, Any]:
    where = found.where
    item = {}
    name = ""
    if found.request:  # the file has a request such as ``Delete`` in place of an item
        raise InvalidEntry(f"{where}: an import only puts items: remove this {found.request}")
    if type(found.typed) is not dict:
        raise InvalidEntry(f"{where}: an item must be an object, not {reprlib.repr(found.typed)}")
    # Give this advice only if the first item is plain. If the first item is typed and a later one
    # is not, the advice would not help: the extracted array would be recognised as DynamoDB's JSON
    # again.
    if is_first and found.typed and not any(map(has_type, found.typed.values())):
        raise InvalidEntry(
            f'{where}: no attribute is a typed value such as {{"N": "1.5"}}: for plain objects, '
            "extract their array with jq, and pass --format json"
        )
    with located(lambda: f"{where}, attribute {listed([name])}"):
        for name, typed in found.typed.items():
            # A hand-written file may leave out the quotes of numbers, and nested type tags.
            item[name] = attribute_value(typed, strict=False)
    return item


def contents_of(files: list[tuple[Path, int | None]]) -> Iterator[PeekableFile]:
    """The bytes of these ``data_files``, one after the other."""
    for path, _ in files:
        with _content(path) as content:
            yield content


@contextmanager
def _content(path: Path) -> Iterator[PeekableFile]:
    try:
        with opened(path) as file:
            yield content_of(file)
    except InvalidEntry as error:
        raise InvalidEntry(f"{path.name}, {error}") from error.__cause__


def data_files(folder: Path, accept_missing: bool) -> list[tuple[Path, int | None]]:
    """The files to read, each with its number of items if a manifest has that. Only with
    ``accept_missing`` may the folder lack its manifests."""
    # The user may name the export's folder, one of the two folders above it, or its ``data``.
    places = ["", "*/", "AWSDynamoDB/*/"]
    if folder.resolve().name == "data":
        places.append("../")
    exports = {it.parent for place in places for it in folder.glob(f"{place}manifest-*.json")}
    if len(exports) > 1:
        example = shell_word(str(max(exports).absolute()))
        raise UsageError(f"{folder} has {len(exports)} exports: name one, such as {example}")
    if exports:
        return _listed_files(exports.pop())
    patterns = ("[!.]*.json", "[!.]*.json.gz", "data/[!.]*.json", "data/[!.]*.json.gz")
    if not (paths := [path for it in patterns for path in folder.glob(it)]):
        raise UsageError(f"{folder} has no {_FILES} and no .json.gz files: name an export's folder")
    if not accept_missing:
        raise UsageError(
            f"{folder} has no {_FILES}, so a missing data file would go unnoticed: download the "
            f"export's whole folder, or pass {ACCEPT_MISSING} to import the files that it has"
        )
    # Shorter names come first, so that page 9 precedes page 10.
    return [(path, None) for path in sorted(paths, key=lambda it: (len(it.name), it))]


def _listed_files(folder: Path) -> list[tuple[Path, int | None]]:
    summary = next(_manifest(folder / _SUMMARY), {}) if (folder / _SUMMARY).exists() else {}
    for field, wanted in (("outputFormat", "DYNAMODB_JSON"), ("exportType", "FULL_EXPORT")):
        if (found := summary.get(field) or wanted) != wanted:
            raise UsageError(f"the export's {field} is {reprlib.repr(found)}: {FULL_EXPORT}")
    files: dict[Path, int] = {}
    for line in _manifest(folder / _FILES):
        name = str(line.get("dataFileS3Key")).rpartition("/")[2]
        names = (name, name.removesuffix(".gz"))
        paths = [place / it for place in (folder / "data", folder) for it in names]
        if path := next(filter(Path.is_file, paths), None):
            files[path] = line["itemCount"]
        elif line["itemCount"]:
            raise IncompleteSource(f"the export lacks data/{name}: download its whole folder")
    if (total := sum(files.values())) != summary.get("itemCount", total):
        raise IncompleteSource(
            f"{_FILES} lists {total:,} items, but {_SUMMARY} {summary['itemCount']:,}: download "
            "both again"
        )
    return list(files.items())


def _manifest(path: Path) -> Iterator[dict[str, Any]]:
    with _content(path) as content:
        for where, found in read_objects(content):
            if type(found) is not dict or type(found.get("itemCount")) is not int:
                raise InvalidEntry(f"{where}: the manifest has no itemCount: download it again")
            yield found

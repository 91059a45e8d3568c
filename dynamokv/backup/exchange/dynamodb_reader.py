"""A streaming reader of DynamoDB's JSON: the answers of Scan and Query, and full exports to S3.

Rules:
    - A file is a sequence of pages, items, and arrays of these. An item may be wrapped in ``Item``.
    - A part of a table must not pass for the whole. So the last page must not name a next one, and
      an export must have the files and the numbers of items that its manifests list.
    - Only the last part of a path in a manifest is used, so that it names no file elsewhere.
    - No number passes through a float.
"""

from __future__ import annotations

import re
import reprlib
from base64 import b64decode
from collections.abc import Iterator
from contextlib import contextmanager
from decimal import Decimal
from pathlib import Path
from typing import Any, Final

from dynamokv.backup.exchange.cql_types import NUMBER
from dynamokv.backup.exchange.file_input import (
    ENTRY_CHARACTERS_MAX,
    Entries,
    IncompleteSource,
    InvalidEntry,
    PeekableFile,
    Text,
    TooLarge,
    content_of,
    located,
    opened,
)
from dynamokv.backup.exchange.json_reader import members, next_value, parts, read_objects
from dynamokv.errors import UsageError
from dynamokv.util.logs import get_logger

_FILES: Final = "manifest-files.json"
_SUMMARY: Final = "manifest-summary.json"
_NUMBER: Final = re.compile(NUMBER)
_FULL_EXPORT: Final = "make a full export in the format DYNAMODB_JSON"

_log = get_logger("dynamokv.backup")


def read_scan(content: PeekableFile) -> Entries:
    """The attributes of each item of a file."""
    if not content.head:  # as are the data files of empty partitions
        _log.warning("the file is empty: if it should hold a scan, that scan has failed")
    pages = _ScanPages()
    yield from pages.read(content)
    pages.finish()


def read_export(folder: Path) -> Entries:
    """The attributes of each item of the data files in a folder."""
    pages = _ScanPages()
    for path, expected in _data_files(folder):
        count = 0
        with _content(path) as content:
            for where, item in pages.read(content):
                count += 1
                yield f"{path.name}, {where}", item
        if expected not in (None, count):
            raise IncompleteSource(
                f"{path.name} has {count:,} items, but {_FILES} lists {expected}: download it again"
            )
    pages.finish()


class _ScanPages:
    """Reads items, and remembers whether the latest page has named a next one."""

    def __init__(self) -> None:
        self._tokens: list[str] = []

    def read(self, content: PeekableFile) -> Entries:
        text = Text(content)
        with located(lambda: f"line {text.line}"):
            if content.head.startswith(b"$ion"):
                raise ValueError(f"the file is Amazon Ion: {_FULL_EXPORT}")
            while start := text.skip_space():
                for _ in parts(text, "]") if start == "[" else [1]:
                    yield from self._object(text)
                text.begin_entry()

    def finish(self) -> None:
        if self._tokens:
            raise IncompleteSource(
                f"the scan is incomplete, because its last page has a {self._tokens[0]}: scan "
                "without --max-items, --limit and --no-paginate, or append the other pages"
            )

    def _object(self, text: Text) -> Entries:
        if (start := text.skip_space()) != "{":
            raise ValueError(f"expected a JSON object (aws --output json), found {start!r}")
        where, found, size, is_page = f"line {text.line}", {}, 0, False
        for name in members(text):
            if name == "Items" and text.skip_space() == "[":
                is_page = True
                for number in parts(text, "]"):
                    yield _item(f"line {text.line}, item {number}", next_value(text))
                continue
            found[name] = next_value(text)
            if (size := size + text.entry_size) > ENTRY_CHARACTERS_MAX:
                raise TooLarge(ENTRY_CHARACTERS_MAX)
        if is_page:
            self._tokens = [it for it in ("LastEvaluatedKey", "NextToken") if found.get(it)]
        else:
            yield _item(where, _unwrapped(found))


def _unwrapped(found: dict[str, Any]) -> Any:
    match found:
        case {"Metadata": {"WriteTimestampMicros": _}}:
            raise ValueError(f"the file is part of an incremental export: {_FULL_EXPORT}")
        case {"itemCount": int()}:
            raise ValueError("the file is the manifest of an export: import its folder")
    is_wrapped = found.keys() - {"ConsumedCapacity", "ResponseMetadata"} == {"Item"}
    return found["Item"] if is_wrapped else found


def _item(where: str, found: Any) -> tuple[str, dict[str, Any]]:
    if type(found) is not dict:
        raise InvalidEntry(f"{where}: an item must be an object, not {reprlib.repr(found)}")
    item, name = {}, ""
    with located(lambda: f"{where}, attribute {reprlib.repr(name)}"):
        for name, typed in found.items():
            item[name] = _attribute(typed)
    return where, item


def _attribute(typed: Any) -> Any:
    """The value of an ``AttributeValue``."""
    match next(iter(typed.items())) if type(typed) is dict and len(typed) == 1 else None:
        case ("S", str(value)) | ("BOOL", bool(value)):
            return value
        case "N", str(digits) if _NUMBER.fullmatch(digits):
            return int(digits) if digits.lstrip("+-").isdigit() else Decimal(digits)
        case "B", str(encoded):
            try:
                return b64decode(encoded, validate=True)
            except ValueError:
                raise ValueError(f"{reprlib.repr(encoded)} is not valid base64") from None
        case "NULL", True:
            return None
        case "L", list(items):
            return [_attribute(it) for it in items]
        case "M", dict(named):
            return {name: _attribute(it) for name, it in named.items()}
        case ("SS" | "NS" | "BS") as kind, list(items):
            return {_attribute({kind[0]: it}) for it in items}
    raise ValueError(
        f'{reprlib.repr(typed)} is no typed value such as {{"N": "1.5"}}: for an array of plain '
        "objects, pass --format json"
    )


@contextmanager
def _content(path: Path) -> Iterator[PeekableFile]:
    try:
        with opened(path) as file:
            yield content_of(file)
    except InvalidEntry as error:
        raise InvalidEntry(f"{path.name}, {error}") from error.__cause__


def _data_files(folder: Path) -> list[tuple[Path, int | None]]:
    """The files to read, each with its number of items if a manifest has that."""
    places = ["", "*/", "AWSDynamoDB/*/", *["../"] * (folder.resolve().name == "data")]
    exports = {it.parent for place in places for it in folder.glob(f"{place}manifest-*.json")}
    if len(exports) > 1:
        raise UsageError(f"{folder} has {len(exports)} exports: name one, such as {max(exports)}")
    if exports:
        return _listed_files(exports.pop())
    patterns = ("[!.]*.json", "[!.]*.json.gz", "data/[!.]*.json", "data/[!.]*.json.gz")
    if not (paths := [path for it in patterns for path in folder.glob(it)]):
        raise UsageError(f"{folder} has no {_FILES} and no .json.gz files: name an export's folder")
    _log.warning("%s has no %s, so a missing data file would go unnoticed", folder, _FILES)
    # Page 9 precedes page 10.
    return [(path, None) for path in sorted(paths, key=lambda it: (len(it.name), it))]


def _listed_files(folder: Path) -> list[tuple[Path, int | None]]:
    summary = next(_manifest(folder / _SUMMARY), {}) if (folder / _SUMMARY).exists() else {}
    for field, wanted in (("outputFormat", "DYNAMODB_JSON"), ("exportType", "FULL_EXPORT")):
        if (found := summary.get(field) or wanted) != wanted:
            raise UsageError(f"the export's {field} is {reprlib.repr(found)}: {_FULL_EXPORT}")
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

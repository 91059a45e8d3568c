"""Streaming readers of JSON Lines, and of JSON documents of any size.

An *entry* is one key with its value. These are the shapes of a document:

    entries       {"key": "a", "value": 1} {"key": "b", "value": 2}
    an array      [{"key": "a", "value": 1}, {"key": "b", "value": 2}]
    a map         {"a": 1, "b": 2}
    an envelope   {"results": [{...}, {...}], "total": 2}, which is refused

``Text`` is a position in the file, and "here" means that position. Its ``buffer`` has what was read
so far, from the offset ``at`` on. ``take`` moves on, and ``read_more`` extends the buffer.
``read_more`` raises ``TooLarge`` if an entry exceeds its maximum size, which counts from
``begin_entry``.

The standard library decodes each entry. Only the brackets and commas between entries are read here.

Rules:
    - A document is a sequence of entries and arrays of entries, or one object that maps keys to
      values.
    - An object is such a map only if it is alone in its file, and does not look like an entry. So a
      misspelt entry is refused, and does not become two keys.
    - An envelope is the usual answer of an API: an object with one list of records, whose other
      members are only counts and cursors. As a map, it would give useless keys such as ``results``
      and ``total``. So it is refused before anything is written. ``read_map`` takes any object.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final

from dynamokv.import_export.advice import NeedsOption, shell_word
from dynamokv.import_export.entries import FIELDS, ITEM_FIELDS, Foreign
from dynamokv.import_export.readers.file_input import (
    FAULTS,
    Entries,
    PeekableFile,
    Text,
    TooLarge,
    located,
)

_DECODER: Final = json.JSONDecoder()

_TOKEN_CHARACTERS: Final = 12
"""An error this close to the end of the buffer may be a token that is cut off there. The longest
tokens are ``-Infinity`` and an escaped surrogate pair."""

_ENTRY_MEMBERS_MAX: Final = 16
"""An object with more members is no entry, even if one of them is named ``key`` or ``value``."""

_LOOKAHEAD_CHARACTERS: Final = 1 << 18
"""A first object of more characters is judged by its first members, and not decoded twice."""

_RECOGNISED_CHARACTERS: Final = 1 << 20
"""How many characters of a document are searched for a first item in DynamoDB's typed JSON. A
longer item is recognised by its start."""

_REST_OF_A_NUMBER: Final = re.compile(r"[.eE+-]*\Z")
_NO_SPACE: Final = re.compile(r"\S")
_NO_SEPARATOR: Final = re.compile(r"[^\s,:]")
_STARTS_WITH_A_FIELD: Final = re.compile(rf'\{{\s*"(?:{"|".join(FIELDS + ITEM_FIELDS)})"')

_TYPED_ITEM: Final = r'\{\s*"[^"]*"\s*:\s*\{\s*"(?:[SNB]S?|M|L|BOOL|NULL)"\s*:'
_TYPED_ITEMS: Final = re.compile(rf"(?:\[\s*)?{_TYPED_ITEM}")
_BATCH: Final = re.compile(r'\[\s*\{\s*"PutRequest"\s*:\s*\{\s*"Item"')
_OF_A_SCAN: Final = frozenset(("ScannedCount", "TableName"))
"""This and the three patterns above recognise DynamoDB's JSON, which has a reader of its own."""
_START_OF_RECORDS: Final = re.compile(r'\[\s*\{|\{\s*"(?:total|hits)"')
"""The start of a list of objects, or of Elasticsearch's ``{"total": ..., "hits": [...]}``."""
_RECORDS: Final = re.compile(r"(?i)items|rows|data|results?|records|entries|kvs|hits|doc(ument)?s")
_METADATA: Final = re.compile(
    r"(?i)_?(next.*|prev.*|total.*|.*cursor|(scanned|row_?)?count|(response)?meta(data)?|links|page"
    r"|pagination|offset|limit|(has_?)?more|header|took|timed_out|shards|status|success|ok|rid"
    r"|ConsumedCapacity|LastEvaluatedKey)"
)
"""The usual names of an envelope's counts and cursors. ``_RECORDS`` has the usual names of its list
of records."""


def read_lines(content: PeekableFile) -> Entries:
    """One entry from each line that is not blank."""
    text = Text(content)
    with located(lambda: f"line {text.line}"):
        while text.skip_space():
            line = text.peek_line()
            try:
                entry = json.loads(line)
            except json.JSONDecodeError as error:
                where = f"{error.msg} at column {error.pos + 1}"
                raise ValueError(f"the line is not a complete JSON object: {where}") from None
            yield f"line {text.line}", entry
            text.take(len(line))
            text.begin_entry()


def read_document(content: PeekableFile) -> Entries:
    """The entries of a document, however it is divided into lines."""
    text = Text(content)
    with located(lambda: f"line {text.line}"):
        is_map = text.skip_space() == "{" and _is_map(text)
        if is_map:
            _refuse_envelope(text)
            # These are fields of the manifests in an export of DynamoDB.
            names, _ = _first_members(text)
            if names.keys() & {"dataFileS3Key", "manifestFilesS3Key"}:
                raise ValueError("the file is a manifest: import its folder with --format dynamodb")
        yield from _map(text) if is_map else _sequence(text)


def read_map(content: PeekableFile) -> Entries:
    """One entry from each member of an object, whatever their names are."""
    text = Text(content)
    with located(lambda: f"line {text.line}"):
        if start := text.skip_space():
            if start != "{":
                raise ValueError("the file must be one JSON object of keys and values")
            yield from _map(text)


def read_objects(content: PeekableFile) -> Entries:
    """The objects of a document that is no map."""
    text = Text(content)
    with located(lambda: f"line {text.line}"):
        if text.skip_space() == "{" and _is_map(text):
            _refuse_envelope(text)
        yield from _sequence(text)


def first_value(text: Text) -> str:
    """The text of the value that begins here, or its start if it is large or damaged."""
    size = _RECOGNISED_CHARACTERS
    with suppress(*FAULTS):
        _, whole_size = _peek_value(text, size)
        size = min(size, whole_size)
    return text.buffer[text.at : text.at + size]


def _sequence(text: Text) -> Entries:
    while start := text.skip_space():
        if start == "[":
            for number in parts(text, "]"):
                yield f"line {text.line}, entry {number}", next_value(text)
        else:
            yield f"line {text.line}", next_value(text)
        text.begin_entry()


def _is_map(text: Text) -> bool:
    """Whether the object that begins here maps keys to values."""
    try:
        found, size = _peek_value(text, _LOOKAHEAD_CHARACTERS)
        if len(found) <= _ENTRY_MEMBERS_MAX and ("key" in found or "value" in found):
            return False
        # A map is alone in its file, so only blank space may follow.
        while not _NO_SPACE.search(text.buffer, text.at + size):
            if not text.read_more():
                return True
    except TooLarge:
        names, _ = _first_members(text)
        has_many = len(names) > _ENTRY_MEMBERS_MAX
        return has_many or not _STARTS_WITH_A_FIELD.match(text.buffer, text.at)
    return False


def _first_members(text: Text) -> tuple[dict[str, int], bool]:
    """For the first members of the object that begins here, each name with the offset of its value
    in the buffer. Also returns whether the object ends after these members."""
    found = dict[str, int]()
    name = None  # the tokens alternate between a name and its value
    end = text.at + 1
    with suppress(json.JSONDecodeError):
        while len(found) <= _ENTRY_MEMBERS_MAX:
            if not (first := _NO_SEPARATOR.search(text.buffer, end)):
                break
            if first[0] == "}":
                return found, True
            if name is not None:
                found[name] = first.start()
            token, end = _DECODER.raw_decode(text.buffer, first.start())
            name = str(token) if name is None else None
    return found, False


def _refuse_envelope(text: Text) -> None:
    """Raise ``ValueError`` if the object that begins here only wraps a list of records."""
    found, is_whole = _first_members(text)
    # An envelope has one member apart from its metadata. In the answer to a scan of DynamoDB, that
    # member is ``Items``, whatever other members there are.
    names = [name for name in found if not _METADATA.fullmatch(name) and name != "UnprocessedKeys"]
    if "Items" in found and found.keys() & _OF_A_SCAN:
        names = ["Items"]
    if len(names) != 1:
        return
    name = names[0]
    value = text.buffer[found[name] :]
    is_empty_scan = found.keys() & _OF_A_SCAN and re.match(r"\[\s*\]", value)
    if name in ("Item", "Items") and (_TYPED_ITEMS.match(value) or is_empty_scan):
        raise ValueError("the file is DynamoDB's JSON: pass --format dynamodb and --key-column")
    is_list = _RECORDS.fullmatch(name) and _START_OF_RECORDS.match(value)
    # DynamoDB's batches list their items under the name of a table, which may be any name.
    is_batch = "UnprocessedKeys" in found or _BATCH.match(value)
    # A list that is known to be the only member is taken for the value of a key in a map.
    if is_batch or (is_list and (len(found) > 1 or not is_whole)):
        path = f".{name}" if name.isascii() and name.isalpha() else f".[{json.dumps(name)}]"
        raise NeedsOption(
            f"the file looks like an envelope around the records in {name!r}: extract them with "
            f"jq {shell_word(path)} and name their key with --key-column; or, without that option, "
            "pass --format map to make a key of each member"
        )


def _map(text: Text) -> Entries:
    for number in parts(text, "}"):
        where = f"line {text.line}, entry {number}"
        # No export has written the value. ``Foreign`` keeps a dict such as {"$ref": "a"} as it is.
        yield where, {"key": _name(text), "value": Foreign(next_value(text))}
    if text.skip_space():
        raise ValueError("more text follows the object of keys and values")


def members(text: Text) -> Iterator[str]:
    """Move ``text`` to each value of the object that begins here, and yield the value's name. The
    caller must consume the value before it asks for the next name."""
    return (_name(text) for _ in parts(text, "}"))


def _name(text: Text) -> str:
    name = next_value(text)
    if type(name) is not str:
        raise ValueError("the text is not valid JSON: a key must be in double quotes")
    _expect(text, ":")
    return name


def parts(text: Text, closing: str) -> Iterator[int]:
    """Move ``text`` to each part of the array or object that begins here, and yield the part's
    number. The caller must consume the part before it asks for the next number."""
    text.take(1)
    if text.skip_space() == closing:
        text.take(1)
        return
    number = 0
    while number == 0 or _expect(text, "," + closing) == ",":
        number += 1
        text.begin_entry()
        text.skip_space()
        yield number


def _expect(text: Text, characters: str) -> str:
    found = text.skip_space()
    if not found or found not in characters:
        wanted = " or ".join(map(repr, characters))
        instead = repr(found) if found else "the end of the file"
        raise ValueError(f"the text is not valid JSON: expected {wanted}, found {instead}")
    return text.take(1)


def next_value(text: Text, decoder: json.JSONDecoder = _DECODER) -> Any:
    """Decode the next value, and move past it."""
    text.skip_space()
    try:
        value, size = _peek_value(text, decoder=decoder)
    except TooLarge:
        # Indentation does not count towards the size, so try once more without it.
        if not text.drop_indentation():
            raise
        value, size = _peek_value(text, decoder=decoder)
    text.take(size)
    return value


def _peek_value(
    text: Text, bound: int | None = None, decoder: json.JSONDecoder = _DECODER
) -> tuple[Any, int]:
    """The value that begins here, and its number of characters. Raises ``TooLarge`` instead of
    reading on beyond ``bound``."""
    while True:
        try:
            value, end = decoder.raw_decode(text.buffer, text.at)
        except json.JSONDecodeError as error:
            is_near_end = len(text.buffer) - error.pos <= _TOKEN_CHARACTERS
            if is_near_end or error.msg.startswith("Unterminated"):
                if bound and len(text.buffer) - text.at > bound:
                    raise TooLarge(bound) from None
                if text.read_more():
                    continue
            line = text.line + text.buffer.count("\n", text.at, error.pos)
            reason = error.msg.removesuffix(" at")
            raise ValueError(f"the text is not valid JSON: {reason} in line {line}") from None
        # A number at the end of the buffer may have further digits in the file.
        may_go_on = type(value) in (int, float) and _REST_OF_A_NUMBER.match(text.buffer, end)
        if not (may_go_on and text.read_more()):
            return value, end - text.at

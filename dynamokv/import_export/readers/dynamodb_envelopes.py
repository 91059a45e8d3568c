"""Finds DynamoDB's typed items in a JSON document of any size, by recursive descent.

Scans, requests, NoSQL Workbench models and the dumps of scripts differ only in the envelope around
their lists of items.

Rules:
    - A list holds items if its first element is a typed item or a write request. All its elements
      then count, so that a malformed one is refused, and not skipped.
    - A list belongs to the table after which it is named. One with a general name, such as
      ``Items``, belongs to the table of the object around it.
    - A table's name may follow its items. A second pass over the file then knows it in time.
"""

from __future__ import annotations

import json
import re
import reprlib
from collections.abc import Iterator
from contextlib import suppress
from decimal import Decimal
from typing import Any, Final

from dynamokv.import_export.readers.dynamodb_types import TYPE_TAG, is_typed
from dynamokv.import_export.readers.file_input import ENTRY_CHARACTERS_MAX, FAULTS, Text, TooLarge
from dynamokv.import_export.readers.json_reader import members, next_value, parts
from dynamokv.import_export.readers.model_indexes import (
    INDEX_LISTS,
    declared_indexes,
    declared_keys,
)
from dynamokv.util.classes import NamedTuple

UNNAMED: Final = "Items"
"""The table of the items for which the file names none."""

FULL_EXPORT: Final = "make a full export in the format DYNAMODB_JSON"

DEPTH_MAX: Final = 4
"""Objects around a list of items. The facets of a model need three."""

START_CHARACTERS: Final = 1024
"""Of a value, to tell what it is: an attribute's name and its type, with any indentation."""

PLAIN_MEMBERS_MAX: Final = 16
"""An object with more members beside its typed items is a map of keys, and no envelope."""

_PUTS: Final = ("PutRequest", "Put")
_OTHER_REQUESTS: Final = ("DeleteRequest", "Delete", "Update", "ConditionCheck")
_WRAPPERS: Final = ("Item", *_PUTS, *_OTHER_REQUESTS)
_CURSORS: Final = ("LastEvaluatedKey", "lastEvaluatedKey", "NextToken", "UnprocessedKeys")
_WITHOUT_LISTS: Final = frozenset(
    (*_WRAPPERS, *_CURSORS, "Keys", "KeyAttributes", "Metadata", *INDEX_LISTS)
)
_BY_TABLE: Final = ("RequestItems", "Responses", "UnprocessedItems")

_TYPED_VALUE: Final = re.compile(rf'\{{\s*"{TYPE_TAG}"\s*:')
_LIST_OF_ITEMS: Final = re.compile(
    rf'\[\s*\{{\s*(?:"(?:{"|".join(_WRAPPERS)})"\s*:\s*\{{|"[^"]*"\s*:\s*{_TYPED_VALUE.pattern})'
)
_START_OF_AN_ITEM: Final = re.compile(
    rf'\A\{{\s*"Item"\s*:\s*\{{\s*"[^"]*"\s*:\s*{_TYPED_VALUE.pattern}|{_LIST_OF_ITEMS.pattern}'
)
_EXACT: Final = json.JSONDecoder(parse_float=Decimal)
_GENERAL_NAME: Final = re.compile(r"(?i)items|(table)?data|TableFacets|rows|records|results?|pages")
_TABLE_NAME: Final = re.compile(r"(?i)table(_?name)?")


class FoundItem(NamedTuple):
    """An item as the file has it. ``request`` names a request that holds no item."""

    table: str
    where: str
    typed: Any
    request: str = ""


class Envelopes:
    """Walks through the files of one import, in one or more passes.

    Attributes:
        keys: by table, the partition key and any sort key that a model declares.
        indexes: by table, those of each of its indexes, by name.
        cursors: by table, the member with which its latest page names a next one. A cursor
            around several tables has the empty name.
        late_names: the table names that follow their items, by the number of their object.
    """

    def __init__(self) -> None:
        self.keys: dict[str, tuple[str, ...]] = {}
        self.indexes: dict[str, dict[str, tuple[str, ...]]] = {}
        self.late_names: dict[int, str] = {}
        self.rewind()

    def rewind(self) -> None:
        """Begin a pass."""
        self.cursors: dict[str, str | None] = {}
        self._objects = self._lists = 0

    def items(self, text: Text) -> Iterator[FoundItem]:
        """The items of all tables. Raises one of ``FAULTS``."""
        while start := text.skip_space():
            for _ in parts(text, "]") if start == "[" else [1]:
                if (start := text.skip_space()) != "{":
                    raise ValueError(f"expected a JSON object (aws --output json), found {start!r}")
                yield from self.in_object(text)
            text.begin_entry()

    def in_object(self, text: Text, table: str = "", depth: int = 0) -> Iterator[FoundItem]:
        """The items in the object that begins here. An outermost one without lists is an item."""
        self._objects += 1
        number = self._objects
        lists = self._lists
        where = f"line {text.line}"
        table = self.late_names.get(number, table)
        found = dict[str, Any]()
        searched = None
        size = 0
        paged = ""
        for name in members(text):
            inner = table if table and _GENERAL_NAME.fullmatch(name) else name
            if _holds_items(text, name, depth):
                self._lists = self._lists + 1
                paged = inner
                for index in parts(text, "]"):
                    at = f"line {text.line}, item {index}"
                    yield _unwrapped(inner, at, next_value(text, _EXACT))
            elif depth < DEPTH_MAX and _may_hold_lists(text, name):
                searched = name
                yield from self._within(text, "" if name in _BY_TABLE else inner, depth + 1)
            else:
                value = found[name] = next_value(text, _EXACT)
                if type(value) is str and _names_table(name, depth):
                    table = value
                    if self._lists > lists:
                        self.late_names[number] = table
            if (size := size + text.entry_size) > ENTRY_CHARACTERS_MAX:
                raise TooLarge(ENTRY_CHARACTERS_MAX)
        if "TableName" in found and (keys := declared_keys(found)):
            self.keys[table], self.indexes[table] = keys, dict(declared_indexes(found))
            self._lists += 1  # a model may omit an empty list
        elif self._lists > lists:
            cursor = next(filter(found.get, _CURSORS), None)
            if cursor or paged:
                self.cursors[paged] = cursor
        elif not depth:
            _check_single_item(found, searched)
            yield _unwrapped(UNNAMED, where, found)
        elif "TableName" in found and type(found.get("Item")) is dict:
            self._lists += 1
            yield _unwrapped(table, where, found)

    def _within(self, text: Text, table: str, depth: int) -> Iterator[FoundItem]:
        for _ in parts(text, "]") if text.skip_space() == "[" else [1]:
            if text.skip_space() == "{":
                yield from self.in_object(text, table, depth)
            else:
                next_value(text)


def _names_table(member: str, depth: int) -> bool:
    return bool(_TABLE_NAME.fullmatch(member)) or (member == "name" and depth > 0)


def _holds_items(text: Text, name: str, depth: int) -> bool:
    if text.skip_space() != "[" or name in _WITHOUT_LISTS:
        return False
    start = text.look_ahead(START_CHARACTERS)
    if name in ("Items", "TableData") and (not depth or re.match(r"\[\s*[{\]]", start)):
        return True
    return bool(_LIST_OF_ITEMS.match(start))


def _may_hold_lists(text: Text, name: str) -> bool:
    if text.skip_space() not in ("[", "{") or name in _WITHOUT_LISTS:
        return False
    return not _TYPED_VALUE.match(text.look_ahead(START_CHARACTERS))


def _check_single_item(found: dict[str, Any], searched: str | None) -> None:
    match found:
        case {"Metadata": {"WriteTimestampMicros": _}}:
            raise ValueError(f"the file is part of an incremental export: {FULL_EXPORT}")
        case {"itemCount": int()}:
            raise ValueError("the file is the manifest of an export: import its folder")
    if searched is not None and not _wrapper_of(found):
        raise ValueError(
            "the object is no typed item, and no scan, export, write request or model with such "
            "items (for plain objects, extract their array with jq, and pass --format json): see "
            f"its member {reprlib.repr(searched)}"
        )


def _wrapper_of(found: Any) -> str | None:
    """The member that holds the item or the request. An attribute may have the same name."""
    if type(found) is dict:
        for name in _WRAPPERS:
            if type(found.get(name)) is dict and not any(map(is_typed, found.values())):
                return name
    return None


def _unwrapped(table: str, where: str, found: Any) -> FoundItem:
    request = ""
    while wrapper := _wrapper_of(found):
        names = (it.get("TableName") for it in (found, found[wrapper]))
        table = next((it for it in names if type(it) is str), table)
        found = found[wrapper]
        request = wrapper if wrapper in _OTHER_REQUESTS else request
    return FoundItem(table, where, found, request)


def has_typed_items(start: str, keys: tuple[str, ...]) -> bool:
    """Whether a document that begins like this is DynamoDB's JSON.

    It is not if its first object is an entry or a plain row with these key columns, whatever that
    holds. Without key columns, a bare item may as well be a map of keys, and is taken for one.
    """
    start = start.removeprefix("[").lstrip()
    if not start.startswith("{"):
        return False
    text = Text.of(start)
    envelopes = Envelopes()
    is_bare = False
    plain = 0
    with suppress(*FAULTS):  # the text may end anywhere
        for name in members(text):
            if name in (keys or ("key", "value")):
                text.skip_space()
                return bool(keys) and bool(_TYPED_VALUE.match(text.look_ahead(START_CHARACTERS)))
            is_bare |= is_typed(value := next_value(text))
            plain += not _TYPED_VALUE.search(json.dumps(value))
            if not keys and plain > PLAIN_MEMBERS_MAX:
                return False
    with suppress(*FAULTS):
        for item in envelopes.in_object(Text.of(start)):
            typed = item.typed.get("Key") if item.request else item.typed
            return bool(envelopes.keys) or (_resembles_item(typed) and (bool(keys) or not is_bare))
    # The text may end within the first item.
    return bool(envelopes.keys or (keys and _START_OF_AN_ITEM.search(start)))


def _resembles_item(found: Any) -> bool:
    """An item with a malformed attribute counts too, so that it is refused for that attribute."""
    attributes = [*found.values()] if type(found) is dict else []
    return any(map(is_typed, attributes)) and all(type(it) is dict for it in attributes)

"""Finds DynamoDB's items in a JSON document of any size, by recursive descent.

An item is an object of typed values, such as ``{"id": {"S": "ada"}, "age": {"N": "36"}}``. Each
tool wraps its items in other JSON, which is called the envelope here:

    a scan              {"Items": [ITEM, ...], "LastEvaluatedKey": {...}}
    a line of an export {"Item": ITEM}
    a batch write       {"RequestItems": {"users": [{"PutRequest": {"Item": ITEM}}, ...]}}
    a transaction       {"TransactItems": [{"Put": {"TableName": "users", "Item": ITEM}}, ...]}
    a Workbench model   {"DataModel": [{"TableName": "users", "KeyAttributes": {...},
                                        "TableData": [ITEM, ...]}, ...]}
    a script's dump     {"users": [ITEM, ...], "orders": [ITEM, ...]}
    no envelope         ITEM

A *model* is a design that AWS's NoSQL Workbench has saved: tables with their keys and sample items.

The file is streamed: ``Text`` is a position in it. ``members`` and ``parts`` move that position to
each value of an object or an array in turn, and ``next_value`` decodes the value and moves past it.

Rules:
    - A list holds items if its first element is a typed item or a write request. All its elements
      are then treated as items, so that a malformed element is refused, and not skipped.
    - The name of a list is the name of its table, as in ``"users": [...]``. But a list with a
      general name, such as ``Items``, belongs to the table of the object around it, if there is
      one.
    - A table's name may follow its items, as in ``{"Items": [...], "TableName": "users"}``. The
      first pass over the file notes such a name, so that a second pass knows it in time.
"""

from __future__ import annotations

import json
import re
import reprlib
from collections.abc import Iterable, Iterator
from decimal import Decimal
from typing import Any, Final

from dynamokv.import_export.readers.dynamodb_types import TYPE_TAG, is_typed
from dynamokv.import_export.readers.file_input import ENTRY_CHARACTERS_MAX, Text, TooLarge
from dynamokv.import_export.readers.json_reader import members, next_value, parts
from dynamokv.import_export.readers.model_indexes import (
    INDEX_LISTS,
    declared_indexes,
    declared_keys,
)
from dynamokv.util.classes import NamedTuple

UNNAMED: Final = "Items"
"""The table name that items get if the file names no table for them."""

FULL_EXPORT: Final = "make a full export in the format DYNAMODB_JSON"

DEPTH_MAX: Final = 4
"""The most objects around a list of items. The facets (views) of a model's table need three."""

START_CHARACTERS: Final = 1024
"""How much of a value is looked at to tell what it is. That is enough for an attribute's name and
its type, with any indentation."""

_PUTS: Final = ("PutRequest", "Put")
_OTHER_REQUESTS: Final = ("DeleteRequest", "Delete", "Update", "ConditionCheck")
_WRAPPERS: Final = ("Item", *_PUTS, *_OTHER_REQUESTS)
_CURSORS: Final = ("LastEvaluatedKey", "lastEvaluatedKey", "NextToken", "UnprocessedKeys")
"""The members by which a page of a result says that another page follows."""
_WITHOUT_LISTS: Final = frozenset(
    (*_WRAPPERS, *_CURSORS, "Keys", "KeyAttributes", "Metadata", *INDEX_LISTS)
)
"""Members that are never searched for lists of items."""
_BY_TABLE: Final = ("RequestItems", "Responses", "UnprocessedItems")
"""Members whose own members are named after tables."""
TYPED_VALUE: Final = re.compile(rf'\{{\s*"{TYPE_TAG}"\s*:')
"""The start of a typed value, such as ``{"S":``."""
LIST_OF_ITEMS: Final = re.compile(
    rf'\[\s*\{{\s*(?:"(?:{"|".join(_WRAPPERS)})"\s*:\s*\{{|"[^"]*"\s*:\s*{TYPED_VALUE.pattern})'
)
"""The start of a list whose first element is a typed item, or a wrapper such as ``{"Put": {``."""
_EXACT: Final = json.JSONDecoder(parse_float=Decimal)  # rounds no number
_GENERAL_NAME: Final = re.compile(r"(?i)items|(table)?data|TableFacets|rows|records|results?|pages")
_TABLE_NAME: Final = re.compile(r"(?i)table(_?name)?")


class FoundItem(NamedTuple):
    """An item as the file has it.

    Attributes:
        where: its position in the file, for errors.
        typed: its decoded JSON, which has not been checked yet.
        request: if the file has a request such as ``Delete`` in place of an item, its name.
    """

    table: str
    where: str
    typed: Any
    request: str = ""


class Envelopes:
    """Walks through the files of one import, in one or more passes.

    Attributes:
        keys: by table, the partition key and any sort key that a model declares.
        indexes: by table and by index name, the partition key and any sort key of the index.
        cursors: by table, the JSON member, such as ``NextToken``, by which its latest page says
            that another page follows. A cursor that covers several tables is filed under ``""``.
        late_names: the table names that follow their items, by the number of their object.
            Each pass numbers the objects of the file in the same order.
    """

    def __init__(self) -> None:
        self.keys: dict[str, tuple[str, ...]] = {}
        self.indexes: dict[str, dict[str, tuple[str, ...]]] = {}
        self.late_names: dict[int, str] = {}
        self.rewind()

    def rewind(self) -> None:
        """Begin a pass."""
        self.cursors: dict[str, str | None] = {}
        self._objects_seen = self._lists_seen = 0

    def items(self, text: Text) -> Iterator[FoundItem]:
        """The items of all tables. A malformed file raises ``ValueError``, or another of the
        errors in ``file_input.FAULTS``."""
        while text.skip_space():
            for _ in _elements(text):
                if (start := text.skip_space()) != "{":
                    raise ValueError(f"expected a JSON object (aws --output json), found {start!r}")
                yield from self.in_object(text)
            text.begin_entry()  # restarts ``entry_size``, the count of characters for one entry

    def in_object(self, text: Text, table: str = "", depth: int = 0) -> Iterator[FoundItem]:
        """The items in the object that begins at the position of ``text``.

        Each member is one of three things: a list of items, which are yielded; an object or array
        that may hold such lists, which is searched; or anything else, which is decoded. If an
        outermost object turns out to have no list of items, it is itself an item.

        Args:
            table: the table that an enclosing object has named, if any.
            depth: the number of enclosing objects.
        """
        self._objects_seen += 1
        object_number = self._objects_seen
        lists_before = self._lists_seen
        where = f"line {text.line}"
        table = self.late_names.get(object_number, table)
        decoded = dict[str, Any]()  # the members that hold no items
        last_searched = None  # the member to name in an error
        table_of_last_list = ""
        characters = 0  # of the members so far, without the items in their lists
        for name in members(text):
            members_table = table if table and _GENERAL_NAME.fullmatch(name) else name
            if _holds_items(text, name, depth):
                self._lists_seen += 1
                table_of_last_list = members_table
                for index in parts(text, "]"):
                    at = f"line {text.line}, item {index}"
                    yield _unwrapped(members_table, at, next_value(text, _EXACT))
            elif depth < DEPTH_MAX and _may_hold_lists(text, name):
                last_searched = name
                yield from self._within(text, "" if name in _BY_TABLE else members_table, depth + 1)
            else:
                value = decoded[name] = next_value(text, _EXACT)
                if type(value) is str and _names_table(name, depth):
                    table = value
                    if self._lists_seen > lists_before:
                        self.late_names[object_number] = table
            characters += text.entry_size
            if characters > ENTRY_CHARACTERS_MAX:
                raise TooLarge(ENTRY_CHARACTERS_MAX)

        # Only now is it known what the object was.
        if "TableName" in decoded and (keys := declared_keys(decoded)):  # a table of a model
            self.keys[table] = keys
            self.indexes[table] = dict(declared_indexes(decoded))
            self._lists_seen += 1  # a model may omit an empty list
        elif self._lists_seen > lists_before:  # an envelope, perhaps one page of several
            cursor = next(filter(decoded.get, _CURSORS), None)
            if cursor or table_of_last_list:
                self.cursors[table_of_last_list] = cursor
        elif not depth:  # a single item
            _check_single_item(decoded, last_searched)
            yield _unwrapped(UNNAMED, where, decoded)
        # A request to put one item.
        elif "TableName" in decoded and type(decoded.get("Item")) is dict:
            self._lists_seen += 1
            yield _unwrapped(table, where, decoded)

    def _within(self, text: Text, table: str, depth: int) -> Iterator[FoundItem]:
        """The items in the object that begins here, or in each object of the array."""
        for _ in _elements(text):
            if text.skip_space() == "{":
                yield from self.in_object(text, table, depth)
            else:
                next_value(text)


def _elements(text: Text) -> Iterable[int]:
    """Move ``text`` to each element of the array at its position, and yield there. A value that is
    not an array is treated as an array of one element."""
    return parts(text, "]") if text.skip_space() == "[" else [1]


def _names_table(member: str, depth: int) -> bool:
    """Whether the text of a member with this name is the name of a table."""
    return bool(_TABLE_NAME.fullmatch(member)) or (member == "name" and depth > 0)


def _holds_items(text: Text, name: str, depth: int) -> bool:
    """Whether the value that begins here, of the member with this name, is a list of items."""
    if text.skip_space() != "[" or name in _WITHOUT_LISTS:
        return False
    start = text.look_ahead(START_CHARACTERS)
    is_empty_or_of_objects = re.match(r"\[\s*[{\]]", start)
    if name in ("Items", "TableData") and (depth == 0 or is_empty_or_of_objects):
        return True
    return bool(LIST_OF_ITEMS.match(start))


def _may_hold_lists(text: Text, name: str) -> bool:
    """Whether the value that begins here is an object or an array, and no typed attribute."""
    if text.skip_space() not in ("[", "{") or name in _WITHOUT_LISTS:
        return False
    return not TYPED_VALUE.match(text.look_ahead(START_CHARACTERS))


def _check_single_item(found: dict[str, Any], searched: str | None) -> None:
    """Refuse an outermost object that has no list of items, and is not an item itself. ``searched``
    names a member that holds plain JSON, if any. An item cannot have such a member."""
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
    """The name of the member that wraps an item or a request, such as ``Item`` or ``Put``. An item
    may have an attribute of such a name too, so an object with typed values has no wrapper."""
    if type(found) is dict:
        for name in _WRAPPERS:
            if type(found.get(name)) is dict and not any(map(is_typed, found.values())):
                return name
    return None


def _unwrapped(table: str, where: str, found: Any) -> FoundItem:
    """The item within wrappers such as ``{"Put": {"Item": ...}}``, which may name its table."""
    request = ""
    while wrapper := _wrapper_of(found):
        names = (found.get("TableName"), found[wrapper].get("TableName"))
        table = next((name for name in names if type(name) is str), table)
        found = found[wrapper]
        request = wrapper if wrapper in _OTHER_REQUESTS else request
    return FoundItem(table, where, found, request)

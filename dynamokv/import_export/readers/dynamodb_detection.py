"""Tells DynamoDB's JSON from other JSON, by the first characters of a file.

Both kinds come in files named ``.json``, and one object can be read either way.
``{"id": {"S": "a"}}`` is an item with a typed attribute, but also a map from the key ``id`` to a
dict. These rules decide, in this order:

1. If the first object has a key column that the user has named, that column's value decides:
   ``{"id": {"S": "a"}}`` is an item, and ``{"id": "a"}`` a plain row.
2. Without key columns, an object with ``key`` or ``value`` is an entry of dynamokv's own format. An
   object with many plain members is a map of keys to values.
3. Otherwise the first item in an *envelope* decides: the JSON that a tool puts around its items,
   such as ``{"Items": [...]}`` (see ``dynamodb_envelopes.py``). An item without an envelope counts
   only if the user has named key columns.

The start of a file may end anywhere, so it is parsed step by step: ``members`` yields each name of
an object, and ``next_value`` decodes the value that follows. Where the text ends, they raise one of
``FAULTS``.
"""

from __future__ import annotations

import json
import re
from contextlib import suppress
from typing import Any, Final

from dynamokv.import_export.readers.dynamodb_envelopes import (
    LIST_OF_ITEMS,
    START_CHARACTERS,
    TYPED_VALUE,
    Envelopes,
)
from dynamokv.import_export.readers.dynamodb_types import is_typed
from dynamokv.import_export.readers.file_input import FAULTS, Text
from dynamokv.import_export.readers.json_reader import members, next_value

PLAIN_MEMBERS_MAX: Final = 16
"""An object with more than this many members without typed values is a map of keys to values, and
no envelope."""

_START_OF_AN_ITEM: Final = re.compile(
    rf'\A\{{\s*"Item"\s*:\s*\{{\s*"[^"]*"\s*:\s*{TYPED_VALUE.pattern}|{LIST_OF_ITEMS.pattern}'
)


def has_typed_items(start: str, key_columns: tuple[str, ...]) -> bool:
    """Whether a document that begins with this text is DynamoDB's JSON."""
    start = start.removeprefix("[").lstrip()
    if not start.startswith("{"):
        return False
    text = Text.of(start)
    has_typed_member = False
    plain_members = 0
    with suppress(*FAULTS):  # the text may end anywhere
        for name in members(text):
            if name in key_columns:
                text.skip_space()
                return bool(TYPED_VALUE.match(text.look_ahead(START_CHARACTERS)))
            if not key_columns and name in ("key", "value"):
                return False
            value = next_value(text)
            has_typed_member |= is_typed(value)
            if not TYPED_VALUE.search(json.dumps(value)):
                plain_members += 1
            if not key_columns and plain_members > PLAIN_MEMBERS_MAX:
                return False
    may_be_map = has_typed_member and not key_columns
    return _begins_with_item(start, has_key_columns=bool(key_columns), may_be_map=may_be_map)


def _begins_with_item(start: str, *, has_key_columns: bool, may_be_map: bool) -> bool:
    """Whether the first object has a typed item in an envelope, or is itself one (rule 3).

    ``may_be_map``: the object can also be read as a map of keys to dicts. That reading is
    preferred.
    """
    envelopes = Envelopes()
    first = None
    with suppress(*FAULTS):
        first = next(envelopes.in_object(Text.of(start)), None)
    # A model, a file of AWS's design tool NoSQL Workbench, declares the keys of its tables.
    is_workbench_model = bool(envelopes.keys)  # no other envelope declares keys
    if is_workbench_model:
        return True
    if first is None:  # the text may end within a large first item
        return has_key_columns and bool(_START_OF_AN_ITEM.search(start))
    if first.request:  # a request such as Delete has a key in place of an item
        return _resembles_item(first.typed.get("Key")) and not may_be_map
    return _resembles_item(first.typed) and not may_be_map


def _resembles_item(found: Any) -> bool:
    """Whether this looks like a typed item. An item with a malformed attribute counts too, so that
    the import's error names that attribute."""
    attributes = [*found.values()] if type(found) is dict else []
    return any(map(is_typed, attributes)) and all(type(value) is dict for value in attributes)

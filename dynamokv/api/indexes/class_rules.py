"""Refuses a class or a value that changes the name or the type of an indexed field.

An index by fields works on stored names and values. After a rename, new items would be missing from
the index. After a change from text to ``UUID``, a unique value could be taken a second time, as a
``UUID``. No stored item shows that in advance. So a writer's class (``type=``) and its values are
compared with what the ring knows of the classes that have used the index.

That knowledge is the index's *record*. It has the fields of the latest class, and for each indexed
field its *kinds* of key, such as "text" or "number". A *reading* says the same of the writer's own
class. A *path* is an indexed field, such as ``"address.city"``. An indexed field is *lost* if the
record has it and the class does not. It is *renamed* if the class also has a field that the record
lacks.

Rules:
    - A class that has lost a field without renaming it is taken for the older class of a rolling
      deploy. It may write a value without the field, unless the recorded class would fill in a
      default there. No query would find the item by that default.
    - No schema tells what a class's own serializer stores, or what a writer without a class stores.
      So each value of such writers is checked.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from dynamokv import errors
from dynamokv.api.atomic import calls
from dynamokv.api.indexes.class_readings import MISSING, ByPath, ClassReading, kinds_of, may_lack
from dynamokv.api.indexes.index_entries import IndexEntries
from dynamokv.api.indexes.index_readers import IndexReaders
from dynamokv.api.indexes.query_hints import in_other_types
from dynamokv.api.plumbing.key_errors import describe_key
from dynamokv.api.typed.field_readings import ANY, type_of

type Types = dict[str, set[str]]
"""The stored types of one value, for each path of an index. ``MISSING`` is the type of a field
that the value lacks, and ``ANY`` a type or kind that is not known."""

_NEW_FIELD: Final = (
    "keep the field as it was, and add a new field with a new index; or call drop_index(), "
    "rewrite() and create_index()"
)


class ClassRules:
    """The checks for one bucket object. ``reading`` is None if it has no class.

    ``entries`` describes the index. ``entries.items`` decodes a value with the bucket's class, and
    ``entries.misfit`` begins an error text: "INDEX does not suit the bucket NAME with type=CLASS".

    Attributes:
        lost: the paths of the lost fields.
        renamed: for the path of each renamed field, whether a serializer may still store the field
            under its old name.
        looks_at_values: False if the class alone shows that ``check_value`` passes.
    """

    def __init__(
        self, entries: IndexEntries, reading: ClassReading | None, record: IndexReaders
    ) -> None:
        self._entries = entries
        self._reading = reading
        # The field names of the recorded class; for a union, one list for each of its members.
        self._members = record.members
        self._has_serializer = bool(reading and reading.has_serializer)
        own = reading.kinds if reading else {}
        # For each path at which this writer may store another kind of key, the index's kinds.
        self._other_kinds = {
            path: kinds
            for path, kinds in record.kinds.items()
            if kinds and ANY not in kinds and not {*own.get(path, [ANY])} <= {*kinds}
        }
        self.lost = reading.lost(record.members) if reading else []
        self.renamed = reading.renamed(record.members) if reading else {}
        self.looks_at_values = bool(self._other_kinds or self.lost or self._has_serializer)

    def problem_with(self, kinds: ByPath) -> str:
        """Why the class may not use an index with these kinds of key at all; empty if it may."""
        entries, reading = self._entries, self._reading
        assert reading is not None
        if path := reading.retyped(kinds):
            return (
                f"{entries.misfit}, which stores the field {path!r} as "
                f"{' or '.join(reading.kinds[path])}, while the index has it as "
                f"{' or '.join(kinds[path])}: {_NEW_FIELD}"
            )
        renamed = [path for path, has_serializer in self.renamed.items() if not has_serializer]
        # ``lacking`` has the paths that the class never stores. ``unsorted`` has those that it
        # stores as a text which sorts differently from the value.
        never_had = {*reading.lacking} - {*self.lost}  # the recorded class lacks them too
        if renamed or reading.unsorted or never_had:
            return misfit_of(entries, reading) or self._no_longer_stored(renamed[0])
        return ""

    def check_value(self, item: bytes, before: bytes, after: bytes, types: Types) -> None:
        """Raise ``UsageError`` unless an item may get the content ``after``, with these types.
        ``item`` names the item in the error, and ``before`` is its content so far."""
        for path, kinds in self._other_kinds.items():
            if not {*kinds_of(types[path])} <= {*kinds, ANY}:
                self._check_kind(path, item, before, after)
        for path, found in types.items():
            if path in self.lost or (MISSING in found and self._has_serializer):
                self._check_presence(path, before, after)

    def _no_longer_stored(self, path: str) -> str:
        assert self._reading is not None
        return misfit_of(self._entries, self._reading) or (
            f"{self._entries.misfit}, one of whose classes no longer stores the field {path!r}: "
            f"{_NEW_FIELD}. To remove a member of a union, call create_index() without it, before "
            "a later deploy adds or changes a member"
        )

    def _check_kind(self, path: str, item: bytes, before: bytes, after: bytes) -> None:
        """Refuse a new key of the wrong kind that could be converted to the index's kind. An
        example is the text of a UUID, in an index of ``UUID`` values."""
        steps, kinds = path.split("."), self._other_kinds[path]
        had = _values_at(steps, plain_in(self._entries, before)) or []
        for key in _values_at(steps, plain_in(self._entries, after)) or []:
            [kind] = kinds_of([type_of(key)])
            others = kinds_of(map(type_of, in_other_types(key)))
            if kind not in (ANY, *kinds) and {*others} & {*kinds} and key not in had:
                raise errors.UsageError(
                    f"{describe_key(item)} has the field {path!r} as {kind}, while "
                    f"{self._entries.index} has it as {' or '.join(kinds)}, so nothing was "
                    "written: convert the value. To change the type, add a new field with a new "
                    "index"
                )

    def _check_presence(self, path: str, before: bytes, after: bytes) -> None:
        """Refuse a value that lacks an indexed field, although a class would read one from it."""
        steps, items = path.split("."), self._entries.items
        plain = plain_in(self._entries, after)
        # An update keeps the old field even if the class drops it. So for a renamed field, look at
        # what the class itself would store.
        if path in self.renamed:
            plain = plain_in(self._entries, calls.encode(items, calls.decode(items, after)))
        if _values_at(steps, plain) is not None:
            return
        # An older class may go on writing an item that lacked the field before.
        has_lacked = before and _values_at(steps, plain_in(self._entries, before)) is None
        is_checked = path in self.renamed or (path in self.lost and not has_lacked)
        # Hidden: the application's object has a value in the field, but the class's serializer does
        # not store it.
        is_hidden = _attribute_at(steps, calls.decode(items, after)) is not None
        # ``may_lack`` is false if the recorded class requires the field, or has a default for it.
        if is_hidden or (is_checked and not may_lack(self._members, steps, plain)):
            raise errors.UsageError(self._no_longer_stored(path))


def misfit_of(entries: IndexEntries, reading: ClassReading) -> str:
    """Why no query could use this index with this class; empty if one can."""
    if reading.lacking:
        return (
            f"{entries.misfit}, whose field {reading.lacking[0]!r} is never stored: keep the "
            "field under that name, and not as an alias, until drop_index(). If several classes "
            "share the bucket, pass their union as type="
        )
    if reading.unsorted:
        return (
            f"{entries.misfit}, whose field {reading.unsorted[0]!r} is stored as text, and so "
            "would be sorted and found as text: index a field with a number, or use a function"
        )
    return ""


def plain_in(entries: IndexEntries, content: bytes) -> Any:
    """The stored value, decoded without a class. None if there is no value, or if it was written by
    a serializer other than the default, which an index by fields cannot read."""
    with suppress(errors.SerializationError):
        return calls.decode(entries.scope, content) if content else None
    return None


def types_in(entries: IndexEntries, content: bytes) -> Types:
    """The stored types of a content at each path of the index."""
    plain = plain_in(entries, content)
    found = {".".join(it): _values_at(it, plain) for it in entries.index._paths}
    return {path: {MISSING} if it is None else {*map(type_of, it)} for path, it in found.items()}


def _values_at(steps: list[str], plain: Any) -> list[Any] | None:
    """The stored value at a path, as a list of one value, or of its elements if it is a collection.
    Values that are None are left out. Returns None if a field on the path is missing."""
    for step in steps:
        if type(plain) is not dict:
            return []
        if step not in plain:
            return None
        plain = plain[step]
    elements = plain if isinstance(plain, (list, tuple, set)) else [plain]
    return [it for it in elements if it is not None]


def _attribute_at(steps: list[str], value: Any) -> object:
    """The value that the application's object has at a path. None if the object has no such field,
    or the field is an empty collection."""
    from dynamokv.api.typed.differences import fields_of  # it imports pydantic

    for step in steps:
        value = (value if isinstance(value, Mapping) else fields_of(value) or {}).get(step)
    is_empty = isinstance(value, (list, tuple, set, frozenset)) and not value
    return None if is_empty else value

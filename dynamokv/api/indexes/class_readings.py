"""The reading of a class: what its schema says about the fields of one index.

Before a class may rely on an index, it has to read every item, which is slow. But two classes with
the same reading get the same keys from each item, however much their other fields differ. So that
pass is needed once for each reading, and not for each deploy. The ring knows a reading by its
``fingerprint`` (``index_readers.py``).

The reading also reveals two mistakes that no item shows, because they concern future writes: a
class that stores the field as another type, and a class that has renamed it. Say that the index is
on ``email``, and the ring has recorded a class with the fields ``name`` and ``email``:

- A class with only ``name`` has *lost* the field. It may be the older class of a rolling deploy.
- A class with ``name`` and ``mail`` has *renamed* it, because it also has a field that is new.

In this file, a *member* is one class of a union, and not a member of the ring. Members are compared
by their fields, because a class's name may change. A *path* is an indexed field, such as
``"address.city"``. A *kind* groups the stored types that give the same keys: ``int`` and ``float``
are both of the kind "number".
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import cached_property
from typing import Any, Final

from xxhash import xxh3_64_hexdigest

from dynamokv.api.indexes.index_definitions import Index
from dynamokv.api.typed.field_readings import ANY, FieldReading, field_readings

MISSING: Final = "missing"
"""A pseudo-type in the list of a path's stored types. It stands for an item without that field."""

_KINDS: Final = {
    **dict.fromkeys(("bool", "int", "float", "decimal"), "number"),
    "str": "text",
    "uuid": "UUID",
    "datetime": "time",
}
"""The kind of each stored type whose kind is not simply its own name. All numeric types share one
kind, because equal numbers are the same key."""

_UNSORTED: Final = ("timedelta", "fraction", "function-plain")
"""The pydantic schemas whose values are stored as text, where the text sorts differently from the
values. "function-plain" is the schema of IP addresses."""

type ByPath = dict[str, list[str]]
"""Names of types or kinds, for each path of an index."""

type Members = dict[str, list[list[list[str]]]]
"""For each path of an index, and each member of the class: the names of its fields, and the names
of its optional fields (``names`` and ``optional`` of ``FieldReading``)."""


class ClassReading:
    """One class, as one index sees it.

    Attributes:
        types: for each path, the stored types that the class reads unchanged. This holds only if
            the class has no ``conversions``.
        conversions: its validators, aliases and options that may change an indexed field.
    """

    def __init__(self, schema: Any, index: Index[Any]) -> None:
        self._paths = [".".join(it) for it in index._paths]
        self._fields = {".".join(it): field_readings(schema, it) for it in index._paths}
        self.types: ByPath = {path: _types_read_by(it) for path, it in self._fields.items()}
        # A member without ``types`` never stores the field, so its conversions do not matter.
        self.conversions = sorted(
            f"{path} {it}"
            for path, members in self._fields.items()
            for member in members
            for it in (member.conversions if member.types else ())
        )
        self.has_serializer = any(it.has_serializer for it in self._all())

    def _all(self) -> Iterable[FieldReading]:
        return (it for members in self._fields.values() for it in members)

    @cached_property
    def fingerprint(self) -> str:
        """Equal for classes that get the same keys from each item."""
        defaults = sum(it.has_default for it in self._all() if it.types)
        return xxh3_64_hexdigest(repr([self.types, self.conversions, defaults]).encode())

    @property
    def reads_as_stored(self) -> bool:
        """Whether the class leaves the fields of any item as they are, as ``dict`` does."""
        return not self.conversions and all({ANY, MISSING} <= {*it} for it in self.types.values())

    @property
    def kinds(self) -> ByPath:
        """For each path, the kinds of key that the class stores, such as "text". The list is empty
        if the class lacks the field."""
        return {path: kinds_of(types) for path, types in self.types.items()}

    def completed_kinds(self, recorded: ByPath) -> ByPath:
        """For each path, the kinds that the ring has ``recorded``, or this class's kinds if none
        are recorded. A path that only a serializer stores stays empty, until a later class declares
        its type."""
        declared: ByPath = self.kinds | {path: [] for path in self.undeclared}
        return {path: recorded.get(path) or own for path, own in declared.items()}

    @property
    def members(self) -> Members:
        """The field names of each member. The ring records them, so that a later rename is
        noticed."""
        return {
            path: [[[*it.names], [*it.optional]] for it in members]
            for path, members in self._fields.items()
        }

    @property
    def lacking(self) -> list[str]:
        """The paths of the index that the class never stores."""
        return [path for path, kinds in self.kinds.items() if not kinds]

    @property
    def undeclared(self) -> list[str]:
        """The paths that only a serializer of the class may store."""
        return [
            path
            for path, members in self._fields.items()
            if path not in self.lacking and not any(path in it.names for it in members)
        ]

    @property
    def unsorted(self) -> list[str]:
        """The paths whose values are stored as text that sorts differently from the values.

        The index's partition key needs no order. It is listed only if it is a ``timedelta``,
        because a query would pass a ``timedelta``, while the index has its text.
        """
        found = []
        for position, path in enumerate(self._paths):  # the first path is the partition key
            unsorted_schemas = _UNSORTED if position else ("timedelta",)
            members = self._fields[path]
            if any(schema in unsorted_schemas for member in members for schema in member.schemas):
                found.append(path)
        return found

    def retyped(self, kinds: ByPath) -> str | None:
        """A path at which the class stores none of the given ``kinds``. None if there is no such
        path."""
        for path, own in self.kinds.items():
            theirs = kinds.get(path, [])
            if own and theirs and ANY not in own + theirs and not {*own} & {*theirs}:
                return path
        return None

    def lost(self, recorded: Members) -> list[str]:
        """The paths that a member of the recorded class declares, while the corresponding member of
        this class does not."""
        return [
            path
            for path, members in self._fields.items()
            if _has_lost(path, [{*it.names} for it in members], _names_in(recorded, path))
        ]

    def renamed(self, recorded: Members) -> dict[str, bool]:
        """The ``lost`` paths for which a member has a new field instead. The value says whether
        each such member has a serializer, which may still store the old field."""
        found: dict[str, bool] = {}
        for path in self.lost(recorded):
            for it in self._fields[path]:
                is_known = any({*it.names} <= names for names in _names_in(recorded, path))
                if path not in it.names and not is_known:
                    found[path] = found.get(path, True) and it.has_serializer
        return found


def whole_fingerprint(schema: Any) -> str:
    """A hash that changes if any field of a class changes. It leaves out memory addresses, which
    differ between processes. pydantic also puts such addresses into the names of definitions."""
    text = re.sub(r"0x[0-9a-fA-F]+|:\d{6,}", "", repr(schema))
    return xxh3_64_hexdigest(text.encode(errors="replace"))


def kinds_of(types: Iterable[str]) -> list[str]:
    """The kinds of key of these stored types."""
    return sorted({_KINDS.get(it, it) for it in types} - {MISSING})


def may_lack(recorded: Members, steps: list[str], plain: object) -> bool:
    """Whether the value ``plain`` may be stored, even if it lacks the field at the path ``steps``.

    True if the value has the field. If it lacks the field, True only if the recorded class would
    read no key from the value either. So False if that class requires the field, or has a default
    for it.

    Say that the path is ``email``, and the recorded class has ``name`` and ``email``. Then
    ``{"name": "Ann"}`` may be stored only if ``email`` is optional, so that it is read as None.
    """
    stored_fields = set[str]()  # the value's fields at each level so far, as dotted paths
    for depth, step in enumerate(steps):
        if type(plain) is not dict:
            return True
        stored_fields |= {".".join([*steps[:depth], str(it)]) for it in plain}
        if step not in plain:
            way = ".".join(steps[: depth + 1])  # the path up to the missing field
            # Some member has to know all the stored fields, and do without the missing one.
            return any(
                stored_fields <= {*declared} and (way in optional or way not in declared)
                for declared, optional in recorded[".".join(steps)]
            )
        plain = plain[step]
    return True


def _types_read_by(members: list[FieldReading]) -> list[str]:
    """The stored types that some member reads unchanged. They include ``MISSING``, unless a member
    fills in a default for a missing field."""
    types = {name for member in members for name in member.types}
    has_default = any(member.has_default and member.types for member in members)
    return sorted(types if has_default else types | {MISSING})


def _names_in(recorded: Members, path: str) -> list[set[str]]:
    return [{*names} for names, _ in recorded.get(path, ())]


def _has_lost(path: str, own: list[set[str]], theirs: list[set[str]]) -> bool:
    """Whether a member of the recorded class (``theirs``) declares the path, and its successor in
    this class (``own``) does not. Each member is given as the set of its fields.

    There are two such cases:

    - Fewer members declare the path than before.
    - More members lack the path than before, and an old member that declared it has no successor. A
      successor is a member that declares the path, and whose fields are a superset or a subset of
      the old member's fields.
    """
    now = [member for member in own if path in member]
    before = [member for member in theirs if path in member]
    if len(now) < len(before):
        return True
    more_lack_it = len(own) - len(now) > len(theirs) - len(before)
    has_successors = all(any(old <= new or new <= old for new in now) for old in before)
    return more_lack_it and not has_successors

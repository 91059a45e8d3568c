"""The reading of a class: what its schema says about the fields of one index.

Two classes with the same reading get the same keys from each item, however much their other fields
differ. So a pass over all items is needed once for each reading, and not for each deploy. The
reading's ``fingerprint`` is its name in the ring (``index_readers.py``).

The reading also tells two mistakes that no item shows, because they concern future writes: a class
that stores the field as another type, and one that has renamed it. A class may lack the field for a
good reason, as the older class of a rolling deploy. But then it has no field that the index's class
lacks. Members of a union are compared by their fields, because their names may change.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import cached_property
from typing import Any, Final, TypeAlias

from xxhash import xxh3_64_hexdigest

from dynamokv.api.indexes.index_definitions import Index
from dynamokv.api.typed.field_readings import ANY, FieldReading, field_readings

MISSING: Final = "missing"
"""Stands among the stored types of a path for an item that lacks the field."""

_KINDS: Final = {
    **dict.fromkeys(("bool", "int", "float", "decimal"), "number"),
    "str": "text",
    "uuid": "UUID",
    "datetime": "time",
}
"""The kind of key of a stored type, if it has another name. Equal numbers are the same key."""

_UNSORTED: Final = ("timedelta", "fraction", "function-plain")
"""pydantic's schemas whose values are stored as text that sorts in another order. IP addresses are
"function-plain"."""

ByPath: TypeAlias = dict[str, list[str]]
"""Names of types or kinds, for each path of an index."""

Members: TypeAlias = dict[str, list[list[list[str]]]]
"""For each path of an index, ``names`` and ``optional`` of each member's ``FieldReading``."""


class ClassReading:
    """One class, as one index sees it.

    Attributes:
        types: the stored types that the class reads as they are, unless it has ``conversions``.
        conversions: its validators, aliases and options that may change an indexed field.
    """

    def __init__(self, schema: Any, index: Index[Any]) -> None:
        self._paths = [".".join(it) for it in index._paths]
        self._fields = {".".join(it): field_readings(schema, it) for it in index._paths}
        self.types: ByPath = {
            path: sorted(
                {it for member in members for it in member.types}
                | ({MISSING} if not any(it.has_default and it.types for it in members) else set())
            )
            for path, members in self._fields.items()
        }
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
        """The kinds of key that the class stores, such as "text". None if it lacks the field."""
        return {path: kinds_of(types) for path, types in self.types.items()}

    def completed_kinds(self, recorded: ByPath) -> ByPath:
        """The recorded kinds of an index, and this class's where those are empty. A path that only
        a serializer stores stays empty, until a later class declares its type."""
        declared = self.kinds | {path: [] for path in self.undeclared}
        return {path: recorded.get(path) or own for path, own in declared.items()}

    @property
    def members(self) -> Members:
        """What the ring keeps of the class, to notice a later rename."""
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
        """The paths whose stored text has another order than their values. Such text serves as a
        partition key, except where a query would pass a ``timedelta``."""
        return [
            path
            for position, path in enumerate(self._paths)
            if {it for member in self._fields[path] for it in member.schemas}
            & {*(_UNSORTED if position else _UNSORTED[:1])}
        ]

    def retyped(self, kinds: ByPath) -> str | None:
        """A path at which the class stores none of these kinds, if there is one."""
        for path, own in self.kinds.items():
            theirs = kinds.get(path, [])
            if own and theirs and ANY not in own + theirs and not {*own} & {*theirs}:
                return path
        return None

    def lost(self, recorded: Members) -> list[str]:
        """The paths that a member of the recorded class declares, and its successor does not."""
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
    """Changes with any field of a class. Addresses in memory, which pydantic also puts into the
    names of definitions, are left out."""
    text = re.sub(r"0x[0-9a-fA-F]+|:\d{6,}", "", repr(schema))
    return xxh3_64_hexdigest(text.encode(errors="replace"))


def kinds_of(types: Iterable[str]) -> list[str]:
    """The kinds of key of these stored types."""
    return sorted({_KINDS.get(it, it) for it in types} - {MISSING})


def may_lack(recorded: Members, steps: list[str], plain: object) -> bool:
    """Whether a stored value has the field at this path, or the recorded class reads none from it.
    Not so if that class requires the field, or has a default for it."""
    names = set[str]()
    for depth, step in enumerate(steps):
        if type(plain) is not dict:
            return True
        names |= {".".join([*steps[:depth], str(it)]) for it in plain}
        if step not in plain:
            way = ".".join(steps[: depth + 1])
            return any(
                names <= {*declared} and (way in optional or way not in declared)
                for declared, optional in recorded[".".join(steps)]
            )
        plain = plain[step]
    return True


def _names_in(recorded: Members, path: str) -> list[set[str]]:
    return [{*names} for names, _ in recorded.get(path, ())]


def _has_lost(path: str, own: list[set[str]], theirs: list[set[str]]) -> bool:
    """Either fewer members declare the path. Or more lack it, while one that declared it has no
    successor: a member with at least its fields, or with only some of them."""
    now, before = ([it for it in members if path in it] for members in (own, theirs))
    if len(now) < len(before):
        return True
    has_successors = all(any(old <= new or new <= old for new in now) for old in before)
    return len(own) - len(now) > len(theirs) - len(before) and not has_successors

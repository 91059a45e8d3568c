"""The outline of a class: what its schema says about the fields of one index.

An index by fields works on stored names and values. So a class that renames such a field, or stores
it as another type, would hide items from queries and take a unique value twice. The ring therefore
keeps the outline of the first class that used the index, and each other class is compared with it.

A class may also lack the field because it is the older one of a rolling deploy. It then has no
field that the first class lacks, which tells it from a class that has renamed the field.

A union may store the field in only some of its members. So each member is also compared with its
own earlier form, and the ring adds the members that a union gains to the outline that it keeps.
"""

from __future__ import annotations

from collections.abc import Iterator
from enum import Enum
from typing import Any, Final, TypeAlias

from dynamokv.api.atomic import calls
from dynamokv.api.atomic.bucket_catalog import catalogs_of
from dynamokv.api.indexes.index_definitions import Index
from dynamokv.api.indexes.index_entries import place_of_entries
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.records.keys import BUILD_BUCKET, atomic_name
from dynamokv.util.classes import NamedTuple
from dynamokv.util.interrupts import ignoring

FORMAT: Final = 1

ANY: Final = "any"
"""The kind of key of a field whose schema does not tell."""

_KINDS: Final = {
    **dict.fromkeys(("bool", "int", "float", "decimal"), "number"),
    "str": "text",
    "bytes": "bytes",
    "uuid": "UUID",
    "datetime": "time",
    "date": "date",
}
"""By the type of a pydantic schema, which is the name of its class in lower case."""

_UNSORTED: Final = ("timedelta", "fraction", "function-plain")
"""pydantic's schemas whose values are stored as text that sorts in another order. IP addresses are
"function-plain"."""

_EMPTY: Final = (list, tuple, set, frozenset, dict)

Member: TypeAlias = dict[str, str]
"""By the name of each field of a class, how it is read if it is not stored: "optional" for as None
or as empty, "default" for as another value, or "required"."""


class ClassOutline(NamedTuple):
    """One class, as one index sees it.

    Attributes:
        kinds: for each path of the index, the kinds of key that the class stores there, such as
            "text". There is none if the class lacks the field.
        fields: the paths of the class's fields that lie on the way to those, or beside one.
        optional: those of them that are read as None or as empty if they are not stored.
        unsorted: the paths of the index whose stored text has another order than their values.
        members: for each path of the index, and each on the way to one, the classes in which its
            last step is looked up, by name. A union has several.
    """

    kinds: dict[str, list[str]]
    fields: list[str]
    optional: list[str]
    unsorted: list[str]
    members: dict[str, dict[str, Member]]

    @classmethod
    def unknown(cls, index: Index[Any]) -> ClassOutline:
        """That of a class which may store anything."""
        return cls({".".join(path): [ANY] for path in index._paths}, [], [], [], {})

    @property
    def lacking(self) -> list[str]:
        """The paths of the index that the class never stores."""
        return [path for path, kinds in self.kinds.items() if not kinds]

    def retyped(self, kinds: dict[str, list[str]]) -> str | None:
        """A path at which the class stores none of these kinds, if there is one."""
        for path, theirs in kinds.items():
            own = self.kinds[path]
            if own and theirs and ANY not in own + theirs and not {*own} & {*theirs}:
                return path
        return None

    def may_omit(self, path: str, other: ClassOutline) -> bool:
        """Whether this class reads no value at a path from the items of a class that lacks it."""
        steps = path.split(".")
        ways = (".".join(steps[: count + 1]) for count in range(len(steps)))
        return next((it for it in ways if it not in other.fields), path) in self.optional

    def dropped_by_member(self, first: ClassOutline) -> tuple[str, bool] | None:
        """A path that a member no longer stores, although the index needs it, and whether the
        member has a new field instead."""
        found = [
            (way, is_renamed)
            for way, step, old, new in self._successions(first)
            if step in old and step not in new
            if (is_renamed := bool(new.keys() - old.keys())) or old[step] == "default"
        ]
        return max(found, key=lambda it: it[1], default=None)

    def newly_defaulted(self, first: ClassOutline) -> str | None:
        """A path with a default, at which the first class has read no value from an old item."""
        for way, step, old, new in self._successions(first):
            if old.get(step, "optional") == "optional" and new.get(step) == "default":
                return way
        return None

    def with_members_of(self, later: ClassOutline) -> ClassOutline:
        """This outline, with the members of a later union if one is new or has gained the field."""
        members = dict(self.members)
        for way, theirs in later.members.items():
            step, own = way.rpartition(".")[2], members.get(way, {})
            gained = {
                name: it
                for name, it in theirs.items()
                if name not in own or (step in it and step not in own[name])
            }
            if gained and len(theirs) > 1:
                members[way] = {name: own[name] for name in theirs if name in own} | gained
        return self._replace(members=members)

    def _successions(self, first: ClassOutline) -> Iterator[tuple[str, str, Member, Member]]:
        """Each path and its last step, with a member of the first class and its present form. That
        has the same name, or else a new name and the same other fields."""
        for way, olds in first.members.items():
            step, news = way.rpartition(".")[2], self.members.get(way, {})
            for name, old in olds.items():
                renamed = [
                    it
                    for other, it in news.items()
                    if other not in olds and len(it) == len(old) and {*old} <= {*it, step}
                ]
                if name in news or renamed:
                    new = news[name] if name in news else max(renamed, key=lambda it: step in it)
                    yield way, step, old, new


def outline_of(schema: Any, index: Index[Any]) -> ClassOutline:
    """The outline of the class with this core schema."""
    from dynamokv.api.typed.declared import DeclaredType  # it imports pydantic

    outline = ClassOutline.unknown(index)
    declared = DeclaredType([], {})
    for position, steps in enumerate(index._paths):
        path = ".".join(steps)
        with ignoring(Exception):  # the application's classes may bring any schema
            found = [*declared.stored_at(schema, steps)]
            outline.kinds[path] = sorted({kind for it in found for kind in _kinds_of(it)})
            # Text serves as a partition key, except where a query would pass a ``timedelta``.
            if any(it["type"] in (_UNSORTED if position else _UNSORTED[:1]) for it in found):
                outline.unsorted.append(path)
            is_declared = not declared.is_undeclared(schema, steps)
            for depth in range(len(steps)):
                for parent in declared.stored_at(schema, steps[:depth]):
                    fields = _fields_of(parent)
                    if is_declared and "fields" in parent:
                        members = outline.members.setdefault(".".join(steps[: depth + 1]), {})
                        members[_name_of(parent)] = {k: _if_missing(it) for k, it in fields.items()}
                    for name, field in fields.items():
                        outline.fields.append(way := ".".join([*steps[:depth], name]))
                        outline.optional.extend([way] if _is_optional(field) else [])
    return outline


def kind_of(key: object) -> str:
    """The kind of a stored value, as in ``ClassOutline.kinds``."""
    return _KINDS.get(type(key.value if isinstance(key, Enum) else key).__name__.lower(), ANY)


def _kinds_of(schema: Any) -> Iterator[str]:
    if values := schema.get("expected") or schema.get("members"):  # a Literal, or an Enum
        yield from map(kind_of, values)
    else:
        yield _KINDS.get(schema["type"], ANY)


def _fields_of(schema: Any) -> dict[str, Any]:
    fields = schema.get("fields") or {}
    named = {it["name"]: it for it in fields} if isinstance(fields, list) else fields
    return {name: it for name, it in named.items() if not it.get("serialization_exclude")}


def _name_of(schema: Any) -> str:
    name = schema.get("model_name") or schema.get("dataclass_name")
    return str(name or getattr(schema.get("cls"), "__name__", ""))


def _is_optional(field: Any) -> bool:
    if "validation_alias" in field and not isinstance(field["validation_alias"], str):
        return False  # it may be read from another field
    return _if_missing(field) == "optional"


def _if_missing(field: Any) -> str:
    """How a field is read if it is not stored, as in ``Member``."""
    schema = field["schema"]
    if schema["type"] != "default":
        return "optional" if field.get("required") is False else "required"  # in a TypedDict
    default = schema.get("default", schema)
    is_empty = (isinstance(default, _EMPTY) and not default) or default is None
    return "optional" if is_empty or schema.get("default_factory") in _EMPTY else "default"


class FirstOutline:
    """The key with the outline of the first class that has used the index of this name."""

    def __init__(self, items: Scope, name: str) -> None:
        self._scope = catalogs_of(items)._replace(prefix=atomic_name(BUILD_BUCKET, b""))
        self._key = place_of_entries(items, name)[1] + "class"
        self._version: int | None = None

    def read(self, own: ClassOutline) -> Call[ClassOutline | None]:
        """The outline; None if there is none for the paths of this one."""
        found = yield from calls.read(self._scope, self._key, default=None, timeout=None)
        self._version = found.version
        match found.value:
            case [int(format), dict(kinds), list(fields), list(optional), dict(members)]:
                if format == FORMAT and kinds.keys() == own.kinds.keys():
                    return ClassOutline(kinds, fields, optional, [], members)
        return None

    def save(self, outline: ClassOutline) -> Call[bool]:
        """Store this one. False if another caller has stored one since ``read``."""
        fields, optional = sorted({*outline.fields}), sorted({*outline.optional})
        value = [FORMAT, outline.kinds, fields, optional, outline.members]
        done = yield from calls.write(self._scope, self._key, value, version=self._version)
        return done.applied

    def delete(self) -> Call[None]:
        """Remove it with its index. A full ring may have no room for a needless tombstone."""
        if (yield from calls.get(self._scope, self._key, default=None, timeout=None)):
            yield from calls.delete(self._scope, self._key)

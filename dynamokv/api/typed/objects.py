"""The objects within a typed value, as a tree, each with the stored fields that its class lacks.

An *object* is a model, a data class or a ``TypedDict``. Its *route* leads to it from the nearest
object around it, by field names and keys. All items of a list or set have the same route.

Rule: a class knows the names and aliases of its fields, also of those that it does not store, and
whatever its serializer adds. Any other stored field is *unknown*, and so is the rest of a dict
from which an ``AliasPath`` reads only some fields.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Hashable, Iterator, Mapping
from copy import deepcopy
from typing import Any, Final, TypeAlias

from pydantic import RootModel, Secret

from dynamokv.api.typed.declared import DeclaredType
from dynamokv.api.typed.differences import fields_of, origin_of
from dynamokv.api.typed.value_type import ValueType, value_type
from dynamokv.errors import UsageError
from dynamokv.util.interrupts import ignoring

Route: TypeAlias = tuple[Any, ...]

IN_LIST: Final = object()
IN_SET: Final = object()
"""The step of a route that leads to any item."""


class StoredObject:
    """One object.

    Attributes:
        value: the application's own object.
        plain: the dict that its class makes of it.
        kind: equal for objects of the same class.
        unknown: the stored fields that its class lacks.
        within: the objects that it contains, by their routes.
        route, position: where it is, and how many objects before it have the same route.
    """

    def __init__(self, value: object, plain: dict[Any, Any], kind: Hashable) -> None:
        self.value = value
        self.plain = plain
        self.kind = kind
        self.unknown: dict[Any, Any] = {}
        self.within: dict[Route, list[StoredObject]] = {}
        self.route: Route = ()
        self.position = 0

    @property
    def is_item(self) -> bool:
        """Whether it is in a list or set, so that its route does not identify it."""
        return IN_LIST in self.route or IN_SET in self.route

    def children(self) -> list[StoredObject]:
        """The objects directly within it."""
        return [it for group in self.within.values() for it in group]

    def tree(self) -> Iterator[StoredObject]:
        """Itself, and all objects within it."""
        yield self
        for child in self.children():
            yield from child.tree()

    def collect(
        self, route: Route, value: Any, plain: Any, stored: Any, declared: DeclaredType
    ) -> None:
        """Add the objects in one of its parts, which has this plain form, and was read from
        ``stored``. That is None for a part that was not."""
        if isinstance(value, RootModel):
            self.collect(route, value.root, plain, stored, declared.at(value, "root"))
        elif isinstance(value, Secret):
            self.collect(route, value.get_secret_value(), plain, stored, declared)
        elif type(plain) is dict:
            stored = stored if type(stored) is dict else {}
            names = declared.stored_names(value)
            if (fields := fields_of(value)) is not None:
                self._add(route, value, plain, origin_of(value), fields, stored, declared)
            elif names:
                self._add(route, value, plain, declared.variant_of(value), value, stored, declared)
            elif isinstance(value, Mapping) and len(value) == len(plain):
                # A validator may have changed the keys. Then only their order is left.
                found = map(stored.get, plain) if stored.keys() >= plain.keys() else stored.values()
                entries = zip(value.items(), plain.items(), _padded(found, plain), strict=True)
                for (key, part), (step, part_plain), part_stored in entries:
                    if _may_hold_objects(part_plain):
                        inner = declared.at(value, key)
                        self.collect((*route, step), part, part_plain, part_stored, inner)
        elif isinstance(value, (list, tuple, deque, set, frozenset)) and _may_hold_objects(plain):
            self._collect_items(route, value, plain, stored, declared)

    def _collect_items(
        self, route: Route, value: Any, plain: Any, stored: Any, declared: DeclaredType
    ) -> None:
        if len(value) != len(plain) or not any(map(_may_hold_objects, plain)):
            return
        stored = stored if type(stored) in (list, tuple) else ()
        step = IN_LIST
        if isinstance(value, (set, frozenset)):
            step, stored = IN_SET, _in_order_of(value, stored)
        is_fixed = declared.is_fixed_tuple(value) or hasattr(value, "_fields")
        items = declared.of_items(value)
        for at, parts in enumerate(zip(value, plain, _padded(stored, plain), strict=True)):
            if is_fixed:
                self.collect((*route, at), *parts, declared.at(value, at))
            else:
                self.collect((*route, step), *parts, items)

    def _add(
        self,
        route: Route,
        value: Any,
        plain: dict[Any, Any],
        kind: Hashable,
        fields: Mapping[str, Any],
        stored: dict[Any, Any],
        declared: DeclaredType,
    ) -> None:
        made = StoredObject(value, plain, kind)
        group = self.within.setdefault(route, [])
        made.route, made.position = route, len(group)
        group.append(made)
        names = declared.stored_names(value)
        aliases = [path for paths in names.values() for path in paths]
        made.unknown = _without([*([name] for name in (*fields, *plain)), *aliases], stored)
        for name, part in fields.items():
            if _may_hold_objects(plain.get(name)):
                found = _first_at(names.get(name, [[name]]), stored)
                made.collect((name,), part, plain[name], found, declared.at(value, name))


def objects_in(kind: ValueType, value: object, plain: Any, stored: Any = None) -> StoredObject:
    """An empty object around a value with this plain form, which was read from ``stored``."""
    root = StoredObject(None, {}, None)
    root.collect((), value, plain, stored, DeclaredType([kind.schema], {}))
    return root


def _may_hold_objects(plain: object) -> bool:
    return type(plain) in (dict, list, tuple)


def _padded(stored: Any, plain: Any) -> list[Any]:
    """The stored form of each part. It is not known if a validator has changed their number."""
    found = [*stored]
    return found if len(found) == len(plain) else [None] * len(plain)


def _without(paths: list[list[Any]], stored: dict[Any, Any]) -> dict[Any, Any]:
    """The parts of a stored dict that none of these paths reads. A list is read as a whole."""
    tails: dict[Any, list[list[Any]]] = {}
    for name, *tail in paths:
        tails.setdefault(name, []).append(tail)
    rest = {}
    for name, part in stored.items():
        if name not in tails:
            rest[name] = part
        elif all(tails[name]) and type(part) is dict and (inner := _without(tails[name], part)):
            rest[name] = inner
    return rest


def _first_at(paths: list[list[Any]], stored: Any) -> Any:
    """What a field has read: the stored part at the first of its paths that exists."""
    for path in paths:
        with ignoring(LookupError, TypeError):
            found = stored
            for step in path:
                found = found[step]
            return found
    return None


def _in_order_of(members: set[Any] | frozenset[Any], stored: list[Any]) -> list[Any]:
    """The stored form of each member of a set, whose order differs between processes."""
    found = {}
    for kind in {*map(type, members)}:
        for item in stored:
            with ignoring(UsageError):  # it is of another class
                found[value_type(kind).from_plain(deepcopy(item))] = item
    return [*map(found.get, members)]

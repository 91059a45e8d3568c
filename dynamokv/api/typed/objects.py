"""The objects within a typed value, as a tree, each with the stored fields that its class lacks.

A write must keep the stored fields that its class does not know, at any depth. This file finds
them. ``unknown_fields.py`` then compares the tree that was read with that of the new value.

This file walks three forms of a value together:

- ``value`` is the application's own object.
- ``plain`` consists of the dicts and lists to which the class converts that object.
- ``stored`` consists of the dicts and lists from which the object was read.

``declared`` is the declared type of the part that the walk has reached.

An *object* is a model, a data class or a ``TypedDict``. Its *route* leads to it from the nearest
object around it, by field names and keys. All items of a list or set have the same route.

Rule: a stored field is known if it has the name or an alias of one of the class's fields, even of a
field that is excluded from storing. Fields that the class's serializer adds are known too. Any
other stored field is *unknown*, and so is the rest of a dict or list from which an ``AliasPath``
reads only some parts. For example, a field with ``AliasPath("address", "city")`` reads one key of
the stored dict ``address``, whose other keys are unknown.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Hashable, Iterator, Mapping, Set
from copy import deepcopy
from functools import reduce
from operator import getitem
from typing import Any, Final, NamedTuple

from pydantic import RootModel, Secret
from pydantic_core import SchemaValidator

from dynamokv.api.typed.declared import DeclaredType
from dynamokv.api.typed.differences import fields_of, origin_of
from dynamokv.api.typed.value_type import ValueType, value_type
from dynamokv.errors import UsageError
from dynamokv.util.interrupts import ignoring

type Route = tuple[Any, ...]

IN_LIST: Final = object()
IN_SET: Final = object()
"""In a route, these stand for "any item of a list" and "any item of a set"."""


class _OwnField(NamedTuple):
    """Stands for the value of the field with this name."""

    name: str


class SharedPart(NamedTuple):
    """A stored dict or list, of which an ``AliasPath`` reads some parts.

    Attributes:
        rest: the parts that no field reads. A list must keep its positions, so in a list the parts
            that are read stay too, as ``_OwnField`` placeholders for their fields' new values.
        is_in_place: the dict or list is stored under the name of the very field that reads from it,
            as with a field ``city`` and ``AliasPath("city", "name")``. A dict then has placeholders
            too.
    """

    rest: Any
    is_in_place: bool


class StoredObject:
    """A node of the tree: one model, data class or ``TypedDict`` within a value.

    Attributes:
        value: the application's own object.
        plain: the dict that its class makes of it.
        kind: equal for objects of the same class.
        unknown: the stored fields that its class lacks.
        within: the objects that it contains, by their routes.
        route, position: its route from the object around it, and its index among the objects that
            have the same route.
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

    def kept_by(self, new: StoredObject) -> dict[Any, Any]:
        """The unknown fields, as they are to be stored with a new form of this object."""
        return {
            name: _filled(part.rest, new.plain) if type(part) is SharedPart else part
            for name, part in self.unknown.items()
            if name not in new.plain or (type(part) is SharedPart and part.is_in_place)
        }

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
        """Find the objects in ``value``, the part of this object at ``route``, and add them to
        ``within``. ``plain`` and ``stored`` are the other two forms of that part. ``stored`` is
        None if the part is new.
        """
        if isinstance(value, RootModel):
            self.collect(route, value.root, plain, stored, declared.at(value, "root"))
        elif isinstance(value, Secret):
            self.collect(route, value.get_secret_value(), plain, stored, declared)
        elif type(plain) is dict:
            stored = stored if type(stored) is dict else {}
            field_paths = declared.stored_names(value)  # empty unless the value is an object
            if (fields := fields_of(value)) is not None:
                self._add(route, value, plain, origin_of(value), fields, stored, declared)
            elif field_paths:  # a ``TypedDict``
                self._add(route, value, plain, declared.variant_of(value), value, stored, declared)
            elif isinstance(value, Mapping) and len(value) == len(plain):
                # If a validator has changed the keys, match the stored entries by their order.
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
        items = declared.of_items(value)
        step = IN_LIST
        if isinstance(value, (set, frozenset)):
            step, stored = IN_SET, stored and _in_order_of(value, stored, items)
        # In a tuple of fixed length, or a named tuple, the position identifies an item.
        is_fixed = declared.is_fixed_tuple(value) or hasattr(value, "_fields")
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
        """Add one object, with its unknown fields and the objects within it."""
        made = StoredObject(value, plain, kind)
        group = self.within.setdefault(route, [])
        made.route, made.position = route, len(group)
        group.append(made)
        names = declared.stored_names(value)
        made.unknown = _unknown_in(stored, [*fields, *plain], names)
        for name, part in fields.items():
            if _may_hold_objects(plain.get(name)):
                path = _first_path(names.get(name, [[name]]), stored)
                found = reduce(getitem, path, stored) if path else None
                made.collect((name,), part, plain[name], found, declared.at(value, name))


def objects_in(kind: ValueType, value: object, plain: Any, stored: Any = None) -> StoredObject:
    """The tree of the objects in a value. Its root is a placeholder without fields. ``plain`` is
    the value's plain form, and ``stored`` the form from which it was read, if any.
    """
    root = StoredObject(None, {}, None)
    root.collect((), value, plain, stored, DeclaredType([kind.schema], {}))
    return root


def _may_hold_objects(plain: object) -> bool:
    return type(plain) in (dict, list, tuple)


def _padded(stored: Any, plain: Any) -> list[Any]:
    """The stored form of each part of ``plain``. If a validator has changed the number of parts,
    they cannot be matched, so each gets None.
    """
    found = [*stored]
    return found if len(found) == len(plain) else [None] * len(plain)


def _unknown_in(
    stored: dict[Any, Any], own: list[Any], names: dict[str, list[list[Any]]]
) -> dict[Any, Any]:
    """The unknown fields of an object that has these ``own`` fields, and reads them from the paths
    in ``names``."""
    paths = [(name, path) for name, some in names.items() for path in some]
    paths += [(name, [name]) for name in own]
    unknown = {}
    for name, part in stored.items():
        # The fields that read from this stored part, each with the rest of its path.
        tails = [(field, path[1:]) for field, path in paths if path[0] == name]
        first = _first_path(names.get(name, []), stored)
        is_in_place = len(first) > 1 and first[0] == name  # the field is read from within itself
        if is_in_place:
            tails = [(field, tail) for field, tail in tails if tail]
        rest, has_unknown = _unread(tails, part, is_in_place)
        if has_unknown:
            unknown[name] = SharedPart(rest, is_in_place) if tails else part
    return unknown


def _unread(paths: list[tuple[str, list[Any]]], stored: Any, is_in_place: bool) -> tuple[Any, bool]:
    """Return the ``SharedPart.rest`` of a stored part, and whether the part has anything that no
    field reads. ``paths`` pairs the name of each field that reads from the part with its path
    there.
    """
    if fields := [field for field, path in paths if not path]:
        return _OwnField(fields[0]), False
    if not paths or type(stored) not in (dict, list, tuple):
        return stored, True
    is_dict = type(stored) is dict
    parts = {}
    for step in stored if is_dict else range(len(stored)):
        # A path may also name an item of a list from its end, as -1 does.
        steps = (step,) if is_dict else (step, step - len(stored))
        tails = [(field, path[1:]) for field, path in paths if path[0] in steps]
        parts[step] = _unread(tails, stored[step], is_in_place)
    has_unknown = any(is_unknown for _, is_unknown in parts.values())
    if is_dict:
        kept = {
            step: rest for step, (rest, is_unknown) in parts.items() if is_unknown or is_in_place
        }
        return kept, has_unknown
    return type(stored)(rest for rest, _ in parts.values()), has_unknown


def _filled(rest: Any, plain: dict[Any, Any]) -> Any:
    """``SharedPart.rest``, with each ``_OwnField`` replaced by that field's value in ``plain``."""
    if type(rest) is _OwnField:
        return plain.get(rest.name)
    if type(rest) is dict:
        return {step: _filled(part, plain) for step, part in rest.items()}
    return type(rest)(_filled(it, plain) for it in rest) if type(rest) in (list, tuple) else rest


def _first_path(paths: list[list[Any]], stored: Any) -> list[Any]:
    """The path from which a field is read: the first that exists. Empty if none does."""
    for path in paths:
        with ignoring(LookupError, TypeError):
            # A text can be indexed too, but a path does not lead into it.
            if not isinstance(reduce(getitem, path[:-1], stored), (str, bytes)):
                reduce(getitem, path, stored)
                return path
    return []


def _in_order_of(members: Set[Any], stored: list[Any], declared: DeclaredType) -> list[Any]:
    """The stored form of each member of a set, whose order differs between processes. The items
    are read by their declared type, because the class of a ``Box[int]`` is only ``Box``."""
    schemas = declared.schemas()
    for kind in {*map(type, members)}:  # for a set that a validator makes
        with ignoring(UsageError):
            schemas.append(value_type(kind).schema)
    found: dict[Any, Any] = {}
    for validator in map(SchemaValidator, schemas):
        for item in stored:
            with ignoring(Exception):  # it is of another class, whose validators may raise anything
                member = validator.validate_python(
                    deepcopy(item), strict=False, by_name=True, by_alias=True
                )
                found.setdefault(member, item)
        if found.keys() >= members:
            break
    return [*map(found.get, members)]

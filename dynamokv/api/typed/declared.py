"""The declared type of each part of a value, read from pydantic's core schema.

An object knows its class. But only the declaration tells ``tuple[int, int]`` from ``tuple[int,
...]``, or one ``TypedDict`` of a union from another. A core schema is a tree of dicts, such as this
one for ``dict[str, int | None]``::

    {"type": "dict", "values_schema": {"type": "nullable", "schema": {"type": "int"}}, ...}

A *step* leads from a value to one of its parts: a key, a position or a field name.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import lru_cache
from typing import Any, Final, get_type_hints

from dynamokv.api.typed.differences import fields_of
from dynamokv.api.typed.value_type import CACHED_TYPES_MAX, value_type
from dynamokv.util.interrupts import ignoring

_WRAPPED: Final = ("schema", "json_schema", "lax_schema", "arguments_schema")
"""The keys under which a class, field, default or validator has the schema that it wraps."""


class DeclaredType:
    """The declared type of one part of a value, as a list of the core schemas that may describe
    that part. The list is empty if the type is unknown.
    """

    def __init__(self, schemas: list[Any], definitions: dict[str, Any]) -> None:
        self._schemas = schemas
        self._definitions = definitions

    def is_fixed_tuple(self, value: object) -> bool:
        """Whether the value is declared as a tuple of fixed length, such as ``tuple[int, str]``."""
        return isinstance(value, tuple) and any(_is_fixed(it, value) for it in self._choices(value))

    def variant_of(self, value: Mapping[Any, Any]) -> int | None:
        """A number that is equal for dicts of the same ``TypedDict``."""
        return next((id(it) for it in self._choices(value) if it["type"] == "typed-dict"), None)

    def stored_names(self, value: object) -> dict[str, list[list[Any]]]:
        """For each field of an object or a ``TypedDict``, the paths in the stored dict from which
        it is read: those of its aliases, and then its name. Empty for any other value."""
        found: dict[str, list[list[Any]]] = {}
        for schema in self._choices(value):
            fields = schema.get("fields", {})
            if isinstance(fields, list):  # of a dataclass
                fields = {it["name"]: it for it in fields}
            found |= {name: [*_aliases(field), [name]] for name, field in fields.items()}
        return found

    def of_items(self, value: object) -> DeclaredType:
        """The type of the items of a list, a set, or a tuple of any length."""
        schemas = []
        for schema in self._choices(value):
            items = schema.get("items_schema", [])
            schemas += items if isinstance(items, list) else [items]
        return DeclaredType(schemas, self._definitions)

    def at(self, value: object, step: Any) -> DeclaredType:
        """The type of the value's part with this key, position or field name."""
        parts = [part_of(it, value, step) for it in self._choices(value)]
        schemas = [*{id(it): it for it in parts if it}.values()]
        # The schema says nothing of this part. If the value is a model or a data class, which
        # ``fields_of`` tells, the annotation of its field may.
        if not schemas and fields_of(value) is not None:
            kind: Any = type(value)
            return DeclaredType(_annotated(kind, step), {})
        return DeclaredType(schemas, self._definitions)

    def schemas(self) -> list[Any]:
        """The self-contained core schemas that may describe this part of the value."""
        around = {"type": "definitions", "definitions": [*self._definitions.values()]}
        return [around | {"schema": it} for it in self._schemas]

    def _choices(self, value: object) -> Iterator[Any]:
        """The innermost schemas that may describe this value."""
        for schema in self._schemas:
            yield from self._unwrapped(schema, value)

    def _unwrapped(self, schema: Any, value: object) -> Iterator[Any]:
        """The innermost schemas, without the members of a union that the value cannot have."""
        kind = schema["type"]
        if kind in ("model", "dataclass") and not isinstance(value, schema["cls"]):
            return
        if kind == "typed-dict" and not self._fits_typed_dict(schema, value):
            return
        if not (inner := self.inner(schema)) or schema.get("root_model"):
            yield schema
            return
        for it in inner:
            yield from self._unwrapped(it, value)

    def _fits_typed_dict(self, schema: Any, value: object) -> bool:
        """Whether the value has the keys of this ``TypedDict``, and the values of its literals."""
        if not isinstance(value, Mapping):
            return False
        for name, field in schema["fields"].items():
            if name not in value:
                if field.get("required"):
                    return False
            elif not self._may_be(field["schema"], value[name]):
                return False
        allows_extras = schema.get("extra_behavior") == "allow"
        return allows_extras or all(key in schema["fields"] for key in value)

    def _may_be(self, schema: Any, value: object) -> bool:
        """False if the type is a literal, or a union or alias of literals, without this value."""
        if schema["type"] in ("definition-ref", "union"):
            return any(self._may_be(it, value) for it in self.inner(schema))
        return value in schema.get("expected", [value])

    def inner(self, schema: Any) -> list[Any]:
        """The schemas that ``schema`` wraps or, for a union, its alternatives. It also remembers
        the schema's ``definitions``, to which a ``definition-ref`` further down may refer.
        """
        kind = schema["type"]
        self._definitions.update((it["ref"], it) for it in schema.get("definitions", ()))
        inner = [schema[name] for name in _WRAPPED if name in schema] + schema.get("steps", [])
        if kind == "definition-ref":
            inner = [self._definitions[schema["schema_ref"]]]
        elif kind == "function-plain" and "schema" in schema.get("serialization", ()):
            inner = [schema["serialization"]["schema"]]  # the type that a PlainValidator replaces
        elif kind == "tagged-union":
            inner = [*schema["choices"].values()]
        elif kind == "union":
            inner = [it[0] if isinstance(it, tuple) else it for it in schema["choices"]]
        # An "arguments" schema wraps nothing: its ``arguments_schema`` is a list of fields, such as
        # those of a named tuple, which ``part_of`` reads.
        return [] if kind == "arguments" else inner


@lru_cache(CACHED_TYPES_MAX)
def _annotated(kind: type, name: str) -> list[Any]:
    """The schema of a field by its annotation, for a class that the application converts itself,
    such as one of attrs or msgspec. Empty if pydantic does not know the field's type."""
    with ignoring(Exception):  # evaluating an annotation may raise anything
        return [value_type(get_type_hints(kind)[name]).schema]
    return []


def _aliases(field: Any) -> list[list[Any]]:
    """A field's aliases as a list of paths. A schema has a name, a path, or a list of paths."""
    alias: Any = field.get("validation_alias") or []
    if isinstance(alias, str):
        return [[alias]]
    return [alias] if alias and not isinstance(alias[0], list) else alias


def _is_fixed(schema: Any, value: tuple[Any, ...]) -> bool:
    is_fixed = schema["type"] == "tuple" and schema.get("variadic_item_index") is None
    return is_fixed and len(schema["items_schema"]) == len(value)


def part_of(schema: Any, value: object, step: Any) -> Any:
    """The schema of the part at this step, or None. A step that does not name a stored field gets
    the schema of a dict's values, or of a class's extra fields.
    """
    if schema.get("root_model"):
        return schema["schema"]
    if isinstance(value, tuple) and _is_fixed(schema, value):
        return schema["items_schema"][step]
    fields = schema.get("fields") or schema.get("arguments_schema") or {}
    if isinstance(fields, list):  # of a dataclass or a named tuple
        fields = {it["name"]: it for it in fields} | dict(enumerate(fields))
    if step in fields and not fields[step].get("serialization_exclude"):
        return fields[step]["schema"]
    return schema.get("values_schema") or schema.get("extras_schema")

"""How a type reads one stored field, as far as pydantic's core schema tells.

An index on a field uses the field's stored value, while the application sees the value that its
class produces when it reads the stored one. A default, an alias or a validator can make the two
differ. This module walks the schema along the path of the field, and collects everything that may
have such an effect. A function, such as a validator, is recorded only by its name: its code is not
examined.
"""

from __future__ import annotations

from collections.abc import Iterator
from enum import Enum
from typing import Any, Final

from dynamokv.util.classes import NamedTuple

ANY: Final = "any"
"""Used as the stored type of a field if the schema does not tell that type."""

_TYPES: Final = (ANY, "bool", "int", "float", "decimal", "str", "bytes", "uuid", "datetime", "date")
"""The kinds of schema that leave a stored value of the matching type unchanged. Each kind has the
name of its Python type, in lower case.
"""

_TEXT_OPTIONS: Final = ("to_lower", "to_upper", "strip_whitespace")
_OPTIONS: Final = (
    *_TEXT_OPTIONS,
    *(f"str_{it}" for it in _TEXT_OPTIONS),
    *("post_init", "custom_init", "on_error"),
)
"""The entries of a schema, or of its ``config``, that may change a value."""

_NAMED_TUPLES: Final = ("arguments", "named-tuple")
"""The kind of a named tuple's schema, which depends on the release of pydantic. Named tuples are
stored as lists, without their names."""

_EMPTY: Final = (list, tuple, set, frozenset, dict)


class FieldReading(NamedTuple):
    """How one class reads the field at a path. For a union, there is one ``FieldReading`` for each
    of its classes.

    Attributes:
        names: the dotted paths of all fields that are declared at each level of the path. For
            ``address.city``, these are the fields of the class and those of its ``address``. They
            include the path itself if the class declares it.
        optional: the fields along the path that are read as None or as empty if they are not
            stored.
        has_default: a field along the path has a default that is neither None nor empty.
        conversions: the validators, aliases and options that may change the field's value.
        has_serializer: a function may add to the stored fields, or leave some out.
        types: the stored types of the field, or of its elements. Empty if it is never stored.
        schemas: the kinds of schema that the field has, such as "timedelta".
    """

    names: tuple[str, ...] = ()
    optional: tuple[str, ...] = ()
    has_default: bool = False
    conversions: tuple[str, ...] = ()
    has_serializer: bool = False
    types: tuple[str, ...] = ()
    schemas: tuple[str, ...] = ()


def field_readings(schema: Any, steps: list[str]) -> list[FieldReading]:
    """How the type with this core schema reads the field at this path: one result for each class of
    a union."""
    return [*_Walk(steps).readings(schema, 0, FieldReading())]


class _Walk:
    """Follows one path, given as field names, through a core schema.

    A type may contain itself, as ``type Tags = str | list[Tags]`` does. Entering it again would
    show nothing new. So the methods get the ids of the schemas ``around`` the present one, since
    the last step of the path, and skip these.
    """

    def __init__(self, steps: list[str]) -> None:
        from dynamokv.api.typed.declared import DeclaredType, part_of  # it imports pydantic

        self._steps = steps
        # ``_part_of`` gives the schema of a named field, or of a dict's values; None if there is
        # none. ``_inner`` gives the schemas that a schema wraps, or the alternatives of a union.
        self._part_of = part_of
        self._inner = DeclaredType([], {}).inner

    def readings(
        self, schema: Any, depth: int, found: FieldReading, around: tuple[int, ...] = ()
    ) -> Iterator[FieldReading]:
        """The readings below ``schema``, which is ``depth`` steps along the path. ``found`` has
        what the walk has collected so far."""
        steps = self._steps
        if depth == len(steps):
            yield self._with_field(schema, found)
            return
        found = found._replace(
            conversions=(*found.conversions, *_conversions_in(schema)),
            has_serializer=found.has_serializer or bool(_serializer_of(schema)),
        )
        if schema["type"] == ANY or _may_be_extra(schema, steps[depth]):
            yield found._replace(names=(*found.names, ".".join(steps)), types=(ANY,))
        elif inner := self._inner(schema):
            for it in inner:
                if id(it) not in around:
                    yield from self.readings(it, depth, found, (*around, id(schema)))
        else:
            has_names = schema["type"] not in _NAMED_TUPLES
            part = self._part_of(schema, None, steps[depth]) if has_names else None
            found = self._with_step(schema, part, depth, found)
            if part:
                yield from self.readings(part, depth + 1, found)
            else:
                yield found._replace(types=(ANY,) if found.has_serializer else ())

    def _with_step(self, parent: Any, part: Any, depth: int, found: FieldReading) -> FieldReading:
        """Add what one step of the path shows: the fields beside it, an alias, and a default."""
        above, step = self._steps[:depth], self._steps[depth]
        fields = _fields_of(parent)
        names = [".".join([*above, it]) for it in {*fields, *([step] if part else [])}]
        found = found._replace(names=(*found.names, *sorted(names)))
        if not part:
            return found
        field = fields.get(step, {"required": False})  # without a field, it is a key of a dict
        alias = field.get("validation_alias")
        if alias not in (None, step):
            found = found._replace(conversions=(*found.conversions, f"alias {alias}"))
        if part["type"] == "default" and not _is_empty_by_default(part):
            return found._replace(has_default=True)
        if part["type"] == "default" or field.get("required") is False:
            return found._replace(optional=(*found.optional, ".".join([*above, step])))
        return found

    def _with_field(
        self, schema: Any, found: FieldReading, around: tuple[int, ...] = ()
    ) -> FieldReading:
        """Add the stored types and the conversions of the field at the end of the path."""
        kind = schema["type"]
        found = found._replace(conversions=(*found.conversions, *_conversions_in(schema)))
        if (serializer := _serializer_of(schema)) and serializer["type"] == "function-plain":
            name = f"serializer {_name_of(serializer['function'])}"
            return found._replace(conversions=(*found.conversions, name), types=(*found.types, ANY))
        inner = self._inner(schema)
        if kind in ("list", "set", "frozenset"):
            inner = [schema.get("items_schema", {"type": ANY})]
        elif kind == "tuple":
            inner = schema["items_schema"]
        for it in inner:
            if id(it) not in around:
                found = self._with_field(it, found, (*around, id(schema)))
        if inner or kind == "none":
            return found
        if values := schema.get("expected") or schema.get("members"):  # a Literal, or an Enum
            types = [type_of(it) for it in values if it is not None]
        elif kind in _TYPES:
            types = [kind]
        else:  # such as a URL, whose text pydantic tidies
            types, found = [ANY], found._replace(conversions=(*found.conversions, kind))
        return found._replace(types=(*found.types, *types), schemas=(*found.schemas, kind))


def type_of(value: object) -> str:
    """The stored type of a value, as in ``FieldReading.types``."""
    name = type(value.value if isinstance(value, Enum) else value).__name__.lower()
    return name if name in _TYPES else ANY


def _conversions_in(schema: Any) -> Iterator[str]:
    """The validators and options of this very schema, without those of the schemas within it."""
    if schema["type"].startswith("function-"):
        yield f"{schema['type']} {_name_of(schema['function']['function'])}"
    if schema["type"] == "enum" and any(
        "_missing_" in vars(it) for it in _own_bases(schema["cls"])
    ):
        yield "_missing_"
    settings = schema.get("config", {}) | schema
    yield from (it for it in _OPTIONS if settings.get(it))


def _own_bases(kind: type) -> list[type]:
    """An enum's class and its bases, without those of the standard library."""
    return [it for it in kind.__mro__ if it.__module__ != "enum"]


def _name_of(function: object) -> str:
    return getattr(function, "__name__", type(function).__name__)


def _serializer_of(schema: Any) -> Any:
    """The function of the application that makes the stored form, if there is one."""
    how = schema.get("serialization", {})
    # Values are first dumped in pydantic's "python" mode, which skips serializers for JSON only.
    is_used = "function" in how and "json" not in how.get("when_used", "")
    return how if is_used and schema["type"] != "lax-or-strict" else None  # that is pydantic's own


def _may_be_extra(schema: Any, name: str) -> bool:
    """Whether a class allows extra fields, and this may be one. A name that occurs anywhere in the
    schema, as an alias does, is not taken for an extra field."""
    allows_extras = schema.get("config", {}).get("extra_fields_behavior") == "allow"
    return allows_extras and repr(name) not in repr(schema)


def _fields_of(schema: Any) -> dict[str, Any]:
    fields = {} if schema["type"] in _NAMED_TUPLES else schema.get("fields") or {}
    named = {it["name"]: it for it in fields} if isinstance(fields, list) else fields
    return {name: it for name, it in named.items() if not it.get("serialization_exclude")}


def _is_empty_by_default(schema: Any) -> bool:
    default = schema.get("default", schema)  # the schema itself stands for "no default value"
    is_empty = default is None or (isinstance(default, _EMPTY) and not default)
    return is_empty or schema.get("default_factory") in _EMPTY

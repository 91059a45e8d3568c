"""``union`` and ``merge`` for typed buckets, whose results must be valid values of their type.

Concurrent writes of an ordinary key leave several values, its *siblings*. These two resolvers
combine them. The base class does that for dicts, lists and sets, and this file adds models, data
classes, enums and secrets.

Lists of siblings are newest first. ``ValueMerger.changes`` lists what the older ones add to the
newest, each *change* as a path into the value and the new part there. ``applied`` makes a copy with
such changes. Only values of the same *kind* are combined, and a value whose kind is None is never
combined with others. With ``greatest``, the greatest of several numbers wins, and otherwise the
newest.

Rules:
    - Objects are merged, not their stored forms, in which a number may be text and a set a list.
    - Objects of one class are merged field by field. Different classes of a union are never mixed.
    - If a field is None in the newest sibling, and an older sibling has a value there that can be
      merged, that value is used. An object cannot leave a field out, so None is treated like a
      missing key of a dict.
    - A tuple of fixed length, such as the coordinates ``(x, y)``, keeps the newest sibling's
      numbers, because a mix would be a point that nobody wrote. Collections inside it are merged.
    - If a constraint or a validator rejects the result, the read raises. Any valid value that the
      read could return instead would lack an acknowledged write, and the next update would erase
      that write for good.
"""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Hashable, Iterator, Mapping
from enum import Enum
from numbers import Number, Real
from typing import Any, Final

from pydantic import Secret
from pydantic_core import SchemaSerializer, SchemaValidator

from dynamokv.api.siblings.merging import Change, Path, ValueMerger
from dynamokv.api.typed.declared import DeclaredType
from dynamokv.api.typed.differences import fields_of, origin_of, with_fields
from dynamokv.api.typed.value_type import ValueType
from dynamokv.errors import InvalidValue

_LIBRARIES: Final = sys.stdlib_module_names | {"pydantic", "pydantic_core"}


def merged(value_type: ValueType, values: list[Any], *, greatest: bool, prefer_json: bool) -> Any:
    """The merged value. Raises ``InvalidValue`` if it does not fit the type. ``prefer_json`` is as
    for ``ValueType.to_plain``."""
    merger = TypedMerger(DeclaredType([value_type.schema], definitions={}), greatest=greatest)
    try:
        if not (changes := [*merger.changes(values, ())]):
            return values[0]
        # ``read_back`` validates the result, by converting it to its stored form and back.
        return value_type.read_back(merger.applied(values[0], changes), prefer_json)
    except Exception as error:  # the application's classes may raise anything
        problem = value_type.describe(error)
    raise InvalidValue(
        f"the merged siblings do not fit {value_type.name}: {problem}. Combine read(key).values, "
        "and put() the result with the .context of that read, or give the bucket a resolver "
        "function of your own"
    )


class TypedMerger(ValueMerger):
    """A ``ValueMerger`` that also merges objects. It knows the declared type of the part of the
    value that it merges.
    """

    def __init__(self, declared: DeclaredType, *, greatest: bool) -> None:
        super().__init__(greatest=greatest)
        self._declared = declared
        # ``_is_position``: this merger's part is an item of a plain tuple. ``_is_field``: it is a
        # part of any other value, such as an object or a dict. Both are False for the whole value.
        self._is_field = self._is_position = False

    def changes(self, values: list[Any], path: Path) -> Iterator[Change]:
        """Also fill a field that is None in the newest sibling."""
        if self._is_field and values[0] is None:
            present = [value for value in values if value is not None]
            if present and self.kind_of(present[0]) is not None:
                values = present
                yield path, values[0]
        yield from super().changes(values, path)

    def changes_within(self, values: list[Any], path: Path) -> Iterator[Change]:
        """Merge values part by part. An object without fields or items is first converted by its
        pydantic serializer. The converted forms are merged, and the result is converted back.
        """
        if not _is_opaque(values[0]):
            yield from super().changes_within(values, path)
        elif schemas := self._declared.schemas():
            schema = schemas[0]
            dump = SchemaSerializer(schema).to_python
            plain = [dump(value, round_trip=True, warnings=False) for value in values]
            joined = ValueMerger(greatest=self.greatest).merged(plain)
            if joined is not plain[0]:
                yield path, SchemaValidator(schema).validate_python(joined)

    def kind_of(self, value: Any) -> Hashable:
        """Each class and ``TypedDict`` is a kind of its own. An enum of numbers is a number."""
        if isinstance(value, Enum):
            return Real if self.kind_of(value.value) is Real else None
        if isinstance(value, Secret) or fields_of(value) is not None or _is_opaque(value):
            return object, origin_of(value)  # its class; ``Page`` for the generic ``Page[int]``
        if isinstance(value, Mapping):
            return dict, self._declared.variant_of(value)  # which ``TypedDict``, if any
        if self._declared.is_fixed_tuple(value):
            return tuple, len(value)
        kind = list if isinstance(value, deque) else super().kind_of(value)
        return None if kind is Real and self._is_position else kind

    def merger_at(self, value: Any, step: Any) -> TypedMerger:
        """The merger that has the declared type of this part."""
        declared = self._declared if isinstance(value, Secret) else self._declared.at(value, step)
        merger = TypedMerger(declared, greatest=self.greatest)
        merger._is_position = type(value) is tuple
        merger._is_field = not merger._is_position
        return merger

    def parts_of(self, value: Any) -> dict[Any, Any]:
        """Also the fields of an object, and the content of a secret."""
        if isinstance(value, Secret):
            return {"secret": value.get_secret_value()}
        fields = _stored_fields(value)
        return super().parts_of(value) if fields is None else fields

    def with_parts(self, value: Any, changed: dict[Any, Any]) -> Any:
        """A changed copy, which has yet to be validated."""
        if isinstance(value, Secret):
            return type(value)(changed["secret"])
        if fields_of(value) is None:
            return super().with_parts(value, changed)
        return with_fields(value, changed)

    def sequence_like(self, newest: Any, items: list[Any]) -> Any:
        """Also keep a deque."""
        return deque(items) if isinstance(newest, deque) else super().sequence_like(newest, items)

    def rank(self, number: Any) -> tuple[Any, ...]:
        """An enum is ordered by its value."""
        return super().rank(number.value if isinstance(number, Enum) else number)

    def fingerprint(self, item: Any) -> Hashable:
        """A hashable form of an item of a collection, which is equal for items that count as the
        same. Objects are compared by content, because their ``==`` may compare only an id."""
        if (fields := _stored_fields(item)) is not None:
            return origin_of(item), super().fingerprint(fields)
        kind: Any = type(item)
        if kind.__eq__ is object.__eq__ and _is_opaque(item):
            return kind, self.fingerprint(item.__getstate__())
        return super().fingerprint([*item] if isinstance(item, deque) else item)


def _stored_fields(value: Any) -> dict[str, Any] | None:
    """``fields_of``, without attributes that a constructor derives, which may form cycles."""
    if (fields := fields_of(value)) is None:
        return None
    names = (
        getattr(value, "__dataclass_fields__", None)
        or getattr(value, "__struct_fields__", None)
        or [it.name for it in getattr(value, "__attrs_attrs__", ())]
        or fields
    )
    return {name: part for name, part in fields.items() if name in names}


def _is_opaque(value: object) -> bool:
    """Whether this is an object of the application that has neither fields nor items."""
    known = (Mapping, list, tuple, set, frozenset, deque, str, bytes, Number, Enum, Secret)
    is_foreign = type(value).__module__.partition(".")[0] not in _LIBRARIES
    return is_foreign and not isinstance(value, known) and fields_of(value) is None

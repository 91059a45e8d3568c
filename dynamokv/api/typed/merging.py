"""``union`` and ``merge`` for typed buckets, whose results must be valid values of their type.

Lists of siblings are newest first. ``ValueMerger.changes`` lists what the older ones add to the
newest, each *change* as a path into the value and the new part there. ``applied`` makes a copy with
such changes. Only values of the same *kind* are combined, and one whose kind is None is taken
whole. With ``greatest``, the greatest of several numbers wins, and otherwise the newest.

Rules:
    - Objects are merged, not their stored forms, in which a number may be text and a set a list.
    - Objects of one class are merged field by field. Different classes of a union are never mixed.
    - A field that is None gives way to a sibling's value that can be merged, as a missing key of a
      dict does: an object cannot leave a field out.
    - A fixed tuple, such as a position, keeps the newest numbers, because a mix would be a position
      that nobody wrote. Collections inside it are merged.
    - If a constraint or a validator rejects the result, the offending parts stay as in the newest
      sibling, and the caller is told. So valid writes never make a key unreadable.
"""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Hashable, Iterator, Mapping
from copy import copy
from enum import Enum
from numbers import Number, Real
from typing import Any, Final

from pydantic import BaseModel, Secret
from pydantic_core import SchemaSerializer, SchemaValidator

from dynamokv.api.siblings.merging import Change, Path, ValueMerger
from dynamokv.api.typed.declared import DeclaredType
from dynamokv.api.typed.differences import fields_of, origin_of
from dynamokv.api.typed.value_type import ValueType
from dynamokv.util.interrupts import raise_interrupt

ATTEMPTS_MAX: Final = 256
"""Bounds the time of one read: each attempt at a valid result validates the whole value."""

_LIBRARIES: Final = sys.stdlib_module_names | {"pydantic", "pydantic_core"}


def merged(
    value_type: ValueType, values: list[Any], *, greatest: bool, prefer_json: bool
) -> tuple[Any, str | None]:
    """The merged value, and the reason if it lacks something of the older siblings. ``prefer_json``
    is as for ``ValueType.to_plain``."""
    failures: list[Exception] = []
    merger = TypedMerger(DeclaredType([value_type.schema], {}), failures, greatest=greatest)
    changes = [*merger.changes(values, ())]
    result = values[0]
    problems = [*map(value_type.describe, failures)]
    accepted: list[int] = []
    rejected: list[list[int]] = []
    has_progressed = False
    # Bisection finds the changes that the type forbids. Usually the first attempt takes all.
    groups = deque([[*range(len(changes))]] if changes else [])
    for _ in range(ATTEMPTS_MAX):
        if not groups and has_progressed:
            # A change may be valid only after another, as with ``low <= high``.
            groups = deque(rejected)
            rejected = []
            has_progressed = False
        if not groups:
            break
        group = groups.popleft()
        try:
            chosen = (changes[at] for at in sorted(accepted + group))
            result = value_type.read_back(merger.applied(values[0], chosen), prefer_json)
        except Exception as error:  # the application's classes may raise anything
            problems.append(value_type.describe(error))
            if half := len(group) // 2:
                groups += group[:half], group[half:]
            else:
                rejected.append(group)
        else:
            accepted += group
            has_progressed = True
    return result, problems[0] if problems else None


class TypedMerger(ValueMerger):
    """A merger that knows classes, and the declared type of its place. It adds the errors of the
    application's conversions to ``failures``."""

    def __init__(
        self, declared: DeclaredType, failures: list[Exception], *, greatest: bool
    ) -> None:
        super().__init__(greatest=greatest)
        self._declared = declared
        self._failures = failures
        # Whether its place is a position in a plain tuple, or a field: a part of any other value.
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
        """Merge an object without fields in the form to which the application converts it."""
        if not _is_opaque(values[0]):
            yield from super().changes_within(values, path)
        elif schema := self._declared.schema():
            try:
                dump = SchemaSerializer(schema).to_python
                plain = [dump(value, round_trip=True, warnings=False) for value in values]
                joined = ValueMerger(greatest=self.greatest).merged(plain)
                if joined is not plain[0]:
                    yield path, SchemaValidator(schema).validate_python(joined)
            except Exception as error:  # the application's classes may raise anything
                raise_interrupt(error)
                self._failures.append(error)

    def kind_of(self, value: Any) -> Hashable:
        """Each class and ``TypedDict`` is a kind of its own. An enum of numbers is a number."""
        if isinstance(value, Enum):
            return Real if self.kind_of(value.value) is Real else None
        if isinstance(value, Secret) or fields_of(value) is not None or _is_opaque(value):
            return object, origin_of(value)
        if isinstance(value, Mapping):
            return dict, self._declared.variant_of(value)
        if self._declared.is_fixed_tuple(value):
            return tuple, len(value)
        kind = list if isinstance(value, deque) else super().kind_of(value)
        return None if kind is Real and self._is_position else kind

    def merger_at(self, value: Any, step: Any) -> TypedMerger:
        """The merger that has the declared type of this part."""
        declared = self._declared if isinstance(value, Secret) else self._declared.at(value, step)
        merger = TypedMerger(declared, self._failures, greatest=self.greatest)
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
        if isinstance(value, BaseModel):
            return value.model_copy(update=changed)
        if (fields := _stored_fields(value)) is None:
            return super().with_parts(value, changed)
        if hasattr(value, "__struct_fields__"):  # msgspec refuses ``object.__setattr__``
            return type(value)(**fields | changed)
        made = copy(value)
        for name, part in changed.items():
            object.__setattr__(made, name, part)  # the class may be frozen
        return made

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

"""The structural merge behind the resolvers ``union`` and ``merge``.

A merge starts from the newest sibling, and lists the changes that add what the older ones have.
A typed bucket validates the result only if there are such changes (``typed/merging.py``).

Rules:
    - At each place within the value, the newest sibling decides the kind: set, sequence, mapping,
      number, or a class. All siblings that have this kind there are combined, and the others are
      skipped.
    - A sequence has each item as often as the sibling that has it most often. So the items do not
      depend on the order of the siblings, and merging a value with itself changes nothing.
    - ``True`` does not count as a number, nor as the same item as 1.
    - NaN is the same item as NaN, or each merge would double it. As a number, NaN ranks below all
      others.
    - The siblings are never changed, because ``Entry.values`` shows them.
"""

from __future__ import annotations

from collections import Counter, OrderedDict, defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping
from datetime import UTC, datetime
from decimal import Decimal
from math import nan
from numbers import Real
from typing import Any, Final

from dynamokv.util.interrupts import ignoring

type Path = tuple[Any, ...]
"""The keys, positions and field names that lead to a part of a value."""

type Change = tuple[Path, Any]

_EPOCH: Final = datetime.fromtimestamp(0, UTC)


class ValueMerger:
    """Merges the siblings at one place of a value. Lists of siblings are newest first.

    Attributes:
        greatest: of several numbers, take the greatest and not the newest.
    """

    def __init__(self, *, greatest: bool) -> None:
        self.greatest = greatest

    def merged(self, values: list[Any]) -> Any:
        """The newest sibling with all changes."""
        return self.applied(values[0], self.changes(values, ()))

    def changes(self, values: list[Any], path: Path) -> Iterator[Change]:
        """What the older siblings add to the newest. A change that adds a part is yielded before
        the changes within that part.
        """
        newest = values[0]
        kind = self.kind_of(values[0])
        alike = [newest, *(value for value in values[1:] if self.kind_of(value) == kind)]
        if kind is None or len(alike) == 1:
            return
        if kind is Real:
            if (greatest := max(alike, key=self.rank)) is not newest:
                yield path, greatest
        elif kind is set:
            items = self._joined(alike)
            yield path, frozenset(items) if isinstance(newest, frozenset) else set(items)
        elif kind is list:
            yield path, self.sequence_like(newest, self._joined(alike))
        else:
            yield from self.changes_within(alike, path)

    def changes_within(self, values: list[Any], path: Path) -> Iterator[Change]:
        """``changes`` for values of one kind that are merged part by part."""
        parts = [self.parts_of(value) for value in values]
        for step in dict.fromkeys(step for it in parts for step in it):
            found = [it[step] for it in parts if step in it]
            if step not in parts[0]:
                yield (*path, step), found[0]
            if len(found) > 1:
                yield from self.merger_at(values[0], step).changes(found, (*path, step))

    def applied(self, value: Any, changes: Iterable[Change]) -> Any:
        """The value with these changes. It shares its unchanged parts with the original."""
        within: defaultdict[Any, list[Change]] = defaultdict(list)
        for path, part in changes:
            if path:
                within[path[0]].append((path[1:], part))
            else:
                value = part
        if not within:
            return value
        parts = self.parts_of(value)
        changed = {step: self.applied(parts.get(step), it) for step, it in within.items()}
        return self.with_parts(value, changed)

    def kind_of(self, value: Any) -> Hashable:
        """The kind of a value. Only values of the same kind are combined. None means that the value
        is never combined with others, as for a string.
        """
        if isinstance(value, (set, frozenset)):
            return set
        if isinstance(value, (list, tuple)):
            # A named tuple is merged field by field, and only with others of its class.
            return type(value) if hasattr(value, "_fields") else list
        if isinstance(value, dict):
            return dict
        is_number = isinstance(value, (Real, Decimal)) and not isinstance(value, bool)
        return Real if is_number and self.greatest else None

    def merger_at(self, value: Any, step: Any) -> ValueMerger:
        """The merger for one part of a value."""
        return self

    def parts_of(self, value: Any) -> dict[Any, Any]:
        """The parts of a value by key or position."""
        if isinstance(value, tuple):
            return dict(enumerate(value))
        # A dict finds a NaN only by identity.
        return {nan if _is_nan(key) else key: part for key, part in value.items()}

    def with_parts(self, value: Any, changed: dict[Any, Any]) -> Any:
        """A copy of the value, in which these parts are replaced or added."""
        parts = self.parts_of(value) | changed
        if isinstance(value, tuple):
            return getattr(value, "_make", tuple)(parts.values())
        if isinstance(value, defaultdict):
            return defaultdict(value.default_factory, parts)
        return type(value)(parts) if type(value) in (Counter, OrderedDict) else parts

    def sequence_like(self, newest: Any, items: list[Any]) -> Any:
        """The items in a sequence of the newest sibling's type."""
        return tuple(items) if isinstance(newest, tuple) else items

    def rank(self, number: Any) -> tuple[Any, ...]:
        """The sort key of a number."""
        if _is_nan(number):
            return ()  # sorts before every other tuple
        # An application's decimal context may forbid comparing a Decimal with a float.
        return (Decimal.from_float(number) if isinstance(number, float) else number,)

    def fingerprint(self, item: Any) -> Hashable:
        """A hashable form of an item, which is equal for items that count as the same.

        An item that is compared by plain ``==`` becomes ``frozenset({item})``. Items with rules of
        their own become tuples, so the two forms are never equal: 1 and 1.0 both give
        ``frozenset({1})``, while ``True`` gives ``(bool, True)``.
        """
        if type(item) in (str, bytes, int):  # a shortcut for the most common items
            return frozenset({item})
        if isinstance(item, bool):
            return bool, item
        if isinstance(item, (list, tuple)):
            return tuple if isinstance(item, tuple) else list, *map(self.fingerprint, item)
        if isinstance(item, (set, frozenset)):
            return set, frozenset(map(self.fingerprint, item))
        if isinstance(item, Mapping):
            return dict, frozenset(map(self.fingerprint, item.items()))
        if _is_nan(item):
            return (nan,)  # equal to itself, because tuples compare their items by identity first
        # When clocks are set back, an hour occurs twice. Within one zone, ``==`` cannot tell the
        # two occurrences of a time apart, so compare the instants.
        if isinstance(item, datetime) and item.tzinfo is not None:
            return datetime, item - _EPOCH
        with ignoring(TypeError):
            return frozenset({item})
        return _Unhashable(item)

    def _joined(self, collections: list[Any]) -> list[Any]:
        """The items in the order of their first appearance, oldest sibling first."""
        found: dict[tuple[Hashable, int], Any] = {}
        for items in reversed(collections):
            counts: dict[Hashable, int] = {}
            for item in items:
                fingerprint = self.fingerprint(item)
                count = counts[fingerprint] = counts.get(fingerprint, 0) + 1
                found.setdefault((fingerprint, count), item)
        return [*found.values()]


class _Unhashable:
    """Lets a dict find an object of the application by ``==`` alone."""

    def __init__(self, item: Any) -> None:
        self.item = item.tolist() if hasattr(item, "tolist") else item  # arrays have no truth value

    def __hash__(self) -> int:
        return 0

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Unhashable) and bool(self.item == other.item)


def _is_nan(value: object) -> bool:
    if isinstance(value, Decimal):
        return value.is_nan()
    return isinstance(value, Real) and value != value

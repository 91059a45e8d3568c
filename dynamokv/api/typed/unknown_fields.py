"""Unknown fields, as in Protocol Buffers: a write keeps the stored fields that its class lacks.

In a rolling deploy, an old process reads and writes values to which a newer process has added
fields, at any depth. The value that the application writes may consist of copies of the objects
that it read. So each object in the new value is *paired* with an object that was read, and gets
that object's unknown fields. For each new object, the first rule that applies decides:

1. It is the very object that was read, wherever it is now.
2. It is in the same field, or under the same dict key, as an object that was read.
3. It is equal to an item that was read, in the same list or else in another list of the same parent
   object.
4. It has the *identifier* of such an item: the field ``id``, or else the first field that tells
   all stored items apart. A number is taken for a quantity, and not for an identifier, unless its
   field is called ``id`` or ends in ``_id``.
5. Its class has no identifier, and it has the same position in a list of the same length.

Each object is a ``StoredObject``, a node in the tree of its value. Its ``plain`` form is the dict
that its class makes of it, and its ``kind`` stands for that class. Its ``route`` is the field names
and keys that lead to it from its parent object. All items of one list or set have the same route,
and differ in ``position``.

Rules:
    - Objects of different classes are never paired.
    - If an item with unknown fields is gone, and a new item may or may not be its changed copy, the
      write is refused. A guess could lose the fields, or give them to the wrong item.
    - If keeping a stored field would change how the new value is read, a validator of the class
      must be reading that field. So the field is not kept, because it would override the new value.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Hashable, Iterator
from copy import deepcopy
from numbers import Number
from typing import Any

from dynamokv.api.siblings.merging import ValueMerger
from dynamokv.api.typed import problems
from dynamokv.api.typed.objects import IN_LIST, IN_SET, StoredObject, objects_in
from dynamokv.api.typed.value_type import ValueType
from dynamokv.errors import InvalidValue
from dynamokv.util.interrupts import ignoring

type Pairs = dict[StoredObject, StoredObject]
"""Maps each object of the new value to the object that was read and is paired with it."""

_fingerprint = ValueMerger(greatest=False).fingerprint
"""Returns a hashable form of a value, which is equal for values that count as the same."""


class KeptFields:
    """The unknown fields of a key's values.

    Args:
        kind: the type of the bucket's whole values, unlike the ``kind`` of a single object.
        merger: combines the values of a field that several siblings have. Without a merger, the
            value in the first sibling is used.

    Attributes:
        siblings: the objects of each value that has unknown fields.
    """

    def __init__(self, kind: ValueType, prefer_json: bool, merger: ValueMerger | None) -> None:
        self._kind = kind
        self._prefer_json = prefer_json
        self._merger = merger
        self.siblings: list[StoredObject] = []

    def note(self, value: object, stored: Any) -> None:
        """Note the unknown fields of a value that was just read from the plain form ``stored``.
        Call it before the application changes the value."""
        with ignoring(InvalidValue):  # it cannot be written as it is, so it can only be replaced
            plain = self._kind.to_plain(value, prefer_json=self._prefer_json)
            if plain != stored:
                root = objects_in(self._kind, value, plain, stored)
                if _has_unknown(root):
                    self.siblings.append(root)

    def prefer(self, value: object) -> None:
        """If ``value`` is one of the siblings, move it to the front, so that its unknown fields
        take precedence. A resolver may have chosen an older sibling instead of the newest.
        """
        # The root of each tree is only a placeholder. The value itself is the root's child.
        self.siblings.sort(key=lambda root: all(it.value is not value for it in root.children()))

    def completed(self, value: object, plain: Any) -> Any:
        """The plain form of a new value, with the unknown fields. Raises ``InvalidValue`` if it is
        unclear to which item of a list or set some of these fields belong.
        """
        root = objects_in(self._kind, value, plain)
        # ``found[name][new]`` lists the values that the siblings have for the unknown field
        # ``name`` of the new object ``new``.
        found = defaultdict[Any, dict[StoredObject, list[Any]]](dict)
        for sibling in self.siblings:
            for new, old in _Pairing(self._kind, sibling, root).pairs(root, sibling):
                # ``kept_by`` returns the unknown fields of ``old`` that ``new`` has to carry on.
                for name, part in old.kept_by(new).items():
                    found[name].setdefault(new, []).append(part)

        def added(names: list[Any]) -> bool:
            """Add the fields with these names, unless the value would be read differently."""
            places = [(new.plain, name, it) for name in names for new, it in found[name].items()]
            before = [dict(fields) for fields, _, _ in places]
            for fields, name, parts in places:
                fields[name] = self._merger.merged(parts) if self._merger else parts[0]
            with ignoring(InvalidValue):
                self._kind.check(value, deepcopy(plain))
                return True
            for (fields, _, _), earlier in zip(places, before, strict=True):
                fields.clear()
                fields.update(earlier)
            return False

        # Try all fields at once. If one of them changes how the value is read, add them singly.
        if found and not added([*found]):
            for name in found:
                added([name])
        return plain


class _Pairing:
    """Pairs the objects of a new value with those of one that was read."""

    def __init__(self, kind: ValueType, old: StoredObject, new: StoredObject) -> None:
        self._kind = kind
        self._by_identity = {id(it.value): it for it in old.tree()}
        self._present = {id(it.value) for it in new.tree()}

    def pairs(
        self, new: StoredObject, old: StoredObject | None
    ) -> Iterator[tuple[StoredObject, StoredObject]]:
        """The pairs within a new object, which is paired with ``old``."""
        found = self._pair_children(new, old) if old else {}
        for child in new.children():
            if other := self._by_identity.get(id(child.value)) or found.get(child):
                yield child, other
            yield from self.pairs(child, other)

    def _pair_children(self, new: StoredObject, old: StoredObject) -> Pairs:
        """Pair the children of two objects, by the rules 2 to 5 at the top of this file."""
        unpaired_new = [it for it in new.children() if id(it.value) not in self._by_identity]
        placed = {(it.kind, it.route): it for it in old.children() if not it.is_item}
        paired = {it: other for it in unpaired_new if (other := placed.get((it.kind, it.route)))}
        taken = {*paired.values()}
        unpaired_new = [it for it in unpaired_new if it not in paired]
        unpaired_old = [
            it for it in old.children() if id(it.value) not in self._present and it not in taken
        ]
        identifiers = _identifiers(old)

        def content(it: StoredObject) -> Hashable:
            return _fingerprint(it.plain)

        def identifier(it: StoredObject) -> Hashable:
            name = identifiers.get(it.kind)
            return _fingerprint([it.plain[name]]) if it.is_item and name in it.plain else it

        def is_positional(it: StoredObject) -> bool:
            # ``within`` has a parent's children by route: here, the items of the list of ``it``.
            lengths = {len(parent.within.get(it.route, ())) for parent in (old, new)}
            return len(lengths) == 1 and it.kind not in identifiers and IN_SET not in it.route

        # Each function gives a key for matching, and is tried in turn on the objects that are still
        # unpaired. Objects with equal keys are paired. Where a rule does not apply to an object,
        # the key contains the object itself, so that it matches nothing.
        keys: list[Callable[[StoredObject], Hashable]] = [
            lambda it: (it.route, it.position, content(it)),
            lambda it: (it.route, content(it)),
            lambda it: (it.route, identifier(it)),
            content,
            identifier,
            lambda it: (it.route, it.position) if is_positional(it) else it,
        ]
        for key in keys:
            if not (unpaired_new and unpaired_old):
                return paired
            waiting = defaultdict[Hashable, deque[StoredObject]](deque)
            for it in unpaired_old:
                waiting[it.kind, key(it)].append(it)
            for it in unpaired_new:
                if equals := waiting.get((it.kind, key(it))):
                    paired[it] = equals.popleft()
            unpaired_new = [it for it in unpaired_new if it not in paired]
            unpaired_old = [it for equals in waiting.values() for it in equals]
        for gone in filter(_has_unknown, unpaired_old):
            is_told_apart = gone.kind in identifiers or is_positional(gone)
            if any(_may_be_changed(gone, it, is_told_apart) for it in unpaired_new):
                raise self._refusal(gone)
        return paired

    def _refusal(self, item: StoredObject) -> InvalidValue:
        path = tuple(item.position if it in (IN_LIST, IN_SET) else it for it in item.route)
        problem = (
            "the stored item has fields that its class lacks, and it is unclear whether the item "
            "was changed or replaced, so nothing was written. In update(), change the item in "
            "place, or remove it and add the other in two calls. Or give its class a field id"
        )
        where = problems.at(path, problem, self._kind.schema)
        return InvalidValue(f"the value cannot be stored as {self._kind.name}: {where}")


def _has_unknown(root: StoredObject) -> bool:
    return any(it.unknown for it in root.tree())


def _may_be_changed(gone: StoredObject, new: StoredObject, is_told_apart: bool) -> bool:
    """Whether a new item may be a changed copy of one that is gone."""
    if (gone.kind, gone.route) != (new.kind, new.route):
        return False
    if not is_told_apart:
        return True
    is_in_its_place = gone.position == new.position and IN_SET not in gone.route
    return is_in_its_place and any(gone.plain.get(name) == it for name, it in new.plain.items())


def _identifiers(parent: StoredObject) -> dict[Hashable, Any]:
    """For each class of the items in an object's lists and sets, the name of the field that
    identifies these items (rule 4). A class without such a field is left out.
    """
    by_kind = defaultdict[Hashable, list[StoredObject]](list)
    for it in parent.children():
        if it.is_item:
            by_kind[it.kind].append(it)
    found = {}
    for kind, items in by_kind.items():
        for name in sorted(items[0].plain, key=lambda it: it != "id"):
            values = [item.plain.get(name) for item in items]
            if not all(_may_identify(name, value) for value in values):
                continue
            distinct = {(item.route, value) for item, value in zip(items, values, strict=True)}
            if len(distinct) == len(items):
                found[kind] = name
                break
    return found


def _may_identify(name: object, value: object) -> bool:
    if isinstance(value, Number):
        return f"_{name}".endswith("_id")
    return value is not None and not isinstance(value, (dict, list, tuple, set, frozenset))

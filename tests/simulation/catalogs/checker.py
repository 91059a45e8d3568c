"""Judges stored indexes by the items of their bucket, and by what the operator has done.

Only one call is under way at a time, so a listing of the bucket gives the one right answer.

Rules:
    - A query raises, or has exactly the items that match.
    - A ready unique index has no duplicate.
    - A write is refused only for a value that another item has, or between a loss and its cure.
      Outside that time, each index that the operator has created is ready, and answers.
    - A dropped index does not come back, and has no entries.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

type Item = dict[str, str]
type Items = Mapping[str, Item]

UNIQUE: Final = ("email", "nick")
"""The names of unique indexes. Each index finds an item by the field of its own name."""


class Query(NamedTuple):
    """``found`` is None if it has raised."""

    name: str
    value: str
    found: list[tuple[str, Item]] | None


class View(NamedTuple):
    """The ring at one instant.

    Attributes:
        states: of the stored indexes, by name.
        with_entries: the names of the indexes that have entries.
    """

    items: Items
    states: Mapping[str, str]
    queries: Collection[Query] = ()
    with_entries: Collection[str] = ()


@dataclass
class Promises:
    """What the operator may rely on. Indexes are given by their names.

    Attributes:
        stored: those that the ring has had, including dropped ones.
        ready: those whose creation has returned since the last loss, and whose drop has not begun.
        dropped: those whose drop has returned, and whose next creation has not begun.
        needs_cure: rows were lost, or a file may have brought an index that the application lacks.
    """

    stored: set[str] = field(default_factory=set)
    ready: set[str] = field(default_factory=set)
    dropped: set[str] = field(default_factory=set)
    needs_cure: bool = False

    def of_view(self, view: View) -> Iterator[str]:
        """All that is wrong in it."""
        self.stored |= view.states.keys()
        for name in sorted(self.dropped & view.states.keys()):
            yield f"a dropped index is back: {name} is {view.states[name]}"
        for query in view.queries:
            yield from self._of_query(query, view)
        for name in sorted(self.dropped.intersection(view.with_entries)):
            yield f"a dropped index has entries: {name}"
        for name in sorted(self.ready):
            if view.states.get(name) != "ready":
                yield f"a created index is not ready: {name} is {view.states.get(name)}"
        for name in UNIQUE:
            values = Counter(it[name] for it in view.items.values())
            if view.states.get(name) == "ready" and values.total() > len(values):
                yield f"a ready unique index has duplicates: {name} {values.most_common(1)}"

    def _of_query(self, query: Query, view: View) -> Iterator[str]:
        name, value, found = query
        matches = sorted(it for it in view.items.items() if it[1][name] == value)
        if found is None and name in self.ready:
            yield f"a created index does not answer: {name}"
        elif found is not None and sorted(found) != matches:
            state = "dropped" if name in self.dropped else view.states.get(name, "lost")
            got, due = ([key for key, _ in it] for it in (found, matches))
            yield f"a query of a {state} index is wrong: {name}={value} has {got}, not {due}"

    def of_violation(self, key: str, item: Item, items: Items) -> Iterator[str]:
        """What is wrong with a ``UniqueViolation`` of this write."""
        others = [it for other, it in items.items() if other != key]
        names = [it for it in UNIQUE if it not in self.dropped]
        if not any(it[name] == item[name] for it in others for name in names):
            yield f"a write is refused for a value that is free: {key} {item}"

    def of_refusal(self, error: Exception) -> Iterator[str]:
        """What is wrong with any other refusal of a write."""
        if not self.needs_cure:
            yield f"a write is refused, and no cure is left: {error}"

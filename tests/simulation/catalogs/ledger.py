"""Judges a typed bucket by a ledger of the facts that the application has written.

A write that fails is repeated until it is acknowledged, and only one is under way at a time. So the
ledger has the one right value of each key.

Rules:
    - Each class that runs reads from each item the facts of the ledger. So an older class has lost
      no field, and a rewrite has undone no write.
    - A query that does not raise has exactly the items whose fact matches, also by a default.
    - While a unique index is ready, no write takes the value of another item. No write is refused
      for a value that is free.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from tests.simulation.catalogs.classes import Facts

UNIQUE: Final = "serial"
"""The fact whose indexes are unique."""


@dataclass
class Ledger:
    """The right contents of the bucket.

    Attributes:
        defaults: of each fact that is in use, what an item without it means.
        expiring: the keys that have an expiry.
    """

    defaults: dict[str, Any]
    items: dict[str, Facts] = field(default_factory=dict)
    expiring: set[str] = field(default_factory=set)

    def facts(self, key: str) -> Facts:
        """Those of a key that are in use, and its mark."""
        item = self.items[key]
        return {"mark": item["mark"]} | {it: item.get(it, to) for it, to in self.defaults.items()}

    def values(self, fact: str) -> list[str]:
        """The distinct values that items have."""
        return sorted({self.facts(key)[fact] for key in self.items} - {None})

    def is_taken(self, key: str, facts: Facts) -> bool:
        """Whether another item has the unique value among these facts."""
        others = (it[UNIQUE] for other, it in self.items.items() if other != key)
        return facts.get(UNIQUE) in others

    def of_items(self, found: Mapping[str, Facts]) -> Iterator[str]:
        """What is wrong with the whole bucket, as one class reads it."""
        if found.keys() != self.items.keys():
            yield f"keys are missing or are back: {sorted(found.keys() ^ self.items.keys())}"
        yield from self._of_values(found)

    def of_query(self, fact: str, value: str, found: list[tuple[str, Facts]]) -> Iterator[str]:
        """What is wrong with the matches of a query."""
        due = sorted(key for key in self.items if self.facts(key)[fact] == value)
        if (keys := sorted(key for key, _ in found)) != due:
            yield f"a query is wrong: {fact}={value} has {keys}, not {due}"
        yield from self._of_values(dict(found))

    def _of_values(self, found: Mapping[str, Facts]) -> Iterator[str]:
        for key in sorted(found.keys() & self.items.keys()):
            read, due = found[key], self.facts(key)
            if read["mark"] != due["mark"]:
                yield f"a write is undone: {key} has the mark {read['mark']}, not {due['mark']}"
            for fact in sorted(read.keys() & due.keys()):
                if read[fact] != due[fact]:
                    yield f"a field is lost: {fact} of {key} is {read[fact]}, not {due[fact]}"

    def of_write(self, key: str, facts: Facts, *, is_refused: bool) -> Iterator[str]:
        """What is wrong with the outcome of a write. Only under a ready unique index does the
        application try a value that is taken."""
        if self.is_taken(key, facts) and not is_refused:
            yield f"a unique value is taken twice: {key} {facts}"
        if is_refused and not self.is_taken(key, facts):
            yield f"a write is refused for a value that is free: {key} {facts}"

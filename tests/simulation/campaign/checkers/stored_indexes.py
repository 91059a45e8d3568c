"""Judges queries and unique values by what callers were told of items and of indexes.

Each written value has a number of its own. So an answer that shows it names its write, and a value
that is shown twice was there in between.

Rules:
    - A query that returns had an index of its name that may have been ready during it. It has each
      item that surely matched throughout with one sort key, and no value that its key cannot have
      had meanwhile.
    - While a unique index is surely ready, no two items surely have the same value.
    - No answer shows the value of a write that was refused.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from itertools import combinations
from math import inf
from typing import Any, NamedTuple

type Item = dict[str, Any] | None
"""A value, or None for a missing key."""


@dataclass
class Event:
    """A write or a read. The key had this value at some time between ``began`` and ``ended``. A
    write without an answer never ends, and may never happen. One that ``expires`` has a short ttl.
    """

    key: str
    item: Item
    began: float
    ended: float = inf
    is_refused: bool = False
    expires: bool = False


@dataclass
class Lifetime:
    """One index, from its creation to its drop. The times are those of the first request that would
    make it ready, of the first answer that shows it so, and the same for the end of that."""

    name: str
    values_of: Callable[[Any], Collection[Any]]
    is_unique: bool = False
    sort_by: Collection[str] = ()
    may_be_ready: float = inf
    is_ready: float = inf
    may_be_dropped: float = inf
    is_dropped: float = inf

    def may_serve(self, began: float, ended: float) -> bool:
        """Whether it may have been ready at some time of this interval."""
        return self.may_be_ready <= ended and began <= self.is_dropped

    def serves(self, began: float, ended: float) -> bool:
        """Whether it was surely ready throughout."""
        return self.is_ready < began and ended < self.may_be_dropped


class Query(NamedTuple):
    """One that has returned."""

    name: str
    value: Any
    began: float
    ended: float
    found: list[tuple[str, Item]]


class IndexHistory:
    """All that is known of one bucket.

    Attributes:
        expiries: requests that give a key a short ttl. Their items are None.
    """

    def __init__(self) -> None:
        self.events: dict[str, list[Event]] = defaultdict(list)
        self.expiries: list[Event] = []
        self.lifetimes: dict[Any, Lifetime] = {}
        self.queries: list[Query] = []

    def add(self, key: str, item: Item, began: float, ended: float = inf) -> Event:
        """Note a write that begins, or a read that has ended."""
        self.events[key].append(event := Event(key, item, began, ended))
        return event

    def possible(self, key: str, began: float, ended: float) -> list[Item]:
        """The values that a key may have had in an interval."""
        events = [
            Event(key, None, -inf, -inf),
            *(it for it in self.events[key] if not it.is_refused),
        ]
        earlier = [it for it in events if it.ended < began]
        for later in events:
            was_seen = later.item and later.began > ended and later.ended < inf
            if was_seen and any(it.item == later.item for it in earlier):
                return [later.item]
        latest, found = max(it.began for it in earlier), list[Item]()
        for event in events:
            same = [it for it in events if it.item == event.item] if event.item else [event]
            replaced = min(it.ended for it in same)
            if event.began > ended or event.ended < latest:
                continue
            if not any(it.began > replaced and it.item != event.item for it in earlier):
                found.append(event.item)
                found += [None] * self._may_expire(same, ended)
        return found

    def _may_expire(self, same: list[Event], by: float) -> bool:
        """Whether the value that these events have may have expired by this time."""
        key, first = same[0].key, min(it.began for it in same)
        touches = [it for it in self.expiries if it.key == key and not it.is_refused]
        is_touched = any(it.began <= by and first <= it.ended for it in touches)
        return is_touched or any(it.expires for it in same)

    def findings(self) -> Iterator[str]:
        """All that is wrong."""
        for key, events in self.events.items():
            refused = [it.item for it in events if it.is_refused and it.item]
            for event in events:
                if not event.is_refused and event.item in refused:
                    yield f"{key} has a value whose write was refused: {event}"
        for query in self.queries:
            yield from self._of_query(query)
        for lifetime in self.lifetimes.values():
            if lifetime.is_unique:
                yield from self._duplicates(lifetime)

    def _of_query(self, query: Query) -> Iterator[str]:
        interval = query.began, query.ended
        for key, item in query.found:
            if item not in self.possible(key, *interval):
                yield f"a query shows a value that {key} did not have: {query}"
        named = [it for it in self.lifetimes.values() if it.name == query.name]
        faults = [self._fault(query, it) for it in named if it.may_serve(*interval)]
        if all(faults):
            yield f"{faults[0] if faults else 'no index was ready for a query'}: {query}"

    def _fault(self, query: Query, index: Lifetime) -> str:
        def matches(item: Item) -> bool:
            return item is not None and query.value in index.values_of(item)

        if not all(matches(item) for _, item in query.found):
            return "a query shows an item that does not match"
        for key in sorted(self.events.keys() - dict(query.found)):
            items = self.possible(key, query.began, query.ended)
            places = {tuple(item[it] for it in index.sort_by) for item in items if item}
            if all(map(matches, items)) and len(places) <= 1:
                return f"a query misses {key}"
        return ""

    def _duplicates(self, index: Lifetime) -> Iterator[str]:
        """Looks just after each answer, because only an answer makes anything sure."""
        answers = {index.is_ready, *(it.ended for events in self.events.values() for it in events)}
        for time in sorted(it + 0.5 for it in answers if index.serves(it + 0.5, it + 0.5)):
            held = {
                key: set.intersection(
                    *(
                        {*index.values_of(it)} if it else set()
                        for it in self.possible(key, time, time)
                    )
                )
                for key in self.events
            }
            for one, other in combinations(held, 2):
                if both := held[one] & held[other]:
                    yield f"a unique value is taken twice: {one} and {other} have {both} at {time}"
                    return

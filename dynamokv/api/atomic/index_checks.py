"""Checks and rebuilds an index, beside running writers.

One pass examines each entry, and another each item. Each examination is a transaction, so a write
that is under way neither counts as a fault nor is undone.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from itertools import compress
from typing import Literal, TypeAlias

from dynamokv import limits
from dynamokv.api.atomic.commit import run_step
from dynamokv.api.atomic.index_queries import keys_of
from dynamokv.api.atomic.indexes import MARGIN_MS, NO_ENTRY, IndexEntries
from dynamokv.api.atomic.pacing import paced
from dynamokv.api.atomic.workspace import Workspace
from dynamokv.api.batches import together
from dynamokv.api.calls import Call, Key
from dynamokv.api.listing import Pages
from dynamokv.api.sessions.access import Access
from dynamokv.errors import RateLimited, UsageError, repr_of
from dynamokv.util.classes import NamedTuple

_Fault: TypeAlias = Literal["missing", "stale", "duplicate"] | None
_Examine: TypeAlias = Callable[[bytes, Workspace], _Fault]


class IndexReport(NamedTuple):
    """What ``check_index`` has found, before any repair.

    Attributes:
        items: how many items the bucket has.
        missing: items without their entry, or whose entry would not expire with them.
        stale: entries without a matching item. Queries skip them.
        duplicates: the items that a unique index leaves out, because another item has their entry,
            as pairs of partition key (or None) and key. Change or delete them.
    """

    items: int
    missing: int
    stale: int
    duplicates: list[tuple[Key | None, Key]]


class IndexCheck:
    """One run over one index."""

    def __init__(self, session: Access, entries: IndexEntries, repair: bool) -> None:
        if type(repair) is not bool:
            raise UsageError(f"repair must be True or False, not {repr_of(repair)}")
        self._session, self._entries, self._repair = session, entries, repair
        self._counts = {"missing": 0, "stale": 0}
        self._duplicates: list[tuple[Key | None, Key]] = []
        self._claims: dict[bytes, bytes] = {}  # the unique entries that a repair would write

    def run(self) -> Call[IndexReport]:
        """Make both passes."""
        entries, items = self._entries, Pages(self._entries.items.of_any_kind())
        yield from self._pass(Pages(entries.scope, entries.stem, of_items=True), self._of_entry)
        yield from self._pass(items, self._of_item)
        return IndexReport(items=items.shown, duplicates=self._duplicates, **self._counts)

    def _pass(self, pages: Pages, examine: _Examine) -> Call[None]:
        def is_refused(name: bytes) -> Call[bool]:
            try:
                yield from self._count(name, examine)
            except RateLimited:
                return True
            return False

        scope = self._entries.scope
        while not pages.over:
            names = yield from paced(scope, partial(pages.names, self._session))
            for start in range(0, len(names), limits.TRANSACTIONS_AT_ONCE):
                part = names[start : start + limits.TRANSACTIONS_AT_ONCE]
                for name in compress(part, (yield from together([*map(is_refused, part)]))):
                    yield from paced(scope, partial(self._count, name, examine))

    def _count(self, name: bytes, examine: _Examine) -> Call[None]:
        def step(space: Workspace) -> _Fault:
            if (fault := examine(name, space)) is None:
                space.reads.clear()  # writers keep right what is right, so it needs no commit
            if not self._repair:
                space.writes.clear()
            return fault

        scope = self._entries.scope
        fault = yield from run_step(scope, scope.budget_ms, step)
        if fault == "duplicate":
            self._duplicates.append(keys_of(name))
        elif fault:
            self._counts[fault] += 1

    def _of_entry(self, entry: bytes, space: Workspace) -> _Fault:
        found, wall_ms = space[entry], self._entries.scope.clock.wall_ms()
        is_expiring = 0 < found.expires_ms <= wall_ms + 2 * MARGIN_MS
        if not found.content or is_expiring or self._entries.holder_of(space, entry):
            return None
        space.writes[entry] = NO_ENTRY
        return "stale"

    def _of_item(self, item: bytes, space: Workspace) -> _Fault:
        entries, state = self._entries, space[item]
        if (entry := entries.entry_of(item, state.content)) is None:
            return None
        holder, expires_ms = entries.holder_of(space, entry), space[entry].expires_ms
        if holder not in (None, item):
            return "duplicate"
        if holder and (expires_ms >= state.expires_ms if state.expires_ms else not expires_ms):
            return None
        if entries.is_unique and not (holder or self._repair or self._claim(entry, item, space)):
            return "duplicate"
        space.writes[entry] = entries.pointer_to(item, state)
        return "missing"

    def _claim(self, entry: bytes, item: bytes, space: Workspace) -> bool:
        """Give a missing entry to this item in memory only, unless another item has it there."""
        rival = self._claims.get(entry, item)
        if rival != item and self._entries.entry_of(rival, space[rival].content) == entry:
            # Otherwise all duplicates would compete to hold the missing entry.
            space.reads = {name: space[name] for name in (item, rival)}
            return False
        self._claims[entry] = item
        return True

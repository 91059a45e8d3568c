"""A sample of the items of an index.

The ring stores no code, so it cannot tell that a function or a validator has changed under its old
name. Such a change usually concerns many items, so each process tries its code on some.

Rule: once a handle has met an item for which its code gives other keys, that *counterexample* is in
each of its later samples, and its earlier trials no longer count. Otherwise ``create_index`` could
refuse the code, while writes that have passed a smaller sample take a unique value twice.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from dynamokv.api.atomic.ranges import contents_of
from dynamokv.api.indexes.index_entries import IndexEntries
from dynamokv.api.listings.listing import Pages
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.records.keys import split_name

SAMPLE_ITEMS: Final = 32
CREATION_SAMPLE_ITEMS: Final = 256
"""How many entries and items are sampled: 32 at a first use, because a request waits for that, and
256 by ``create_index``."""


def sample(
    session: Access, entries: IndexEntries, size: int
) -> Call[tuple[dict[bytes, bytes], dict[bytes, bytes]]]:
    """Sample both entries and items, because a sample of the items alone would miss a small index.

    Returns two dicts, by the storage name of an item: a sampled entry that points at it, and its
    content. The second has the items of the first, and further ones.
    """
    names = yield from _some_names(session, Pages(entries.scope, entries.stem, of_items=True), size)
    pointers = yield from contents_by_name(session, entries.scope, names)
    listed = {entries.item_in(content): entry for entry, content in pointers.items()}
    others = yield from _some_names(session, Pages(entries.items.of_any_kind()), size)
    if counterexample := entries.items.catalogs.counterexamples.get(entries.stem):
        item, entry = counterexample
        others.append(item)
        if entry:
            listed[item] = entry
    return listed, (yield from contents_by_name(session, entries.items, [*listed, *others]))


def remember_counterexample(entries: IndexEntries, item: bytes, entry: bytes | None = None) -> None:
    """Have the handle try its code on this item, before it relies on the index again. ``entry``
    points at the item."""
    catalogs = entries.items.catalogs
    catalogs.counterexamples[entries.stem] = item, entry
    for bucket, subject in catalogs.trials.copy():
        if entries.items.prefix.startswith(bucket):
            catalogs.trials.pop((bucket, subject), None)


def _some_names(session: Access, pages: Pages, size: int) -> Call[list[bytes]]:
    names: list[bytes] = []
    while len(names) < size and not pages.over:
        names += yield from pages.names(session)
    return names[:: max(1, len(names) // size)][:size]


def contents_by_name(
    session: Access, scope: Scope, names: Sequence[bytes]
) -> Call[dict[bytes, bytes]]:
    """The contents of those of these keys that exist, by their storage names."""
    keys: list[Any] = sorted({split_name(it)[1] for it in names})
    found: dict[Any, bytes] = yield from contents_of(session, scope.of_any_kind(), keys)
    return {scope.prefix + key: content for key, content in found.items()}

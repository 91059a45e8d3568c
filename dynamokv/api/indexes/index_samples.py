"""A sample of the items of an index, on which a process checks its class or function.

The ring stores no code, so it cannot tell that a function or a validator has changed under its old
name. Such a change usually concerns many items, so each process tries its code on a sample. This
*trial* compares the keys that the code gives an item with the index's *entries*, the stored keys
that point at the item.

Rule: once a member or client has met an item for which its code gives other keys, that
*counterexample* is in each of its later samples, and its earlier trials no longer count. Otherwise
the large sample of ``create_index`` could show that the code is wrong, while writes go on because
their small sample has missed the item. Those writes could take a unique value twice.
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

    Returns two dicts, whose keys are the storage names (bucket prefix and key) of items:

    - The first has the items that the sampled entries point at, each with such an entry.
    - The second has the stored contents of those items, and of the directly sampled items.
    """
    # The entries are items of an ordered bucket (``of_items``), and their keys begin with ``stem``.
    names = yield from _some_names(session, Pages(entries.scope, entries.stem, of_items=True), size)
    pointers = yield from contents_by_name(session, entries.scope, names)
    entry_of = {entries.item_in(content): entry for entry, content in pointers.items()}
    item_names = yield from _some_names(session, Pages(entries.items.of_any_kind()), size)
    if counterexample := entries.items.catalogs.counterexamples.get(entries.stem):
        item, entry = counterexample
        item_names.append(item)
        if entry:
            entry_of[item] = entry
    contents = yield from contents_by_name(session, entries.items, [*entry_of, *item_names])
    return entry_of, contents


def remember_counterexample(entries: IndexEntries, item: bytes, entry: bytes | None = None) -> None:
    """Have this member or client try its code on this item before it relies on the index again.
    ``entry``, if given, is an entry that points at the item."""
    # The member's or client's cache. It has a counterexample for each index, under the prefix of
    # the index's entries (``stem``), and the results of trials, each under its bucket's prefix.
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
    """The stored content of each of these keys that exists, by its storage name."""
    keys: list[Any] = sorted({split_name(it)[1] for it in names})
    found: dict[Any, bytes] = yield from contents_of(session, scope.of_any_kind(), keys)
    return {scope.prefix + key: content for key, content in found.items()}

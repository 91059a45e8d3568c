"""Finds the entries of an index that ``create_index`` has never stored.

An *entry* is a key by which an index points at an item. Earlier releases wrote entries even for an
index that was only declared in ``indexes=``. If such entries exist, the application relies on that
index, although writes no longer update it. So its writes are refused until the index is created or
dropped.
"""

from __future__ import annotations

from dynamokv.api.indexes.index_entries import place_of_entries
from dynamokv.api.listings.listing import Pages
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.sessions.access import Access


def has_entries(session: Access, items: Scope, name: str) -> Call[bool]:
    """Whether the index with this name has any entry. ``items`` has the options of its bucket."""
    pages = Pages(*place_of_entries(items, name), of_items=True)
    while not (pages.over or pages.shown):
        yield from pages.names(session)
    return bool(pages.shown)

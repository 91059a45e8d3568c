"""Finds the entries of an index that is not stored.

Earlier releases kept entries for an index that was only declared. An application that has such
entries relies on its index, so its writes are refused until the index is created or dropped.
"""

from __future__ import annotations

from dynamokv.api.indexes.index_entries import place_of_entries
from dynamokv.api.listings.listing import Pages
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.sessions.access import Access


def has_entries(session: Access, items: Scope, name: str) -> Call[bool]:
    """Whether the ring has an entry under this name, for the bucket with the settings ``items``."""
    pages = Pages(*place_of_entries(items, name), of_items=True)
    while not (pages.over or pages.shown):
        yield from pages.names(session)
    return bool(pages.shown)

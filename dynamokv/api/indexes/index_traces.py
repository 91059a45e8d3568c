"""Finds an index that is only declared, by its entries in the ring.

Commands, imports and restores cannot keep such an index, and use this search to warn of that. It
reads at most a page of each index in each partition, however many entries there are.
"""

from __future__ import annotations

from dynamokv.api.indexes.index_catalog import catalog_key, load
from dynamokv.api.indexes.index_entries import place_of_entries
from dynamokv.api.inspection.questions import index_stem
from dynamokv.api.listings.listing import Pages
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.records.key_kinds import ITEMS
from dynamokv.records.keys import ROW_PREFIX_BYTES, partition_of, prefix_range


def declared_index(session: Access, items: Scope) -> Call[bytes | None]:
    """``sort_key(bucket, index)`` of the first such index that a listing of the entries meets."""
    catalog = yield from load(items)
    scope = place_of_entries(items, "")[0]
    stored = {place_of_entries(items, it.name)[1].encode() for it in catalog.indexes}
    pages = Pages(scope, catalog_key(items), of_items=True)
    while not pages.over:
        names = yield from pages.names(session)
        if declared := {*map(index_stem, names)} - stored:
            return min(declared)
        last = scope.prefix + ITEMS + index_stem(names[-1]) if names else None
        if last and pages.start.startswith(last, ROW_PREFIX_BYTES):
            pages.skip_to(prefix_range(partition_of(pages.start), last)[1])
    return None

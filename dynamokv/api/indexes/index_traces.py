"""Finds an index that is only declared, by its entries in the ring.

A *declared* index exists only in the application's code, and not in the bucket's catalog. Commands,
imports and restores cannot update its entries, and use this search to warn of that.

The entries of one index begin with the same *stem*, ``sort_key(bucket, index)``. So the search
lists the bucket's entries until it meets a stem that the catalog lacks. It skips the rest of each
known stem, and so reads at most a page of each index in each partition.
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
    """The stem of the first such index of the bucket with the settings ``items``, or None."""
    catalog = yield from load(items)
    scope, _ = place_of_entries(items, "")  # the bucket of all entries
    stored = {place_of_entries(items, it.name)[1].encode() for it in catalog.indexes}
    pages = Pages(scope, catalog_key(items), of_items=True)
    while not pages.over:
        names = yield from pages.names(session)
        if declared := {*map(index_stem, names)} - stored:
            return min(declared)
        last = scope.prefix + ITEMS + index_stem(names[-1]) if names else None
        # If the next page would begin within the same stem, skip to the end of that.
        if last and pages.start.startswith(last, ROW_PREFIX_BYTES):
            pages.skip_to(prefix_range(partition_of(pages.start), last)[1])
    return None

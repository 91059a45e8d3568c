"""Lists the indexes of all buckets, for the commands and the live status page.

Each bucket with indexes or feeds has a *catalog*, the key that lists them.
"""

from __future__ import annotations

from typing import Any

from dynamokv.api.atomic import bucket_catalog
from dynamokv.api.atomic.bucket_catalog import BucketCatalog
from dynamokv.api.listings.listing import Pages
from dynamokv.api.ordered.sort_keys import sort_key_parts
from dynamokv.api.plumbing.calls import Call, Key, Scope
from dynamokv.api.plumbing.sessions.access import Access


def stored_indexes(session: Access, scope: Scope) -> Call[list[dict[str, Any]]]:
    """One dict for each index, with its ``bucket`` and the fields of its ``StoredIndex``. The dicts
    are sorted by bucket and name."""
    return [
        {"bucket": bucket} | it._asdict()
        for bucket, catalog in (yield from all_catalogs(session, scope)).items()
        for it in sorted(catalog.listed)
    ]


def all_catalogs(session: Access, scope: Scope) -> Call[dict[Key, BucketCatalog]]:
    """The catalog of each bucket that has one, sorted by bucket."""
    pages = Pages(bucket_catalog.catalogs_of(scope))
    found = {}
    keys: list[Any] = []
    while not pages.over:
        keys += yield from pages.keys(session)
    for key in sorted(keys):
        bucket = sort_key_parts(key)[0]  # a catalog's key is its bucket's name, as a sort key
        found[bucket] = yield from bucket_catalog.load(scope.atomic(bucket, ttl=None, timeout=None))
    return found

"""The definitions of stored indexes, as backups and exports hold them.

A bucket's *catalog* is the key that defines its indexes and its change feeds
(``api/atomic/bucket_catalog.py``). A backup has the row of that key. An export file has an entry
with only the definitions, and an import turns that entry into a catalog's row::

    {"bucket": "users", "value": [{"name": "email", "field": "email"}], "indexes": true}

Rules:
    - A restore uses only the definitions, and the names of dropped indexes. Whether an index was
      building or ready, and the catalog's version, mean nothing in another ring or at a later time.
    - An export leaves out dropped indexes and feeds, because its format has no place for them.
"""

from __future__ import annotations

from typing import Any, Final

from dynamokv.api.atomic import calls as atomic_calls
from dynamokv.api.atomic.bucket_catalog import (
    FEED_MARK,
    BucketCatalog,
    StoredIndex,
    catalog_from,
    catalogs_of,
)
from dynamokv.api.indexes.index_definitions import Index
from dynamokv.api.ordered.sort_keys import sort_key_parts
from dynamokv.api.plumbing.calls import Key, Scope
from dynamokv.bulk.ring_rows import single_version
from dynamokv.errors import UsageError
from dynamokv.records import record as records
from dynamokv.records.keys import CATALOG_BUCKET, atomic_name

CATALOGS: Final = atomic_name(CATALOG_BUCKET, b"")
"""What the storage names of catalogs begin with."""

_SCOPE: Final = catalogs_of(Scope())
"""The settings of the internal bucket of catalogs, whose serializer encodes and decodes them."""

_OPTIONS: Final = ("field", "each", "sort_by", "unique")

_FORM: Final = '{"name": "email", "field": "email", "unique": true}'


def living(catalog: BucketCatalog) -> list[StoredIndex]:
    """The indexes that writers maintain: all that are not being dropped."""
    return [it for it in catalog.indexes if it.state != "dropping"]


def is_tracked(catalog: BucketCatalog) -> bool:
    """Whether writers maintain an index or a feed of the bucket. Such a bucket refuses some kinds
    of value."""
    return bool(living(catalog)) or any(it.is_kept for it in catalog.feeds)


def definitions_in(name: bytes, record: bytes) -> tuple[Key, BucketCatalog]:
    """Decode the row of a catalog. Returns the name of its bucket, and the catalog. Raises
    ``UsageError``."""
    catalog = catalog_from(atomic_calls.decode(_SCOPE, records.decode(record).versions[0].value))
    match sort_key_parts(name.removeprefix(CATALOGS)):
        case [str() | bytes() as bucket] if not str(bucket).startswith("dynamokv."):
            return bucket, catalog
    raise UsageError("the key of a catalog of indexes must name a bucket that is not reserved")


def without_feeds(name: bytes, record: bytes) -> bytes:
    """The record of a catalog's row, with the feeds removed. It is for a restore into another
    bucket, which has never had those feeds."""
    try:
        catalog = definitions_in(name, record)[1]
    except UsageError:
        return record  # the error is reported when the row is restored
    # Dropped feeds are remembered among the indexes, under names that begin with ``FEED_MARK``.
    indexes = tuple(it for it in catalog.indexes if not it.name.startswith(FEED_MARK))
    value = atomic_calls.encode(_SCOPE, BucketCatalog(catalog.version, indexes).as_value())
    # No ring stores this record: it only carries the value to the restore, so any time will do.
    return single_version(time=1, value=value, expires_ms=0)


def exported(index: StoredIndex) -> dict[str, Any]:
    """The definition of an index, in the form that it has in an export file."""
    fields = index._asdict() | {"sort_by": [*index.sort_by]}
    options = {name: fields[name] for name in _OPTIONS if fields[name]}
    is_by_function = not index.definition  # only an index by fields has one
    return {"name": index.name} | ({"function": True} if is_by_function else {}) | options


def imported(value: Any) -> bytes:
    """Turn the list of definitions from an export file into an encoded catalog. Raises
    ``ValueError``."""
    if type(value) is not list:
        raise ValueError(f"with 'indexes', the value must be a list, such as [{_FORM}]")
    catalog = BucketCatalog()
    for found in value:
        if type(found) is not dict or found.keys() - {"name", "function", *_OPTIONS}:
            raise ValueError(
                f"an index may have name, function, {', '.join(_OPTIONS)}, as in {_FORM}"
            )
        options = {name: found[name] for name in _OPTIONS if name in found}
        # ``Index`` needs a function, but a catalog stores only that there is one. So any will do.
        key = repr if found.get("function") is True else None
        catalog = catalog.with_index(Index(found.get("name", ""), key, **options))
    return atomic_calls.encode(_SCOPE, catalog.as_value())

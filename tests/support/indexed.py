"""Buckets with indexes, and the entries that earlier releases kept for a mere declaration."""

from dynamokv import sort_key
from dynamokv.api.indexes.index_definitions import keys_in


def indexed(kv, name, indexes, **options):
    """The atomic bucket of a blocking handle, with these indexes declared and created."""
    bucket = kv.atomic(name, indexes=indexes, **options)
    for index in indexes:
        bucket.create_index(index)
    return bucket


def put_as_declared(kv, name, index, items, ttl=None):
    """Write items with short keys, and their entries as ``docs/formats/indexes.md`` has them."""
    for key, value in items.items():
        kv.atomic(name).put(key, value, ttl=ttl)
        for partition_key, order in keys_in(index, value):
            entries = kv.atomic("dynamokv.indexes").ordered(
                sort_key(name, index.name, partition_key)
            )
            tie_breaker = "" if index.unique else key.encode().hex()
            entry = f"{sort_key(order) if order != () else ''} {tie_breaker}"
            entries.put(entry, key.encode(), ttl=ttl and ttl + 5)

"""Turns the options ``bucket`` and ``atomic`` of a command or an import into a ``Scope``, which
holds the prefix of a bucket's storage names, and its settings."""

from __future__ import annotations

from dynamokv.api.plumbing.calls import Key, Scope
from dynamokv.api.serializers.values import CBOR
from dynamokv.records.keys import INDEX_BUCKET


def bucket_scope(scope: Scope, bucket: Key, atomic: bool) -> Scope:
    """The scope of a bucket. The bucket ``""`` stands for the keys that are in no bucket. Raises
    ``UsageError``."""
    if atomic:
        scope = scope.atomic(bucket, None, None)
        # Index entries never use the application's serializer.
        stored_name = scope.prefix[1:]  # The first byte of a prefix is the name's length.
        return scope._replace(serializer=CBOR) if stored_name == INDEX_BUCKET else scope
    return scope.within(bucket, None, None, None, None) if bucket else scope

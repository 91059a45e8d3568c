"""The bucket that a tool's options name."""

from __future__ import annotations

from dynamokv.api.plumbing.calls import Key, Scope
from dynamokv.api.serializers.values import CBOR
from dynamokv.records.keys import INDEX_BUCKET


def bucket_scope(scope: Scope, bucket: Key, atomic: bool) -> Scope:
    """The scope of a bucket; ``""`` for the keys without one. Raises ``UsageError``."""
    if atomic:
        scope = scope.atomic(bucket, None, None)
        # Index entries never use the application's serializer.
        return scope._replace(serializer=CBOR) if scope.prefix[1:] == INDEX_BUCKET else scope
    return scope.within(bucket, None, None, None, None) if bucket else scope

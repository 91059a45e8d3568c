"""The writes of the commands ``put`` and ``delete``.

An operator who corrects a value does not know the options with which the application wrote it. So
these writes first read the key, and keep the options of its old value.

Rules:
    - The new value keeps the old value's expiry, unless ``ttl_ms`` is given (0 means no expiry).
      Otherwise a repaired session would never end. Only a new key gets the ``ttl`` of the settings.
    - A cache entry stays evictable. Otherwise a full ring could never drop it.
    - A value over 1 MiB has to be stored in parts, as a *large entry*. That is done only if the key
      held a large entry before, because only then is the application known to read parts. The
      parts of the old value are deleted.
"""

from __future__ import annotations

from typing import Any

from dynamokv import UsageError
from dynamokv.api.atomic import calls as atomic_calls
from dynamokv.api.atomic.blocking import AtomicBucket
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.large.bucket import LargeBucket
from dynamokv.api.large.heads import head_in
from dynamokv.api.plumbing import calls
from dynamokv.api.plumbing.atomic_request import ask
from dynamokv.api.serializers.key_names import shown
from dynamokv.api.serializers.values import CBOR
from dynamokv.cli.key_kinds import has_set, record_of
from dynamokv.cli.text import quoted
from dynamokv.errors import ValueTooLarge
from dynamokv.records import evictable
from dynamokv.records.record import newest_first
from dynamokv.wire.messages.atomic import Action, AtomicDone


def put_ordinary(bucket: Any, key: bytes, value: object, ttl_ms: int | None) -> None:
    ring = Internals(bucket)
    record = record_of(ring, key)
    if has_set(ring, record):
        raise UsageError(
            f"the key {quoted(shown(key))} is a set, which put cannot write: change it in the "
            "application, with kv.sets(NAME).add and discard"
        )
    now_ms = ring.clock.wall_ms()
    old = next((it for it in newest_first(record) if it.alive(now_ms)), None) if record else None
    is_evictable = old is not None and old.value.startswith(evictable.HEADER)
    options = calls.writing(ring.scope.evicting(is_evictable))
    if ttl_ms is not None:
        options = options._replace(ttl_ms=ttl_ms)
    elif old is not None:
        options = options._replace(ttl_ms=0, expires_ms=old.expires_ms)
    ring.run(calls.put(options, key, value, context=None))


def put_atomic(bucket: AtomicBucket[Any], key: bytes, value: object, ttl_ms: int | None) -> None:
    ring = Internals(bucket)
    old = _read(ring, key)
    head = head_in(old.content)  # None unless the key holds a large entry
    # The first byte of an atomic key's content says whether the value may be evicted.
    scope = ring.scope.evicting(old.content[:1] in evictable.KINDS)
    if ttl_ms is not None:
        scope = scope._replace(ttl_ms=ttl_ms)
    try:
        ring.run(atomic_calls.write(scope, key, value, keeps_expiry=ttl_ms is None))
    except ValueTooLarge:
        # With a custom serializer, a value cannot be stored in parts.
        if head is None or scope.serializer is not CBOR:
            raise
        if ttl_ms is None:  # keep the time that is left; 0 stays 0, for no expiry
            ttl_ms = old.expires_ms and max(1, old.expires_ms - ring.clock.wall_ms())
        bucket_name = scope.prefix[1:]  # without the byte for its length
        # ``is_lasting``: without an expiry, the parts stay even if nobody reads them.
        large = LargeBucket(ring.adapter_bucket(bucket_name), is_lasting=head.is_lasting)
        (large.evicting if head.is_evictable else large).put(key, value, ttl=ttl_ms / 1000 or None)
    if head is not None:
        LargeBucket(bucket).sweep(key)  # deletes the parts of the old value


def delete_atomic(bucket: AtomicBucket[Any], key: bytes) -> bool:
    """Delete an atomic key, and the parts of a large entry. Returns whether the key had a value."""
    is_large = head_in(_read(Internals(bucket), key).content) is not None
    existed = bucket.delete(key)
    if is_large:
        LargeBucket(bucket).sweep(key)
    return existed


def _read(ring: Internals, key: bytes) -> AtomicDone:
    return ring.run(ask(ring.scope, key, timeout=None, action=Action.READ))

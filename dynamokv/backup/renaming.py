"""Renames the bucket of saved rows, so that they can be restored beside the live bucket.

This serves ``restore(into=...)``. A *row* is a storage name, which encodes the bucket and the key,
and the key's record. For most rows only the name changes. But some rows belong to the bucket
although they are stored in a reserved one, under the prefixes ``CATALOGS`` and ``PARTS``.

Rules:
    - The bucket's catalog, the key that defines its indexes, is renamed too. The entries of the
      indexes are built anew from the items.
    - The bucket's feeds (stored queues of its changes) are left out, because their followers track
      the live bucket.
    - A large entry, which is a cache value over 1 MiB, is stored as several keys: a *head* under
      the entry's own key, with a random token; *parts*, whose names have that token; and a *label*
      that leads from the parts to the key. The copy gets a new token, and so parts of its own. With
      shared parts, deleting the copy would destroy the live entry.
    - The new token is computed from the old token, so a repeated restore writes the same rows.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from hashlib import blake2b

from dynamokv.api.atomic import calls as atomic_calls
from dynamokv.api.atomic.bucket_catalog import catalog_name
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.large.heads import TOKEN_BYTES, Head
from dynamokv.api.plumbing.calls import Scope
from dynamokv.backup.reader import Row, head_of, token_in
from dynamokv.bulk.atomic_writes import PART
from dynamokv.bulk.changes import PARTS
from dynamokv.bulk.definitions import CATALOGS, without_feeds
from dynamokv.records import record as records
from dynamokv.records.keys import atomic_name, is_atomic_name, name_of, split_name


def renamed(rows: Iterable[Row], bucket: bytes, store: Internals) -> Iterator[Row]:
    """Move the rows of one bucket, as ``BackupReader.rows`` gives them, to ``bucket``."""
    items = Internals(store.adapter_bucket(bucket))
    for name, record in rows:
        if name.startswith(CATALOGS):
            yield catalog_name(items.scope), without_feeds(name, record)
        elif name.startswith(PARTS):
            old = bytes.fromhex(token_in(name).decode())
            new = _token_for(old, bucket)
            # ``PARTS`` is the prefix of parts and labels alike, ``PART`` that of parts alone.
            if name.startswith(PART):
                yield name.replace(old.hex().encode(), new.hex().encode()), record
            else:  # a label, which has the token in its value too
                yield _label_name(items, record, new), record.replace(old, new)
        else:
            if head := head_of((name, record)):
                record = record.replace(head.token, _token_for(head.token, bucket))
            make = atomic_name if is_atomic_name(name) else name_of
            yield make(bucket, split_name(name)[1]), record


def _token_for(token: bytes, bucket: bytes) -> bytes:
    """The token of the copy. The first half of a token encodes the entry's size, and is kept."""
    half = TOKEN_BYTES // 2
    return token[:half] + blake2b(token + bucket, digest_size=half).digest()


def _label_name(items: Internals, record: bytes, token: bytes) -> bytes:
    """The storage name of a label in the new bucket. ``record`` is that of the old label."""
    # A label's value is ``[the entry's key, its token, the number of its parts]``.
    key, _, parts = atomic_calls.decode(Scope(), records.decode(record).versions[0].value)
    # Of this head, ``label_name`` reads only the token.
    head = Head(token, parts, is_compressed=False, is_lasting=False, size=0, checksum=b"")
    return PARTS + items.large_entries().label_name(key, head).encode()

"""A store for py-key-value, and so for FastMCP: docs/libraries/key-value.md.

All collections share one atomic bucket, so every call sees the writes before it, and ``delete``
reliably reports whether the key existed. An entry is the library's JSON document, as in its Redis
store.

Rules:
    - The keys of a collection share a prefix. No such prefix is the start of another, whatever
      characters the names have, so listing or destroying one collection never touches another.
    - A collection name or key that is too long for the ring is hashed. A listing reads the original
      key from the entry's document.
    - If one key of a batch fails, the call raises. It does not report that key as missing.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
from collections.abc import Sequence
from datetime import datetime
from functools import partial
from typing import Any, Final
from urllib.parse import quote

import dynamokv
from dynamokv.api.large.bucket import check_json, clear_prefix
from dynamokv.api.plumbing.tracing import traced
from dynamokv.contrib.boot import start, store_of
from dynamokv.contrib.extras import extra
from dynamokv.contrib.sharing import Adapters

with extra("key-value"):
    from key_value.aio.stores.base import (
        BaseContextManagerStore,
        BaseDestroyCollectionStore,
        BaseDestroyStore,
        BaseEnumerateKeysStore,
        ManagedEntry,
    )

__all__ = ["DynamoKVStore"]

_STORES: Final = (dynamokv.BlockingStore, dynamokv.AsyncStore)

COLLECTION_BYTES_MAX: Final = 200
KEY_BYTES_MAX: Final = 800
"""A longer collection name or key is hashed, so that the two together fit into the ring's limit of
1,024 bytes for a key."""

KEYS_DEFAULT: Final = 10_000
"""The most keys that a listing returns without a ``limit``, as in the library's own stores."""

TTL_MIN: Final = 0.001
"""The ttl of an entry that has expired before it is written. Such an entry is written anyway,
because it must replace the old value."""

_OPENED: Final = Adapters("bucket")
"""The stores of this process. A store refuses to destroy keys in a bucket that another of these
stores also uses."""


# The methods that get a span while tracing is on. ``store`` names the attribute that holds the
# handle or bucket.
@traced(
    reads="get get_many ttl ttl_many",
    others="put put_many delete delete_many keys destroy destroy_collection",
    store="_bucket",
)
class DynamoKVStore(
    BaseDestroyStore, BaseDestroyCollectionStore, BaseEnumerateKeysStore, BaseContextManagerStore
):
    """A py-key-value store in a ring. Pass either ``url`` or ``client``.

    An entry is stored as the library's JSON text under ``COLLECTION/:KEY``, with the collection's
    name percent-encoded. A ``COLLECTION`` of over 200 bytes is replaced by ``#`` and its SHA-256
    hash. So is ``:KEY`` if the key has over 800 bytes.

    Args:
        url: a URL for ``dynamokv.from_url``. If it describes a member, that member starts in the
            background. A client connects at the first call. After a fork or ``close()``, the next
            call connects again. Any event loop may use the store.
        client: a member or client of yours, blocking or asyncio. The store does not close it,
            and ignores its ``ttl``.
        bucket: the name of the atomic bucket that holds all collections.
        default_collection: the collection of calls that name none.
        settings: further settings for ``dynamokv.from_url``.

    Raises:
        ConfigError: the arguments name no ring or two, or the URL or a setting is invalid.
    """

    def __init__(
        self,
        *,
        url: str | None = None,
        client: dynamokv.BlockingStore | dynamokv.AsyncStore | None = None,
        bucket: str = "key-value",
        default_collection: str | None = None,
        **settings: Any,
    ) -> None:
        # The handle that this store has opened from ``url``, and so has to close.
        self._own: dynamokv.Client | dynamokv.Node | None = None
        if url is not None and client is None:
            self._connect = partial(dynamokv.from_url, url, **settings)
            client = self._own = store_of(url, **settings)
        elif url is not None or settings or not isinstance(client, _STORES):
            raise dynamokv.ConfigError(
                "pass either url= with its settings, or a dynamokv member or client as client="
            )
        self._bucket_name = bucket
        self._use(client)
        if self._own is None:
            start(client)
        super().__init__(
            default_collection=default_collection,
            client_provided_by_user=self._own is None,
            stable_api=True,
        )

    async def close(self) -> None:
        """Release the connection, unless it was passed as ``client``."""
        await super().close()
        if (used := self._own) is not None:
            # The store stays usable: the new handle connects only at its first call.
            self._own = self._connect()
            self._use(self._own)
            await asyncio.to_thread(used.close)

    async def __aexit__(self, *error: object) -> None:
        await self.close()

    def _use(self, kv: dynamokv.BlockingStore | dynamokv.AsyncStore) -> None:
        awaitable = kv if isinstance(kv, dynamokv.AsyncStore) else kv.asyncio
        self._bucket = awaitable.atomic(self._bucket_name)
        _OPENED.add(self, kv, self._bucket_name)

    async def _get_managed_entry(self, *, collection: str, key: str) -> ManagedEntry | None:
        return self._load(await self._bucket.get(_name(collection, key)))

    async def _get_managed_entries(
        self, *, collection: str, keys: Sequence[str]
    ) -> list[ManagedEntry | None]:
        names = [_name(collection, key) for key in keys]
        # ``partial`` with ``raise_for_errors`` raises the first failed key's own error, as a call
        # for one key would, and not a ``BatchError``.
        documents = await self._bucket.batch_get(names, partial=True)
        documents.raise_for_errors()
        return [self._load(documents[name]) for name in names]

    async def _put_managed_entry(
        self, *, collection: str, key: str, managed_entry: ManagedEntry
    ) -> None:
        document = self._dump(collection, key, managed_entry)
        await self._bucket.put(_name(collection, key), document, ttl=_positive(managed_entry.ttl))

    async def _put_managed_entries(
        self,
        *,
        collection: str,
        keys: Sequence[str],
        managed_entries: Sequence[ManagedEntry],
        ttl: float | None,
        created_at: datetime,
        expires_at: datetime | None,
    ) -> None:
        documents = {
            _name(collection, key): self._dump(collection, key, entry)
            for key, entry in zip(keys, managed_entries, strict=True)
        }
        (
            await self._bucket.batch_put(documents, ttl=_positive(ttl), partial=True)
        ).raise_for_errors()

    async def _delete_managed_entry(self, *, key: str, collection: str) -> bool:
        return await self._bucket.delete(_name(collection, key))

    async def _delete_managed_entries(self, *, keys: Sequence[str], collection: str) -> int:
        deleted = await self._bucket.batch_delete(
            [_name(collection, key) for key in keys], partial=True
        )
        deleted.raise_for_errors()
        return sum(deleted.values())

    async def _get_collection_keys(self, *, collection: str, limit: int | None = None) -> list[str]:
        prefix = _prefix(collection)
        keys: list[str] = []
        async for name in self._bucket.keys(prefix):
            rest = str(name).removeprefix(prefix)
            if rest.startswith(":"):
                keys.append(rest[1:])
            elif (document := await self._bucket.get(name)) is not None:
                keys.append(json.loads(document)["key"])
            if len(keys) >= (limit or KEYS_DEFAULT):
                break
        return keys

    async def _delete_collection(self, *, collection: str) -> bool:
        _OPENED.refuse_if_shared(self, "destroy_collection()")
        had_keys = bool(await self._get_collection_keys(collection=collection, limit=1))
        await clear_prefix(self._bucket, _prefix(collection))
        return had_keys

    async def _delete_store(self) -> bool:
        _OPENED.refuse_if_shared(self, "destroy()")
        await clear_prefix(self._bucket, "")
        return True

    def _dump(self, collection: str, key: str, entry: ManagedEntry) -> str:
        check_json(self._bucket, entry.value)  # raises ``ValueTooLarge`` before the text is made
        return self._serialization_adapter.dump_json(entry, key=key, collection=collection)

    def _load(self, document: str | None) -> ManagedEntry | None:
        return None if document is None else self._serialization_adapter.load_json(document)


def _prefix(collection: str) -> str:
    """What the atomic keys of a collection begin with. Its only slash is its last character."""
    quoted = quote(collection, safe="")
    return f"{quoted}/" if len(quoted) <= COLLECTION_BYTES_MAX else f"{_hashed(collection)}/"


def _name(collection: str, key: str) -> str:
    fits = len(key.encode()) <= KEY_BYTES_MAX
    return _prefix(collection) + (f":{key}" if fits else _hashed(key))


def _hashed(name: str) -> str:
    return "#" + hashlib.sha256(name.encode()).hexdigest()


def _positive(ttl: float | None) -> float | None:
    return None if ttl is None else max(ttl, TTL_MIN)

"""Keeps the stored indexes of a ring complete while ``RingWrites`` restores or imports rows.

A source may lack a snapshot, be filtered, or be loaded in part. So nothing that it says about
an index is trusted, except the definition:

Rules:
    - Items are written as by any writer, which keeps the indexes that the ring has. An item that an
      index refuses is left out. The others are still written, and the error comes at the end.
    - A catalog is never copied. After the last row, each of its indexes is created as by any
      caller, so only a build makes it ready. One by a function stays building, until a process
      that has the function creates it.
    - Entries are copied only for indexes that the ring does not store. Declared indexes need them,
      and they save a build its writes. An entry is replaced in a transaction that reads the
      catalog, because its index may have been stored meanwhile.
    - If the ring has entries of a declared index, and the source has none, a warning says so.
"""

from __future__ import annotations

from functools import partial
from math import inf
from typing import Any, Final

from dynamokv.api.atomic.blocking import AtomicBucket
from dynamokv.api.atomic.commit import run_step
from dynamokv.api.atomic.index_catalog import (
    IndexCatalog,
    StoredIndex,
    catalog_in,
    catalog_name,
    catalogs_of,
    load,
)
from dynamokv.api.atomic.workspace import KeyCopy, Workspace
from dynamokv.api.blocking import BlockingStore
from dynamokv.api.calls import Call, Key, Scope
from dynamokv.api.inspection.questions import index_stem
from dynamokv.api.internals import Internals
from dynamokv.api.ordered.sort_keys import is_sort_key, sort_key_parts
from dynamokv.api.replies import shown
from dynamokv.backup.definitions import definitions_in
from dynamokv.backup.pace import Pacer
from dynamokv.backup.ring_rows import described
from dynamokv.causality.vector_clock import Version
from dynamokv.errors import DynamoKVError, UniqueViolation, UsageError
from dynamokv.util.logs import get_logger
from dynamokv.wire.stored.key_kinds import ITEMS
from dynamokv.wire.stored.keys import INDEX_BUCKET, atomic_name, split_name

REFUSALS_LOGGED: Final = 100
"""Keys that are named when they are left out. A wrong column may make that all keys."""

BUCKETS_SEARCHED: Final = 100
"""Buckets that are searched for declared indexes. Each costs a request for every few partitions."""

_ENTRIES: Final = atomic_name(INDEX_BUCKET, ITEMS)

_log = get_logger("dynamokv.backup")


def index_of(name: bytes) -> tuple[Key, str] | None:
    """The bucket and the name of the index, if this is the storage name of an entry."""
    if name.startswith(_ENTRIES) and is_sort_key(stem := index_stem(name)):
        match sort_key_parts(stem):
            case [str() | bytes() as bucket, str(index)]:
                return bucket, index
    return None


class RingIndexes:
    """The indexes of one restore or import.

    Attributes:
        lacks_function: the reason, once a key was left out because an index needs a function. All
            further writes to its bucket will be refused too.
    """

    def __init__(self, store: BlockingStore, pace: Pacer) -> None:
        self.lacks_function = ""
        self._store, self._pace = Internals(store), pace
        self._catalogs: dict[Key, IndexCatalog] = {}  # of the buckets whose entries the rows have
        self._wanted: list[tuple[Key, StoredIndex]] = []
        self._written: set[Key] = set()
        self._refusals, self._first_refusal = 0, ""

    def note_catalog(self, name: bytes, record: bytes) -> None:
        """Take the row of a catalog, for ``finish``."""
        try:
            bucket, indexes = definitions_in(name, record)
        except UsageError as error:
            self._leave_out(f"{described(name)} is left out: {error}")
        else:
            self._wanted += [(bucket, it) for it in indexes]

    def note_written(self, names: list[bytes]) -> None:
        """Take the storage names of atomic keys that were written."""
        buckets = {split_name(name)[0] for name in names}
        self._written |= {shown(it) for it in buckets if not it.startswith(b"dynamokv.")}

    def is_kept_by_ring(self, name: bytes) -> bool:
        """Whether a row is an entry of an index that the ring stores."""
        if (index := index_of(name)) is None:
            return False
        if (bucket := index[0]) not in self._catalogs:
            self._catalogs[bucket] = self._pace.run(partial(load, self._scope_of(bucket)))
        return self._catalogs[bucket].named(index[1]) is not None

    def replace_entry(self, index: tuple[Key, str], name: bytes, saved: Version) -> Call[bool]:
        """Write an entry over the ring's, unless its index is stored. Returns whether the ring has
        it then. The life of an equal one is never shortened."""
        items = self._scope_of(index[0])

        def step(space: Workspace) -> bool:
            found, expires_ms = space[name], saved.expires_ms
            if found.content == saved.value and not 0 < found.expires_ms < (expires_ms or inf):
                return True
            if catalog_in(items, space[catalog_name(items)].content).named(index[1]):
                return False
            ttl_ms = expires_ms and max(1, expires_ms - items.clock.wall_ms())
            space.writes[name] = KeyCopy(1, saved.value, expires_ms, ttl_ms)
            return True

        return run_step(catalogs_of(items), items.budget_ms, step)

    def refuse(self, name: bytes, error: DynamoKVError) -> Call[None]:
        """Leave out an item whose write has raised this error, unless no index is the cause."""
        bucket, reason = shown(split_name(name)[0]), str(error)
        if not (catalog := (yield from load(self._scope_of(bucket)))).version:
            raise error
        for it in catalog.indexes:
            if it.state != "dropping" and it.definition is None:
                self.lacks_function = reason = (
                    f"the index {it.name!r} of the bucket {bucket!r} is by a function, which only "
                    "the application has: drop it with `dynamokv index drop`, repeat this, and "
                    "let the application call create_index() again"
                )
        self._leave_out(f"{described(name)} is left out: {reason}")

    def finish(self) -> None:
        """Create the indexes, after the last row was written. Raises ``UsageError``."""
        failures = []
        for bucket, index in self._wanted:
            try:
                self._create(self._store.adapter_bucket(bucket), index)
            except (UsageError, UniqueViolation) as error:
                failures += [f"the index {index.name!r} of the bucket {bucket!r} failed: {error}"]
        if self._store.has_transactions():
            for bucket in sorted(self._written - self._catalogs.keys(), key=repr)[
                :BUCKETS_SEARCHED
            ]:
                self._warn_if_declared(bucket)
        if self._refusals:
            failures += [
                f"keys that were left out: {self._refusals:,} (correct them or drop their index, "
                f"and repeat). For example, {self._first_refusal}"
            ]
        if failures:
            raise UsageError(". ".join([*failures, "All other keys were written"]))

    def _create(self, bucket: AtomicBucket[Any], index: StoredIndex) -> None:
        items = Internals(bucket)
        catalog = self._pace.run(partial(load, items.scope))
        if (found := catalog.named(index.name)) and found.state != "dropping":
            try:
                catalog.with_index(index)
            except UsageError as error:
                _log.warning("an index of %r is not restored: %s", items.scope.bucket, error)
                return
        if index.definition:
            bucket.create_index(index.definition)
        elif items.begin_index(index).state != "ready":
            _log.warning(
                "the index %r of the bucket %r is by a function, so it stays building, and answers "
                "no query: call create_index() with that function in the application",
                *(index.name, items.scope.bucket),
            )

    def _warn_if_declared(self, bucket: Key) -> None:
        page_ms = self._store.scope.budget_ms
        if stem := self._pace.run(partial(self._store.declared_index, bucket, page_ms)):
            _log.warning(
                "the index %r of the bucket %r is not stored in the ring, so it was not updated. "
                "Queries can miss keys until the application calls check_index(name, repair=True)",
                *(sort_key_parts(stem)[-1], bucket),
            )

    def _leave_out(self, text: str) -> None:
        self._refusals += 1
        self._first_refusal = self._first_refusal or text
        if self._refusals <= REFUSALS_LOGGED:
            _log.warning("%s", text)

    def _scope_of(self, bucket: Key) -> Scope:
        return self._store.scope.atomic(bucket, None, None)

"""Index maintenance: which indexes a write has to update, or *keep*, along with its item.

These are the indexes that its bucket object declares, and the stored ones in the bucket's catalog.
A handle caches that catalog, and its writes name the cached version. It does not ask in advance, so
buckets without an index cost nothing::

    write -> the bucket's fence refuses the version -> ``learn`` loads the catalog -> write again

Rules:
    - Writers keep building and ready indexes, and not dropping ones.
    - Only the fence decides whether a write is right, so the cache may be wrong in any way. If the
      ring refuses even the present version, the bucket has no fence: the creator of the index has
      died, or the last index is gone. Writes then name no version.
    - The cache is emptied with each new topology, so also with a new ring.
    - A dropped index may have left no fence. So a bucket object that declares indexes does ask in
      advance, once for each topology, and then writes no entries for a dropped name.
    - A write that an index refuses is never sent, so no fence tests its catalog. Therefore its
      error is raised only after the catalog is found unchanged. Otherwise a dropped unique index
      would refuse values for ever.
    - The end of a build raises no version. So a catalog with an unfinished index is read again now
      and then, or writes would never begin to trust that index.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from math import inf
from typing import Final

from dynamokv import errors
from dynamokv.api.indexes.index_catalog import IndexCatalog, catalog_in, catalog_name, load
from dynamokv.api.indexes.index_definitions import Index, warn_if_mistyped
from dynamokv.api.indexes.index_entries import (
    IndexEntries,
    check_serializer,
    index_in,
    warn_if_overruled,
)
from dynamokv.api.plumbing.atomic_request import TO_PREFIX_BYTES
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.held_keys import REQUEST_SECONDS_MIN
from dynamokv.api.plumbing.key_errors import describe_key
from dynamokv.api.serializers.values import TypedSerializer
from dynamokv.api.transactions.workspace import KeyCopy, Workspace
from dynamokv.records import evictable
from dynamokv.records.part_names import HEAD_KINDS
from dynamokv.wire.messages.causes import Cause

REFRESH_SECONDS: Final = 1.0
"""How often a writer reads a catalog that has an unfinished index."""

REFUSALS_MAX: Final = 8
"""Of one call under the same catalog. Two are usual, and more only while a fence changes."""

PAUSE_SECONDS: Final = 0.02
"""After the third such refusal. It doubles."""

BUCKETS_MAX: Final = 1024
"""If a handle knows the catalogs of more, it forgets all."""

REFUSALS: Final = (errors.UsageError, errors.UniqueViolation)
"""What a write raises if an index does not take it."""


class DeclaredIndexes:
    """``Scope.indexes`` of a bucket object with ``indexes=``.

    Attributes:
        entries: by the name of the index.
    """

    def __init__(self, scope: Scope, indexes: Iterable[Index]) -> None:
        if scope.evict:
            raise errors.UsageError("an eviction would leave entries behind: drop evict or indexes")
        self.entries: dict[str, IndexEntries] = {}
        for index in indexes if isinstance(indexes, Iterable) else [None]:
            if not isinstance(index, Index):
                raise errors.UsageError(
                    "indexes must be a list of dynamokv.Index(name, ...), not "
                    f"{errors.repr_of(indexes):.80}"
                )
            if index.name in self.entries:
                raise errors.UsageError(f"two indexes are called {index.name!r}: rename one")
            check_serializer(scope, index)
            self.entries[index.name] = IndexEntries(index, scope)

    def __iter__(self) -> Iterator[Index]:
        return (it.index for it in self.entries.values())


def with_indexes(scope: Scope, indexes: Iterable[Index]) -> Scope:
    """These settings, for a bucket object that declares these indexes."""
    declared = DeclaredIndexes(scope, indexes)
    return scope._replace(indexes=declared) if declared.entries else scope


class KnownCatalog:
    """What a handle remembers of one bucket, in ``Scope.catalogs``.

    Attributes:
        by_fields: the entries of the indexes that need no declaration, by name.
        due: when to read the catalog again.
        version: what writes name: that of the catalog, or 0 if the bucket has no fence.
    """

    def __init__(self, catalog: IndexCatalog, scope: Scope, version: int = 0) -> None:
        self.catalog = catalog
        self.due = inf
        self.version = version
        self.by_fields = {
            it.name: IndexEntries(index, scope)
            for it in catalog.indexes
            if (index := it.definition)
        }
        if any(it.state != "ready" for it in catalog.stored):
            self.due = scope.clock.monotonic() + REFRESH_SECONDS


_UNKNOWN: Final = KnownCatalog(IndexCatalog(), Scope())


class IndexUpkeep:
    """The indexes of one bucket object, during one call or one transaction.

    Attributes:
        known: the catalog that its writes use.
    """

    _loaded = IndexCatalog()  # what ``learn`` has last read
    _refusals = 0  # how often in a row it has read that

    def __init__(self, scope: Scope) -> None:
        self._scope = scope
        # The bucket's own prefix, a length byte and its name, without any partition key. The first
        # byte of an atomic name, less ``TO_PREFIX_BYTES``, is the length of that prefix.
        self._prefix = scope.prefix[: scope.prefix[0] - TO_PREFIX_BYTES]
        self.recall()

    def recall(self) -> None:
        """Take the catalog from the handle's cache."""
        catalogs = self._scope.catalogs
        self._ring = catalogs.ring()
        if (topology := self._ring.topology) is not catalogs.topology:
            catalogs.clear()
            catalogs.topology = topology
        self._topology = topology
        self.known: KnownCatalog = catalogs.get(self._prefix, _UNKNOWN)

    @property
    def is_plain(self) -> bool:
        """Whether a write needs no transaction."""
        return not (self.known.version or self._scope.indexes)

    def write(self, space: Workspace, item: bytes, after: KeyCopy) -> None:
        """A step that changes an item and its entries. If it raises, it has written nothing."""
        if (scope := self._scope).indexes and self._ring.topology is not self._topology:
            # An idle client hears of a topology only now, and may have missed a whole index.
            catalog = catalog_in(scope, space[catalog_name(scope)].content)
            self.recall()
            self.note(catalog)
        changes = {item: after}
        version = self.known.version
        if kept := self._kept():
            # If the version stays, only the expiry changes. That is allowed for any value.
            if after.content.startswith(_UNFIT) and after.version != space[item].version:
                raise _unfit(item, after.content)
            for entries, is_complete in kept:
                if type(self._scope.serializer) is TypedSerializer:  # spares the others a call
                    warn_if_mistyped(entries.index, self._scope)
                changes |= entries.changes(space, item, after, is_complete=is_complete)
        space.writes |= changes
        # The commit names the oldest version that any write of this bucket has used.
        versions = space.catalog_versions
        bucket = self._prefix[1:]
        versions[bucket] = min(version, versions.get(bucket, version))

    def _kept(self) -> list[tuple[IndexEntries, bool]]:
        """The indexes to keep, and whether each is complete. Raises for a missing function."""
        known = self.known
        scope = self._scope
        kept = []
        declared = {**scope.indexes.entries} if scope.indexes else {}
        for stored in known.catalog.indexes:
            own = declared.pop(stored.name, None)
            if stored.state != "dropping":
                entries = known.by_fields.get(stored.name, own)
                if own is not None and own is not entries:
                    warn_if_overruled(own.index, stored, scope)
                if entries is None or entries.is_unique != stored.unique:
                    # The index needs a function, and this bucket object declares none that fits.
                    # ``index_in`` raises the error for that.
                    entries = index_in(known.catalog, scope, stored.name).entries
                # Of a ready index, ``was_declared`` says that some items have no entries.
                kept += [(entries, stored.state == "ready" and not stored.was_declared)]
        for entries in declared.values():
            kept += [(entries, False)]
        return kept

    def learn(self, refused_version: int, until: float) -> Call[None]:
        """Load the catalog, after the fence has refused a write that named this version of it.
        ``until`` is the write's deadline, in monotonic seconds."""
        self.recall()
        if self.known.version not in (0, refused_version):
            return  # another call has learnt meanwhile
        catalog = yield from self._load(until)
        self._refusals = self._refusals + 1 if catalog == self._loaded else 1
        self._loaded = catalog
        # Give up if the refusals go on, or if there is no catalog and the write named no version:
        # then there is no other version to try.
        if self._refusals > REFUSALS_MAX or not (catalog.version or refused_version):
            error = errors.UsageError(
                f"the bucket {self._scope.bucket!r} has stored indexes whose definitions are lost "
                "or outdated, so nothing was written: call create_index() for each of them again, "
                "or drop_index() to do without them"
            )
            error.cause = Cause.INDEXED
            raise error
        # If even the present version was refused, the bucket has no fence, so name no version.
        self._remember(catalog, 0 if catalog.version == refused_version else catalog.version)
        if self._refusals > 2:
            yield PAUSE_SECONDS * 2 ** (self._refusals - 3)

    def reload(self, until: float) -> Call[bool]:
        """Read the catalog again, unless writes are plain. Returns whether it has changed."""
        return not self.is_plain and self.note((yield from self._load(until)))

    def note(self, catalog: IndexCatalog) -> bool:
        """Use and cache this catalog, which has just been read. Returns whether it has changed."""
        if is_news := catalog != self.known.catalog:
            self._remember(catalog, catalog.version if catalog.stored else 0)
        return is_news

    def is_due(self) -> bool:
        """Whether it is time to ``refresh``."""
        if self.known is _UNKNOWN:
            return bool(self._scope.indexes)
        return self.known.due < inf and self.known.due <= self._scope.clock.monotonic()

    def refresh(self) -> Call[None]:
        """Read the catalog again. The write goes on without an answer."""
        now = self._scope.clock.monotonic()
        self.known.due = now + REFRESH_SECONDS
        with suppress(errors.QuorumError, errors.Overloaded):
            # With the deadline ``now``, the read gets the shortest timeout.
            yield from self.reload(now)
        if self.known is _UNKNOWN:
            self._remember(IndexCatalog(), 0)

    def _load(self, until: float) -> Call[IndexCatalog]:
        # Only requests with equal timeouts share a message.
        seconds = max(round(until - self._scope.clock.monotonic()), REQUEST_SECONDS_MIN)
        try:
            return (yield from load(self._scope, seconds))
        except (errors.ReadFailed, errors.Indeterminate) as error:
            raise errors.Unavailable(*error.args) from None  # of a write: nothing was written

    def _remember(self, catalog: IndexCatalog, version: int) -> None:
        if len(catalogs := self._scope.catalogs) > BUCKETS_MAX:
            catalogs.clear()
        self.known = catalogs[self._prefix] = KnownCatalog(catalog, self._scope, version)
        if self.is_plain:
            catalogs.pop(self._prefix, None)


_UNFIT: Final = (*HEAD_KINDS, evictable.VALUE)
"""The first bytes of contents that no index takes: values in parts, and evictable ones."""


def _unfit(item: bytes, content: bytes) -> errors.UsageError:
    """The ring would evict the item without its entries, or no index could read it."""
    kind = "may be evicted"
    cure = "open the bucket without evict=True"
    if content.startswith(HEAD_KINDS):
        kind = "is stored in parts"
        cure = "keep values over 1 MiB in another bucket"
    return errors.UsageError(
        f"a bucket with indexes takes no value that {kind}, so {describe_key(item)} was not "
        f"written: {cure}, or drop its indexes"
    )

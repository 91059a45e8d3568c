"""Finds the indexes and feeds that a write has to update (to *keep*), and updates them.

The bucket's *catalog* lists them. Reading it before each write would double the cost of all writes,
even in buckets without an index. So a *handle* (a member or client) caches the catalog, and its
writes name the cached version. The bucket's *fence*, a number in the ring record that all members
share, makes owners refuse an outdated version::

    write -> the bucket's fence refuses the version -> ``learn`` loads the catalog -> write again

Rules:
    - Writers update indexes in the states "building" and "ready", but not in the state "dropping".
    - The fence refuses any write that names an outdated catalog, so a wrong cache does no harm. If
      the ring refuses even the present version, the bucket has no fence: the creator of the index
      has died, or the last index is gone. Writes then name no version.
    - The cache is emptied whenever the ring record changes, and so also if the handle connects to a
      new ring.
    - A declaration in ``indexes=`` only supplies a function. If the catalog lacks the declared
      index, although that index is unique or has entries, the application relies on an index that
      does not exist. Writes are then refused, unless the declaration has ``staged=True``.
    - Before a bucket object writes, a *trial* checks that its class or function suits each index
      (``index_trials.py``). ``write`` is a plain function that cannot wait for a trial. So it
      raises ``Untried``, and ``reload`` makes the trial.
    - A write that an index refuses is never sent, so the fence cannot tell it that its cached
      catalog is outdated. Its error is therefore raised only after the catalog was read again, and
      found unchanged. Otherwise a dropped unique index would refuse values for ever.
    - The end of a build does not raise the catalog's version, so the fence does not announce it. A
      catalog with an unfinished index is therefore read again now and then. Otherwise writers would
      never learn that the index is complete.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cached_property, partial
from math import inf
from typing import Final

from dynamokv import errors
from dynamokv.api.atomic.bucket_catalog import BucketCatalog, StoredIndex, load
from dynamokv.api.atomic.pacing import paced
from dynamokv.api.feeds.queues import Feed
from dynamokv.api.indexes.index_definitions import Index
from dynamokv.api.indexes.index_entries import (
    IndexEntries,
    check_declaration,
    check_serializer,
    whole_bucket,
)
from dynamokv.api.indexes.index_trials import IndexTrials
from dynamokv.api.plumbing.atomic_request import TO_PREFIX_BYTES
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.held_keys import REQUEST_SECONDS_MIN
from dynamokv.api.plumbing.key_errors import describe_key
from dynamokv.api.transactions.workspace import KeyCopy, Workspace
from dynamokv.records import evictable
from dynamokv.records.part_names import HEAD_KINDS
from dynamokv.wire.messages.causes import Cause

REFRESH_SECONDS: Final = 1.0
"""How often a writer reads a catalog that has an unfinished index."""

REFUSALS_MAX: Final = 8
"""How often the fence may refuse one call under the same catalog. Two refusals are usual, and more
occur only while a fence changes."""

PAUSE_SECONDS: Final = 0.02
"""The pause after the third refusal of one call by the fence. It doubles with each further
refusal."""

BUCKETS_MAX: Final = 1024
"""If a handle has cached the catalogs of more buckets than this, it forgets them all."""

REFUSALS: Final = (errors.UsageError, errors.UniqueViolation)
"""The errors that a write raises if an index refuses it."""


class DeclaredIndexes:
    """``Scope.indexes`` of a bucket object with ``indexes=``.

    Attributes:
        entries: the ``IndexEntries`` of each declared index, by the index's name.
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
        by_fields: the ``IndexEntries`` of each index by fields, by name. Such an index needs no
            declaration.
        feeds: the feeds to which writers add their changes.
        due: the monotonic time at which to read the catalog again.
        version: the version that writes name. It is the catalog's version, or 0 if the bucket has
            no fence.
    """

    def __init__(self, catalog: BucketCatalog, scope: Scope, version: int = 0) -> None:
        self.catalog = catalog
        self.due = inf
        self.version = version
        self.by_fields = {
            it.name: IndexEntries(index, scope)
            for it in catalog.indexes
            if (index := it.definition)
        }
        self.feeds = [Feed(whole_bucket(scope), it) for it in catalog.feeds if it.is_kept]
        if any(not it.is_complete for it in catalog.stored):
            self.due = scope.clock.monotonic() + REFRESH_SECONDS


_UNKNOWN: Final = KnownCatalog(BucketCatalog(), Scope())


class IndexUpkeep:
    """The indexes of one bucket object, during one call or one transaction.

    Attributes:
        known: the catalog that its writes use.
    """

    _loaded = BucketCatalog()  # what ``learn`` has last read
    _refusals = 0  # how many times in a row ``learn`` has read that same catalog

    def __init__(self, scope: Scope) -> None:
        self._scope = scope
        # The bucket's own prefix, without any partition key. It consists of a length byte and the
        # bucket's name. In an atomic bucket, that byte less ``TO_PREFIX_BYTES`` is the length of
        # the prefix.
        self._prefix = scope.prefix[: scope.prefix[0] - TO_PREFIX_BYTES]
        self.recall()

    def recall(self) -> None:
        """Take the catalog from the handle's cache."""
        catalogs = self._scope.catalogs
        if (topology := catalogs.ring().topology) is not catalogs.topology:
            catalogs.clear()
            catalogs.topology = topology
        self.known: KnownCatalog = catalogs.get(self._prefix, _UNKNOWN)

    @cached_property
    def trials(self) -> IndexTrials:
        """The trials of the bucket object's class and functions."""
        return IndexTrials(self._scope, self._prefix)

    @property
    def is_plain(self) -> bool:
        """Whether a write needs no transaction."""
        return not (self.known.version or self._scope.indexes)

    def write(self, space: Workspace, item: bytes, after: KeyCopy) -> None:
        """Add the change of an item, and of its index entries, to the transaction's workspace. If
        this raises, it has added no write."""
        changes = {item: after}
        # Refuse the write if the application relies on a declared index that was never created.
        for index in self._unstored() if self._scope.indexes else ():
            if index.unique or self.trials.has_entries(index.name):
                raise _not_created(index, self._scope)
        for entries, stored, is_complete in self._kept():
            # If the version stays, only the expiry changes. That is allowed for any value.
            if after.content and after.version != space[item].version:
                if after.content.startswith(UNFIT):
                    raise _unfit(item, after.content)
                before = space[item].content
                # This raises if the class or function does not suit the index. It returns *notes*,
                # small keys that tell other classes to check this item.
                changes |= self.trials.check_write(
                    entries, stored, self.known.catalog.version, item, before, after.content
                )
                if stored.awaits_rebuild:
                    _check_rebuilding(entries, item, before, after.content)
            changes |= entries.changes(space, item, after, is_complete=is_complete)
        if feeds := self.known.feeds:
            # ``space[item]`` also reads the old value, which the feed needs. A put without a
            # condition has not read it yet.
            if after.version != space[item].version and after.content.startswith(UNFIT):
                raise _unfit(item, after.content)
            space.feeds[item] = feeds
        space.writes |= changes
        space.note_catalog(self._prefix[1:], self.known.version)

    def _unstored(self) -> list[Index]:
        """The declarations that are not staged, and whose names the catalog lacks."""
        named = self.known.catalog.named
        return [it for it in self._scope.indexes if not (it.staged or named(it.name))]

    def _kept(self) -> list[tuple[IndexEntries, StoredIndex, bool]]:
        """The indexes to keep, and whether each is complete. Raises for a missing function."""
        known = self.known
        scope = self._scope
        kept = []
        declared = scope.indexes.entries if scope.indexes else {}
        for stored in known.catalog.indexes:
            if stored.state != "dropping":
                declaration = declared.get(stored.name)
                entries = known.by_fields.get(stored.name, declaration)
                if declaration is not None or entries is None:
                    check_declaration(declaration and declaration.index, stored, scope)
                assert entries is not None
                kept += [(entries, stored, stored.is_complete)]
        return kept

    def _make_trials(self, *, repeats_failed: bool) -> Call[bool]:
        """Make the trials that any write needs. Returns whether any trial was made."""
        names = [it.name for it in self._unstored() if not it.unique]
        kept = [(entries, stored) for entries, stored, _ in self._kept()]
        version = self.known.catalog.version
        return self.trials.prepare(names, kept, version, repeats_failed=repeats_failed)

    def learn(self, refused_version: int, until: float) -> Call[None]:
        """Load the catalog, after the fence has refused a write that named this version of it.
        ``until`` is the write's deadline, in monotonic seconds."""
        self.recall()
        if self.known.version not in (0, refused_version):
            return  # another call has loaded a newer catalog meanwhile
        catalog = yield from self._load(until)
        self._refusals = self._refusals + 1 if catalog == self._loaded else 1
        self._loaded = catalog
        # Give up if the refusals go on, or if there is no catalog and the write named no version:
        # then there is no other version to try.
        if self._refusals > REFUSALS_MAX or not (catalog.version or refused_version):
            error = errors.UsageError(
                f"the bucket {self._scope.bucket!r} has stored indexes or feeds whose definitions "
                "are lost or outdated, so nothing was written: call create_index() or "
                "create_feed() for each of them again, or drop_index() or drop_feed() to do without"
            )
            error.cause = Cause.INDEXED
            raise error
        # If even the present version was refused, the bucket has no fence, so name no version.
        self._remember(catalog, 0 if catalog.version == refused_version else catalog.version)
        with suppress(*REFUSALS):  # the write raises these itself
            yield from self._make_trials(repeats_failed=False)
        if self._refusals > 2:
            yield PAUSE_SECONDS * 2 ** (self._refusals - 3)

    def reload(self, until: float) -> Call[bool]:
        """After one of the ``REFUSALS``, read the catalog again, and make the trials that are
        missing or may be outdated. Returns whether anything has changed, so that repeating the
        write may succeed."""
        # A write that has raised ``Untried`` has left in ``wanted`` the call that it waits for.
        wanted, self.trials.wanted = self.trials.wanted, None
        if self.is_plain and not wanted:
            return False
        if self.note((yield from self._load(until))):
            return True
        has_tried = yield from self._make_trials(repeats_failed=True)
        if wanted:
            yield from self.trials.run(wanted)
        return has_tried or wanted is not None

    def note(self, catalog: BucketCatalog) -> bool:
        """Use and cache this catalog, which has just been read. Returns whether it has changed."""
        if is_news := catalog != self.known.catalog:
            self._remember(catalog, catalog.version if catalog.needs_fence else 0)
        return is_news

    def is_due(self) -> bool:
        """Whether it is time to ``refresh``."""
        if self.known is _UNKNOWN:
            return bool(self._scope.indexes)  # the write would be refused without the catalog
        return self.known.due < inf and self.known.due <= self._scope.clock.monotonic()

    def refresh(self) -> Call[None]:
        """Read the catalog again. If the read fails, the write goes on with the cached catalog."""
        now = self._scope.clock.monotonic()
        self.known.due = now + REFRESH_SECONDS
        with suppress(errors.QuorumError, errors.Overloaded):
            # With the deadline ``now``, the read gets the shortest timeout.
            if not self.note(catalog := (yield from self._load(now))) and self.known is _UNKNOWN:
                self._remember(catalog, 0)

    def _load(self, until: float) -> Call[BucketCatalog]:
        # Whole seconds, because only requests with equal timeouts can share a message.
        seconds = max(round(until - self._scope.clock.monotonic()), REQUEST_SECONDS_MIN)
        try:
            # Under a rate limit, wait here. If the whole write began again instead, its first read
            # would use up the allowance each time, and this read would never get through.
            return (yield from paced(self._scope, partial(load, self._scope, seconds), until))
        except (errors.ReadFailed, errors.Indeterminate) as error:
            raise errors.Unavailable(*error.args) from None  # tells the writer: nothing was written

    def _remember(self, catalog: BucketCatalog, version: int) -> None:
        if len(catalogs := self._scope.catalogs) > BUCKETS_MAX:
            catalogs.clear()
        self.known = catalogs[self._prefix] = KnownCatalog(catalog, self._scope, version)
        if self.is_plain:
            catalogs.pop(self._prefix, None)


def _check_rebuilding(entries: IndexEntries, item: bytes, before: bytes, after: bytes) -> None:
    """Refuse a write that gives an item a new value in a unique index that awaits its rebuild. The
    index may lack entries, so it cannot tell whether that value is taken."""
    if entries.entries_or_empty(item, after) - entries.entries_or_empty(item, before):
        raise errors.UnfinishedIndex(
            f"the unique index {entries.index.name!r} of the bucket {entries.items.bucket!r} takes "
            "no new value until it is built again after a restore or a loss of data, so "
            f"{describe_key(item)} was not written: call create_index()"
        )


def _not_created(index: Index, scope: Scope) -> errors.UnfinishedIndex:
    risk = "could take a unique value twice" if index.unique else "would pass its entries by"
    return errors.UnfinishedIndex(
        f"the bucket {scope.bucket!r} declares the index {index.name!r}, which the ring does not "
        f"store, so a write {risk}, and was refused: call create_index(). If a later deploy does "
        "that, declare it with staged=True until then"
    )


UNFIT: Final = (*HEAD_KINDS, evictable.VALUE)
"""The first bytes of contents that no index or feed takes: values in parts, and evictable ones."""


def _unfit(item: bytes, content: bytes) -> errors.UsageError:
    """The error for a value in ``UNFIT``. The ring would evict an evictable item without its
    entries, and no index could read a value that is stored in parts."""
    kind = "may be evicted"
    cure = "open the bucket without evict=True"
    if content.startswith(HEAD_KINDS):
        kind = "is stored in parts"
        cure = "keep values over 1 MiB in another bucket"
    return errors.UsageError(
        f"a bucket with indexes or feeds takes no value that {kind}, so {describe_key(item)} was "
        f"not written: {cure}, or drop its indexes and feeds"
    )

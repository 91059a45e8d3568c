"""The catalog of a bucket: the definitions of its stored indexes and feeds, in one atomic key.

Every process that writes to a bucket has to update the same secondary indexes, and add its change
to the same *feeds* (queues of the bucket's changes). So their definitions are stored in the ring.

Writers, queries, index builds and the readers of feeds ``load`` the catalog. To create or drop an
index or a feed, a call passes a *step*, which is a method of ``BucketCatalog``, to ``change``. That
function stores the step's result by compare-and-set. ``docs/formats/indexes.md`` has the format.
The diagram shows the states of an index and of a feed, and the steps between them.

::

    with_index -> building -> with_ready -> ready -> with_dropping -> dropping -> with_dropped
                     ^------------ renewed ---'

    with_feed -> building -> ready -> lost -> with_feed_dropping -> dropping -> with_feed_dropped

An index has three more states than the stored format has names for. The stored flag
``was_declared`` marks them, and means nothing by itself. Use these properties instead:

    state       with the flag       meaning
    building    awaits_rebuild      a unique index that was ready takes no new value until rebuilt
    ready       not is_complete     an earlier release has left out items, so it counts as building
    dropping    is_dropped          the drop has ended, and only the name is remembered

Rules:
    - A step that changes what writers must do raises the catalog's version. The caller then raises
      the bucket's *fence* to that version. The fence is a number in the ring record, the ring's
      agreed configuration. Owners refuse a write that was made with an older catalog than the fence
      requires.
    - When an index is added, the catalog's new version is taken from the clock, so that no version
      is used twice, even in another ring. The index keeps that version as ``created``, which
      identifies it. So a slow caller cannot finish or remove a later index of the same name.
    - A catalog is written before its fence is raised. So a catalog's version can be below the fence
      only after the ring has lost data, because such a loss raises all fences. Index entries may
      have been lost too. So a process that reads such a catalog first sets all its indexes back to
      building.
    - The name of a dropped index stays in the catalog until the catalog needs room for another
      index. So a program that still declares the index can go on writing.
    - Whenever a loss sends all indexes back to building (``renewed``), the feeds are marked as
      lost, because changes may be missing from them. A lost feed stays lost until it is dropped.
    - A dropped feed is remembered like a dropped index, under ``FEED_MARK`` and its name. So once
      its last feed is dropped, a catalog has format 1 again. The previous release can read that
      format, and so can write to the bucket.
    - Each step may be repeated, so any process can finish the work of one that died.
    - A catalog is validated whenever it is read. A writer that misread a definition would hide
      items from queries.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, Literal

from dynamokv import errors, limits
from dynamokv.api.atomic import calls
from dynamokv.api.indexes.index_definitions import Index
from dynamokv.api.ordered.sort_keys import sort_key
from dynamokv.api.plumbing.calls import ORDINARY, Call, Scope
from dynamokv.api.serializers.key_names import shown
from dynamokv.api.serializers.values import CBOR
from dynamokv.records.keys import CATALOG_BUCKET, atomic_name, split_name
from dynamokv.ring.record import ERA
from dynamokv.util.classes import NamedTuple
from dynamokv.util.durations import Duration
from dynamokv.wire.messages.atomic import Action

FORMAT: Final = 2
"""The format of a catalog with a feed. Any other catalog has format 1."""

INDEXES_MAX: Final = 20
"""The maximum number of stored indexes of one bucket, the same as in DynamoDB. An insert locks an
entry in each of them."""

NAME_BYTES_MAX: Final = 128
"""The maximum length of an index's name, which is part of the key of each entry."""

PATHS_BYTES_MAX: Final = 1024
"""The maximum total length of the field paths of one index. The catalog has to stay small, because
each page of a query reads it."""

FEEDS_MAX: Final = 8
"""The maximum number of feeds of one bucket. A write adds a record to each of them."""

QUEUES_MAX: Final = 16
"""The maximum number of queues of one feed, and so of followers that can read it at once."""

FEED_MARK: Final = "dynamokv.feed:"
"""A dropped feed is remembered in the list of indexes, under this prefix and the feed's name. No
real index has such a name."""

FEED_NAME_BYTES_MAX: Final = 100
"""Short enough that ``FEED_MARK`` and the name together fit into ``NAME_BYTES_MAX``."""

BACKLOG_BYTES_MIN: Final = 64 * limits.KiB
"""The smallest ``max_backlog`` of a feed. The smaller that limit is, the more often writers have to
measure the backlog, and below this size nearly every write would do so."""

_VERSION_MAX: Final = 2**63 - 1

type IndexState = Literal["building", "ready", "dropping"]
type FeedState = Literal["building", "ready", "lost", "dropping"]


class StoredIndex(NamedTuple):
    """An index that is stored in the ring.

    Attributes:
        name, field, each, sort_by, unique: as in ``Index``. An index by a function has neither
            ``field`` nor ``each``.
        state: "building", "ready" or "dropping". Only a ready index answers queries.
        created: a number that tells it from earlier and later indexes of the same name.
        was_declared: a mark for dynamokv's own use, whose meaning depends on the state.
    """

    name: str
    field: str | None
    each: str | None
    sort_by: tuple[str, ...]
    unique: bool
    state: IndexState
    created: int
    was_declared: bool = False

    @property
    def is_dropped(self) -> bool:
        """Whether its drop has ended, so that only its name is remembered."""
        return self.was_declared and self.state == "dropping"

    @property
    def is_complete(self) -> bool:
        """Whether every item has its entries, so that it answers queries."""
        return self.state == "ready" and not self.was_declared

    @property
    def awaits_rebuild(self) -> bool:
        """Whether this is a unique index that was ready, but may lack entries since a data loss or
        a restore. It cannot detect duplicates, so it takes no new value until it is rebuilt."""
        return self.state == "building" and self.unique and self.was_declared

    def rebuilding(self, created: int) -> StoredIndex:
        """A copy of this index that is building again, under the new identity ``created``. It
        replaces the index after a data loss or a restore."""
        was_ready = self.state == "ready" or self.awaits_rebuild
        mark = self.unique and was_ready
        return self._replace(state="building", created=created, was_declared=mark)

    @property
    def definition(self) -> Index[Any] | None:
        """The ``Index`` that defines this index. It is None if a function computes the index's
        keys, because functions are not stored."""
        if self.field is None and self.each is None:
            return None
        return Index(
            self.name, field=self.field, each=self.each, sort_by=self.sort_by, unique=self.unique
        )


class StoredFeed(NamedTuple):
    """A feed that is stored in the ring. ``id`` is the version of the catalog that has added it.
    ``queues``, ``existing`` and ``max_backlog`` are the arguments of ``create_feed``."""

    name: str
    id: int
    state: FeedState
    queues: int
    existing: bool
    max_backlog: int

    @property
    def is_kept(self) -> bool:
        """Whether writers add their changes to it."""
        return self.state in ("building", "ready")


class BucketCatalog(NamedTuple):
    """The stored indexes and feeds of one bucket. A bucket that never had any has version 0.

    Each ``with_`` method returns a changed copy. "This very index" means one with the same name and
    the same ``created``, and "this very feed" one with the same name and ``id``.
    """

    version: int = 0
    indexes: tuple[StoredIndex, ...] = ()
    feeds: tuple[StoredFeed, ...] = ()

    @property
    def needs_fence(self) -> bool:
        """Whether the catalog has any index or feed. The names of dropped ones do not count."""
        return bool(self.stored or self.feeds)

    def named(self, name: str) -> StoredIndex | None:
        """The index with this name, in any state."""
        return next((it for it in self.indexes if it.name == name), None)

    def state_of(self, index: StoredIndex) -> IndexState | None:
        """The present state of this very index; None if it is gone."""
        found = self.named(index.name)
        return found.state if found and found.created == index.created else None

    @property
    def stored(self) -> list[StoredIndex]:
        """Its indexes, without the names of dropped ones."""
        return [it for it in self.indexes if not it.is_dropped]

    @property
    def listed(self) -> list[StoredIndex]:
        """``stored`` as callers see it: an index that lacks items is not shown as ready."""
        return [
            it._replace(state="building") if it.state == "ready" and not it.is_complete else it
            for it in self.stored
        ]

    def with_index(self, index: Index[Any] | StoredIndex, version: int = 0) -> BucketCatalog:
        """Add this index in the state building, unless its name is taken. The catalog's version
        rises to at least ``version``. Raises ``UsageError`` if another definition has the name, and
        is not being dropped."""
        definition = index.name, index.field, index.each, index.sort_by, index.unique
        if (found := self.named(index.name)) is None or found.is_dropped:
            version = max(self.version + 1, version)
            return self._with(StoredIndex(*definition, "building", version), version)
        if found.state != "dropping" and found[: len(definition)] != definition:
            stored = found.definition or f"one by a function, with unique={found.unique}"
            raise errors.UsageError(
                f"the bucket has another index called {index.name!r} ({stored}): choose a new "
                "name, or call drop_index() first"
            )
        return self

    def with_ready(self, index: StoredIndex) -> BucketCatalog:
        """Mark this very index as ready, unless its drop has begun."""
        if self.state_of(index) in (None, "dropping"):
            return self
        return self._with(index._replace(state="ready", was_declared=False))

    def with_unfinished(self, index: StoredIndex) -> BucketCatalog:
        """Mark this index as building, and clear ``awaits_rebuild``, so that it takes new values.
        Nothing changes if the catalog's entry for the index no longer equals ``index``."""
        if index not in self.indexes:
            return self
        return self._with(index._replace(state="building", was_declared=False))

    def with_restored(self, index: StoredIndex) -> BucketCatalog:
        """Add an index from a backup or an export, to be rebuilt. An export does not record the
        states of indexes, so every restored index is treated as if it had been ready."""
        version = self.version + 1
        return self._with(index._replace(state="ready").rebuilding(version), version)

    def with_dropping(self, name: str) -> BucketCatalog:
        """Mark the index of this name as dropping. An unknown name is recorded as dropped."""
        found = self.named(name)
        version = self.version + 1
        if found and found.state != "dropping":
            return self._with(found._replace(state="dropping", was_declared=False), version)
        if found or not name:
            return self
        # Only the name matters in this entry (``is_dropped``). 1 is the lowest valid ``created``.
        return self._with(
            StoredIndex(
                name=name,
                field=None,
                each=None,
                sort_by=(),
                unique=False,
                state="dropping",
                created=1,
                was_declared=True,
            ),
            version,
        )

    def with_dropped(self, index: StoredIndex) -> BucketCatalog:
        """Finish the drop of this very index, so that only its name is remembered."""
        if self.state_of(index) != "dropping":
            return self
        return self._with(index._replace(was_declared=True))

    def renewed(self, version: int) -> BucketCatalog:
        """The catalog after a data loss: all indexes are building again under new identities, and
        all feeds are lost. The catalog's version rises to at least ``version``."""
        version = max(self.version + 1, version)
        indexes = tuple(
            it if it.state == "dropping" else it.rebuilding(version) for it in self.indexes
        )
        feeds = tuple(it._replace(state="lost") if it.is_kept else it for it in self.feeds)
        return BucketCatalog(version, indexes, feeds)

    def feed(self, name: str) -> StoredFeed | None:
        """The feed with this name, in any state."""
        return next((it for it in self.feeds if it.name == name), None)

    def same_feed(self, feed: StoredFeed) -> StoredFeed | None:
        """This very feed as it is now; None if it is gone."""
        found = self.feed(feed.name)
        return found if found and found.id == feed.id else None

    def may_have_had_feed(self, name: str) -> bool:
        """Whether a feed of this name may have existed before. That is so if the catalog remembers
        its drop. It is also so if the catalog may have forgotten a drop, because its list of
        indexes is full, or because the ring has lost data."""
        # Only a data loss raises a version to ``ERA`` or above: see ``new_version``.
        is_forgetful = len(self.indexes) == INDEXES_MAX or self.version >= ERA
        return is_forgetful or self.named(FEED_MARK + name) is not None

    def with_feed(self, feed: StoredFeed, version: int = 0) -> BucketCatalog:
        """Add this feed, unless its name is taken. The catalog's version rises to at least
        ``version``, and becomes the feed's id."""
        if self.feed(feed.name):
            return self
        version = max(self.version + 1, version)
        feeds = *self.feeds, feed._replace(id=version)
        return _within_limits(self._replace(version=version, feeds=feeds))

    def with_feed_state(self, feed: StoredFeed, state: FeedState) -> BucketCatalog:
        """Give this very feed the state ready or lost. A feed that is already lost or dropping
        keeps its state."""
        found = self.same_feed(feed)
        return self._with_feed(found._replace(state=state)) if found and found.is_kept else self

    def with_feed_bound(self, feed: StoredFeed, max_backlog: int) -> BucketCatalog:
        """Change the ``max_backlog`` of this very feed. The version rises, because that limit
        decides how often writers check the backlog."""
        if (found := self.same_feed(feed)) is None or found.max_backlog == max_backlog:
            return self
        return self._with_feed(found._replace(max_backlog=max_backlog), self.version + 1)

    def with_feed_dropping(self, name: str) -> BucketCatalog:
        """Mark the feed of this name as dropping."""
        if (found := self.feed(name)) is None or found.state == "dropping":
            return self
        return self._with_feed(found._replace(state="dropping"), self.version + 1)

    def with_feed_dropped(self, feed: StoredFeed) -> BucketCatalog:
        """Finish the drop of this very feed, so that only its name is remembered."""
        if self.same_feed(feed) is None:
            return self
        return self.without_feed(feed).with_dropping(FEED_MARK + feed.name)

    def without_feed(self, feed: StoredFeed) -> BucketCatalog:
        """Remove this very feed without remembering its name."""
        found = self.same_feed(feed)
        return self._replace(feeds=tuple(it for it in self.feeds if it != found))

    def _with_feed(self, feed: StoredFeed, version: int = 0) -> BucketCatalog:
        feeds = tuple(feed if it.name == feed.name else it for it in self.feeds)
        return BucketCatalog(version or self.version, self.indexes, feeds)

    def _with(self, index: StoredIndex, version: int = 0) -> BucketCatalog:
        """Add this index, or replace the index of the same name. If the catalog is full, it forgets
        the first dropped index in its list."""
        indexes = [*{it.name: it for it in (*self.indexes, index)}.values()]
        if len(indexes) > INDEXES_MAX and (dropped := [it for it in indexes if it.is_dropped]):
            indexes.remove(dropped[0])
        return _within_limits(BucketCatalog(version or self.version, tuple(indexes), self.feeds))

    def as_value(self) -> dict[str, Any]:
        """The catalog as plain data, which is stored in its atomic key."""
        indexes = [it._asdict() | {"sort_by": [*it.sort_by]} for it in self.indexes]
        value = {"format": 1, "version": self.version, "indexes": indexes}
        feeds = [it._asdict() for it in self.feeds]
        return value | {"format": FORMAT, "feeds": feeds} if feeds else value


def is_feed_name(name: object) -> bool:
    """Whether a feed can have this name."""
    is_text = type(name) is str and name.isprintable()
    return is_text and 0 < len(str(name).encode()) <= FEED_NAME_BYTES_MAX


def catalogs_of(scope: Scope) -> Scope:
    """The settings for the internal bucket that stores all catalogs. The clock and the timeout are
    taken from ``scope``."""
    return scope._replace(
        prefix=atomic_name(CATALOG_BUCKET, b""),
        ttl_ms=0,
        serializer=CBOR,
        evict=False,
        kind=ORDINARY,
        key_bytes_max=limits.KEY_BYTES_MAX,
        intercept=None,
        indexes=(),
    )


def catalog_key(scope: Scope) -> str:
    """The key of a bucket's catalog: the bucket's name, encoded by ``sort_key``. The name itself
    could not be a key, because it may be empty."""
    return sort_key(shown(split_name(scope.prefix)[0]))


def catalog_name(scope: Scope) -> bytes:
    """The storage name of a bucket's catalog, by which a transaction reads it."""
    return atomic_name(CATALOG_BUCKET, catalog_key(scope).encode())


def fence_of(scope: Scope) -> int:
    """A bucket's fence, as far as this process knows. A read of the catalog updates it."""
    fences: dict[bytes, int] = scope.catalogs.ring().fences
    return fences.get(split_name(scope.prefix)[0], 0)


def new_version(scope: Scope) -> int:
    """A version that is above the bucket's fence, and that no earlier ring has used."""
    fence = fence_of(scope)
    # A version is ``ERA`` times the number of data losses that the ring has had, plus a time in
    # milliseconds.
    return max(fence + 1, fence - fence % ERA + scope.clock.wall_ms())


def load(scope: Scope, timeout: Duration | None = None) -> Call[BucketCatalog]:
    """The present catalog of the bucket with these settings."""
    return change(scope, lambda it: it, timeout)


def change(
    scope: Scope, step: Callable[[BucketCatalog], BucketCatalog], timeout: Duration | None = None
) -> Call[BucketCatalog]:
    """Replace a bucket's catalog by ``step(catalog)``, and return that. The retries need no limit:
    a compare-and-set fails only after another caller's step, and an index goes through just four
    steps from its creation to its drop."""
    catalogs = catalogs_of(scope)
    key = catalog_key(scope)
    while True:
        found = yield from calls.ask(catalogs, key, timeout, Action.READ)
        after = before = catalog_in(scope, found.content)
        # A version below the fence means that the ring has lost data. It can also mean that another
        # caller has replaced the catalog since the read, but then the compare-and-set below fails.
        if 0 < before.version < fence_of(scope):
            after = before.renewed(new_version(scope))
        if (after := step(after)) == before:
            return after
        write = calls.write(catalogs, key, after.as_value(), version=found.version, timeout=timeout)
        if (yield from write).applied:
            return after


def catalog_in(scope: Scope, content: bytes) -> BucketCatalog:
    """A bucket's catalog, from the content of its key.

    Raises:
        UpgradeRequired: a later release has written it.
        SerializationError: it is no catalog.
    """
    if not content:
        return BucketCatalog()
    try:
        return catalog_from(calls.decode(catalogs_of(scope), content))
    except errors.SerializationError as error:
        raise errors.SerializationError(
            f"the indexes and feeds of the bucket {scope.bucket!r} cannot be read ({error}): the "
            f"key {catalog_key(scope)!r} of the atomic bucket {CATALOG_BUCKET.decode()!r} was "
            "overwritten. Put its value back, or restore a backup into a new ring"
        ) from None


def catalog_from(value: Any) -> BucketCatalog:
    """The inverse of ``BucketCatalog.as_value``, with the errors of ``catalog_in``."""
    if type(value) is dict and type(value.get("format")) is int and value["format"] > FORMAT:
        raise errors.UpgradeRequired(
            "a later release has defined indexes or feeds of this bucket: upgrade dynamokv here"
        )
    try:
        indexes = (StoredIndex(**it | {"sort_by": (*it["sort_by"],)}) for it in value["indexes"])
        feeds = (StoredFeed(**it) for it in (value["feeds"] if value["format"] > 1 else ()))
        catalog = BucketCatalog(value["version"], tuple(indexes), tuple(feeds))
        if catalog.as_value() == value and _is_valid(catalog):
            return _within_limits(catalog)
    except TypeError, LookupError, ValueError:
        pass
    raise errors.SerializationError("the value is no catalog of a bucket")


def _is_valid(catalog: BucketCatalog) -> bool:
    version, indexes, feeds = catalog
    return (
        type(version) is int
        and 0 <= version <= _VERSION_MAX
        and len({it.name for it in indexes}) == len(indexes)
        and all(
            [*map(type, (it.name, it.unique, it.created, it.was_declared))]
            == [str, bool, int, bool]
            and it.name
            and it.state in ("building", "ready", "dropping")
            and 0 < it.created <= version
            and (it.definition or not it.sort_by)
            for it in indexes
        )
        and len({it.name for it in feeds}) == len(feeds)
        and all(
            [*map(type, (it.id, it.queues, it.existing, it.max_backlog))] == [int, int, bool, int]
            and is_feed_name(it.name)
            and it.state in ("building", "ready", "lost", "dropping")
            and 0 < it.id <= version
            and 0 < it.queues <= QUEUES_MAX
            and BACKLOG_BYTES_MIN <= it.max_backlog <= _VERSION_MAX
            for it in feeds
        )
    )


def _within_limits(catalog: BucketCatalog) -> BucketCatalog:
    if len(catalog.indexes) > INDEXES_MAX:
        raise errors.UsageError(f"a bucket may have {INDEXES_MAX} stored indexes: drop one first")
    if len(catalog.feeds) > FEEDS_MAX:
        raise errors.UsageError(f"a bucket may have {FEEDS_MAX} feeds: drop one first")
    for index in catalog.indexes:
        paths = "".join([index.field or index.each or "", *index.sort_by])
        name_bytes = len(index.name.encode(errors="surrogatepass"))
        if (
            name_bytes > NAME_BYTES_MAX
            or len(paths.encode(errors="surrogatepass")) > PATHS_BYTES_MAX
        ):
            raise errors.UsageError(
                f"the name of a stored index may have {NAME_BYTES_MAX} bytes, and its fields "
                f"{PATHS_BYTES_MAX:,} together: shorten those of {index.name!r:.60}"
            )
    return catalog

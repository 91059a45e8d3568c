"""The catalog of a bucket: the definitions of its stored indexes and feeds, in one atomic key.

Writers, queries, builds and followers ``load`` it. The calls that create or drop an index or a feed
``change`` it by compare-and-set, with the steps of ``BucketCatalog``. ``docs/formats/indexes.md``
has the format.

::

    with_index -> building -> with_ready -> ready -> with_dropping -> dropping -> with_dropped
                     ^------------ renewed ---'

    with_feed -> building -> ready -> lost -> with_feed_dropping -> dropping -> with_feed_dropped

An index has three more states than the stored format has names for. The stored flag
``was_declared`` marks them, and means nothing by itself. Use these properties instead:

    state       with the flag       meaning
    building    awaits_rebuild      unique and once ready: takes no new value until it is rebuilt
    ready       not is_complete     an earlier release has left out items, so it counts as building
    dropping    is_dropped          the drop has ended, and only the name is remembered

Rules:
    - A step that changes what writers must do raises the version. The bucket's *fence* in the ring
      record then refuses the writes that name a lower one.
    - A new index takes its version from the clock, so none is used twice, even in another ring.
      That number, ``created``, is its identity: a slow caller cannot finish or remove a later index
      of the same name.
    - A catalog is written before its fence is raised. So a catalog can be below its fence only
      after the ring has lost rows, which raises all fences. Entries may be lost too, so whoever
      reads such a catalog first sends its indexes back to building.
    - The name of a dropped index is remembered until its place is needed. So a program that still
      declares the index can go on writing.
    - Whenever a loss sends all indexes back to building (``renewed``), the feeds are marked as
      lost, because changes may be missing from them. Only a drop ends that state.
    - A dropped feed is remembered like a dropped index, under ``FEED_MARK`` and its name. So a
      catalog without feeds keeps format 1, in which the previous release can write its bucket.
    - Each step may be repeated, so any process can finish the work of one that died.
    - A catalog is validated whenever it is read. A writer that misread a definition would hide
      items from queries.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, Literal, TypeAlias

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
"""Stored indexes of one bucket, as in DynamoDB. An insert locks an entry in each of them."""

NAME_BYTES_MAX: Final = 128
"""The length of an index's name, which is part of the key of each entry."""

PATHS_BYTES_MAX: Final = 1024
"""The total length of the field paths of one index. Each page of a query reads the catalog."""

FEEDS_MAX: Final = 8
"""Feeds of one bucket. A write adds a record to each."""

QUEUES_MAX: Final = 16
"""The queues of one feed, and so the most followers that can read it at once."""

FEED_MARK: Final = "dynamokv.feed:"
"""With the name of a feed, it makes a name that no index has."""

FEED_NAME_BYTES_MAX: Final = 100
"""Short enough that ``FEED_MARK`` and the name together fit into ``NAME_BYTES_MAX``."""

BACKLOG_BYTES_MIN: Final = 64 * limits.KiB
"""The lowest bound of a feed's backlog. Below it, nearly every write would check the bound."""

_VERSION_MAX: Final = 2**63 - 1

IndexState: TypeAlias = Literal["building", "ready", "dropping"]
FeedState: TypeAlias = Literal["building", "ready", "lost", "dropping"]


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
        """Whether it is unique, and a loss or a restore has left its values without entries."""
        return self.state == "building" and self.unique and self.was_declared

    def rebuilding(self, created: int) -> StoredIndex:
        """This index as a new one, after a loss or a restore."""
        was_ready = self.state == "ready" or self.awaits_rebuild
        mark = self.unique and was_ready
        return self._replace(state="building", created=created, was_declared=mark)

    @property
    def definition(self) -> Index[Any] | None:
        """The ``Index``; None for one by a function, which is not stored."""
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
        """Whether it has anything but the names of what was dropped."""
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
        """With this index as building, in at least this version, unless its name is taken.
        Raises ``UsageError`` if another definition has the name, and is not being dropped."""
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
        """With this very index as ready, unless its drop has begun."""
        if self.state_of(index) in (None, "dropping"):
            return self
        return self._with(index._replace(state="ready", was_declared=False))

    def with_unfinished(self, index: StoredIndex) -> BucketCatalog:
        """With this index as building, and taking new values, unless it has changed."""
        if index not in self.indexes:
            return self
        return self._with(index._replace(state="building", was_declared=False))

    def with_restored(self, index: StoredIndex) -> BucketCatalog:
        """With an index of a backup or an export. An export has no states, so each counts as one
        that was ready."""
        version = self.version + 1
        return self._with(index._replace(state="ready").rebuilding(version), version)

    def with_dropping(self, name: str) -> BucketCatalog:
        """With the index of this name as dropping. An unknown name is noted as dropped."""
        found = self.named(name)
        version = self.version + 1
        if found and found.state != "dropping":
            return self._with(found._replace(state="dropping", was_declared=False), version)
        if found or not name:
            return self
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
        """With only the name of this very index left, if it is dropping."""
        if self.state_of(index) != "dropping":
            return self
        return self._with(index._replace(was_declared=True))

    def renewed(self, version: int) -> BucketCatalog:
        """With all indexes as new ones that are building, and all feeds as lost, in at least this
        version."""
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
        """Whether a feed of this name was dropped, or the catalog may have forgotten one: because
        it is full, or rows were lost."""
        is_forgetful = len(self.indexes) == INDEXES_MAX or self.version >= ERA
        return is_forgetful or self.named(FEED_MARK + name) is not None

    def with_feed(self, feed: StoredFeed, version: int = 0) -> BucketCatalog:
        """With this feed under a new id, which is at least this version, unless its name is
        taken."""
        if self.feed(feed.name):
            return self
        version = max(self.version + 1, version)
        feeds = *self.feeds, feed._replace(id=version)
        return _within_limits(self._replace(version=version, feeds=feeds))

    def with_feed_state(self, feed: StoredFeed, state: FeedState) -> BucketCatalog:
        """With this very feed as ready or lost, unless it is lost or dropping."""
        found = self.same_feed(feed)
        return self._with_feed(found._replace(state=state)) if found and found.is_kept else self

    def with_feed_bound(self, feed: StoredFeed, max_backlog: int) -> BucketCatalog:
        """With another bound for this very feed. The version rises, because the bound decides how
        often writers check the backlog."""
        if (found := self.same_feed(feed)) is None or found.max_backlog == max_backlog:
            return self
        return self._with_feed(found._replace(max_backlog=max_backlog), self.version + 1)

    def with_feed_dropping(self, name: str) -> BucketCatalog:
        """With the feed of this name as dropping."""
        if (found := self.feed(name)) is None or found.state == "dropping":
            return self
        return self._with_feed(found._replace(state="dropping"), self.version + 1)

    def with_feed_dropped(self, feed: StoredFeed) -> BucketCatalog:
        """With only the name left of this very feed, whose drop has begun."""
        if self.same_feed(feed) is None:
            return self
        return self.without_feed(feed).with_dropping(FEED_MARK + feed.name)

    def without_feed(self, feed: StoredFeed) -> BucketCatalog:
        """As if this very feed had never been stored."""
        found = self.same_feed(feed)
        return self._replace(feeds=tuple(it for it in self.feeds if it != found))

    def _with_feed(self, feed: StoredFeed, version: int = 0) -> BucketCatalog:
        feeds = tuple(feed if it.name == feed.name else it for it in self.feeds)
        return BucketCatalog(version or self.version, self.indexes, feeds)

    def _with(self, index: StoredIndex, version: int = 0) -> BucketCatalog:
        """With this index in the place of any other of its name. A full catalog forgets the first
        name that was dropped."""
        indexes = [*{it.name: it for it in (*self.indexes, index)}.values()]
        if len(indexes) > INDEXES_MAX and (dropped := [it for it in indexes if it.is_dropped]):
            indexes.remove(dropped[0])
        return _within_limits(BucketCatalog(version or self.version, tuple(indexes), self.feeds))

    def as_value(self) -> dict[str, Any]:
        """The value of its key."""
        indexes = [it._asdict() | {"sort_by": [*it.sort_by]} for it in self.indexes]
        value = {"format": 1, "version": self.version, "indexes": indexes}
        feeds = [it._asdict() for it in self.feeds]
        return value | {"format": FORMAT, "feeds": feeds} if feeds else value


def is_feed_name(name: object) -> bool:
    """Whether a feed can have this name."""
    is_text = type(name) is str and name.isprintable()
    return is_text and 0 < len(str(name).encode()) <= FEED_NAME_BYTES_MAX


def catalogs_of(scope: Scope) -> Scope:
    """The settings of the bucket of all catalogs. They keep the clock and the timeout of these."""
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
    """The key of a bucket's catalog. It is not the bare name, because that may be empty."""
    return sort_key(shown(split_name(scope.prefix)[0]))


def catalog_name(scope: Scope) -> bytes:
    """The storage name of a bucket's catalog, by which a transaction reads it."""
    return atomic_name(CATALOG_BUCKET, catalog_key(scope).encode())


def fence_of(scope: Scope) -> int:
    """A bucket's fence, as far as this process knows. A read of the catalog updates it."""
    fences: dict[bytes, int] = scope.catalogs.ring().fences
    return fences.get(split_name(scope.prefix)[0], 0)


def new_version(scope: Scope) -> int:
    """A version that passes the bucket's fence, and that no earlier ring has used."""
    fence = fence_of(scope)
    # A version is a multiple of ``ERA``, which counts the losses of rows, plus a time in ms.
    return max(fence + 1, fence - fence % ERA + scope.clock.wall_ms())


def load(scope: Scope, timeout: Duration | None = None) -> Call[BucketCatalog]:
    """The present catalog of the bucket with these settings."""
    return change(scope, lambda it: it, timeout)


def change(
    scope: Scope, step: Callable[[BucketCatalog], BucketCatalog], timeout: Duration | None = None
) -> Call[BucketCatalog]:
    """Replace a bucket's catalog by ``step(catalog)``, and return that. The retries need no
    bound: a compare-and-set fails only after another caller's step, and an index goes through just
    four steps from its creation to its drop."""
    catalogs = catalogs_of(scope)
    key = catalog_key(scope)
    while True:
        found = yield from calls.ask(catalogs, key, timeout, Action.READ)
        after = before = catalog_in(scope, found.content)
        # A catalog below its fence means that rows were lost. It may also have been replaced since
        # the read, but then the compare-and-set below fails.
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
    except (TypeError, LookupError, ValueError):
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
    for it in catalog.indexes:
        paths = "".join([it.field or it.each or "", *it.sort_by])
        name_bytes = len(it.name.encode(errors="surrogatepass"))
        if (
            name_bytes > NAME_BYTES_MAX
            or len(paths.encode(errors="surrogatepass")) > PATHS_BYTES_MAX
        ):
            raise errors.UsageError(
                f"the name of a stored index may have {NAME_BYTES_MAX} bytes, and its fields "
                f"{PATHS_BYTES_MAX:,} together: shorten those of {it.name!r:.60}"
            )
    return catalog

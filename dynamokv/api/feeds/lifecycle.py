"""Creates and drops feeds.

Every writer of a bucket has to add its changes to a new feed, but writers cache the bucket's
*catalog*, the key that defines its indexes and feeds. So each change of the catalog is followed by
raising the bucket's *fence*: owners then refuse writes that name an older catalog, and their
writers read it again. The states of a feed in the catalog, and the steps between them::

    create:  building -> raise the fence -> add the fixed keys -> copy the items -> ready
    drop:    dropping -> raise the fence -> delete all keys -> gone -> lift the fence

Rules:
    - Each step may be repeated, so any caller finishes the work of one that died.
    - A feed is *lost* if changes are missing from it. ``create_feed`` leaves a lost feed as it is,
      and does not raise. Applications call it at each start, and a start must neither hide the
      missing changes nor fail because of them.
    - A feed needs a ring whose upgrade is finished, since writers of the previous release cannot
      add their changes to it.
    - A drop first waits for the items that transactions have locked, because those transactions may
      still add changes to the feed.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from dynamokv import errors, limits
from dynamokv.api.atomic import bucket_catalog as catalogs
from dynamokv.api.atomic import calls
from dynamokv.api.atomic.bucket_catalog import (
    BACKLOG_BYTES_MIN,
    QUEUES_MAX,
    BucketCatalog,
    StoredFeed,
)
from dynamokv.api.atomic.fences import lift_if_unused, load_repaired, raise_fence
from dynamokv.api.atomic.pacing import Retrier
from dynamokv.api.feeds import backlogs
from dynamokv.api.feeds.backlogs import FeedInfo
from dynamokv.api.feeds.copies import FeedCopy, checkpoint_of
from dynamokv.api.feeds.queues import ID_DIGITS, Feed, QueuePosition, delete_keys, place_of_feeds
from dynamokv.api.feeds.rosters import encode_roster
from dynamokv.api.indexes.index_entries import whole_bucket
from dynamokv.api.listings.listing import Pages
from dynamokv.api.plumbing.calls import ITEM, Call, Scope
from dynamokv.api.plumbing.concurrent_calls import together
from dynamokv.api.plumbing.drivers import seconds_to_wait
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.records.key_kinds import split_item
from dynamokv.ring.record import BASE_LEVEL
from dynamokv.util.durations import Duration
from dynamokv.util.logs import get_logger
from dynamokv.wire.messages.atomic import INTEGER_MAX

USUAL_QUEUES: Final = 4
"""A commit writes a record to each queue that it touches, so more queues cost more."""

USUAL_BACKLOG_BYTES: Final = 1024 * limits.MiB
"""About two million changes of values with 100 bytes: six hours at 100 writes a second."""

_log = get_logger("dynamokv.feeds")


def check_bucket(scope: Scope) -> None:
    """Raise ``UsageError`` for a bucket object that cannot have or follow a feed."""
    if scope.intercept is not None:  # the bucket object belongs to a transaction
        raise errors.UsageError("a transaction cannot use a feed: do that without tx")
    if scope.kind is ITEM:
        raise errors.UsageError(
            "a feed has the changes of all partition keys: call this on the bucket, without "
            "ordered(), and look at the partition_key of each change"
        )


def check_name(name: str) -> None:
    """Raise ``UsageError`` unless this can be the name of a feed."""
    if not catalogs.is_feed_name(name):
        raise errors.UsageError(
            f"the name of a feed must be printable text of 1 to {catalogs.FEED_NAME_BYTES_MAX} "
            f"bytes, not {errors.repr_of(name):.60}"
        )


def check_id(feed_id: int | None) -> None:
    """Raise ``UsageError`` unless this can be the argument ``feed_id``."""
    if feed_id is not None and type(feed_id) is not int:
        raise errors.UsageError(
            f"feed_id must be the id of a feed, or None, not {errors.repr_of(feed_id):.60}"
        )


def stored_feeds(scope: Scope, timeout: Duration | None) -> Call[list[FeedInfo]]:
    """``AtomicBucket.feeds``."""
    check_bucket(scope)
    return backlogs.feeds_of(scope, timeout)


def create_feed(
    session: Access,
    scope: Scope,
    name: str,
    existing: bool,
    queues: int | None,
    max_backlog: int | None,
    timeout: Duration | None,
) -> Call[FeedInfo]:
    """``AtomicBucket.create_feed``."""
    change = _FeedChange(session, scope, name, "is not ready", timeout)
    if scope.evict:
        raise errors.UsageError("an eviction would give no change: drop evict or the feed")
    if scope.bucket.startswith("dynamokv."):
        raise errors.UsageError("names that begin with 'dynamokv.' are reserved: use another")
    if type(existing) is not bool:
        raise errors.UsageError(f"existing must be True or False, not {errors.repr_of(existing)}")
    if queues is not None and not (type(queues) is int and 1 <= queues <= QUEUES_MAX):
        raise errors.UsageError(
            f"queues must be a number from 1 to {QUEUES_MAX}, not {errors.repr_of(queues):.60}"
        )
    if max_backlog is not None and not (
        type(max_backlog) is int and BACKLOG_BYTES_MIN <= max_backlog <= INTEGER_MAX
    ):
        raise errors.UsageError(
            f"max_backlog must be a number of bytes, {BACKLOG_BYTES_MIN:,} or more, not "
            f"{errors.repr_of(max_backlog):.60}"
        )
    return change.create(existing, queues, max_backlog)


def drop_feed(
    session: Access, scope: Scope, name: str, feed_id: int | None, timeout: Duration | None
) -> Call[bool]:
    """``AtomicBucket.drop_feed``."""
    check_id(feed_id)
    return _FeedChange(session, scope, name, "is not dropped", timeout).drop(feed_id)


class _FeedChange:
    """One call that creates or drops the feed of this name. ``_with_retries`` repeats a step until
    it succeeds, or the timeout passes. ``unfinished`` is the text for the error at the timeout,
    such as "is not ready"."""

    def __init__(
        self, session: Access, scope: Scope, name: str, unfinished: str, timeout: Duration | None
    ) -> None:
        check_bucket(scope)
        check_name(name)
        self._subject = f"the feed {name!r} of the bucket {scope.bucket!r}"
        self._with_retries = Retrier(
            whole_bucket(scope),
            f"{self._subject} {unfinished}",
            seconds_to_wait(timeout),
            errors.Overloaded,
        )
        self._session = session
        self._scope = self._with_retries.scope
        self._name = name

    def create(self, existing: bool, queues: int | None, max_backlog: int | None) -> Call[FeedInfo]:
        """Return once the feed is ready, or is found lost."""
        bound = max_backlog or USUAL_BACKLOG_BYTES
        wanted = StoredFeed(
            self._name,
            id=0,  # the catalog assigns it
            state="building",
            queues=queues or USUAL_QUEUES,
            existing=existing,  # whether the feed begins with the items that exist already
            max_backlog=bound,
        )
        catalog, stored = yield from self._add(wanted)
        if stored.is_kept:  # it is building or ready, so writers have to add their changes
            if queues not in (None, stored.queues) or (existing and not stored.existing):
                raise errors.UsageError(
                    f"{self._subject} was created with queues={stored.queues} and existing="
                    f"{stored.existing}: pass those, choose a new name, or call drop_feed() first"
                )
            if max_backlog not in (None, stored.max_backlog):
                catalog = yield from self._change(lambda it: it.with_feed_bound(stored, bound))
            yield from self._raise_fence(catalog, stored)
        if stored.state == "building":
            catalog = yield from self._build(Feed(self._scope, stored))
        if (found := catalog.same_feed(stored)) is None or found.state == "dropping":
            # Another caller is dropping the feed, or has dropped it. That drop may have missed the
            # keys that this call has added, and the fence that this call has raised, so clean up
            # here.
            yield from self._delete_keys(catalog)
            yield from self._with_retries(partial(lift_if_unused, self._scope, catalog))
            raise errors.UsageError(f"{self._subject} was dropped meanwhile: repeat the call")
        if found.state == "lost":
            _log.warning(
                "%s is lost, and stays so: empty what was built from it, call drop_feed(), and "
                "then create_feed(existing=True)",
                self._subject,
            )
        return (yield from self._with_retries(partial(backlogs.measure, Feed(self._scope, found))))

    def _add(self, wanted: StoredFeed) -> Call[tuple[BucketCatalog, StoredFeed]]:
        """Add the wanted feed to the catalog, unless a feed of this name exists. Returns the
        catalog, and the new or existing feed. A feed that is being dropped is removed first."""
        # If the catalog does not fit the fence, ``load_repaired`` first marks its feeds as lost.
        catalog = yield from self._with_retries(partial(load_repaired, self._scope))
        while (stored := catalog.feed(self._name)) is None or stored.state == "dropping":
            if stored is not None:
                yield from self._finish_drop(catalog, stored)
            yield from self._check_level()
            catalog = yield from self._change(
                lambda it: it.with_feed(wanted, catalogs.new_version(self._scope))
            )
        return catalog, stored

    def _check_level(self) -> Call[None]:
        """Raise ``UpgradeRequired`` while the ring may still go back to the previous release."""
        if not self._is_upgraded():
            # In a worker process, the copy of the ring's topology may be out of date. A request to
            # raise the fence to 0 changes nothing, but brings that copy up to date.
            yield from self._with_retries(partial(raise_fence, self._scope, catalog_version=0))
        if not self._is_upgraded():
            raise errors.UpgradeRequired(
                "a feed needs a ring that can no longer go back to the previous release: upgrade "
                "all members, and run `python -m dynamokv finish-upgrade`"
            )

    def _is_upgraded(self) -> bool:
        record = self._session.running().state.ring.topology
        return record is not None and record.level > BASE_LEVEL

    def _raise_fence(self, catalog: BucketCatalog, stored: StoredFeed) -> Call[None]:
        """Raise the fence to the catalog's version. That fails if too many buckets have a fence,
        and then no writer has ever added a change to this feed. So a creation takes the feed out of
        the catalog again and raises the error, whereas a drop simply goes on."""
        try:
            yield from self._with_retries(partial(raise_fence, self._scope, catalog.version))
        except errors.UsageError:
            if stored.state != "dropping":
                yield from self._change(lambda it: it.without_feed(stored))
                raise

    def _build(self, feed: Feed) -> Call[BucketCatalog]:
        """Add the feed's fixed keys, copy the existing items, and mark the feed as ready.

        The fixed keys are those in which followers note their progress (each queue's floor and
        position), and the list of followers (the roster). They are added now, because a full ring
        would refuse new keys later.
        """
        values: dict[bytes, Any] = {it.floor: 0 for it in feed.queues}
        values |= {it.position: QueuePosition().encode() for it in feed.queues}
        values[feed.roster] = encode_roster([])
        yield from self._with_retries(
            lambda: together([calls.write(feed.scope, *it, version=0) for it in values.items()])
        )
        feed.wake_followers()
        if feed.stored.existing:
            yield from FeedCopy(self._session, feed, self._with_retries).run()
        catalog = yield from self._change(lambda it: it.with_feed_state(feed.stored, "ready"))
        yield from self._with_retries(checkpoint_of(feed).delete)
        if catalog.may_have_had_feed(self._name):
            yield from self._delete_keys(catalog)  # those of an earlier feed whose catalog was lost
        return catalog

    def drop(self, feed_id: int | None) -> Call[bool]:
        """Drop the feed, and return whether there was one. If ``feed_id`` is given, a feed with
        another id is not dropped."""

        def is_spared(catalog: BucketCatalog) -> bool:
            stored = catalog.feed(self._name)
            return stored is not None and feed_id not in (None, stored.id)

        yield from self._with_retries(partial(load_repaired, self._scope))
        catalog = yield from self._change(
            lambda it: it if is_spared(it) else it.with_feed_dropping(self._name)
        )
        if is_spared(catalog):
            return False
        if (stored := catalog.feed(self._name)) is not None:
            catalog = yield from self._finish_drop(catalog, stored)
        elif catalog.version:  # 0 would mean that the bucket has no catalog
            yield from self._delete_keys(catalog)
        yield from self._with_retries(partial(lift_if_unused, self._scope, catalog))
        return stored is not None

    def _finish_drop(self, catalog: BucketCatalog, stored: StoredFeed) -> Call[BucketCatalog]:
        """Stop the writers of a dropping feed, and remove it with its keys."""
        feed = Feed(self._scope, stored)
        feed.wake_followers()
        yield from self._raise_fence(catalog, stored)
        items = Pages(self._scope.of_any_kind())
        while not items.over:  # listing the items waits for those that transactions have locked
            yield from self._with_retries(partial(items.names, self._session))
        yield from self._delete_keys(catalog)
        yield from self._with_retries(checkpoint_of(feed).delete)
        return (yield from self._change(lambda it: it.with_feed_dropped(stored)))

    def _delete_keys(self, catalog: BucketCatalog) -> Call[None]:
        """Delete the keys of all feeds of this name that are dropped according to this catalog. A
        feed that was created since has an id above the catalog's version, and is spared."""
        # ``rows`` is the reserved bucket with the keys of all feeds. There, the partition keys of
        # this name's feeds begin with ``stem``, and go on with the feed's id in hexadecimal.
        rows, stem = place_of_feeds(self._scope, self._name)
        present = catalog.feed(self._name)
        spared = present.id if present and present.state != "dropping" else None
        by_full_name = rows.of_all_buckets()  # takes keys that include their bucket's prefix

        def is_ended(key: bytes) -> bool:
            partition_key, _ = split_item(key)
            id = int(partition_key.removeprefix(stem.encode())[:ID_DIGITS], 16)
            return id <= catalog.version and id != spared

        pages = Pages(rows, stem, of_items=True)
        while not pages.over:
            keys = yield from self._with_retries(partial(pages.names, self._session))
            if ended := [*filter(is_ended, keys)]:
                yield from self._with_retries(partial(delete_keys, by_full_name, ended))
                # A pause of no length, which raises if the timeout has passed.
                yield from self._with_retries.wait(0.0, "some of its backlog is deleted")

    def _change(self, step: Callable[[BucketCatalog], BucketCatalog]) -> Call[BucketCatalog]:
        """Replace the catalog by ``step(catalog)``, with retries, and return that."""
        return self._with_retries(partial(catalogs.change, self._scope, step))

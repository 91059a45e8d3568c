"""Enforces ``max_backlog``, the *bound* of a feed: writers give the feed up before it fills the
ring.

The changes that no follower has acknowledged, the *backlog*, are stored in the ring, and would fill
it if nobody read them. A feed that is given up is *lost*, like a replication slot beyond Postgres's
``max_slot_wal_keep_size``. Its followers get ``FeedGap``, and its records are deleted.

Rules:
    - A writer stops adding changes only after it has read in the bucket's catalog (the definitions
      of its indexes and feeds) that the feed is lost. So no follower misses a change without
      noticing.
    - A ring may fill up before the backlog reaches the bound. So in a full ring, a feed that has a
      backlog and no follower is given up too. If the feed has a follower, writes are refused until
      that follower has made room by acknowledging changes.
    - Copies of existing items do not count towards the bound. ``create_feed`` adds them before a
      follower starts, and the bucket's size bounds them.
    - Writers check the size of the backlog now and then. If such a check fails, the write still
      succeeds, and a later write checks again.
"""

from __future__ import annotations

from contextlib import suppress
from math import inf
from typing import Final

from dynamokv import errors, limits
from dynamokv.api.atomic import bucket_catalog as catalogs
from dynamokv.api.atomic.bucket_catalog import BACKLOG_BYTES_MIN
from dynamokv.api.feeds.backlogs import measure, sampled_bytes
from dynamokv.api.feeds.queues import Feed, RecordPages
from dynamokv.api.feeds.rosters import assignment, live_followers
from dynamokv.api.plumbing.calls import Call
from dynamokv.util.logs import get_logger

CHECK_MS: Final = 1000
"""The timeout for each request of a check of the backlog. It is short, because the caller of a
write waits for the check."""

SWEEP_SECONDS: Final = 2.0
"""If a full ring refuses a write, and a feed is given up for that reason, the writer deletes the
feed's records for this long before it tries again. The remaining records are deleted in the
background."""

_log = get_logger("dynamokv.feeds")


def check(cached: Feed) -> Call[None]:
    """Give up a feed whose backlog is above its bound. ``cached`` is the writer's own view of the
    feed. If the feed is lost, ``cached.is_kept`` is cleared, no matter which writer has given the
    feed up."""
    with suppress(errors.DynamoKVError):
        feed = yield from _reloaded(cached)
        if feed.is_kept and (yield from sampled_bytes(feed)) > feed.stored.max_backlog:
            yield from _give_up(feed, f"its backlog is above {feed.stored.max_backlog:,} bytes")
            cached.in_background(_sweep(cached, inf))
        cached.is_kept = feed.is_kept


def give_up_if_forgotten(cached: Feed) -> Call[None]:
    """In a full ring, give up a feed if it has a backlog, and one of its queues has no follower."""
    with suppress(errors.DynamoKVError):
        feed = yield from _reloaded(cached)
        if feed.is_kept:
            # For each queue, the follower that is to read it, or None.
            readers = assignment((yield from live_followers(feed)), len(feed.queues))
            if all(readers) or (yield from measure(feed)).size_bytes < BACKLOG_BYTES_MIN:
                return
            yield from _give_up(feed, "the ring is full, and nobody follows the feed")
        cached.is_kept = False
        try:
            yield from _sweep(cached, cached.scope.clock.monotonic() + SWEEP_SECONDS)
        finally:
            cached.in_background(_sweep(cached, inf))


def _reloaded(cached: Feed) -> Call[Feed]:
    """The same feed as the catalog has it now, with a short timeout."""
    # A feed's ``items`` has the settings for calls on the bucket whose changes it delivers.
    bucket = cached.items._replace(budget_ms=CHECK_MS)
    stored = (yield from catalogs.load(bucket)).same_feed(cached.stored)
    # A feed that is gone from the catalog has no followers, as after a drop.
    return Feed(bucket, stored or cached.stored._replace(state="dropping"))


def _give_up(feed: Feed, reason: str) -> Call[None]:
    yield from catalogs.change(feed.items, lambda it: it.with_feed_state(feed.stored, "lost"))
    feed.is_kept = False
    feed.wake_followers()
    _log.warning(
        "the feed %r of the bucket %r is lost, because %s. Writers go on without it: call "
        "drop_feed(), and create it again with existing=True if it is still needed",
        feed.stored.name,
        feed.items.bucket,
        reason,
    )


def _sweep(feed: Feed, until: float) -> Call[None]:
    """Delete the records of a lost feed, but stop at the monotonic time ``until``. Any records that
    remain are deleted when the feed is dropped."""
    for queue in feed.queues:
        start = (yield from feed.position_of(queue)).start
        pages = RecordPages(queue.records, start, size=limits.CALLS_AT_ONCE)
        while not pages.over and feed.scope.clock.monotonic() < until:
            yield from feed.delete(queue, (yield from pages.names()))

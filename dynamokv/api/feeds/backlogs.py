"""Measures the backlogs of feeds: the changes that no follower has acknowledged yet.

A feed stores its changes in several *queues* of *records*, one record for each commit that touches
the queue. A backlog may have millions of records, too many to list. So only the first page of each
queue is counted. The rest is estimated from *samples*: writers note a few randomly chosen records
in a second, short list. The larger a record is, the more likely it is to be chosen. Because the
list of samples is short, the cost hardly grows with the backlog.

Rule: the first record of a backlog is confirmed by reading it. After a fault or a change of the
topology, a listing also names deleted records, until their tombstones are collected. If those were
counted, a feed whose changes are all acknowledged would seem to fall further and further behind.
"""

from __future__ import annotations

from typing import Final

from dynamokv import limits
from dynamokv.api.atomic import bucket_catalog as catalogs
from dynamokv.api.atomic.bucket_catalog import FeedState
from dynamokv.api.feeds.queues import Feed, FeedQueue, RecordList, RecordName, RecordPages
from dynamokv.api.feeds.rosters import live_followers
from dynamokv.api.indexes.index_listing import all_catalogs
from dynamokv.api.plumbing.atomic_batch import PLAIN, all_done, ask_all
from dynamokv.api.plumbing.atomic_request import ask
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.concurrent_calls import together
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.causality.hlc import wall_ms_of
from dynamokv.util.classes import NamedTuple
from dynamokv.util.durations import Duration
from dynamokv.wire.messages.atomic import Action

COUNTED_RECORDS: Final = limits.RANGE_ROWS_MAX
"""Records of each queue that are counted one by one."""


class FeedInfo(NamedTuple):
    """A feed with its backlog, as ``create_feed`` and ``feeds`` return it. Above about 1,000 writes
    for each queue, ``changes`` and the size are estimates. For a full backlog, the size may be off
    by about 6 % of ``max_backlog``. For a backlog that is a tenth full, it may be off by about 2 %
    of ``max_backlog``.

    Attributes:
        bucket, name: the feed's bucket, and its own name.
        id: distinguishes the feed from earlier and later feeds of the same name. Pass it to
            ``bucket.changes`` as ``feed_id``.
        state: "building", "ready", "lost" or "dropping". A lost feed lacks changes.
        queues, max_backlog: as in ``create_feed``.
        changes, size_bytes: the number and the size of the changes that are not acknowledged.
        age: the age in seconds of the oldest change that is not acknowledged; 0 if there is none.
        share: the size of the backlog as a fraction of ``max_backlog``. Copies of existing items do
            not count. At 1, the feed is lost.
        followers: the number of followers whose lease has not ended.
    """

    bucket: str
    name: str
    id: int
    state: FeedState
    queues: int
    max_backlog: int
    changes: int
    size_bytes: int
    age: float
    share: float
    followers: int


class _Amount(NamedTuple):
    """The backlog of one queue, either of changes or of copies of existing items. ``oldest`` is the
    time of its first record by the ring's hybrid logical clock, or 0 if it has no record."""

    is_copy: bool
    size_bytes: int
    changes: float
    oldest: int


def feeds_of(scope: Scope, timeout: Duration | None) -> Call[list[FeedInfo]]:
    """The feeds of the bucket with these settings, the oldest first."""
    scope = scope._replace(budget_ms=scope.budget_of(timeout))
    catalog = yield from catalogs.load(scope)
    return (yield from together([measure(Feed(scope, it)) for it in catalog.feeds]))


def all_feeds(session: Access, scope: Scope) -> Call[list[FeedInfo]]:
    """The feeds of all buckets, sorted by bucket and name."""
    found: list[FeedInfo] = []
    for bucket, catalog in (yield from all_catalogs(session, scope)).items():
        items = scope.atomic(bucket, None, None)
        found += yield from together([measure(Feed(items, it)) for it in sorted(catalog.feeds)])
    return found


def measure(feed: Feed) -> Call[FeedInfo]:
    """The present backlog of a feed."""
    stored = feed.stored
    by_queue = yield from together([_amounts_in(feed, it) for it in feed.queues])
    amounts = [it for found in by_queue for it in found]
    now_ms = feed.scope.clock.wall_ms()
    oldest_ms = min([now_ms, *(wall_ms_of(it.oldest) for it in amounts if it.oldest)])
    return FeedInfo(
        bucket=feed.items.bucket,
        name=stored.name,
        id=stored.id,
        state=stored.state,
        queues=stored.queues,
        max_backlog=stored.max_backlog,
        changes=round(sum(it.changes for it in amounts)),
        size_bytes=sum(it.size_bytes for it in amounts),
        age=(now_ms - oldest_ms) / 1000,
        share=sum(it.size_bytes for it in amounts if not it.is_copy) / stored.max_backlog,
        followers=len((yield from live_followers(feed))),
    )


def sampled_bytes(feed: Feed) -> Call[int]:
    """Estimate the size of a backlog from the samples alone. Copies of existing items do not
    count."""

    def in_queue(queue: FeedQueue) -> Call[int]:
        position = yield from feed.position_of(queue)
        samples = yield from _samples(queue.samples, position.start)
        return sum(it.sample_weight for it in {*samples}.difference(position.done))

    return sum((yield from together([*map(in_queue, feed.queues)])))


def _amounts_in(feed: Feed, queue: FeedQueue) -> Call[list[_Amount]]:
    """Measure one queue. Returns two amounts: the changes, and the copies of existing items."""
    # A record's name begins with a time, its ``stamp``, and also tells its size (``weight``). The
    # queue's position says what is acknowledged: all records with stamps below ``start``, and those
    # in ``done``.
    position = yield from feed.position_of(queue)
    pages = RecordPages(queue.records, position.start, size=COUNTED_RECORDS)
    done = {*position.done}
    listed: list[RecordName] = []
    while not pages.over and len(listed) < COUNTED_RECORDS:
        names = [it for it in (yield from pages.names()) if it not in done]
        listed += names if listed else (yield from _from_first_existing(feed, queue, names))
    amounts = []
    # Add up the listed records exactly. For the records after them, each sample stands for
    # ``sample_weight`` bytes, and for a proportional number of changes.
    for is_copy, samples in (False, queue.samples), (True, queue.copy_samples):
        counted = [it for it in listed if it.is_copy == is_copy]
        rest = [] if pages.over else (yield from _samples(samples, listed[-1].stamp))
        rest = [it for it in rest if it > listed[-1]]
        size = sum(it.weight for it in counted) + sum(it.sample_weight for it in rest)
        changes = sum(it.changes * it.sample_weight / it.weight for it in rest)
        changes += sum(it.changes for it in counted)
        amounts.append(_Amount(is_copy, size, changes, counted[0].stamp if counted else 0))
    return amounts


def _from_first_existing(
    feed: Feed, queue: FeedQueue, listed: list[RecordName]
) -> Call[list[RecordName]]:
    """These records, without the deleted ones at their beginning. Usually the first record exists,
    so that one read is enough."""
    count = 1
    while listed:
        reads = {queue.records.key_of(it): PLAIN for it in listed[:count]}
        found = all_done((yield from ask_all(ask, feed.scope, reads, Action.READ, None)))
        for at, record in enumerate(found):
            if record.content:
                return listed[at:]
        listed = listed[count:]
        count = min(2 * count, limits.CALLS_AT_ONCE)
    return []


def _samples(samples: RecordList, start: int) -> Call[list[RecordName]]:
    return RecordPages(samples, start, size=limits.RANGE_ROWS_MAX).rest()

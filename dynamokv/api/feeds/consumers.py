"""A consumer of a feed: all that a follower does, except the waiting between two polls.

A feed has several queues, which its followers share. A queue holds *records*, each with changes of
one transaction. A poll asks the ``Roster``, the list of followers, which queues are this
follower's, lets a ``QueueReader`` read each, and merges their changes into one batch.

A reader chooses its part of the batch in ``read``, checks in ``confirm`` that no other follower has
taken its queue meanwhile, and hands the changes out in ``deliver``. Its ``taken`` then names their
records. Setting its ``is_behind`` makes it list its queue at the next ``read``.

A feed may be dropped or lost at any time, and then lacks changes: a *gap*. Only the bucket's
catalog (the definitions of its indexes and feeds) shows that.

Rules:
    - The catalog is read after the records, and before they are delivered. So no change that
      follows a gap is delivered, and an empty batch is never returned in place of the error that
      reports a gap.
    - A feed that was dropped and created again can be followed only by passing its id. Whatever the
      application has built from the earlier feed lacks the changes in between, and the application
      would not learn that otherwise.
    - A batch counts as delivered only at the very end of a poll. After an error or a cancellation,
      the next acknowledgement would otherwise acknowledge a batch that nobody has seen.
    - A queue whose owners do not answer holds up no other queue for more than a timeout.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from operator import attrgetter
from typing import Any, Final

from dynamokv import errors
from dynamokv.api.atomic import bucket_catalog as catalogs
from dynamokv.api.atomic.bucket_catalog import BucketCatalog, StoredFeed
from dynamokv.api.atomic.fences import load_repaired
from dynamokv.api.feeds.changes import Change
from dynamokv.api.feeds.lifecycle import check_bucket, check_id, check_name
from dynamokv.api.feeds.queue_readers import QueueReader
from dynamokv.api.feeds.queues import Feed, RecordName
from dynamokv.api.feeds.rosters import Roster
from dynamokv.api.plumbing.calls import Call, Scope, milliseconds
from dynamokv.api.plumbing.concurrent_calls import together
from dynamokv.util.durations import Duration

LEASE_MS_MIN: Final = 100
LEASE_MS_MAX: Final = 86_400_000
"""The limits of a follower's lease on its queues. A lease below the minimum would expire while it
is being renewed. The roster stores the length of a lease in 32 bits, and the maximum has to fit
there."""


class FeedConsumer:
    """One follower of a feed. The arguments are those of ``AtomicBucket.changes``.

    Attributes:
        feed_id: the id of the feed. If the caller has passed none, ``open`` sets it.
        feed, roster: set by ``open``.
    """

    feed: Feed
    roster: Roster

    def __init__(
        self,
        scope: Scope,
        name: str,
        feed_id: int | None,
        queues: Iterable[int] | None,
        lease: Duration,
    ) -> None:
        check_bucket(scope)
        check_name(name)
        check_id(feed_id)
        self._lease_ms = milliseconds("lease", lease)
        if not LEASE_MS_MIN <= self._lease_ms <= LEASE_MS_MAX:
            raise errors.UsageError(f"lease must be between 0.1 seconds and a day, not {lease!r}")
        self._wanted: Any = [*queues] if isinstance(queues, Iterable) else queues
        self._scope = scope
        self._readers: list[QueueReader] = []
        self.name = name
        self.feed_id = feed_id

    @property
    def is_open(self) -> bool:
        """Whether it has found its feed."""
        return bool(self._readers)

    @property
    def queues(self) -> list[int]:
        """The numbers of the queues that it reads."""
        numbers = sorted(self.roster.assigned) if self.is_open else []
        return [it for it in numbers if self._readers[it].has_queue]

    @property
    def has_news(self) -> bool:
        """Whether a poll has work to do, even without a new message from a writer."""
        return any(self._readers[it].has_news for it in self.roster.assigned)

    def open(self) -> Call[None]:
        """Find the feed, unless that is done. Raises ``FeedGap``, or ``UsageError``."""
        if self.is_open:
            return
        stored = yield from self._stored_feed()
        numbers = range(stored.queues)
        wanted = [*numbers] if self._wanted is None else self._wanted
        is_list = type(wanted) is list and {*map(type, wanted)} == {int}
        if not is_list or not {*wanted} <= {*numbers}:
            raise errors.UsageError(
                f"queues must be a list of numbers from 0 to {numbers[-1]}, or None for all, not "
                f"{errors.repr_of(wanted):.60}"
            )
        self.feed_id = stored.id
        self.feed = Feed(self._scope, stored)
        self.roster = Roster(self.feed, wanted, self._lease_ms)
        # ``roster.token`` is this follower's random id.
        self._readers = [QueueReader(self.feed, it, self.roster.token) for it in self.feed.queues]

    def note_record(self, queue: int, name: RecordName) -> None:
        """Have the next poll read a record that its writer has announced."""
        if queue in self.roster.assigned:
            self._readers[queue].named.add(name)

    def poll(self, *, is_full: bool = True) -> Call[list[Change[Any]]]:
        """The next batch, which may be empty. A batch that was not acknowledged comes again. With
        ``is_full``, all queues of this follower are listed. Otherwise only those are read that may
        have new records, for example because a writer has announced one."""
        self.forget()
        yield from self.open()
        roster = self.roster
        if is_full or self._scope.clock.monotonic() >= roster.due:
            yield from self._rebalance()
        readers = [self._readers[it] for it in sorted(roster.assigned)]
        for reader in readers:
            reader.is_behind |= is_full
        readers = [it for it in readers if it.has_news]
        failures: list[errors.DynamoKVError] = []

        def read(reader: QueueReader) -> Call[bool]:
            try:
                # A reader takes no queue away from a follower whose lease still runs (``live``).
                return (yield from reader.read(roster.live))
            except (errors.QuorumError, errors.Overloaded) as error:
                failures.append(error)
                return False

        have_batches = yield from together([*map(read, readers)])
        readers = [it for it, has_batch in zip(readers, have_batches, strict=True) if has_batch]
        if readers or is_full:
            # ``_stored_feed`` is called only so that it raises if the feed has a gap.
            checks: list[Call[Any]] = [self._stored_feed(), *(it.confirm() for it in readers)]
            yield from together(checks)
        batch = [change for it in readers for change in it.deliver()]
        if failures and not batch:
            raise failures[0]
        # By the version that each commit got for the key, and then in the order of its writes.
        return sorted(batch, key=attrgetter("_order"))

    def acknowledge(self) -> Call[bool]:
        """Acknowledge the last batch. Returns False if some of it will be delivered again."""
        return all((yield from together([it.acknowledge() for it in self._readers if it.taken])))

    def forget(self) -> None:
        """Let the last batch come again, unless it is acknowledged."""
        for reader in self._readers:
            reader.taken = []

    def leave(self) -> Call[None]:
        """Free the queues for other followers, if the ring answers. This acknowledges nothing."""
        self.forget()
        if self.is_open:
            with suppress(errors.DynamoKVError):
                yield from self.roster.leave()
                # Delete the records that were acknowledged earlier.
                yield from together([it.tidy() for it in self._readers])

    def _rebalance(self) -> Call[None]:
        yield from self.roster.refresh()
        for reader in self._readers:
            # The queue's previous follower may be gone now.
            reader.is_behind |= not reader.has_queue
        others = [it for at, it in enumerate(self._readers) if at not in self.roster.assigned]
        yield from together([it.hand_over() for it in others if it.has_queue])

    def _stored_feed(self) -> Call[StoredFeed]:
        """Look the feed up in the present catalog. Raises ``FeedGap`` if changes may be missing."""
        catalog = yield from catalogs.load(self._scope)
        feed = catalog.feed(self.name)
        # The bucket's *fence* is the lowest catalog version that the owners accept from a writer.
        # A feed's id is the catalog version that has added it, so the fence should not be lower.
        if feed and feed.state == "ready" and feed.id > catalogs.fence_of(self._scope):
            catalog = yield from load_repaired(self._scope)  # writers may have ignored the feed
            feed = catalog.feed(self.name)
        if feed is None or not feed.is_kept:  # writers add no changes to it
            raise self._missing(catalog, feed)
        is_first = self.feed_id is None and not catalog.may_have_had_feed(self.name)
        if self.feed_id != feed.id and not is_first:
            gap = errors.FeedGap(
                f"{self._subject} was made again, so what was built from an earlier one lacks "
                f"changes: empty that, store the id {feed.id} with it, and pass it as "
                f"changes({self.name!r}, feed_id=...) from now on"
            )
            gap.feed_id = feed.id
            raise gap
        return feed

    def _missing(self, catalog: BucketCatalog, feed: StoredFeed | None) -> errors.DynamoKVError:
        if feed and feed.state == "lost":
            return errors.FeedGap(
                f"{self._subject} is lost, by the bound of its backlog, a loss of data or a "
                "restore: empty what was built from it, call drop_feed(), and then "
                "create_feed(existing=True)"
            )
        is_catalog_lost = catalog.version < catalogs.fence_of(self._scope)
        had_one = feed or is_catalog_lost or catalog.may_have_had_feed(self.name)
        if had_one or self.feed_id is not None:
            return errors.FeedGap(
                f"{self._subject} was dropped, or is gone with a loss of data: empty what was "
                "built from it, and call create_feed(existing=True)"
            )
        return errors.UsageError(
            f"the bucket {self._scope.bucket!r} has the feeds {[it.name for it in catalog.feeds]}, "
            f"and not {self.name!r}: call create_feed()"
        )

    @property
    def _subject(self) -> str:
        return f"the feed {self.name!r} of the bucket {self._scope.bucket!r}"

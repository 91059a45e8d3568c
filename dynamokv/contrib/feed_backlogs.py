"""The backlogs of change feeds, for ``status``, the live page and Prometheus.

A feed's *backlog* consists of the changes that its followers have not acknowledged yet. A *reading*
is one measurement of all backlogs. It is a ``Call``: a generator that yields requests to the ring
and is sent their replies, so that a blocking and an asyncio handle can both run it.

Rules:
    - The topology (the ring's description of itself) has a version number, called a *fence*, for
      each bucket with feeds or stored indexes. Only those buckets are asked for their feeds.
      Creating a feed raises its bucket's fence. So after a reading that has found no feed, no
      request is sent until a fence changes.
    - A reading needs a majority of a key's owners, but Prometheus must get its metrics even while
      no majority is reachable. So a scrape gets the last reading with its age, and starts the next
      reading in the background.
"""

from __future__ import annotations

from contextlib import suppress
from math import inf
from typing import TYPE_CHECKING, Any, Final

from dynamokv.api.atomic.fences import raise_fence
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.concurrent_calls import together
from dynamokv.api.plumbing.handles import BaseStore
from dynamokv.errors import DynamoKVError
from dynamokv.wire.status import Status

if TYPE_CHECKING:
    from dynamokv.api.feeds.backlogs import FeedInfo

WARNING_SHARE: Final = 0.25
WARNING_AGE_SECONDS: Final = 3600
"""A feed counts as behind once its backlog reaches this share of ``max_backlog``, or its oldest
change reaches this age."""

READING_SECONDS: Final = 10.0
"""The least time between two readings, and the timeout of their requests."""


def is_behind(feed: FeedInfo) -> bool:
    """Whether a feed still records changes, and has a backlog that deserves a warning."""
    is_long = feed.share >= WARNING_SHARE or feed.age >= WARNING_AGE_SECONDS
    return is_long and feed.state in ("building", "ready")


def known_feeds(scope: Scope, timeout: float) -> Call[list[FeedInfo]]:
    """The feeds of all buckets with a fence, sorted by bucket."""
    if not (buckets := sorted(scope.catalogs.ring().fences)):
        return []
    from dynamokv.api.feeds.backlogs import feeds_of  # few programs need it

    calls = [feeds_of(scope.atomic(bucket, None, None), timeout) for bucket in buckets]
    return [feed for of_bucket in (yield from together(calls)) for feed in of_bucket]


class FeedBacklogs:
    """The last reading of all backlogs, which is renewed in the background."""

    def __init__(self) -> None:
        self._began = -inf  # when the latest reading was started
        self._last: tuple[list[FeedInfo], float] = [], -inf  # with the time at which it began
        self._fences_without_feeds: dict[bytes, int] = {}

    def figures(self, store: object, status: Status) -> dict[str, Any]:
        """The figures ``feeds`` and ``feeds_measured_ago``, to add to a store's metrics. The result
        is empty unless a reading has found a feed. This method never waits. ``status`` is what the
        store's ``status()`` has just returned."""
        if not isinstance(store, BaseStore):
            return {}
        ring = Internals(store)
        if (topology := ring.known_topology()) is None:
            return {}
        feeds, measured = self._last
        now = ring.clock.monotonic()
        is_outdated = topology.epoch < status["epoch"]  # an idle client hears of no new topology
        may_have_feeds = feeds or is_outdated or dict(topology.fences) != self._fences_without_feeds
        if may_have_feeds and now >= self._began + READING_SECONDS:
            self._began = now
            ring.start_in_background(self._read(ring.scope, now, is_outdated=is_outdated))
        by_feed = [feed._asdict() | {"behind": is_behind(feed)} for feed in feeds]
        return {"feeds": by_feed, "feeds_measured_ago": now - measured} if by_feed else {}

    def _read(self, scope: Scope, began: float, *, is_outdated: bool) -> Call[None]:
        with suppress(DynamoKVError):  # the last reading stays, and its age grows
            if is_outdated:  # raising a fence to 0 changes nothing, and fetches the topology
                yield from raise_fence(scope.atomic("", None, None), catalog_version=0)
            fences = scope.catalogs.ring().fences
            feeds = yield from known_feeds(scope, READING_SECONDS)
            self._last = feeds, began
            self._fences_without_feeds = {} if feeds else fences

"""Followers of the blocking and the asyncio API: a long poll over a ``FeedConsumer``.

A follower sleeps until a writer announces new records on the feed's channel (``wakeups.py``). That
message may be lost, so the follower also makes a *full poll* now and then, which lists all its
queues.

Rules:
    - An empty batch is returned only after a full poll within the same call. So an empty batch
      proves that all earlier changes of the follower's queues were delivered, and that no change is
      missing from the feed.
    - A follower keeps retrying while the ring has faults. It raises the ring's error only at its
      timeout.
    - A new ``for`` loop over a follower begins with the last batch again, unless that was
      acknowledged. The previous loop may have ended with an exception in the middle of that batch.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable
from functools import partial
from math import inf
from typing import Any, Final, Self

from dynamokv import errors
from dynamokv.api.atomic.pacing import (
    PAUSE_SECONDS_MAX,
    PAUSE_SECONDS_MIN,
    WARNING_SECONDS,
    within_rate,
)
from dynamokv.api.feeds.changes import Change
from dynamokv.api.feeds.consumers import FeedConsumer
from dynamokv.api.feeds.wakeups import Wakeups
from dynamokv.api.plumbing.calls import Call
from dynamokv.api.plumbing.drivers import seconds_to_wait
from dynamokv.api.plumbing.handles import BaseStore
from dynamokv.api.plumbing.polls.base import AsyncReceiver, BaseReceiver, BlockingReceiver
from dynamokv.util.backoff import Backoff
from dynamokv.util.durations import Duration
from dynamokv.util.interrupts import ignoring
from dynamokv.util.logs import get_logger

POLL_SECONDS: Final = 10.0
"""Time between two full polls. It bounds the delay if a writer dies before it wakes anyone."""

DEAF_POLL_SECONDS: Final = 0.25
"""Time between two full polls while the feed's channel does not work."""

_log = get_logger("dynamokv.feeds")


class BaseFollower[V = Any](BaseReceiver):
    """What both kinds of follower share. ``_intake`` is the ``Wakeups`` object that listens to the
    feed's channel. The base class closes it together with the follower."""

    _NOUN = "follower"
    _intake: Wakeups | None

    def __init__(
        self,
        store: BaseStore,
        name: str,
        feed_id: int | None,
        queues: Iterable[int] | None,
        lease: Duration,
    ) -> None:
        self._consumer = FeedConsumer(store._scope, name, feed_id, queues, lease)
        self._store = store
        self._now = store._scope.clock.monotonic
        self._polled_at = -inf  # when the last full poll began
        self._in_use = threading.Lock()

    @property
    def feed_id(self) -> int:
        """The id of the feed. Store it with what you build, and pass it to ``changes``."""
        if self._consumer.feed_id is None:
            raise errors.UsageError("the follower has not found its feed yet: use `async with`")
        return self._consumer.feed_id

    @property
    def queues(self) -> list[int]:
        """The numbers of the queues that this follower has read last. The list is empty if other
        followers have all the queues."""
        return self._consumer.queues

    def _describe(self) -> str:
        return f"{self._consumer.name!r} of {self._store!r}{', closed' * self._closed}"

    def _alone[T](self, call: Call[T]) -> Call[T]:
        """Run a call, or raise if another call of this follower is under way. The second call might
        otherwise acknowledge the batch of the first."""
        self._check_open()
        if not self._in_use.acquire(blocking=False):
            raise errors.UsageError(
                "a follower takes one call at a time: let each thread or task call changes()"
            )
        try:
            return (yield from call)
        finally:
            self._in_use.release()

    def _wakeups(self) -> Wakeups:
        """The listener of the present process. A forked child gets a new one."""
        scheduler = self._store._session.scheduler()
        if (wakeups := self._intake) is None or wakeups.scheduler is not scheduler:
            self._set_intake(wakeups := Wakeups(scheduler, self._consumer.feed.channel, self._now))
        return wakeups

    def _next(self, timeout: Duration | None) -> Call[list[Change[V]]]:
        """The body of ``get``: repeat ``_batch_by`` after each fault of the ring, until the
        timeout."""
        seconds = seconds_to_wait(timeout)
        until = inf if seconds is None else self._now() + seconds
        backoff = Backoff(PAUSE_SECONDS_MIN, PAUSE_SECONDS_MAX)
        warn_at = self._now() + WARNING_SECONDS

        # If a rate limit refuses a request, ``within_rate`` pauses by this, and repeats it.
        def wait_for_rate(seconds: float, reason: str) -> Call[None]:
            if self._now() + seconds > until:
                raise errors.RateLimited(seconds)
            yield seconds

        while True:
            try:
                return (yield from within_rate(self._batch_by(until), wait_for_rate))
            except (errors.QuorumError, errors.Overloaded) as error:
                # ``ClosedDuringWrite`` is a ``QuorumError`` too, but no retry helps a closed store.
                if isinstance(error, errors.HandleError) or self._now() >= until:
                    raise
                if self._now() >= warn_at:
                    warn_at = self._now() + WARNING_SECONDS
                    _log.warning("%r cannot read its feed, and tries again: %s", self, error)
            self._polled_at = -inf  # makes the next poll a full one
            yield max(0.0, min(backoff.take(), until - self._now()))  # a pause, in seconds

    def _batch_by(self, until: float) -> Call[list[Change[Any]]]:
        """Acknowledge, and poll until there is a batch, or this monotonic time has come. Between
        two polls, sleep until a writer announces a record, the next full poll is due, or the leases
        by which the followers share the queues need a look (``roster.due``)."""
        consumer = self._consumer
        yield from consumer.open()
        yield from consumer.acknowledge()
        has_polled_all = False
        while True:
            self._check_open()
            wakeups = self._wakeups()
            news = wakeups.take()
            for queue, name in filter(None, news):
                consumer.note_record(queue, name)
            pause = POLL_SECONDS if wakeups.is_reliable else DEAF_POLL_SECONDS
            began = self._now()
            # None among the news says that anything may have changed.
            if None in news or (began >= until and not has_polled_all):
                self._polled_at = -inf
            is_full = began >= self._polled_at + pause
            batch = yield from consumer.poll(is_full=is_full)
            if is_full:
                self._polled_at = began
                has_polled_all = True
            if batch or (has_polled_all and self._now() >= until):
                return batch
            due = min(until, self._polled_at + pause, consumer.roster.due)
            if not consumer.has_news and (seconds := due - self._now()) > 0:
                yield from self._wait(wakeups.scheduler, partial(wakeups.wait, seconds))


class Follower[V = Any](BaseFollower[V], BlockingReceiver[list[Change[V]]]):
    """Reads a feed, as returned by ``bucket.changes(name)``. Iterate over it for batches of
    changes, or call ``get``. Asking for a batch acknowledges the one before."""

    def __init__(self, store: BaseStore, *arguments: Any) -> None:
        super().__init__(store, *arguments)
        store._run(self._consumer.open())

    def get(self, timeout: Duration | None = None) -> list[Change[V]]:
        """Acknowledge the last batch, and return the next one. A batch has up to a few hundred
        changes from each queue. The changes of one key are in the order in which they were made.

        Args:
            timeout: seconds to wait for a change; None waits without limit. Each request also has
                the bucket's timeout.

        Returns:
            The changes. The list is empty if the follower's queues had none until the timeout.

        Raises:
            FeedGap: the feed is lost or dropped, or was made again.
            QuorumError, Overloaded: a fault of the ring has lasted until the timeout.
            HandleError: the follower or its store is closed.
        """
        batch: list[Change[V]] = self._store._run(self._alone(self._next(timeout)))
        return batch

    def acknowledge(self) -> bool:
        """Acknowledge the last batch now. Returns False if another follower has taken one of its
        queues, and so gets those changes again. After an error, the batch may come again too."""
        is_done: bool = self._store._run(self._alone(self._consumer.acknowledge()))
        return is_done

    def close(self) -> None:
        """Free the queues for other followers, and end any loop over this one. It acknowledges
        nothing. Any thread may call this."""
        super().close()
        # Give up the lease on the queues, with two exceptions: in a forked child, the lease belongs
        # to the parent, and a closed store can send no request.
        scheduler = self._intake and self._intake.scheduler
        if scheduler and not scheduler.is_inherited and scheduler.may_wait():
            with ignoring(errors.HandleError):
                self._store._run(self._consumer.leave())

    def __iter__(self) -> Self:
        self._consumer.forget()  # the last batch comes again, unless it was acknowledged
        return self


class AsyncFollower[V = Any](BaseFollower[V], AsyncReceiver[list[Change[V]]]):
    """Reads a feed, as returned by ``bucket.changes(name)`` in the asyncio API. It is like
    ``Follower``, with ``async with`` and ``async for``. A cancelled call loses no change."""

    async def get(self, timeout: Duration | None = None) -> list[Change[V]]:
        """Acknowledge the last batch, and return the next one, as ``Follower.get`` does."""
        batch: list[Change[V]] = await self._store._run(self._alone(self._next(timeout)))
        return batch

    async def acknowledge(self) -> bool:
        """Acknowledge the last batch now, as ``Follower.acknowledge`` does."""
        is_done: bool = await self._store._run(self._alone(self._consumer.acknowledge()))
        return is_done

    def close(self) -> None:
        """Like ``aclose``, but free the queues in the background. Any thread may call this."""
        super().close()
        if self._intake and not self._intake.scheduler.is_inherited:
            self._consumer.feed.in_background(self._consumer.leave())

    async def aclose(self) -> None:
        """Free the queues for other followers, and end any loop over this one. It acknowledges
        nothing."""
        super().close()
        if self._intake and not self._intake.scheduler.is_inherited:
            with ignoring(errors.HandleError):
                await self._store._run(self._consumer.leave())

    def __aiter__(self) -> Self:
        self._consumer.forget()  # as in ``Follower.__iter__``
        return self

    async def __aenter__(self) -> Self:
        await self._store._run(self._alone(self._consumer.open()))
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.aclose()

"""Long polling: the subscriptions of one process to watched keys, or to channels.

A process may follow 100,000 names, so it cannot keep a request open for each. Instead, all
subscriptions of one kind (keys or channels) share a session with a member, and one poll. The member
answers when it has news, or after the *hold* time. Each subscription has a number in the session,
its ``handle``.

Silence could mean "no change" or "cut off". So each answer also *confirms* a time: no write that
was acknowledged before then is missing. That time holds for all subscriptions except those that are
*behind*: the new ones, and those that the answer lists in ``behind``.

The ``Poller`` builds each poll, and checks that no answer was lost. This module sets the timers,
and tells the subscribers. Everything here runs on the *scheduler*, the event loop of the member or
client, except ``PollSubscription.confirmed``.

Rules:
    - After any failure a new session begins, with all subscriptions. Subscribers are told, and get
      their present state again.
    - If nothing confirms a subscription, its subscriber is told for how long (``on_silence``). That
      time is counted in runs of a periodic check, and not by the clock, so a process that was
      paused does not blame the ring.
    - A refusal for a rate limit or for lack of room fails only the subscriptions that are new. The
      others wait, and are sent again.
    - Quiet subscriptions cost nothing: one timer serves all of them.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable
from functools import partial
from itertools import repeat
from math import inf
from typing import Any, Final, Protocol

from dynamokv.api.plumbing.replies import error_of
from dynamokv.api.plumbing.sessions.scheduler import Scheduler, Timer
from dynamokv.errors import ClosedError, DynamoKVError, Overloaded, RateLimited, UsageError
from dynamokv.protocol.extensions.polls.poller import Poller
from dynamokv.runtime.threads.thread import CLOSED
from dynamokv.util.backoff import Backoff
from dynamokv.wire import messages as m
from dynamokv.wire.messages.polls import PollKind

SUBSCRIPTIONS_MAX: Final = 100_000
"""The most subscriptions of one process to keys, and also the most to channels. All of them are
sent again after a failure, which takes some seconds at this number."""

HOLD_SECONDS: Final = 0.5
"""For how long the member keeps a poll waiting, unless a subscription asks for less."""

CHANNEL_HOLD_SECONDS_MAX: Final = 2.0
"""A listener of a channel may ask for a hold time up to this. It then notices a fault later."""

CHECK_SECONDS: Final = 0.25
"""Time between two checks for subscriptions that are not confirmed."""

SILENT_SECONDS: Final = 3 * HOLD_SECONDS
"""A confirmation older than this counts as silence. In a healthy ring it is at most two hold times
old, because the owners may hold back their answer to the member for one hold time, and the member
may hold back its answer to this process for another."""

BACKOFF_SECONDS: Final = (0.02, 0.5)
"""The first and the longest pause before a new session."""


class Subscriber(Protocol):
    """What a subscription reports to. The methods run on the scheduler, and must not block."""

    def on_record(self, subscription: PollSubscription, record: bytes, seal: bytes) -> None:
        """News has arrived: a key's record, or an event of a channel. ``seal`` is the keyed
        checksum of the record's context; empty if the answer has none."""

    def on_restart(self, subscription: PollSubscription) -> None:
        """A new session begins. News since the last record may have been lost."""

    def on_silence(self, subscription: PollSubscription) -> None:
        """``subscription.silence`` has grown."""

    def on_error(self, subscription: PollSubscription, error: DynamoKVError) -> None:
        """The subscription has ended: it was refused, or the member or client was closed."""


class PollSubscription:
    """One name that a subscriber follows.

    Attributes:
        started: whether it has had a record.
        silence: for how many seconds it has been overdue for a confirmation; 0 if it is not.
    """

    def __init__(
        self, subscriptions: Subscriptions, handle: int, hold: float, subscriber: Subscriber
    ) -> None:
        self.handle = handle
        self.hold = hold
        self.subscriber = subscriber
        self.started = False
        self.silence = 0.0
        self._subscriptions = subscriptions
        # While it is behind, the last time that was confirmed for it; otherwise None.
        self._confirmed: float | None = -inf

    @property
    def confirmed(self) -> float:
        """The subscriber has been told all that was acknowledged before this time of the monotonic
        clock. Any thread may read it, and should do so before it reads the state that the
        subscriber has received."""
        # Read first, because the session's time advances only after ``fall_behind`` was called.
        shared = self._subscriptions.confirmed
        own = self._confirmed
        return shared if own is None else own

    def fall_behind(self) -> None:
        """Freeze this subscription's confirmed time, so that it no longer follows the session's."""
        self._confirmed = self.confirmed

    def catch_up(self) -> None:
        """Let this subscription's confirmed time follow that of the session again."""
        self._confirmed = None

    def cancel(self) -> None:
        """End the subscription, unless it has ended."""
        self._subscriptions.drop(self)


class Subscriptions:
    """A process's session for all its watched keys, or for all its channels. It polls for as long
    as it has subscriptions.

    Args:
        now: the monotonic clock of the process.

    Attributes:
        confirmed: the time that the last answer has confirmed.
        why_silent: the last failure of a poll, for error texts; empty after an answer.
    """

    def __init__(self, scheduler: Scheduler, kind: PollKind, now: Callable[[], float]) -> None:
        self.confirmed = -inf
        self.why_silent = ""
        self._scheduler = scheduler
        self.now = now
        self._hold_max = CHANNEL_HOLD_SECONDS_MAX if kind is PollKind.CHANNELS else HOLD_SECONDS
        self._poller = Poller(kind, scheduler.rng)
        self._last_handle = 0
        self._all: dict[int, PollSubscription] = {}
        self._holds: Counter[float] = Counter()  # how many subscriptions ask for each hold time
        self._behind: dict[int, PollSubscription] = {}
        # The handles that have had no record in this session.
        self._unreported: set[int] = set()
        # The handles that the last answer has named as behind.
        self._lagging: set[int] = set()
        self._silent: list[PollSubscription] = []
        self._answers: deque[tuple[m.Poll, m.News | m.Failed]] = deque()
        self._backoff = Backoff(*BACKOFF_SECONDS)
        self._next_poll: Timer | None = None
        self._next_check: Timer | None = None
        # ``on_close`` is an ordered set of the callbacks that run when the scheduler closes.
        scheduler.on_close[lambda: self._end_all(ClosedError(CLOSED))] = None

    def add(
        self, name: bytes, subscriber: Subscriber, hold: float = HOLD_SECONDS
    ) -> PollSubscription:
        """Subscribe to a name. In a healthy ring, the subscription's ``confirmed`` time is at most
        twice ``hold`` seconds old.

        Raises:
            ClosedError: the member or client was closed.
            Overloaded: this process has too many subscriptions.
        """
        if self._scheduler.closed:
            raise ClosedError(CLOSED)
        if len(self._all) >= SUBSCRIPTIONS_MAX:
            raise Overloaded(
                f"this process has reached its limit of {SUBSCRIPTIONS_MAX:,} watched keys or "
                "subscribed channels: close those that are no longer needed"
            )
        self._last_handle = handle = self._last_handle + 1
        subscription = PollSubscription(self, handle, min(hold, self._hold_max), subscriber)
        self._all[handle] = self._behind[handle] = subscription
        self._unreported.add(handle)
        self._holds[subscription.hold] += 1
        self._poller.add(handle, name)
        self._poll_after(0.0)
        if self._next_check is None:
            self._next_check = self._scheduler.call_later(CHECK_SECONDS, self._check)
        return subscription

    def drop(self, subscription: PollSubscription) -> None:
        """End a subscription, unless it has ended."""
        handle = subscription.handle
        if self._all.pop(handle, None) is not None:
            subscription.fall_behind()
            self._behind.pop(handle, None)
            self._unreported.discard(handle)
            self._holds[subscription.hold] -= 1
            if not self._holds[subscription.hold]:
                del self._holds[subscription.hold]
            self._poller.drop(handle)

    def renew(self, subscription: PollSubscription, successor: PollSubscription) -> None:
        """Let a subscription continue in place of a later one for the same name, which has just had
        its first record. So listeners can keep their reference to the earlier one."""
        self.drop(subscription)
        subscription.handle = handle = successor.handle
        subscription.hold = successor.hold
        subscription.silence = 0.0
        self._all[handle] = self._behind[handle] = subscription

    def _poll_after(self, seconds: float) -> None:
        if self._next_poll is None:
            self._next_poll = self._scheduler.call_later(seconds, self._poll)

    def _poll(self) -> None:
        self._next_poll = None
        poll = self._poller.next_poll(self.now(), min(self._holds, default=HOLD_SECONDS))
        if poll is not None:
            self._scheduler.poll(poll, _Answer(partial(self._queue_answer, poll)))

    def _queue_answer(self, poll: m.Poll, answer: m.News | m.Failed) -> None:
        """Handle an answer later, because the protocol code that delivers it is still running.
        Timers of one moment may run in any order, and answers out of order would end the session:
        hence the queue."""
        self._answers.append((poll, answer))
        self._scheduler.call_later(0.0, lambda: self._on_answer(*self._answers.popleft()))

    def _on_answer(self, poll: m.Poll, answer: m.News | m.Failed) -> None:
        if not self._poller.awaits(poll):
            return
        if isinstance(answer, m.Failed):
            self._on_failure(poll, answer)
        elif (confirmed := self._poller.answered(poll, answer)) is None:
            self._restart("an answer of the member was lost")
        else:
            self._on_news(answer, confirmed)
            # One round of the loop later, so that the callers who were woken go first.
            self._scheduler.call_later(0.0, partial(self._poll_after, 0.0))

    def _on_news(self, news: m.News, confirmed: float) -> None:
        self.why_silent = ""
        self._backoff.reset()
        for handle, record, seal in zip(news.handles, news.records, news.seals or repeat(b"")):  # noqa: B905
            if subscription := self._all.get(handle):
                self._unreported.discard(handle)
                subscription.started = True
                subscription.subscriber.on_record(subscription, record, seal)
        lagged_before = self._lagging
        self._lagging = set(news.behind)
        for handle in news.behind:
            if subscription := self._all.get(handle):
                subscription.fall_behind()
                self._behind[handle] = subscription
        self.confirmed = confirmed
        # A subscription catches up if the member no longer names it as behind, and it has had its
        # first record of this session.
        for handle in lagged_before.union(news.handles) - self._lagging:
            if handle in self._behind and handle not in self._unreported:
                self._behind.pop(handle).catch_up()

    def _on_failure(self, poll: m.Poll, failed: m.Failed) -> None:
        # After a refusal for overload, ``_poller.refused`` takes the poll back, so that the session
        # goes on. It returns False if a later poll is under way already. In that case a new session
        # has to begin.
        error = error_of(failed)
        if isinstance(error, UsageError):
            self._poller.restart()
            self._end_all(error)
        elif isinstance(error, Overloaded) and self._poller.refused(poll):
            self.why_silent = str(error)
            for handle in poll.handles:
                if (subscription := self._all.get(handle)) and not subscription.started:
                    self._end(subscription, error)
            if any(handle in self._all for handle in poll.handles):
                is_limited = isinstance(error, RateLimited)
                self._poll_after(failed.retry_after_seconds if is_limited else BACKOFF_SECONDS[1])
            else:
                self._poll_after(0.0)
        else:
            self._restart(failed.detail)

    def _restart(self, why: str) -> None:
        self.why_silent = why
        self._poller.restart()
        self._behind = dict(self._all)
        self._unreported = set(self._all)
        for subscription in list(self._all.values()):
            subscription.fall_behind()
            subscription.subscriber.on_restart(subscription)
        self._poll_after(self._backoff.take() * (0.5 + self._scheduler.rng.random()))

    def _check(self) -> None:
        """Tell the subscribers whose confirmations are overdue."""
        # If all subscriptions allow a longer hold time, confirmations are that much rarer.
        hold_factor = max(1.0, min(self._holds, default=0.0) / HOLD_SECONDS)
        oldest = self.now() - SILENT_SECONDS * hold_factor
        suspects = self._all if self.confirmed < oldest else self._behind
        silent = [it for it in suspects.values() if it.confirmed < oldest]
        for subscription in set(self._silent).difference(silent):
            subscription.silence = 0.0
        self._silent = silent
        for subscription in silent:
            subscription.silence += CHECK_SECONDS
            subscription.subscriber.on_silence(subscription)
        self._next_check = None
        if self._all:
            self._next_check = self._scheduler.call_later(CHECK_SECONDS, self._check)

    def _end(self, subscription: PollSubscription, error: DynamoKVError) -> None:
        if subscription.handle in self._all:
            self.drop(subscription)
            subscription.subscriber.on_error(subscription, error)

    def _end_all(self, error: DynamoKVError) -> None:
        for subscription in list(self._all.values()):
            self._end(subscription, error)


class _Answer:
    """Stands in for the future to which the runtime gives a poll's answer, and passes that answer
    to a callback. It is never ``done``, because the runtime skips a future that is."""

    def __init__(self, on_answer: Callable[[Any], None]) -> None:
        self._on_answer = on_answer

    def done(self) -> bool:
        return False

    def set_result(self, result: m.Message, /) -> None:
        self._on_answer(result)

    def set_exception(self, exception: Exception, /) -> None:
        self.set_result(m.Failed.because(0, m.FailedCode.UNAVAILABLE, str(exception)))

"""The inbox of one subscriber: a queue of the messages that it has received.

The *scheduler*, which runs the store's background work, puts messages in, and any thread takes them
out. Two kinds of caller wait here, each with a future. *Getters* wait for a message, and *adders*
wait until the ring has confirmed the subscriptions to their channels.

Rules:
    - A full inbox drops its oldest message, so the scheduler never waits for the application.
    - If a message may have been lost, the next message of any channel is *marked*, and so is the
      next message of the channel that had the loss. The application sees this as
      ``Message.missed``.
    - A caller that waits is only woken, and takes its message itself. So a call that is cancelled
      or interrupted loses nothing.
    - A wait that times out returns "no message", unless the ring has ended a subscription, or has
      not confirmed it for the store's timeout. The caller then gets an error, so that it does not
      take an outage for a quiet channel.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Iterable
from functools import partial
from typing import Final

from dynamokv import limits
from dynamokv.api.channels.subscribed import Channels
from dynamokv.api.plumbing.calls import Key, Scope
from dynamokv.api.plumbing.drivers import Future, settle
from dynamokv.api.plumbing.polls.subscriptions import PollSubscription
from dynamokv.api.plumbing.sessions.scheduler import Action, Scheduler, Timer
from dynamokv.errors import ClosedError, DynamoKVError, Unavailable
from dynamokv.wire.messages.channels import GAP, SUBSCRIBED

MESSAGES_MAX: Final = 10_000
"""The maximum number of messages in one inbox. A busy publisher sends this many in about a
second."""

BYTES_MAX: Final = 16 * limits.MiB
"""The maximum total size of the messages in one inbox. It leaves room for a burst of large
values."""

CLOSED: Final = "this subscription was closed"

SILENT: Final = "the owners of a channel have not confirmed the subscription for {:.1f} s"


class InboxChannel:
    """The state of one channel in one inbox. All inboxes of a process share one subscription to the
    channel, and this object is a listener of that subscription.

    Attributes:
        add_calls: the number of calls that have added the channel, and have not failed.
        is_wanted: the application has not removed it.
        is_listening: it is registered with the process's ``Channels``, which calls its ``on_``
            methods.
        is_confirmed: the ring has confirmed its subscription at least once.
        error: the reason why the ring has ended its subscription. It is cleared when the
            subscription is confirmed again.
        has_gap: messages may be missing before the next message that is put into the queue.
        has_dropped: messages are missing before the next message that is taken from the queue.
        adders: the calls that wait for its confirmation. Only the scheduler uses them.
    """

    def __init__(self, inbox: Inbox, name: bytes, channel: Key) -> None:
        self.name = name
        self.channel = channel
        self.add_calls = 0
        self.is_wanted = True
        self.is_listening = self.is_confirmed = self.has_gap = self.has_dropped = False
        self.error: DynamoKVError | None = None
        self.adders: dict[Future, None] = {}
        self._inbox = inbox
        self._subscription: PollSubscription | None = None

    def on_state(self, subscription: PollSubscription, record: bytes, seal: bytes) -> None:
        """The subscription reports a record: a message, ``GAP`` if messages may have been lost, or
        ``SUBSCRIBED``, the ring's confirmation. ``seal`` matters only to listeners of keys."""
        self._subscription = subscription
        if record == GAP:
            self._inbox.note_gap(self)
        elif record != SUBSCRIBED:
            self._inbox.put(self, record)
        elif not self.is_confirmed or self.error:
            self.is_confirmed = True
            self.error = None
            self._inbox.on_confirmed(self)

    def on_silence(self, seconds: float, why: str) -> None:
        """The ring has not confirmed the subscription for ``seconds``. If that is too long, give
        the waiting callers an error."""
        if seconds >= self._inbox.patience:
            self._inbox.fail(self, self._silent(seconds, why))

    def on_error(self, error: DynamoKVError) -> None:
        """The subscription has ended."""
        self.is_listening = False
        self.error = error
        self._subscription = None
        if self.is_confirmed:
            self._inbox.note_gap(self)
        self._inbox.fail(self, error)

    def trouble(self) -> DynamoKVError | None:
        """The error that keeps the channel's messages from arriving now, or None if there is
        none."""
        if self._subscription and self._subscription.silence >= self._inbox.patience:
            return self._silent(self._subscription.silence, "")
        return self.error

    def _silent(self, seconds: float, why: str) -> DynamoKVError:
        return Unavailable(
            needed=1, got=0, failed=[why] if why else [], detail=SILENT.format(seconds)
        )


class Inbox:
    """The messages of some channels. A future gets True when its caller can go on, False at its
    timeout, or an error.

    Args:
        inherited: the channels of the same subscriber in the parent of this forked process.

    Attributes:
        patience: seconds of silence after which callers get an error.
    """

    def __init__(self, scheduler: Scheduler, scope: Scope, inherited: dict[bytes, Key]) -> None:
        self.scheduler = scheduler
        self.patience = scope.budget_ms / 1000
        self._now = scope.clock.monotonic
        # The mutex guards the attributes from here to ``_is_closed``, and each channel's
        # ``has_gap`` and ``has_dropped``. It is reentrant, because a signal handler may use the
        # inbox while the interrupted code holds the mutex.
        self._mutex = threading.RLock()
        self._sources = {
            name: InboxChannel(self, name, channel) for name, channel in inherited.items()
        }
        # Each message as its channel, its record, and whether it is marked.
        self._queue: deque[tuple[InboxChannel, bytes, bool]] = deque()
        self._bytes = 0
        # As in ``InboxChannel``, but for the messages of any channel.
        self._has_gap = self._has_dropped = False
        self._is_closed = False
        # Only the scheduler uses these.
        self._getters: dict[Future, Timer | None] = {}
        self._adders: dict[Future, set[InboxChannel]] = {}
        self._troubled: dict[InboxChannel, None] = {}  # channels that have failed or were silent
        # The channels that the next getter subscribes to again.
        self._lapsed = list(self._sources.values())
        # An inherited channel counts as added and confirmed. It misses all messages until a getter
        # subscribes to it again, so it starts with a gap.
        for source in self._lapsed:
            source.add_calls = 1
            source.is_confirmed = source.has_gap = True

    # --- on any thread ----------------------------------------------------------------------------

    @property
    def channels(self) -> dict[bytes, Key]:
        """The channels by their names. This does not take the mutex, which may be locked forever in
        a forked child."""
        return {name: source.channel for name, source in self._sources.copy().items()}

    def add(self, channels: dict[bytes, Key], future: Future) -> Action:
        """Subscribe, and tell the future when all of these are confirmed. Returns a function
        that gives up waiting, and removes the channels that no other call has asked for."""
        with self._mutex:
            for name, channel in channels.items():
                self._sources.setdefault(name, InboxChannel(self, name, channel)).add_calls += 1
            sources = [self._sources[name] for name in channels]
        self.scheduler.post(partial(self._add, sources, future))
        return partial(self._give_up_adding, sources)

    def remove(self, names: Iterable[bytes]) -> None:
        """Unsubscribe from these channels, and discard their messages that are still queued."""
        with self._mutex:
            sources = [self._sources.pop(name) for name in names if name in self._sources]
            for source in sources:
                source.is_wanted = False
        self.scheduler.post_if_open(partial(self._unlisten, sources))

    def take(self) -> tuple[Key, bytes, bool] | None:
        """The channel and the record of the oldest message, and whether it is marked."""
        with self._mutex:
            while self._queue:
                source, record, is_marked = self._queue.popleft()
                self._bytes -= len(record)
                self._has_dropped |= is_marked
                if source.is_wanted:
                    missed = self._has_dropped or source.has_dropped
                    self._has_dropped = source.has_dropped = False
                    return source.channel, record, missed
        return None

    def note_dropped(self, name: bytes) -> None:
        """The message of this channel that was just taken has not reached the application."""
        with self._mutex:
            self._has_dropped = True
            if name in self._sources:
                self._sources[name].has_dropped = True

    def put_back(self, name: bytes, record: bytes, is_marked: bool) -> None:
        """The call that has just taken this message was interrupted. The next call gets it."""
        with self._mutex:
            if name in self._sources:
                self._queue.appendleft((self._sources[name], record, is_marked))
                self._bytes += len(record)
        self.scheduler.post_if_open(self._wake_getters)

    def wait(self, seconds: float | None, future: Future) -> Action:
        """Tell the future when there is a message. Returns a function that gives up waiting."""
        self.scheduler.post(partial(self._wait, seconds, future))
        return partial(self.scheduler.post_if_open, partial(self._wake, future, False))

    def close(self) -> None:
        """End all subscriptions. Callers that wait get a ``ClosedError``."""
        self.scheduler.post_if_open(self._close)

    def _give_up_adding(self, sources: list[InboxChannel]) -> None:
        with self._mutex:
            for source in sources:
                source.add_calls -= 1
        self.remove([it.name for it in sources if it.is_wanted and not it.add_calls])

    # --- on the scheduler -------------------------------------------------------------------------

    def put(self, source: InboxChannel, record: bytes) -> None:
        """A message has arrived."""
        with self._mutex:
            self._queue.append((source, record, self._has_gap or source.has_gap))
            self._has_gap = source.has_gap = False
            self._bytes += len(record)
            while len(self._queue) > MESSAGES_MAX or self._bytes > BYTES_MAX:
                loser, dropped, _ = self._queue.popleft()
                self._bytes -= len(dropped)
                self._has_dropped = loser.has_dropped = True
        self._wake_getters()

    def note_gap(self, source: InboxChannel) -> None:
        """Messages of a channel may have been lost."""
        self._has_gap = source.has_gap = True

    def on_confirmed(self, source: InboxChannel) -> None:
        """Let the adders stop waiting for this channel, because its subscription is confirmed, or
        is no longer wanted. An adder that waits for no other channel is woken."""
        for future in list(source.adders):
            del source.adders[future]
            self._adders[future].remove(source)
            if not self._adders[future]:
                self._end_adding(future, result=True)

    def fail(self, source: InboxChannel, error: DynamoKVError) -> None:
        """Give an error to the callers that depend on this channel."""
        for future in list(source.adders):
            self._end_adding(future, error)
        if source.is_confirmed:
            self._troubled[source] = None
            if not source.is_listening:
                self._lapsed.append(source)
            for future in list(self._getters):
                self._wake(future, error)

    def _add(self, sources: list[InboxChannel], future: Future) -> None:
        if not self._admits(future):
            return
        awaited = {it for it in sources if it.is_wanted and (it.error or not it.is_confirmed)}
        if not awaited:
            settle(future, result=True)
            return
        self._adders[future] = awaited
        for source in awaited:
            source.adders[future] = None
        self._listen(sources)

    def _end_adding(self, future: Future, result: bool | DynamoKVError) -> None:
        for source in self._adders.pop(future):
            del source.adders[future]
        settle(future, result)

    def _wait(self, seconds: float | None, future: Future) -> None:
        if not self._admits(future):
            return
        expire = partial(self._expire, future)
        timer = None if seconds is None else self.scheduler.call_later(seconds, expire)
        self._getters[future] = timer
        lapsed = self._lapsed
        self._lapsed = []
        self._listen(lapsed)
        if self._queue:
            self._wake(future, result=True)

    def _admits(self, future: Future) -> bool:
        """Whether a caller may wait. If the inbox or its store is closed, the future gets a
        ``ClosedError`` instead. Otherwise the inbox is registered to close together with the store,
        so that no caller waits forever."""
        if self._is_closed or self.scheduler.closed:
            settle(future, ClosedError(CLOSED))
            return False
        self.scheduler.on_close[self._close] = None
        return True

    def _expire(self, future: Future) -> None:
        """A getter's timeout has passed. It gets the error of a channel that is still in trouble,
        or else False, for no message."""
        for source in list(self._troubled):
            if source.is_wanted and (error := source.trouble()):
                self._wake(future, error)
                return
            del self._troubled[source]
        self._wake(future, result=False)

    def _wake_getters(self) -> None:
        for future in list(self._getters):
            self._wake(future, result=True)

    def _wake(self, future: Future, result: bool | DynamoKVError) -> None:
        if timer := self._getters.pop(future, None):
            timer.cancel()
        settle(future, result)

    def _listen(self, sources: list[InboxChannel]) -> None:
        channels = Channels.of(self.scheduler, self._now)
        for source in sources:
            if source.is_wanted and not source.is_listening:
                source.is_listening = True
                channels.listen(source.name, source)

    def _unlisten(self, sources: list[InboxChannel]) -> None:
        for source in sources:
            if source.is_listening:
                Channels.of(self.scheduler, self._now).unlisten(source.name, source)
            self._troubled.pop(source, None)
            self.on_confirmed(source)

    def _close(self) -> None:
        self._is_closed = True
        self.scheduler.on_close.pop(self._close, None)
        for future in list(self._adders):
            self._end_adding(future, ClosedError(CLOSED))
        for future in list(self._getters):
            self._wake(future, ClosedError(CLOSED))
        self._unlisten(list(self._sources.copy().values()))

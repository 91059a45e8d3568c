"""Wakes a feed's consumer (a *follower*) when a writer announces new records on the feed's channel.

A channel may lose messages, and a writer may die before it sends its message. So a message is only
a hint, and the follower also polls now and then.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from operator import index
from typing import Final

from dynamokv.api.channels.subscribed import Channels
from dynamokv.api.feeds.queues import RecordName
from dynamokv.api.plumbing.drivers import Future, settle
from dynamokv.api.plumbing.polls.subscriptions import CHANNEL_HOLD_SECONDS_MAX, PollSubscription
from dynamokv.api.plumbing.sessions.scheduler import Action, Scheduler, Timer
from dynamokv.api.serializers.values import CBOR, decode_value
from dynamokv.errors import DynamoKVError
from dynamokv.wire.messages.channels import decode_message, is_message

type News = tuple[int, RecordName] | None
"""The number of a queue, and the name of a new record in it. None says that anything may have
changed."""

NEWS_MAX: Final = 256
"""The most announced records that are remembered until the follower takes them. Further ones are
replaced by None, which makes the follower list its queues."""


class Wakeups:
    """The listener of one follower. Any thread may use ``is_reliable``, ``take``, ``wait`` and
    ``close``. The other methods run on the scheduler's thread, the thread that does the process's
    background work. ``Channels`` calls the three ``on_`` methods, once ``_listen`` has subscribed.
    """

    def __init__(self, scheduler: Scheduler, channel: bytes, now: Callable[[], float]) -> None:
        self.scheduler = scheduler
        self._channel = channel
        self._now = now
        self._news: set[News] = set()
        self._waiting: dict[Future, Timer] = {}
        self._subscription: PollSubscription | None = None
        self._is_listening = self._is_closed = False
        scheduler.post(self._listen)

    @property
    def is_reliable(self) -> bool:
        """Whether the ring has lately confirmed the subscription."""
        subscription = self._subscription
        # ``silence``: the seconds for which a confirmation has been overdue.
        return subscription is not None and not subscription.silence

    def take(self) -> set[News]:
        """What has arrived since the last call."""
        return {self._news.pop() for _ in range(len(self._news))}

    def wait(self, seconds: float, future: Future) -> Action:
        """Complete the future when there is news, or after these seconds. Returns a function that
        ends the wait early."""
        self.scheduler.post(partial(self._wait, seconds, future))
        return partial(self.scheduler.post_if_open, self._wake)

    def close(self) -> None:
        """End the subscription, and the wait."""
        self.scheduler.post_if_open(self._close)

    def on_state(self, subscription: PollSubscription, record: bytes, seal: bytes) -> None:
        """A message has arrived, or the subscription is confirmed, or messages were lost.
        ``record`` is the encoded message, or a marker for one of the other two cases. Whatever
        names no new record counts as None: anything may have changed."""
        self._subscription = subscription
        news = _news_in(record) if len(self._news) < NEWS_MAX else []
        self._news.update(news or [None])
        self._wake()

    def on_silence(self, seconds: float, why: str) -> None:
        """The ring has stopped confirming the subscription. Wake the follower, which now has to
        poll more often."""
        self._wake()

    def on_error(self, error: DynamoKVError) -> None:
        """The subscription has ended. The next wait begins another."""
        self._is_listening = False
        self._subscription = None

    def _listen(self) -> None:
        if not (self._is_listening or self._is_closed or self.scheduler.closed):
            self._is_listening = True
            self.scheduler.on_close[self._close] = None  # a dict, used as an ordered set
            # The subscription is a series of long polls. They are made as long as possible, because
            # at their usual length an idle follower would cost 1 % of a core.
            channels = Channels.of(self.scheduler, self._now)
            channels.listen(self._channel, self, CHANNEL_HOLD_SECONDS_MAX)

    def _wait(self, seconds: float, future: Future) -> None:
        self._listen()
        self._waiting[future] = self.scheduler.call_later(seconds, self._wake)
        if self._news or self._is_closed or self.scheduler.closed:
            self._wake()

    def _wake(self) -> None:
        while self._waiting:
            future, timer = self._waiting.popitem()
            timer.cancel()
            settle(future, None)

    def _close(self) -> None:
        self._is_closed = True
        self.scheduler.on_close.pop(self._close, None)
        if self._is_listening:
            self._is_listening = False
            Channels.of(self.scheduler, self._now).unlisten(self._channel, self)
        self._wake()


def _news_in(record: bytes) -> list[News]:
    """The records that a message names. Anyone can publish on the channel, so the message may be
    malformed. It then names no records."""
    with suppress(DynamoKVError, TypeError, ValueError, struct.error):
        if not is_message(record):
            return []
        *_, value = decode_message(record)
        named = decode_value(value, CBOR)
        return [(index(number), RecordName.decode(name)) for number, name in named]
    return []

"""Removes duplicates and finds gaps in the messages of the channels that a process subscribes to.

Each publisher numbers its messages by its clock, and each message also names the number of the
previous one. So the messages of one publisher form a chain. All listeners of a channel share a
subscription, so each message is checked once. Everything here runs on the scheduler, which does the
background work of the process.

Rules:
    - A message whose number is not above its publisher's last one is a repetition, or has been
      overtaken. It is dropped.
    - Listeners get a ``GAP`` wherever messages may be missing. There are three signs of that: the
      member that forwards the messages reports a gap, the chain of a publisher's numbers is broken,
      or this process has had to start a new session with a member.
    - The first message that arrives from a publisher has nothing to be compared with. A gap is
      reported before it if the publisher's previous message may have been missed. That is so if the
      previous message was sent after this subscription began, and may have gone through another
      owner of the channel.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterator
from typing import Final

from dynamokv.api.plumbing.polls.keys import SharedName, SharedNames
from dynamokv.api.plumbing.polls.subscriptions import PollSubscription, Subscriptions
from dynamokv.wire.messages import channels as wire
from dynamokv.wire.messages.polls import PollKind

PUBLISHERS_MAX: Final = 10_000
"""A channel remembers the last message number of at most this many publishers. Forgetting those
that have been quiet for longest is safe, because a message is repeated only within the timeout of
its ``publish`` call."""

CLOCK_ERROR_SECONDS: Final = 0.25
"""The margin for clock errors when the age of a message, by its publisher's clock, is compared with
the age of a subscription, by this host's clock. The ages that matter are the few seconds until a
fault is noticed."""


class _Channel(SharedName):
    """One channel with its listeners. Its subscriptions call the ``on_`` methods, and the base
    class passes records on to the listeners. ``_present`` is the subscription that serves them; a
    second one exists while new listeners wait for their first record."""

    def __init__(
        self, name: bytes, subscriptions: Subscriptions, on_unused: Callable[[SharedName], None]
    ) -> None:
        super().__init__(name, subscriptions, on_unused)
        self._last: OrderedDict[int, int] = OrderedDict()  # the last number, by publisher
        self._began = subscriptions.now()

    def on_record(self, subscription: PollSubscription, record: bytes, seal: bytes) -> None:
        """Pass on a message in its order, or a ``SUBSCRIBED`` or ``GAP`` as it is. Only watched
        keys use a ``seal``."""
        for item in self._in_order(record) if wire.is_message(record) else [record]:
            super().on_record(subscription, item, seal)

    def on_restart(self, subscription: PollSubscription) -> None:
        """The subscription starts a new session with a member, so messages since the last record
        may be lost."""
        if subscription is self._present:
            self.on_record(subscription, wire.GAP, b"")

    def _note(self, record: bytes, seal: bytes) -> bool:
        """Whether the first record of a new subscription goes to the earlier listeners too. They
        have had their ``SUBSCRIBED`` already, so they get no second one."""
        return record != wire.SUBSCRIBED

    def _in_order(self, record: bytes) -> Iterator[bytes]:
        """Yield what the listeners get for a message. First comes a ``GAP`` if earlier messages may
        be missing. Then comes the message itself, unless it is a repetition or was overtaken."""
        publisher, number, previous, _ = wire.decode_message(record)
        last = self._last.pop(publisher, None)
        self._last[publisher] = max(number, last or 0)
        if len(self._last) > PUBLISHERS_MAX:
            self._last.popitem(last=False)
        # The top bit says that another owner may have taken the previous message.
        went_elsewhere = previous >= wire.ELSEWHERE
        previous %= wire.ELSEWHERE
        if last is None:
            previous_age = (number - previous) / wire.NUMBERS_PER_SECOND
            if went_elsewhere and self._has_begun_before(previous_age):
                yield wire.GAP
        elif previous > last or number < last:
            yield wire.GAP
        if last is None or number > last:
            yield record

    def _has_begun_before(self, seconds_ago: float) -> bool:
        return self._began < self._subscriptions.now() - seconds_ago + CLOCK_ERROR_SECONDS


class Channels(SharedNames):
    """The subscribed channels of one process. A listener's ``on_state`` gets each record of
    ``messages.channels``: ``SUBSCRIBED`` once the ring has confirmed the subscription, and then
    each message."""

    _POLL_KIND = PollKind.CHANNELS
    _KIND = _Channel

"""The broker of publish/subscribe: a channel's owner fans each message out to subscribed members.

A *channel* has owners like a key. A publisher sends a ``Publish`` to one of them, where ``fan_out``
is called. The subscribers here are members, which pass the messages on to applications::

    publisher --Publish--> owner --News--> member --News--> application

Each member long-polls this owner in a *session*, in which a number, the *handle*, stands for each
subscription. Messages wait for the next poll in a bounded queue of that session.

A message carries its publisher's id, its own ``number``, and the number of that publisher's
``previous`` message on the channel. By this chain, subscribers detect lost messages. A publisher's
numbers are unique across all its channels. A publisher may switch to another owner at any time, so
a member subscribes at all owners of a channel.

Rules:
    - An owner takes messages only while it reaches a majority of the channel's owners. In a network
      partition, an owner on the smaller side cannot pass messages to the subscribers on the larger
      side. Once it has noticed the partition, it refuses messages, so that no publisher is told of
      a success that those subscribers miss.
    - If the previous message has not passed through this owner, ``previous`` gets the flag
      ``ELSEWHERE``. Say that a subscriber's first message from a publisher names a predecessor.
      Without the flag, the predecessor passed through here before the subscription began, and
      nothing is lost. With the flag, the subscriber reports a gap if its subscription may have
      begun before the predecessor was published.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Final

from dynamokv import limits
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.extensions.polls.channels.queues import QueuedSessions
from dynamokv.protocol.extensions.polls.sessions import Contents, PollSession
from dynamokv.protocol.extensions.polls.watch.agreement import is_majority
from dynamokv.records.keys import partition_of
from dynamokv.wire.messages import Failed, FailedCode
from dynamokv.wire.messages import channels as wire

NO_MAJORITY: Final = "no majority of the channel's owners can be reached"

REMEMBERED_MAX: Final = 50_000
"""An owner remembers the last message for at most this many pairs of publisher and channel, which
takes about 10 MB. It also forgets publishers that have long been silent. At worst, the next message
of a forgotten pair gets the flag ``ELSEWHERE`` needlessly.
"""


class OwnedChannels(QueuedSessions[bytes]):
    """The sessions of ``PollKind.OWNED_CHANNELS``. A subscription's *subject* is its channel."""

    def __init__(self, state: ProcessState) -> None:
        super().__init__(state)
        self._ring = state.ring
        self._peers = state.peers
        # By channel, its subscriptions as (session, handle). The inner dict is an ordered set.
        self._subscribers: dict[bytes, dict[tuple[PollSession[bytes], int], None]] = {}
        # When the last message of each chain came, by (publisher, number). It is kept even for a
        # channel without subscribers, because the first subscription may be on its way.
        self._taken: OrderedDict[tuple[int, int], float] = OrderedDict()

    def fan_out(self, publish: wire.Publish) -> wire.Published | Failed:
        """Queue a message for all subscribers of its channel. The caller sets the answer's id."""
        ring = self._ring
        name = publish.names[0]
        # ``groups`` has the owners as one group and, while the partition moves, may have the next
        # owners as a second. This member must reach a majority of each group.
        if not is_majority(self._peers.up, ring.groups(partition_of(ring.locate(name)[0]))):
            return Failed.because(0, FailedCode.UNAVAILABLE, NO_MAJORITY)
        self._counters["messages_published"] += 1
        taken = self._taken
        now = self._clock.monotonic()
        # ``previous`` is 0 if the message names no predecessor.
        if publish.previous and taken.pop((publish.publisher, publish.previous), None) is None:
            publish = publish._replace(previous=publish.previous | wire.ELSEWHERE)
        taken[publish.publisher, publish.number] = now
        since = now - limits.SILENT_PEER_SECONDS
        while len(taken) > REMEMBERED_MAX or next(iter(taken.values()), now) < since:
            taken.popitem(last=False)
        record = wire.encode_message(publish)
        for session, handle in self._subscribers.get(name, ()):
            self.put(session, handle, record)
        return wire.Published(0)

    def subscribe(self, session: PollSession[bytes], handle: int, name: bytes) -> bytes:
        self._subscribers.setdefault(name, {})[session, handle] = None
        # This marker tells the subscriber that it gets all messages from here on.
        self.put(session, handle, wire.SUBSCRIBED)
        return name

    def unsubscribe(self, session: PollSession[bytes], handle: int, subject: bytes) -> None:
        subscribers = self._subscribers[subject]
        del subscribers[session, handle]
        if not subscribers:
            del self._subscribers[subject]

    def contents(self, session: PollSession[bytes], now: float) -> Contents:
        """The answer to a poll: what its session has queued."""
        # ``take`` removes one answer's worth from the queue, and returns its handles and records.
        # ``seals`` is only for watched keys, and no subscription is reported as lagging behind.
        return Contents(now, *self.take(session), seals=[], behind=[])

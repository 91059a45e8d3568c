"""The owner's side of channels: it fans each message out to the members that have subscribed.

Rules:
    - An owner takes messages only while it reaches a majority of the channel's owners. So the
      subscribers on the larger side of a cut miss nothing that was acknowledged on the smaller
      side, once the cut is noticed.
    - It says if the publisher's previous message has not passed through it. A subscriber that has
      had none of that publisher could not tell a lost one from one before its time otherwise.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Final

from dynamokv import limits
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.extensions.feeds.channels.queues import QueuedSessions
from dynamokv.protocol.extensions.feeds.sessions import Contents, FeedSession
from dynamokv.protocol.extensions.feeds.watch.agreement import is_majority
from dynamokv.wire.messages import Failed, FailedCode
from dynamokv.wire.messages import channels as wire
from dynamokv.wire.stored.keys import partition_of

NO_MAJORITY: Final = "no majority of the channel's owners can be reached"

REMEMBERED_MAX: Final = 50_000
"""Pairs of publisher and channel whose last message an owner remembers, in about 10 MB. It also
forgets silent publishers. That costs a needless mark, if a subscription began right after it."""


class OwnedChannels(QueuedSessions[bytes]):
    """The sessions of ``Feed.OWNED_CHANNELS``. The subject of a subscription is its name."""

    def __init__(self, state: ProcessState) -> None:
        super().__init__(state)
        self._ring, self._peers = state.ring, state.peers
        self._subscribers: dict[bytes, dict[tuple[FeedSession[bytes], int], None]] = {}
        # By publisher and number, also without subscribers: the first may be on its way. The values
        # are the times at which the messages came.
        self._taken: OrderedDict[tuple[int, int], float] = OrderedDict()

    def fan_out(self, publish: wire.Publish) -> wire.Published | Failed:
        """Queue a message for all subscribers of its channel."""
        ring, name = self._ring, publish.names[0]
        if not is_majority(self._peers.up, ring.groups(partition_of(ring.locate(name)[0]))):
            return Failed.because(0, FailedCode.UNAVAILABLE, NO_MAJORITY)
        self._counters["messages_published"] += 1
        taken, now = self._taken, self._clock.monotonic()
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

    def subscribe(self, session: FeedSession[bytes], handle: int, name: bytes) -> bytes:
        self._subscribers.setdefault(name, {})[session, handle] = None
        self.put(session, handle, wire.SUBSCRIBED)
        return name

    def unsubscribe(self, session: FeedSession[bytes], handle: int, subject: bytes) -> None:
        subscribers = self._subscribers[subject]
        del subscribers[session, handle]
        if not subscribers:
            del self._subscribers[subject]

    def contents(self, session: FeedSession[bytes], now: float) -> Contents:
        return Contents(now, *self.take(session), [], [])

"""Publish/subscribe at the member that serves applications: it subscribes at all owners of their
channels, passes the messages on, and marks where some may be missing.

A *channel* has owners like a key. A publisher sends each message to the first owner that it
reaches, so this member has to listen at all of them. Messages are stored nowhere, and a lost one
cannot be fetched again. So this member tells the application wherever one may be missing.

Both hops from the owner are long polls, and each series of polls is a *session*::

    publisher --Publish--> owner --News--> this member --News--> application

In each session, a number, the *handle*, stands for a subscription. Each subscription receives a
series of *records*:

    a message
    SUBSCRIBED    the subscription *stands*: it gets all messages from here on
    GAP           messages may be missing here

This member *hears* an owner from the owner's answer ``SUBSCRIBED`` until the session at that owner
ends. An owner is *gone* if neither this member nor its peers reach it, so that publishers
presumably skip it.

Rules:
    - A new subscription stands when the owners have answered a poll that was sent after it
      arrived. So it gets all later messages, and no earlier ones.
    - A gap is marked when the session at an owner ends, and again when a new session begins there.
      It is also marked when two successive messages come from different owners.
    - An owner that this member does not hear, but others do, may be taking messages. While that
      lasts, a gap is marked before every message.
    - A channel is *confirmed* while this member hears a majority of its owners, including the owner
      that publishers are expected to use. Otherwise its subscribers are told that the channel is
      *behind*: messages may not be reaching them.
"""

from __future__ import annotations

from math import inf
from typing import Final

from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.extensions.polls.channels.publisher import owners_in_order
from dynamokv.protocol.extensions.polls.channels.queues import QueuedSessions
from dynamokv.protocol.extensions.polls.owner_polls import OwnerPolls
from dynamokv.protocol.extensions.polls.sessions import Contents, PollSession
from dynamokv.protocol.extensions.polls.watch.agreement import Groups, is_majority
from dynamokv.protocol.membership.failure_detector.reachability import Reachability
from dynamokv.protocol.node_state import NodeState
from dynamokv.records.keys import partition_of
from dynamokv.types import NodeId
from dynamokv.wire.messages.channels import GAP, SUBSCRIBED, is_message
from dynamokv.wire.messages.polls import News, PollKind
from dynamokv.wire.messages.probes import ProbedState

PATIENCE_SECONDS: Final = 1.0
"""A new subscription waits this long for all owners. After that, a majority is enough, if it
includes the owner that publishers are expected to use.
"""

REVIEW_SECONDS: Final = 0.5
"""Seconds between two runs of ``_review``, while an owner is not heard or a subscription waits."""


class SubscribedChannel:
    """One channel that this member is subscribed to.

    Attributes:
        handle: its number in this member's sessions at the owners.
        owners: in the order in which publishers try them.
        groups: the owners as one group; while the partition moves, the old and the next ones.
        heard: the owners that this member hears, each with the time of its last ``SUBSCRIBED``.
        source: the owner that its next message is expected from.
        subscribers: the applications' subscriptions that stand, as (session, handle).
        newcomers: the subscriptions that do not stand yet, each with the time of its arrival.
    """

    def __init__(self, handle: int, name: bytes) -> None:
        self.handle = handle
        self.name = name
        self.owners: list[NodeId] = []
        self.groups: Groups = ()
        self.heard: dict[NodeId, float] = {}
        self.source: NodeId | None = None
        self.subscribers: dict[tuple[PollSession[SubscribedChannel], int], None] = {}
        self.newcomers: dict[tuple[PollSession[SubscribedChannel], int], float] = {}


class SubscribedChannels(QueuedSessions[SubscribedChannel]):
    """The sessions of ``PollKind.CHANNELS``. ``reach`` is the failure detector.

    The base classes serve the applications' polls, and call ``subscribe``, ``unsubscribe`` and
    ``contents``. They keep a queue of records for each session, which ``put`` fills and ``take``
    empties. ``due`` is their next deadline, and ``hold`` the shortest time for which a session lets
    its poll wait.
    """

    def __init__(self, state: NodeState, reach: Reachability) -> None:
        super().__init__(state)
        self.state = state
        self._reach = reach
        # The polls at the owners. Their outcomes go to ``on_news`` and ``on_session_lost``.
        self.polls = OwnerPolls(state, PollKind.OWNED_CHANNELS, self)
        self._epoch = state.ring.epoch
        self._by_name: dict[bytes, SubscribedChannel] = {}
        self._by_handle: dict[int, SubscribedChannel] = {}
        # Three ordered sets of channels.
        self._starting: dict[SubscribedChannel, None] = {}  # with newcomers
        self._incomplete: dict[SubscribedChannel, None] = {}  # with an owner that is not heard
        self._behind: dict[SubscribedChannel, None] = {}  # not confirmed
        self._review_due = inf

    @property
    def next_deadline(self) -> float:
        return min(self.due, self.polls.due, self._review_due)

    def flush(self, now: float) -> list[Effect]:
        """Follow the topology, poll the owners, and answer the applications' polls."""
        if self._epoch != self.state.ring.epoch:
            self._epoch = self.state.ring.epoch
            for channel in self._by_name.values():
                self._place(channel)
        if now >= self._review_due:
            self._review(now)
        # Poll the owners first: if a session fails there, the applications have to be sent a
        # ``GAP``.
        effects = self.polls.flush(now, self.hold) + super().flush(now)
        if self._review_due == inf and (self._starting or self._incomplete):
            self._review_due = now + REVIEW_SECONDS
        return effects

    # --- subscribers ------------------------------------------------------------------------------

    def subscribe(
        self, session: PollSession[SubscribedChannel], handle: int, name: bytes
    ) -> SubscribedChannel:
        channel = self._by_name.get(name)
        if channel is None:
            channel = SubscribedChannel(self.state.new_id(), name)
            self._by_name[name] = self._by_handle[channel.handle] = channel
            self._place(channel)
        channel.newcomers[session, handle] = self.state.clock.monotonic()
        self._starting[channel] = None
        # Even an owner that is heard is asked again: its new ``SUBSCRIBED`` admits the newcomer.
        for owner in channel.owners:
            self.polls.add(owner, channel.handle, name)
        return channel

    def unsubscribe(
        self, session: PollSession[SubscribedChannel], handle: int, channel: SubscribedChannel
    ) -> None:
        channel.newcomers.pop((session, handle), None)
        channel.subscribers.pop((session, handle), None)
        if channel.newcomers:
            return
        self._starting.pop(channel, None)
        if not channel.subscribers:
            del self._by_name[channel.name], self._by_handle[channel.handle]
            self._incomplete.pop(channel, None)
            self._behind.pop(channel, None)
            for owner in channel.owners:
                self.polls.drop(owner, channel.handle)

    def contents(self, session: PollSession[SubscribedChannel], now: float) -> Contents:
        """The answer to a session's poll: its queued records, and its handles that are behind."""
        handles, records = self.take(session)
        self.state.counters["messages_delivered"] += sum(map(is_message, records))
        behind = [
            handle
            for channel in self._behind
            for subscriber, handle in (*channel.subscribers, *channel.newcomers)
            if subscriber is session
        ]
        # Only watches of keys have ``seals``, the checksums that make a context valid for a put.
        return Contents(now, handles, records, seals=[], behind=behind)

    def _tell(self, channel: SubscribedChannel, record: bytes) -> None:
        """Queue a record for all subscriptions that stand."""
        for session, handle in channel.subscribers:
            self.put(session, handle, record)

    def _welcome(self, channel: SubscribedChannel, now: float) -> None:
        """Make each waiting subscription stand, if the owners have answered since it arrived."""
        awaited = [owner for owner in channel.owners if not self._is_gone(owner)]
        for newcomer, since in list(channel.newcomers.items()):
            heard = [owner for owner, asked in channel.heard.items() if asked >= since]
            is_complete = all(owner in heard for owner in awaited)
            if (is_complete or now >= since + PATIENCE_SECONDS) and self._confirms(channel, heard):
                del channel.newcomers[newcomer]
                channel.subscribers[newcomer] = None
                self.put(*newcomer, SUBSCRIBED)
        if not channel.newcomers:
            self._starting.pop(channel, None)

    # --- owners -----------------------------------------------------------------------------------

    def on_news(self, owner: NodeId, news: News, confirmed: float) -> None:
        """An owner has answered a poll. ``confirmed`` is a monotonic time: with this answer, this
        member has all of the owner's news up to then."""
        for handle, record in zip(news.handles, news.records, strict=True):
            channel = self._by_handle.get(handle)
            if channel is None or owner not in channel.owners:
                continue
            if record == SUBSCRIBED:
                self._on_subscribed(channel, owner, confirmed)
            elif record == GAP:
                self._tell(channel, GAP)
            elif is_message(record):
                if owner != channel.source or self._may_miss_messages(channel):
                    channel.source = owner
                    self._tell(channel, GAP)
                self._tell(channel, record)
            else:
                raise ValueError("malformed record of a channel")

    def on_session_lost(self, owner: NodeId) -> None:
        """The session at an owner has ended, and with it the messages that were queued there."""
        for channel in map(self._by_handle.__getitem__, self.polls.handles_at(owner)):
            channel.heard.pop(owner, None)
            self._incomplete[channel] = None
            self._tell(channel, GAP)

    def _on_subscribed(self, channel: SubscribedChannel, owner: NodeId, asked: float) -> None:
        """An owner has confirmed the subscription, as of the time ``asked``. If it was not heard
        before, messages may have passed through it unseen."""
        if owner not in channel.heard:
            channel.source = self._serving(channel)
            self._tell(channel, GAP)
        channel.heard[owner] = asked
        if len(channel.heard) == len(channel.owners):
            self._incomplete.pop(channel, None)
            self._behind.pop(channel, None)
        self._welcome(channel, self.state.clock.monotonic())

    def _review(self, now: float) -> None:
        """Find the channels that are behind, and the newcomers that have waited long enough."""
        self._review_due = inf
        self._behind = {it: None for it in self._incomplete if not self._confirms(it, [*it.heard])}
        for channel in list(self._starting):
            self._welcome(channel, now)

    def _place(self, channel: SubscribedChannel) -> None:
        """Find the owners of a channel, and subscribe at those that are new."""
        ring = self.state.ring
        before = channel.owners
        channel.groups = ring.groups(partition_of(ring.locate(channel.name)[0]))
        channel.owners = owners_in_order(ring, channel.name)
        for owner in before:
            if owner not in channel.owners:
                self.polls.drop(owner, channel.handle)
                channel.heard.pop(owner, None)
                self._tell(channel, GAP)
        for owner in channel.owners:
            if owner not in before:
                self.polls.add(owner, channel.handle, channel.name)
                self._incomplete[channel] = None
        if channel.owners[:1] != before[:1]:
            channel.source = self._serving(channel)
            self._tell(channel, GAP)

    def _confirms(self, channel: SubscribedChannel, heard: list[NodeId]) -> bool:
        """Whether these owners are a majority, and include the one that publishers use."""
        return self._serving(channel) in heard and is_majority(heard, channel.groups)

    def _serving(self, channel: SubscribedChannel) -> NodeId | None:
        """The owner that publishers are expected to use."""
        return next((owner for owner in channel.owners if not self._is_gone(owner)), None)

    def _may_miss_messages(self, channel: SubscribedChannel) -> bool:
        """Whether an owner that this member does not hear may be taking messages."""
        return channel in self._incomplete and not all(
            owner in channel.heard or self._is_gone(owner) for owner in channel.owners
        )

    def _is_gone(self, owner: NodeId) -> bool:
        """Whether an owner is out of reach, both for this member and for the peers that this member
        has asked to probe it. A gossiped state of ``SUSPECT`` or worse says that those probes have
        failed.
        """
        if owner in self.state.peers.up:
            return False
        gossiped = self._reach.gossiped_state(owner)
        return gossiped is None or gossiped >= ProbedState.SUSPECT

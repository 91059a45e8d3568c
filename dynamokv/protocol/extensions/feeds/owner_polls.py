"""A member's sessions at the owners of what its applications have subscribed to, one for each
owner.

Rules:
    - A session that fails is begun again after a pause, for as long as it has names. That heals
      restarts, lost messages and cuts.
    - When any partition has new owners, all sessions begin again. An owner ends those that began
      under an earlier version of the topology.
"""

from __future__ import annotations

from functools import partial
from math import inf
from typing import Any, Final, Protocol

from dynamokv.protocol.base.effects import Effect, Send
from dynamokv.protocol.extensions.feeds.poller import Poller
from dynamokv.protocol.node_state import NodeState
from dynamokv.types import NodeId
from dynamokv.wire.messages.features import Feature
from dynamokv.wire.messages.polls import Feed, News, Poll

RETRY_SECONDS: Final = 0.1
"""Pause before an owner is polled again that has failed, or that cannot be polled yet."""


class PollListener(Protocol):
    """What the answers of the owners are for."""

    def on_news(self, owner: NodeId, news: News, confirmed: float) -> None:
        """An owner has answered, with what it had at the time ``confirmed`` or later. A
        ``ValueError`` ends its session."""
        ...

    def on_session_lost(self, owner: NodeId) -> None:
        """The session at an owner has ended after it had been answered."""
        ...


class _Link:
    """The session at one owner.

    Attributes:
        deadlines: of the unanswered polls, by their ids.
    """

    def __init__(self, poller: Poller) -> None:
        self.poller = poller
        self.deadlines: dict[int, float] = {}
        self.retry_at = -inf
        self.was_answered = False


class OwnerPolls:
    """The sessions of one feed that this member keeps at owners, itself included.

    Attributes:
        due: when ``flush`` has something to do, in the clock's monotonic seconds.
    """

    def __init__(self, state: NodeState, feed: Feed, listener: PollListener) -> None:
        self.due = inf
        self._state = state
        self._feed = feed
        self._listener = listener
        self._links: dict[NodeId, _Link] = {}
        # Whether each link has a poll under way, and nothing has happened to any since ``flush``.
        self._all_wait = True

    def add(self, owner: NodeId, handle: int, name: bytes) -> None:
        """Subscribe at an owner, or have it report again."""
        if owner not in self._links:
            self._links[owner] = _Link(Poller(self._feed, self._state.rng))
        self._links[owner].poller.add(handle, name)
        self._all_wait = False

    def drop(self, owner: NodeId, handle: int) -> None:
        """End a subscription at an owner."""
        self._links[owner].poller.drop(handle)

    def handles_at(self, owner: NodeId) -> list[int]:
        """The subscriptions at an owner."""
        return list(self._links[owner].poller.names)

    def clear(self) -> None:
        """Forget all sessions and subscriptions."""
        for link in self._links.values():
            self._abandon(link)
        self._links.clear()
        self._all_wait = False

    def on_peer_down(self, peer: bytes) -> None:
        """The connection to a member broke."""
        if peer in self._links:
            self._fail(NodeId(peer))

    def flush(self, now: float, hold: float) -> list[Effect]:
        """Fail the polls that are late, and send the next ones."""
        if self._all_wait and now < self.due:
            return []
        effects: list[Effect] = []
        state, self.due = self._state, inf
        for owner, link in list(self._links.items()):
            if min(link.deadlines.values(), default=inf) <= now:
                self._fail(owner)
            is_able = owner in state.peers.up and state.features.supports(owner, Feature.POLLS)
            may_begin = is_able or owner == state.node_id
            may_poll = (may_begin or link.was_answered) and now >= link.retry_at
            if may_poll and (poll := link.poller.next_poll(now, hold)):
                effects.append(self._send(owner, link, poll, now))
            if link.deadlines:
                self.due = min(self.due, *link.deadlines.values())
            elif link.poller.names:
                self.due = min(self.due, now + RETRY_SECONDS)
            else:
                del self._links[owner]
        self._all_wait = all(link.deadlines for link in self._links.values())
        return effects

    def _send(self, owner: NodeId, link: _Link, poll: Poll, now: float) -> Send:
        poll = poll._replace(id=self._state.new_id(), version=self._state.ring.version)
        link.deadlines[poll.id] = now + poll.budget_ms / 1000
        self._state.calls[poll.id] = partial(self._on_answer, owner, poll)
        return Send(owner, poll)

    def _on_answer(self, owner: NodeId, poll: Poll, peer: bytes, message: Any) -> list[Effect]:
        if peer != owner:
            return []
        link, self._all_wait = self._links[owner], False
        del link.deadlines[poll.id], self._state.calls[poll.id]
        confirmed = link.poller.answered(poll, message) if type(message) is News else None
        if confirmed is None:
            self._fail(owner)
            return []
        link.was_answered = True
        try:
            self._listener.on_news(owner, message, confirmed)
        except ValueError:
            self._state.counters["poison_records"] += 1
            self._fail(owner)
        return []

    def _fail(self, owner: NodeId) -> None:
        link, self._all_wait = self._links[owner], False
        self._abandon(link)
        link.poller.restart()
        link.retry_at = self._state.clock.monotonic() + RETRY_SECONDS
        if link.was_answered:
            link.was_answered = False
            self._listener.on_session_lost(owner)

    def _abandon(self, link: _Link) -> None:
        for id in link.deadlines:
            del self._state.calls[id]
        link.deadlines.clear()

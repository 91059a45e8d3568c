"""Long polling between members: keeps a poll waiting at each owner of a watched key or channel.

A *session* is the series of polls at one owner. It carries this member's subscriptions there, each
a name with a number, its *handle*. The owner answers when it has news, and the next poll follows.

The member's watches of keys have one ``OwnerPolls``, and its channels another. Each of these two
users adds and drops subscriptions, calls ``flush`` after events, and gets the answers as a
``PollListener``. A ``Poller`` numbers the polls of one session, and the member's RPC table matches
their answers.

When any partition has new owners, the watches begin all sessions again (``clear``), because an
owner ends the sessions that began under an earlier version of the topology.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf
from typing import Final, Protocol

from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.base.rpc import DEADLINE, Rpc, RpcCaller, RpcResult
from dynamokv.protocol.extensions.polls.poller import Poller
from dynamokv.protocol.node_state import NodeState
from dynamokv.types import NodeId
from dynamokv.wire.messages.polls import News, PollKind

RETRY_SECONDS: Final = 0.1
"""The pause before the next try, if a poll has failed or an owner cannot be polled yet."""


class PollListener(Protocol):
    """Receives the answers of the owners, and is told when a session is lost."""

    def on_news(self, owner: NodeId, news: News, confirmed: float) -> None:
        """An owner has answered, with what it had at the time ``confirmed`` or later. If this
        method raises ``ValueError``, the session at that owner is ended.
        """

    def on_session_lost(self, owner: NodeId) -> None:
        """The session at an owner has ended. Not called if the owner had never answered in that
        session.
        """


@dataclass(slots=True)
class _Link:
    """The session at one owner.

    Attributes:
        calls: its unanswered polls, by their ids.
        retry_at: after a failure, no poll is sent before this time.
        was_answered: the owner has answered in the present session.
    """

    poller: Poller
    calls: RpcCaller[int]
    retry_at: float = -inf
    was_answered: bool = False


class OwnerPolls:
    """The sessions of one kind that this member keeps at owners, itself included.

    Attributes:
        due: when ``flush`` has something to do, in the clock's monotonic seconds.
    """

    def __init__(self, state: NodeState, kind: PollKind, listener: PollListener) -> None:
        self.due = inf
        self._state = state
        self._kind = kind
        self._listener = listener
        self._links: dict[NodeId, _Link] = {}
        # Whether each link has a poll under way, and nothing has happened to any since ``flush``.
        self._all_wait = True

    def add(self, owner: NodeId, handle: int, name: bytes) -> None:
        """Subscribe at an owner, or have the owner report on an existing subscription again."""
        if owner not in self._links:
            calls = RpcCaller(self._state.calls, self._on_outcome)
            self._links[owner] = _Link(Poller(self._kind, self._state.rng), calls)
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
            link.calls.cancel_all()
        self._links.clear()
        self._all_wait = False

    def flush(self, now: float, hold: float) -> list[Effect]:
        """Send the next polls, which an owner may keep waiting for ``hold`` seconds."""
        if self._all_wait:
            return []
        effects: list[Effect] = []
        state = self._state
        self.due = inf
        for owner, link in list(self._links.items()):
            # A session begins only at an owner that is up, and has named its protocol version.
            is_able = owner in state.peers.up and state.features.has_answered(owner)
            may_begin = is_able or owner == state.node_id
            # A session that works goes on, even if the failure detector distrusts its owner.
            may_poll = (may_begin or link.was_answered) and now >= link.retry_at
            if may_poll and (poll := link.poller.next_poll(now, hold)):
                poll = poll._replace(id=state.new_id(), version=state.ring.version)
                effects += link.calls.send(poll.id, owner, poll, poll.budget_ms / 1000)
            if link.calls.open:
                # The RPC table times the poll out. Its deadline is still copied to ``due``: the
                # member calls ``flush`` only while ``due`` is set, and has to call it after the
                # poll has ended, to send the next poll.
                self.due = min(self.due, *map(DEADLINE, link.calls.open.values()))
            elif link.poller.names:  # there are subscriptions, but no poll could be sent
                self.due = min(self.due, now + RETRY_SECONDS)
            else:
                del self._links[owner]
        self._all_wait = all(link.calls.open for link in self._links.values())
        return effects

    def _on_outcome(self, call: Rpc[int], message: RpcResult) -> list[Effect]:
        """A poll has ended. Anything but ``News`` in the order of the polls ends its session."""
        owner = call.peer
        link = self._links[owner]
        self._all_wait = False
        # ``confirmed`` is also ``None`` if the answer to an earlier poll is missing.
        confirmed = link.poller.answered(call.request, message) if type(message) is News else None
        if type(message) is not News or confirmed is None:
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
        """Begin the session again after a pause. That recovers from a restart of the owner, a lost
        message or a network partition.
        """
        link = self._links[owner]
        self._all_wait = False
        link.calls.cancel_all()
        link.poller.restart()
        link.retry_at = self._state.clock.monotonic() + RETRY_SECONDS
        if link.was_answered:
            link.was_answered = False
            self._listener.on_session_lost(owner)

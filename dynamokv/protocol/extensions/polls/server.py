"""The mechanism that serves watches of keys and publish/subscribe channels, by long polling.

A subscriber keeps a ``Poll`` waiting until there is ``News``. Its series of polls is a *session*.
An application polls any member, and that member polls the owners. So a member serves four kinds of
poll, and has an object for the sessions of each::

    kind              polled by       its news
    KEYS              applications    the state of a key on which a majority of its owners agrees
    REPLICAS          members         this member's own copy of a key
    CHANNELS          applications    the messages from all owners of a channel
    OWNED_CHANNELS    members         the messages that this member has taken as an owner

The router passes polls to ``on_poll``, and published messages to ``on_publish``. Polls are answered
by ``flush``, which the node calls after an event while this mechanism is ``active``.

Rules:
    - On a member without sessions, this mechanism has no work.
    - A member that is an owner itself polls its own copies by the same messages. Those messages do
      not leave the process, and one call of ``flush`` handles only a few of them, so that it stays
      short.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from math import inf
from typing import Any, Final

from dynamokv.protocol.base.effects import Effect, Origin, Send, answer
from dynamokv.protocol.base.mechanism import Mechanism
from dynamokv.protocol.extensions.polls.channels.owner import OwnedChannels
from dynamokv.protocol.extensions.polls.channels.publisher import MemberPublisher
from dynamokv.protocol.extensions.polls.channels.subscribers import SubscribedChannels
from dynamokv.protocol.extensions.polls.sessions import PollSessions
from dynamokv.protocol.extensions.polls.watch.keys import KeySessions
from dynamokv.protocol.extensions.polls.watch.replicas import WatchedReplicas
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.protocol.membership.failure_detector.reachability import Reachability
from dynamokv.wire import messages as m
from dynamokv.wire.messages.polls import Poll, PollKind

OWN_MESSAGES_PER_STEP: Final = 4
"""How many messages to itself a member handles in one ``flush``. That is enough for a poll of the
member's own copies, its answer, and the poll after that.
"""


class PollServer(Mechanism):
    """The polls of one member, of all kinds.

    Args:
        reach: the failure detector.
        why_not: returns why this member serves no applications; empty if it does.

    Attributes:
        active: whether ``flush`` may have something to do.
        due: when ``flush`` certainly has something to do, in the clock's monotonic seconds.
    """

    def __init__(
        self, state: ExtendedState, reach: Reachability, why_not: Callable[[], str]
    ) -> None:
        self.active = False
        self.due = inf
        self.replicas = WatchedReplicas(state)
        self.keys = KeySessions(state)
        self.channels = SubscribedChannels(state, reach)
        owned = OwnedChannels(state)
        self.publisher = MemberPublisher(state, owned.fan_out)
        self._state = state
        self._why_not = why_not
        self._for_members: dict[int, PollSessions[Any]] = {
            PollKind.REPLICAS: self.replicas,
            PollKind.OWNED_CHANNELS: owned,
        }
        self._for_applications: dict[int, PollSessions[Any]] = {
            PollKind.KEYS: self.keys,
            PollKind.CHANNELS: self.channels,
        }
        self._kinds = self._for_members | self._for_applications
        # The kinds that have sessions or deadlines. A kind is added only in ``on_poll``, because
        # nothing but a poll can start a session.
        self._in_use: list[PollSessions[Any]] = []
        # Polls and answers from this member to itself, which ``flush`` delivers.
        self._own_messages: deque[Any] = deque()
        # Handlers of peers' requests, called once the sender's topology has been checked.
        self.gated = {
            Poll: lambda _, peer, it: self.on_poll(Origin(peer, it.id), it),
            m.Publish: lambda _, peer, it: self.on_publish(Origin(peer, it.id), it),
        }

    def on_poll(self, origin: Origin, poll: Poll) -> list[Effect]:
        """A poll of this process, of one of its workers or clients, or of a member."""
        state = self._state
        is_member = state.ring.is_member(origin.peer)
        sessions = (self._for_members if is_member else self._for_applications).get(poll.kind)
        if sessions is None or self._why_not():
            text = self._why_not() or "this member does not serve that kind to the sender"
            return [answer(origin, m.Failed.because(origin.id, m.FailedCode.UNAVAILABLE, text))]
        self.active = True
        if sessions not in self._in_use:
            # Keep the order of ``_kinds``: the kinds that this member serves as an owner are
            # flushed before the kinds that it serves to applications, which depend on their
            # answers.
            self._in_use = [it for it in self._kinds.values() if it in (sessions, *self._in_use)]
        effects = sessions.on_poll(origin, poll)
        if is_member and poll.version < state.ring.version and origin.peer != state.node_id:
            # The polling member has an outdated topology. This makes it fetch the new one.
            effects.append(Send(origin.peer, m.KnownEpoch(state.ring.epoch)))
        return effects

    def on_publish(self, origin: Origin, publish: m.Publish) -> list[Effect]:
        """Publish a message of this process or of one of its workers, or take a message that a peer
        sends to this member as the channel's owner.
        """
        self.active = True
        return self.publisher.begin(origin, publish)

    def on_peer_down(self, peer: bytes) -> None:
        """The connection to a member broke."""
        self.publisher.on_peer_down(peer)

    def forget(self, ticket: int) -> list[Effect]:
        return self.publisher.forget(ticket)

    def flush(self, effects: list[Effect]) -> list[Effect]:
        """Return the effects of an event, plus the polls and answers that are due after
        that event.
        """
        now = self._state.clock.monotonic()
        effects = self._for_others(effects + self._end_unserved() + self.publisher.flush(now))
        # Flush the kinds, deliver one message that this member has sent to itself, and repeat. So a
        # poll of the member's own copies can be answered within this call.
        left = OWN_MESSAGES_PER_STEP
        while True:
            for sessions in self._in_use:
                if more := sessions.flush(now):
                    effects += self._for_others(more)
            if not self._own_messages or not left:
                break
            left -= 1
            effects += self._for_others(self._deliver(self._own_messages.popleft()))
        deadlines = [sessions.next_deadline for sessions in self._in_use]
        if inf in deadlines:
            self._in_use = [it for it in self._in_use if it.next_deadline < inf]
        self.due = now if self._own_messages else min([self.publisher.due, *deadlines])
        self.active = self.due < inf
        return effects

    def _end_unserved(self) -> list[Effect]:
        """End the sessions that cannot be served."""
        if why_not := self._why_not():
            failed = m.Failed.because(0, m.FailedCode.UNAVAILABLE, why_not)
            return [it for sessions in self._kinds.values() for it in sessions.end_all(failed)]
        return []

    def _for_others(self, effects: list[Effect]) -> list[Effect]:
        """The effects without the messages to this member itself, which are queued."""
        kept: list[Effect] = []
        for effect in effects:
            if type(effect) is Send and effect.peer == self._state.node_id:
                self._own_messages.append(effect.message)
            else:
                kept.append(effect)
        return kept

    def _deliver(self, message: Any) -> list[Effect]:
        """Handle a message of this member to itself: a poll, or the answer to one."""
        state = self._state
        if type(message) is Poll:
            return self.on_poll(Origin(state.node_id, message.id), message)
        return state.calls.on_answer(state.node_id, message) or []

"""Watches and publish/subscribe in a client or a worker: one facade for its core to call.

The application learns of changed keys and of published messages by long polling: its ``Poll`` waits
at a member until there is news. ``PollRelay`` takes those polls to a member. ``ChannelPublisher``
takes each ``Publish`` to an owner of its channel. This class passes each event to the right one.

The process's protocol core passes incoming messages to ``PollClient`` only while ``active`` is
true. So a process without watches and channels pays only for one check per message.
"""

from __future__ import annotations

from math import inf
from typing import Any, Final

from dynamokv.protocol.base.effects import LOCAL, Effect, Origin
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.extensions.polls.channels.publisher import ChannelPublisher
from dynamokv.protocol.extensions.polls.relay import PollRelay
from dynamokv.wire import messages as m

POLL_REQUESTS: Final = frozenset({m.Poll, m.Publish})

_ANSWERS: Final = frozenset({m.Published, m.Failed, m.Refused, m.Refresh})
"""The possible answers to a ``Publish``."""


class PollClient:
    """The relay and the publisher of one process.

    Attributes:
        active: whether a request is unanswered.
        due: when ``flush`` has something to do, in the clock's monotonic seconds.
    """

    def __init__(self, state: ProcessState, relay: PollRelay, publisher: ChannelPublisher) -> None:
        self.active = False
        self.due = inf
        self._clock = state.clock
        self._relay = relay
        self._publisher = publisher

    def begin(self, ticket: int, request: m.Poll | m.Publish) -> list[Effect]:
        """Send a request of the application."""
        if isinstance(request, m.Poll):
            return self._finish(self._relay.begin(ticket, request))
        return self._finish(self._publisher.begin(Origin(LOCAL, ticket), request))

    def receive(self, member: bytes, message: Any) -> list[Effect] | None:
        """Handle a message that concerns these requests. None for any other."""
        if type(message) in _ANSWERS and message.id in self._publisher.calls:
            return self._finish(self._publisher.receive(member, message))
        effects = self._relay.receive(member, message)
        return None if effects is None else self._finish(effects)

    def on_undelivered(self, member: bytes, request: m.Poll | m.Publish) -> list[Effect]:
        """A request could not be sent."""
        if isinstance(request, m.Poll):
            return self._finish(self._relay.on_peer_down(member))
        refused = m.Refused(request.id, m.RefusedReason.NOT_READY, "unreachable")
        return self.receive(member, refused) or []

    def on_peer_down(self, member: bytes) -> list[Effect]:
        """The connection to a member broke, or the member closes."""
        self._publisher.on_peer_down(member)
        return self._finish(self._relay.on_peer_down(member))

    def forget(self, ticket: int) -> list[Effect]:
        """Drop a call that the application no longer waits for."""
        return self._finish(self._publisher.forget(ticket))

    def flush(self) -> list[Effect]:
        """Fail the requests whose time is over, and send those that have waited."""
        return self._finish(self._relay.expire(self._clock.monotonic()))

    def _finish(self, effects: list[Effect]) -> list[Effect]:
        """End an event: send the messages that wait, and update ``active`` and ``due``."""
        effects += self._publisher.flush(self._clock.monotonic())
        self.active = bool(self._relay.polls or self._publisher.calls)
        self.due = min(self._relay.due, self._publisher.due)
        return effects

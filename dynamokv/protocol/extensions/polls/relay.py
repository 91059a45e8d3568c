"""Long polling from a client or a worker: chooses the member that serves its polls, and fails over.

To watch keys or listen to channels, the application keeps a ``Poll`` waiting, which a member
answers with ``News``. A *session* is the series of these polls, numbered from 1. A process has one
session for each *kind*: one for keys, and one for channels. In a session, a number, the *handle*,
stands for each subscribed name. ``News`` lists as ``behind`` the handles that the member could not
*confirm* as up to date.

The core passes each poll to ``begin``, and each answer to ``receive``. After a failure, the
application begins a new session, by a poll with the number 1 that subscribes again.

Rules:
    - A session stays with its member. After a failure, the next session goes to another one.
    - A poll is never sent twice. Its subscriber begins a new session instead.
    - A member that is cut off from the other owners still answers, but confirms nothing. If that
      lasts, its session is ended, so that another member is tried. That happens only if one and the
      same subscription stays behind, because every new subscription is behind for a moment.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from math import inf
from typing import Any, Final

from dynamokv.protocol.base.effects import Effect, Reply, Send
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.util.backoff import Backoff
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages import Failed, FailedCode, Refused
from dynamokv.wire.messages.polls import News, Poll, PollKind

PATIENCE_SECONDS: Final = (1.0, 30.0)
"""How long subscriptions may stay unconfirmed before another member is tried: at first, and at
most. The time doubles with each attempt, because a key may have no majority at all."""

_KEEP_THE_SESSION: Final = (FailedCode.RATE_LIMITED, FailedCode.OVERLOADED)
"""Failures after which the session goes on at the same member."""


class _Relayed(NamedTuple):
    """A poll of the application that was sent to ``member``, and is unanswered. ``ticket`` is the
    number of the application's call, under which it gets the reply."""

    ticket: int
    poll: Poll
    member: bytes
    deadline: float


class _Route:
    """The member that serves the session of one kind, and which handles it fails to confirm.

    Attributes:
        member: the link to that member; empty if there is none.
        failed: the member at which the last session failed.
        patience: its ``pause`` is how long handles may stay behind, before another member is tried.
        behind: the handles that no answer has confirmed since ``behind_since``.
    """

    def __init__(self) -> None:
        self.member = self.failed = b""
        self.behind: set[int] = set()
        self.behind_since = inf
        self.patience = Backoff(*PATIENCE_SECONDS)


class PollRelay:
    """Passes polls to a member, and its answers back.

    Args:
        members: for a name, the members that can be reached, the best first.
        why_absent: returns why no member can be reached, for error texts.
        on_change: is told the name of each watched key that has news, before its subscriber is.

    Attributes:
        polls: the unanswered polls, by the ids under which they are sent.
        due: when ``expire`` has something to do, in the clock's monotonic seconds.
    """

    def __init__(
        self,
        state: ProcessState,
        members: Callable[[bytes], Sequence[bytes]],
        why_absent: Callable[[], str],
        on_change: Callable[[bytes], None] | None = None,
    ) -> None:
        self.polls: dict[int, _Relayed] = {}
        self.due = inf
        self._state = state
        self._members = members
        self._why_absent = why_absent
        self._on_change = on_change
        self._watched: dict[int, bytes] = {}  # for ``on_change``: the name of each key, by handle
        self._routes: dict[int, _Route] = {}  # by kind

    def begin(self, ticket: int, poll: Poll) -> list[Effect]:
        """Send a poll to the member that serves its session. Fail the poll if there is none."""
        route = self._routes.setdefault(poll.kind, _Route())
        now = self._state.clock.monotonic()
        if poll.number == 1:
            # A new session goes to the best member, or to the next after one that has failed.
            members = list(self._members(poll.names[0]))
            after = members.index(route.failed) + 1 if route.failed in members else 0
            route.member = members[after % len(members)] if members else b""
            route.behind = set()
        if self._on_change and poll.kind == PollKind.KEYS:
            self._note_names(poll)
        if not route.member:
            failed = Failed.because(ticket, FailedCode.UNAVAILABLE, self._why_absent())
            return [Reply(ticket, failed)]
        id = self._state.new_id()
        deadline = now + poll.budget_ms / 1000
        self.polls[id] = _Relayed(ticket, poll, route.member, deadline)
        self.due = min(self.due, deadline)
        return [Send(route.member, poll._replace(id=id))]

    def _note_names(self, poll: Poll) -> None:
        """Keep track of the watched names, because ``News`` has only their handles."""
        if poll.number == 1:
            self._watched.clear()
        self._watched.update(zip(poll.handles, poll.names, strict=True))
        for handle in poll.dropped:
            self._watched.pop(handle, None)

    def receive(self, member: bytes, message: Any) -> list[Effect] | None:
        """Handle a message that concerns polls. None for any other."""
        kind = type(message)
        if kind not in (News, Failed, Refused) or message.id not in self.polls:
            return None
        if kind is Refused:
            return self._fail(message.id, f"the member refused: {message.detail}")
        route = self._routes[self.polls[message.id].poll.kind]
        should_move = kind is News and self._note_behind(route, message)
        if should_move:
            return self._fail(message.id, "the member does not reach a majority of the owners")
        return self._reply(message.id, message)

    def on_peer_down(self, member: bytes) -> list[Effect]:
        """The connection to a member broke, or the member closes."""
        for route in self._routes.values():
            if route.member == member:
                route.member = b""
        lost = [id for id, relayed in self.polls.items() if relayed.member == member]
        return [it for id in lost for it in self._fail(id, "the connection to the member was lost")]

    def expire(self, now: float) -> list[Effect]:
        """Fail the polls that were not answered in time."""
        late = [id for id, relayed in self.polls.items() if relayed.deadline <= now]
        effects = [it for id in late for it in self._fail(id, "the member did not answer in time")]
        self.due = min((relayed.deadline for relayed in self.polls.values()), default=inf)
        return effects

    def _fail(self, id: int, why: str) -> list[Effect]:
        # The id 0 is a placeholder, which ``_reply`` replaces by the ticket.
        return self._reply(id, Failed.because(0, FailedCode.UNAVAILABLE, why))

    def _note_behind(self, route: _Route, news: News) -> bool:
        """Note which handles are behind. Returns whether the session should move: a handle has been
        behind for too long, and another member can be reached.
        """
        now = self._state.clock.monotonic()
        route.behind.intersection_update(news.behind)
        if not route.behind:
            route.behind = set(news.behind)
            route.behind_since = now
        if not news.behind:
            route.patience.reset()
        # The name only decides the order of the members, so any name will do to count them.
        if now < route.behind_since + route.patience.pause or len(self._members(b"")) < 2:
            return False
        route.patience.take()  # the next member gets twice as long
        return True

    def _reply(self, id: int, message: News | Failed) -> list[Effect]:
        """End a poll, and pass its answer to the application."""
        ticket, poll, member, _ = self.polls.pop(id)
        if type(message) is Failed and message.code not in _KEEP_THE_SESSION:
            self._routes[poll.kind].failed = member
        if type(message) is News and self._on_change and poll.kind == PollKind.KEYS:
            for name in filter(None, map(self._watched.get, message.handles)):
                self._on_change(name)
        return [Reply(ticket, message._replace(id=ticket))]

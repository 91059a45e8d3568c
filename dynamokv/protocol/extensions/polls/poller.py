"""Long polling, the subscriber's side: which poll to send next, and what an answer proves.

A subscriber keeps a ``Poll`` waiting at a member, which answers with ``News`` when it has some, or
at the end of the poll's *hold time*. A *session* is the numbered series of these polls. Each poll
names only the subscriptions that were added or dropped since the last one. A subscription is a name
(of a key or a channel) under a number, its *handle*. The *kind* says what the names stand for.

An application uses a ``Poller`` for its member, and a member uses one ``Poller`` for each owner.
Both send what ``next_poll`` returns, and report the outcome by ``answered``, ``refused`` or
``restart``.

Rules:
    - Answers count only in the order of their polls. After a gap or a failure the subscriber
      begins a new session with all its names, so nothing can be missed without notice.
    - One poll waits at the member. A second poll is sent meanwhile only to add names, and only if
      the waiting poll adds none. Only a poll that adds names can be refused for lack of room. So a
      refused poll is always the latest one, and can be taken back.
    - Even when the last subscription ends, a poll tells the member so. That poll also keeps the
      session open, in case a new subscription follows. Without this poll, each short wait would
      leave a session behind at the member, which would go on noting every change of its names.
    - Times are those of the subscriber's own monotonic clock. The member reports only durations,
      which are corrected for a clock that runs at another rate.
"""

from __future__ import annotations

from itertools import islice
from typing import Final

from dynamokv.ports import Rng
from dynamokv.wire.messages.polls import News, Poll, PollKind

NAMES_PER_POLL: Final = 250
"""The most names that one poll adds. A member reads this many keys in a few milliseconds."""

ANSWER_SECONDS: Final = 2.0
"""A poll has failed if its answer is this much later than its hold time."""

CLOCK_RATE_ERROR: Final = 0.03
"""By how much the monotonic clocks of two hosts may differ in rate. Read leases assume the same."""


class Poller:
    """One subscriber of one kind at one member.

    Attributes:
        names: the subscriptions, by their handles.
    """

    def __init__(self, kind: PollKind, rng: Rng) -> None:
        self.names: dict[int, bytes] = {}
        self._kind = int(kind)
        self._rng = rng
        self.restart()

    def restart(self) -> None:
        """Begin a new session. Answers to earlier polls no longer count."""
        self._session = int.from_bytes(self._rng.randbytes(8))
        self._number = 0  # of the last poll
        # The changes that no poll has carried yet.
        self._added = dict(self.names)
        self._dropped: list[int] = []
        # By number: the poll, and when it was sent.
        self._unanswered: dict[int, tuple[Poll, float]] = {}

    def add(self, handle: int, name: bytes) -> None:
        """Subscribe. For a handle that is known already, the member reports again."""
        self.names[handle] = self._added[handle] = name

    def drop(self, handle: int) -> None:
        """End a subscription. The member learns of it with the next poll."""
        del self.names[handle]
        self._added.pop(handle, None)
        if self._number:
            self._dropped.append(handle)

    def next_poll(self, now: float, hold: float) -> Poll | None:
        """The poll to send now, if any. The member may keep it waiting for ``hold`` seconds."""
        if self._unanswered:
            # A second poll is sent only to add names, and only if the one that waits adds none.
            waiting, _ = next(iter(self._unanswered.values()))
            if not self._added or waiting.names or len(self._unanswered) > 1:
                return None
        if not (self.names or self._dropped):
            if self._number:
                self.restart()  # the member forgets a session that is not polled
            return None
        handles = list(islice(self._added, NAMES_PER_POLL))
        names = [self._added.pop(handle) for handle in handles]
        self._number += 1
        poll = Poll(
            id=0,
            version=0,
            budget_ms=round((hold + ANSWER_SECONDS) * 1000),
            kind=self._kind,
            session=self._session,
            number=self._number,
            hold_ms=round(hold * 1000),
            handles=handles,
            names=names,
            dropped=self._dropped,
        )
        self._dropped = []
        self._unanswered[poll.number] = poll, now
        return poll

    def awaits(self, poll: Poll) -> bool:
        """Whether this poll is of the present session."""
        return poll.session == self._session

    def answered(self, poll: Poll, news: News) -> float | None:
        """The time up to which the subscriber has all news, given this answer. None if an earlier
        answer is missing: the caller has to ``restart``."""
        if poll.number != next(iter(self._unanswered)):
            return None
        _, sent = self._unanswered.pop(poll.number)
        # The member held the poll for ``held_ms``, and the answer's contents were ``age_ms`` old by
        # then. Both durations are scaled so that the result is too early rather than too late.
        held_ms = news.held_ms * (1 - CLOCK_RATE_ERROR)
        return sent + (held_ms - news.age_ms * (1 + CLOCK_RATE_ERROR)) / 1000

    def refused(self, poll: Poll) -> bool:
        """Take back a poll that the member has refused without changing the session. The next poll
        repeats its changes. Returns False if a later poll is under way: the caller then has to
        ``restart``.
        """
        if poll.number != self._number:
            return False
        del self._unanswered[poll.number]
        self._number -= 1
        wanted = {handle: self.names[handle] for handle in poll.handles if handle in self.names}
        self._added = wanted | self._added
        # Without a first poll there is no session, and nothing to drop from it.
        self._dropped = self._dropped + poll.dropped if self._number else []
        return True

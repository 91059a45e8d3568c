"""Long polling, the member's side: keeps polls waiting, and answers them when there is news.

A subscriber sends a ``Poll``. The member answers with ``News`` as soon as it has some, or at the
end of the poll's *hold time*. Then the next poll follows. A *session* is this series of polls,
numbered from 1. A poll adds and drops subscriptions: names of keys or channels, each under a number
that the subscriber chooses, its *handle*.

Each ``PollKind`` has a subclass of ``PollSessions``. It calls ``mark`` when a
subscription has news, and supplies the news in ``contents``. The member calls ``on_poll`` for each
poll, and ``flush`` after events and at ``next_deadline``.

Rules:
    - A poll whose number is not the next one ends its session. The subscriber then begins a new
      one.
    - While no poll waits, this class only notes which handles have news, and does not keep each
      change. So a slow subscriber skips states, and costs no more memory than a quick one.
    - A session that is not polled again is forgotten. No message is needed to end it.
    - Polls whose hold times end close together are answered in one step.
"""

from __future__ import annotations

import abc
from math import ceil, inf
from typing import Final

from dynamokv import limits
from dynamokv.ports import Clock
from dynamokv.protocol.base.effects import Effect, Origin, answer
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages import Failed, FailedCode
from dynamokv.wire.messages.polls import News, Poll

SESSIONS_MAX: Final = 10_000
"""The most sessions of one kind at one member. A process needs one session, for all its
subscriptions.
"""

SUBSCRIPTIONS_MAX: Final = 500_000
"""The most subscriptions of one kind at one member, of all sessions together."""

HOLD_SECONDS: Final = (0.01, 10.0)
"""The shortest and the longest time that a poll is kept waiting."""

LAPSE_SECONDS: Final = 3.0
"""A session is forgotten if no poll has come for this long after an answer."""

EARLY: Final = 0.25
"""A poll may be answered early by this share of its hold time, so that several polls are answered
in one step.
"""

UNKNOWN_SESSION: Final = "this member does not know the session: begin a new one"


class PollSession[T]:
    """The subscriptions of one subscriber.

    Attributes:
        key: the subscriber's link, and its id for the session.
        number: the number of the last poll.
        version: the ring's version, as the subscriber knew it when the session began.
        subjects: what each handle is subscribed to, such as a row key.
        changed: the handles that have news, oldest first.
        hold: seconds for which its polls may wait.
        waiting: the origin of the poll that waits, if any.
        since: when the waiting poll arrived; if none waits, when the last poll was answered.
    """

    def __init__(self, key: tuple[bytes, int], version: int, now: float) -> None:
        self.key = key
        self.version = version
        self.number = 0
        self.subjects: dict[int, T] = {}
        self.changed: dict[int, None] = {}
        self.hold = inf
        self.waiting: Origin | None = None
        self.since = now

    @property
    def due(self) -> float:
        """When the waiting poll has to be answered; if none waits, when the session lapses."""
        return self.since + (LAPSE_SECONDS if self.waiting is None else self.hold)


class Contents(NamedTuple):
    """What goes into ``News``.

    Attributes:
        confirmed: with this answer, the subscriber has all news up to this monotonic time.
        handles, records: parallel lists of the subscriptions with news, and the news of each.
        seals: for watched keys, the checksum that makes each record's vector clock usable in a put.
        behind: the handles for which ``confirmed`` does not hold.
    """

    confirmed: float
    handles: list[int]
    records: list[bytes]
    seals: list[bytes]
    behind: list[int]


class PollSessions[T](abc.ABC):
    """The sessions of one kind at this member. A subclass supplies the news.

    Attributes:
        due: when a poll has to be answered, or a session forgotten.
        hold: the shortest hold time among the sessions.
        subscriptions: the number of subscriptions in all sessions together.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self.due = inf
        self.hold = HOLD_SECONDS[1]
        self.subscriptions = 0
        self.sessions: dict[tuple[bytes, int], PollSession[T]] = {}
        # The sessions with news since the last ``flush``, as an ordered set.
        self._woken: dict[PollSession[T], None] = {}

    @abc.abstractmethod
    def subscribe(self, session: PollSession[T], handle: int, name: bytes) -> T:
        """Begin a subscription. Returns its subject."""

    @abc.abstractmethod
    def unsubscribe(self, session: PollSession[T], handle: int, subject: T, /) -> None:
        """End a subscription."""

    @abc.abstractmethod
    def contents(self, session: PollSession[T], now: float) -> Contents:
        """The news of a session. The handles that it reports are removed from
        ``session.changed``.
        """

    @property
    def next_deadline(self) -> float:
        """When ``flush`` has something to do, in the clock's monotonic seconds."""
        return self.due

    def objection(self, session: PollSession[T]) -> Failed | None:
        """Why this session cannot continue; None if it can."""
        return None

    def lacks_room(self, poll: Poll) -> str:
        """Why the names of this poll cannot be added; empty if they can."""
        if self.subscriptions + len(poll.names) - len(poll.dropped) <= SUBSCRIPTIONS_MAX:
            return ""
        return (
            f"the member has reached its limit of {SUBSCRIPTIONS_MAX:,} watches or subscriptions: "
            "close those that are no longer needed"
        )

    def on_poll(self, origin: Origin, poll: Poll) -> list[Effect]:
        """Apply the changes of a poll, and keep it waiting. ``flush`` answers it."""
        now = self._clock.monotonic()
        key = (origin.peer, poll.session)
        session = self.sessions.get(key)
        if session is None and poll.number == 1 and len(self.sessions) >= SESSIONS_MAX:
            text = f"the member has reached its limit of {SESSIONS_MAX:,} subscribed processes"
            return [answer(origin, Failed.because(origin.id, FailedCode.OVERLOADED, text))]
        lost = Failed.because(origin.id, FailedCode.REPEAT, UNKNOWN_SESSION)
        if poll.number != (1 if session is None else session.number + 1):
            ended = self.end(session, lost) if session else []
            return [*ended, answer(origin, lost)]
        if poll.names and (text := self.lacks_room(poll)):
            return [answer(origin, Failed.because(origin.id, FailedCode.OVERLOADED, text))]
        # A poll that still waits is answered first. An ``objection`` may end the session there.
        effects = self._answer(session, now) if session is not None else []
        if session is None:
            session = self.sessions[key] = PollSession(key, poll.version, now)
        elif key not in self.sessions:
            return [*effects, answer(origin, lost)]
        session.number = poll.number
        session.waiting = origin
        session.since = now
        session.hold = min(max(poll.hold_ms / 1000, HOLD_SECONDS[0]), HOLD_SECONDS[1])
        self.hold = min(self.hold, session.hold)
        self.due = min(self.due, session.due)
        for handle in poll.dropped:
            self._drop(session, handle)
        for handle, name in zip(poll.handles, poll.names, strict=True):
            self._drop(session, handle)
            session.subjects[handle] = self.subscribe(session, handle, name)
            self.subscriptions += 1
        if session.changed:
            self._woken[session] = None
        return effects

    def mark(self, session: PollSession[T], handle: int) -> None:
        """A subscription has news."""
        session.changed[handle] = None
        self._woken[session] = None

    def flush(self, now: float) -> list[Effect]:
        """Answer the polls that have news or have waited long enough, and forget lapsed
        sessions."""
        if not self._woken and now < self.due:
            return []
        effects: list[Effect] = []
        woken = self._woken
        self._woken = {}
        for session in woken:
            effects += self._answer(session, now)
        if now >= self.due:
            for session in list(self.sessions.values()):
                if session.waiting is not None and session.due - EARLY * session.hold <= now:
                    effects += self._answer(session, now)
                elif session.due <= now:
                    self._forget(session)
            self.due = min((it.due for it in self.sessions.values()), default=inf)
            self.hold = min((it.hold for it in self.sessions.values()), default=HOLD_SECONDS[1])
        return effects

    def end(self, session: PollSession[T], failed: Failed) -> list[Effect]:
        """Forget a session, and fail its poll."""
        origin = session.waiting
        session.waiting = None
        self._forget(session)
        return [] if origin is None else [answer(origin, failed._replace(id=origin.id))]

    def end_all(self, failed: Failed) -> list[Effect]:
        """Forget all sessions, and fail their polls."""
        return [it for session in list(self.sessions.values()) for it in self.end(session, failed)]

    def _answer(self, session: PollSession[T], now: float) -> list[Effect]:
        """Answer the session's waiting poll, if it has one."""
        origin = session.waiting
        if origin is None:
            return []
        if failed := self.objection(session):
            return self.end(session, failed)
        confirmed, handles, records, seals, behind = self.contents(session, now)
        # The two hosts' clocks differ, so the answer has only durations: how long the poll was held
        # here, and how long before now its contents were ``confirmed``. A poll from this member to
        # itself can arrive after ``now`` was read, so ``max`` keeps the durations from being
        # negative.
        held_ms = max(0, int((now - session.since) * 1000))
        age_ms = max(0, ceil((now - confirmed) * 1000))
        session.waiting = None
        session.since = now
        self.due = min(self.due, session.due)
        return [
            answer(
                origin,
                News(
                    id=origin.id,
                    held_ms=held_ms,
                    age_ms=age_ms,
                    handles=handles,
                    records=records,
                    seals=seals,
                    behind=behind,
                ),
            )
        ]

    def _forget(self, session: PollSession[T]) -> None:
        del self.sessions[session.key]
        for handle in list(session.subjects):
            self._drop(session, handle)

    def _drop(self, session: PollSession[T], handle: int) -> None:
        if handle in session.subjects:
            self.unsubscribe(session, handle, session.subjects.pop(handle))
            session.changed.pop(handle, None)
            self.subscriptions -= 1


def is_full(size: int) -> bool:
    """Whether an answer with records of this many bytes should take no more."""
    return size >= limits.FRAME_BYTES_TARGET

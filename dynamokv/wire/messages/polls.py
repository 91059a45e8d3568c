"""Messages of long polling, by which watches and subscriptions learn of changes.

A poll has a *kind*: what it subscribes to. A subscriber opens a *session* of a kind at a member,
and keeps one ``Poll`` waiting there. The member answers with ``News`` as soon as it has some, or
when the poll has waited for ``hold_ms``. So an idle session costs the same for any number of keys.

In a poll, ``id`` is repeated by the answer, ``version`` is that of the ring as the sender knows it,
and ``budget_ms`` is the time left. A ``Parallel`` list has one item for each handle.
"""

from __future__ import annotations

from enum import IntEnum

from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import Parallel, ParallelOrEmpty, Trait, message
from dynamokv.wire.fields import AnyName, Bulk, Duration, Label


class PollKind(IntEnum):
    """What the names of a session stand for. Append only."""

    KEYS = 1
    """The names are keys, which are reported as a majority of their owners has them. An application
    can open such a session at any member."""

    REPLICAS = 2
    """The names are keys, and only the member's own copies are reported. A member that serves a
    ``KEYS`` session opens such sessions at the owners."""

    CHANNELS = 3
    """The names are channels, and the messages of all their owners are reported. An application can
    open such a session at any member."""

    OWNED_CHANNELS = 4
    """The names are channels, and only the messages that were published through this member are
    reported. Other members open such sessions."""


# A poll waits at its member on purpose. So it lacks two traits of a call for keys: it takes no
# flow-control credit, and its latency is not measured.
@message(72, Trait.DATA_CALL)
class Poll(NamedTuple):
    """Change the subscriptions of a session, and wait for its news. Answered by ``News``, or by
    ``Failed``: the codes ``RATE_LIMITED`` and ``OVERLOADED`` leave the session as it was, and other
    codes end it. If a new poll arrives while an earlier one waits, the earlier poll is answered.

    Attributes:
        kind: a ``PollKind``.
        session: the id of the session.
        number: counts the polls of the session, from 1.
        hold_ms: how long the member may keep the poll waiting without news.
        handles, names: the new subscriptions. Each has the name of a key or channel, and a
            *handle*: a number that the subscriber chooses, by which later messages refer to it.
        dropped: the handles of subscriptions that end.
    """

    id: int
    version: int
    budget_ms: Duration
    kind: int
    session: int
    number: int
    hold_ms: Duration
    handles: list[int]
    names: Parallel[list[AnyName]]
    dropped: list[Bulk]  # a ``Bulk`` is an int that counts towards the message's size


@message(73, Trait.CALL_ANSWER)
class News(NamedTuple):
    """The answer to a ``Poll``.

    Attributes:
        held_ms: how long the poll has waited at the member.
        age_ms: how current the subscriber is after this answer. It has every write that was
            acknowledged at least this long before the answer was sent.
        handles, records: the subscriptions that have news, and for each the record of its key, or
            an event of its channel.
        seals: for each record, the keyed checksum that makes its vector clock usable as the context
            of a put; the list may be empty.
        behind: the handles for which the promise of ``age_ms`` does not hold.
    """

    id: int
    held_ms: Duration
    age_ms: Duration
    handles: list[int]
    records: Parallel[list[bytes]]
    seals: ParallelOrEmpty[list[Label]]
    behind: list[Bulk]

"""Messages of long polling, by which watches and subscriptions learn of changes.

A *feed* is a kind of thing to subscribe to. A subscriber opens a *session* of a feed at a member,
and keeps one ``Poll`` waiting there. The member answers with ``News`` as soon as it has some, or
when the poll has waited for ``hold_ms``. So an idle session costs the same for any number of keys.

Rules: those of ``wire.messages``. They are sent only to members with ``Feature.POLLS``.
"""

from __future__ import annotations

from enum import IntEnum

from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import Parallel, ParallelOrEmpty, Trait, message
from dynamokv.wire.fields import AnyName, Bulk, Duration, Label


class Feed(IntEnum):
    """What the names of a session stand for. Append only."""

    KEYS = 1
    """Keys, as a majority of their owners has them. Any member serves applications with it."""

    REPLICAS = 2
    """The member's own copies of keys. It serves the members that watch keys for applications."""

    CHANNELS = 3
    """Channels, with the messages of all their owners. Any member serves applications with it."""

    OWNED_CHANNELS = 4
    """Channels, with the messages that the member fans out itself. It serves other members."""


# It waits at its member, so it takes no credit, and its latency says nothing.
@message(72, Trait.DATA_CALL)
class Poll(NamedTuple):
    """Change the subscriptions of a session, and wait for its news. Answered by ``News``, or by
    ``Failed``: ``RATE_LIMITED`` and ``OVERLOADED`` leave the session as it was, others end it.

    The polls of a session are numbered from 1. A poll that arrives while another waits causes that
    one to be answered. Each of ``names`` is subscribed to under the number at its position in
    ``handles``. ``dropped`` are the handles of subscriptions that end.
    """

    id: int
    version: int
    budget_ms: Duration
    feed: int
    session: int
    number: int
    hold_ms: Duration
    handles: list[int]
    names: Parallel[list[AnyName]]
    dropped: list[Bulk]


@message(73, Trait.CALL_ANSWER)
class News(NamedTuple):
    """The records of the subscriptions that have news, with the checksums of their contexts.

    The poll has waited for ``held_ms``. With this answer the subscriber has all that was
    acknowledged until ``age_ms`` before it was sent, except for the handles in ``behind``.
    """

    id: int
    held_ms: Duration
    age_ms: Duration
    handles: list[int]
    records: Parallel[list[bytes]]
    seals: ParallelOrEmpty[list[Label]]
    behind: list[Bulk]

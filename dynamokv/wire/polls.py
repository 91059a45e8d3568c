"""Messages of long polling, by which watches and subscriptions learn of changes.

A *feed* is a kind of thing to subscribe to. A subscriber opens a *session* of a feed at a member,
and keeps one ``Poll`` waiting there. The member answers with ``News`` as soon as it has some, or
when the poll has waited for ``hold_ms``. So an idle session costs the same for any number of keys.

Rules: those of ``wire.messages``. They are sent only to members with ``Feature.POLLS``.
"""

from __future__ import annotations

from enum import IntEnum
from typing import TypeAlias

from dynamokv.classes import NamedTuple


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


class Poll(NamedTuple):
    """Change the subscriptions of a session, and wait for its news. Answered by ``News``, or by
    ``Failed``: ``RATE_LIMITED`` and ``OVERLOADED`` leave the session as it was, others end it.

    The polls of a session are numbered from 1. A poll that arrives while another waits causes that
    one to be answered. Each of ``names`` is subscribed to under the number at its position in
    ``handles``. ``dropped`` are the handles of subscriptions that end.
    """

    id: int
    epoch: int
    budget_ms: int
    feed: int
    session: int
    number: int
    hold_ms: int
    handles: list[int]
    names: list[bytes]
    dropped: list[int]


class News(NamedTuple):
    """The records of the subscriptions that have news, with the checksums of their contexts.

    The poll has waited for ``held_ms``. With this answer the subscriber has all that was
    acknowledged until ``age_ms`` before it was sent, except for the handles in ``behind``.
    """

    id: int
    held_ms: int
    age_ms: int
    handles: list[int]
    records: list[bytes]
    seals: list[bytes]
    behind: list[int]


PollMessage: TypeAlias = Poll | News

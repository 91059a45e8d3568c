"""Introspection: the messages behind ``explain``, ``buckets``, ``top`` and ``estimated_count``.

The core only routes them to ``runtime/inspection``.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Annotated

from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import Bounds, Parallel, Trait, message
from dynamokv.wire.fields import AnyName, Duration, MemberId, Position


class InspectTopic(IntEnum):
    """What an ``Inspect`` asks about, and what its ``subject`` is. Append only."""

    KEY = 1
    """Asks what the member holds of a key. The subject is the key's name."""
    SIZES = 2
    """Asks for the sizes of the next rows of a partition. The subject is the row key to begin
    at."""
    ACTIVITY = 3
    """Asks for the hot keys and slow calls since the sender last asked. The subject is a random id
    of the sender."""
    WAITS = 4
    """Asks what requests for a key waited for at the member, from ``since_ms`` to ``until_ms``. The
    subject is the key's name."""
    ITEM_SIZES = 5
    """As ``SIZES``, for ordered items only."""
    ROW_COUNTS = 6
    """Asks for the number of rows in each of the member's partitions. The subject is ignored."""
    LIVE_KEYS = 7
    """Asks for the number of keys that a bucket has in each of the member's partitions. The subject
    is the name of any key in that bucket."""


class RowKind(IntEnum):
    """What a row holds, in the answer about ``SIZES``. Append only."""

    DEAD = 0
    """Its value was deleted or cleared, or has expired."""
    KEPT = 1
    """A live value that is never evicted."""
    EVICTABLE = 2
    """A cache entry, which a full store may evict."""
    SET = 3
    """A value of a bucket of sets."""
    SIBLINGS = 4
    """As ``KEPT``, with several concurrent values."""


_Count = Annotated[int, Bounds(most=(1 << 48) - 1)]
"""A number of at most 48 bits, so that a sum of many such numbers still fits into the 64 bits of a
message's field."""


@message(130, Trait.ANY_CALL | Trait.OPEN_TO_CLIENTS | Trait.RATE_LIMITED)
class Inspect(NamedTuple):
    """Ask one member about itself. Answered by ``StatusReply``.

    Attributes:
        member: the id of the member that is to answer.
        known_epoch: the epoch of the caller's topology. If it is outdated, the answer also lists
            the members.
        topic, subject: an ``InspectTopic``, and what it is asked about.
        since_ms, until_ms: the period that ``WAITS`` asks about.
    """

    id: int
    version: int
    budget_ms: Duration
    member: MemberId
    known_epoch: int
    topic: int
    subject: Position
    since_ms: int
    until_ms: int

    @property
    def names(self) -> tuple[bytes, ...]:
        """Empty, because this request reads no key, and must not count as the use of one."""
        return ()


@message(131)
class SampleReads(NamedTuple):
    """A member asks a worker or a client to send its ``ReadSample``, and to go on sampling its
    local reads for ``duration_ms``."""

    duration_ms: Duration


@message(132)
class ReadSample(NamedTuple):
    """The local reads of a worker or a client since its last sample: their ``total``, their most
    frequent ``names``, and the ``counts`` of those. Even an empty sample is useful: it tells the
    member that its sender understands ``SampleReads``."""

    total: _Count
    names: list[AnyName]
    counts: Parallel[list[_Count]]


@message(133)
class SlowCall(NamedTuple):
    """A call that was slow for its caller.

    Attributes:
        process, action: who made the call, and what kind of call it was.
        name, keys: the name of its first key, and the number of its keys.
        since_ms: when it began, by the caller's wall clock.
        cpu_ms: the CPU time that other threads of the process used during the call; 0 if that is
            not known.
    """

    process: str
    action: str
    name: AnyName
    keys: int
    since_ms: _Count
    duration_ms: Duration
    cpu_ms: int

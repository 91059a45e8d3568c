"""Introspection: the messages behind ``explain``, ``buckets``, ``top`` and ``estimated_count``.

The core only routes them to ``runtime/inspection``.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Annotated, TypeAlias

from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import Bounds, Parallel, Trait, message
from dynamokv.wire.fields import AnyName, Duration, MemberId, Position


class InspectTopic(IntEnum):
    """What an ``Inspect`` asks about, and what its ``subject`` is. Append only."""

    KEY = 1
    """A name: what the member holds of it."""
    SIZES = 2
    """A row key: the sizes of the next rows of its partition."""
    ACTIVITY = 3
    """A random id of the asker: the hot keys and slow calls since it last asked."""
    WAITS = 4
    """A name: what it waited for at the member, from ``since_ms`` to ``until_ms``."""
    ITEM_SIZES = 5
    """As ``SIZES``, for ordered items only."""
    ROW_COUNTS = 6
    """Anything: the number of rows in each of the member's partitions."""
    LIVE_KEYS = 7
    """A name: the number of keys that its bucket has in each of the member's partitions."""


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


_Count: TypeAlias = Annotated[int, Bounds(most=(1 << 48) - 1)]
"""Sums of these are sent on, and have to fit into 64 bits."""


@message(130, Trait.ANY_CALL | Trait.OPEN_TO_CLIENTS | Trait.RATE_LIMITED)
class Inspect(NamedTuple):
    """Ask one member about itself. Answered by ``StatusReply``.

    Attributes:
        member: the id of the member that is to answer.
        known_epoch: that of the caller's topology. If it is outdated, the answer also lists the
            members.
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
        """It reads no key, so it counts as the use of none."""
        return ()


@message(131)
class SampleReads(NamedTuple):
    """To a worker or a client: send your ``ReadSample``, and sample for this much longer."""

    duration_ms: Duration


@message(132)
class ReadSample(NamedTuple):
    """The local reads of a worker or a client since its last sample: their ``total``, their most
    frequent ``names``, and the ``counts`` of those. Also an empty one tells the member that its
    sender understands ``SampleReads``."""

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
        cpu_ms: what other threads of the process computed meanwhile; 0 if that is not known.
    """

    process: str
    action: str
    name: AnyName
    keys: int
    since_ms: _Count
    duration_ms: Duration
    cpu_ms: int

"""Messages by which members learn of faults that probes do not show
(``protocol/membership/failure_detector/vitals.py``).

Rules: those of ``wire.messages``. They are sent only to members with ``Feature.VITALS``.
"""

from __future__ import annotations

from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import message


@message(98)
class Vitals(NamedTuple):
    """The time that a write of the sender would have, and whether its store has reached its bound.
    Answered by ``ClockLead``."""

    time_ms: int
    full: bool


@message(99)
class ClockLead(NamedTuple):
    """How far that time is ahead of the sender's clock; 0 if the sender would accept the write."""

    ahead_ms: int


@message(108)
class CacheRoom(NamedTuple):
    """The bytes that the sender can give to each of its partitions before it has to evict
    (``protocol/extensions/eviction/budget.py``). It needs ``Feature.CACHE_ROOM``."""

    partition_bytes: int


@message(158)
class StoreRoom(NamedTuple):
    """How much the sender stores, and may store: the fields of a ``MemberRoom``, with the sizes
    of the ``large`` partitions in ``large_bytes``. It needs ``Feature.ROOM``."""

    used_bytes: int
    limit_bytes: int
    held: list[int]
    stopped: list[int]
    large: list[int]
    large_bytes: list[int]


@message(165)
class OwnFault(NamedTuple):
    """What is wrong with the sender, as words that follow its address; empty once nothing is
    (``protocol/membership/health/fault_reports.py``). It needs ``Feature.OWN_FAULTS``."""

    text: str
    in_doubt: bool

"""Messages by which members learn of faults that probes do not show
(``protocol/membership/failure_detector/vitals.py``).
"""

from __future__ import annotations

from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import message


@message(98)
class Vitals(NamedTuple):
    """``time_ms`` is the timestamp that the sender would give a write now. ``full`` says that its
    store has reached its size limit. Answered by ``ClockLead``."""

    time_ms: int
    full: bool


@message(99)
class ClockLead(NamedTuple):
    """Answers ``Vitals``. ``ahead_ms`` says how far the ``time_ms`` of that message is ahead of the
    answering member's clock; 0 if that member would accept a write with this timestamp."""

    ahead_ms: int


@message(108)
class CacheRoom(NamedTuple):
    """The bytes that the sender can give to each of its partitions before it has to evict
    (``protocol/extensions/eviction/budget.py``)."""

    partition_bytes: int


@message(158)
class StoreRoom(NamedTuple):
    """How much the sender stores and may store, so that it is given only partitions that fit.

    Attributes:
        used_bytes: its data, without cache entries.
        limit_bytes: the size at which it refuses puts.
        held: the partitions that make up ``used_bytes``.
        stopped: the partitions whose copying is stopped at present, for lack of room.
        large, large_bytes: the partitions that have proved too large for it, now or earlier, and
            the size that it assumes for each. A partition stays listed until the sender holds it,
            or it has shrunk.
    """

    used_bytes: int
    limit_bytes: int
    held: list[int]
    stopped: list[int]
    large: list[int]
    large_bytes: list[int]


@message(165)
class OwnFault(NamedTuple):
    """What is wrong with the sender (``protocol/membership/health/fault_reports.py``).

    Attributes:
        text: words that follow its address in a report, such as "is in doubt"; empty once nothing
            is wrong.
        in_doubt: its copy of some partition may have lost writes.
    """

    text: str
    in_doubt: bool

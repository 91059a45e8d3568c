"""Opens and closes the read table, the cache from which other threads and processes read locally.

The table's entries come from several *sources*: this member's own read leases, and the loans that
other members have granted it. Readers check a single deadline for the whole table, so that deadline
has to be the earliest end of any source.
"""

from __future__ import annotations

from math import inf
from typing import Final

from dynamokv.ports import CopyTable
from dynamokv.util.classes import NamedTuple


class LeaseEnd(NamedTuple):
    """When a lease or a loan ends, by two clocks. Readers check both, because the monotonic clock
    stops in a suspended machine."""

    monotonic: float
    wall_ms: int


ENDED: Final = LeaseEnd(-inf, 0)


class TableGate:
    """Keeps the read table open until the first lease or loan ends. The table is closed while there
    is no lease and no loan.

    Attributes:
        ends: when each source's lease or loan ends, by the node id of the source.
    """

    def __init__(self, table: CopyTable) -> None:
        self.table = table
        self.ends: dict[bytes, LeaseEnd] = {}

    def set(self, source: bytes, end: LeaseEnd | None) -> None:
        """Record when the lease or loan of a source ends. Call this before the source adds copies
        to the table. ``end`` is ``None`` once the source has dropped all its copies."""
        if end is None:
            self.ends.pop(source, None)
        else:
            self.ends[source] = end
        times, times_ms = zip(*(self.ends.values() or [ENDED]), strict=True)
        self.table.open_until(min(times), min(times_ms))

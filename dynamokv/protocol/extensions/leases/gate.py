"""Opens and closes the read table, the cache from which other threads and processes read locally.

Its entries come from several *sources*: this member's own read leases, and the loans of other
members. Readers check a single deadline, so that has to be the earliest end of any source.
"""

from __future__ import annotations

from math import inf

from dynamokv.ports import CopyTable


class TableGate:
    """Keeps a table open until the first lease or loan ends. Without any, it is closed.

    Attributes:
        ends: by the node id of the source, in monotonic seconds and in milliseconds of the wall
            clock. Readers check both, because the monotonic clock stops in a suspended machine.
    """

    def __init__(self, table: CopyTable) -> None:
        self.table = table
        self.ends: dict[bytes, tuple[float, int]] = {}

    def set(self, source: bytes, end: tuple[float, int] | None) -> None:
        """Say when the copies of a source end, before it adds any. ``None``: it has dropped all."""
        if end is None:
            self.ends.pop(source, None)
        else:
            self.ends[source] = end
        times, times_ms = zip(*(self.ends.values() or [(-inf, 0)]), strict=True)
        self.table.open_until(min(times), min(times_ms))

"""The gate of a table, which may have copies under leases and under several loans."""

from __future__ import annotations

from math import inf

from dynamokv.ports import CopyTable


class TableGate:
    """Keeps a table open until the first lease or loan ends. Without any, it is closed.

    Attributes:
        ends: by the monotonic and by the wall clock, for each source of the table's copies.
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

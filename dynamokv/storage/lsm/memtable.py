"""Memtable: the newest rows, in memory, until they are flushed to an SSTable.

A dict, not a skip list, because a ring mostly reads single keys. One thread writes and any thread
reads, without a lock: to read or set one key is atomic with and without the GIL. To iterate is not,
so scans and walks take their keys from ``SortedKeys``.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from dynamokv.ports import Row
from dynamokv.storage.lsm.compaction.jobs import LogPart
from dynamokv.storage.sorted_keys import SortedKeys

ROW_OVERHEAD_BYTES: Final = 200
"""Memory of a row besides its bytes: two bytes objects, a dict slot, and the dict's free space.
Measured, and rounded up."""


class Memtable:
    """One memtable, active or immutable.

    Attributes:
        rows: the newest value of each key. ``None`` is a deletion marker, which hides older tables.
        size_bytes: memory in use.
        deletions: how many deletion markers it has taken.
        logs: the closed write-ahead logs that hold the same rows. The log that is still growing is
            not included.
    """

    __slots__ = ("_keys", "deletions", "logs", "rows", "size_bytes")

    def __init__(self, rows: dict[bytes, bytes | None] | None = None) -> None:
        self.rows: dict[bytes, bytes | None] = {} if rows is None else rows
        self.size_bytes = sum(
            len(key) + len(value or b"") + ROW_OVERHEAD_BYTES for key, value in self.rows.items()
        )
        self.deletions = list(self.rows.values()).count(None)
        self.logs: list[LogPart] = []
        self._keys = SortedKeys(self.rows)

    def apply(self, batch: Sequence[Row]) -> None:
        """Make the rows of a batch visible, one after the other."""
        rows = self.rows
        added = 0
        for key, value in batch:
            # For a known key, only the difference of the values counts.
            if key in rows:
                added -= len(rows[key] or b"")
            else:
                added += ROW_OVERHEAD_BYTES + len(key)
                # Listed first, so that a scan in another thread finds each row that a get has seen.
                self._keys.add(key)
            rows[key] = value
            if value is not None:
                added += len(value)
            else:
                self.deletions += 1
        self.size_bytes += added

    def between(self, start: bytes, end: bytes) -> list[Row]:
        """Rows with start <= key < end in key order, as of this call. Includes deletion markers."""
        return list(self.walk(start, end, reverse=False))

    def walk(self, start: bytes, end: bytes, *, reverse: bool) -> Iterator[Row]:
        """The same rows, lazily and from either end. Later writes may show."""
        rows, slices = self.rows, self._keys.slices(start, end, reverse=reverse)
        return ((key, rows[key]) for keys in slices for key in keys if key in rows)

"""Memtable: the newest rows, in memory, until they are flushed to an SSTable.

A dict, not a skip list, because a ring mostly reads single keys. Scans and flushes sort when they
need the order. One thread writes and any thread reads, without a lock: to read or set one key,
and to copy a dict or a list, is atomic with and without the GIL. To iterate is not.

Keys are also listed in groups, by their first bytes, which name the partition of a row. A scan
sorts only the groups in its range. Otherwise each scan of one partition would take a pass over all
keys, and hold up the event loop for milliseconds.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Sequence
from typing import Final

from dynamokv.ports import Row
from dynamokv.storage.lsm.compaction.jobs import LogPart

PREFIX_BYTES: Final = 2
"""Keys that share this many bytes are one group."""

SORTED_KEYS: Final = 2000
"""New keys of a group that a scan sorts in among the others. To sort a whole memtable at once takes
a tenth of a second."""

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

    __slots__ = ("_groups", "_prefixes", "_sorted", "deletions", "logs", "rows", "size_bytes")

    def __init__(self, rows: dict[bytes, bytes | None] | None = None) -> None:
        self.rows: dict[bytes, bytes | None] = {} if rows is None else rows
        self.size_bytes = sum(
            len(key) + len(value or b"") + ROW_OVERHEAD_BYTES for key, value in self.rows.items()
        )
        self.deletions = list(self.rows.values()).count(None)
        self.logs: list[LogPart] = []
        # By prefix: the keys as they came, and the first of these in order.
        self._groups = defaultdict[bytes, list[bytes]](list)
        self._sorted: dict[bytes, list[bytes]] = {}
        self._prefixes: list[bytes] = []
        for key in self.rows:
            self._groups[key[:PREFIX_BYTES]].append(key)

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
                self._groups[key[:PREFIX_BYTES]].append(key)
            rows[key] = value
            if value is not None:
                added += len(value)
            else:
                self.deletions += 1
        self.size_bytes += added

    def between(self, start: bytes, end: bytes) -> list[Row]:
        """Rows with start <= key < end in key order, as of this call. Includes deletion markers."""
        rows, prefixes = self.rows, self._prefixes
        if len(prefixes) != len(self._groups):
            # Without the GIL, the writer may add a group while this iterates. A copy is atomic.
            prefixes = self._prefixes = sorted(dict.copy(self._groups))
        first, last = bisect_left(prefixes, start[:PREFIX_BYTES]), bisect_left(prefixes, end)
        return [
            (key, rows[key])
            for prefix in prefixes[first:last]
            for key in self._keys_between(prefix, start, end)
            if key in rows
        ]

    def _keys_between(self, prefix: bytes, start: bytes, end: bytes) -> list[bytes]:
        """The keys of one group that are in a range, in order."""
        known = self._sorted.get(prefix, [])
        new = self._groups[prefix][len(known) :]
        if new:
            # Sorting a sorted list with a short tail takes one pass.
            known = self._sorted[prefix] = sorted(known + new[:SORTED_KEYS])
        keys = known[bisect_left(known, start) : bisect_left(known, end)]
        rest = [key for key in new[SORTED_KEYS:] if start <= key < end]
        return sorted(keys + rest) if rest else keys

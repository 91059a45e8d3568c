"""Memtable: the newest rows, in memory, until they are flushed to an SSTable.

The rows are in a dict, not a skip list, because most reads are of single keys. One thread writes
and any thread reads, without a lock: to read or set one key is atomic with and without the GIL.
Iterating over a dict is not atomic, so the keys are also kept in lists, which range reads use.

There is one list, or *group*, for all keys with the same first bytes, which name the partition of a
row. A reader sorts only the groups in its range, so writes do not pay for an order that nobody
needs. A group takes up to 1,024 keys. Further keys go to ``_overflow``, which is sorted as they are
written. Otherwise the first range read in a partition with very many keys would hold up the event
loop while it sorts them.
"""

from __future__ import annotations

import heapq
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Final

from dynamokv.ports import Row
from dynamokv.storage.lsm.compaction.jobs import LogPart
from dynamokv.storage.open_scans import OpenScans
from dynamokv.storage.sorted_keys import SortedKeys

PREFIX_BYTES: Final = 2
"""Keys that share this many bytes are one group."""

GROUP_KEYS: Final = 1024
"""The most keys of a group. To sort them takes a third of a millisecond."""

ROW_OVERHEAD_BYTES: Final = 200
"""Memory of a row besides its bytes: two bytes objects, a dict slot, and the dict's free space.
Measured, and rounded up."""


class Memtable:
    """One memtable, active or immutable.

    Attributes:
        rows: the newest value of each key. ``None`` is a deletion marker, which hides older tables.
        size_bytes: memory in use.
        deletions: how many deletion markers were written to this memtable.
        logs: the closed write-ahead logs that hold the same rows. The log that is still growing is
            not included.
    """

    __slots__ = (
        "_groups",
        "_overflow",
        "_prefixes",
        "_scans",
        "_sorted",
        "deletions",
        "logs",
        "rows",
        "size_bytes",
    )

    def __init__(self, rows: dict[bytes, bytes | None] | None = None) -> None:
        self.rows: dict[bytes, bytes | None] = {} if rows is None else rows
        self.size_bytes = sum(
            len(key) + len(value or b"") + ROW_OVERHEAD_BYTES for key, value in self.rows.items()
        )
        self.deletions = list(self.rows.values()).count(None)
        self.logs: list[LogPart] = []
        self._groups = defaultdict[bytes, list[bytes]](list)  # by prefix, in order of arrival
        self._sorted: dict[bytes, list[bytes]] = {}  # each group as a reader has last sorted it
        self._prefixes: list[bytes] = []  # sorted, as of the last reader
        self._overflow = SortedKeys(self.rows)  # the keys that are in no group
        self._scans = OpenScans(self.rows)  # saves overwritten rows for the unfinished scans

    def apply(self, batch: Sequence[Row]) -> None:
        """Make the rows of a batch visible, one after the other."""
        if self._scans.open:
            self._scans.save(batch)
        rows = self.rows
        added_bytes = 0
        for key, value in batch:
            # For a known key, only the difference of the values counts.
            if key in rows:
                added_bytes -= len(rows[key] or b"")
            else:
                added_bytes += ROW_OVERHEAD_BYTES + len(key)
                # Add the key to its list before the dict. Otherwise a scan in another thread could
                # miss a row that a get has already returned.
                if len(group := self._groups[key[:PREFIX_BYTES]]) < GROUP_KEYS:
                    group.append(key)
                else:
                    self._overflow.add(key)
            rows[key] = value
            if value is not None:
                added_bytes += len(value)
            else:
                self.deletions += 1
        self.size_bytes += added_bytes

    def scan(self, start: bytes, end: bytes) -> Iterable[list[Row]]:
        """Rows with start <= key < end in key order, as of this call, a slice at a time. Includes
        deletion markers. The result is false if there are no rows."""
        return self._scans.begin(self._keys(start, end, reverse=False), start, end)

    def between(self, start: bytes, end: bytes) -> list[Row]:
        """All rows of a ``scan``."""
        return [*chain.from_iterable(self.scan(start, end))]

    def walk(self, start: bytes, end: bytes, *, reverse: bool) -> Iterator[Row]:
        """The rows with start <= key < end, one by one and from either end. Unlike ``scan``, it may
        show writes that happen after this call."""
        rows = self.rows
        return ((key, rows[key]) for key in self._keys(start, end, reverse=reverse) if key in rows)

    def _keys(self, start: bytes, end: bytes, *, reverse: bool) -> Iterator[bytes]:
        grouped = chain.from_iterable(self._slices(start, end, reverse=reverse))
        overflow = chain.from_iterable(self._overflow.slices(start, end, reverse=reverse))
        if (first := next(overflow, None)) is None:
            return grouped
        return iter(heapq.merge(grouped, chain([first], overflow), reverse=reverse))

    def _slices(self, start: bytes, end: bytes, *, reverse: bool) -> Iterator[list[bytes]]:
        """The grouped keys with start <= key < end, in order or in reverse, a group at a time."""
        prefixes = self._prefixes
        if len(prefixes) != len(self._groups):
            # Without the GIL, the writer may add a group while this iterates. A copy is atomic.
            prefixes = self._prefixes = sorted(dict.copy(self._groups))
        near = prefixes[bisect_left(prefixes, start[:PREFIX_BYTES]) : bisect_left(prefixes, end)]
        for prefix in reversed(near) if reverse else near:
            in_order = self._sorted.get(prefix, [])
            if new := self._groups[prefix][len(in_order) :]:
                # Sorting a sorted list with a short tail takes one pass.
                in_order = self._sorted[prefix] = sorted(in_order + new)
            keys = in_order[bisect_left(in_order, start) : bisect_left(in_order, end)]
            yield keys[::-1] if reverse else keys

"""In-memory storage engine: a dict, and the reference that durable engines are compared with.

Threads: ``get``, ``scan`` and ``stats`` may run during an ``apply``. They rely on two dict
operations that are atomic with and without the GIL: reading or setting one key, and ``dict.copy``.
Iterating the live dict is not atomic, and ``list(d.items())`` may not be: its allocations can start
a garbage collection, which runs other code. So a scan works on copies.

The keys are also grouped by their first bytes, which name a partition. A scan sorts only the groups
of its range. Otherwise each page of a listing would cost as much as the whole store.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from dynamokv.errors import StorageError
from dynamokv.ports import Row, Stat

GROUP_BYTES: Final = 2
"""The first bytes that the keys of a group share."""


class MemoryEngine:
    """Rows in a dict, lost with the process. ``forgot`` is False: it never promises durability.

    Attributes:
        rows: the data. Read-only for callers; only ``apply`` changes it.
        size_bytes: keys and values together.
    """

    congested = False

    def __init__(self, rows: dict[bytes, bytes] | None = None) -> None:
        self.forgot = False
        self.rows: dict[bytes, bytes] = {} if rows is None else rows
        self.size_bytes = sum(len(key) + len(value) for key, value in self.rows.items())
        self._groups: dict[bytes, dict[bytes, None]] = {}
        for key in self.rows:
            self._groups.setdefault(key[:GROUP_BYTES], {})[key] = None

    def get(self, key: bytes) -> bytes | None:
        """The value, or ``None``."""
        return self.rows.get(key)

    def apply(self, batch: Sequence[Row], *, sync: bool) -> None:
        """Make the rows visible in order: the last row of a key wins. ``sync`` changes nothing."""
        rows = self.rows
        for key, value in batch:
            old = rows.get(key)
            if old is not None:
                self.size_bytes -= len(key) + len(old)
            elif value is not None:
                self._groups.setdefault(key[:GROUP_BYTES], {})[key] = None
            if value is not None:
                rows[key] = value
                self.size_bytes += len(key) + len(value)
            elif old is not None:
                del rows[key]
                self._groups.get(key[:GROUP_BYTES], {}).pop(key, None)

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Rows with start <= key < end in key order, as of this call."""
        first, last = start[:GROUP_BYTES], end[:GROUP_BYTES]
        groups = self._groups.copy()
        found = []
        for group in sorted([group for group in groups if first <= group <= last]):
            keys = sorted(groups[group].copy())
            found += [
                (key, row)
                for key in keys[bisect_left(keys, start) : bisect_left(keys, end)]
                if (row := self.rows.get(key)) is not None
            ]
        return iter(found)

    def drop(self, start: bytes, end: bytes) -> None:
        """Delete all rows with start <= key < end."""
        self.apply([(key, None) for key in self.rows if start <= key < end], sync=False)

    def flush(self) -> None:
        """No effect: there is no disk to sync to."""

    def checkpoint(self, directory: Path) -> None:
        """Not supported: there is nothing on disk to copy.

        Raises:
            StorageError: always.
        """
        raise StorageError(
            f"cannot write a checkpoint to {directory}: this store is in memory only; give the "
            "member a data_dir"
        )

    def stats(self) -> Mapping[str, Stat]:
        """``rows``, and the bytes of keys and values as ``storage_bytes``."""
        return {"rows": len(self.rows), "storage_bytes": self.size_bytes}

    def close(self) -> None:
        """No effect: there are no files to close."""

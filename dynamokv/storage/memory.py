"""In-memory storage engine: a dict, and the reference that durable engines are compared with.

Threads: reads may run during an ``apply``. To read or set one key of a dict is atomic with and
without the GIL, but to iterate is not. So scans and walks take their keys from ``SortedKeys``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import chain
from pathlib import Path
from typing import Final, cast

from dynamokv.errors import StorageError
from dynamokv.limits import ROW_SLACK_BYTES
from dynamokv.ports import Bound, Row, Stat
from dynamokv.storage.lasting import SAMPLE_ROWS, has_changed, lasting_share
from dynamokv.storage.open_scans import OpenScans
from dynamokv.storage.sorted_keys import SortedKeys

ROW_BYTES: Final = 160
"""The memory that CPython needs for a row beside its bytes: two ``bytes`` objects, an entry in a
list, and an entry in a dict. The figure allows for a dict being only one to two thirds full."""

RESERVE: Final = 1 / 8
"""The share by which a ``BoundedMemoryEngine`` may exceed its bound. The first half of this reserve
is for writes that were under way and for repair; the second half is for tombstones."""


class MemoryEngine:
    """Rows in a dict, lost with the process. Implements ``ports.StorageEngine``.

    Attributes:
        rows: the data. Read-only for callers; only ``apply`` changes it.
        size_bytes: keys and values together.
        forgot: whether the opening found writes missing. It is False, because this engine never
            promises durability.
        congested: whether ``apply`` may block now, which it never does.
    """

    congested = False

    def __init__(self, rows: dict[bytes, bytes] | None = None) -> None:
        self.forgot = False
        self.rows: dict[bytes, bytes] = {} if rows is None else rows
        self.size_bytes = sum(len(key) + len(value) for key, value in self.rows.items())
        self._keys = SortedKeys(self.rows)
        self._scans = OpenScans(self.rows)  # saves changed rows for the unfinished scans

    def get(self, key: bytes) -> bytes | None:
        """The value, or ``None``."""
        return self.rows.get(key)

    def apply(self, batch: Sequence[Row], *, sync: bool) -> None:
        """Make the rows visible in order: the last row of a key wins. ``sync`` changes nothing."""
        if self._scans.open:
            self._scans.save(batch)
        rows = self.rows
        for key, value in batch:
            old = rows.get(key)
            if value is not None and old is not None:
                rows[key] = value
                self.size_bytes += len(value) - len(old)
            elif value is not None:
                self._keys.add(key)
                rows[key] = value
                self.size_bytes += len(key) + len(value)
            elif old is not None:
                self.size_bytes -= len(key) + len(old)
                del rows[key]
                self._keys.discard(key)

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Rows with start <= key < end in key order, as of this call."""
        keys = chain.from_iterable(self._keys.slices(start, end))
        rows = chain.from_iterable(self._scans.begin(keys, start, end))
        return cast("Iterator[tuple[bytes, bytes]]", rows)  # the dict has no deletion markers

    def walk(self, start: bytes, end: bytes, *, reverse: bool) -> Iterator[Row]:
        """Rows with start <= key < end, from either end. Writes after this call may be visible."""
        keys = chain.from_iterable(self._keys.slices(start, end, reverse=reverse))
        return ((key, self.rows.get(key)) for key in keys)

    def sample(self) -> list[Row]:
        """Some rows from all over the store."""
        return [(key, self.rows.get(key)) for key in self._keys.spread(SAMPLE_ROWS)]

    def drop(self, start: bytes, end: bytes) -> None:
        """Delete all rows with start <= key < end."""
        self.apply([(key, None) for key, _ in self.scan(start, end)], sync=True)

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
        """``rows``, and the bytes of keys and values as ``storage_bytes``. No read needs a disk."""
        return {"rows": len(self.rows), "storage_bytes": self.size_bytes, "cache_hit_rate": 1.0}

    def close(self) -> None:
        """No effect: there are no files to close."""


class BoundedMemoryEngine(MemoryEngine):
    """A ``MemoryEngine`` with a bound on its memory. Implements ``ports.Bounded``.

    The member joins the writes of many callers into one batch. If a full engine refused that batch,
    its deletes would fail too, and nobody could make room. So the engine only reports that it has
    reached the bound, and the member then refuses writes one by one, before they are in a batch.
    The engine itself refuses data only when the reserve is used up too.

    Args:
        is_essential: whether the row of this key is written however full the memory is.
        bound: describes the limit in errors. By default they name the setting ``memory_bytes_max``.
        shrinks_again: whether a row grows only for a moment, for example while a transaction locks
            its key. Such a row counts like a tombstone, and not as new data.
        is_evictable: whether a row is a cache entry.
    """

    def __init__(
        self,
        bytes_max: int,
        is_essential: Callable[[bytes], bool],
        bound: Bound | None = None,
        shrinks_again: Callable[[bytes, bytes], bool] = lambda *_: False,
        is_evictable: Callable[[Row], bool] = lambda _: False,
    ) -> None:
        super().__init__()
        self.limit_bytes = bytes_max
        self.bound = bound or Bound.of("memory", "memory_bytes_max", bytes_max)
        self._on_full: Callable[[Bound | None], None] = lambda _: None
        self._is_essential = is_essential
        self._shrinks_again = shrinks_again
        self._is_full = False
        self._is_evictable = is_evictable
        self._sampled_bytes = 0  # the size at the last sample
        self._lasting_share = 1.0  # the share of that sample that is not cache entries

    @property
    def memory_bytes(self) -> int:
        """The memory that the rows take, as closely as it can be counted."""
        return self.size_bytes + len(self.rows) * ROW_BYTES

    @property
    def used_share(self) -> float:
        """The share of the bound that is used: at 1 the store is full."""
        return self.memory_bytes / self.limit_bytes

    @property
    def lasting_bytes(self) -> float:
        """The memory of the rows that are not cache entries, estimated from a sample."""
        size_bytes = self.memory_bytes
        if has_changed(self._sampled_bytes, size_bytes, self.limit_bytes):
            self._sampled_bytes = size_bytes
            self._lasting_share = lasting_share(self.sample(), self._is_evictable, ROW_BYTES)
        return size_bytes * self._lasting_share

    def measure(self) -> None:
        """No effect: ``used_share`` is exact."""

    def watch_bound(self, listener: Callable[[Bound | None], None]) -> None:
        """Call the listener now and after each change: with ``bound`` if full, else ``None``."""
        self._on_full = listener
        listener(self.bound if self._is_full else None)

    def apply(self, batch: Sequence[Row], *, sync: bool) -> None:
        """As for ``MemoryEngine``.

        Raises:
            DiskFull: the batch adds data, and the reserve is used up. Nothing was applied.
        """
        if self._is_full:
            self._admit(batch)
        super().apply(batch, sync=sync)
        if self._is_full != (self.memory_bytes >= self.limit_bytes):
            self._is_full = not self._is_full
            self._on_full(self.bound if self._is_full else None)

    def _admit(self, batch: Sequence[Row]) -> None:
        """Raise ``DiskFull`` if the reserve has no room for a batch.

        While less than half of the reserve is used, any batch is taken: its writes were under way,
        so their bytes are in memory already. A batch that frees as much as it adds is always taken.
        For example, a batch of deletes frees the values that this member has, and adds tombstones
        for the keys that it lacks.
        """
        reserve_used = (self.used_share - 1) / RESERVE
        if reserve_used < 1 / 2 or self._growth_bytes(batch) <= 0:
            return
        for key, value in batch:
            if value is None or self._is_essential(key):
                continue
            held = self.rows.get(key)
            # A tombstone may be a little longer than the value that it replaces. So a row that
            # grows by up to ``ROW_SLACK_BYTES`` is treated as a tombstone. It is refused only if
            # its key is new and the whole reserve is used.
            grows = len(value) - len(held or b"") > ROW_SLACK_BYTES
            grows = grows and not self._shrinks_again(key, value)
            if grows or (held is None and reserve_used >= 1):
                raise self.bound.refusal()

    def _growth_bytes(self, batch: Sequence[Row]) -> int:
        def size(key: bytes, value: bytes | None) -> int:
            return 0 if value is None else len(key) + len(value) + ROW_BYTES

        rows = dict(batch).items()
        return sum(size(key, value) - size(key, self.rows.get(key)) for key, value in rows)

    def stats(self) -> Mapping[str, Stat]:
        """The statistics of ``MemoryEngine``, and ``memory_bytes``, which the bound limits."""
        return {**super().stats(), "memory_bytes": self.memory_bytes}

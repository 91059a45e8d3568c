"""The copies of one holder: when one is made, and when it is dropped.

Rules:
    - A copy is dropped when a write of its row is staged. So it is gone before any message shows
      or acknowledges that write.
    - A read that began before ``since`` makes no copy. It may have missed a write that this holder
      lacks, and that has been answered meanwhile.
    - Nor does a read in which an absent owner has counted. That owner may be about to store a write
      for which the grantors have waited already.
    - A write that all holders have confirmed counts as a read of its record. It restores a copy
      that it has dropped, and makes no other, so that keys which are only written take no room.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from itertools import islice
from math import inf
from typing import Final

from dynamokv.errors import StorageError
from dynamokv.ports import CopyTable, Reader, Row
from dynamokv.protocol.process_state import ProcessState
from dynamokv.types import NodeId
from dynamokv.wire import record as records
from dynamokv.wire.atomic import AtomicDone, encode_outcome
from dynamokv.wire.context import seal_of
from dynamokv.wire.keys import ROW_PREFIX_BYTES, is_atomic_row, is_lease_row, partition_of
from dynamokv.wire.registers import latest

DROPPED_MAX: Final = 4096

_NO_VALUE: Final = encode_outcome(False, 0, b"", 0)


class LeasedCopies:
    """The table of one member; without a table, it has no copies.

    Attributes:
        partitions: those that have all the leases they need, though these may have run out.
        without: the owners whose leases it goes without.
        since: when earlier reads lost their worth, in the clock's monotonic seconds.
        stamp: how often they did.
        writes: rows that were staged while it followed them.
        dropped: keys whose copy is restored if their write is confirmed.
        allowance: how many copies reads may still make (``balance.py``).
    """

    def __init__(self, state: ProcessState, reader: Reader, table: CopyTable | None) -> None:
        self.table = table
        self.partitions: frozenset[int] = frozenset()
        self.without: frozenset[NodeId] = frozenset()
        self.since = inf
        self.stamp = self.writes = self.allowance = 0
        self._state = state
        self._reader = reader
        self.dropped: dict[bytes, None] = {}

    def reset(self, partitions: frozenset[int]) -> None:
        """Drop all copies. New ones are made in these partitions."""
        if self.table is not None and self.partitions:
            self.table.clear()
        self.partitions = partitions
        self.dropped.clear()
        self._distrust_reads()

    def clear(self) -> None:
        """Drop all copies."""
        self.reset(self.partitions)

    def _distrust_reads(self) -> None:
        self.since = self._state.clock.monotonic()
        self.stamp += 1

    def follow_writes(self, *, follows: bool) -> None:
        """Begin or end listening to the store. There are no copies without that."""
        self._reader.on_stage = self._on_stage if follows else None

    def _on_stage(self, rows: Sequence[Row]) -> None:
        self.writes += len(rows)
        if self.partitions:
            for key, _ in rows:
                self._drop(key)

    def _drop(self, key: bytes) -> None:
        assert self.table is not None
        if self.table.drop(key[ROW_PREFIX_BYTES:]):
            self.dropped[key] = None
            if len(self.dropped) > DROPPED_MAX:
                self.dropped.clear()

    def drop_others(self, keys: Sequence[bytes], digests: Sequence[int]) -> None:
        """Drop the copies of those keys of which this holder lacks the record with this digest."""
        if not self.partitions:
            return
        for key, digest in zip(keys, digests, strict=True):
            try:
                if records.digest(self._reader.visible(key)) == digest:
                    continue
            except StorageError:
                pass
            self._drop(key)
            self.dropped.pop(key, None)
            self._distrust_reads()

    def after_read(
        self, began: float, keys: Iterable[bytes], found: Iterable[bytes], quorum: Iterable[bytes]
    ) -> None:
        """Copy the records that a quorum read has found."""
        if began > self.since and self.without.isdisjoint(quorum):
            for key, record in islice(zip(keys, found, strict=False), self.allowance):
                self.allowance -= 1
                self._make(key, records.digest(record))

    def after_write(self, keys: Iterable[bytes], digests: Iterable[int]) -> bool:
        """Restore the copies that a confirmed write has dropped. It began after ``since``. Returns
        whether there were any."""
        before = len(self.dropped)
        for key, digest in zip(keys, digests, strict=True):
            if key in self.dropped and self._make(key, digest):
                del self.dropped[key]
        return len(self.dropped) < before

    def after_forward(self, began: float, key: bytes, done: AtomicDone) -> None:
        """Take the answer to a forwarded write as its notice, if that write made the own record."""
        if key in self.dropped and began > self.since:
            with suppress(StorageError):
                record = self._reader.newest(key) or records.ABSENT
                is_same = record and [dot.time for dot in records.dots_of(record)] == [done.version]
                if is_same and self._copy_of(key, record) == encode_outcome(*done[1:]):
                    self.after_write([key], [records.digest(record)])

    def _make(self, key: bytes, digest: int) -> bool:
        """Copy this holder's own record, if it has this digest."""
        if partition_of(key) not in self.partitions or is_lease_row(key):
            return False
        try:
            record = self._reader.newest(key) or records.ABSENT
        except StorageError:
            return False
        if records.digest(record) != digest:
            return False
        assert self.table is not None
        self.table.put(key[ROW_PREFIX_BYTES:], self._copy_of(key, record))
        return True

    def _copy_of(self, key: bytes, record: bytes) -> bytes:
        if not is_atomic_row(key):
            topology = self._state.topology
            assert topology is not None
            return seal_of(records.context_bytes(record), key, topology.context_key) + record
        register = latest(record)
        if register is None or not register.content:
            return _NO_VALUE
        return encode_outcome(True, register.version, register.content, register.expires_ms)

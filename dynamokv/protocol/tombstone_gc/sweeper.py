"""Tombstone sweeper: scans a partition page by page, and deletes rows that are dead below its
horizon.

Rules:
    - A row is read and deleted in the same step, so no write can come in between and be lost.
    - A scan also records the lowest horizon at which a remaining row can be deleted. So no round
      starts before it can free anything.
    - If a page cannot be read, or the disk refuses a deletion, a later scan tries again.
"""

from __future__ import annotations

from itertools import islice
from typing import Final

from dynamokv import limits
from dynamokv.classes import NamedTuple
from dynamokv.errors import StorageError
from dynamokv.ports import Row
from dynamokv.protocol.effects import Effect, Write
from dynamokv.protocol.node_state import NodeState
from dynamokv.wire import horizon_rules
from dynamokv.wire import keys as row_keys

NEVER: Final = float("inf")


class ScanResult(NamedTuple):
    """Result of a complete scan of a partition.

    ``collectable_at`` is the lowest horizon at which a row can be deleted. ``at`` is the hybrid
    time at which the scan began, and ``root`` the root of the Merkle tree then.
    """

    at: int
    root: bytes | None
    collectable_at: float

    def next_at(self, root: bytes | None) -> float:
        """The lowest horizon at which a row can be deleted, given the present root. If the root has
        changed, rows written since the scan count too."""
        return self.collectable_at if root == self.root else min(self.collectable_at, self.at)


class _Pass:
    __slots__ = ("at", "collectable_at", "cursor", "root")

    def __init__(self, cursor: bytes, at: int, root: bytes | None) -> None:
        self.cursor = cursor
        self.at = at
        self.root = root
        self.collectable_at = NEVER


class TombstoneSweeper:
    """The scans of one node.

    Attributes:
        scan_results: result of the last complete scan, by partition.
        due: when ``step`` has something to do, in the clock's monotonic seconds.
    """

    def __init__(self, state: NodeState) -> None:
        self.state = state
        self.scan_results: dict[int, ScanResult] = {}
        self.due = NEVER
        self._passes: dict[int, _Pass] = {}

    def begin(self, partition: int) -> None:
        start = row_keys.partition_range(partition)[0]
        root = self.state.trees.root(partition)
        self._passes[partition] = _Pass(start, self.state.hybrid.last, root)
        self.due = min(self.due, self.state.clock.monotonic())

    def is_under_way(self, partition: int) -> bool:
        """Whether a scan of this partition is in progress."""
        return partition in self._passes

    def forget(self, partitions: frozenset[int]) -> None:
        """Drop the scans of these partitions, because their owners have changed."""
        for partition in partitions:
            self.scan_results.pop(partition, None)
            self._passes.pop(partition, None)
        if not self._passes:
            self.due = NEVER

    def step(self, now: float) -> list[Effect]:
        """Scan the next rows, if a step is due."""
        if now < self.due:
            return []
        background_rate = self.state.load.background_rate
        if not background_rate.turn(now, "sweeping"):
            self.due = now + background_rate.pause(now)
            return []
        partition, under_way = next(iter(self._passes.items()))
        end = row_keys.partition_range(partition)[1]
        count = limits.COLLECT_STEP_ROWS
        gone: list[Row] = []
        try:
            page = list(islice(self.state.reader.scan(under_way.cursor, end), count))
        except StorageError:
            self.state.damaged_read([partition])
            self._end(partition, None)
        else:
            gone = self._dead(under_way, page, self.state.horizons.collected.get(partition, 0))
            if len(page) == count:
                under_way.cursor = page[-1][0] + b"\0"
            else:
                self._end(
                    partition, ScanResult(under_way.at, under_way.root, under_way.collectable_at)
                )
        self.due = now + limits.COLLECT_STEP_SECONDS if self._passes else NEVER
        self.state.counters["collected"] += len(gone)
        return [Write(self.state.reader.stage(gone))] if gone else []

    def _end(self, partition: int, scan_result: ScanResult | None) -> None:
        del self._passes[partition]
        self.scan_results.pop(partition, None)
        if scan_result is not None:
            self.scan_results[partition] = scan_result

    def _dead(self, under_way: _Pass, page: list[tuple[bytes, bytes]], collected: int) -> list[Row]:
        gone: list[Row] = []
        for key, record in page:
            collectable_at = horizon_rules.collectable_at(record)
            if collectable_at is None:
                continue
            if collectable_at <= collected:
                gone.append((key, None))
            # Include deleted rows: the disk may refuse the deletion.
            under_way.collectable_at = min(under_way.collectable_at, collectable_at)
        return gone

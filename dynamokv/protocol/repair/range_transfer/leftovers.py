"""Deletes *leftovers*: the rows of partitions that this member does not own any more.

That frees their space. It is also the first step when a partition moves to this member: its copy
has to begin empty, because old rows would bring back values that were deleted since.

Over several calls of ``delete_some``, a partition goes through these stages:
    - It waits until its owners are known to have all of these rows, or a write could be lost.
    - Its *horizon*, the time up to which its tombstones were collected, is deleted: in memory and
      then on the disk. While a member has a horizon, it assumes that each older version that it
      lacks was deleted. If the member kept the horizon, it would refuse the very rows that it has
      dropped, if the partition came back.
    - Its whole key range is *dropped*, once. Rows that are still found then are deleted in pages.
    - A scan finds it empty. It leaves ``partitions``, and any copy that waits for it begins.

Deletions count against the rate limit of background work, because a move leaves as many rows as it
copies.

A stored row, the *copy row*, says which move a partition's data belongs to::

    copy row = version u8 = 1 | began u64     for each partition that this node has copied or left

``began`` is the topology's epoch at the start of that move, or 0 after the data was deleted. So a
member that restarts can tell the rows of a copy that it should continue from old rows that it has
to delete. This module keeps the same epochs in memory, in ``ring.copying``. At a future owner,
``ring.holds`` is true once ``ring.copying`` has the epoch of the partition's present move.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from struct import Struct
from typing import Final

from dynamokv import limits
from dynamokv.errors import StorageError
from dynamokv.ports import Clock, Reader, Row, WouldBlock
from dynamokv.protocol.base.effects import NO_ROWS, DropRange, Effect, Write
from dynamokv.protocol.base.read_budget import ReadBudget, RowPage
from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.protocol.overload.background_rate import BackgroundRate, Pace
from dynamokv.protocol.replica.dots import DotSource
from dynamokv.protocol.replica.horizons import HorizonTable
from dynamokv.records import keys as row_keys
from dynamokv.ring.record import RingRecord

COPY_VERSION: Final = 1
_COPY: Final = Struct(">BQ")

DROP_ROWS: Final = limits.COLLECT_STEP_ROWS
"""The number of rows that are charged to the rate limit of background work for dropping one
partition. A drop is not free, because other writes wait while it syncs the disk."""

URGENT_BEGIN_ROWS: Final = 4
"""The number of rows that are charged to a step's budget when an urgent copy begins. It is small,
so that one step can begin many copies. A busy member takes only a few steps a second, and a
hand-over may bring it hundreds of partitions."""


class Leftovers:
    """The partitions whose rows have to be deleted.

    Args:
        owners_may_lack: whether this member may have the only copy of some rows of a partition.
        on_emptied: called with each partition of which the store has no row any more.
        on_copy_begins: called after ``on_emptied``, if a copy has waited for the partition to be
            empty.

    Attributes:
        partitions: an ordered set, which the caller fills. The partitions that a copy waits for are
            emptied first, and then the others in this order.
    """

    def __init__(
        self,
        *,
        clock: Clock,
        ring: RingMap,
        reader: Reader,
        read_budget: ReadBudget,
        rate: BackgroundRate,
        horizons: HorizonTable,
        dots: DotSource,
        counters: Counter[str],
        owners_may_lack: Callable[[int], bool],
        on_emptied: Callable[[int], None],
        on_copy_begins: Callable[[int], None],
    ) -> None:
        self._clock = clock
        self._ring = ring
        self._reader = reader
        self._read_budget = read_budget
        self._rate = rate
        self._horizons = horizons
        self._dots = dots
        self._counters = counters
        self._owners_may_lack = owners_may_lack
        self._on_emptied = on_emptied
        self._on_copy_begins = on_copy_begins
        self.partitions: dict[int, None] = {}
        # The partitions that this node has copied or left before.
        self._held_before: set[int] = set()
        # The partitions for which a *drop*, the deletion of their whole key range, has been tried.
        self._dropped: set[int] = set()
        self._cursor = b""  # the last key that a scan has found

    def load(self) -> None:
        """Read which moves the store's copies belong to."""
        try:
            for key, value in self._reader.scan(row_keys.COPIES, row_keys.END_OF_COPIES):
                if len(value) != _COPY.size or value[0] != COPY_VERSION:
                    continue
                partition = int.from_bytes(key[len(row_keys.COPIES) :])
                _, began = _COPY.unpack(value)
                # An epoch of 0 means that the data was deleted, and no copy is under way.
                if began:
                    self._ring.copying[partition] = began
                self._held_before.add(partition)
        except StorageError:
            # Without the copy rows, all copies under way have to begin again. Any partition may
            # have been left before, so take a new id in vector clocks, for the reason given in
            # ``delete_some``. No write is lost, so the operator gets no warning.
            self._counters["damaged_reads"] += 1
            self._ring.copying.clear()
            self._dots.take_new_actor(warns=False)

    def rows(self, partitions: int) -> list[Row]:
        """The copy rows of all partitions, given their number, for a member that has to store them
        all again."""
        copying = self._ring.copying
        known = {p: _COPY.pack(COPY_VERSION, copying.get(p, 0)) for p in self._held_before}
        return [(row_keys.copy_row(p), known.get(p)) for p in range(partitions)]

    def carry_over(self, following: RingRecord) -> list[Effect]:
        """Keep the rows of a partition if the topology ``following`` ends a move in which this node
        held them, and at once begins another move to this node. Call this before adopting
        ``following``.

        The kept rows can count as the new copy, because no tombstone is collected while a partition
        moves.
        """
        me = self._ring.node_id
        rows = list[Row]()
        ring = self._ring
        if ring.topology is None:
            return []
        for partition, move in enumerate(following.moves):
            if move is None or move.began != ring.epoch + 1 or not ring.is_moving(partition):
                continue
            is_new = me in move.next_owners and me not in following.owners[partition]
            if is_new and ring.holds(partition):
                ring.copying[partition] = move.began
                self._held_before.add(partition)
                rows.append((row_keys.copy_row(partition), _COPY.pack(COPY_VERSION, move.began)))
        return [Write(self._reader.stage(rows))] if rows else []

    def deletable(self) -> list[int]:
        """The partitions whose owners are known to have all of this node's rows."""
        return [it for it in self.partitions if not self._owners_may_lack(it)]

    def delete_some(self, began: dict[int, int]) -> list[Effect]:
        """Delete the next rows, and begin the copies of partitions that have no old rows any more.

        Args:
            began: partitions that this node is about to copy, with the epochs of their moves.
        """
        # This step's budget, in rows. To begin a scan costs as much as ``TREE_BEGIN_ROWS`` rows.
        left = limits.COLLECT_STEP_ROWS
        # The topology that took a partition away has to be on the disk first. After a crash, this
        # node could otherwise be an owner without its rows.
        if self._ring.stored_epoch < self._ring.epoch:
            return []
        rows: list[Row] = []
        deletions: list[Effect] = []
        # Deletions are applied after this step, so each partition is read once in it.
        for partition in sorted(self.deletable(), key=lambda partition: partition not in began):
            # While a write is under way, a partition may only seem empty: the disk may still refuse
            # a deletion.
            if left <= 0 or self._reader.is_changing(*row_keys.partition_range(partition)):
                break
            try:
                # Before a drop, one key is enough to tell whether there is anything to delete.
                page = self._page(partition, left if partition in self._dropped else 1)
            except WouldBlock:
                left -= limits.TREE_BEGIN_ROWS
                continue
            except StorageError:
                # Try again after the other partitions. Meanwhile the store gives up the damaged
                # rows, because the partition has moved away. The partition's other rows can then be
                # read.
                self._counters["damaged_reads"] += 1
                self.partitions[partition] = self.partitions.pop(partition)
                left -= limits.TREE_BEGIN_ROWS
                continue
            # With the horizon, this member would refuse these rows as deleted if the partition came
            # back.
            self._horizons.drop(partition)
            if page.rows:
                deletions = self._delete(partition, [key for key, _ in page.rows])
                break
            # The partition is empty. Charge the step for finding that out, and begin any copy.
            is_urgent = partition in began and self._rate.pace is Pace.URGENT
            left -= page.cost + (URGENT_BEGIN_ROWS if is_urgent else limits.TREE_BEGIN_ROWS)
            del self.partitions[partition]
            self._on_emptied(partition)
            self._dropped.discard(partition)
            if partition in began:
                # This node may have deleted writes of its own. Under its old id in vector clocks,
                # its next write would claim to have seen them, and erase them on the other owners.
                if partition in self._held_before:
                    self._dots.take_new_actor(warns=False)
                self._ring.copying[partition] = began[partition]
                self._on_copy_begins(partition)
            elif partition not in self._held_before:
                continue  # This node has neither copied nor left it, so it needs no copy row.
            else:
                self._ring.copying.pop(partition, None)
            self._held_before.add(partition)
            value = _COPY.pack(COPY_VERSION, began.get(partition, 0))
            rows.append((row_keys.copy_row(partition), value))
        return [Write(self._reader.stage(rows)), *deletions] if rows else deletions

    def _delete(self, partition: int, page: list[bytes]) -> list[Effect]:
        """Drop a partition as one range. That needs no deletion marker for each row, for which a
        full disk has no room. If the drop has failed, or the engine cannot drop ranges, delete the
        rows of this page one by one."""
        now = self._clock.monotonic()
        self._held_before.add(partition)
        if partition in self._dropped:
            self._rate.spend(now, size_bytes=0, rows=len(page))
            return [Write(self._reader.stage((key, None) for key in page))]
        if partition in self._horizons.dropped:
            # The horizon is gone from memory, but is still on the disk. A range drop is not ordered
            # with writes, so a crash could leave the horizon without the rows. Wait until the
            # horizon is deleted: any write, even an empty one, makes the node try that again.
            return [Write(NO_ROWS)]
        self._dropped.add(partition)
        self._rate.spend(now, size_bytes=0, rows=DROP_ROWS)
        return [DropRange(*row_keys.partition_range(partition))]

    def _page(self, partition: int, count: int) -> RowPage:
        """The next rows to delete; none only if the whole partition is empty."""
        first, end = row_keys.partition_range(partition)
        # Resume at the cursor, because a scan from the first key passes over all deleted rows
        # again. Only if that finds nothing, check the whole partition.
        starts = (self._cursor, first) if first < self._cursor < end else (first,)
        for start in starts:
            page = self._read_budget.page("leftovers", self._reader.scan(start, end), count)
            if page.rows:
                self._cursor, _ = page.rows[-1]
                break
        return page

"""Deletes *leftovers*: the rows of partitions that this node does not own any more.

That frees their space. It is also the first step when a partition *moves* to this node: its copy
has to begin empty, because old rows would bring back values that were deleted since.
``PartitionCopies`` enters the partitions, and calls ``delete_some`` on its ticks. A partition waits
while ``state.custody`` says that it is *owed*, because its owners may lack some of these rows.

A stored row says which move a partition's data belongs to::

    copy row = version u8 = 1 | began u64     for each partition that this node has copied or left

``began`` is the topology's epoch at the start of that move, or 0 after the data was deleted. So a
member that restarts continues its copies, and no others. ``ring.copying`` has the same in memory.

Deletions count against the *background rate*, the limit that protects requests, because a move
leaves as many rows as it copies.

Over several calls of ``delete_some``, a partition goes through these stages:
    - Its horizon is forgotten. It is in ``horizons.doubtful`` until the disk has forgotten it too.
    - Its whole key range is *dropped*, once. Rows that are still found then are deleted in pages.
    - A scan finds it empty. It leaves ``partitions``, and any copy that waits for it begins.

From its neighbours:
    - ``ring.holds``: this node owns the partition, or ``ring.copying`` names its present move.
    - ``ring.stored_epoch``: the latest epoch whose topology is durable here.
    - ``reader.is_changing``: a write in that key range is queued or under way.
    - ``Pace.URGENT``: copies hurry, because a member is about to stop, or replicas are missing.
    - ``TREE_BEGIN_ROWS``: what it costs to begin a scan, as a number of rows.
"""

from __future__ import annotations

from struct import Struct
from typing import Final

from dynamokv import limits
from dynamokv.errors import StorageError
from dynamokv.ports import Row, WouldBlock
from dynamokv.protocol.base.effects import NO_ROWS, DropRange, Effect, Write
from dynamokv.protocol.base.read_budget import RowPage
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.overload.background_rate import Pace
from dynamokv.records import keys as row_keys
from dynamokv.ring.record import RingRecord

COPY_VERSION: Final = 1
_COPY: Final = Struct(">BQ")

DROP_ROWS: Final = limits.COLLECT_STEP_ROWS
"""What a drop costs of the background rate, in rows. Writes wait for its syncs."""

URGENT_BEGIN_ROWS: Final = 4
"""What the beginning of an urgent copy costs of a step, in rows. A busy member takes only a few
steps a second, and a hand-over may bring it hundreds of partitions."""


class Leftovers:
    """The partitions whose rows have to be deleted.

    Attributes:
        partitions: in the order in which they are emptied, after those that a copy waits for.
    """

    def __init__(self, state: NodeState) -> None:
        self.state = state
        self.partitions: dict[int, None] = {}
        # The partitions that this node has copied or left before.
        self._held_before: set[int] = set()
        # Those for which a *drop*, the deletion of their whole key range, has been tried.
        self._dropped: set[int] = set()
        self._cursor = b""  # the last key that a scan has found

    def load(self) -> None:
        """Read which moves the store's copies belong to."""
        state = self.state
        try:
            for key, value in state.reader.scan(row_keys.COPIES, row_keys.END_OF_COPIES):
                if len(value) != _COPY.size or value[0] != COPY_VERSION:
                    continue
                partition = int.from_bytes(key[len(row_keys.COPIES) :])
                _, began = _COPY.unpack(value)
                # Otherwise the data was deleted, and no copy is under way.
                if began:
                    state.ring.copying[partition] = began
                self._held_before.add(partition)
        except StorageError:
            # Copies of unknown moves begin again. Any partition may have been left before, so take
            # a new id in vector clocks, for the reason given in ``delete_some``.
            state.counters["damaged_reads"] += 1
            state.ring.copying.clear()
            state.dots.take_new_actor(regained=True)

    def rows(self, partitions: int) -> list[Row]:
        """The copy rows of all partitions, given their number, for a member that has to store them
        all again."""
        copying = self.state.ring.copying
        known = {p: _COPY.pack(COPY_VERSION, copying.get(p, 0)) for p in self._held_before}
        return [(row_keys.copy_row(p), known.get(p)) for p in range(partitions)]

    def carry_over(self, following: RingRecord) -> list[Effect]:
        """Keep the rows of a partition if the topology ``following`` ends a move in which this node
        held them, and at once begins another move to this node. Call it before adopting that.

        They can count as the new copy, because no tombstone is collected while a partition moves.
        """
        state = self.state
        me = self.state.node_id
        rows = list[Row]()
        ring = state.ring
        for partition, move in enumerate(following.moves) if ring.topology is not None else ():
            if move is None or move.began != ring.epoch + 1 or not ring.is_moving(partition):
                continue
            is_new = me in move.next_owners and me not in following.owners[partition]
            if is_new and state.ring.holds(partition):
                state.ring.copying[partition] = move.began
                self._held_before.add(partition)
                rows.append((row_keys.copy_row(partition), _COPY.pack(COPY_VERSION, move.began)))
        return [Write(state.reader.stage(rows))] if rows else []

    def deletable(self) -> list[int]:
        """The partitions whose owners are known to have all of this node's rows."""
        return [it for it in self.partitions if not self.state.custody.owes(it)]

    def delete_some(self, began: dict[int, int]) -> list[Effect]:
        """Delete the next rows, and begin the copies of partitions that have none any more.

        Args:
            began: partitions that this node is about to copy, with the epochs of their moves.
        """
        state = self.state
        left = limits.COLLECT_STEP_ROWS
        # The topology that took a partition away has to be on the disk first. After a crash, this
        # node could otherwise be an owner without its rows.
        if state.ring.stored_epoch < state.ring.epoch:
            return []
        rows: list[Row] = []
        deletions: list[Effect] = []
        # Deletions are applied after this step, so each partition is read once in it.
        for partition in sorted(self.deletable(), key=lambda partition: partition not in began):
            # ``left`` is what remains of this step's budget, in rows. While a write is under way, a
            # partition may only seem empty: the disk may still refuse a deletion.
            if left <= 0 or state.reader.is_changing(*row_keys.partition_range(partition)):
                break
            try:
                # Before a drop, one key is enough to tell whether there is anything to delete.
                page = self._page(partition, left if partition in self._dropped else 1)
            except WouldBlock:
                left -= limits.TREE_BEGIN_ROWS
                continue
            except StorageError:
                # Try again after the others. The store refuses reads of a damaged range, but
                # ``own_rows.py`` ends that for partitions that this node does not hold.
                state.counters["damaged_reads"] += 1
                self.partitions[partition] = self.partitions.pop(partition)
                left -= limits.TREE_BEGIN_ROWS
                continue
            # Forget the partition's *horizon*, the time below which unknown versions count as
            # deleted. Without the rows, it would refuse these same rows when they come back.
            state.horizons.doubt(partition)
            if page.rows:
                deletions = self._delete(partition, [key for key, _ in page.rows])
                break
            # The partition is empty. Charge the step for finding that out, and begin any copy.
            is_urgent = partition in began and state.load.background_rate.pace is Pace.URGENT
            left -= page.cost + (URGENT_BEGIN_ROWS if is_urgent else limits.TREE_BEGIN_ROWS)
            del self.partitions[partition]
            state.custody.on_deleted(partition)
            self._dropped.discard(partition)
            if partition in began:
                # This node may have deleted writes of its own. Under its old id in vector clocks,
                # its next write would claim to have seen them, and erase them on the other owners.
                if partition in self._held_before:
                    state.dots.take_new_actor(regained=True)
                # The copy begins: the partition takes writes, and has an empty Merkle tree.
                state.ring.copying[partition] = began[partition]
                state.health.on_prepared(partition)
                state.trees.begin_empty(partition)
            elif partition not in self._held_before:
                continue  # This node has neither copied nor left it, so it needs no copy row.
            else:
                state.ring.copying.pop(partition, None)
            self._held_before.add(partition)
            value = _COPY.pack(COPY_VERSION, began.get(partition, 0))
            rows.append((row_keys.copy_row(partition), value))
        return [Write(state.reader.stage(rows)), *deletions] if rows else deletions

    def _delete(self, partition: int, page: list[bytes]) -> list[Effect]:
        """Drop a partition as one range. That needs no deletion marker for each row, for which a
        full disk has no room. If the drop has failed, or the engine has none, delete this page."""
        state = self.state
        now = self.state.clock.monotonic()
        self._held_before.add(partition)
        if partition in self._dropped:
            state.load.background_rate.spend(now, 0, len(page))
            return [Write(state.reader.stage((key, None) for key in page))]
        if partition in state.horizons.doubtful:
            # The forgotten horizon is still on the disk. A drop is not ordered with writes, so a
            # crash could leave the horizon without the rows. Wait until it is deleted: any write,
            # even an empty one, makes the node try that deletion again.
            return [Write(NO_ROWS)]
        self._dropped.add(partition)
        state.load.background_rate.spend(now, 0, DROP_ROWS)
        return [DropRange(*row_keys.partition_range(partition))]

    def _page(self, partition: int, count: int) -> RowPage:
        """The next rows to delete; none only if the whole partition is empty."""
        first, end = row_keys.partition_range(partition)
        # Resume at the cursor, because a scan from the first key passes over all deleted rows
        # again. Only if that finds nothing, check the whole partition.
        for start in (self._cursor, first) if first < self._cursor < end else (first,):
            page = self.state.read_budget.page(
                "leftovers", self.state.reader.scan(start, end), count
            )
            if page.rows:
                self._cursor = page.rows[-1][0]
                break
        return page

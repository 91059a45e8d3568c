"""Tombstone sweeper: deletes the rows that tombstone collection has released.

A row is *dead* if all its versions were deleted or had expired before the partition's *horizon*:
here, the time up to which all owners have agreed to drop such rows. The tombstone collector calls
``begin`` when that time has risen, and ``tick`` on its ticks.

Scanning a whole partition for a few dead rows would be wasteful. So each partition has an *expiry
index*, which says where rows will become dead. The index *lists* some rows by their keys, and knows
the others only by a *span*, a range of keys. A sweep first scans the spans that may have dead rows,
and then reads the listed rows one by one. A row is read and deleted in the same step, so no write
can come in between and be lost. Only a record's *head* is needed: its metadata, without the values.
"""

from __future__ import annotations

from functools import partial

from dynamokv import limits
from dynamokv.errors import StorageError
from dynamokv.protocol.base.effects import Effect, SweepRefused, Write
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica.background_task import BackgroundTask
from dynamokv.protocol.replica.expiry_index import ExpiryIndex, KeySpan
from dynamokv.records.horizon_rules import collectable_at
from dynamokv.records.keys import partition_of


class TombstoneSweeper(BackgroundTask):
    """The sweeps of one node: a background task, which reads one page of rows in a step.

    The base class calls ``step`` again and again after ``wake``, until ``sleep`` is called.
    ``sleep`` returns an empty list of effects. The base class's ``scan`` and ``look_up`` return a
    page. They return ``None`` while the rows are fetched from the disk, and after they have called
    ``on_damage`` for rows that cannot be read.
    """

    name = "sweeping"

    def __init__(self, state: NodeState) -> None:
        super().__init__(state)
        # By partition, the listed rows that are still to be read; None until its scans have ended.
        self._sweeps: dict[int, list[bytes] | None] = {}

    def has_dead(self, partition: int, horizon: int) -> bool:
        """Whether the partition may have something to collect at this horizon. It reads no row."""
        index = self.state.trees.expiry_index(partition)
        return index is not None and index.has_dead(horizon)

    def wants(self, partition: int, horizon: int) -> bool:
        """Whether the owners should agree to raise the horizon to this time. If a scan would find
        only a few dead rows, it is that agreement which is postponed. The sweep itself must not be
        postponed, because owners that kept different dead rows would have different Merkle
        trees."""
        state = self.state
        index = state.trees.expiry_index(partition)
        lacks_room = state.peers.full or state.health.memory_full
        # A scan that would find few dead rows is postponed by a multiple of ``grace``. If a member
        # is full, it is not postponed at all.
        grace = 0 if lacks_room else state.settings.tombstone_grace
        is_worth_it = index is None or index.is_worth_sweeping(horizon, grace)
        return self.has_dead(partition, horizon) and is_worth_it

    def begin(self, partition: int) -> None:
        """Sweep the partition, if it has something to collect at its present horizon."""
        if self.has_dead(partition, self._horizon(partition)):
            self._sweeps[partition] = None
            self.wake()

    def is_under_way(self, partition: int) -> bool:
        """Whether a sweep of this partition is in progress."""
        return partition in self._sweeps

    def cancel(self, partitions: frozenset[int]) -> None:
        """End the sweeps of these partitions, because their owners have changed."""
        for partition in partitions:
            self._sweeps.pop(partition, None)
        if not self._sweeps:
            self.sleep()

    def step(self, now: float) -> list[Effect]:
        # Background tasks take turns at a limited rate. If it is not this task's turn, ``has_turn``
        # schedules the next step.
        if not self.has_turn(now):
            return []
        effects = list[Effect]()
        left = limits.COLLECT_STEP_ROWS
        while self._sweeps and left > 0:
            # Beginning with a partition costs as much as reading some rows.
            left -= limits.TREE_BEGIN_ROWS + self._sweep(next(iter(self._sweeps)), left, effects)
        return effects if self._sweeps else effects + self.sleep()

    def on_damage(self, partition: int, error: StorageError) -> list[Effect]:
        """End the sweep. The base class has the other owners restore the partition."""
        del self._sweeps[partition]
        return super().on_damage(partition, error)

    def on_refused(self, refused: SweepRefused) -> list[Effect]:
        """The disk has refused to delete the dead rows that a scan found. Their range becomes a
        span again, due at once, so that a later sweep retries."""
        partition = partition_of(refused.first)
        if (index := self.state.trees.expiry_index(partition)) is not None:
            # ``cover`` adds a span. ``at=0`` says that the span may have dead rows at any horizon.
            index.cover(KeySpan(at=0, first=refused.first, end=refused.end))
        # Otherwise this sweep would scan the new span at once, again and again.
        self.cancel(frozenset([partition]))
        return []

    def _horizon(self, partition: int) -> int:
        return self.state.horizons.collected.get(partition, 0)

    def _sweep(self, partition: int, count: int, effects: list[Effect]) -> int:
        """Read up to ``count`` rows, and add the deletion of the dead ones to ``effects``. Returns
        the cost, in rows."""
        index = self.state.trees.expiry_index(partition)
        horizon = self._horizon(partition)
        # The index is built with the Merkle tree. The partition is swept once its tree has been
        # built again.
        if index is None:
            del self._sweeps[partition]
            return 0
        keys = self._sweeps[partition]
        # First scan the spans that may have dead rows.
        if keys is None and (span := index.to_scan(horizon)):
            rows = partial(self.state.reader.scan_heads, *span.within(partition))
            if not (page := self.scan(partition, rows, count)):
                return count  # The rows are being fetched from the disk, or are damaged.
            # Tell the index where the scan continues; ``None`` if it has finished the span.
            index.scanned(page.following or None)
            if dead := self._dead_in_page(index, page.rows, horizon):
                effects.append(self._delete(dead, SweepRefused(dead[0], dead[-1] + b"\0")))
            return page.cost
        # Then read the listed rows.
        if keys is None:
            keys = index.dead(horizon)
        if not (page := self.look_up(partition, keys[:count], heads=True)):
            return count
        self._sweeps[partition] = keys[len(page.rows) :]
        if dead := [key for key, record in page.rows if self._is_dead(index, key, record, horizon)]:
            # A refusal needs no handling: a row stays listed until the store has deleted it.
            effects.append(self._delete(dead, None))
        if not self._sweeps[partition]:
            del self._sweeps[partition]
        return page.cost

    def _dead_in_page(
        self, index: ExpiryIndex, page: list[tuple[bytes, bytes]], horizon: int
    ) -> list[bytes]:
        """The dead rows of a scan. Those that can be collected later are added to the index.
        ``collectable_at`` is the horizon at which a row is dead, or ``None`` if it never is."""
        dead = []
        for key, record in page:
            at = collectable_at(record)
            # A *staged* key has a write on its way to the disk, which the scan has not seen.
            if at is not None and at <= horizon and key not in self.state.reader.staged:
                dead.append(key)
            elif at is not None:
                index.add(key, at)
        return dead

    def _is_dead(self, index: ExpiryIndex, key: bytes, record: bytes, horizon: int) -> bool:
        """Whether a listed row is dead. If it is not, the index had too early a time for it, and is
        corrected."""
        at = collectable_at(record) if record else None
        if at is not None and at <= horizon:
            return True
        # If a write of the key is on its way to the disk, leave the index alone. That write updates
        # the index when it is applied, and if the disk refuses it, the present entry is still
        # needed.
        if key not in self.state.reader.staged:
            index.remove(key)
            if at is not None:
                index.add(key, at)
        return False

    def _delete(self, keys: list[bytes], otherwise: SweepRefused | None) -> Write:
        self.state.counters["collected"] += len(keys)
        return Write(self.state.reader.stage([(key, None) for key in keys]), None, otherwise)

"""Builds missing Merkle trees in the background, and slowly rebuilds each known one to verify it.

That verification, the *scrub*, reads the whole store, so it finds silent corruption. This module
decides when and how much is read: one partition at a time, from a snapshot of the store, in bounded
steps.

Each partition has a time *slot* in the weekly *pass* of the scrub, by the wall clock. So a member
that restarts goes on with its pass without a stored cursor, and an idle member need not write
anything. The setting ``tree_check_interval`` replaces the slots: one partition is then verified in
each such interval.
"""

from __future__ import annotations

import math
from typing import Final

from dynamokv import limits
from dynamokv.errors import StorageError
from dynamokv.protocol.base.effects import NO_ROWS, Effect, Report, Write
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica.background_task import BackgroundTask
from dynamokv.protocol.replica.trees import TreeBuild

PASS_MS: Final = 163 * 3_600_000
"""The duration of one pass of the scrub. It is just under a week, so that a regular downtime does
not always skip the same partitions."""

POLL_SECONDS: Final = 300.0
LOOK_BACK_MS: Final = 900_000
"""A member checks for a new slot at least every ``POLL_SECONDS``. When it starts, it also scrubs
the partitions whose slots began within the last ``LOOK_BACK_MS``."""


class TreeBuilder(BackgroundTask):
    """Builds and verifies the Merkle trees of one node.

    It is a background task whose ``due`` is computed from the work that is left. An assignment to
    ``due`` only sets the earliest time of the next step.

    The base class reads pages of rows (``scan``), and calls ``on_damage`` if that fails. It also
    keeps the backoff: ``back_off`` puts a partition into ``failed``, to wait until ``retry_at``.
    """

    name = "trees"
    step_seconds = limits.TREE_STEP_SECONDS

    def __init__(self, state: NodeState) -> None:
        super().__init__(state)
        # No step comes before ``_step_at``, and no verification begins before ``_check_at``.
        self._step_at = 0.0
        self._check_at = state.clock.monotonic() + (
            state.settings.tree_check_interval or POLL_SECONDS
        )
        # The last partition verified by interval, and the wall time up to which slots are done.
        self._last_checked = -1
        self._scrubbed_ms = state.clock.wall_ms() - LOOK_BACK_MS
        self._reported_damage = ""  # the last error that was logged

    @property
    def due(self) -> float:
        """When the next step is, in the clock's monotonic seconds."""
        trees = self.state.trees
        # ``unknown`` partitions have no tree, and ``failed`` ones wait for their next attempt.
        if trees.build is not None or (trees.unknown and not self.failed):
            return self._step_at
        due = self._check_at if trees.by_partition else math.inf
        if trees.unknown:
            due = min(due, min(map(self.retry_at, trees.unknown)))
        return due if due > self._step_at else self._step_at

    @due.setter
    def due(self, at: float) -> None:
        self._step_at = at

    def step(self, now: float) -> list[Effect]:
        effects = list[Effect]()
        # Nothing is read while background work has to yield to client requests, nor for a while
        # after this task's reads have waited for the disk.
        rate = self.state.load.background_rate
        if not rate.may_work(now) or rate.is_resting(now, "trees"):
            # The base class has just set ``_step_at`` to the next step. No check comes earlier.
            self._check_at = max(self._check_at, self._step_at)
            return effects
        # This step's budget, in rows. Beginning a partition counts as ``TREE_BEGIN_ROWS`` rows.
        left = limits.TREE_STEP_ROWS
        while left > 0:
            build = self.state.trees.build or self._begin(now)
            left -= limits.TREE_BEGIN_ROWS
            # Stop if nothing is due, or the build still waits for its snapshot of the store.
            # If the snapshot has failed (``error``), go on: reading it reports the damage.
            if build is None or (build.rows is None and not build.error):
                break
            left = self._grow(build, left, effects, now)
        return effects

    def upkeep(self, now: float) -> list[Effect]:
        """Save the large trees that are not saved yet. ``saved_trees`` adds them to the next batch
        of writes, so an empty write is enough."""
        health = self.state.health
        may_write = health.writable and health.memory_full is None and not health.refusal
        return [Write(NO_ROWS)] if may_write and self.state.saved_trees.upkeep() else []

    def _begin(self, now: float) -> TreeBuild | None:
        """Begin a missing tree, or else the next verification; ``None`` if neither is due."""
        trees = self.state.trees
        for partition in trees.unknown:
            if self.retry_at(partition) <= now:
                return trees.begin(partition)
        if now < self._check_at or not trees.by_partition:
            return None
        # A tree also counts the keys of each bucket. If it was saved without these counts, rebuild
        # it to get them.
        for partition, tree in trees.by_partition.items():
            if tree.lacks_buckets:
                return trees.begin(partition)
        if (interval := self.state.settings.tree_check_interval) is None:
            return self._begin_slot(now)
        self._check_at = now + interval
        later = [partition for partition in trees.by_partition if partition > self._last_checked]
        self._last_checked = min(later or trees.by_partition)
        return trees.begin(self._last_checked)

    def _begin_slot(self, now: float) -> TreeBuild | None:
        """Scrub the partition of the next slot, if that has begun."""
        state = self.state
        partitions = len(state.ring.owners)
        slot_ms = PASS_MS // partitions
        wall_ms = state.clock.wall_ms()
        self._check_at = now + min(POLL_SECONDS, slot_ms / 1000 / 2)
        # Slots are numbered from 1970 on, and ``slot`` is the first that is not done. A clock that
        # jumps neither stops the scrub, nor causes more than one further pass.
        slot = max(self._scrubbed_ms, wall_ms - PASS_MS) // slot_ms + 1
        self._scrubbed_ms = min(slot * slot_ms, wall_ms)
        # Adding the member's id gives each owner another slot for a partition, so that the owners
        # do not read it at the same time.
        partition = (slot + int.from_bytes(state.node_id)) % partitions
        is_due = slot * slot_ms <= wall_ms and partition in state.trees.by_partition
        return state.trees.begin(partition) if is_due else None

    def _grow(self, build: TreeBuild, left: int, effects: list[Effect], now: float) -> int:
        """Read the next rows into the tree. Returns how many rows this step may still read."""
        if not (page := self.scan(build.partition, build.remaining, left)):
            return 0  # The rows are being fetched from the disk, or ``on_damage`` was called.
        self.state.trees.grow(build, page.rows)
        # ``following`` is the key at which the scan goes on, and empty after the last page.
        if not page.following:
            self._finish(build, effects, now)
        return left - page.cost

    def on_damage(self, partition: int, error: StorageError) -> list[Effect]:
        """Drop the tree of a partition that cannot be read, because the tree includes rows that
        this node cannot serve any more. Anti-entropy restores these rows."""
        self.state.trees.forget(partition)
        # Drop the *horizon*, the time up to which tombstones were collected, or restored rows would
        # count as deleted.
        self.state.horizons.drop(partition)
        self.state.trees.cannot_read(partition)
        self.state.counters["trees_unreadable"] += 1
        # One damaged file may span hundreds of partitions, which all fail with the same error.
        if self.back_off(partition) > 1 or str(error) == self._reported_damage:
            return []
        self._reported_damage = str(error)
        text = f"cannot build the Merkle tree of partition {partition}, which cannot be read"
        return [Report("trees", "WARNING", f"{text}: {error}")]

    def _finish(self, build: TreeBuild, effects: list[Effect], now: float) -> None:
        """Put the new tree in place. If it differs from the tree that it replaces, report that the
        old tree was wrong."""
        trees = self.state.trees
        counters = self.state.counters
        before = trees.finish()  # the tree that it replaces
        self.failed.pop(build.partition, None)
        counters["trees_built"] += 1
        if before is None:
            return
        if before != build.tree:
            counters["tree_mismatches"] += 1
            text = (
                f"the Merkle tree of partition {build.partition} did not match the stored data, "
                "and was rebuilt"
            )
            effects.append(Report("trees", "ERROR", text))
        if build.partition == max(trees.by_partition):
            # ``status()`` takes the last partition's verification for the end of a pass.
            trees.checked_at = now

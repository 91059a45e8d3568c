"""Builds missing Merkle trees in the background, and slowly rebuilds each known one to verify it.

The rebuild reads the whole store, so it also finds silent corruption. This module decides when and
how much is read: one partition at a time, in bounded steps. ``state.trees`` does the hashing, and
holds the known trees (``by_partition``), the partitions without one (``unknown``), and the
``build`` in progress.
"""

from __future__ import annotations

import math

from dynamokv import limits
from dynamokv.errors import StorageError
from dynamokv.protocol.base.effects import NO_ROWS, Effect, Report, Write
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.replica.background_task import BackgroundTask
from dynamokv.protocol.replica.trees import TreeBuild


class TreeBuilder(BackgroundTask):
    """Builds and verifies the Merkle trees of one node."""

    name, step_seconds = "trees", limits.TREE_STEP_SECONDS

    def __init__(self, state: NodeState) -> None:
        super().__init__(state)
        self._step_at = 0.0
        self._check_at = state.clock.monotonic() + state.settings.tree_check_interval
        self._last_checked = -1

    @property
    def due(self) -> float:
        """When the next step is, in the clock's monotonic seconds."""
        trees = self.state.trees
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
        trees, effects = self.state.trees, list[Effect]()
        # Nothing is read while background work has to yield to client requests.
        rate = self.state.load.background_rate
        if not rate.may_work(now) or rate.is_resting(now, "trees"):
            self._check_at = max(self._check_at, self._step_at)
            return effects
        left = limits.TREE_STEP_ROWS
        while left > 0:
            build = trees.build or self._begin(now)
            left -= limits.TREE_BEGIN_ROWS
            # Stop if nothing is due, or the build still waits for its snapshot of the store.
            if build is None or (build.rows is None and not build.error):
                break
            left = self._grow(build, left, effects, now)
        return effects

    def upkeep(self, now: float) -> list[Effect]:
        """Save the large trees that are not saved yet. They are added to any batch."""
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
        self._check_at = now + self.state.settings.tree_check_interval
        later = [partition for partition in trees.by_partition if partition > self._last_checked]
        self._last_checked = min(later or trees.by_partition)
        return trees.begin(self._last_checked)

    def _grow(self, build: TreeBuild, left: int, effects: list[Effect], now: float) -> int:
        """Read the next rows into the tree. Returns how many rows this step may still read."""
        if not (page := self.scan(build.partition, build.remaining, left)):
            return 0
        self.state.trees.grow(build, page.rows)
        if not page.following:
            self._finish(build, effects, now)
        return left - page.cost

    def on_damage(self, partition: int, error: StorageError) -> list[Effect]:
        """Drop the tree, which promises rows that cannot be served. Anti-entropy restores them."""
        self.state.trees.forget(partition)
        # Forget how far tombstones were collected, or restored rows would count as deleted.
        self.state.horizons.doubt(partition)
        self.state.trees.cannot_read(partition)
        self.state.counters["trees_unreadable"] += 1
        text = f"cannot build the Merkle tree of partition {partition}, which cannot be read"
        is_news = self.back_off(partition) == 1
        return [Report("trees", "WARNING", f"{text}: {error}")] if is_news else []

    def _finish(self, build: TreeBuild, effects: list[Effect], now: float) -> None:
        """Put the new tree in place. If an earlier one differs from it, that one was wrong."""
        trees, counters = self.state.trees, self.state.counters
        before = trees.finish()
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
            trees.checked_at = now

"""Connects the parts of ``runtime/cold_reads`` to a member with an LSM store."""

from __future__ import annotations

import asyncio

from dynamokv.ports import Rng, StorageEngine
from dynamokv.runtime.cold_reads.gate import ColdReadGate
from dynamokv.runtime.cold_reads.read_pool import ReadPool
from dynamokv.runtime.commits.heads import reads_of
from dynamokv.runtime.commits.images import has_images
from dynamokv.runtime.process.member import MemberRuntime
from dynamokv.runtime.startup import boot
from dynamokv.runtime.working_set.rows import DiskWorkingSet
from dynamokv.storage.lsm.engine import LSMEngine


class ColdReadSetup:
    """``working_set`` is ``None`` for other engines, which cannot tell if a read would wait, and
    if ``threads_max`` is 0. The event loop then reads the store itself."""

    _has_images = False  # rows that an earlier run has kept for a backup

    def __init__(self, engine: StorageEngine, threads_max: int) -> None:
        self.pool = pool = ReadPool(asyncio.get_running_loop(), threads_max)
        self._engine = engine
        self.working_set: DiskWorkingSet | None = None
        if threads_max and isinstance(engine, LSMEngine):
            self.working_set = DiskWorkingSet(reads_of(engine), pool.start, pool.soon)

    def load(self, rng: Rng) -> boot.Remembered:
        """Read the rows that the start needs. It blocks."""
        if self.working_set is not None:
            self.working_set.load()
        self._has_images = has_images(self._engine)
        return boot.remembered(self._engine, rng)

    def attach(self, runtime: MemberRuntime) -> None:
        if self._has_images:
            runtime.snapshots.sweep()
        if self.working_set is None:
            return
        self.pool.end_round = runtime.flush
        gate = ColdReadGate(runtime.core.state, runtime.executor, runtime.line, self.working_set)
        runtime.calls.batch_apart(runtime.executor.held, gate.is_cold)

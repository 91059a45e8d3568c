"""Sets up a member's reads from the disk, so that its event loop does not wait for them.

That takes three parts: a ``pool`` of reading threads; the ``working_set``, a cache that has the
pool fetch each *cold* row (one that is only on the disk); and a gate, at which a message waits for
its rows. A start makes the first two, calls ``load`` on another thread, and calls ``attach`` once
the member's runtime exists.
"""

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
    """The three parts, for one member. ``working_set`` is ``None`` if ``threads_max`` is 0, or if
    the engine is not ``LSMEngine``: only that engine can tell whether a read would wait. The event
    loop then reads the store itself."""

    # An *image* is a copy of a row as it was when a backup's snapshot was taken. A restart ends the
    # snapshot, so the images of an earlier run are garbage.
    _has_images = False

    def __init__(self, engine: StorageEngine, threads_max: int) -> None:
        self.pool = pool = ReadPool(asyncio.get_running_loop(), threads_max)
        self._engine = engine
        self.working_set: DiskWorkingSet | None = None
        if threads_max and isinstance(engine, LSMEngine):
            # ``start`` runs a read on a thread of the pool, and ``soon`` an action on the loop.
            self.working_set = DiskWorkingSet(reads_of(engine), pool.start, pool.soon)

    def load(self, rng: Rng) -> boot.Remembered:
        """Read the rows that the start needs, and return what the store knows of this member
        itself. It blocks."""
        if self.working_set is not None:
            self.working_set.load()
        self._has_images = has_images(self._engine)
        return boot.remembered(self._engine, rng)

    def attach(self, runtime: MemberRuntime) -> None:
        """Connect the parts to the runtime, and delete the rows that a backup has left behind."""
        if self._has_images:
            runtime.snapshots.sweep()  # deletes the images in the background
        if self.working_set is None:
            return
        self.pool.end_round = runtime.flush  # sends what the fetched rows have led to
        gate = ColdReadGate(runtime.core.state, runtime.executor, runtime.line, self.working_set)
        # ``line`` is where the member's messages wait. While it has any (``held``), calls for cold
        # keys get batches of their own, so that they delay no others.
        runtime.calls.batch_apart(runtime.executor.held, gate.is_cold)

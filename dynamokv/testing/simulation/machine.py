"""A simulated machine: everything that survives the end of a process.

A restarted member has to find what its crashed predecessor left: the same address, the same wrong
clock, and a disk that has lost its unsynced writes. The machine keeps these, and opens the store
for each new process. Tests inject faults by setting its attributes.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any, Final

from dynamokv.errors import StorageError
from dynamokv.limits import CLOCK_DRIFT_MAX_MS
from dynamokv.ports import StorageEngine
from dynamokv.runtime.startup import boot
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.framing import SALT_BYTES
from dynamokv.storage.lsm.options import LSMOptions
from dynamokv.testing.disk import SimulatedDisk
from dynamokv.testing.disk_faults import Crash
from dynamokv.testing.disk_loss import Kill, Loss
from dynamokv.testing.simulation.chance import Delay
from dynamokv.testing.simulation.clocks import NodeClock
from dynamokv.testing.simulation.cold_disk import ColdDisk
from dynamokv.testing.simulation.hang import Hang
from dynamokv.testing.simulation.memory import MemoryDisk
from dynamokv.testing.simulation.table import DictTable
from dynamokv.types import Durability

DIRECTORY: Final = Path("/data")
"""The data directory on each disk."""

COMMIT_NS: Final = 200_000
"""Default duration of an fsync."""

INTERRUPTED_CALLS: Final = 3
"""The number of points at which a crash can interrupt the write of a batch. That write is an append
and a sync, so the crash happens at the append, at the sync, or after both."""

FSYNC_INTERVAL_SECONDS: Final = 1.0
"""Default time between two fsyncs at ``Durability.INTERVAL``."""


class Machine:
    """A machine, which runs one process at a time.

    Attributes:
        address: the address of its next process.
        disk: a ``SimulatedDisk`` or a ``MemoryDisk``. Set its attributes to make it fail. A crash
            or a kill of the process replaces this attribute by a new object.
        commit_latency: the time that the write of one batch takes.
        cold_disk: if set, the reads of its next member may miss the page cache.
        write_hang, read_hang: make the disk hang, for writes and for reads that miss the page
            cache.
        loop_lag: by how much the rounds of its event loop are late; None if they are punctual.
        settings: the last settings of its processes (``process_state.Settings``).
        bytes_max: the bound on the store of its next member.
        new_engine: the function that opens a store on a ``SimulatedDisk``. A test that sets
            ``bytes_max`` for such a disk must supply a function that gives the store that bound.
        other_bytes: if set, the store shares a volume of twice ``bytes_max`` with other programs,
            which take this many bytes of the volume.
        describe: returns the status document that its process sends to clients; by default its
            name.
        fsync_interval_seconds: time between two fsyncs at ``Durability.INTERVAL``.
        loss: what its disk loses when the process ends at a disk call (``SimulatedDisk.crash_at``).
        random: source of identities and salts.
        table: the values that its last member has shared with its workers for local reads. The
            workers go on reading this table after that member has ended.
    """

    cold_disk: ColdDisk | None = None

    def __init__(
        self,
        name: str,
        disk: SimulatedDisk | MemoryDisk,
        clock: NodeClock,
        *,
        address: str = "",
        seed: object = 0,
        options: LSMOptions | None = None,
        durability: Durability = Durability.FSYNC,
    ) -> None:
        self.name = name
        self.disk = disk
        self.clock = clock
        self.address = address or f"{name}:1"
        self.options = options or LSMOptions()
        self.durability = durability
        self.clock_drift_max_ms = CLOCK_DRIFT_MAX_MS
        self.random = Random(f"{seed} machine {name}")
        self.loop_lag: Delay | None = None
        self.commit_latency = Delay(Random(f"{seed} commit {name}"), COMMIT_NS, COMMIT_NS)
        self.write_hang = Hang()
        self.read_hang = Hang()
        self.settings: dict[str, Any] = {}
        self.loss: Loss = Kill()
        # Chooses the disk call at which a crash interrupts a write.
        self._when = Random(f"{seed} interrupted {name}")
        self.describe: Callable[[], bytes] | None = None
        self.fsync_interval_seconds = FSYNC_INTERVAL_SECONDS
        self.table = DictTable(clock)
        self.bytes_max: int | None = None
        self.other_bytes: int | None = None
        self.new_engine: Callable[..., LSMEngine] = LSMEngine

    def open(self) -> tuple[StorageEngine, boot.Remembered]:
        """Open the store. Returns the store, and what it remembers of the member, such as its
        identity.

        Raises:
            StorageError: it cannot be opened, its identity is lost, or the process crashed at a
                disk call.
        """
        try:
            engine = self._open_engine()
            try:
                return engine, boot.remembered(engine, self.random)
            except StorageError:
                self.close(engine)
                raise
        except Crash:
            self.lose(self.loss)
            raise StorageError(
                f"the process of {self.name} crashed while it was opening its store"
            ) from None

    def close(self, engine: StorageEngine) -> None:
        """Close the store. Raises ``StorageError`` as engines do."""
        # A ``MemoryDisk`` is its own engine, and outlives the process.
        if engine is not self.disk:
            engine.close()

    def _open_engine(self) -> StorageEngine:
        if isinstance(self.disk, MemoryDisk):
            return self.disk
        return self.new_engine(
            DIRECTORY,
            self.options,
            files=self.disk,
            salt=lambda: self.random.randbytes(SALT_BYTES),
            lock=lambda _: _Unlocked(),
            background=False,
            clock=self.clock.monotonic,
        )

    def lose(self, loss: Loss) -> None:
        """The process has crashed: apply the loss to the disk. Faults that a test has set on the
        disk remain."""
        old = self.disk
        self.loss = Kill()
        if isinstance(old, MemoryDisk):
            self.disk = old.survivor(loss)
            self.disk.failing = old.failing
            return
        self.disk = old.survivor(loss)
        self.disk.faults = old.faults
        self.disk.on_call = old.on_call

    def interrupt(self, write: Callable[[], str]) -> None:
        """The process has crashed during this write: run the write up to a randomly chosen disk
        call."""
        if isinstance(self.disk, MemoryDisk) or self.disk.crashed:
            return
        self.disk.crash_at = self.disk.calls + 1 + int(INTERRUPTED_CALLS * self._when.random())
        self.disk.crash_share = 1.0 - self._when.random()
        with suppress(Crash):
            write()

    def snapshot(self) -> SimulatedDisk | MemoryDisk:
        """A copy of the disk as it is now, for ``restore`` or for another machine."""
        # ``survivor`` makes the disk that the next process would find, and a kill loses nothing.
        return self.disk.survivor(Kill())

    def restore(self, copy: SimulatedDisk | MemoryDisk) -> None:
        """Set the disk's contents to those of a copy. The copy can be used again, and the disk
        keeps its capacity."""
        old = self.disk
        self.disk = copy.survivor(Kill())
        if isinstance(old, SimulatedDisk) and isinstance(self.disk, SimulatedDisk):
            self.disk.capacity_bytes = old.capacity_bytes
            self.disk.full_error = old.full_error

    def wipe(self) -> None:
        """Replace the disk by an empty one of the same kind."""
        if isinstance(self.disk, MemoryDisk):
            self.disk = MemoryDisk()
            return
        old = self.disk
        self.disk = SimulatedDisk(sector_bytes=old.sector_bytes, tracing=old.tracing)
        self.disk.capacity_bytes = old.capacity_bytes


class _Unlocked:
    """No lock is needed: the simulation runs one process at a time on each disk."""

    def release(self) -> None:
        pass

"""A simulated cluster: machines, their processes, and the network between them.

    cluster = Cluster(seed=7)
    first, second, third = cluster.ring(3)
    reply = cluster.ask(first, request)
    cluster.power_cut(second)
    cluster.run(seconds=5)
    cluster.start(second.machine)

Rules:

- A run is deterministic: the same seed gives the same run, to the last byte.
- Events happen only during ``run`` and ``ask``, and at once where a method says so.
- Every frame is encoded and decoded. An exception of a core is raised to the caller.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from random import Random
from typing import Any, Final

from dynamokv.protocol.process_state import Settings
from dynamokv.runtime.startup import boot
from dynamokv.runtime.startup.client import client_core
from dynamokv.storage.lsm.options import LSMOptions
from dynamokv.testing.disk import SimulatedDisk
from dynamokv.testing.simulation.clocks import NodeClock
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.memory import MemoryDisk
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.processes import Processes
from dynamokv.testing.simulation.schedule import nanoseconds
from dynamokv.types import Durability
from dynamokv.wire.messages import Message

PARTITIONS: Final = 8
"""The default: enough for partitions with different owners."""

CLIENT_HEDGE_SECONDS: Final = 5.0

RING_SECONDS: Final = 30.0
"""A ring that is not complete after so long never will be."""


class Cluster(Processes):
    """Machines and processes by name, and the network between them.

    Args:
        seed, shuffled: as in ``Processes``.
        memory: machines have ``MemoryDisk``s instead of simulated files.

    Attributes:
        machines: all machines by name, also those without a process.
        random: a random source for the users of the cluster, which does not use it itself.
    """

    def __init__(self, seed: object = 0, *, memory: bool = False, shuffled: bool = True) -> None:
        super().__init__(seed, shuffled=shuffled)
        self.seed = seed
        self.memory = memory
        self.random = Random(f"{seed} cluster")
        self.machines: dict[str, Machine] = {}

    # --- machines and processes -------------------------------------------------------------------

    def machine(
        self,
        name: str,
        *,
        address: str = "",
        disk: SimulatedDisk | MemoryDisk | None = None,
        options: LSMOptions | None = None,
        durability: Durability = Durability.FSYNC,
        offset_ms: int = 0,
        drift_ppm: int = 0,
    ) -> Machine:
        """A new machine, with an empty disk by default."""
        assert name not in self.machines, f"there is a machine {name}"
        if disk is None:
            disk = MemoryDisk() if self.memory else SimulatedDisk(tracing=False)
        clock = NodeClock(self.schedule, offset_ms=offset_ms, drift_ppm=drift_ppm)
        self.machines[name] = machine = Machine(
            name,
            disk,
            clock,
            address=address,
            seed=self.seed,
            options=options,
            durability=durability,
        )
        return machine

    def clone(self, machine: Machine, name: str, *, address: str = "") -> Machine:
        """A new machine with a copy of this one's disk, as it is now."""
        copy = self.machine(
            name,
            address=address,
            disk=machine.snapshot(),
            options=machine.options,
            durability=machine.durability,
        )
        copy.settings = dict(machine.settings)
        return copy

    def start(self, machine: Machine, **settings: Any) -> Process:
        """Start a member from the contents of the machine's disk. Settings
        (``process_state.Settings``) are kept for its next start. A new ``address`` moves the
        machine.

        Raises:
            StorageError: as ``Machine.open``.
        """
        assert machine.name not in self.running, f"{machine.name} runs"
        machine.address = settings.pop("address", machine.address)
        machine.settings.update(settings)
        given = {"partitions": PARTITIONS, **machine.settings, "address": machine.address}
        engine, known = machine.open()
        process = Process(self, machine, self.next_number(), engine)
        assert process.committer is not None
        core = boot.member(
            known,
            Settings(**given),
            reader=process.committer,
            clock=machine.clock,
            rng=machine.random,
            clock_drift_max_ms=machine.clock_drift_max_ms,
            forgot=engine.forgot,
        )
        self.live(process, core)
        return process

    def member(self, name: str, **settings: Any) -> Process:
        """Start a member on a new machine."""
        return self.start(self.machine(name), **settings)

    def ring(self, count: int, **settings: Any) -> list[Process]:
        """Members n1, n2, ... that found a ring together. All of them are ready and linked."""
        names = [f"n{number + 1}" for number in range(count)]
        common = {"seeds": tuple(f"{name}:1" for name in names), "expect_members": count}
        members = [self.member(name, **{**common, **settings}) for name in names]
        self.run(2.0)
        assert all(member.ready for member in members), "a ring takes less than two seconds"
        return members

    def client(self, name: str, *seeds: str, **settings: Any) -> Process:
        """Start a client with these addresses as its seeds."""
        machine = self.machines.get(name) or self.machine(name, disk=MemoryDisk())
        given = {"address": machine.address, "hedge_after": CLIENT_HEDGE_SECONDS, **settings}
        process = Process(self, machine, self.next_number(), None)
        core = client_core(Settings(**given, seeds=seeds), clock=machine.clock, rng=machine.random)
        self.live(process, core)
        return process

    # --- time -------------------------------------------------------------------------------------

    @property
    def now_ns(self) -> int:
        """Virtual time since the beginning."""
        return self.schedule.now_ns

    def run(self, seconds: float) -> None:
        """Let virtual time pass."""
        self.schedule.run_until(self.now_ns + nanoseconds(seconds))

    def run_until(
        self, done: Callable[[], bool], seconds: float = RING_SECONDS, *, every: float = 0.0
    ) -> None:
        """Let virtual time pass until ``done``, which is checked after each event. If the check is
        slow, ``every`` is the minimum time in seconds between two of them.

        Raises:
            TimeoutError: it is not done after so many seconds.
        """
        end_ns = self.now_ns + nanoseconds(seconds)
        while not done():
            due_ns = self.schedule.next_due()
            if due_ns is None or due_ns > end_ns:
                raise TimeoutError(f"not within {seconds} simulated seconds")
            if every:
                self.schedule.run_until(min(end_ns, due_ns + nanoseconds(every)))
            else:
                self.schedule.once()

    def wait(self, done: Callable[[], bool], seconds: float) -> None:
        """Let virtual time pass until ``done``, but at most ``seconds``."""
        with suppress(TimeoutError):
            self.run_until(done, seconds)

    def ask(self, process: Process, request: Message, seconds: float = 10.0) -> Message:
        """The answer to a request. Virtual time passes until it arrives. Raises as ``run_until``
        does."""
        ticket = process.request(request)
        self.run_until(lambda: ticket in process.replies, seconds)
        return process.replies[ticket]

"""A simulated cluster: machines, their processes, and the network between them.

    cluster = Cluster(seed=7)
    first, second, third = cluster.ring(3)
    reply = cluster.ask(first, request)
    cluster.power_cut(second)
    cluster.run(seconds=5)
    cluster.start(second.machine)

Rules:

- A run is deterministic: the same seed gives the same run, to the last byte.
- Events happen only while virtual time passes, as in ``run`` and ``ask``, unless a method says that
  it acts at once.
- If a process dies while it writes a batch, the batch may be on the disk completely, partly or not
  at all. The batch was never acknowledged.
- Every message is encoded and decoded, as on a real network. If the protocol code of a process
  raises an exception, it reaches the test that is letting time pass.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable
from contextlib import suppress
from random import Random
from typing import Any, Final, cast

from dynamokv.ports import Bounded
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect, Event
from dynamokv.protocol.base.process_state import Settings
from dynamokv.runtime.executor import Core
from dynamokv.runtime.startup import boot
from dynamokv.runtime.startup.client import client_core
from dynamokv.storage.lsm.options import LSMOptions
from dynamokv.testing.disk import SimulatedDisk
from dynamokv.testing.disk_loss import Kill, Loss, PowerCut
from dynamokv.testing.simulation.bound import SimulatedBound, SimulatedVolume
from dynamokv.testing.simulation.clocks import NodeClock
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.memory import MemoryDisk
from dynamokv.testing.simulation.network import Network
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import SECOND, Schedule, nanoseconds
from dynamokv.testing.simulation.table import DictTable
from dynamokv.types import Durability
from dynamokv.wire.messages import Message

Watcher = Callable[[Process, Event | None, list[Effect]], None]

HEARTBEAT_NS: Final = 1 * SECOND
"""The time after which the peers of a frozen process notice that it is silent."""

PARTITIONS: Final = 8
"""The default number of partitions: few, but enough that partitions have different owners."""

CLIENT_HEDGE_SECONDS: Final = 5.0
"""The default of a simulated client's ``hedge_after``: its wait before it asks a second member."""

RING_SECONDS: Final = 30.0
"""A ring that is not complete after this long never will be."""


class Cluster:
    """Machines and processes by name, and the network between them.

    Args:
        seed: the seed of all random choices.
        shuffled: the seed chooses the order of events that are due at the same moment. Otherwise
            they happen in the order of their creation, which is easier to read.
        memory: machines have ``MemoryDisk``s instead of simulated files.

    Attributes:
        running: the running processes, by name.
        local: the network of local sockets, between workers and their members.
        watchers: called with each step of a *core*, the protocol's state machine in a process. A
            watcher gets the process, the step's event, and the effects that the core returned. It
            is called before these effects are carried out.
        machines: all machines by name, also those without a process.
        random: a random source for tests. The cluster itself never uses it.
    """

    def __init__(self, seed: object = 0, *, memory: bool = False, shuffled: bool = True) -> None:
        self.schedule = Schedule(Random(f"{seed} ties") if shuffled else None)
        self.network = Network(self.schedule, seed)
        self.local = Network(self.schedule, f"{seed} local")
        self.running: dict[str, Process] = {}
        self.watchers: list[Watcher] = []
        self._numbers = itertools.count(1)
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
        # ``known`` is what the store remembers of the member, such as its identity and its
        # topology.
        engine, known = machine.open()
        # The read table holds the values that a member's workers may read locally. The workers may
        # still be using the previous process's table, so close that table, and create a new one.
        machine.table.close()
        machine.table = DictTable(machine.clock)
        process = Process(self, machine, next(self._numbers), engine)
        assert process.committer is not None
        # ``bytes_max`` limits the size of the store. If ``other_bytes`` is set, the store shares
        # its volume with other programs, which take that many bytes.
        if machine.bytes_max is not None and isinstance(engine, MemoryDisk):
            process.bounded = (
                SimulatedBound(engine, machine.bytes_max)
                if machine.other_bytes is None
                else SimulatedVolume(engine, machine.bytes_max, lambda: machine.other_bytes or 0)
            )
        elif machine.bytes_max is not None:
            # The machine has opened its engine with this bound, so the engine enforces it.
            process.bounded = cast("Bounded", engine)
        core = boot.member(
            known,
            Settings(**given),
            table=machine.table,
            bounded=process.bounded,
            reader=process.committer,
            clock=machine.clock,
            rng=machine.random,
            clock_drift_max_ms=machine.clock_drift_max_ms,
            forgot=engine.forgot,  # whether it has found writes missing when it was opened
        )
        self._bring_up(process, core)
        return process

    def member(self, name: str, **settings: Any) -> Process:
        """Start a member on a new machine."""
        return self.start(self.machine(name), **settings)

    def ring(self, count: int, **settings: Any) -> list[Process]:
        """Members n1, n2, ... that create a ring together. All of them are ready and linked."""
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
        machine.table = DictTable(machine.clock)
        table = machine.table if settings.get("read_loans") else None
        process = Process(self, machine, next(self._numbers), durable=None)  # it has no store
        core = client_core(
            Settings(**given, seeds=seeds), clock=machine.clock, rng=machine.random, table=table
        )
        self._bring_up(process, core)
        return process

    def stop(self, process: Process) -> Machine:
        """Stop a process cleanly and at once. Afterwards its disk records a clean shutdown, and its
        last messages are still in flight. Returns its machine, as ``kill`` and ``power_cut`` do."""
        if process.paused:
            self.resume(process)
        process.do(process.shut_down)
        if process.alive:
            self._remove(process)
        return process.machine

    def kill(self, process: Process) -> Machine:
        """SIGKILL. The writes of the process are still in the kernel's memory."""
        return self._lose(process, Kill())

    def power_cut(self, process: Process, loss: Loss | None = None) -> Machine:
        """Cut the power of the machine. All unsynced data is lost, unless ``loss`` is given."""
        return self._lose(process, loss or PowerCut(contents=0.0, names=0.0))

    def pause(self, process: Process, *, frozen: bool = True) -> None:
        """Suspend a process until ``resume``. With ``frozen``, it stops as by SIGSTOP, so its
        heartbeats stop and its peers notice. Without ``frozen``, it acts as if another thread held
        the GIL: it handles nothing, but its heartbeats continue."""
        pauses = process.pause()

        def notice() -> None:
            # Only if this same pause has lasted until now.
            if process.paused and process.alive and process.pauses == pauses:
                self._silence(process, silent=True)

        if frozen:
            self.schedule.after(HEARTBEAT_NS, notice)

    def resume(self, process: Process) -> None:
        """Continue a process. It handles the waiting frames first, then its missed timers."""
        self._silence(process, silent=False)
        process.resume()

    # --- time -------------------------------------------------------------------------------------

    @property
    def now_ns(self) -> int:
        """Virtual time since the beginning."""
        return self.schedule.now_ns

    def run(self, seconds: float) -> None:
        """Let virtual time pass."""
        self.schedule.run_until(self.now_ns + nanoseconds(seconds))

    def skip(self, seconds: float) -> None:
        """Let virtual time pass in which nothing happens, as if every machine had stalled."""
        self.schedule.skip(nanoseconds(seconds))

    def run_until(
        self, done: Callable[[], bool], seconds: float = RING_SECONDS, *, every: float = 0.0
    ) -> None:
        """Let virtual time pass until ``done``, which is checked after each event. If the check is
        slow, ``every`` is the minimum time in seconds between two checks.

        Raises:
            TimeoutError: ``done`` is still false after ``seconds``.
        """
        end_ns = self.now_ns + nanoseconds(seconds)
        while not done():
            due_ns = self.schedule.next_due()
            if due_ns is None or due_ns > end_ns:
                raise TimeoutError(
                    f"the condition did not become true within {seconds} simulated seconds"
                )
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

    # --- for processes ----------------------------------------------------------------------------

    def saw(self, process: Process, event: Event | None, effects: list[Effect]) -> None:
        """The core of a process has returned these effects."""
        for effect in effects:
            if type(effect) is e.Report:
                process.reports.append(effect.text)
        for watcher in self.watchers:
            watcher(process, event, effects)

    def gave_up(self, process: Process) -> None:
        """The ring refused a process. Its application then closes it."""

        def end() -> None:
            if process.alive:
                self.stop(process)

        self.schedule.after(0, end)

    def crashed(self, process: Process) -> None:
        """A process has crashed at a disk call."""
        self._lose(process, process.machine.loss)

    # --- inside -----------------------------------------------------------------------------------

    def _lose(self, process: Process, loss: Loss) -> Machine:
        self._remove(process)
        machine = process.machine
        committer = process.committer
        if committer is not None:
            # The write in progress gets to a randomly chosen disk call before the process dies.
            # Then ``loss`` decides which unsynced data survives.
            machine.interrupt(committer.abandon())
            machine.lose(loss)
        return machine

    def _remove(self, process: Process) -> None:
        assert process.alive, f"{process.name} has ended already"
        process.end()
        del self.running[process.name]
        # If the process was frozen, its address is marked as silent. Clear that mark, so that the
        # next process at this address can be reached.
        self._silence(process, silent=False)
        for endpoint in filter(None, (process.endpoint, process.local_endpoint)):
            endpoint.network.remove(endpoint)

    def _silence(self, process: Process, *, silent: bool) -> None:
        for endpoint in filter(None, (process.endpoint, process.local_endpoint)):
            endpoint.network.silence(endpoint.address, silent=silent)

    def _bring_up(self, process: Process, core: Core) -> None:
        self.running[process.name] = process
        process.live(core, self.network.add(process.address, process))

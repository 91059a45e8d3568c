"""Start, end and observation of simulated processes.

Knows: the state after a kill, a power cut and a clean stop. Must not know: the set of machines, and
the requests to a process.

Rule: if a process dies while it writes a batch, the batch may be on the disk completely, partly or
not at all. It was never acknowledged.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Final

from dynamokv.protocol import effects as e
from dynamokv.protocol.effects import Effect, Event
from dynamokv.runtime.interfaces import Core
from dynamokv.testing.disk_loss import Kill, Loss, PowerCut
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.network import Network
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import SECOND, Schedule

Watcher = Callable[[Process, Event | None, list[Effect]], None]

HEARTBEAT_NS: Final = 1 * SECOND
"""Time in which its peers notice a frozen process."""


class Processes:
    """Processes by name, with their machines and a network.

    Args:
        seed: of all random choices.
        shuffled: the seed chooses the order of events that are due at the same moment. Otherwise
            they happen in the order of their creation, which is easier to read.

    Attributes:
        running: the running processes, by name.
        watchers: called with each step of a core, before its effects are carried out.
    """

    def __init__(self, seed: object, *, shuffled: bool) -> None:
        self.schedule = Schedule(Random(f"{seed} ties") if shuffled else None)
        self.network = Network(self.schedule, seed)
        self.running: dict[str, Process] = {}
        self.watchers: list[Watcher] = []
        self._count = 0

    def next_number(self) -> int:
        """The number of the next process."""
        self._count += 1
        return self._count

    def live(self, process: Process, core: Core) -> None:
        """Start a process."""
        self.running[process.name] = process
        process.live(core, self.network.add(process.address, process))

    def stop(self, process: Process) -> Machine:
        """Stop a process cleanly and at once. Its clean-shutdown mark is on the disk, and its last
        frames are in flight. Returns its machine, as ``kill`` and ``power_cut`` do."""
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
        """Suspend a process until ``resume``. ``frozen``: as by SIGSTOP, so that its heartbeats
        stop and its peers notice. Otherwise its GIL is held, and the heartbeats continue."""
        pauses = process.pause()

        def notice() -> None:
            if process.paused and process.alive and process.pauses == pauses:
                self.network.silence(process.address, silent=True)

        if frozen:
            self.schedule.after(HEARTBEAT_NS, notice)

    def resume(self, process: Process) -> None:
        """Continue a process. It handles the waiting frames first, then its missed timers."""
        self.network.silence(process.address, silent=False)
        process.resume()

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
        machine, committer = process.machine, process.committer
        if committer is not None:
            machine.interrupt(committer.abandon())
            machine.lose(loss)
        return machine

    def _remove(self, process: Process) -> None:
        assert process.alive, f"{process.name} has ended already"
        process.end()
        del self.running[process.name]
        # A frozen process had silenced its address, which its successor needs.
        self.network.silence(process.address, silent=False)
        self.network.remove(process.endpoint)

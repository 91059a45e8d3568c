"""Disks that hang or are very slow, for long enough that their members react."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from typing import TYPE_CHECKING

from dynamokv.testing.simulation.hang import Hang
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.schedule import nanoseconds
from tests.simulation.campaign.family import Family
from tests.simulation.campaign.faults.disk import any_loss
from tests.simulation.campaign.stalls import NOTICE_SECONDS, PATIENT_MS

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World


class _Stall(Family):
    """A fault that is undone after its time, or at the end of the chaos."""

    stalls = True
    seconds_min = 9.0

    def __init__(self, world: World, strength: float) -> None:
        super().__init__(world, strength)
        self._repairs = ExitStack()

    def end(self) -> None:
        """All disks answer again."""
        self._repairs.close()

    def _lasting(self, seconds: float) -> Callable[..., object]:
        """Returns a function that registers a repair. The last one registered runs first."""
        repairs = self._repairs.enter_context(ExitStack())
        self.world.during_chaos(seconds, repairs.close)
        return repairs.callback

    def _hang(self, hangs: list[Hang], seconds: float) -> Callable[..., object]:
        afterwards = self._lasting(seconds)
        for hang in hangs:
            hang.begin()
            afterwards(hang.end)
        return afterwards

    def _cut_power(self, stalled: Machine) -> None:
        """Of the stalled machine, of any one, or of all."""
        world = self.world
        victims = ([stalled], [stalled], [self.random.choice(world.machines)], world.machines)
        for process in filter(None, map(world.process_on, self.random.choice(victims))):
            world.happened["power cuts during a stall"] += 1
            world.happened["power cuts of a withdrawn member"] += process.state.health.stalled
            world.power_cut(process, any_loss(self.random))


class HangingDisk(_Stall):
    """One disk hangs once, until its member has withdrawn. Some hangs end with a power cut."""

    name = "hanging disk"
    loses_unsynced = True
    period_seconds = 0.7

    def strike(self) -> bool:
        """Freeze its writes, and perhaps its reads."""
        if self.struck:
            return False
        random, machine = self.random, self.random.choice(self.world.machines)
        hangs = [machine.write_hang, machine.read_hang][: random.randint(1, 2)]
        # Alone, it outlasts the timeouts of the judged calls, which would otherwise succeed by
        # waiting. A shorter one lets its member return under load.
        beyond = (3.0, 3.7) if len(self.world.families) == 1 else (-1.5, 0.0)
        afterwards = self._hang(hangs, NOTICE_SECONDS + random.uniform(*beyond))
        if random.random() < 0.3:
            afterwards(self._cut_power, machine)
        afterwards(self.world.stalls.demand_service(self.name, NOTICE_SECONDS))
        return True


class HangingDisks(_Stall):
    """The writes or the reads of any disks hang, from the same moment or from different ones."""

    name = "hanging disks"
    period_seconds = 3.0

    def strike(self) -> bool:
        """Freeze one, two or all."""
        random, machines = self.random, self.world.machines
        for machine in random.sample(machines, min(len(machines), random.choice((1, 1, 1, 2, 99)))):
            both = [machine.write_hang, machine.read_hang]
            self._hang(random.sample(both, random.randint(1, 2)), random.uniform(0.5, 6.0))
        return True


class AllDisksSlow(_Stall):
    """All commits take seconds, as when the machines share a storage system that is overloaded."""

    name = "all disks slow"
    period_seconds = 0.7

    def strike(self) -> bool:
        """Slow them down, once."""
        if self.struck:
            return False
        world, usual_ns = self.world, self.world.plan.disk_us * 1_000
        afterwards = self._lasting(self.random.uniform(5.0, 8.0))
        slow_ns = nanoseconds(self.random.uniform(1.0, 4.0))
        for machine in world.machines:
            machine.commit_latency.set(slow_ns * 3 // 4, slow_ns)
            afterwards(machine.commit_latency.set, usual_ns, usual_ns)
        world.stalls.demand_service(self.name, 0.0, PATIENT_MS)
        return True


class PowerCutInStall(_Stall):
    """Machines lose their power while a member reports a stall. The disk is no better for it."""

    name = "power cut in a stall"
    beside = ("hanging disk",)
    loses_unsynced = True

    def strike(self) -> bool:
        """Cut it, if there is such a member."""
        stalled = [it for it in self.world.members() if it.state.node_id in it.state.peers.stalled]
        if stalled:
            self._cut_power(self.random.choice(stalled).machine)
        return bool(stalled)

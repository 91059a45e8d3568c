"""What becomes of processes, and of the directories that they keep their data in."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from dynamokv.testing.disk_loss import Kill as NothingLost
from dynamokv.testing.simulation.chance import Delay
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import MILLISECOND
from tests.simulation.campaign.family import Family
from tests.simulation.campaign.faults.disk import AGAIN_SHARE
from tests.simulation.campaign.inspection import NEW_PLACE

if TYPE_CHECKING:
    from dynamokv.testing.disk import SimulatedDisk
    from dynamokv.testing.simulation.memory import MemoryDisk
    from tests.simulation.campaign.world import World

    Disk = SimulatedDisk | MemoryDisk


FIND_SECONDS: Final = 0.1
"""Time between two looks whether the new member on a wiped machine has its place."""

FOUND_AGAIN_SHARE: Final = 0.5
"""Of the directories that were wiped."""

TOLD_SHARE: Final = 0.75
"""Of the new members, so many say that they replace another one."""

HARRIED_SHARE: Final = 0.4
"""Of the members that replace another."""

CUT_OFF_SECONDS: Final = 1.0

BUSY_SECONDS: Final = (0.001, 0.03)
"""That an application computes at a time."""

BUSY_ENDS_SHARE: Final = 0.01
"""Of these times, another member is the busy one afterwards."""

LOOK_SECONDS: Final = 0.001
LOOKS_MAX: Final = 5_000

SLOW_NS: Final = 300 * MILLISECOND
"""A commit of a slow disk, at most, while a member dies young."""

LIFE_SECONDS: Final = 0.2
"""The longest of its lives."""

ASKED: Final = 4
"""Times that its users ask it in each of them."""


class Kill(Family):
    """A process ends, and is started again; sometimes it ends in the middle of that, too."""

    name = "kill"

    def strike(self) -> bool:
        """One of them."""
        process = self.world.pick(self.random)
        if process is None:
            return False
        self.world.kill(process)
        if self.random.random() < AGAIN_SHARE:
            self.world.arm(process.machine, self.random, NothingLost())
        return True


class KillEverything(Family):
    """All members end at once."""

    name = "kill everything"
    period_seconds = 5.0

    def strike(self) -> bool:
        """All of them."""
        members = self.world.members()
        for process in members:
            self.world.kill(process)
        return bool(members)


class CleanRestart(Family):
    """A member is stopped as it should be, and started again."""

    name = "clean restart"

    def strike(self) -> bool:
        """One of them."""
        process = self.world.pick(self.random)
        if process is None:
            return False
        self.world.stop(process)
        return True


class Pause(Family):
    """A process does nothing for a while: SIGSTOP, a held GIL, a machine that swaps."""

    name = "pause"
    period_seconds = 1.0

    def strike(self) -> bool:
        """One of them."""
        process = self.world.pick(self.random)
        if process is None or process.paused:
            return False
        self.world.pause(process)
        self.world.during_chaos(self._some_seconds(), lambda: self.world.resume(process))
        return True


class BusyMember(Family):
    """The application of a member computes, and holds the GIL: what came in meanwhile is handled
    late, and in a burst. In a ring without any other fault, this is why the copies of a key differ.
    """

    name = "busy member"
    period_seconds = 0.05

    def __init__(self, world: World, strength: float) -> None:
        super().__init__(world, strength)
        self.busy = ""

    def strike(self) -> bool:
        """Hold it up for a moment; sometimes another one is busy from then on."""
        world, members = self.world, self.world.members()
        busy = next((one for one in members if one.name == self.busy), None)
        if busy is None or self.random.random() < BUSY_ENDS_SHARE:
            busy = world.pick(self.random)
        if busy is None or busy.paused:
            return False
        self.busy = busy.name
        world.cluster.pause(busy, frozen=False)

        def go_on() -> None:
            # Too short to be an excuse for late answers, as a pause that ``ProcessManager`` knows
            # of is.
            if busy.alive and busy.paused:
                world.cluster.resume(busy)

        world.during_chaos(self.random.uniform(*BUSY_SECONDS), go_on)
        return True


class LateLoops(Family):
    """The applications compute between the rounds of their members' loops. Each round is late, and
    takes all frames and timers that are due by then."""

    name = "late loops"

    def begin(self) -> None:
        """Each machine has its own lag."""
        for machine in self.world.machines:
            most_ns = round(self.random.choice((2, 5, 10)) * self.strength * MILLISECOND)
            machine.loop_lag = Delay(self.random, 0, most_ns)
            self.struck += 1

    def end(self) -> None:
        """All are punctual again."""
        for machine in self.world.machines:
            machine.loop_lag = None


class RestartElsewhere(Family):
    """A member comes back at another address."""

    name = "restart elsewhere"
    period_seconds = 4.0

    def __init__(self, world: World, strength: float) -> None:
        super().__init__(world, strength)
        self.moves = 0

    def strike(self) -> bool:
        """Move one, when all members know all addresses, and another member stays. Otherwise all
        might have moved, and none would be left at any address that is remembered. A newcomer does
        not count as staying: it may be lost."""
        process, world = self.world.pick(self.random), self.world
        if process is None or not world.everybody_knows() or not world.is_settled():
            return False
        if len(world.members()) == 1:
            return False
        self.moves += 1
        self.world.kill(process)
        process.machine.address = f"{NEW_PLACE}{self.moves}:1"
        return True


class YoungDeaths(Family):
    """A member ends several times, each time a moment after it was started, and its users ask it as
    soon as they can. Some disk is slow meanwhile: its own, or those of its peers, whose answers
    come to the next life then."""

    name = "young deaths"
    period_seconds = 3.0

    def strike(self) -> bool:
        """End one, cleanly or not, and then again and again."""
        world = self.world
        process = world.pick(self.random)
        if process is None or process.machine in world.lent:
            return False
        machine = process.machine
        self.random.choice((world.stop, world.stop, world.kill))(process)
        own = self.random.random() < 0.5
        usual_ns = world.plan.disk_us * 1_000
        for other in world.machines:
            if (other is machine) is own:
                other.commit_latency.set(SLOW_NS // 4, SLOW_NS)
        process_manager = self.random.randint(2, 5)

        def usual() -> None:
            for other in world.machines:
                other.commit_latency.set(usual_ns, usual_ns)

        world.during_chaos(LIFE_SECONDS * process_manager, usual)
        self._live(machine, process_manager)
        return True

    def _live(self, machine: Machine, process_manager: int) -> None:
        """One of them, and all that come after it."""
        world = self.world
        if not process_manager or machine in world.lent or machine not in world.machines:
            return
        process = world.process_on(machine) or world.start(machine)
        seconds = LIFE_SECONDS * self.random.random()
        for _ in range(ASKED):
            at = seconds * self.random.random()
            world.during_chaos(at, lambda: self._ask(process))

        def end() -> None:
            if process is not None and process.alive:
                world.kill(process)
            self._live(machine, process_manager - 1)

        world.during_chaos(seconds, end)

    def _ask(self, process: Process | None) -> None:
        if process is not None and process.alive:
            self.world.workload.burst(self.random.choice((1, 1, 3)), process)


class WipedDisk(Family):
    """A machine comes up with an empty directory at its old address, and takes its member's place.
    Sometimes the old directory is found, and started by mistake.

    One at a time, and the next only when the last one is whole: what a quorum has acknowledged
    stays. Sometimes a member was cut off just before, and misses what the lost one coordinated; and
    another one ends as soon as the new one reads from there.
    """

    name = "wiped disk"
    shuns = ("remove_after",)
    spares_quorums = True
    period_seconds = 1.5

    def strike(self) -> bool:
        """Wipe one."""
        world = self.world
        process, members = world.pick(self.random), world.members()
        if process is None or not world.all_whole():
            return False
        if not world.may_lose(process):
            return False
        if len(members) > 2 and self.random.random() < HARRIED_SHARE:
            others = [one for one in members if one is not process]
            self._harry(process, self.random.choice(others))
        else:
            self._wipe(process)
        return True

    def _wipe(self, process: Process) -> None:
        world, machine = self.world, process.machine
        # Without a word from its operator, the ring waits for a while: the member may have moved.
        told = self.random.random() < TOLD_SHARE
        old = world.wipe(process, replace=machine.address if told else "")
        if self.random.random() < FOUND_AGAIN_SHARE:
            world.during_chaos(self._some_seconds(), lambda: self._find(machine, old))

    def _harry(self, process: Process, behind: Process) -> None:
        """Wipe one as soon as a member that was cut off is back."""
        world = self.world
        sides = [behind.address], [one for one in world.addresses() if one != behind.address]
        world.network.partition(*sides)

        def wipe() -> None:
            world.network.reunite(*sides)
            if process.alive and world.all_whole():
                self._wipe(process)
                self._take_a_source(process.machine, behind.machine, LOOKS_MAX)

        world.during_chaos(CUT_OFF_SECONDS * self.random.uniform(0.2, 1.0), wipe)

    def _take_a_source(self, machine: Machine, behind: Machine, looks: int) -> None:
        """As soon as its new member is being filled, a member that it reads from ends."""
        process = self.world.process_on(machine)
        if process is not None and process.state.ring.topology is not None and not process.ready:
            spared = (machine, behind)
            others = [one for one in self.world.members() if one.machine not in spared]
            if others:
                self.world.kill(self.random.choice(others))
        elif looks:

            def again() -> None:
                self._take_a_source(machine, behind, looks - 1)

            self.world.during_chaos(LOOK_SECONDS, again)

    def _find(self, machine: Machine, old: Disk) -> None:
        """Start what was there before, and then again what has taken its place, which may still be
        copying."""
        process = self.world.process_on(machine)
        if process is None or process.state.ring.topology is None or machine in self.world.lent:
            self.world.during_chaos(FIND_SECONDS, lambda: self._find(machine, old))
            return
        self.world.kill(process)
        new = machine.snapshot()
        machine.restore(old)
        self.world.lend(machine, lambda: machine.restore(new), self._some_seconds())


class RolledBackDisk(Family):
    """A machine comes back with its directory of some time ago: what it was told since, and told
    others, is forgotten.

    The copy is one of a running member. One that was made after a clean stop looks like that stop,
    and nothing in it tells that it is old.
    """

    name = "rolled-back disk"
    lossy = True
    period_seconds = 4.0

    def strike(self) -> bool:
        """Copy one now, and go back to the copy later."""
        process = self.world.pick(self.random)
        if process is None or not process.ready:
            return False
        machine, copy = process.machine, process.machine.snapshot()

        def back() -> None:
            later = self.world.process_on(machine)
            if later is not None:
                self.world.kill(later)
                machine.restore(copy)

        self.world.during_chaos(self._some_seconds(), back)
        return True


class ClonedDisk(Family):
    """An operator starts a second member on a copy of a directory. The ring refuses it while the
    first one can be reached. Lossy: a copy that is started while the first one is away looks like a
    member that has moved, and has forgotten what came after it."""

    name = "cloned disk"
    lossy = True
    period_seconds = 4.0

    def strike(self) -> bool:
        """Clone one."""
        process = self.world.pick(self.random)
        if process is None or not process.ready:
            return False
        return self.world.clone(process)


class WrongAddress(Family):
    """An operator starts a new process with the advertised address of a member. It must not get the
    place of that member, also while the member is away."""

    name = "wrong address"
    period_seconds = 4.0

    def strike(self) -> bool:
        """Have one come."""
        process = self.world.pick(self.random)
        if process is None or not process.ready:
            return False
        return self.world.stray(process)

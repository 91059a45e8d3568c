"""How the lives of one run begin and end.

Knows: processes, directories, who takes care of them. Must not know: which faults there are.

Rules:
    - A member that is down is started again after a while, unless its machine is *lent* to a fault.
    - A store that no fault damaged opens, and its member comes back as who it was.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Final

from dynamokv.errors import CorruptionError, StorageError
from dynamokv.protocol.node import MemberNode
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.testing.disk import SimulatedDisk
from dynamokv.testing.disk_loss import Kill, Loss
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.memory import MemoryDisk
from dynamokv.testing.simulation.process import Process
from dynamokv.types import NodeId
from tests.simulation.campaign.borrowers import make_eager
from tests.simulation.campaign.cold_reads import cold_disk
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.inspection import disk_of
from tests.simulation.campaign.machines import Machines
from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.size_limits import follow_space
from tests.simulation.campaign.trees import wrong_trees
from tests.simulation.campaign.upgrades import Upgrades
from tests.simulation.campaign.workload import Workload
from tests.testing.disks import crash_at_call
from tests.testing.simulation.clusters import cloned

DOWN_SECONDS: Final = (0.01, 0.1, 0.5, 2.0)
"""How long a process that ended stays down."""

CLONE_SECONDS: Final = 4.0

OPENING_CALLS: Final = 40
"""To a disk, until a store is open: about so many."""


class ProcessManager(Machines):
    """Beginnings and ends.

    Attributes:
        lent: machines whose process is no member now, and what puts them right.
        lives: all members there ever were.
        copies: of directories, for those whose own is lost.
        ids: of members, by their machines.
        twins: processes on copies of directories.
        armed: disks one of whose next calls is the last.
        wiped: machines whose member has lost its disk once.
        upgrades: which release each machine has.
    """

    def __init__(self, plan: Plan) -> None:
        super().__init__(plan)
        self.lent: dict[Machine, Callable[[], None]] = {}
        self.process_manager: list[Process] = []
        self.copies: dict[Machine, SimulatedDisk | MemoryDisk] = {}
        self.ids: dict[Machine, NodeId] = {}
        self.twins: list[Process] = []
        self.armed: list[SimulatedDisk] = []
        self.wiped: set[Machine] = set()
        self.upgrades = Upgrades(self)
        self._resumed: dict[Process, int] = {}
        self.workload = Workload(self, self.history)

    def start(self, machine: Machine) -> Process | None:
        """Boot what is on a machine; ``None`` when it is dead, or its store cannot be opened."""
        if machine in self.upgrades.dead:
            return None
        self.happened["starts"] += 1
        machine.settings["seeds"] = self.seeds()
        self.place(machine, self.site_of(machine))
        if self.plan.cold_share:
            machine.cold_disk = cold_disk(self, machine)
        settings = {
            "read_lease": self.plan.read_lease,
            "read_loans": self.plan.has_loans,
            "rollback_to": self.upgrades.rollback_to(machine),
        }
        try:
            with self.upgrades.old_records.starting(machine):
                process = self.cluster.start(machine, **settings)
        except StorageError as error:
            self.happened[f"start: {type(error).__name__}"] += 1
            if isinstance(error, CorruptionError):
                self._damaged(machine, error)
            return None
        self.upgrades.has_started(process)
        make_eager(process, self.wanted, lambda: self.chaos)
        self.has_started(process)
        self.workload.meet(process)
        process.committer.may_hang = self.plan.has_stalls
        if process.bounded and self.plan.has_files:
            follow_space(process)
        if self.plan.tree_journal_bytes and process.alive:
            self._check_loaded_trees(process)
        if machine not in self.lent and self._is_somebody_else(machine, process):
            return None
        engine = process.engine
        is_sound = self.plan.durable and not any(kind.damages for kind in self.plan.kinds)
        if is_sound and isinstance(engine, LSMEngine) and engine.files_damaged:
            text = f"{machine.name} finds damage in its store, which nobody did"
            self.history.report(Rule.LIVENESS, b"", text)
        if engine.forgot:
            self.happened["opened with less than there was"] += 1
        return process

    def has_started(self, member: Process) -> None:
        """Note one more life."""
        self.process_manager.append(member)
        self.region_of[member.state.node_id] = self.site_of(member) if self.regions else ""

    def _check_loaded_trees(self, process: Process) -> None:
        self.happened["trees replayed from their journal"] += len(process.state.saved_trees._behind)
        for text in wrong_trees(process):
            self.history.report(Rule.TREES, b"", f"after its start, {text}")

    def _is_somebody_else(self, machine: Machine, process: Process) -> bool:
        """A store of which nothing is left makes its member a stranger."""
        if self.ids.get(machine, process.state.node_id) == process.state.node_id:
            return False
        self.happened["came back as somebody else"] += 1
        self.kill(process)
        self._damaged(machine, "it came back under another id")
        return True

    def _damaged(self, machine: Machine, error: object) -> None:
        """A store that cannot be opened. If a fault did this, the operator has an older copy."""
        if self.plan.durable:
            text = f"{machine.name} cannot open its store, which nobody damaged: {error}"
            self.history.report(Rule.LIVENESS, b"", text)
        elif machine in self.copies:
            self.happened["copy put back"] += 1
            machine.restore(self.copies[machine])

    def kill(self, process: Process) -> None:
        """SIGKILL."""
        self.cluster.kill(process)

    def power_cut(self, process: Process, loss: Loss) -> None:
        """Its machine has no power for a moment."""
        self.cluster.power_cut(process, loss)

    def arm(self, machine: Machine, random: Random, loss: Loss) -> None:
        """The next process here mostly ends while it opens its store, or soon after."""
        if not self.plan.has_files:
            return  # a disk of rows has no calls
        disk = disk_of(machine)
        crash_at_call(machine, random.randint(1, OPENING_CALLS), loss, random.choice((0.0, 0.5)))
        self.armed.append(disk)

    def disarm(self) -> None:
        """No process ends so any more."""
        for disk in self.armed:
            if not disk.crashed:
                disk.crash_at = None
        self.armed.clear()

    def stop(self, process: Process) -> None:
        """As it should be."""
        self.resume(process)
        if process.alive:
            self.cluster.stop(process)

    def pause(self, process: Process) -> None:
        """It does nothing."""
        self.cluster.pause(process, frozen=self.random.random() < 0.5)

    def resume(self, process: Process) -> None:
        """It goes on."""
        if process.alive and process.paused:
            self._resumed[process] = self.now_ns
            self.happened["request at a frozen member"] += self.workload.has_open(process)
            self.cluster.resume(process)

    def resumed_ns(self, process: Process) -> int:
        """When this process last went on after a pause."""
        return self._resumed.get(process, 0)

    def lend(self, machine: Machine, back: Callable[[], None], seconds: float) -> None:
        """What is on this machine now may run, and is no member of the ring; after so long it ends,
        ``back`` puts the machine right, and its member comes back."""
        self.lent[machine] = back
        self.start(machine)
        self.after(seconds, lambda: self.give_back(machine))

    def give_back(self, machine: Machine) -> None:
        """A machine that was lent is a member's again."""
        back = self.lent.pop(machine, None)
        if back is None:
            return
        stranger = self.process_on(machine)
        if stranger is not None:
            topology, core = stranger.state.ring.topology, stranger.core
            assert isinstance(core, MemberNode)
            if (
                core.ready
                and topology
                and not stranger.state.ring.is_member(stranger.state.node_id)
            ):
                text = f"{machine.name} serves, and knows that it is no member any more"
                self.history.report(Rule.LIVENESS, b"", text)
            self.kill(stranger)
        # It may have taken writes before it heard that it is no member.
        self.history.lost_a_copy()
        back()

    def clone(self, process: Process) -> bool:
        """Start a second process on a copy of this one's disk."""
        self.happened["clones"] += 1
        name = f"copy{self.happened['clones']}"
        copy = cloned(self.cluster, process.machine, name)
        self.place(copy, self.site_of(process))
        copy.commit_latency.set(self.plan.disk_us * 1_000, self.plan.disk_us * 1_000)
        try:
            twin = self.cluster.start(copy)
        except StorageError:
            return False
        self.has_started(twin)
        self.twins.append(twin)
        self.after(CLONE_SECONDS, lambda: self._end_clone(twin))
        return True

    def _end_clone(self, twin: Process) -> None:
        self.happened["clones refused"] += bool(twin.refused)
        if twin.alive:
            self.kill(twin)

    def keep_running(self) -> None:
        """From now on, members that are down are started again."""
        self.during_chaos(self.random.choice(DOWN_SECONDS), self._look)

    def _look(self) -> None:
        running = self.cluster.running
        self.remember_ids()
        for machine in self.machines:
            if machine.name not in running and machine not in self.lent:
                self.start(machine)
        if not self.plan.durable and self.random.random() < 0.3:
            # An operator copies the directory of a running member now and then.
            process = self.pick(self.random)
            if process is not None and process.ready:
                self.back_up(process.machine)
        self.keep_running()

    def remember_ids(self) -> None:
        """Who is a member now has its id for ever."""
        for process in self.members():
            if process.ready and process.machine not in self.lent:
                self.ids.setdefault(process.machine, process.state.node_id)

    def back_up(self, machine: Machine) -> None:
        """Copy the directory of a member, and keep the copy if it can be opened: a store that runs
        may have lost already what only its start would look for."""
        if machine in self.lent:
            return
        copy = machine.snapshot()
        trial = Machine(machine.name, copy.survivor(Kill()), machine.clock, options=machine.options)
        try:
            trial.close(trial.open()[0])
        except StorageError:
            self.happened["copies that cannot be opened"] += 1
        else:
            self.copies[machine] = copy

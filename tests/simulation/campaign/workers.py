"""Workers of shared members.

Workers make a part of the calls of the workload, of sessions, gathers, touches and listings, and of
the users of sets, locks and atomic keys. So all checkers see them. ``checkers/lost_writes.py``
judges what they repeat.

Rules:
    - A worker has the clocks of its member's machine, and survives all that happens to that member.
    - Local sockets lose no frames. They break when the member ends, or is frozen.
"""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING

from dynamokv.protocol.base.effects import Effect, Event, Ready
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.process import Process
from tests.simulation.campaign.applications.transactions import CALL_SECONDS_MAX
from tests.simulation.campaign.checkers.lost_writes import LostWrites
from tests.simulation.campaign.findings import Rule
from tests.simulation.direct_calls import WorkerCalls
from tests.simulation.local_socket import LocalSocket, start_worker

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World


class Workers:
    """All workers of one run."""

    def __init__(self, world: World) -> None:
        self.world, self.random = world, Random(f"{world.plan.seed} workers")
        self._machines: dict[Process, Machine] = {}
        self.sockets: dict[Process, LocalSocket] = {}

    def begin(self) -> None:
        world, plan = self.world, self.world.plan
        for number in range(plan.workers):
            machine = self.random.choice(world.machines)
            worker = start_worker(
                world.cluster, f"w{number + 1}", machine, tombstone_grace=plan.tombstone_grace
            )
            worker.direct = WorkerCalls(worker) if plan.direct_calls else None
            self._machines[worker] = machine
            world.workers.append(worker)
            world.workload.meet(worker)
        for member in world.members():
            if member.ready:
                self._share(member)
        world.cluster.watchers += [self._on_step, LostWrites(world, self._machines).watch]

    def check(self) -> None:
        # If its member has gone for good, each step of a worker's last transaction times out.
        self.world.cluster.wait(
            lambda: not any(worker.core._calls for worker in self._machines), CALL_SECONDS_MAX
        )
        for worker, machine in self._machines.items():
            if worker.core._calls:
                self._report(f"{worker.name} still remembers {len(worker.core._calls)} requests")
            if self.member_on(machine) and not worker.core.linked:
                self._report(f"{worker.name} does not use the member of {machine.name}")

    def _report(self, text: str) -> None:
        self.world.history.report(Rule.LIVENESS, b"", text)

    def _on_step(self, process: Process, event: Event | None, effects: list[Effect]) -> None:
        if not process.ready and Ready in map(type, effects):
            self._share(process)

    def _share(self, member: Process) -> None:
        if member.machine in self._machines.values() and member.machine not in self.world.lent:
            self.sockets[member] = LocalSocket(self.world.cluster.local, member)
            member.local_endpoint = self.sockets[member].endpoint

    def member_on(self, machine: Machine) -> Process | None:
        """The member that serves the workers of a machine now."""
        member = self.world.process_on(machine)
        is_ours = machine in self.world.machines and machine not in self.world.lent
        return member if is_ours and member in self.sockets and not member.paused else None

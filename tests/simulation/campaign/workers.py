"""Workers of shared members, and takeovers: the member ends while they write, and starts again.

Workers make a part of the calls of the workload, of sessions, gathers and touches, and of the users
of sets and atomic keys. So all checkers see them. ``checkers/lost_writes.py`` judges what they
repeat.

Rules:
    - A worker has the clocks of its member's machine, and survives all that happens to that member.
    - Local sockets lose no frames. They break when the member ends, or is frozen.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from dynamokv.protocol.base.effects import Effect, Event, Ready
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.process import Process
from dynamokv.types import Consistency
from dynamokv.wire.stored.keys import name_of
from tests.simulation.campaign.application import Application
from tests.simulation.campaign.applications.sets import SetUsers
from tests.simulation.campaign.checkers.lost_writes import LostWrites
from tests.simulation.campaign.findings import Rule
from tests.simulation.direct_calls import WorkerCalls
from tests.simulation.local_socket import LocalSocket

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World

TAKEOVER_SECONDS: Final = 1.5
"""The mean time between two takeovers, besides those that other faults cause."""

QUIET_KEYS: Final = 3
"""Keys that are written only just before a takeover, so that their lost puts can be repeated."""

CALLS: Final = 3
"""That a worker begins just before a takeover, besides two puts, and calls of applications."""

HANG_SECONDS: Final = (0.0, 0.0, 0.05, 0.15)
"""That a member hangs before it is killed."""

HAND_OVER_SECONDS: Final = (0.0, 0.02, 0.1)
DOWN_SECONDS: Final = (0.005, 0.02, 0.1)


class Workers(Application):
    """All workers of one run."""

    name = "workers"

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._machines: dict[Process, Machine] = {}
        self._quiet = [name_of(b"", b"quiet%d" % number) for number in range(QUIET_KEYS)]
        self._sockets: dict[Process, LocalSocket] = {}

    def begin(self) -> None:
        world, plan = self.world, self.world.plan
        for number in range(self.count):
            machine = self.random.choice(world.machines)
            worker = world.cluster.worker(
                f"w{number + 1}", machine, tombstone_grace=plan.tombstone_grace
            )
            worker.direct = WorkerCalls(worker) if plan.direct_calls else None
            self._machines[worker] = machine
            world.workers.append(worker)
            world.workload.meet(worker)
        for member in world.members():
            if member.ready:
                self._share(member)
        world.cluster.watchers += [self._on_step, LostWrites(world, self._machines).watch]
        self._rest()

    def check(self) -> None:
        for worker, machine in self._machines.items():
            if worker.core._calls:
                self._report(f"{worker.name} still remembers {len(worker.core._calls)} requests")
            if self._member_on(machine) and not worker.core.linked:
                self._report(f"{worker.name} does not use the member of {machine.name}")

    def _report(self, text: str) -> None:
        self.world.history.report(Rule.LIVENESS, b"", text)

    def _on_step(self, process: Process, event: Event | None, effects: list[Effect]) -> None:
        if not process.ready and Ready in map(type, effects):
            self._share(process)

    def _share(self, member: Process) -> None:
        if member.machine in self._machines.values() and member.machine not in self.world.lent:
            self._sockets[member] = LocalSocket(self.world.cluster.local, member)
            member.local_endpoint = self._sockets[member].endpoint

    def _member_on(self, machine: Machine) -> Process | None:
        """The member that serves the workers of a machine now."""
        member = self.world.process_on(machine)
        is_ours = machine in self.world.machines and machine not in self.world.lent
        return member if is_ours and member in self._sockets and not member.paused else None

    # --- takeovers --------------------------------------------------------------------------------

    def _rest(self) -> None:
        self.world.during_chaos(TAKEOVER_SECONDS * self.random.uniform(0.1, 1.9), self._turn)

    def _turn(self) -> None:
        """Begin calls, and take the member away at some point of their way."""
        world, plan = self.world, self.world.plan
        worker = self.random.choice(world.workers)
        member = self._member_on(self._machines[worker])
        if worker.ready and member is not None:
            self._call(worker)
            way_us = self.random.choice((1_000, 1_000 + 2 * plan.latency_us[1] + plan.disk_us))
            strike = self.random.choice((self._hang, self._hang, self._hand_over, self._freeze))
            self._later(self.random.uniform(0, way_us) / 1e6, strike, member)
        self._rest()

    def _call(self, worker: Process) -> None:
        world, workload = self.world, self.world.workload
        workload.together = self.random.random() < 0.3
        for _ in range(CALLS):
            workload.burst(1, worker)
        name = self.random.choice(workload.hot)
        self._put(worker, name)
        self._put(worker, self.random.choice(self._quiet))
        workload.together = False
        if rival := self.random.choice([None, *world.clients]):
            world.during_chaos(self.random.uniform(0, 0.05), partial(self._put, rival, name))
        if world.plan.atomic_users:
            world.atomic_users.ask(worker)
        for application in world.applications:
            if isinstance(application, SetUsers):
                application.change(self.host(worker))

    def _put(self, user: Process, name: bytes) -> None:
        if user.state.ring.topology is None:
            return  # a client that has just started again
        workload = self.world.workload
        workload.write(user, [name], [workload.value()], [b""], Consistency.QUORUM)

    def _later(self, seconds: float, strike, member: Process) -> None:
        def act() -> None:
            if member.alive and member.machine in self.world.machines:
                strike(member)

        self.world.during_chaos(seconds, act)

    def _hang(self, member: Process) -> None:
        if not member.paused:
            self.world.cluster.pause(member, frozen=False)
        self._later(self.random.choice(HANG_SECONDS), partial(self._end, self.world.kill), member)

    def _hand_over(self, member: Process) -> None:
        member.do(self._sockets[member].hand_over)
        seconds = self.random.choice(HAND_OVER_SECONDS)
        # Also after the chaos, because the member serves no worker any more.
        self.world.after(seconds, lambda: member.alive and self._end(self.world.stop, member))

    def _freeze(self, member: Process) -> None:
        """The links break, and the same member goes on with the requests that it has."""
        for worker in self.world.workers:
            self.world.cluster.local.break_links(worker.address, member.name)

    def _end(self, end, member: Process) -> None:
        self.world.happened["takeovers"] += 1
        end(member)
        self.world.during_chaos(self.random.choice(DOWN_SECONDS), partial(self._start, member))
        if not self.world.chaos:
            self._start(member)  # the ring may count as settled already

    def _start(self, before: Process) -> None:
        world, machine = self.world, before.machine
        if (
            machine in world.machines
            and machine not in world.lent
            and not world.process_on(machine)
        ):
            world.start(machine)

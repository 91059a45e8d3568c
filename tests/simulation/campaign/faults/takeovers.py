"""Takeovers: a shared member ends while its workers write, and starts again."""

from __future__ import annotations

from functools import partial
from typing import Final

from dynamokv.records.keys import name_of
from dynamokv.testing.simulation.process import Process
from dynamokv.types import Consistency
from tests.simulation.campaign.family import Family
from tests.support.links import break_links

QUIET_KEYS: Final = [name_of(b"", b"quiet%d" % number) for number in range(3)]
"""Keys that are written only just before a takeover, so that their lost puts can be repeated."""

CALLS: Final = 3
"""That a worker begins just before a takeover, besides two puts, and calls of applications."""

HANG_SECONDS: Final = (0.0, 0.0, 0.05, 0.15)
"""That a member hangs before it is killed."""

HAND_OVER_SECONDS: Final = (0.0, 0.02, 0.1)
DOWN_SECONDS: Final = (0.005, 0.02, 0.1)


class Takeover(Family):
    """The member hangs and is killed, hands over, or loses its local connections."""

    name = "takeover"
    needs = ("workers",)
    period_seconds = 1.5

    def strike(self) -> bool:
        """Begin calls, and take the member away at some point of their way."""
        world, plan = self.world, self.world.plan
        worker = self.random.choice(world.workers)
        member = world.sharing.member_on(worker.host)
        if worker.ready and member is not None:
            self._call(worker)
            way_us = self.random.choice((1_000, 1_000 + 2 * plan.latency_us[1] + plan.disk_us))
            strike = self.random.choice((self._hang, self._hang, self._hand_over, self._freeze))
            self._later(self.random.uniform(0, way_us) / 1e6, strike, member)
        return worker.ready and member is not None

    def _call(self, worker: Process) -> None:
        world, workload = self.world, self.world.workload
        workload.together = self.random.random() < 0.3
        for _ in range(CALLS):
            workload.burst(1, worker)
        name = self.random.choice(workload.hot)
        self._put(worker, name)
        self._put(worker, self.random.choice(QUIET_KEYS))
        workload.together = False
        if rival := self.random.choice([None, *world.clients]):
            world.during_chaos(self.random.uniform(0, 0.05), partial(self._put, rival, name))
        world.write_all(worker)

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
        member.do(self.world.sharing.sockets[member].hand_over)
        seconds = self.random.choice(HAND_OVER_SECONDS)
        # Also after the chaos, because the member serves no worker any more.
        self.world.after(seconds, lambda: member.alive and self._end(self.world.stop, member))

    def _freeze(self, member: Process) -> None:
        """The links break, and the same member goes on with the requests that it has."""
        for worker in self.world.workers:
            break_links(self.world.cluster.local, worker.address, member.name)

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

"""A ring of 3 to 12 members with few partitions, in one or two regions, each with a client."""

from __future__ import annotations

from random import Random
from typing import Final

from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.schedule import MILLISECOND
from dynamokv.wire import messages as m
from tests.simulation.campaign.ring_changes import LEASE_TIME_SCALE, NEVER_FOUNDS
from tests.simulation.collecting_ring import GRACE, Ring
from tests.simulation.sloppy.histories import SloppyHistories

N: Final = 3
MEMBERS_MAX: Final = 12

SIZES: Final = (
    *[(count,) for count in (3, 4, 5, 5, 5, 5, 5, 6, 6, 6, 7, 9, 12)],
    *[(4, 3), (5, 3), (5, 3), (5, 5)],
)
"""Members in each region. Most rings are small, because the work grows with the square."""


class RegionalRing(Ring):
    """The first letter of a process's name is its region.

    Attributes:
        leaving: the ids of the members that were told to leave, by machine.
    """

    def __init__(self, seed):
        self.random = random = Random(f"{seed} sloppy")
        self.cluster = Cluster(seed, memory=True)
        self.network = self.cluster.network
        self.histories = SloppyHistories()
        self.cluster.watchers.append(self.histories.watch)
        self.sizes = dict(zip("ab", random.choice(SIZES), strict=False))
        self.machines, self.clients, self.leaving = [], [], {}
        self._leases = {"lease_reads_min": 1, "lease_time_scale": LEASE_TIME_SCALE}
        self._settings = {
            "partitions": random.choice((1, 1, 2, 4)),
            "tombstone_grace": GRACE,
            "read_lease": random.choice((0.0, 0.25)),
            "restart_seconds": random.choice((0.1, 0.1, 10.0)),
            **self._leases,
        }

    def form(self):
        """Found the ring, and then set clocks back and make the network slower."""
        regions = [region for region, size in self.sizes.items() for _ in range(size)]
        for machine in [*map(self._machine, regions)]:
            self.cluster.start(machine, seeds=self.seeds(), expect_members=len(regions))
        assert self.comes(self.is_whole, 30.0), "the ring does not form"
        for region in self.sizes:
            name = f"{region}-client"
            settings = {"read_loans": self.random.random() < 0.5, **self._leases}
            place = self._place(name)
            self.clients.append(self.cluster.client(name, *self.seeds(), **place, **settings))
        self.cluster.run(0.2)
        skew_ms = self.random.choice((0, 300, 1_000, 5_000))
        for machine in self.machines:
            machine.settings["expect_members"] = NEVER_FOUNDS
            machine.clock.jump(-self.random.randint(0, skew_ms))
        self.network.set_round_trip(0.03)
        self.network.latency.set(MILLISECOND // 10, 3 * MILLISECOND)
        self.network.notice_ns = self.random.choice((1, 1, 300, 1_000)) * MILLISECOND

    def _machine(self, region):
        machine = self.cluster.machine(f"{region}{len(self.cluster.machines) + 1:02}")
        machine.settings = {**self._settings, **self._place(machine.name)}
        machine.commit_latency.set(MILLISECOND // 10, 5 * MILLISECOND)
        self.machines.append(machine)
        return machine

    def _place(self, name):
        place = {"region": name[0]} if len(self.sizes) > 1 else {}
        self.network.place(f"{name}:1", **place)
        return place

    def seeds(self):
        return tuple(machine.address for machine in self.machines)

    def members(self):
        return [it for it in super().members() if it not in self.clients]

    def callers(self):
        """The members and clients that serve calls."""
        running = self.cluster.running.values()
        return [it for it in running if it.ready and it.machine not in self.leaving]

    def is_whole(self):
        return not self.leaving and super().is_whole()

    def join(self):
        """A new member starts. Its partitions move during the next faults."""
        if len(self.machines) == MEMBERS_MAX:
            return False
        machine = self._machine(self.random.choice([*self.sizes]))
        self.cluster.start(machine, seeds=self.seeds(), expect_members=NEVER_FOUNDS)
        return True

    def leave(self):
        """A member begins to leave, if possible one that has hints."""
        ready = [it for it in self.members() if it.ready]
        spare = [it for it in ready if sum(it.name[0] == one.name[0] for one in ready) > N]
        if self.leaving or not spare:
            return False
        member = self.random.choice([it for it in spare if it.state.hints.size] or spare)
        self.leaving[member.machine] = member.state.node_id
        self._see_off(member.machine, member.state.ring.epoch)
        return True

    def _see_off(self, machine, epoch, was_away=False):
        """Repeat the request to leave, and close the member when the ring has let it go."""
        node_id, process = self.leaving[machine], self.cluster.running.get(machine.name)
        is_away = not process or len(process.state.peers.up) < len(self.machines)
        records = [it.state.ring.topology for it in self.members() if it.state.ring.epoch > epoch]
        if any(record.member(node_id) is None for record in records):
            del self.leaving[machine]
            self.machines.remove(machine)
            if process:
                self.cluster.stop(process)
            if was_away or self.network.cuts or not process:
                # The ring does not wait for the hints of a member that it cannot reach.
                self.histories.keep_only(it.disk for it in self.machines)
            return
        if process and process.ready:
            request = m.ManageRequest(0, 0, 250, m.Management.LEAVE, [node_id.hex()])
            process.request(request, together=True)
        self.cluster.schedule.after(
            250 * MILLISECOND, lambda: self._see_off(machine, epoch, is_away)
        )

"""A ring of 3 to 12 members with few partitions, in one or two regions, each with a client.

Operators and applications are simulated too. They repeat a leave until it is done, close a member
that has left, and start a removed one again as a new member where the real process would.
"""

from __future__ import annotations

from random import Random
from typing import Final

from dynamokv import limits
from dynamokv.protocol.membership.phase import ENDED, Phase
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.schedule import MILLISECOND, SECOND
from dynamokv.wire import messages as m
from tests.simulation.campaign.ring_changes import LEASE_TIME_SCALE, NEVER_FOUNDS
from tests.simulation.collecting_ring import GRACE, Ring
from tests.simulation.sloppy.histories import SloppyHistories

N: Final = 3
MEMBERS_MAX: Final = 12
TEND_MS: Final = 250

SIZES: Final = (
    *[(count,) for count in (3, 4, 5, 5, 5, 5, 5, 6, 6, 6, 7, 9, 12)],
    *[(4, 3), (5, 3), (5, 3), (5, 5)],
)
"""Members in each region. Most rings are small, because the work grows with the square."""


class RegionalRing(Ring):
    """The first letter of a process's name is its region.

    Attributes:
        machines: those of the members, and of the processes that are to join.
        former: those of members that the ring has let go, which may not know it yet.
        leaving: by the machine of each member that was told to leave, whether others are asked too.
        has_small_hints: a few hints fill a member's room for them.
    """

    def __init__(self, seed):
        self.random = random = Random(f"{seed} sloppy")
        self.cluster = Cluster(seed, memory=True)
        self.network = self.cluster.network
        self.histories = SloppyHistories(lambda: self.cluster.now_ns / SECOND)
        self.survival = self.histories.survival
        self.cluster.watchers.append(self.histories.watch)
        self.sizes = dict(zip("ab", random.choice(SIZES), strict=False))
        self.machines, self.clients, self.former, self.leaving = [], [], [], {}
        self.has_small_hints = random.random() < 0.25
        self.remove_after = 1.0 if random.random() < 0.4 else 0.0
        hint_bytes = random.choice((0, 200, 600)) if self.has_small_hints else limits.HINT_BYTES
        self._leases = {"lease_reads_min": 1, "lease_time_scale": LEASE_TIME_SCALE}
        self._settings = {
            "partitions": random.choice((1, 1, 2, 4, 4, 4)),
            "hint_bytes_per_target": hint_bytes,
            "remove_after": self.remove_after,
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
        for _ in range(self.random.choice((0, 1, 1, 2) if self.remove_after else (0, 0, 1))):
            self._add(durable=False)
        assert self.comes(self.is_whole, 30.0), "members in memory do not join"
        for region in self.sizes:
            name = f"{region}-client"
            settings = {"read_loans": self.random.random() < 0.5, **self._leases}
            place = self._place(name)
            self.clients.append(self.cluster.client(name, *self.seeds(), **place, **settings))
        self.cluster.run(0.2)
        skew_ms = self.random.choice((0, 0, 0, 300, 1_000, 5_000))
        self.histories.has_exact_clocks = not skew_ms
        for machine in self.machines:
            machine.settings["expect_members"] = NEVER_FOUNDS
            machine.clock.jump(-self.random.randint(0, skew_ms))
        self.network.set_round_trip(0.03)
        self.network.latency.set(MILLISECOND // 10, 3 * MILLISECOND)
        self.network.notice_ns = self.random.choice((1, 1, 300, 1_000)) * MILLISECOND
        self._tend()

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
        return [it for it in super().members() if it.machine in self.machines]

    def callers(self):
        """The processes that serve calls, also those that do not know of their removal."""
        running = self.cluster.running.values()
        ready = [it for it in running if it.ready and it.machine not in self.leaving]
        return [it for it in ready if it in self.clients or it.core.life.phase not in ENDED]

    def is_whole(self):
        if self.leaving or not super().is_whole():
            return False
        epochs = {it.state.ring.epoch for it in self.members()}
        return epochs == {self.survival.topology.epoch}

    def return_all(self):
        for machine in self.former:
            if machine.name not in self.cluster.running:
                self.cluster.start(machine)
        return super().return_all()

    def best_connected(self):
        """A durable member on the largest side of the partition."""
        cuts, members = self.network.cuts, self._durable() or self.members()
        return min(members, key=lambda it: sum((it.address, to.address) in cuts for to in members))

    def _durable(self):
        return [it for it in self.members() if it.ready and it.state.settings.durable]

    def _spare(self):
        """The durable members without which their regions keep ``N``."""
        going = self.survival.leaving | self.survival.given_up
        staying = [it for it in self._durable() if it.state.node_id not in going]
        return [it for it in staying if sum(it.name[0] == one.name[0] for one in staying) > N]

    def _out_of_reach(self, members):
        asked = self.best_connected()
        return [it for it in members if (asked.address, it.address) in self.network.cuts]

    # --- changes, each of which returns whether it was possible -----------------------------------

    def join(self):
        """A new member starts. Its partitions move during the next faults."""
        if len(self.machines) >= MEMBERS_MAX:
            return False
        self._add(durable=self.random.random() < 0.9, weight=self.random.choice((1, 3)))
        return True

    def _add(self, region="", **settings):
        """Start a process on a new machine, mostly on the largest side of the partition."""
        beside = self.random.choice([self.best_connected()] * 8 + [*self.members()[-1:], None])
        machine = self._machine(region or self.random.choice([*self.sizes]))
        for source, target in [*self.network.cuts] if beside else ():
            if source == beside.address:
                self.network.cut(machine.address, target)
        self.cluster.start(machine, seeds=self.seeds(), expect_members=NEVER_FOUNDS, **settings)

    def leave(self):
        """A member begins to leave, if possible one that has hints or is cut off."""
        spare = self._spare() + [it for it in self.callers() if not it.state.settings.durable]
        spare = [it for it in spare if it.machine in self.machines]
        if self.leaving or not spare:
            return False
        likely = [it for it in spare if it.state.hints.size] + self._out_of_reach(spare)
        member = self.random.choice(likely * 3 + spare)
        self.leaving[member.machine] = self.random.random() < 0.5
        self.survival.leaving.add(member.state.node_id)
        self._ask_to_leave(member.machine)
        return True

    def remove(self):
        """An operator takes a member that is cut off for dead."""
        if not (away := self._out_of_reach(self._spare())):
            return False
        node_id = self.random.choice(away).state.node_id
        self.survival.given_up.add(node_id)
        self._manage(self.best_connected(), m.Management.REMOVE, node_id)
        return True

    def replace(self):
        """A new machine takes the place of a member that is cut off."""
        if not (away := self._out_of_reach(self._durable())):
            return False
        member = self.random.choice(away)
        self.survival.given_up.add(member.state.node_id)
        self._add(member.name[0], replace=member.address)
        return True

    def wipe(self, machine):
        """The disk or the memory of a machine without a process is gone."""
        if store := self.survival.store_on(machine):
            self.survival.lose(store)
        machine.wipe()
        self._renew(machine)

    def _renew(self, machine):
        """The next process of this machine joins as a new member."""
        self.leaving.pop(machine, None)
        if machine in self.former:
            self.former.remove(machine)
            self.machines.append(machine)
        machine.settings.update(seeds=self.seeds(), replace="")

    # --- operators and applications ---------------------------------------------------------------

    def _manage(self, at, action, node_id):
        at.request(m.ManageRequest(0, 0, TEND_MS, action, [node_id.hex()]), together=True)

    def _ask_to_leave(self, machine):
        store = self.survival.store_on(machine)
        asked = self.best_connected() if self.leaving[machine] else store.process
        if asked.alive and asked.ready:
            self._manage(asked, m.Management.LEAVE, store.node_id)

    def _tend(self):
        for machine in [*self.machines, *self.former]:
            store, process = self.survival.store_on(machine), self.cluster.running.get(machine.name)
            if store is None:
                if process is None and machine.settings.get("replace"):
                    # It was refused, because that member is back, or was removed meanwhile.
                    self.cluster.start(machine, replace="")
                continue
            here, there = (self.former, self.machines)[:: 1 if store.out_since else -1]
            if machine in there:
                there.remove(machine)
                here.append(machine)
                self.leaving.pop(machine, None)
            if machine in self.leaving:
                self._ask_to_leave(machine)
            if process and store.out_since and process.core.life.phase in ENDED:
                self._close(store)
        self.cluster.schedule.after(TEND_MS * MILLISECOND, self._tend)

    def _close(self, store):
        """A member knows that it is out. A removed one that does not rejoin is left running."""
        life, machine = store.process.core.life, store.machine
        has_left = life.phase is Phase.LEFT
        if not (has_left or life.rejoins):
            return
        self.cluster.stop(store.process)
        if life.has_handed_over:
            self.survival.discard(store)
        elif store.is_durable:
            store.detach()
        else:
            self.survival.lose(store)
        if has_left:
            self.former.remove(machine)
        else:
            self.histories.seen["members that rejoined"] += 1
            self._renew(machine)
            self.cluster.start(machine, wait=False)

"""Members and clients in sites, and the operator who adds and drops regions."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import combinations
from random import Random
from typing import Any, Final

from dynamokv.ring.record import MemberState, RingRecord
from dynamokv.testing.disk_loss import Loss
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import SECOND
from dynamokv.types import NodeId
from dynamokv.wire import messages as m
from tests.simulation.campaign.borrowers import make_eager
from tests.simulation.campaign.ring_changes import (
    CALL_SECONDS,
    LEASE_TIME_SCALE,
    NEVER_FOUNDS,
    Going,
)
from tests.simulation.campaign.trace import Trace
from tests.simulation.campaign.world import FORM_SECONDS, World
from tests.simulation.direct_calls import ClientCalls
from tests.simulation.regions.faults import SITE_FAMILIES
from tests.simulation.regions.plan import SITES, RegionPlan
from tests.simulation.regions.promises import Promises
from tests.simulation.regions.records import RecordChecks
from tests.simulation.regions.users import RegionAtomicUsers, RegionWorkload

MACHINES_MAX: Final = 6
"""Of one site, in one run."""

LOCK_SECONDS: Final = (0.8, 1.5)
"""A term has to outlast the round trips in which the lock is taken."""

CALM_NS: Final = 2 * SECOND
"""A region is well if none of its processes has started or ended for this long."""


class RegionWorld(World):
    """Everything of one run.

    Attributes:
        regions: the sites, unless they are only zones.
        machine_of, region_of: by the id of each member that there ever was.
        dropped: the sites that the operator has begun to drop.
        gone: the machines of members that have left.
        story: the time, the text and the row of each fault, record and call.
    """

    plan: RegionPlan

    def __init__(self, plan: RegionPlan) -> None:
        super().__init__(plan)
        self.cluster.memory = True
        self.coming = []
        self.regions = "" if plan.zones_alone else plan.sites
        self.machine_of: dict[NodeId, Machine] = {}
        self.region_of: dict[NodeId, str] = {}
        self.dropped: list[str] = []
        self.gone: list[Machine] = []
        self.story: list[tuple[int, str, bytes]] = []
        self.trace = Trace(lambda: self.now_ns)
        self.promises = Promises(self)
        self.records = RecordChecks(self)
        self.workload = RegionWorkload(self, self.history)
        self.atomic_users = RegionAtomicUsers(self)
        self.lock_users = self.application("locks")
        self.lock_users.ttls = LOCK_SECONDS
        self.families += [SITE_FAMILIES[name](self, much) for name, much in plan.site_families]
        self._to_come = dict(zip(plan.sites, plan.sizes, strict=True))
        self._stirred_ns = dict.fromkeys(plan.sites, -CALM_NS)
        self._drop_asked_ns = -round(CALL_SECONDS * SECOND)
        for site in plan.sites:
            for address in self.addresses_in(site):
                self.network.place(address, region=site)
        for pair, ms in zip(combinations(SITES, 2), plan.round_trips_ms, strict=True):
            self.network.set_round_trip(ms / 1_000, pair)

    # --- who is where -----------------------------------------------------------------------------

    def addresses_in(self, site: str) -> list[str]:
        """Of all processes that a site may ever have."""
        return [f"{site}{name}:1" for name in ("-client", *range(1, MACHINES_MAX + 1))]

    def machines_in(self, site: str) -> list[Machine]:
        return [machine for machine in self.machines if machine.name[0] == site]

    def names(self, members: Iterable[bytes]) -> str:
        return " ".join(sorted(self.machine_of[NodeId(it)].name for it in members))

    def epochs(self, site: str) -> list[int]:
        """Those that the processes of a site know."""
        return [user.state.ring.epoch for user in self.users() if user.name[0] == site]

    def serves(self, site: str, record: RingRecord | None) -> bool:
        """Whether a region has a copy of each partition in this record."""
        return record is not None and all(
            site in map(self.region_of.get, owners) for owners in record.owners
        )

    def is_well(self, site: str) -> bool:
        """Whether all processes of a region know that it serves, and no fault is within it."""
        if site in self.dropped or self.now_ns - self._stirred_ns[site] < CALM_NS:
            return False
        users = [user for user in self.users() if user.name[0] == site]
        return (
            self.plan.spares_links
            and all(map(self.process_on, self.machines_in(site)))
            and not any(machine.name[0] == site for machine in self.lost)
            and all(self.serves(site, user.state.ring.topology) for user in users)
        )

    def note(self, text: str, row: bytes = b"") -> None:
        """Add a line to the story that a failing run prints."""
        self.story.append((self.now_ns, text, row))

    # --- beginnings and ends ----------------------------------------------------------------------

    def form(self) -> None:
        """The sites that are not late found the ring together. The others come in the chaos."""
        plan = self.plan
        early = plan.sites[: len(plan.sites) - plan.late_sites]
        founders = sum(self._to_come[site] for site in early)
        machines = [self._machine(site) for site in early for _ in range(self._to_come.pop(site))]
        for machine in machines:
            machine.settings["expect_members"] = founders
            self.start(machine)
        for site in early:
            self.start_client(f"{site}-client")
        self.cluster.run_until(self.all_ready, FORM_SECONDS, every=0.1)
        self.cluster.run_until(self.everybody_knows, FORM_SECONDS, every=0.1)
        self.cluster.run(4 * max(plan.round_trips_ms) / 1_000)
        self.remember_ids()
        self.formed = True
        self._stirred_ns = dict.fromkeys(plan.sites, -CALM_NS)
        for machine in self.machines:
            machine.settings["expect_members"] = NEVER_FOUNDS
        self.network.latency.set(plan.latency_us[0] * 1_000, plan.latency_us[1] * 1_000)
        self.network.notice_ns = plan.notice_us * 1_000
        for site, count in self._to_come.items():
            for _ in range(count):
                self.after(
                    self.random.uniform(0.01, plan.seconds / 3), lambda s=site: self._come(s)
                )

    def _come(self, site: str) -> None:
        self.join_in(site)
        self._to_come[site] -= 1
        if not self._to_come[site]:
            self._start_late_client(site)

    def _start_late_client(self, site: str) -> None:
        """While the first region has no name, a name that no member has means the first region. So
        the client waits until the ring knows its region."""
        records = [member.state.ring.topology for member in self.members()]
        if all(it and site in map(self.region_of.get, it.region_of) for it in records):
            self.start_client(f"{site}-client")
        elif site not in self.dropped:
            self.after(0.1, lambda: self._start_late_client(site))

    def is_complete(self, site: str) -> bool:
        """Whether all planned members of a site have come, and it is not dropped."""
        return not self._to_come.get(site) and site not in self.dropped

    def join_in(self, site: str) -> bool:
        """A new member starts, unless the site has used all its addresses."""
        if (
            sum(name[0] == site and name[1].isdigit() for name in self.cluster.machines)
            == MACHINES_MAX
        ):
            return False
        self.start(self._machine(site))
        return True

    def _machine(self, site: str) -> Machine:
        plan = self.plan
        number = 1 + sum(name[0] == site and name[1].isdigit() for name in self.cluster.machines)
        machine = self.cluster.machine(f"{site}{number}")
        machine.commit_latency.set(plan.disk_us * 1_000, plan.disk_us * 1_000)
        machine.settings = {**self._settings(), **self._place(site), "n": plan.n}
        machine.settings["durable"] = not plan.in_memory
        self.machines.append(machine)
        return machine

    def _place(self, site: str) -> dict[str, Any]:
        if self.plan.zones_alone:
            return {"zone": site}
        return {} if self.plan.unnamed and site == SITES[0] else {"region": site}

    def start(self, machine: Machine) -> Process | None:
        """Start a member. One that restarts may name its region for the first time."""
        site = machine.name[0]
        if self.regions and machine in self.ids and self.random.random() < 0.5:
            machine.settings["region"] = site
        process = super().start(machine)
        assert process is not None
        self.machine_of[process.state.node_id] = machine
        self.region_of[process.state.node_id] = site if self.regions else ""
        self.trace.know(process)
        self._stir(process, "starts")
        return process

    def start_client(self, name: str) -> Process:
        client = self.cluster.client(
            name,
            *self.seeds(),
            read_loans=self.plan.read_loans,
            lease_reads_min=1,
            lease_time_scale=LEASE_TIME_SCALE,
            **self._place(name[0]),
        )
        client.direct = ClientCalls(client) if self.plan.direct_calls else None
        make_eager(client, self.wanted, lambda: self.chaos)
        self.clients.append(client)
        self.workload.meet(client)
        self._stir(client, "starts")
        return client

    def kill(self, process: Process) -> None:
        self._stir(process, "is killed")
        super().kill(process)

    def power_cut(self, process: Process, loss: Loss) -> None:
        self._stir(process, "loses its power")
        super().power_cut(process, loss)

    def stop(self, process: Process) -> None:
        self._stir(process, "stops")
        super().stop(process)

    def arm(self, machine: Machine, random: Random, loss: Loss) -> None:
        """A disk of rows has no calls at which a process could crash."""

    def _stir(self, process: Process, what: str) -> None:
        self._stirred_ns[process.name[0]] = self.now_ns
        self.note(f"{process.name} {what}")

    def _retire(self, machine: Machine) -> None:
        self.gone.append(machine)
        super()._retire(machine)

    def heal(self) -> None:
        """Nothing goes wrong any more, and all members run."""
        self.note("all is healed")
        self.chaos = False
        self.lock_users.end()
        self.wanted.clear()
        self.lent.clear()
        for family in self.families:
            family.end()
        self.network.heal()
        for process in list(self.cluster.running.values()):
            self.resume(process)
        present = {it.address for it in self.members() if it.state.ring.topology is not None}
        for member in self.members():
            # All its seeds left while it was cut off, so the operator gives it the present ones.
            if member.state.ring.topology is None and present.isdisjoint(
                member.state.settings.seeds
            ):
                self.kill(member)
        for machine in self._down():
            self.start(machine)

    # --- dropping a region ------------------------------------------------------------------------

    def drop(self, site: str) -> None:
        """From now on the operator asks to drop a region, until it is gone."""
        self.note(f"{site} is to be dropped")
        self.dropped.append(site)
        self.tend()

    def tend(self) -> None:
        """Also drop regions, and close their members and clients when the ring has let them go."""
        record = self.record()
        for site in self.dropped if record else ():
            there = [it for it in record.members if self.region_of[it.node_id] == site]
            if any(it.state is not MemberState.LOST for it in there):
                self._ask_to_drop(site)
                continue
            for machine in self.machines_in(site):
                # One that was wiped, and has not joined since, has no id.
                self.leaving[machine] = Going(self.ids.get(machine, b""), 0)
            for client in [client for client in self.clients if client.name[0] == site]:
                self.happened["sites dropped"] += 1
                self.clients.remove(client)
                self.kill(client)
        if self.plan.in_memory:
            self._set_data_aside()  # those of a waiting region are removed even in a cut
        super().tend()

    def _ask_to_drop(self, site: str) -> None:
        user = self.pick(self.random)
        if self.now_ns - self._drop_asked_ns < CALL_SECONDS * SECOND / 2:
            return
        if user is not None and user.ready and not user.paused:
            self._drop_asked_ns = self.now_ns
            action, budget_ms = m.Management.DROP_REGION, round(CALL_SECONDS * 1_000)
            request = m.ManageRequest(0, 0, budget_ms, action, [site])
            self.workload.manage(
                user, request, lambda reply: self.note(f"{user.name} drops {site}: {reply}"[:200])
            )

    def nobody_goes(self) -> bool:
        return super().nobody_goes() and not any(map(self.machines_in, self.dropped))

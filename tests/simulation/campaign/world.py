"""The ring of one run: how it forms, grows and heals, and what goes wrong meanwhile.

Knows: what a plan says of a ring. What families asked for later is not done once the chaos is over.
"""

from __future__ import annotations

from contextlib import ExitStack
from itertools import cycle
from typing import Any, Final

from dynamokv.protocol.base.effects import SeedResolved
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.memory import MemoryDisk
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import MILLISECOND
from dynamokv.types import NodeId
from tests.simulation.campaign.application import Host
from tests.simulation.campaign.applications import APPLICATIONS
from tests.simulation.campaign.borrowers import make_eager
from tests.simulation.campaign.family import Family
from tests.simulation.campaign.faults import FAMILIES
from tests.simulation.campaign.n_changes import NChanges
from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.process_manager import CLONE_SECONDS
from tests.simulation.campaign.ring_changes import (
    LEASE_TIME_SCALE,
    NEVER_FOUNDS,
    TEND_SECONDS,
    Going,
)
from tests.simulation.campaign.room import Room
from tests.simulation.campaign.stalls import StallChecks
from tests.simulation.campaign.trees import differing_owners
from tests.simulation.campaign.workers import Workers
from tests.simulation.direct_calls import ClientCalls

FORM_SECONDS: Final = 20.0

STARTS_MAX: Final = 3
"""A store that was put back from a copy is opened once more."""

SETTLE_SECONDS: Final = 180.0
"""Until no partition moves any more. A member in memory is lost after ten seconds, and some
phases wait for as long."""

LATE_SECONDS: Final = 10.0
"""For a message that is very late: a process that is gone may still get a place."""


class World(NChanges):
    """Everything of one run.

    Attributes:
        applications: the users of the API that the plan has.
        hosts: the processes in which they have run.
        families: what goes wrong.
        round: the one that is under way; ``is_calm``: it holds all other faults back.
        at_exit: what has to be undone when the run ends, also after a finding.
    """

    def __init__(self, plan: Plan) -> None:
        super().__init__(plan)
        self.stalls = StallChecks(self)
        self.room = Room(self)
        self.sharing = Workers(self)
        self.round: Family | None = None
        self.is_calm = False
        self.at_exit = ExitStack()
        names = sorted({"keys", *plan.applications}, key=[*APPLICATIONS].index)
        self.applications = [APPLICATIONS[name](self) for name in names]
        self.local_reads = self.application("local reads")
        self.hosts: dict[Process, Host] = {}
        self.families: list[Family] = [
            FAMILIES[name](self, strength) for name, strength in plan.families
        ]

    def application(self, name: str) -> Any:
        """That of the plan, or else one without users."""
        return next((it for it in self.applications if it.name == name), APPLICATIONS[name](self))

    def write_all(self, at: Process) -> None:
        """Each application begins a write in this process, if that takes calls."""
        for application in self.applications:
            if at in self.callers():
                application.write(at)

    def form(self) -> None:
        """A ring, its clients, and nothing wrong yet. Of a ring that is to grow during the chaos,
        the first member or two."""
        plan = self.plan
        joins = plan.grows and any(name == "join" for name, _ in plan.families)
        first = self.random.choice((1, 1, 2))
        if not joins:
            first = plan.members if plan.grows else self.founders
        while self.coming and len(self.machines) < first:
            self.join()
            if plan.grows:
                self.cluster.run_until(self.all_ready, FORM_SECONDS)
        for number, site in zip(range(plan.clients), cycle(self.sites or [""])):
            machine = self.cluster.machine(f"c{number + 1}", disk=MemoryDisk())
            self.place(machine, site)
            if self.machines_in(site):
                self.start_client(machine.name)
            else:
                self._start_late_client(machine)
        self.cluster.run_until(self.all_ready, FORM_SECONDS)
        self.cluster.run(0.2 + plan.round_trips(8))
        self.remember_ids()
        self.formed = True
        for machine in self.machines:
            machine.settings["expect_members"] = NEVER_FOUNDS
        self.room.load()
        network = self.network
        low_us, high_us = plan.latency_us
        network.latency.set(low_us * 1_000, high_us * 1_000)
        network.notice_ns = plan.notice_us * 1_000

    def _start_late_client(self, machine: Machine) -> None:
        """While the first region has no name, a name that no member has means the first region. So
        the client of a new region waits until the ring knows that."""
        if self.is_known(self.site_of(machine)):
            self.start_client(machine.name)
        elif self.site_of(machine) not in self.dropped:
            self.after(0.1, lambda: self._start_late_client(machine))

    def start_client(self, name: str) -> Process:
        client = self.cluster.client(
            name,
            *self.seeds(),
            read_loans=self.plan.has_loans,
            lease_reads_min=1,
            lease_time_scale=LEASE_TIME_SCALE,
            **(self._locate(self.cluster.machines[name]) if self.sites else {}),
        )
        if self.plan.previous_client and not self.clients:
            self.upgrades.make_previous(client)
        elif self.plan.direct_calls:
            client.direct = ClientCalls(client)
        make_eager(client, self.wanted, lambda: self.chaos)
        self.clients.append(client)
        self.workload.meet(client)
        return client

    def stray(self, process: Process) -> bool:
        """Start a process that claims to be where this one is."""
        self.happened["strays"] += 1
        machine = self.cluster.machine(f"stray{self.happened['strays']}")
        machine.settings = dict(process.machine.settings)
        self.place(machine, self.site_of(process))
        stray = self.cluster.start(machine)
        stray.state.change_settings(address=process.address)
        self.has_started(stray)
        self.twins.append(stray)

        def end() -> None:
            if stray.alive:
                self.kill(stray)

        self.after(CLONE_SECONDS, end)
        return True

    def return_all(self) -> None:
        """End the cuts, pauses and outages that there are now."""
        self.network.cuts.clear()
        self.network.isolated.clear()
        self.network.review()
        for member in self.members():
            if member.machine not in self.suspended:
                self.resume(member)
        for machine in self._down():
            if machine not in self.lent:
                self.start(machine)

    def is_repaired(self) -> bool:
        """Whether the ring is whole, no hint is left, and all owners hold the same."""
        members = self.members()
        return (
            self.all_whole()
            and self.all_ready()
            and all(len(it.state.peers.up) == len(members) for it in members)
            and not any(it.state.hints.by_target for it in members)
            and not any(differing_owners(members))
        )

    def heal(self) -> None:
        """Nothing goes wrong any more, and all members are there."""
        self.chaos = False
        for application in self.applications:
            application.end()
        self.upgrades.end()
        self.suspended.clear()
        self.wanted.clear()
        for machine in list(self.lent):
            self.give_back(machine)
        for family in self.families:
            family.end()
        self.disarm()
        self.network.heal()
        for process in list(self.cluster.running.values()):
            self.resume(process)
            if process in self.twins:
                self.kill(process)
        self._give_up_strays()
        # A store that met an error of its disk takes writes again once it is opened anew.
        reopen = any(family.needs_reopening for family in self.families)
        # A twin that found its place free took it: the member asks for it when it starts.
        reopen = reopen or any(twin.ready for twin in self.twins)
        # After a stall, members have to return without a restart.
        may_restart = not (self.plan.has_stalls or self.plan.in_memory)
        reopen = (self.random.random() < 0.5 and may_restart) or reopen
        for machine in self.machines:
            machine.clock.jump(-machine.clock.offset_ms)
            machine.commit_latency.set(MILLISECOND // 5, MILLISECOND // 5)
            here = self.process_on(machine)
            if here and (reopen or self.upgrades.is_outdated(here) or self._lacks_seeds(here)):
                self.kill(here)
            for _ in range(STARTS_MAX):
                if self.process_on(machine) is None:
                    self.start(machine)
        while self.coming:
            self.join()

    def _lacks_seeds(self, member: Process) -> bool:
        """Whether all its seeds have left before it could join. It is given the present ones."""
        present = {it.address for it in self.machines if it in self.ids}
        return member.state.ring.topology is None and present.isdisjoint(
            member.state.settings.seeds
        )

    def _give_up_strays(self) -> None:
        """A stray may have joined at an address that was free: its member had left, or a clone of
        that member had moved it. An operator removes such a stray."""
        record = self.record()
        strays = [it for it in self.twins if it.state.settings.address != it.machine.address]
        moved = any(twin.ready for twin in self.twins if twin not in strays)
        for stray in strays:
            left = stray.state.settings.address not in {it.address for it in self.machines}
            if left or (moved and record and record.member(stray.state.node_id)):
                self.lost[stray.machine] = Going(stray.state.node_id, epoch=0)

    def settle(self) -> bool:
        """Wait until no member is to go any more, and each partition has its owners."""
        if self.lost:
            self.cluster.run(LATE_SECONDS)
        ends_ns = self.now_ns + round(SETTLE_SECONDS * 1e9)
        while not self.rests():
            if self.now_ns >= ends_ns:
                return False
            if self.now_ns >= ends_ns - SETTLE_SECONDS * 1e9 / 2:
                self.room.make_room_beside_hints()
            self.work_for(TEND_SECONDS)
        self.guide_stranded_clients()
        return True

    def work_for(self, seconds: float) -> None:
        """After healing: operators do what they must, and time passes."""
        self.tend()
        for machine in self._down():
            # The ring has refused it: it was to replace a member that is out by now.
            self.start(machine)
        self.cluster.run(seconds)

    def rests(self) -> bool:
        """Whether all members run, none is to go, and each partition has its owners."""
        is_whole = not self._down() and self.nobody_goes() and self.all_whole()
        return is_whole and self.regions_rest() and self.copies_rest()

    def guide_stranded_clients(self) -> None:
        """If all members that a client has heard of are gone, its seed names the present ones."""
        present = self.seeds()
        for client in self.clients:
            seeds, topology = client.state.settings.seeds, client.state.ring.topology
            members = topology.members if topology else ()
            if {*seeds, *(member.address for member in members)}.isdisjoint(present):
                self.happened["stranded clients"] += 1
                client.feed(SeedResolved(seeds[0], present))

    def _down(self) -> list[Machine]:
        return [machine for machine in self.machines if self.process_on(machine) is None]

    def unsettled(self) -> str:
        """What keeps the ring from being at rest."""
        record, members = self.record(), self.members()
        if record is None:
            return "nobody knows a ring"
        names = {member.state.node_id: member.name for member in members}
        others = [m.address for m in record.members if m.node_id not in names]
        moving = {p: (m.phase.name, m.began) for p, m in enumerate(record.moves) if m}
        epochs = {member.name: member.state.ring.epoch for member in members}
        return (
            f"epochs {epochs}, moves {moving}, members without a process {others}, "
            f"n={record.n} of {self.wished}, unfinished partitions {self.unfinished(record)}, "
            f"leaving {[m.name for m in self.leaving]}, visitors {[m.name for m in self.visitors]}"
        )

    def owners_of(self, name: bytes) -> tuple[bytes, list[Process]]:
        """The row of a name, and those of its owners that run."""
        state = next(process.state for process in self.members() if process.state.ring.topology)
        row, owners = state.ring.locate(name)
        by_id: dict[NodeId, Process] = {one.state.node_id: one for one in self.members()}
        return row, [by_id[owner] for owner in owners if owner in by_id]

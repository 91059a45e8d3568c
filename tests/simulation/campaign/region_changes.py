"""Regions that come and go, as the guide has an operator add and drop them."""

from __future__ import annotations

from dynamokv.ring.record import MemberState, RingRecord
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import nanoseconds
from dynamokv.wire import messages as m
from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.ring_changes import CALL_SECONDS, Going, RingChanges


class RegionChanges(RingChanges):
    """With the fault "added region", the last regions have no part in founding the ring."""

    def __init__(self, plan: Plan) -> None:
        super().__init__(plan)
        self._asks_again_ns = 0
        self._drop_epoch = 0
        if "added region" in dict(plan.families):
            early = self.regions[: self.random.randrange(1, len(self.regions))]
            self.founders = sum(map(plan.sites.count, early))
            self.unnamed = early if len(early) == 1 and self.random.random() < 0.5 else ""

    def seeds(self) -> tuple[str, ...]:
        """They name no member of a region that is still to be added."""
        count = len(self.machines) if self.formed else self.founders
        return super().seeds()[: count if self.regions else None]

    def start(self, machine: Machine) -> Process | None:
        """A member that restarts may name its region for the first time."""
        if self.unnamed and machine in self.ids and self.random.random() < 0.5:
            machine.settings["region"] = self.site_of(machine)
        return super().start(machine)

    def is_known(self, region: str) -> bool:
        """Whether all members run, and know a member of this region."""
        records = [member.state.ring.topology for member in self.members()]
        return len(records) == len(self.machines) and all(
            record and self._has_members(region, record) for record in records
        )

    def _has_members(self, region: str, record: RingRecord) -> bool:
        living = [it.node_id for it in record.members if it.state is not MemberState.LOST]
        return region in map(self.region_of.get, living)

    def drop(self, region: str) -> None:
        """From now on the operator asks to drop a region, until it is gone."""
        self.dropped.append(region)
        self._drop_epoch = self._epoch()
        for node_id in [it for it, its in self.region_of.items() if its == region]:
            self.wishes.begin(node_id, MemberState.LEAVING)
        self.tend()

    def tend(self) -> None:
        """Also drop regions, and close their processes when the ring has let them go."""
        record = self.record()
        if record and record.regions and not self.chaos:
            self._complete_new_regions(record)
        for region in self.dropped if record else ():
            if record.epoch <= self._drop_epoch or self._has_members(region, record):
                self._ask_to_drop(region)
            else:
                self._close(region)
        super().tend()

    def _complete_new_regions(self, record: RingRecord) -> None:
        """A new region owns nothing until ``n`` of its members are there, and ``n`` may have risen
        since its hosts were ordered. The first region is not new, although the record may not have
        its name yet."""
        for region in self.regions:
            is_new = region not in (*record.regions, *self.dropped, self.unnamed)
            if is_new and 0 < len(self.machines_in(region)) < record.n:
                self.add_host(region)

    def _ask_to_drop(self, region: str) -> None:
        user = self.pick(self.random)
        if self.now_ns >= self._asks_again_ns and user in self.callers():
            self._asks_again_ns = self.now_ns + nanoseconds(CALL_SECONDS / 2)
            budget_ms = round(CALL_SECONDS * 1_000)
            request = m.ManageRequest(0, 0, budget_ms, m.Management.DROP_REGION, [region])
            self.workload.manage(user, request, lambda _: None)

    def _close(self, region: str) -> None:
        self.happened["regions dropped"] += bool(self.machines_in(region))
        for machine in self.machines_in(region):
            # One that has never been ready has no id here.
            self.leaving[machine] = Going(self.ids.get(machine, b""), 0)
        for client in [it for it in self.clients if self.site_of(it) == region]:
            self.clients.remove(client)
            self.kill(client)

    def regions_rest(self) -> bool:
        """Whether the dropped ones are gone, and all others serve."""
        return all(
            not self.machines_in(it) if it in self.dropped else self.serves(it, self.record())
            for it in self.regions
        )

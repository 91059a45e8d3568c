"""What goes wrong between sites, and how a ring with regions changes meanwhile."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from dynamokv.protocol.base.effects import Effect, Event, Received, Send
from dynamokv.protocol.coordinator.relay import RELAYS
from dynamokv.ring.record import MemberState
from dynamokv.testing.simulation.process import Process
from tests.simulation.campaign.family import Family
from tests.simulation.campaign.faults.ring import Change

if TYPE_CHECKING:
    from tests.simulation.campaign.plan import Plan


class SiteCut(Family):
    """A site is cut off from all others."""

    name = "site cut"
    needs = ("sites",)
    spares_sites = True
    one_way = False

    @classmethod
    def usual_share(cls) -> float:
        """Few layouts have sites, and cuts are what those are for."""
        return 0.25

    def strike(self) -> bool:
        world, site = self.world, self.random.choice(self.world.sites)
        world.network.cut_off(site, one_way=self.one_way)
        world.during_chaos(self._some_seconds(), partial(world.network.reconnect, site))
        return True

    def _some_seconds(self) -> float:
        return self.random.choice((0.3, 1.0, 2.0, 4.0)) * self.random.uniform(0.5, 1.5)


class OneWaySiteCut(SiteCut):
    """The frames from a site are lost, and those to it arrive."""

    name = "one-way site cut"
    one_way = True


class PartialCut(SiteCut):
    """Two sites do not reach each other, and a third one reaches both. Or only one member of a site
    is cut off from the other site, so that it may be taken for a relay in vain."""

    name = "partial cut"

    def strike(self) -> bool:
        world = self.world
        one, other = self.random.sample(world.sites, 2)
        sides = world.addresses_in(one), world.addresses_in(other)
        if self.random.random() < 0.3 and (machines := world.machines_in(one)):
            sides = [self.random.choice(machines).address], sides[1]
        world.network.partition(*sides)
        world.during_chaos(self._some_seconds(), partial(world.network.reunite, *sides))
        return True


class LongSiteCut(Family):
    """A cut that outlasts the time after which the ring removes a silent member. It is from all
    other regions, or from one. Its members return one by one, within half a second."""

    name = "long site cut"
    spares_sites = True
    seconds_min = 16.0

    @classmethod
    def fits(cls, plan: Plan) -> bool:
        return plan.has_regions and bool(plan.remove_after or plan.in_memory)

    def begin(self) -> None:
        self.world.during_chaos(self.random.uniform(0.1, 2.0), self.strike)

    def strike(self) -> bool:
        world = self.world
        site, *others = self.random.sample(world.sites, len(world.sites))
        others = others[: self.random.randint(1, len(others))]
        outside = [address for other in others for address in world.addresses_in(other)]
        world.network.partition(world.addresses_in(site), outside)
        seconds = self.random.uniform(11.5, 13.0)
        for address in world.addresses_in(site):
            mend = partial(world.network.reunite, [address], outside)
            world.during_chaos(seconds + self.random.uniform(0.0, 0.5), mend)
        self.struck += 1
        return True


class SiteOutage(Family):
    """Some members of a site are down for a while, so that fallback members stand in, and the
    owners return without the writes that they have missed."""

    name = "site outage"
    needs = ("sites",)

    def strike(self) -> bool:
        world, random = self.world, self.random
        machines = world.machines_in(random.choice(world.sites))
        running = [it for it in machines if world.process_on(it) and it not in world.lent]
        for machine in random.sample(running, min(len(running), random.choice((1, 1, 2)))):
            world.kill(world.process_on(machine))
            world.lent[machine] = lambda: None
            world.after(random.uniform(0.5, 2.0), partial(world.lent.pop, machine, None))
        return bool(running)


class DyingRelay(Family):
    """A member dies while it passes a message on to the other owners of its region."""

    name = "dying relay"
    period_seconds = 1.0
    _is_armed = False

    @classmethod
    def fits(cls, plan: Plan) -> bool:
        return plan.has_regions and plan.n > 1 and super().fits(plan)

    def begin(self) -> None:
        super().begin()
        self.world.cluster.watchers.append(self._watch)

    def strike(self) -> bool:
        self._is_armed = True
        return False

    def _watch(self, process: Process, event: Event | None, effects: list[Effect]) -> None:
        is_relay = type(event) is Received and type(event.message) in RELAYS
        if is_relay and self._is_armed and self.world.chaos and not self.world.is_calm:
            self._is_armed = False
            self.struck += 1
            effects[:] = [
                it for it in effects if type(it) is not Send or self.random.random() < 0.3
            ]
            self.world.after(0.0, lambda: process.alive and self.world.kill(process))


class AddedRegion(Change):
    """The members of one or two regions join a ring that has data, one by one."""

    name = "added region"
    needs = ("has_regions",)
    spares_sites = True
    period_seconds = 0.3

    def strike(self) -> bool:
        return bool(self.world.coming and self.world.join())


class DroppedRegion(Change):
    """A region is dropped in order. It may be the first one, or one that still copies."""

    name = "dropped region"
    needs = ("has_regions",)
    spares_sites = True
    period_seconds = 1.0

    def strike(self) -> bool:
        world, record = self.world, self.world.record()
        region = self.random.choice(world.regions.replace(world.unnamed, ""))
        if world.dropped or world.coming:
            return False
        if not any(world.serves(other, record) for other in world.regions if other != region):
            return False
        known = {it.node_id for it in record.members if it.state is not MemberState.LOST}
        ids = world.ids | {it.machine: it.state.node_id for it in world.members()}
        if not known.issuperset(map(ids.get, world.machines_in(region))):
            return False
        world.drop(region)
        return True

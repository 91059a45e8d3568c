"""What goes wrong between sites, and how a ring with regions changes meanwhile."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from dynamokv.protocol.base.effects import Effect, Event, Received, Send
from dynamokv.protocol.coordinator.relay import RELAYS
from dynamokv.ring.record import MemberState
from dynamokv.testing.simulation.process import Process
from tests.simulation.campaign.family import Family

if TYPE_CHECKING:
    from tests.simulation.regions.world import RegionWorld


class SiteFamily(Family):
    """A fault of a run with sites."""

    world: RegionWorld

    def _site(self) -> str:
        return self.random.choice(self.world.plan.sites)


class SiteCut(SiteFamily):
    """A site is cut off from all others."""

    name = "site cut"
    one_way = False

    def strike(self) -> bool:
        world, site = self.world, self._site()
        world.note(f"{site} is cut off" + ", one way" * self.one_way)
        world.network.cut_off(site, one_way=self.one_way)
        world.during_chaos(self._seconds(), partial(self._mend, site))
        return True

    def _seconds(self) -> float:
        return self.random.choice((0.3, 1.0, 2.0, 4.0)) * self.random.uniform(0.5, 1.5)

    def _mend(self, site: str) -> None:
        self.world.note(f"{site} is connected")
        self.world.network.reconnect(site)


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
        one, other = self.random.sample(world.plan.sites, 2)
        sides = world.addresses_in(one), world.addresses_in(other)
        if self.random.random() < 0.3 and (machines := world.machines_in(one)):
            machine = self.random.choice(machines)
            one, sides = machine.name, ([machine.address], sides[1])

        def mend() -> None:
            world.note(f"{one} reaches {other}")
            world.network.reunite(*sides)

        world.note(f"{one} does not reach {other}")
        world.network.partition(*sides)
        world.during_chaos(self._seconds(), mend)
        return True


class LongSiteCut(SiteFamily):
    """A cut that outlasts the time after which the ring removes a silent member. It is from all
    other sites, or from one. Its members return one by one, within half a second."""

    name = "long site cut"

    def begin(self) -> None:
        self.world.during_chaos(self.random.uniform(0.1, 2.0), self.strike)

    def strike(self) -> bool:
        world = self.world
        site, *others = self.random.sample(world.plan.sites, len(world.plan.sites))
        others = others[: self.random.randint(1, len(others))]
        outside = [address for other in others for address in world.addresses_in(other)]
        world.note(f"{site} does not reach {' '.join(others)}, for long")
        world.network.partition(world.addresses_in(site), outside)
        seconds = self.random.uniform(11.5, 13.0)
        world.during_chaos(seconds, partial(world.note, f"{site} begins to return"))
        for address in world.addresses_in(site):
            mend = partial(world.network.reunite, [address], outside)
            world.during_chaos(seconds + self.random.uniform(0.0, 0.5), mend)
        self.struck += 1
        return True


class Outage(SiteFamily):
    """Some members of a site are down for a while, so that fallback members stand in, and the
    owners return without the writes that they have missed."""

    name = "outage"

    def strike(self) -> bool:
        world = self.world
        members = [it for it in map(world.process_on, world.machines_in(self._site())) if it]
        for member in self.random.sample(members, min(len(members), self.random.choice((1, 1, 2)))):
            world.kill(member)
            world.lent[member.machine] = lambda: None
            world.after(
                self.random.uniform(0.5, 2.0), partial(world.lent.pop, member.machine, None)
            )
        return bool(members)


class DyingRelay(SiteFamily):
    """A member dies while it passes a message on to the other owners of its region."""

    name = "dying relay"
    period_seconds = 1.0
    _is_armed = False

    def begin(self) -> None:
        super().begin()
        self.world.cluster.watchers.append(self._watch)

    def strike(self) -> bool:
        self._is_armed = True
        return False

    def _watch(self, process: Process, event: Event | None, effects: list[Effect]) -> None:
        is_relay = type(event) is Received and type(event.message) in RELAYS
        if is_relay and self._is_armed and self.world.chaos:
            self._is_armed = False
            self.struck += 1
            effects[:] = [
                it for it in effects if type(it) is not Send or self.random.random() < 0.3
            ]
            self.world.after(0.0, lambda: process.alive and self.world.kill(process))


class SiteJoin(SiteFamily):
    """One more member joins a site."""

    name = "site join"
    period_seconds = 2.5

    def strike(self) -> bool:
        site = self._site()
        return self.struck < 2 and self.world.is_complete(site) and self.world.join_in(site)


class SiteLeave(SiteFamily):
    """A member leaves. Its region may have fewer than ``n`` then."""

    name = "site leave"
    period_seconds = 2.5

    def strike(self) -> bool:
        member = self._member()
        if member is not None:
            self.world.note(f"{member.name} is told to leave")
            self.world.leave(member)
        return member is not None

    def _member(self) -> Process | None:
        """One that may go: its region serves, keeps a member, and nobody else goes."""
        world, member = self.world, self.world.pick(self.random)
        if member is None or not member.ready or member.paused or world.is_short():
            return None
        site, record = member.name[0], world.records.latest
        staying = [it for it in record.members if world.machine_of[it.node_id].name[0] == site]
        if len(staying) < 2 or not world.nobody_goes():
            return None
        return member if not world.regions or world.serves(site, record) else None


class SiteLoss(SiteLeave):
    """A member is lost with its disk, and an operator removes it."""

    name = "site loss"

    def strike(self) -> bool:
        world, member = self.world, self._member()
        if member is None:
            return False
        record, lost = world.records.latest, member.state.node_id
        groups = [*record.owners, *(move.next_owners for move in record.moves if move)]
        copies = [sum(world.region_of[it] == world.region_of[lost] for it in o) for o in groups]
        if min(copies) < 2 or len(record.voters) < 3:
            return False
        world.lose(member)
        return True


class DroppedSite(SiteFamily):
    """A region is dropped in order. It may be the first one."""

    name = "dropped site"
    period_seconds = 1.5

    def strike(self) -> bool:
        world, site = self.world, self._site()
        record = world.records.latest
        if world.dropped or (world.plan.unnamed and site == world.plan.sites[0]):
            return False
        others = [other for other in world.regions if other != site and world.serves(other, record)]
        known = {it.node_id for it in record.members if it.state is not MemberState.LOST}
        has_all = all(world.ids.get(machine) in known for machine in world.machines_in(site))
        if not (others and has_all and world.is_complete(site)):
            return False
        world.drop(site)
        return True


SITE_FAMILIES: Final[dict[str, type[SiteFamily]]] = {
    family.name: family
    for family in (
        *(SiteCut, OneWaySiteCut, PartialCut, LongSiteCut, Outage, DyingRelay),
        *(SiteJoin, SiteLeave, SiteLoss, DroppedSite),
    )
}

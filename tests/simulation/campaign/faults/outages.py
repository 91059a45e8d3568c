"""As many hosts die as the manual says a ring survives. ``checkers/outages.py`` judges that."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from dynamokv.limits import REPLICAS_MAX, SAFE_COPIES
from dynamokv.testing.simulation.process import Process
from tests.simulation.campaign.faults.ring import Change, OrderlyStop

if TYPE_CHECKING:
    from tests.simulation.campaign.checkers.outages import Outage
    from tests.simulation.campaign.plan import Plan

ZONES_MIN: Final = 3
"""Of fewer zones, one has half of the copies."""


class Autoscaler(OrderlyStop):
    """A service has a copy on every host. In the chaos, hosts are added, and leave at their exit.
    Afterwards it grows, and hosts are killed: at once, or one by one until three are left."""

    name = "autoscaler"
    changes_n = True
    needs = ("remove_after", "leave_on_exit")
    shuns = ("has_regions", "has_planned_restarts", "bounds")

    def begin(self) -> None:
        self._policy = self.random.choice(("oldest", "youngest", "any"))  # which hosts it kills
        self.world.change_n(REPLICAS_MAX)
        super().begin()

    def strike(self) -> bool:
        if len(self.world.machines) < REPLICAS_MAX and self.random.random() < 0.7:
            self.world.add_host()
            return True
        return super().strike()

    def after_healing(self, outage: Outage) -> None:
        world, is_sudden = self.world, self.random.random() < 0.5
        world.change_n(REPLICAS_MAX)
        for _ in range(self.random.choice((4, 5, 6, 7, 7, 8, 9, 9, 9)) - len(world.machines)):
            world.add_host()
        # Hosts may die while the last copies are still being made.
        is_ready = world.all_ready if self.random.random() < 0.25 else world.rests
        outage.demand(lambda: is_ready() and outage.spare() > 0, "the ring does not grow")
        if is_sudden:
            self._kill(outage, outage.spare())
            world.happened["hosts killed at once"] += 1
        else:
            self._scale_in(outage)
        if len(world.machines) >= SAFE_COPIES:  # otherwise the removal waits for a new host
            outage.demand_removal()
        outage.demand_join()
        outage.demand_removal()

    def _scale_in(self, outage: Outage) -> None:
        world, pause = self.world, self.random.uniform(0.0, 2.0)
        while len(world.machines) > SAFE_COPIES and not world.history.findings:
            self._kill(outage, 1)
            world.happened["hosts killed one by one"] += 1
            world.work_for(pause)
            outage.demand(lambda: outage.spare() > 0, "dead hosts stay")

    def _kill(self, outage: Outage, count: int) -> None:
        hosts = self.world.members()
        if self._policy == "youngest":
            hosts.reverse()
        elif self._policy == "any":
            self.random.shuffle(hosts)
        self.struck += 1
        outage.kill(hosts[:count])


class LostZone(Change):
    """One of three zones is gone with its disks. An operator removes its members."""

    name = "lost zone"
    changes_n = True
    shuns = ("remove_after",)

    @classmethod
    def fits(cls, plan: Plan) -> bool:
        return plan.zones_alone and len({*plan.sites}) >= ZONES_MIN and super().fits(plan)

    def begin(self) -> None:
        """Nothing happens in the chaos."""

    def after_healing(self, outage: Outage) -> None:
        world = self.world
        if world.wished[-1] < SAFE_COPIES:
            world.change_n(self.random.randint(SAFE_COPIES, len(world.plan.sites) + 1))
            outage.demand(world.rests, "n is not raised")
        hosts = world.members()
        if len({*map(world.site_of, hosts)}) < ZONES_MIN:
            return
        zone = world.site_of(self.random.choice(hosts))
        lost = [it for it in hosts if world.site_of(it) == zone]
        if not self._was_left_with_most(lost):
            self.struck += 1
            world.happened["zones of three lost"] += len(lost) >= SAFE_COPIES
            outage.kill(lost)
            outage.demand_removal()
            outage.demand_join(zone)

    def _was_left_with_most(self, zone: list[Process]) -> bool:
        """If members of other zones go, five copies stay five, because fewer would survive fewer
        crashes. ``status`` then warns of this zone."""
        world, ids = self.world, {it.state.node_id for it in zone}
        return bool(world.happened["left"] or world.destroyed) and any(
            len(owners) > SAFE_COPIES and 2 * len(ids.intersection(owners)) > len(owners)
            for owners in world.record().owners
        )

"""A ring with regions. ``regional_levels.py`` and ``autonomy.py`` judge its calls.

Rules:
    - No region has more owners of a partition than the largest ``n`` so far.
    - A region loses a copy of a partition only if it has too few members for it, is dropped, or
      has more than the least ``n`` so far. Two owners that still wait for a third may shrink to
      one, because each would otherwise need the other for a quorum.
    - A member is marked as lost only if its machine is, or was out of reach within its own region.
    - After healing, each region has ``n`` copies, or one on each member, and reads at every level.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from dynamokv.ring.record import MemberState, RingRecord
from dynamokv.testing.simulation.process import Process
from dynamokv.types import NodeId
from dynamokv.wire import messages as m
from tests.simulation.campaign.checkers.autonomy import RegionsAreAutonomous
from tests.simulation.campaign.checkers.regional_levels import QUORUMS, RegionalLevels
from tests.simulation.campaign.findings import Rule

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World

COPY_SECONDS: Final = 60.0
READ_SECONDS: Final = 10.0
AGAIN_SECONDS: Final = 0.25

RARE_STATES: Final = (
    *(f"reads checked at {level.name}" for level in QUORUMS),
    "regional calls in a cut",
    "casting votes",
    "regions dropped",
)


class RegionChecks:
    """Those of one run. They watch all members and calls from the moment at which they are made."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._records: dict[int, RingRecord] = {}
        self._shrunk: set[str] = set()
        self._levels = RegionalLevels(world, self._records)
        world.cluster.watchers.append(self._watch)
        world.workload.observers += [self._levels.observe, RegionsAreAutonomous(world).observe]

    def _watch(self, process: Process, *_: object) -> None:
        record = process.state.ring.topology
        if process.committer is None or record is None or record.epoch in self._records:
            return
        before = self._records[max(self._records)] if self._records else record
        self._records[record.epoch] = record
        if record.epoch > before.epoch:
            self._levels.check_stores(record, changed_after=before.epoch)
            self._check_losses(record)
            self._check_copies(before, record)

    def _check_losses(self, record: RingRecord) -> None:
        world, plan = self._world, self._world.plan
        if plan.remove_after and not all(kind.spares_sites for kind in plan.kinds):
            return  # it may have been out of reach within its region
        lost = {it.node_id for it in record.members if it.state is MemberState.LOST}
        lost -= {it.node_id for it in world.lost.values()}  # An operator has given them up.
        for machine in world.machines:
            if world.ids.get(machine) in lost and machine not in world.leaving:
                self._report(f"epoch {record.epoch} gives up {machine.name}, which runs")

    def _check_copies(self, before: RingRecord, record: RingRecord) -> None:
        world = self._world
        staying = {it.node_id for it in record.members if it.state is MemberState.UP}
        self._shrunk.update(self._by_region(before.region_of.keys() - staying))
        sizes = self._by_region(staying)
        for partition, owners in enumerate(record.owners):
            had, has = self._by_region(before.owners[partition]), self._by_region(owners)
            for region in world.regions:
                awaits_third = had[region] == 2 < min(max(world.wished), sizes[region])
                may_shrink = region in self._shrunk or awaits_third
                least = min(had[region], 1) if may_shrink else had[region]
                is_short = has[region] < min(least, *world.wished) and region not in world.dropped
                if has[region] > max(world.wished) or is_short:
                    self._report(
                        f"epoch {record.epoch} gives {region} {has[region]} copies of partition "
                        f"{partition}, after {had[region]}"
                    )

    def check(self) -> None:
        """All is healed."""
        world = self._world
        world.cluster.wait(lambda: not self._short_partitions(), COPY_SECONDS)
        if short := self._short_partitions():
            self._report(f"a region stays without all its copies of the partitions {short}")
        self._levels.check_stores(world.record())
        if world.plan.durable:  # otherwise the row may be damaged for good
            self._read_at_all_levels()

    def _short_partitions(self) -> list[int]:
        return self._world.unfinished(self._world.record())

    def _read_at_all_levels(self) -> None:
        world = self._world
        left = [(client, level) for client in world.clients for level in QUORUMS]

        def ask(user: Process, level: int) -> None:
            def done(reply: m.Message) -> None:
                if type(reply) is m.Failed:
                    world.after(AGAIN_SECONDS, lambda: ask(user, level))
                else:
                    left.remove((user, level))

            world.workload.read(user, world.workload.hot[:1], level, done)

        for user, level in [*left]:
            ask(user, level)
        world.cluster.wait(lambda: not left, READ_SECONDS)
        for user, level in left:
            world.history.report(Rule.LIVENESS, b"", f"{user.name} cannot read at {level.name}")

    def _by_region(self, members: Iterable[NodeId]) -> Counter[str]:
        return Counter(self._world.region_of[it] for it in members)

    def _report(self, text: str) -> None:
        self._world.history.report(Rule.MEMBERSHIP, b"", text)

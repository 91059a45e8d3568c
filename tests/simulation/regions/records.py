"""The ring record under regions, and the replicas that answers name.

Rules:
    - No region has more than ``n`` owners of a partition.
    - A region loses a copy of a partition only if it has too few members for it, or is dropped.
    - A member is marked as lost only if its machine is, or was out of reach within its own region.
    - The replicas that an answer names reach its level. In each region, there are no more of them
      than owners, so a fallback member stands in for an owner of its own region.
    - All replicas of a read at ``LOCAL_QUORUM`` are in the caller's region.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from dynamokv.ring.record import MemberState, RingRecord
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.stored.keys import partition_of
from tests.simulation.campaign.checkers.membership import MembersAgree
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.levels import Level

if TYPE_CHECKING:
    from tests.simulation.regions.world import RegionWorld


class RecordChecks(MembersAgree):
    """Those of one run, beside the checks of a ring without regions."""

    def __init__(self, world: RegionWorld) -> None:
        super().__init__(
            world.history.report,
            durable=True,
            votes=True,
            history=world.history,
            members=world.members,
            resumed_ns=world.resumed_ns,
        )
        self._world = world

    @property
    def latest(self) -> RingRecord:
        """The newest record that any member has had."""
        assert self._latest is not None
        return self._latest

    def _count(self, key: bytes, level: int, done: m.PutDone | m.GetDone) -> None:
        """Left to ``count``, which is told the caller's region."""

    def count(self, row: bytes, level: Level, done: m.PutDone | m.GetDone) -> None:
        """A caller has this answer."""
        world, record, partition = self._world, self._records[done.epoch], partition_of(row)
        regions, move = world.region_of, record.moves[partition]
        owners = {*record.owners[partition], *(move.next_owners if move else ())}
        counted = owners.intersection(done.replicas)
        if type(done) is m.PutDone and done.sloppy:
            fallbacks = Counter(regions[it] for it in done.replicas if it not in owners)
            for owner in sorted(owners - counted, key=lambda owner: owner not in done.hinted):
                if fallbacks[regions[owner]]:
                    fallbacks[regions[owner]] -= 1
                    counted.add(owner)
            world.happened["sloppy writes"] += 1
        is_regional_read = level.region and type(done) is m.GetDone
        is_abroad = is_regional_read and {regions[it] for it in done.replicas} != {level.region}
        if is_abroad or not level.is_met_in(record, partition, counted, regions):
            text = (
                f"a {type(done).__name__} at {level} names {world.names(done.replicas)}, and the "
                f"owners in epoch {done.epoch} are {world.names(owners)}"
            )
            self.report(Rule.QUORUM, row, text)
        world.happened["casting votes"] += (
            level.level == Consistency.QUORUM and not move and 2 * len(counted) == len(owners)
        )

    def _owners_change(self, before: RingRecord, record: RingRecord) -> None:
        world = self._world
        world.note(world.trace.topology(record))
        for row, history in self._history.keys.items():
            if not {*before.owners[partition_of(row)]} <= {*record.owners[partition_of(row)]}:
                # As without regions, a write at ``ONE`` may go with its only owner.
                history.excused = (1 << len(history.minted)) - 1
        world.promises.on_record(record)
        self._check_losses(before, record)
        if world.regions and record.epoch > before.epoch:
            self._check_copies(before, record)

    def _check_losses(self, before: RingRecord, record: RingRecord) -> None:
        world = self._world
        for member in record.members:
            was, machine = before.member(member.node_id), world.machine_of[member.node_id]
            is_new = member.state is MemberState.LOST and was and was.state is not member.state
            if is_new and machine not in world.lost and machine not in world.leaving:
                self._report(f"epoch {record.epoch} gives up {machine.name}, which runs")

    def _check_copies(self, before: RingRecord, record: RingRecord) -> None:
        world, regions = self._world, self._world.region_of
        staying = Counter(
            regions[member.node_id]
            for member in record.members
            if member.state is MemberState.UP and member in before.members
        )
        for partition, owners in enumerate(record.owners):
            had = Counter(regions[owner] for owner in before.owners[partition])
            has = Counter(regions[owner] for owner in owners)
            for site in world.regions:
                goes = any(machine.name[0] == site for machine in (*world.lost, *world.gone))
                goes = goes or any(machine.name[0] == site for machine in world.leaving)
                least = min(had[site], staying[site]) if not goes else min(had[site], 1)
                if has[site] > record.n or (has[site] < least and site not in world.dropped):
                    self._report(
                        f"epoch {record.epoch} gives {site} {has[site]} copies of partition "
                        f"{partition}, after {had[site]}"
                    )

    def missing_copies(self) -> str:
        """Empty if each region has ``n`` copies, or one on each of its members."""
        world, record = self._world, self.latest
        members = Counter(world.region_of[member.node_id] for member in record.members)
        wanted = Counter({region: min(count, record.n) for region, count in members.items()})
        for partition, owners in enumerate(record.owners):
            if Counter(world.region_of[owner] for owner in owners) != wanted:
                return f"partition {partition} stays at {world.names(owners)}"
        return ""

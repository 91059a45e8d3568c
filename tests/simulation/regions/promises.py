"""Reads see the writes that their level promises, and acknowledged writes stay.

Rules, for each write that was acknowledged above ``ONE`` and was not sloppy:
    - A read that begins later knows it, if ``Level.sees`` says so.
    - If it had no context, such a read does not show what a read at the write's own level had to
      know when the write began.
    - The owners that lack it never suffice for such a read. That is checked on their disks, when
      it is acknowledged and whenever its partition gets a new version, so it needs no lucky read.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, NamedTuple

from dynamokv.ring.record import MemberState, RingRecord
from dynamokv.types import Consistency
from dynamokv.wire.stored.keys import partition_of
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.levels import Level

if TYPE_CHECKING:
    from tests.simulation.regions.world import RegionWorld


class Due(NamedTuple):
    """Writes that a read has to know, and writes that it may not show, as bits."""

    known: int = 0
    replaced: int = 0

    def plus(self, other: Due) -> Due:
        return Due(self.known | other.known, self.replaced | other.replaced)


class Promises:
    """Those of one run, by row and by the level of the writes."""

    def __init__(self, world: RegionWorld) -> None:
        self._world = world
        self._made: defaultdict[bytes, dict[Level, Due]] = defaultdict(dict)

    def due(self, row: bytes, read: Level) -> Due:
        """What a read that begins now is promised."""
        due = Due()
        for write, more in self._made[row].items():
            if read.sees(write):
                due = due.plus(more)
        return due

    def acknowledged(self, row: bytes, write: Level, due: Due) -> None:
        """A caller has a receipt that is not sloppy."""
        if write.level != Consistency.ONE:
            self._made[row][write] = self._made[row].get(write, Due()).plus(due)
            self._check_disks(self._world.records.latest, row)

    def shown(self, row: bytes, read: Level, due: Due, record: bytes, caller: str) -> None:
        """A read has returned this record."""
        history = self._world.history.of(row)
        seen = history.seen(record)
        self._world.happened[f"reads checked at {Consistency(read.level).name}"] += bool(due.known)
        if missed := due.known & ~seen.known & ~history.collected:
            text = f"a read at {read} by {caller} missed {history.labels(missed)}"
            self._world.history.report(Rule.QUORUM, row, text)
        if back := due.replaced & seen.present & ~history.collected:
            text = f"a read at {read} by {caller} shows the replaced {history.labels(back)}"
            self._world.history.report(Rule.REPLACED, row, text)

    def on_record(self, record: RingRecord) -> None:
        """A record is seen for the first time."""
        for row in self._made:
            if record.versions[partition_of(row)] == record.epoch:
                self._check_disks(record, row)

    def at_the_end(self) -> None:
        """All is healed."""
        for row in self._made:
            self._check_disks(self._world.records.latest, row)

    def _check_disks(self, record: RingRecord, row: bytes) -> None:
        world = self._world
        history, partition = world.history.of(row), partition_of(row)
        known = {
            member.node_id: history.seen(machine.disk.get(row)).known | history.collected
            for member in record.members
            if member.state is not MemberState.LOST
            and (machine := world.machine_of[member.node_id]) in world.machines
        }
        reads = [Level(Consistency.QUORUM), Level(Consistency.EACH_QUORUM)]
        reads += [Level(Consistency.LOCAL_QUORUM, site) for site in world.regions]
        for read in reads:
            due = self.due(row, read).known
            if not any(due & ~bits for bits in known.values()):
                continue
            for minted in history.minted:
                lacking = [it for it, bits in known.items() if due & minted.bit & ~bits]
                if lacking and read.is_met_in(record, partition, lacking, world.region_of):
                    text = (
                        f"in epoch {record.epoch}, a read at {read} could miss {minted.label}: "
                        f"{world.names(lacking)} lack it"
                    )
                    world.history.report(Rule.ACKNOWLEDGED, row, text)
                    return

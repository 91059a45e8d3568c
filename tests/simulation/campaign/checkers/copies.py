"""The number of copies, in each new record. ``membership.py`` checks that the owners hold what they
must, and ``World.settle`` that they match ``n`` in the end.

Rules:
    - ``n`` is one that the operator has asked for.
    - No move begins that adds an owner beyond ``n``, or a member in memory beyond the third, in a
      ring with disks.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from dynamokv.limits import SAFE_COPIES
from dynamokv.ring.record import RingRecord
from dynamokv.testing.simulation.process import Process
from tests.simulation.campaign.findings import Rule

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World

RARE_STATES: Final = (
    *("n raised", "n lowered", "n changed midway", "n beyond the members", "n changed in regions"),
    *("owners added for n", "owners dropped for n", "done: change n", "leaves called off"),
    *("copies taken with little room", "changes that waited for room"),
    *("hosts killed at once", "hosts killed one by one", "zones of three lost"),
)


class CopyChecks:
    """Those of one run."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._latest: RingRecord | None = None

    def watch(self, process: Process, *_: object) -> None:
        before, record = self._latest, process.state.ring.topology
        if process.committer is None or record is None or (before and record.epoch <= before.epoch):
            return
        self._latest = record
        if record.n not in self._world.wished:
            self._report(f"epoch {record.epoch} has n={record.n}, which nobody has asked for")
        if before is not None:
            self._count(before, record)
            self._check_moves(record)

    def _check_moves(self, record: RingRecord) -> None:
        region_of = self._world.region_of.__getitem__
        visitors = {it.node_id for it in record.members if record.durable and not it.durable}
        for partition, move in enumerate(record.moves):
            if move and move.began == record.epoch:
                had = Counter(map(region_of, record.owners[partition]))
                gets = Counter(map(region_of, move.next_owners))
                if any(gets[it] > max(had[it], record.n) for it in gets):
                    self._report(f"epoch {record.epoch} begins more copies of {partition} than n")
                takers = visitors.intersection(move.next_owners) - {*record.owners[partition]}
                if any(gets[it] > max(had[it], SAFE_COPIES) for it in map(region_of, takers)):
                    self._report(f"epoch {record.epoch} gives a visitor an extra copy")

    def _count(self, before: RingRecord, record: RingRecord) -> None:
        world, happened = self._world, self._world.happened
        if record.n != before.n:
            happened["n raised" if record.n > before.n else "n lowered"] += 1
            happened["n changed midway"] += bool(world.unfinished(before))
            happened["n beyond the members"] += record.n > len(record.members)
            happened["n changed in regions"] += bool(world.regions)
        if len(world.wished) > 1:
            for old, new in zip(before.owners, record.owners, strict=True):
                happened["owners added for n"] += len(new) > len(old)
                happened["owners dropped for n"] += record.n <= len(new) < len(old)

    def _report(self, text: str) -> None:
        self._world.history.report(Rule.MEMBERSHIP, b"", text)

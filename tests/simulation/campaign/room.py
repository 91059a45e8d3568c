"""Members with little room, in a ring whose partitions are large enough for that to matter.

Before the chaos, each partition gets *ballast*: large values that nobody changes. So a member that
writes ballast for a partition that it does not own is taking a copy. A member is *tight* while
another program takes most of its volume.

Rules:
    - A copy never takes a member to its limit, where puts fail. Cache entries do not count,
      because eviction makes room.
    - A move that waits for room holds up no other. To show that, tight members stay tight after
      healing, until all that needs no room of theirs is done.
"""

from __future__ import annotations

from collections import Counter
from itertools import count
from typing import TYPE_CHECKING, Final

from dynamokv.limits import KiB
from dynamokv.protocol.base import effects as e
from dynamokv.records.keys import name_of, partition_of
from dynamokv.ring.record import MemberState
from dynamokv.testing.simulation.bound import SimulatedBound
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import nanoseconds
from dynamokv.types import Consistency
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.ring_changes import TEND_SECONDS, VOLUME_BYTES

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World

BALLAST_BYTES: Final = 24 * KiB
BALLAST_ROWS: Final = 2
"""Of each partition. Together they are far more than most applications write."""

HEALED_SHARE: Final = 0.9
"""After healing, no member is fuller."""

MOVES_SECONDS: Final = 120.0
"""For all moves that need no room of a tight member."""


class Room:
    """That of one run. Without a fault that measures room, it does nothing.

    Attributes:
        tight: the machines of the tight members.
    """

    def __init__(self, world: World) -> None:
        self._world = world
        self._ballast: set[bytes] = set()
        self.tight: dict[Machine, None] = {}

    def load(self) -> None:
        """Write the ballast."""
        world = self._world
        if not world.plan.measures_room:
            return
        user, rows, answers = world.members()[0], Counter[int](), []
        names = (name_of(b"", b"ballast%d" % number) for number in count())
        while rows.total() < BALLAST_ROWS * world.plan.partitions:
            row = user.state.ring.locate(name := next(names))[0]
            if rows[partition_of(row)] < BALLAST_ROWS:
                rows[partition_of(row)] += 1
                self._ballast.add(row)
                value = world.workload.value().ljust(BALLAST_BYTES, b".")
                world.workload.write(
                    user, [name], [value], [b""], Consistency.ALL, answers.append, ttl_ms=0
                )
                world.cluster.wait(lambda: len(answers) == rows.total(), 2.0)
        world.cluster.watchers.append(self._watch)

    def squeeze(self, member: Process, share: float) -> None:
        """Leave a member so little room that its data is this share of it."""
        used = max(member.bounded.data_bytes, BALLAST_ROWS * BALLAST_BYTES)
        self.tight[member.machine] = None
        self._limit(member.machine, round(used / share))

    def release(self, machine: Machine) -> None:
        """It has its whole volume again."""
        self.tight.pop(machine, None)
        self._limit(machine, VOLUME_BYTES)

    def make_room_beside_hints(self) -> None:
        """The hints for a lost member may take the room for the copy that replaces it. The operator
        then raises ``memory_bytes_max``, as the member advises."""
        for member in self._world.members():
            is_stuck = member.core.room_guard._large and member.state.hints.total
            if is_stuck and type(member.bounded) is SimulatedBound:
                self._world.happened["limits raised beside hints"] += 1
                member.machine.bytes_max = member.bounded.limit_bytes = 2 * member.machine.bytes_max
                member.bounded.measure()

    def _limit(self, machine: Machine, limit_bytes: int) -> None:
        machine.other_bytes = 2 * (VOLUME_BYTES - limit_bytes)
        if member := self._world.process_on(machine):
            member.bounded.measure()

    def _watch(self, process: Process, _event: e.Event | None, effects: list[e.Effect]) -> None:
        world, record = self._world, process.state.ring.topology
        if process.machine not in self.tight or record is None:
            return
        taken = [
            row
            for effect in effects
            if type(effect) is e.Write
            for key, row in effect.rows
            if row and key in self._ballast and process.engine.get(key) is None
            if process.state.node_id not in record.owners[partition_of(key)]
        ]
        if not taken:
            return
        world.happened["copies taken with little room"] += 1
        share = (process.bounded.lasting_bytes + sum(map(len, taken))) / process.bounded.limit_bytes
        if share >= 1:
            self._report(f"a move fills {process.name} to {share:.0%} of its limit")

    def check(self) -> None:
        """All else is healed. Afterwards, all members have room."""
        world = self._world
        for member in world.members():
            if member.machine in self.tight and member.bounded.used_share > HEALED_SHARE:
                self.squeeze(member, HEALED_SHARE)
        if self.tight:
            self._check_moves()
        for machine in [*self.tight]:
            self.release(machine)

    def _check_moves(self) -> None:
        world = self._world
        ends_ns = world.now_ns + nanoseconds(MOVES_SECONDS)
        while not self._is_anyone_full() and (world.record() is None or self._held_up()):
            if world.now_ns >= ends_ns:
                text = f"the partitions {self._held_up()} need no tight member, and do not move"
                self._report(f"{text}: {world.unsettled()}")
                return
            world.work_for(TEND_SECONDS)
        world.happened["changes that waited for room"] += bool(world.unfinished(world.record()))

    def _is_anyone_full(self) -> bool:
        """Hints and repairs may do that. It then holds up the moves of its own partitions."""
        return any(it.bounded.used_share >= 1 for it in self._world.members())

    def _held_up(self) -> list[int]:
        """The partitions that are still to move, and certainly not to a tight member."""
        world = self._world
        if (record := world.record()) is None:
            return []
        tight = {it.state.node_id for it in world.process_manager if it.machine in self.tight}
        tight &= {it.node_id for it in record.members if it.state is MemberState.UP}
        unfinished = world.unfinished(record)
        return [
            partition
            for partition, (owners, move) in enumerate(
                zip(record.owners, record.moves, strict=True)
            )
            if move or partition in unfinished
            if not tight.intersection(move.next_owners if move else tight).difference(owners)
        ]

    def _report(self, text: str) -> None:
        self._world.history.report(Rule.ROOM, b"", text)

"""With regions, answers reach their level, and reads see the writes that their level promises.

Rules, for the replicas that an answer names:
    - They reach its level. A fallback member stands in for an owner of its own region.
    - Those of a read at ``LOCAL_QUORUM`` are all in the caller's region.

Rules, for each write that was acknowledged by some kind of quorum, and was not sloppy:
    - A read that begins later knows it, if ``Level.sees`` says so.
    - If it had no context, such a read does not show what a read at the write's own level had to
      know when the write began.
    - The owners that lack it never suffice for such a read. That is checked in their stores, when
      it is acknowledged and whenever its partition gets a new version, so it needs no lucky read.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from dynamokv.records.keys import partition_of
from dynamokv.ring.record import MemberState, RingRecord
from dynamokv.testing.simulation.process import Process
from dynamokv.types import SLOPPY, Consistency
from dynamokv.wire import messages as m
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.inspection import stored
from tests.simulation.campaign.levels import Level

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World

QUORUMS: Final = (
    Consistency.LOCAL_QUORUM,
    Consistency.EACH_QUORUM,
    Consistency.QUORUM,
    Consistency.ALL,
)


class Due(NamedTuple):
    """Writes that a read has to know, and writes that it may not show, as bits."""

    known: int = 0
    replaced: int = 0

    def plus(self, other: Due) -> Due:
        return Due(self.known | other.known, self.replaced | other.replaced)


class RegionalLevels:
    """The promises of one run. ``records``: by epoch, all that members have had."""

    def __init__(self, world: World, records: dict[int, RingRecord]) -> None:
        self._world = world
        self._history = world.history
        self._records = records
        self._made: defaultdict[bytes, dict[Level, Due]] = defaultdict(dict)

    def observe(self, user: Process, request: m.Message) -> Callable[[m.Message], None]:
        """A call begins."""
        if type(request) not in (m.GetRequest, m.PutRequest):
            return lambda _: None
        level = self._world.level_of(user, self._history.strict(request.level))
        rows = [user.state.ring.locate(name)[0] for name in request.names]
        return partial(self._on_answer, request, level, [(it, self._due(it, level)) for it in rows])

    def _due(self, row: bytes, read: Level) -> Due:
        """What a read that begins now is promised."""
        due = Due()
        for write, more in self._made[row].items():
            if read.level in QUORUMS and read.sees(write):
                due = due.plus(more)
        return due

    def _on_answer(
        self, request: m.Message, level: Level, dues: list[tuple[bytes, Due]], reply: m.Message
    ) -> None:
        if request.level in SLOPPY and getattr(reply, "sloppy", False):
            return  # it promises nothing of owners
        for at, (row, due) in enumerate(dues):
            if type(reply) is m.GetDone:
                self._count(row, level, reply)
                self._shown(row, level, due, reply.records[at])
            elif type(reply) is m.PutDone and (token := reply.contexts[at]):
                minted = self._history.of(row).named_by(token)
                # A write that a worker has lost, and found, is judged by ``lost_writes.py``.
                if minted is None or self._history.found.get((row, request.values[at], token)):
                    continue
                self._count(row, level, reply)
                if level.level in QUORUMS and self._world.plan.durable:
                    replaced = 0 if request.contexts and request.contexts[at] else due.known
                    # A dot entry replaces the write of a receipt, which only hints may have.
                    history = self._history.of(row)
                    saw = minted.saw & history.known(history.told_by(token))
                    self._promise(row, level, Due(saw | minted.bit, replaced))

    def _promise(self, row: bytes, write: Level, due: Due) -> None:
        self._made[row][write] = self._made[row].get(write, Due()).plus(due)
        self._check_stores(self._records[max(self._records)], row)

    def _shown(self, row: bytes, read: Level, due: Due, record: bytes) -> None:
        history = self._history.of(row)
        seen = history.seen(record)
        if due.known:
            self._world.happened[f"reads checked at {Consistency(read.level).name}"] += 1
        if missed := due.known & ~seen.known & ~history.collected:
            text = f"a read at {read} missed {history.labels(missed)}"
            self._history.report(Rule.QUORUM, row, text)
        if back := due.replaced & seen.present & ~history.collected:
            text = f"a read at {read} shows the replaced {history.labels(back)}"
            self._history.report(Rule.REPLACED, row, text)

    def _count(self, row: bytes, level: Level, done: m.PutDone | m.GetDone) -> None:
        world, record, partition = self._world, self._records[done.epoch], partition_of(row)
        regions, move = world.region_of, record.moves[partition]
        owners = {*record.owners[partition], *(move.next_owners if move else ())}
        counted = owners.intersection(done.replicas)
        is_regional_read = level.region and type(done) is m.GetDone
        is_abroad = is_regional_read and {regions[it] for it in done.replicas} != {level.region}
        if is_abroad or not level.is_met_in(record, partition, counted, regions):
            text = (
                f"a {type(done).__name__} at {level} names {self._names(done.replicas)}, and the "
                f"owners in epoch {done.epoch} are {self._names(owners)}"
            )
            self._history.report(Rule.QUORUM, row, text)
        world.happened["casting votes"] += (
            level.level == Consistency.QUORUM and not move and 2 * len(counted) == len(owners)
        )

    def check_stores(self, record: RingRecord, *, changed_after: int = -1) -> None:
        """Look at the rows of all partitions that have changed after an epoch."""
        for row in self._made:
            if record.versions[partition_of(row)] > changed_after:
                self._check_stores(record, row)

    def _check_stores(self, record: RingRecord, row: bytes) -> None:
        world, history, partition = self._world, self._history.of(row), partition_of(row)
        if any(kind.damages for kind in world.plan.kinds):
            return  # a member may lack what it has acknowledged, and then counts in no quorum
        living = {it.node_id for it in record.members if it.state is not MemberState.LOST}
        known = {
            member.state.node_id: history.seen(stored(member, row)).known | history.collected
            for member in world.members()
            if member.state.node_id in living
        }
        reads = [Level(Consistency.QUORUM), Level(Consistency.EACH_QUORUM)]
        reads += [Level(Consistency.LOCAL_QUORUM, region) for region in world.regions]
        for read in reads:
            due = self._due(row, read).known
            if not any(due & ~bits for bits in known.values()):
                continue
            for minted in history.minted:
                lacking = [it for it, bits in known.items() if due & minted.bit & ~bits]
                if lacking and read.is_met_in(record, partition, lacking, world.region_of):
                    text = (
                        f"in epoch {record.epoch}, a read at {read} could miss {minted.label}: "
                        f"{self._names(lacking)} lack it"
                    )
                    self._history.report(Rule.ACKNOWLEDGED, row, text)
                    return

    def _names(self, members: Collection[bytes]) -> str:
        lives = self._world.process_manager
        return " ".join(sorted({it.name for it in lives if it.state.node_id in members}))

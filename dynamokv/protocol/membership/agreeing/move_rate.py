"""Move rate: how fast partitions move, and when the last one will have arrived.

An operator who adds or removes a member wants to know how long that takes, so ``status()`` shows
both figures. A move is first *copying*, and then *joint*, while old and new owners serve together.
Every member sees these phases in the topology, so each estimates the rate by itself. An average
since the start would hide a stall. So the rate covers only the time since the oldest of the last 16
topology changes. The rate thus follows a change of pace, and falls while the moves stand still.

The topology has only the moves that have begun. Others are *waiting*: for room, for a member, or
for their turn (``ring/admission.py``). The estimate has to include them, so each member runs the
planner itself to find them.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Set
from typing import Final

from dynamokv.ports import Clock
from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.ring.record import MovePhase, PartitionMove, RingRecord
from dynamokv.ring.record_plan import Moves, plan_moves
from dynamokv.types import NodeId
from dynamokv.util.classes import NamedTuple

STEPS: Final = 16
"""The number of topology changes over which the rate is measured. Unlike a fixed time, a number of
changes suits both small and large partitions.
"""

JOINT_WORK: Final = 1 / 8
"""The share of a move's work that is left when it becomes joint: the comparison of the copies."""


class _CachedPlan(NamedTuple):
    """All moves, begun or not, as planned for this record while these members were up."""

    record: RingRecord
    up: frozenset[NodeId]
    moves: Moves


class MoveRate:
    """The progress of all moves of the ring, in partitions."""

    def __init__(self, ring: RingMap, clock: Clock) -> None:
        self._ring = ring
        self._clock = clock
        self._moves: tuple[PartitionMove | None, ...] = ()  # those of the present topology
        # For each topology that has brought progress: its time, and all work done until then.
        self._steps: deque[tuple[float, float]] = deque(maxlen=STEPS)
        self._plan: _CachedPlan | None = None

    def on_topology_changed(self, _: frozenset[int]) -> None:
        topology = self._ring.topology
        now = self._clock.monotonic()
        before = self._moves
        self._moves = topology.moves if topology is not None else ()
        # Start a new measurement when the first moves begin, and when the last have ended.
        if topology is None or not any(before) or not any(self._moves):
            self._steps.clear()
            self._steps.append((now, 0.0))
        elif done := sum(_work_done(it, topology, p) for p, it in enumerate(before) if it):
            self._steps.append((now, self._steps[-1][1] + done))

    def waiting(self, up: Set[NodeId]) -> Moves:
        """The moves that have yet to begin. Planning takes so long that it delays requests, so a
        plan is reused for as long as partitions move among the same members."""
        record = self._ring.record
        plan = self._plan
        if plan is None or plan.up != up or not _is_same_change(plan.record, record):
            moves = begun(record) | plan_moves(record, up)
            self._plan = plan = _CachedPlan(record, frozenset(up), moves)
        # Leave out the moves that are under way, and those that have ended since the plan was made.
        old, _, moves = plan
        return {
            p: following
            for p, following in moves.items()
            if not record.moves[p] and record.owners[p] == old.owners[p]
        }

    def per_second(self) -> float | None:
        """Partitions per second; None until some move has made progress."""
        if len(self._steps) < 2:
            return None
        began, first = self._steps[0]
        _, last = self._steps[-1]
        seconds = self._clock.monotonic() - began
        return (last - first) / seconds if seconds > 0 else None

    def seconds_left(self, waiting: int = 0) -> float | None:
        """The time until all moves have ended, at the present rate. ``waiting`` is the number of
        moves that have not begun."""
        rate = self.per_second()
        return (waiting + sum(map(_work, filter(None, self._moves)))) / rate if rate else None


def begun(record: RingRecord) -> Moves:
    """The moves of a record."""
    return {partition: move.next_owners for partition, move in enumerate(record.moves) if move}


def _is_same_change(old: RingRecord, record: RingRecord) -> bool:
    """Whether ``record`` is the same as ``old``, or a later step of the same change."""
    is_alike = record.has_same_layout(old)
    return record is old or (is_alike and any(record.moves))


def _work(move: PartitionMove) -> float:
    """The work that is left of a move, where a whole move counts as 1."""
    return 1.0 if move.phase is MovePhase.COPYING else JOINT_WORK


def _work_done(move: PartitionMove, after: RingRecord, partition: int) -> float:
    """How far a move has advanced in this record. An abort is no progress."""
    following = after.moves[partition]
    if following is not None and following.began == move.began:
        return max(0.0, _work(move) - _work(following))
    return _work(move) if after.owners[partition] == move.next_owners else 0.0

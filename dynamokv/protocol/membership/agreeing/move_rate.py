"""Move rate: how fast partitions move, and when the last one will have arrived.

``status()`` shows both. A move is first *copying*, and then *joint*, while old and new owners serve
together. Every member sees these phases in the topology, so each estimates the rate by itself. The
rate is that of the last steps, up to now. So it follows a change of pace, and falls while the moves
stand still.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from dynamokv.ports import Clock
from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.ring.record import MovePhase, PartitionMove

STEPS: Final = 16
"""Topology changes over which the rate is measured. A count suits partitions of any size."""

JOINT_WORK: Final = 1 / 8
"""The share of a move's work that is left when it becomes joint: the comparison of the copies."""


class MoveRate:
    """The progress of all moves of the ring, in partitions."""

    def __init__(self, ring: RingMap, clock: Clock) -> None:
        self._ring, self._clock = ring, clock
        self._left = 0.0  # the work that is left; a whole move counts as 1
        # For each topology that has brought progress: its time, and all work done until then.
        self._steps: deque[tuple[float, float]] = deque(maxlen=STEPS)

    def on_topology_changed(self, _: frozenset[int]) -> None:
        topology, now = self._ring.topology, self._clock.monotonic()
        moves = topology.moves if topology is not None else ()
        before, self._left = self._left, sum(map(_work, filter(None, moves)))
        if not before or not self._left:  # moves begin, or all have ended
            self._steps.clear()
            self._steps.append((now, 0.0))
        elif self._left < before:
            self._steps.append((now, self._steps[-1][1] + before - self._left))

    def per_second(self) -> float | None:
        """Partitions per second; None until one has made a step."""
        if len(self._steps) < 2:
            return None
        (began, first), (_, last) = self._steps[0], self._steps[-1]
        seconds = self._clock.monotonic() - began
        return (last - first) / seconds if seconds > 0 else None

    def seconds_left(self) -> float | None:
        """Until all moves have ended, at the present rate."""
        rate = self.per_second()
        return None if rate is None else self._left / rate


def _work(move: PartitionMove) -> float:
    return 1.0 if move.phase is MovePhase.COPYING else JOINT_WORK

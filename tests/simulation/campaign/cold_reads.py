"""Cold reads: rows that are not in memory, so that their requests wait, and overtake each other.

The gate that holds these requests is production code. Only the page cache is simulated.
"""

from __future__ import annotations

from functools import partial
from random import Random
from typing import TYPE_CHECKING, Final

from dynamokv.runtime.cold_reads.gate import ColdReadGate
from dynamokv.testing.simulation.chance import Delay
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import MILLISECOND, nanoseconds

if TYPE_CHECKING:
    from tests.simulation.campaign.machines import Machines

TAIL: Final = 3
"""Of the latency of a read: most are quick."""


class RandomPageCache:
    """The ``RowSource`` of one member. During the chaos, any row may be cold at any time."""

    def __init__(self, world: Machines, process: Process) -> None:
        self._world, self._process = world, process
        self._random = Random(f"{world.plan.seed} cold reads {process.number}")
        self._latency = Delay(self._random, 0, world.plan.cold_read_ms * MILLISECOND, TAIL)
        self._fetching: list[bytes] = []
        self._gate = ColdReadGate(
            process.member_state,
            process.executor,
            self,
            lambda seconds, action: process.later(nanoseconds(seconds), action),
        )
        process.committer.read_waits = self._gate.disk_waits
        self._gate.arm()

    def is_cached(self, _: bytes, /) -> bool:
        return not self._world.chaos or self._random.random() >= self._world.plan.cold_share

    def fetch(self, key: bytes, /) -> None:
        hang = self._process.machine.read_hang
        self._world.happened.update({"cold reads": 1, "cold reads that hung": int(hang.is_on)})
        self._fetching.append(key)
        self._process.after_disk(hang, self._latency.sample(), partial(self._on_fetched, key))

    def _on_fetched(self, key: bytes) -> None:
        self._world.happened["cold reads that overtook another"] += key != self._fetching[0]
        self._fetching.remove(key)
        self._gate.on_fetched([key])

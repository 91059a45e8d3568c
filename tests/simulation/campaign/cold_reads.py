"""Cold reads: rows that are not in memory, so that their requests wait, and overtake each other.

The gate that holds these requests is production code. Only the page cache is simulated.
"""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING, Final

from dynamokv.runtime.working_set.rows import _OWN, _within
from dynamokv.testing.simulation.chance import Delay
from dynamokv.testing.simulation.cold_disk import ColdDisk
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.schedule import MILLISECOND

if TYPE_CHECKING:
    from tests.simulation.campaign.machines import Machines

TAIL: Final = 3
"""Of the latency of a read: most are quick."""


def cold_disk(world: Machines, machine: Machine) -> ColdDisk:
    """A disk on which, during the chaos, any row may be cold at any time."""
    random = Random(f"{world.plan.seed} cold reads {world.happened['starts']}")

    def is_cold(key: bytes) -> bool:
        if not world.chaos or random.random() >= world.plan.cold_share:
            return False
        if _within(_OWN, key):
            return False  # They are loaded before the start, which waits only for damaged ones.
        hangs = machine.read_hang.is_on
        world.happened.update({"cold reads": 1, "cold reads that hung": int(hangs)})
        return True

    latency = Delay(random, 0, world.plan.cold_read_ms * MILLISECOND // 2, TAIL)
    return ColdDisk(is_cold, latency, polls=random.random() < 0.5)

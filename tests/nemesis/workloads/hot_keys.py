"""Hot keys: a few keys are read again and again, and seldom written, so that members hold read
leases, and others borrow. The checkers are those of other keys: a local read gets no allowance.
"""

from __future__ import annotations

import asyncio
from typing import ClassVar

from tests.nemesis.caller import FAILED
from tests.nemesis.workloads.quorum_keys import QuorumKeys
from tests.nemesis.workloads.registers import Registers
from tests.nemesis.workloads.sets import Sets

READS = 25
PAUSE_SECONDS = 0.015
"""The reads of each key in a turn, and the time between them. A stale copy may last only for a part
of a lease, so each process has to read each key all the time."""
WRITE_SHARE = 0.5
"""Of the turns."""


class Hot:
    """A mixin that makes a workload read-heavy. Each turn reads the keys many times, and some turns
    also run the workload's own turn, which writes. List it first among the base classes."""

    keys = 2
    tasks = 1
    rest_seconds = PAUSE_SECONDS

    async def turn(self, caller):
        calls = [self.quiet_turn(caller)]
        if caller.random.random() < WRITE_SHARE:
            calls.append(super().turn(caller))
        await asyncio.gather(*calls)

    async def quiet_turn(self, caller):
        await asyncio.gather(*(self._keep_reading(caller, key) for key in caller.keys(self.keys)))

    async def _keep_reading(self, caller, key):
        with caller.repeating() as reader:
            for _ in range(READS):
                if await self.read(reader, key) is FAILED:
                    return await caller.rest(READS * PAUSE_SECONDS)
                await caller.rest(PAUSE_SECONDS)


class HotKeys(Hot, QuorumKeys):
    name = "hot keys"
    needed: ClassVar = {"writes": 10, "reads": 200}


class HotRegisters(Hot, Registers):
    name = "hot registers"
    needed: ClassVar = {"writes": 10, "reads": 200}


class HotSets(Hot, Sets):
    name = "hot sets"
    needed: ClassVar = {"adds": 5, "reads": 200}

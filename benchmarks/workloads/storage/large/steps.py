"""The steps in the life of the large ring. One that resets the meters is measured from there."""

from __future__ import annotations

import asyncio
import time
from typing import Final

import dynamokv
from benchmarks.harness import calls
from benchmarks.workloads.storage.large.member import LargeMember
from benchmarks.workloads.storage.large.ring import LargeRing, cause_of
from benchmarks.workloads.storage.large.values import DELETED
from dynamokv import backup

CHANGED_KEYS: Final = 1000
"""Overwritten just before the kill, and during the outage that is repaired."""

LISTED: Final = frozenset(calls.names(100, "setting"))
TRICKLE: Final = calls.names(100, "document")
"""Each is written once a second while deleted space returns."""

SHRUNK: Final = 0.7
"""The share of its size that a member may keep when half of the keys are deleted."""


class Life:
    """The steps, as methods.

    Attributes:
        suspects: the keys that the last step has put at risk.
        shrunk: the largest share of its size that a member has kept after ``delete``.
    """

    def __init__(self, ring: LargeRing, shrink_seconds: float) -> None:
        self._ring, self._shrink_seconds = ring, shrink_seconds
        self.suspects: list[int] = []
        self.shrunk = 1.0

    async def load(self) -> None:
        ring = self._ring
        # First, so that the small bucket ends up in the tables, among the large one.
        bucket = ring.client.bucket("settings")
        (await bucket.batch_put([(key, 1) for key in LISTED])).raise_for_errors()
        await ring.write(range(len(ring.versions)))

    async def kill(self) -> None:
        await self._change_some()
        await self._restart(await self._ring.kill("c"))

    async def repair(self) -> None:
        ring = self._ring
        address = await ring.kill("c")
        await ring.each(LargeMember.allow_hints, allowed=False)
        await self._change_some()
        assert "hints" not in await ring.unfinished()
        await self._restart(address)
        await ring.settle()
        await ring.each(LargeMember.allow_hints, allowed=True)

    async def _change_some(self) -> None:
        self.suspects = self._ring.sample(CHANGED_KEYS)
        await self._ring.write(self.suspects)

    async def _restart(self, address: str) -> None:
        await self._ring.settle("compaction")
        await self._ring.reset_meters()
        await self._ring.start("c", address=address)

    async def listing(self) -> None:
        keys = self._ring.client.bucket("settings").keys()
        calls.check(sorted([key async for key in keys]), sorted(LISTED))

    async def delete(self) -> None:
        ring, before = self._ring, self._ring.sizes()
        await ring.write(range(0, len(ring.versions), 2), delete=True)
        began = due = time.monotonic()
        async with asyncio.TaskGroup() as puts:
            while self.shrunk > SHRUNK and due - began < self._shrink_seconds:
                for key in TRICKLE:
                    puts.create_task(self._put_document(key))
                    due += 1 / len(TRICKLE)
                    await asyncio.sleep(due - time.monotonic())
                self.shrunk = max(size / before[name] for name, size in ring.sizes().items())
                ring.doing = f"{self.shrunk:.2f} of the size {due - began:.0f} s after the deletes"

    async def _put_document(self, key: str) -> None:
        try:
            await self._ring.client.put(key, calls.VALUE)
        except dynamokv.DynamoKVError as error:
            self._ring.failures[cause_of(error)] += 1

    async def overwrite(self) -> None:
        ring = self._ring
        await ring.write([at for at, version in enumerate(ring.versions) if version != DELETED])

    async def replace(self) -> None:
        await self._ring.start("d", replace=await self._ring.kill("b", wipe=True))

    async def join(self) -> None:
        await self._ring.start("e")

    async def backup(self) -> None:
        ring = self._ring
        client = await ring.spawn(dynamokv.connect, ring.seeds)
        await client.run(backup.create, ring.data / "backup")
        await client.stop()

    async def restore(self) -> None:
        ring = self._ring
        await ring.client.aclose()
        await asyncio.gather(*(ring.kill(name, wipe=True) for name in ring.members))
        await ring.found()
        await ring.reset_meters()
        ring.doing = "restore"
        client = await ring.spawn(dynamokv.connect, ring.seeds)
        await client.run(backup.restore, ring.data / "backup")
        await client.stop()

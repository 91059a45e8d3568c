"""Local copies: a ``get`` sees each write that was acknowledged more than ``max_stale`` ago, and
the writes of its own process at once. It also sees each put that an earlier ``get`` of its process
returned after the acknowledgement. A run in which no copy answered has shown nothing, and fails.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import ClassVar

from tests.nemesis.caller import FAILED
from tests.nemesis.clock import RATE_RATIO
from tests.nemesis.history import grouped
from tests.nemesis.workloads.states import Writes, change
from tests.nemesis.workloads.workload import Finding, Workload

KEYS = 6
MAX_STALE_SECONDS = 0.5
"""Shorter than every fault."""
STALE_SECONDS = MAX_STALE_SECONDS * RATE_RATIO
"""The same in true time, because ``max_stale`` is measured by clocks whose rates are wrong."""
WRITE_SHARE = 0.1


class LocalCopies(Workload):
    name = "local copies"
    rest_seconds = 0.08
    needed: ClassVar = {"hits": 200, "writes": 30}

    async def turn(self, caller):
        key = caller.key(among=KEYS)
        if caller.random.random() < WRITE_SHARE:
            await self.probe(caller, key)
        await self.read(caller, key)

    async def quiet_turn(self, caller):
        await self.read(caller, caller.key(among=KEYS))
        await caller.rest(MAX_STALE_SECONDS)

    async def probe(self, caller, key):
        # A write through a bucket without copies is one of this process, too.
        max_stale = caller.random.choice((MAX_STALE_SECONDS, None))
        bucket = caller.kv.bucket(self.name, max_stale=max_stale)
        return await change(caller, key, bucket) is not FAILED

    async def read(self, caller, key):
        bucket = caller.kv.bucket(self.name, max_stale=MAX_STALE_SECONDS)
        return await caller.call(key, "get", None, _get(bucket, key))

    def check(self, calls, counts):
        writes = Writes(calls)
        by_process = grouped(calls, lambda call: call.process)
        own_writes = {process: Writes(own) for process, own in by_process.items()}
        returned = {process: _returned(own, writes) for process, own in by_process.items()}
        counts["writes"] += len(writes.acknowledged)
        for get in (call for call in calls if call.action == "get" and call.ok):
            state = get.result["values"]
            counts["hits" if get.result["hit"] else "other gets"] += 1
            if findings := list(writes.invented(state, get)):
                yield from findings
                continue
            for write, text in (
                (writes.last_before(get.begin - STALE_SECONDS), "is older than max_stale"),
                (own_writes[get.process].last_before(get.begin), "misses a write of its process"),
                (returned[get.process].last_before(get.begin), "goes back"),
            ):
                if writes.is_before(state, get, write):
                    yield Finding(f"a copy {text}", (*map(writes.puts.get, state), write, get))


def _returned(calls, writes):
    """The puts that the gets among these calls have returned after their acknowledgement. Each
    ends with the first such get."""
    found = {}
    gets = [call for call in calls if call.action == "get" and call.ok]
    for get in sorted(gets, key=lambda call: call.end):
        for put in filter(None, map(writes.puts.get, get.result["values"])):
            if put.ok and put.end < get.end:
                found.setdefault(put.argument, replace(put, end=get.end))
    return Writes(found.values())


async def _get(bucket, key):
    """A get during which the loop has not run cannot have asked the ring. Hits in threads are not
    recognised."""
    rounds = []
    asyncio.get_running_loop().call_soon(rounds.append, None)
    value = await bucket.get(key)
    return {"values": [] if value is None else [value], "hit": not rounds}

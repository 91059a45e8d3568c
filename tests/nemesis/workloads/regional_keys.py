"""Ordinary keys at ``LOCAL_QUORUM`` and ``EACH_QUORUM``, mixed on the same keys.

Each call has a *scope*: the region of its caller at ``LOCAL_QUORUM``, or all regions. Two calls
*meet* if their scopes share a region. A read returns each earlier write that it meets, or a write
that replaced it. A put replaces each earlier write that it meets, and others may stay as siblings.
The last read of each key is at ``EACH_QUORUM``, so it shows that no region's writes are lost.
"""

from __future__ import annotations

import asyncio
from typing import ClassVar

from tests.nemesis.caller import FAILED
from tests.nemesis.workloads.quorum_keys import BURST_MAX, invented
from tests.nemesis.workloads.workload import Finding, Workload

ALL_REGIONS = "all regions"
LOCAL_SHARE = 0.8
"""Of the turns."""


def scope_of(call):
    """The argument of a read is its scope, and that of a write its value and its scope."""
    return call.argument if call.action == "read" else call.argument[1]


def _meet(one, other):
    scopes = {scope_of(one), scope_of(other)}
    return len(scopes) == 1 or ALL_REGIONS in scopes


def _level(scope):
    return "EACH_QUORUM" if scope == ALL_REGIONS else "LOCAL_QUORUM"


class RegionalKeys(Workload):
    """Plain puts."""

    name = "regional keys"
    keys = 8
    tasks = 1
    rest_seconds = 0.1
    needed: ClassVar = {
        "writes at LOCAL_QUORUM": 60,
        "reads at LOCAL_QUORUM": 60,
        "writes at EACH_QUORUM": 10,
        "reads at EACH_QUORUM": 10,
    }

    async def turn(self, caller):
        is_local = caller.random.random() < LOCAL_SHARE
        scope = caller.async_kv.config.region if is_local else ALL_REGIONS
        key, size = caller.key(among=self.keys), caller.random.randint(1, BURST_MAX)
        actions = caller.random.choices((self.read, self._write), k=size)
        await asyncio.gather(*(action(caller, key, scope) for action in actions))

    async def probe(self, caller, key):
        return await self._write(caller, key, ALL_REGIONS) is not FAILED

    async def read(self, caller, key, scope=ALL_REGIONS):
        return await caller.call(key, "read", scope, self._values(caller.kv, key, _level(scope)))

    async def _write(self, caller, key, scope):
        value = caller.unique()
        stored = self._store(caller.kv, key, value, _level(scope))
        return await caller.call(key, "write", (value, scope), stored)

    async def _values(self, kv, key, level):
        return list((await kv.bucket(self.name).read(key, consistency=level)).values)

    async def _store(self, kv, key, value, level):
        await kv.bucket(self.name).put(key, value, consistency=level)

    def check(self, calls, counts):
        writes = {call.argument[0]: call for call in calls if call.action == "write"}
        served = [call for call in calls if call.ok]
        counts.update(f"{call.action}s at {_level(scope_of(call))}" for call in served)
        for read in (call for call in served if call.action == "read"):
            if findings := list(invented(read, writes)):
                yield from findings
                continue
            earlier = (write for write in writes.values() if write.latest_effect < read.begin)
            if before := [write for write in earlier if _meet(write, read)]:
                yield from self._lost(read, [writes[value] for value in read.result], before)

    def _lost(self, read, shown, before):
        """``shown`` are the writes that a read returned, ``before`` those that it has to know."""
        last = max(before, key=lambda write: write.begin)
        if all(write.latest_effect < last.begin for write in shown):
            yield Finding("an acknowledged write is lost", (*shown, last, read))
            return
        for old in shown:
            for new in before:
                if old.latest_effect < new.begin and _meet(old, new):
                    yield Finding("a value that was replaced is back", (old, new, read))
                    return


class RegionalSets(RegionalKeys):
    """Sets that grow by ``update``. No write replaces what it has not seen, so each one counts."""

    name = "regional sets"
    rest_seconds = 0.2
    needed: ClassVar = {what: count // 2 for what, count in RegionalKeys.needed.items()}

    async def _values(self, kv, key, level):
        return await kv.bucket(self.name, resolver="union").get(key, [], consistency=level)

    async def _store(self, kv, key, value, level):
        sets = kv.bucket(self.name, resolver="union")
        await sets.update(key, lambda values: [*values, value], default=[], consistency=level)

    def _lost(self, read, shown, before):
        values = set(read.result)
        if missing := [write for write in before if write.argument[0] not in values]:
            yield Finding("an acknowledged write is lost", (*missing[:5], read))

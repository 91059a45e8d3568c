"""Ordinary keys at ``QUORUM``, without fallback replicas, as the manual promises them.

A read returns each write that was acknowledged before it began, or a write that replaced it. Reads
may go back during a write, and concurrent writes may stay as siblings: neither is a finding.
"""

from __future__ import annotations

import asyncio
from typing import ClassVar

from tests.nemesis.caller import FAILED
from tests.nemesis.history import with_earlier
from tests.nemesis.workloads.workload import Finding, Workload

BURST_MAX = 4


class QuorumKeys(Workload):
    """Plain puts: each replaces all that was acknowledged before it."""

    name = "quorum keys"
    keys = 24
    tasks = 1
    rest_seconds = 0.15
    needed: ClassVar = {"writes": 60, "reads": 60}

    async def turn(self, caller):
        key, size = caller.key(among=self.keys), caller.random.randint(1, BURST_MAX)
        actions = caller.random.choices((self.read, self._write), k=size)
        await asyncio.gather(*(action(caller, key) for action in actions))

    async def probe(self, caller, key):
        return await self._write(caller, key) is not FAILED

    async def read(self, caller, key):
        return await caller.call(key, "read", None, self._values(caller.kv, key))

    async def _write(self, caller, key):
        value = caller.unique()
        return await caller.call(key, "write", value, self._store(caller.kv, key, value))

    async def _values(self, kv, key):
        return list((await kv.bucket(self.name).read(key)).values)

    async def _store(self, kv, key, value):
        await kv.bucket(self.name).put(key, value)

    def check(self, calls, counts):
        writes = {call.argument: call for call in calls if call.action == "write"}
        acknowledged = [call for call in writes.values() if call.ok]
        reads = [call for call in calls if call.action == "read" and call.ok]
        counts["writes"] += len(acknowledged)
        counts["reads"] += len(reads)
        before = []
        for read, ended in with_earlier(reads, acknowledged):
            before += ended
            if findings := list(invented(read, writes)):
                yield from findings
            elif before:
                yield from self._lost(read, [writes[value] for value in read.result], before)

    def _lost(self, read, shown, before):
        """``shown`` are the writes that a read returned, ``before`` those that it has to know."""
        last = max(before, key=lambda write: write.begin)
        replaced = [write for write in shown if write.latest_effect < last.begin]
        if len(replaced) == len(shown):
            yield Finding("an acknowledged write is lost", (*replaced, last, read))
        elif replaced:
            yield Finding("a value that was replaced is back", (*replaced, last, read))


class QuorumSets(QuorumKeys):
    """Sets that grow by ``update``. No write replaces what it has not seen, so each one counts."""

    name = "quorum sets"
    rest_seconds = 0.3
    needed: ClassVar = {"writes": 30, "reads": 30}

    async def _values(self, kv, key):
        return await kv.bucket(self.name, resolver="union").get(key, [])

    async def _store(self, kv, key, value):
        sets = kv.bucket(self.name, resolver="union")
        await sets.update(key, lambda values: [*values, value], default=[])

    def _lost(self, read, shown, before):
        values = set(read.result)
        if missing := [write for write in before if write.argument not in values]:
            yield Finding("an acknowledged write is lost", (*missing[:5], read))


def invented(read, writes):
    for value in read.result:
        write = writes.get(value)
        if write is None or write.begin > read.end:
            yield Finding("a value was read that no call had written", (read,))
        elif write.refused:
            yield Finding("a write that was said not to be applied was read", (write, read))

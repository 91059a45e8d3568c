"""Caches: buckets with ``evict=True``, whose keys together are larger than the bound of a member.

A key may be missing at any time. But an eviction is a delete, so it uncovers no older value, and an
atomic value that was found missing never returns.
"""

from __future__ import annotations

import asyncio
from typing import ClassVar

from tests.nemesis.workloads.quorum_keys import QuorumKeys
from tests.nemesis.workloads.workload import Finding

VALUE_BYTES = 64 << 10
READS = 3
"""Of other keys, in each turn. So a key that was evicted is read several times before its next
write."""


class Cache(QuorumKeys):
    """The keys are never replaced by new ones: the evicted ones would then be those that no call
    reads."""

    name = "cache"
    keys = 512
    tasks = 2
    rest_seconds = 0.15
    needed: ClassVar = {"writes": 60, "reads": 60, "misses after a write": 10}

    async def turn(self, caller):
        # Skewed, so that some keys are overwritten often, and others are evicted.
        key, *others = (str(int(caller.random.random() ** 2 * self.keys)) for _ in range(1 + READS))
        await asyncio.gather(self._write(caller, key), *(self.read(caller, it) for it in others))

    async def _write(self, caller, key):
        value = caller.unique()
        padded = [value, caller.random.randbytes(VALUE_BYTES)]
        return await caller.call(key, "write", value, self._store(caller.kv, key, padded))

    async def _values(self, kv, key):
        return [value for value, _ in (await kv.bucket(self.name, evict=True).read(key)).values]

    async def _store(self, kv, key, value):
        await kv.bucket(self.name, evict=True).put(key, value)

    def check(self, calls, counts):
        ends = [call.end for call in calls if call.action == "write" and call.ok]
        misses = [call for call in calls if call.action == "read" and call.ok and not call.result]
        counts["misses after a write"] += sum(miss.begin > min(ends) for miss in misses if ends)
        yield from super().check(calls, counts)

    def _lost(self, read, shown, before):
        last = max(before, key=lambda write: write.begin)
        if replaced := [write for write in shown if write.latest_effect < last.begin]:
            yield Finding("a value that was replaced is back", (*replaced, last, read))


class AtomicCache(Cache):
    name = "atomic cache"

    async def _values(self, kv, key):
        found = await kv.atomic(self.name, evict=True).get(key)
        return [] if found is None else [found[0]]

    async def _store(self, kv, key, value):
        await kv.atomic(self.name, evict=True).put(key, value)

    def check(self, calls, counts):
        yield from list(super().check(calls, counts)) or _returned(calls)


def _returned(calls):
    """Each value is written once. So all calls between two that show a value show it too."""
    answered = sorted((call for call in calls if call.ok), key=lambda call: call.end)
    shown = [(call, call.result if call.action == "read" else [call.argument]) for call in answered]
    firsts = {}
    for at, (last, values) in enumerate(shown):
        if not values:
            continue
        since, first = firsts.setdefault(values[0], (at, last))
        for call, others in shown[since:at]:
            if others != values and first.end < call.begin and call.end < last.begin:
                what = "replaced" if others else "evicted"
                yield Finding(f"a value that was {what} is back", (first, call, last))
                return

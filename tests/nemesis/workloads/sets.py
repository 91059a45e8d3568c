"""Sets: an acknowledged add stays until it is discarded, and a discarded item does not return
unless it is added again. Of an add and a discard that overlap, either may win.
"""

from __future__ import annotations

import asyncio
from typing import ClassVar

from tests.nemesis.caller import FAILED
from tests.nemesis.history import grouped
from tests.nemesis.workloads.workload import Finding, Workload

BURST_MAX = 3


class Sets(Workload):
    name = "sets"
    keys = 8
    tasks = 1
    rest_seconds = 0.3
    needed: ClassVar = {"adds": 30, "discards": 10, "reads": 30}

    async def turn(self, caller):
        """Add new items, and discard or add again some that a read has shown."""
        key = caller.key(among=self.keys)
        if (items := await self.read(caller, key)) is FAILED:
            items = []
        changes = []
        for _ in range(caller.random.randint(1, BURST_MAX)):
            if items and caller.random.random() < 0.6:
                action = caller.random.choice(("discard", "discard", "add"))
                changes.append(self._change(caller, key, action, caller.random.choice(items)))
            else:
                changes.append(self._change(caller, key, "add", caller.unique()))
        await asyncio.gather(*changes)

    async def probe(self, caller, key):
        return await self._change(caller, key, "add", caller.unique()) is not FAILED

    async def read(self, caller, key):
        async def get():
            return sorted(await caller.kv.sets(self.name).get(key))

        return await caller.call(key, "get", None, get())

    async def _change(self, caller, key, action, item):
        async def change():
            await getattr(caller.kv.sets(self.name), action)(key, item)

        return await caller.call(key, action, item, change())

    def check(self, calls, counts):
        reads = [call for call in calls if call.action == "get" and call.ok]
        changes = [call for call in calls if call.action != "get" and not call.refused]
        counts["reads"] += len(reads)
        counts.update(f"{call.action}s" for call in changes if call.ok)
        by_item = grouped(changes, lambda call: call.argument)
        for read in reads:
            shown = set(read.result)
            for item in sorted(shown.union(by_item)):
                begun = [call for call in by_item.get(item, ()) if call.begin < read.end]
                yield from _judged(item in shown, begun, read)


def _judged(is_shown, changes, read):
    """One item in one read. The change that explains it must not have a later, opposite one."""
    action = "add" if is_shown else "discard"
    causes = [call for call in changes if call.action == action]
    if is_shown and not causes:
        yield Finding("an item was read that no call had added", (read,))
        return
    for other in changes:
        is_known = other.action != action and other.latest_effect < read.begin
        if is_known and all(cause.latest_effect < other.begin for cause in causes):
            text = "a discarded item is back" if is_shown else "an acknowledged add is lost"
            yield Finding(text, (*causes[-3:], other, read))
            return

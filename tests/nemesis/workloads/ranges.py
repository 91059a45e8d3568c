"""Ranges of ordered buckets at ``QUORUM``, beside puts and deletes without fallback replicas.

A key of the history is a partition key. A write is *replaced* for a range if a later write of its
item was acknowledged before that range began. The checker demands:
    - The sort keys are in order, each once, within the bounds, and no more than the limit.
    - Each item shown comes from a put that had begun, and was neither refused nor replaced.
    - An item that was put before the range is only missing after a delete that is not replaced.
      That holds up to the last key of a range that has reached its limit, and else up to its bound.

A range is no snapshot, so each item is judged alone. A range that failed is not judged.
"""

from __future__ import annotations

import asyncio
from typing import ClassVar

from tests.nemesis.caller import FAILED
from tests.nemesis.history import grouped
from tests.nemesis.workloads.workload import Finding, Workload

SORT_KEYS = tuple(f"{number:02}" for number in range(64))
"""Enough for a second page, and so few that each is often deleted and put again."""
LIMITS = (1, 3, 10)
BURST_MAX = 4
DELETE_SHARE = 0.3
OPTION_SHARE = 0.3
"""Of the ranges, those that have any one option."""


class Ranges(Workload):
    name = "ranges"
    keys = 4
    tasks = 1
    rest_seconds = 0.3
    needed: ClassVar = {"ranges": 30, "items that had to be shown": 60, "deletes": 10}

    async def turn(self, caller):
        key, random = caller.key(among=self.keys), caller.random
        writes = (
            (self._delete if random.random() < DELETE_SHARE else self._put)(caller, key, sort_key)
            for sort_key in random.sample(SORT_KEYS, random.randint(1, BURST_MAX))
        )
        action = random.choice(("keys", "items"))
        await asyncio.gather(*writes, self._range(caller, key, action, _draw_options(random)))

    async def probe(self, caller, key):
        return await self._put(caller, key, SORT_KEYS[0]) is not FAILED

    async def read(self, caller, key):
        return await self._range(caller, key, "items", {})

    async def _put(self, caller, key, sort_key):
        return await self._write(caller, key, "put", [sort_key, caller.unique()])

    async def _delete(self, caller, key, sort_key):
        return await self._write(caller, key, "delete", [sort_key])

    async def _write(self, caller, key, action, arguments):
        async def write():
            await getattr(self._bucket(caller, key), action)(*arguments)

        return await caller.call(key, action, arguments, write())

    async def _range(self, caller, key, action, options):
        async def listed():
            return [one async for one in getattr(self._bucket(caller, key), action)(**options)]

        return await caller.call(key, action, options, listed())

    def _bucket(self, caller, key):
        return caller.kv.bucket(self.name).ordered(key)

    def check(self, calls, counts):
        ranges = [call for call in calls if call.action in ("keys", "items") and call.ok]
        writes = [call for call in calls if call.action in ("put", "delete") and not call.refused]
        counts["ranges"] += len(ranges)
        counts.update(f"{call.action}s" for call in writes if call.ok)
        by_item = grouped(writes, lambda call: call.argument[0])
        for read in ranges:
            yield from _judged(read, by_item, counts)


def _draw_options(random):
    start, stop = sorted(random.sample(SORT_KEYS, 2))
    inside = random.choice(_selected(SORT_KEYS, start=start, stop=stop))
    options = {"start": start, "stop": stop, "prefix": inside[0], "after": inside}
    options |= {"limit": random.choice(LIMITS), "reverse": True}
    return {name: value for name, value in options.items() if random.random() < OPTION_SHARE}


def _selected(keys, prefix="", start="", stop=None, after=None, limit=None, reverse=False):
    """What a range returns if exactly these keys exist."""
    return [
        key
        for key in sorted(keys, reverse=reverse)
        if key.startswith(prefix)
        and start <= key
        and (stop is None or key < stop)
        and (after is None or (key < after if reverse else key > after))
    ][:limit]


def _judged(read, by_item, counts):
    rows = read.result if read.action == "items" else [[key] for key in read.result]
    keys, shown = [row[0] for row in rows], {row[0]: row for row in rows}
    if keys != _selected(shown, **read.argument):
        yield Finding("a range is out of order, or beyond its bounds or its limit", (read,))
        return
    covered = _selected({*by_item, *shown}, **read.argument | {"limit": None})
    if len(keys) == read.argument.get("limit"):
        del covered[covered.index(keys[-1]) + 1 :]
    for key in covered:
        begun = [call for call in by_item.get(key, ()) if call.begin < read.end]
        yield from _judged_item(shown.get(key), begun, read, counts)


def _judged_item(row, writes, read, counts):
    """``row`` has the sort key, and the value if the range has values. It is None if missing."""
    causes = [call for call in writes if _explains(call, row)]
    if row and not causes:
        yield Finding("an item was read that no call had put, or whose put was refused", (read,))
    elif before := [call for call in writes if call.latest_effect < read.begin]:
        last = max(before, key=lambda call: call.begin)
        standing = [call for call in writes if call.latest_effect >= last.begin]
        actions = {call.action for call in standing}
        counts["items that had to be shown"] += actions == {"put"}
        counts["items that had to be gone"] += actions == {"delete"}
        if not any(call in causes for call in standing):
            text = "a deleted or replaced item is back" if row else "a range skips an item"
            yield Finding(text, (*causes[-3:], last, read))


def _explains(write, row):
    if row is None:
        return write.action == "delete"
    return write.action == "put" and write.argument[: len(row)] == row

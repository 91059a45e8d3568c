"""Change feeds: the changes of a key first arrive in order, and lead to its last value. Each
acknowledged write is among them, and no refused one.

Each process writes, and follows the same feed, so the followers share its queues and take them from
dead ones. No fault loses data, so ``FeedGap`` is a finding. The checker is that of the simulation.
"""

from __future__ import annotations

import asyncio
from typing import ClassVar

from tests.nemesis.caller import FAILED
from tests.nemesis.workloads.workload import Finding, Workload
from tests.simulation.feeds.checker import Arrival, FeedCopy, Writes

FEED = "copy"
KEYS = 4
QUEUES = 2

FOLLOW_SECONDS = (1.0, 10.0)
LOOK_SECONDS = 0.5
LEASE_SECONDS = 4.0
CREATE_SECONDS = 5.0


class Feeds(Workload):
    name = "feeds"
    tasks = 1
    rest_seconds = 0.5
    needed: ClassVar = {"changes": 30}

    def __init__(self):
        self._draining = asyncio.Lock()

    async def turn(self, caller):
        if await self._create(caller):
            until = caller.now() + caller.random.uniform(*FOLLOW_SECONDS)

            def is_over(_=None):
                return caller.stopping or caller.now() >= until

            await asyncio.gather(self._follow(caller, is_over), self._write(caller, is_over))

    async def probe(self, caller, key):
        return await self._create(caller) and await self._put(caller, key) is not FAILED

    async def read(self, caller, key):
        """The read ends any open transaction of the key. Then all queues are drained."""
        found = await caller.call(key, "get", None, caller.kv.atomic(self.name).get(key))
        async with self._draining:
            await self._follow(caller, lambda it: it is not None and len(it.queues) == QUEUES)
        return found

    async def _create(self, caller):
        """As an application does at each start."""

        async def create():
            bucket = caller.kv.atomic(self.name)
            return (await bucket.create_feed(FEED, queues=QUEUES, timeout=CREATE_SECONDS)).state

        return await caller.call(FEED, "create", None, create()) is not FAILED

    async def _put(self, caller, key):
        value = caller.unique()
        return await caller.call(key, "put", value, caller.kv.atomic(self.name).put(key, value))

    async def _write(self, caller, is_over):
        while not is_over():
            keys = [caller.key(among=KEYS) for _ in range(caller.random.randint(1, 2))]
            if caller.random.random() < 0.2:
                deleting = caller.kv.atomic(self.name).delete(keys[0])
                await caller.call(keys[0], "delete", None, deleting)
            else:  # these may share a commit
                await asyncio.gather(*(self._put(caller, key) for key in keys))
            await caller.rest(caller.random.uniform(0, 2 * self.rest_seconds))

    async def _follow(self, caller, is_over):
        """``is_over`` gets the follower after an empty batch, and otherwise None."""
        follower = caller.async_kv.atomic(self.name).changes(FEED, lease=LEASE_SECONDS)

        async def get():
            batch = await follower.get(LOOK_SECONDS)
            for it in batch:
                caller.observe(it.key, "change", [it.version, it.old, it.new])
            return len(batch)

        try:
            count = None
            while not is_over(follower if count == 0 else None):
                if (count := await caller.call(FEED, "follow", None, get())) is FAILED:
                    if caller.is_closed:
                        return
                    await caller.rest(self.rest_seconds)
        finally:
            await follower.aclose()

    def check(self, calls, counts):
        key, puts = calls[0].key, [call for call in calls if call.action == "put"]
        tried = {(key, call.argument) for call in puts}
        copy = FeedCopy(Writes(tried, {(key, call.argument) for call in puts if call.refused}))
        copy.owed = {(key, call.argument): call.result for call in puts if call.ok}
        changes = [call for call in calls if call.action == "change"]
        counts["changes"] += len({call.argument[0] for call in changes})
        for call in changes:
            texts = copy.of_batch([Arrival(key, *call.argument)], call.begin, call.end)
            yield from _findings(texts, call)
        yield from _findings(copy.of_refusals())
        for last in [call for call in calls if call.action == "get" and call.ok][-1:]:
            yield from _findings(copy.of_end({key: last.result}), last)


def _findings(texts, *calls):
    return [Finding(text, calls) for text in texts]

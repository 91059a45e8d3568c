"""Concurrent calls on a few hot keys, whose callers notice a lost write."""

import asyncio
import random
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import dynamokv

CALLERS = 16
TALLIES = ["tally 0", "tally 1", "tally 2"]
"""Each value says how often each caller has updated that key."""
BLIND = ["blind 0", "blind 1", "blind 2"]
"""Each value is a caller and its turn. They are written without a context."""
SECONDS = 20


def merged(tallies):
    """The highest count of each caller."""
    highest = Counter()
    for tally in tallies:
        highest |= Counter(tally)
    return highest


class HotLoad:
    """The callers of one handle, in a thread. They fill the ring, so they try again after
    ``Overloaded``, which must have written nothing. No call may fail otherwise."""

    def __init__(self, kv, name):
        """``name`` must be unique among all loads of the ring."""
        self._kv, self._is_stopped = kv, False
        self._acknowledged = {key: Counter() for key in TALLIES}
        self._turns = [0] * CALLERS
        self._running = ThreadPoolExecutor(1).submit(asyncio.run, self._run(name))

    def turns(self):
        """The turns of the slowest caller. Raises the error of one that has failed."""
        if self._running.done():
            self._running.result()
        return min(self._turns)

    def stop(self):
        """Returns the acknowledged updates, by key and caller."""
        self._is_stopped = True
        self._running.result()
        return self._acknowledged

    async def _run(self, name):
        await asyncio.gather(*(self._take_turns(f"{name}.{it}", it) for it in range(CALLERS)))

    async def _take_turns(self, caller, number):
        draw = random.Random(caller)
        while not self._is_stopped:
            with suppress(dynamokv.Overloaded):
                if draw.random() < 0.5:
                    await self._update(draw.choice(TALLIES), caller)
                else:
                    await self._overwrite(draw.choice(BLIND), caller, self._turns[number])
                self._turns[number] += 1

    async def _update(self, key, caller):
        store, acknowledged = self._kv.asyncio, self._acknowledged[key].copy()
        entry = await store.read(key, timeout=SECONDS)
        tally = merged(entry.values)
        assert tally >= acknowledged, f"{key} has lost {acknowledged - tally}"
        tally[caller] += 1
        await store.put(key, dict(tally), context=entry.context, timeout=SECONDS)
        self._acknowledged[key][caller] += 1

    async def _overwrite(self, key, caller, turn):
        store = self._kv.asyncio
        await store.put(key, [caller, turn], timeout=SECONDS)
        writer, found = await store.get(key, timeout=SECONDS)
        assert writer != caller or found == turn, f"{key} has turn {found} after turn {turn}"

"""A client in a process of its own, which calls at a steady rate and checks every read.

The benchmark tells it line by line what to do.

Rules:
    - An open loop: a call begins at its time, whatever became of those before, and its latency
      counts from that time.
    - One writer for each key: no two puts of a key are under way, and its values are numbered.
    - A put that failed may still take effect later. So its key is only read from then on.
    - A read is checked against what was acknowledged before it began. Nothing is *lost*, and an
      older number is *stale*.
"""

from __future__ import annotations

import asyncio
import json
import random
import sys
import time
from collections import Counter
from dataclasses import dataclass, field, fields
from typing import Any, Final

from benchmarks.child import say
from benchmarks.open_loop import bucket_of
from benchmarks.workload import CALLERS
from dynamokv import ClientConfig, DistributedKVStore

BATCH: Final = 1000


@dataclass(slots=True)
class Phase:
    """What became of the calls that were due in one phase.

    Attributes:
        taken: latencies of the calls that succeeded, in the buckets of ``open_loop``.
        failed: the other calls, by their errors.
        texts: what the first error of each kind said.
    """

    calls: int = 0
    lost: int = 0
    stale: int = 0
    taken: Counter[int] = field(default_factory=Counter)
    failed: Counter[str] = field(default_factory=Counter)
    texts: dict[str, str] = field(default_factory=dict)

    def fail(self, error: BaseException) -> None:
        """A call raised this."""
        self.failed[type(error).__name__] += 1
        self.texts.setdefault(type(error).__name__, str(error))

    def check(self, value: bytes | None, acknowledged: int) -> None:
        """A read found this value."""
        if value is None:
            self.lost += 1
        elif int(value) < acknowledged:
            self.stale += 1

    def told(self) -> dict[str, Any]:
        """The same for JSON. (``asdict`` does not copy a ``Counter``.)"""
        return {one.name: getattr(self, one.name) for one in fields(self)}


def value_of(number: int) -> bytes:
    """100 bytes that begin with the number."""
    return b"%-100d" % number


class Load:
    """The keys, what was acknowledged of each, and the calls.

    Attributes:
        acknowledged: by key, the number of its latest acknowledged value.
        busy: keys that no put may begin on.
    """

    def __init__(self, store: DistributedKVStore, keys: int) -> None:
        self.store = store
        self.acknowledged = [0] * keys
        self.busy: set[int] = set()
        self.phases: dict[str, Phase] = {}
        self.phase = Phase()
        self._offering: asyncio.Task[None] | None = None
        self._calls: set[asyncio.Task[None]] = set()

    async def fill(self) -> None:
        """Put every key once."""
        keys = len(self.acknowledged)
        for first in range(0, keys, BATCH):
            numbers = range(first, min(first + BATCH, keys))
            done = await self.store.batch_put({f"key-{n}": value_of(0) for n in numbers})
            done.raise_for_errors()

    async def peak(self, seconds: float) -> float:
        """Calls a second of callers that wait for their answers."""
        phase, began = self.phases.setdefault("peak", Phase()), time.perf_counter()

        async def caller() -> None:
            while time.perf_counter() < began + seconds:
                await self._call(phase, time.perf_counter())

        await asyncio.gather(*(caller() for _ in range(CALLERS)))
        return phase.taken.total() / (time.perf_counter() - began)

    async def begin(self, phase: str, rate: float = 0.0) -> None:
        """What is due from now on belongs to this phase. With a rate, calls begin.

        Returns when the earlier calls have ended, so that the next change cannot fail them.
        """
        self.phase = self.phases.setdefault(phase, Phase())
        if self._calls:
            await asyncio.wait(self._calls)
        if rate:
            self._offering = asyncio.create_task(self._offer(rate))

    async def end(self) -> dict[str, Any]:
        """No more calls: the phases."""
        assert self._offering is not None
        self._offering.cancel()
        await asyncio.wait([self._offering])
        while self._calls:
            await asyncio.wait(self._calls)
        return {name: phase.told() for name, phase in self.phases.items()}

    async def read_all(self) -> dict[str, Any]:
        """Check every key once."""
        phase, keys = Phase(), len(self.acknowledged)
        for first in range(0, keys, BATCH):
            names = {f"key-{n}": n for n in range(first, min(first + BATCH, keys))}
            found = await self.store.batch_get(names)
            phase.calls += len(names)
            for name, number in names.items():
                if name in found.errors:
                    phase.fail(found.errors[name])
                else:
                    phase.check(found.get(name), self.acknowledged[number])
        return phase.told()

    async def _offer(self, rate: float) -> None:
        began, begun = time.perf_counter(), 0
        while True:
            while (due := began + begun / rate) <= time.perf_counter():
                task = asyncio.ensure_future(self._call(self.phase, due))
                self._calls.add(task)
                task.add_done_callback(self._calls.discard)
                begun += 1
            await asyncio.sleep(due - time.perf_counter())

    async def _call(self, phase: Phase, due: float) -> None:
        """A put or a get of any key."""
        phase.calls += 1
        key = random.randrange(len(self.acknowledged))
        try:
            if phase.calls % 2 and key not in self.busy:
                await self._put(key)
            else:
                acknowledged = self.acknowledged[key]
                phase.check(await self.store.get(f"key-{key}"), acknowledged)
        except Exception as error:
            phase.fail(error)
        else:
            phase.taken[bucket_of(time.perf_counter() - due)] += 1

    async def _put(self, key: int) -> None:
        number = self.acknowledged[key] + 1
        self.busy.add(key)
        await self.store.put(f"key-{key}", value_of(number))
        self.acknowledged[key] = number
        self.busy.discard(key)


async def main() -> None:
    """Connect, answer until stdin ends."""
    keys, *nodes = sys.argv[1:]
    async with DistributedKVStore(config=ClientConfig(nodes=tuple(nodes))) as store:
        load = Load(store, int(keys))
        say("connected")
        while line := await asyncio.to_thread(sys.stdin.readline):
            do, arguments = json.loads(line)
            say(await getattr(load, do)(**arguments))


if __name__ == "__main__":
    asyncio.run(main())

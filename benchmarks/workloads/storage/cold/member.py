"""A large member as the subject of a child, and the jobs that run in its process."""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import random
import resource
import time
from pathlib import Path
from typing import Final

from benchmarks.harness import calls, stores
from benchmarks.workloads.storage.cold.bulk_load import Dataset, key_of, value_of
from benchmarks.workloads.storage.cold.slow_disk import slow_disk
from dynamokv import AsyncNode, Overloaded

CALLERS: Final = 32
HOT_KEYS: Final = 10
HOT_PAUSE_SECONDS: Final = 0.001
POLL_SECONDS: Final = 0.01
WAIT_SECONDS_MAX: Final = 900.0
"""Enough to hash ten million rows again."""


class ColdMember(contextlib.AsyncExitStack):
    """A member with the rows of a dataset."""

    def __init__(self, dataset: Dataset, directory: Path, descriptors: int) -> None:
        super().__init__()
        self._dataset, self._directory = dataset, directory
        resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors, descriptors))

    async def start(self) -> None:
        """Start the member, wait for its Merkle trees, and check that they count all rows."""
        config = stores.node_config(self._dataset.settings(self._directory))
        self._node = await self.enter_async_context(AsyncNode(config=config))
        async with asyncio.timeout(WAIT_SECONDS_MAX):
            while self._node.metrics()["trees"]["unknown"]:  # noqa: ASYNC110 - it has no event
                await asyncio.sleep(POLL_SECONDS)
        calls.check(self._node.metrics()["trees"]["rows"], self._dataset.rows)

    async def gets(
        self, *, count: float = math.inf, seconds: float = math.inf, callers: int = CALLERS
    ) -> float:
        """Get and check random rows until either limit is reached. Returns gets per second."""
        started, done = time.perf_counter(), 0

        async def caller() -> None:
            nonlocal done
            while done < count and (not done or time.perf_counter() - started < seconds):
                number = random.randrange(self._dataset.rows)
                with contextlib.suppress(Overloaded):
                    calls.check(await self._node.get(key_of(number)), value_of(number))
                    done += 1

        await asyncio.gather(*(caller() for _ in range(callers)))
        return done / (time.perf_counter() - started)

    async def cold_gets(self, seconds: float) -> tuple[float, float]:
        """Gets per second, and the microseconds of CPU time for each, after the member's files
        were dropped from the page cache."""
        for path in self._directory.iterdir():
            # Closing any descriptor of a lock file would release its POSIX lock.
            if path.name.startswith("table-") or path.suffix == ".sst":
                with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        started, used = time.perf_counter(), time.process_time()
        rate = await self.gets(seconds=seconds)
        cores = (time.process_time() - used) / (time.perf_counter() - started)
        return rate, cores / rate * 1e6

    async def slow_gets(self, seconds: float) -> dict[str, float]:
        """On a slow disk: the rates of one and of many callers, and the p99 of cached keys."""
        with slow_disk():
            one = await self.gets(seconds=seconds, callers=1)
        with slow_disk():
            hot, waits = [key_of(number) for number in range(HOT_KEYS)], list[float]()
            await asyncio.gather(*map(self._node.get, hot))
            many = asyncio.create_task(self.gets(seconds=seconds, callers=calls.CALLERS))
            await asyncio.sleep(seconds / 10)  # All callers begin in one round of the loop.
            while not (waits and many.done()):
                # Timed from when the get is due, so that a blocked event loop counts.
                due = time.perf_counter() + HOT_PAUSE_SECONDS
                await asyncio.sleep(HOT_PAUSE_SECONDS)
                with contextlib.suppress(Overloaded):
                    await self._node.get(random.choice(hot))
                waits.append((time.perf_counter() - due) * calls.MILLISECONDS)
        rate, p99 = many.result(), calls.percentile(waits, 0.99)
        return {"one": one, "many": rate, "over_one": rate / one, "cached": p99}

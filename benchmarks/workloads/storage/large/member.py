"""A large member as the subject of a child, and the jobs that run in its process."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import math
import os
import random
import resource
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from benchmarks.harness import calls, stores
from benchmarks.workloads.storage.large.bulk_load import NAME, Dataset, key_of, new_record, value_of
from benchmarks.workloads.storage.large.slow_disk import slow_disk
from dynamokv import AsyncNode, Overloaded
from dynamokv.protocol.base.effects import Write
from dynamokv.protocol.router import RequestRouter
from dynamokv.ring.consistent_hashing import partition_of
from dynamokv.wire.frame import encode_single
from dynamokv.wire.stored import keys as row_keys

CALLERS: Final = 32
DESCRIPTORS: Final = 256
HOT_KEYS: Final = 10
HOT_PAUSE_SECONDS: Final = 0.001
POLL_SECONDS: Final = 0.01
WAIT_SECONDS_MAX: Final = 900.0
"""Enough to hash ten million rows again."""


class LargeMember(contextlib.AsyncExitStack):
    """A member with the rows of a dataset, which can be stopped and started."""

    def __init__(self, dataset: Dataset, directory: Path, *, limited: bool = True) -> None:
        super().__init__()
        self._dataset, self._directory = dataset, directory
        self._repair_bytes = 0
        if limited:
            resource.setrlimit(resource.RLIMIT_NOFILE, (DESCRIPTORS, DESCRIPTORS))

    async def start(self, *seeds: str) -> str:
        """Start the member, and return its address."""
        config = stores.node_config(self._dataset.settings(self._directory) | {"seeds": seeds})
        self._node = await self.enter_async_context(AsyncNode(config=config))
        self._runtime: Any = self._node._session.running()
        return self._node.address

    async def await_trees(self) -> None:
        """Wait until all Merkle trees are known, and check that they count all rows."""
        await _until(lambda: not self._runtime.state.trees.unknown)
        calls.check(self._node.metrics()["trees"]["rows"], self._dataset.rows)

    # Reads.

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

    async def cold_gets(self, seconds: float) -> float:
        """``gets``, after the member's files were dropped from the page cache."""
        for path in self._directory.iterdir():
            # Closing any descriptor of a lock file would release its POSIX lock.
            if path.name.startswith("table-") or path.suffix == ".sst":
                with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        return await self.gets(seconds=seconds)

    async def slow_gets(self, seconds: float) -> dict[str, float]:
        """On a slow disk: the rates of one and of many callers, and the p99 of cached keys."""
        with slow_disk():
            one = await self.gets(seconds=seconds, callers=1)
        with slow_disk():
            hot, waits = [key_of(number) for number in range(HOT_KEYS)], []
            await asyncio.gather(*map(self._node.get, hot))
            many = asyncio.create_task(self.gets(seconds=seconds, callers=calls.CALLERS))
            await asyncio.sleep(seconds / 10)  # All callers begin in one round of the loop.
            while not many.done():
                # Timed from when the get is due, so that a blocked event loop counts.
                due = time.perf_counter() + HOT_PAUSE_SECONDS
                await asyncio.sleep(HOT_PAUSE_SECONDS)
                with contextlib.suppress(Overloaded):
                    await self._node.get(random.choice(hot))
                waits.append((time.perf_counter() - due) * calls.MILLISECONDS)
        rate, p99 = many.result(), calls.percentile(waits, 0.99)
        return {"one": one, "many": rate, "over_one": rate / one, "cached": p99}

    # Writes.

    async def keep_writing(self, count: int) -> None:
        """Overwrite random rows until the process ends. Returns after the first ``count``."""
        numbers = map(random.randrange, itertools.repeat(self._dataset.rows))
        items = ((key_of(number), value_of(number)) for number in numbers)
        await calls.put_all(self._node, itertools.islice(items, count), batch=100)
        self._writer = asyncio.create_task(calls.put_all(self._node, items, batch=100))

    # Repair.

    def count_repair_bytes(self) -> None:
        """From the next start on, count the received messages that compare a partition or carry
        records. Those about roots are left out, because they are also sent periodically."""
        receive = RequestRouter.receive

        def counting(router: RequestRouter, peer: bytes, message: Any) -> Any:
            module, name = type(message).__module__, type(message).__name__
            compares = module.startswith("dynamokv.merkle") and "Root" not in name
            if compares or name.startswith(("Fetch", "Replicate")):
                self._repair_bytes += len(encode_single(b"", message))
            return receive(router, peer, message)

        RequestRouter.receive = counting  # type: ignore[method-assign,assignment]

    def take_repair_bytes(self) -> int:
        """The bytes that were counted since the last call."""
        taken, self._repair_bytes = self._repair_bytes, 0
        return taken

    async def await_comparisons(self) -> None:
        """Wait for the comparisons that follow a start."""
        await _until(lambda: not self._runtime.core.anti_entropy.waiting)

    async def await_root(self, partition: int, root: object) -> None:
        await _until(lambda: self.root(partition) == root)

    def root(self, partition: int) -> object:
        return self._runtime.state.trees.root(partition)

    async def diverge(self) -> int:
        """Overwrite a row of this copy alone, and have its partition compared. Returns that."""
        state, number = self._runtime.state, random.randrange(self._dataset.rows)
        name, topology = NAME % number, state.ring.topology
        partition = partition_of(name, topology.seed, topology.partitions)
        before = self.root(partition)
        row = row_keys.row_key(partition, name), new_record(state, value_of(number))
        self._runtime.executor.perform([Write(state.reader.stage([row]))])
        self._runtime.flush()
        await _until(lambda: self.root(partition) != before)
        state.trees.fresh.append(partition)
        return partition


async def _until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(WAIT_SECONDS_MAX):
        while not condition():  # noqa: ASYNC110 - a member has no event for these
            await asyncio.sleep(POLL_SECONDS)

"""The child processes of ``dynamokv bench``, and the order of their runs. Each child, called an
*instance*, puts load on the ring as a process of an application would.

The command controls an instance by sending it *jobs*, which are methods of ``Instance``. No job
lasts for a whole run: one job starts the load in the background, and another job stops it. So an
instance is free to notice at once that the command has ended. It then finishes its calls in flight,
and exits.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import math
import os
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Iterable
from typing import Any, Final

from dynamokv import AsyncClient, AsyncNode, ClientConfig, DynamoKVError, NodeConfig
from dynamokv.bench.child import Child, Processes
from dynamokv.bench.load import Load, Outcomes, merged
from dynamokv.bench.ycsb import RingBinding, YcsbLoad, initial_records, load_posts
from dynamokv.cli.bench import report
from dynamokv.cli.text import REDRAW_SECONDS, ProgressBar

type RingConfig = ClientConfig | NodeConfig

SHARES: Final = (0.75, 0.5, 0.25)
"""After a run at an unlimited rate, further runs use these fractions of the rate that it
reached."""

BATCH_RECORDS: Final = 500
BATCH_BYTES: Final = 500_000
"""Records are loaded one small batch at a time, which does not overload a ring that is in use."""

BATCH_SECONDS: Final = 2
SPARE_SECONDS: Final = 600
"""On a running ring, records expire. Their ttl is twice the planned time of all runs, plus
``BATCH_SECONDS`` for the loading of each batch, plus ``SPARE_SECONDS``."""


class Instance:
    """A member or a client in a child process. Its methods are the child's jobs."""

    def __init__(self, store: Any, bucket: str, level: str | int, ttl: int | None) -> None:
        self._store = store
        self._ttl = ttl
        self._bucket = store.bucket(bucket, consistency=level)
        self._binding = RingBinding(self._bucket, ttl)
        self._load = Load({})

    def address(self) -> str:
        return str(self._store.address)

    async def describe(self) -> dict[str, Any]:
        """The addresses of the ring's members, and its number of copies."""
        status = self._store.status()
        ring = self._store.ring()
        if isinstance(self._store, AsyncClient):
            status = await status
            ring = await ring
        members = sorted(it["address"] for it in status["members"].values())
        return {"members": members, "copies": max(map(len, ring["owners"]))}

    async def fill(self, numbers: range, size: int) -> None:
        records = dict(initial_records(numbers, size))
        await self._bucket.batch_put(records, ttl=self._ttl)

    async def fill_ordered(self, numbers: range, size: int) -> None:
        await load_posts(self._binding, numbers, size)

    def choose(self, workload: str, records: int, size: int, may_miss: bool) -> None:
        self._load = YcsbLoad(self._binding, workload, records, size, may_miss=may_miss)

    def start(self, callers: int, rate: float | None) -> None:
        self._load.start_closed_loop(callers, rate)

    async def stop(self) -> Outcomes:
        return await self._load.stop()


@contextlib.asynccontextmanager
async def instance(
    config: RingConfig, bucket: str, level: str | int, ttl: int | None
) -> AsyncIterator[Instance]:
    kind: Any = AsyncNode if isinstance(config, NodeConfig) else AsyncClient
    async with kind(config=config) as store:
        opened = Instance(store, bucket, level, ttl)
        try:
            yield opened
        finally:
            await opened.stop()


class Benchmark:
    """Starts the instances, loads the records, and runs each workload at each rate.

    Attributes:
        runs: the figures of each run.
        total: the outcomes of all calls, including those of the warm-ups.
        ring: the result of ``Instance.describe``.
        ttl: the time to live of the records, in seconds. It is None on a temporary ring.
    """

    def __init__(self, options: argparse.Namespace, bar: ProgressBar) -> None:
        self.runs: list[dict[str, Any]] = []
        self.total = Outcomes()
        self.ring: dict[str, Any] = {}
        self.ttl: int | None = None
        self._began = time.time()
        self._batch = max(1, min(BATCH_RECORDS, BATCH_BYTES // options.size))
        self._options = options
        self._bar = bar
        self._children: list[Child] = []

    async def run(self, ring: RingConfig | None, bucket: str, level: str | int) -> None:
        """Run the benchmark. If ``ring`` is None, the instances themselves form a ring with the
        default settings."""
        self.ttl = self._lifetime() if ring else None
        imports = {"PYTHONPATH": os.pathsep.join(sys.path), "PYTHONSAFEPATH": "1"}
        # Each instance has a POSIX session of its own, so Ctrl-C does not hit it during a write.
        async with Processes(cwd=None, env=os.environ | imports, start_new_session=True) as group:
            self._bar.show(0, "starting the instances")

            def spawn(number: int, *seeds: str) -> Awaitable[Child]:
                folder = group.folder / str(number)
                config = ring or NodeConfig(address="127.0.0.1:0", data_dir=folder, seeds=seeds)
                return group.spawn(instance, config, bucket, level, self.ttl)

            first = await spawn(0)
            seeds = [] if ring else [await first.run(Instance.address)]
            others = await _all(spawn(it, *seeds) for it in range(1, self._options.instances))
            self._children = [first, *others]
            try:
                self.ring = await self._children[-1].run(Instance.describe)
                await self._fill()
                for workload in self._options.workloads:
                    await self._run_workload(workload, may_miss_writes(level, self.ring["copies"]))
            finally:
                # The members of a temporary ring are killed. In a clean stop, the last of them
                # would wait for its calls to time out.
                ends = (child.stop() if ring else child.kill() for child in self._children)
                await asyncio.gather(*ends, return_exceptions=True)

    def _lifetime(self) -> int:
        """The ``ttl`` of the records, in seconds."""
        options = self._options
        # Each workload has a warm-up, and a run for each rate. None stands for the unlimited rate.
        runs = len(options.workloads) * (1 + len(options.rate or (None, *SHARES)))
        loading = options.records / self._batch * BATCH_SECONDS
        seconds: float = 2 * runs * options.duration + loading + SPARE_SECONDS
        return math.ceil(seconds)

    async def _fill(self) -> None:
        records = self._options.records
        size = self._options.size
        batch = self._batch
        workloads = self._options.workloads
        # YCSB's workload E scans ranges, so its records are the items of an ordered bucket.
        jobs = {Instance.fill_ordered if it == "E" else Instance.fill for it in workloads}
        for first in range(0, records, batch):
            self._bar.show(first / records, f"loading {records:,} records")
            for job in jobs:
                await self._children[0].run(job, range(records)[first : first + batch], size)

    async def _run_workload(self, workload: str, may_miss: bool) -> None:
        records = self._options.records
        size = self._options.size
        rates = self._options.rate
        await _all(
            it.run(Instance.choose, workload, records, size, may_miss) for it in self._children
        )
        await self._offer(min(rates) if rates else None, f"workload {workload}, warming up")
        if not rates:
            peak = await self._offer(None, f"workload {workload}, at an unlimited rate")
            self.runs.append(report.figures(workload, None, peak))
            rates = [max(1, round(share * peak.rate)) for share in SHARES]
        for rate in rates:
            outcomes = await self._offer(rate, f"workload {workload}, at {rate:,} calls/s")
            self.runs.append(report.figures(workload, rate, outcomes))

    async def _offer(self, rate: int | None, label: str) -> Outcomes:
        """One run, in which all instances together make ``rate`` calls a second; None for no
        limit."""
        share = rate / len(self._children) if rate else None
        await _all(it.run(Instance.start, self._options.callers, share) for it in self._children)
        end = time.monotonic() + self._options.duration
        while (left := end - time.monotonic()) > 0:
            self._bar.show(1 - left / self._options.duration, label)
            await asyncio.sleep(min(left, REDRAW_SECONDS))
        outcomes = merged(await _all(it.run(Instance.stop) for it in self._children))
        if self.ttl is not None and time.time() > self._began + self.ttl:
            raise DynamoKVError(
                f"the benchmark has outlasted the ttl of its records, {self.ttl} s, because it was "
                "suspended or the ring is very slow: run it again, or with fewer --records"
            )
        self.total = merged([self.total, outcomes])
        return outcomes


def may_miss_writes(level: str | int, copies: int) -> bool:
    """Whether a read at this level may ask none of the owners that have acknowledged a write."""
    owners = level if isinstance(level, int) else {"one": 1, "two": 2}.get(level, copies)
    return level in ("any", "sloppy_quorum") or 2 * owners <= copies


async def _all[T](jobs: Iterable[Awaitable[T]]) -> list[T]:
    """Like ``gather``, but raises only once all jobs have ended, so that their pipes can close."""
    tasks = [asyncio.ensure_future(job) for job in jobs]
    await asyncio.gather(*tasks, return_exceptions=True)
    return [task.result() for task in tasks]

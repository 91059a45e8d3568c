"""The processes that stand for an application's instances, and the order of their runs.

Every job of an instance is short, and its load runs between jobs. So it notices at once that the
command has ended, finishes its calls in flight, and exits.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Iterable
from typing import Any, Final, TypeAlias, TypeVar

from dynamokv import AsyncClient, AsyncNode, ClientConfig, NodeConfig
from dynamokv.bench.child import Child, Processes
from dynamokv.bench.load import Load, Outcomes, merged
from dynamokv.bench.ycsb import RingBinding, YcsbLoad, initial_records, load_posts
from dynamokv.cli.bench import report
from dynamokv.cli.text import REDRAW_SECONDS, ProgressBar

RingConfig: TypeAlias = ClientConfig | NodeConfig
T = TypeVar("T")

SHARES: Final = (0.75, 0.5, 0.25)
"""The fixed rates that follow an unlimited run, as shares of its rate."""

BATCH_RECORDS: Final = 500
BATCH_BYTES: Final = 500_000
"""Records are loaded one small batch at a time, which does not overload a ring that is in use."""


class Instance:
    """A member or a client in a child process. Its methods are the child's jobs."""

    def __init__(self, store: Any, bucket: str, level: str | int) -> None:
        self._store = store
        self._bucket = store.bucket(bucket, consistency=level)
        self._load = Load({})

    def address(self) -> str:
        return str(self._store.address)

    async def fill(self, numbers: range, size: int) -> None:
        (await self._bucket.batch_put(dict(initial_records(numbers, size)))).raise_for_errors()

    async def fill_ordered(self, numbers: range, size: int) -> None:
        await load_posts(RingBinding(self._bucket), numbers, size)

    def choose(self, workload: str, records: int, size: int) -> None:
        self._load = YcsbLoad(RingBinding(self._bucket), workload, records, size)

    def start(self, callers: int, rate: float | None) -> None:
        self._load.start_closed_loop(callers, rate)

    async def stop(self) -> Outcomes:
        return await self._load.stop()


@contextlib.asynccontextmanager
async def instance(config: RingConfig, bucket: str, level: str | int) -> AsyncIterator[Instance]:
    kind: Any = AsyncNode if isinstance(config, NodeConfig) else AsyncClient
    async with kind(config=config) as store:
        opened = Instance(store, bucket, level)
        try:
            yield opened
        finally:
            await opened.stop()


class Benchmark:
    """Starts the instances, loads the records, and runs each workload at each rate.

    Attributes:
        runs: the figures of each run.
        total: the outcomes of all calls, including those of the warm-ups.
    """

    def __init__(self, options: argparse.Namespace, bar: ProgressBar) -> None:
        self.runs: list[dict[str, Any]] = []
        self.total = Outcomes()
        self._options = options
        self._bar = bar
        self._children: list[Child] = []

    async def run(self, ring: RingConfig | None, bucket: str, level: str | int) -> None:
        """Without ``ring``, the instances form a ring with the default settings."""
        imports = {"PYTHONPATH": os.pathsep.join(sys.path), "PYTHONSAFEPATH": "1"}
        # In a session of its own, an instance does not get the terminal's Ctrl-C amid a write.
        async with Processes(cwd=None, env=os.environ | imports, start_new_session=True) as group:
            self._bar.show(0, "starting the instances")

            def spawn(number: int, *seeds: str) -> Awaitable[Child]:
                folder = group.folder / str(number)
                config = ring or NodeConfig(address="127.0.0.1:0", data_dir=folder, seeds=seeds)
                return group.spawn(instance, config, bucket, level)

            first = await spawn(0)
            seeds = [] if ring else [await first.run(Instance.address)]
            others = await _all(spawn(it, *seeds) for it in range(1, self._options.instances))
            self._children = [first, *others]
            try:
                await self._fill()
                for workload in self._options.workloads:
                    await self._run_workload(workload)
            finally:
                # The last member of a temporary ring would wait for its calls to time out.
                ends = (child.stop() if ring else child.kill() for child in self._children)
                await asyncio.gather(*ends, return_exceptions=True)

    async def _fill(self) -> None:
        records, size = self._options.records, self._options.size
        batch = max(1, min(BATCH_RECORDS, BATCH_BYTES // size))
        workloads = self._options.workloads
        jobs = {Instance.fill_ordered if it == "E" else Instance.fill for it in workloads}
        for first in range(0, records, batch):
            self._bar.show(first / records, f"loading {records:,} records")
            for job in jobs:
                await self._children[0].run(job, range(records)[first : first + batch], size)

    async def _run_workload(self, workload: str) -> None:
        records, size, rates = self._options.records, self._options.size, self._options.rate
        await _all(it.run(Instance.choose, workload, records, size) for it in self._children)
        await self._offer(min(rates) if rates else None, f"workload {workload}, warming up")
        if not rates:
            peak = await self._offer(None, f"workload {workload}, at an unlimited rate")
            self.runs.append(report.figures(workload, None, peak))
            rates = [max(1, round(share * peak.rate)) for share in SHARES]
        for rate in rates:
            outcomes = await self._offer(rate, f"workload {workload}, at {rate:,} calls/s")
            self.runs.append(report.figures(workload, rate, outcomes))

    async def _offer(self, rate: int | None, label: str) -> Outcomes:
        share = rate / len(self._children) if rate else None
        await _all(it.run(Instance.start, self._options.callers, share) for it in self._children)
        end = time.monotonic() + self._options.duration
        while (left := end - time.monotonic()) > 0:
            self._bar.show(1 - left / self._options.duration, label)
            await asyncio.sleep(min(left, REDRAW_SECONDS))
        outcomes = merged(await _all(it.run(Instance.stop) for it in self._children))
        self.total = merged([self.total, outcomes])
        return outcomes


async def _all(jobs: Iterable[Awaitable[T]]) -> list[T]:
    """Like ``gather``, but raises only once all jobs have ended, so that their pipes can close."""
    tasks = [asyncio.ensure_future(job) for job in jobs]
    await asyncio.gather(*tasks, return_exceptions=True)
    return [task.result() for task in tasks]

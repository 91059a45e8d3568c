"""A large member: what ten times the data costs in memory, restart time, repair and cold reads.

``bulk_load`` makes the stores, and ``member`` has the jobs that run in a member's process.
"""

from __future__ import annotations

import asyncio
import tempfile
import time
from collections import defaultdict
from collections.abc import Awaitable
from pathlib import Path
from statistics import median
from typing import TYPE_CHECKING, Final

from benchmarks.harness import revisions
from benchmarks.harness.figures import Figure, Results, Target, progress
from benchmarks.harness.machine import HAS_PROC, with_peak_memory
from benchmarks.workloads.storage.large.bulk_load import Dataset
from benchmarks.workloads.storage.large.member import LargeMember
from dynamokv.bench.child import ROOT, Child, Processes
from dynamokv.limits import MiB

if TYPE_CHECKING:
    from benchmarks.workloads.storage import Counts

SIZES: Final = {"1x": 1, "10x": 10}
SAMPLE_SECONDS: Final = 0.1

MEASURED: Final = {
    "memory.reads": ("peak memory with helpers, random gets", "MiB"),
    "memory.writes": ("peak memory with helpers, puts after these", "MiB"),
    "restart": ("from a kill under writes until repair works", "s"),
    "repair": ("sent to repair one key of a second copy", "bytes"),
    "cold.lsm": ("cold gets of 32 callers, lsm", "gets/s"),
    "cold.rocksdb": ("cold gets of 32 callers, rocksdb", "gets/s"),
    "cold.revision": ("cold gets of 32 callers, other revision", "gets/s"),
    "cold.over_rocksdb": ("cold gets, lsm / rocksdb", "x"),
    "cold.over_revision": ("cold gets, lsm / other revision", "x"),
    "slow.one": ("disk of 5 ms, one caller", "gets/s"),
    "slow.many": ("disk of 5 ms, 64 callers", "gets/s"),
    "slow.over_one": ("disk of 5 ms, 64 callers / one", "x"),
    "slow.cached": ("disk of 5 ms, p99 of cached keys meanwhile", "ms"),
}
GROWTH: Final = {
    "memory.reads": Target("settings bound the memory, and the data does not", at_most=1.2),
    "restart": Target("a restart hashes only what has changed", at_most=2.0),
    "repair": Target("a repair sends only the digests near the key", at_most=2.0),
}
FIGURES: Final = {
    f"storage.large.{size}.{name}": Figure(f"storage: a member with {size} the rows", *shown)
    for size in SIZES
    for name, shown in MEASURED.items()
} | {
    f"storage.large.growth.{name}": Figure("storage: 10x the rows / 1x", MEASURED[name][0], "x")
    for name in GROWTH
}
TARGETS: Final = {
    f"storage.large.{size}.{name}": target
    for size in SIZES
    for name, target in {
        "memory.reads": Target("the defaults fit a container of 256 MiB", at_most=256.0),
        "memory.writes": Target("the defaults fit a container of 256 MiB", at_most=256.0),
        "cold.over_rocksdb": Target("cold reads overlap", at_least=1.0),
        "cold.over_revision": Target("cold reads overlap", at_least=1.0),
        "slow.over_one": Target("cold reads overlap", at_least=10.0),
        "slow.cached": Target("a cold read keeps no other call waiting", at_most=10.0),
    }.items()
} | {f"storage.large.growth.{name}": target for name, target in GROWTH.items()}

Found = defaultdict[str, list[float]]
"""The values of each figure in ``MEASURED``."""


class Members(Processes):
    """The members that hold copies of one dataset, with the revision in ``root``."""

    def __init__(self, dataset: Dataset, root: Path = ROOT) -> None:
        super().__init__(root)
        self.dataset = dataset
        # Beside the dataset, because hard links do not cross file systems.
        copies = tempfile.TemporaryDirectory("", "copies-", dataset.folder.parent)
        self.copies = Path(self.enter_context(copies))

    async def process(self, name: str) -> Child:
        """The process of a member that has not started yet."""
        # The stores that are only compared may need more descriptors.
        limited = self.dataset.engine == "lsm" and self._root == ROOT
        return await self.spawn(LargeMember, self.dataset, self.copies / name, limited=limited)

    async def start_single(self) -> Child:
        """Start a ring of one with all rows, and wait until it has its Merkle trees."""
        if not (directory := self.copies / "single").exists():
            self.dataset.copy_founder(directory)
            self.dataset.load(directory)
        child = await self.process("single")
        await child.run(LargeMember.start)
        await child.run(LargeMember.await_trees)
        return child

    async def start_pair(self) -> tuple[Child, Child]:
        """Start a ring of two with equal copies. They join while empty, which copies nothing."""
        self.dataset.copy_founder(self.copies / "a")
        pair = a, b = await self.process("a"), await self.process("b")
        await b.run(LargeMember.start, await a.run(LargeMember.start))
        await asyncio.gather(*(child.run(LargeMember.aclose) for child in pair))
        for name, child in zip("ab", pair, strict=True):
            self.dataset.load(self.copies / name)
            await child.run(LargeMember.count_repair_bytes)
        await asyncio.gather(*(child.run(LargeMember.start) for child in pair))
        for job in (LargeMember.await_comparisons, LargeMember.take_repair_bytes):
            await asyncio.gather(*(child.run(job) for child in pair))
        return pair


async def measure(counts: Counts, results: Results) -> None:
    if not HAS_PROC:
        results.notes.append("skipped: the large member needs Linux")
        return
    found = {size: Found(list) for size in SIZES}
    async with Processes() as stack:
        folder = (counts.folder or stack.folder).resolve()
        folder.mkdir(parents=True, exist_ok=True)
        variants = {engine: (engine, ROOT) for engine in ("lsm", "rocksdb")}
        if counts.revision:
            root = stack.enter_context(revisions.unpacked(counts.revision))
            variants["revision"] = ("lsm", root)
        for size, factor in SIZES.items():
            rows, members = counts.rows * factor, {}
            for name, (engine, root) in variants.items():
                progress(f"preparing {rows:,} rows for {name}")
                dataset = Dataset(folder / f"{engine}-{rows}", engine, rows)
                members[name] = await stack.enter_async_context(Members(dataset, root))
                await asyncio.to_thread(dataset.build)
            await _cold_gets(members, counts, found[size])
            await _memory_and_restarts(members["lsm"], counts, found[size])
            await _repairs(members["lsm"], counts, found[size])
            for name, values in found[size].items():
                results.add(f"storage.large.{size}.{name}", *values)
    for name in GROWTH:
        small, large = (median(found[size][name]) for size in SIZES)
        results.add(f"storage.large.growth.{name}", large / small)
    results.notes.append(f"1x is {counts.rows:,} rows of 1 KB")


async def _cold_gets(members: dict[str, Members], counts: Counts, found: Found) -> None:
    progress("cold gets")
    children = {name: await each.start_single() for name, each in members.items()}
    for child in children.values():  # Each engine opens its tables, and reads their indexes.
        await child.run(LargeMember.gets, count=counts.calls // 10)
    for turn in range(3 * counts.repeats):
        order = sorted(children, reverse=bool(turn % 2))
        rates = {it: await children[it].run(LargeMember.cold_gets, counts.turn) for it in order}
        for name, rate in rates.items():
            found[f"cold.{name}"].append(rate)
            if name != "lsm":
                found[f"cold.over_{name}"].append(rates["lsm"] / rate)
    for _ in range(counts.repeats):
        for name, value in (await children["lsm"].run(LargeMember.slow_gets, counts.turn)).items():
            found[f"slow.{name}"].append(value)
    # The next start needs the trees that this saves, and ``stop`` kills a member that is slow.
    await children["lsm"].run(LargeMember.aclose)
    await asyncio.gather(*(child.stop() for child in children.values()))


async def _memory_and_restarts(members: Members, counts: Counts, found: Found) -> None:
    progress("memory and restarts")
    child = await members.start_single()
    gets = child.run(LargeMember.gets, count=counts.calls)
    found["memory.reads"].append(await _peak_memory(gets, child))
    peaks = []
    for _ in range(counts.repeats):
        puts = child.run(LargeMember.keep_writing, counts.calls // 5)
        peaks.append(await _peak_memory(puts, child))
        killed = time.perf_counter()
        await child.kill()
        child = await members.start_single()
        found["restart"].append(time.perf_counter() - killed)
    found["memory.writes"].append(max(peaks))
    await child.stop()


async def _peak_memory(work: Awaitable[object], child: Child) -> float:
    _, peaks = await with_peak_memory(work, [child.pid], SAMPLE_SECONDS)
    return peaks[child.pid] / MiB


async def _repairs(members: Members, counts: Counts, found: Found) -> None:
    progress("repairs")
    pair = a, b = await members.start_pair()
    for _ in range(counts.repeats):
        partition = await a.run(LargeMember.diverge)
        root = await a.run(LargeMember.root, partition)
        await b.run(LargeMember.await_root, partition, root)
        found["repair"].append(sum([await it.run(LargeMember.take_repair_bytes) for it in pair]))
    await asyncio.gather(a.stop(), b.stop())

"""Gets that miss the page cache, at one member with rows of 1 KB, beside the rocksdb engine.

The rows are written straight into SSTables. This needs Linux, and 23 GB of disk for ten million
rows. A revision for --against must be able to read the files of this one.
"""

from __future__ import annotations

import asyncio
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from benchmarks.harness import revisions
from benchmarks.harness.figures import Figure, Results, Target, progress
from benchmarks.harness.machine import HAS_PROC
from benchmarks.workloads.storage.cold.bulk_load import Dataset
from benchmarks.workloads.storage.cold.member import ColdMember
from dynamokv.bench.child import ROOT, Child, Processes

REAL: Final = "cold gets of 32 callers"
SLOW: Final = "cold gets from a disk of 5 ms"
FIGURES: Final = {
    "cold.lsm": Figure(REAL, "lsm", "gets/s"),
    "cold.rocksdb": Figure(REAL, "rocksdb", "gets/s"),
    "cold.revision": Figure(REAL, "other revision", "gets/s"),
    "cold.over_rocksdb": Figure(REAL, "lsm / rocksdb", "x"),
    "cold.over_revision": Figure(REAL, "lsm / other revision", "x"),
    "cold.cpu.lsm": Figure(REAL, "CPU time of a get, lsm", "us"),
    "cold.cpu.rocksdb": Figure(REAL, "CPU time of a get, rocksdb", "us"),
    "cold.cpu.revision": Figure(REAL, "CPU time of a get, other revision", "us"),
    "cold.slow.one": Figure(SLOW, "one caller", "gets/s"),
    "cold.slow.many": Figure(SLOW, "64 callers", "gets/s"),
    "cold.slow.over_one": Figure(SLOW, "64 callers / one", "x"),
    "cold.slow.cached": Figure(SLOW, "p99 of cached keys meanwhile", "ms"),
}
TARGETS: Final = {
    "cold.over_rocksdb": Target("cold reads overlap", at_least=1.0),
    "cold.over_revision": Target("cold reads overlap", at_least=1.0),
    "cold.slow.over_one": Target("cold reads overlap", at_least=10.0),
    "cold.slow.cached": Target("a cold read keeps no other call waiting", at_most=10.0),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """
    warm_up: gets before the first turn, in which each engine opens its tables.
    descriptors: the limit of each member. Both engines take a quarter for their tables.
    folder: keeps the stores for the next run. By default they are temporary.
    rounds: turns on the slow disk. Each store has three times as many on the real one.
    turn: the seconds of a turn.
    """

    rows: int = 10_000_000
    warm_up: int = 10_000
    descriptors: int = 1024
    folder: Path | None = None
    rounds: int = 3
    turn: float = 0.5
    revision: str = ""


FULL: Final = Counts()
QUICK: Final = Counts(rows=5000, warm_up=20, rounds=1, turn=0.02)


async def measure(counts: Counts, results: Results) -> None:
    if not HAS_PROC:
        results.notes.append("skipped: cold gets need Linux")
        return
    async with Processes() as stack:
        folder = (counts.folder or stack.folder).resolve()
        folder.mkdir(parents=True, exist_ok=True)
        variants = {engine: (engine, ROOT) for engine in ("lsm", "rocksdb")}
        if counts.revision:
            variants["revision"] = ("lsm", stack.enter_context(revisions.unpacked(counts.revision)))
        # Beside the datasets, because hard links do not cross file systems.
        copies = Path(stack.enter_context(tempfile.TemporaryDirectory("", "copies-", folder)))
        members = {}
        for name, (engine, root) in variants.items():
            progress(f"preparing {counts.rows:,} rows for {name}")
            dataset = Dataset(folder / f"{engine}-{counts.rows}", engine, counts.rows)
            await asyncio.to_thread(dataset.build)
            dataset.copy_founder(copies / name)
            dataset.load(copies / name)
            spawn = (await stack.enter_async_context(Processes(root))).spawn
            members[name] = await spawn(ColdMember, dataset, copies / name, counts.descriptors)
        await _take_turns(members, counts, results)


async def _take_turns(members: dict[str, Child], counts: Counts, results: Results) -> None:
    progress("cold gets")
    for member in members.values():
        await member.run(ColdMember.start)
        await member.run(ColdMember.gets, count=counts.warm_up)
    for turn in range(3 * counts.rounds):
        order = sorted(members, reverse=bool(turn % 2))
        rates = {}
        for name in order:
            rates[name], cpu = await members[name].run(ColdMember.cold_gets, counts.turn)
            results.add(f"cold.cpu.{name}", cpu)
        for name, rate in rates.items():
            results.add(f"cold.{name}", rate)
            if name != "lsm":
                results.add(f"cold.over_{name}", rates["lsm"] / rate)
    for _ in range(counts.rounds):
        for name, value in (await members["lsm"].run(ColdMember.slow_gets, counts.turn)).items():
            results.add(f"cold.slow.{name}", value)

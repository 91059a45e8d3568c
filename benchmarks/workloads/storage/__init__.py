"""dynamokv's LSM engine against RocksDB, which is called through the package rocksdict.

There is no member and no network. Each engine runs in its own process, with the same rows, memory
and durability, and the two take turns. Each round starts with empty stores. A step lasts until the
engine's background work is done, so that this work does not disturb the next measurement.

That is the part `calls`. The part `life` drives a member through the API: overwrites, a queue,
rest, deletes and sessions. It reports bytes read and written, CPU time and peak disk for each
engine, in a model whose sizes are divided by --scale. That needs Linux.

With --large, a ring of three with the default settings is loaded through the API instead, and goes
through --steps. Each prints its bytes read and written, CPU time, peak memory and peak disk as it
ends. That needs Linux, and free disk of five times --megabytes.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable
from dataclasses import dataclass
from importlib import metadata
from pathlib import Path
from typing import Final

from benchmarks.harness.figures import Figure, Results, Target, progress, rounds
from benchmarks.harness.machine import HAS_PROC, resident_bytes, with_peak_memory
from benchmarks.workloads.storage import large, life
from benchmarks.workloads.storage.engines import ENGINES, Budget
from benchmarks.workloads.storage.steps import Steps, key_of
from dynamokv.bench.child import Processes
from dynamokv.limits import KiB, MiB

SIZES: Final = {"100B": 100, "1KB": 1000}
"""The sizes of the values, in bytes."""

MEMORY_SAMPLE_SECONDS: Final = 0.02
LARGE_STEPS: Final = tuple(large.STEPS)

STEPS: Final = {
    "put": ("put, one row per call", "rows/s"),
    "synced": ("put of 64 rows, synced", "rows/s"),
    "hot": ("get of 100 hot keys", "gets/s"),
    "random": ("get of random keys, data 4x the cache", "gets/s"),
    "absent": ("get of absent keys", "gets/s"),
    "scan": ("scan of a partition", "rows/s"),
}
"""The label and unit of each step's rate."""

OVERWRITTEN: Final = {
    **{
        f"{call}.{when}": (f"{call} p99.9, {label}", unit)
        for call in ("put", "get")
        for when, label, unit in (
            ("idle", "idle", "us"),
            ("busy", "compacting at 40,000 puts/s", "us"),
            ("fast", "compacting at full speed", "us"),
            ("over_idle", "compacting / idle", "x"),
        )
    },
    "working": ("time in flushes and compactions at 40,000 puts/s", "%"),
}
"""The label and unit of each figure of an engine whose rows are overwritten."""


def _figures() -> dict[str, Figure]:
    figures = {}
    for size, (step, (rate, unit)) in itertools.product(SIZES, STEPS.items()):
        name, group = f"storage.{size}.{step}", f"storage: values of {size}"
        figures[f"{name}.over_rocksdict"] = Figure(group, f"{rate}, lsm / rocksdict", "x")
        for engine in ENGINES:
            figures[f"{name}.{engine}.rate"] = Figure(group, f"{rate}, {engine}", unit)
    for size, engine in itertools.product(SIZES, ENGINES):
        name, group = f"storage.{size}.overwritten", f"storage: values of {size}, overwritten"
        for part, (label, unit) in OVERWRITTEN.items():
            figures[f"{name}.{engine}.{part}"] = Figure(group, f"{label}, {engine}", unit)
    group = "storage: memory while five times the rows of 100 B are loaded"
    for engine in ENGINES:
        figures[f"storage.memory.{engine}"] = Figure(group, f"peak, {engine} with children", "MiB")
    figures["storage.memory.lsm.over_bound"] = Figure(group, "peak / configured bound, lsm", "x")
    return figures


FIGURES: Final = _figures()
TARGETS: Final = {
    f"storage.{size}.{name}": target
    for size in SIZES
    for name, target in {
        "put.over_rocksdict": Target("a put is one append and one dict update", at_least=1.0),
        "hot.over_rocksdict": Target("a hot key is one dict lookup", at_least=3.0),
        "random.over_rocksdict": Target("both mostly read and verify a block", at_least=0.7),
        "absent.over_rocksdict": Target("a Bloom filter answers nearly all gets", at_least=0.7),
        "scan.over_rocksdict": Target("Python decodes rows that C++ decodes there", at_least=0.3),
        "overwritten.lsm.put.over_idle": Target("compaction has its own process", at_most=5.0),
        "overwritten.lsm.get.over_idle": Target("compaction has its own process", at_most=5.0),
        "overwritten.lsm.working": Target("the latencies must include compaction", at_least=10.0),
    }.items()
} | {
    "storage.memory.lsm.over_bound": Target("the memory settings are a promise", at_most=1.2),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """
    calls: gets of each kind.
    scans: partitions that are scanned, of 512.
    groups: synced puts of 64 rows.
    steady: puts at a steady rate, before all rows are overwritten `overwrites` times.
    gigabytes: of values at each of the `members` in `life`, before the division by `scale`.
    passes: how often `life` overwrites its values, which have `value_bytes`, or else 1,000.
    jobs: that go through its queue.
    seconds: of its sessions, and of its week of rest. Its waits are in proportion.
    large: measure a large ring. The remaining options are for that.
    megabytes: of values at each member, but at most `rows` values.
    value_bytes: 0 runs one ring with values of 50,000 bytes, and one with 100.
    steps: they keep their order. `load` always runs, and `restore` adds `backup`.
    shrink_seconds: the longest wait for deleted space.
    folder: where the members' temporary directories are.
    """

    rounds: int = 1
    rows: int = 1_000_000
    calls: int = 100_000
    scans: int = 512
    groups: int = 500
    steady: int = 400_000
    overwrites: int = 5
    parts: tuple[str, ...] = ("calls", "life")
    stories: tuple[str, ...] = life.STORIES
    engines: tuple[str, ...] = life.ENGINES
    gigabytes: float = 3.2
    scale: int = 256
    members: int = 1
    passes: float = 2.0
    jobs: int = 10_000
    seconds: float = 30.0
    large: bool = False
    megabytes: int = 5000
    value_bytes: int = 0
    steps: tuple[str, ...] = LARGE_STEPS
    shrink_seconds: float = 300.0
    folder: Path | None = None


FULL: Final = Counts()
QUICK: Final = Counts(
    rows=1000,
    calls=200,
    scans=10,
    groups=4,
    steady=200,
    overwrites=2,
    parts=("calls",),
    gigabytes=0.1,
    jobs=100,
    seconds=1.0,
    megabytes=2,
    value_bytes=large.LARGE_VALUE_BYTES,
    shrink_seconds=1.0,
)


async def measure(counts: Counts, results: Results) -> None:
    results.details["stores"] = {"rocksdict": metadata.version("rocksdict")}
    if counts.large:
        await large.measure(counts, results)
        return
    if "calls" in counts.parts:
        await _calls(counts, results)
    if "life" in counts.parts:
        await life.measure(counts, results)


async def _calls(counts: Counts, results: Results) -> None:
    for number in rounds(counts.rounds):
        for size in SIZES:
            progress(f"values of {size}")
            async with Processes() as processes:
                await _round(processes, size, number, counts, results)
    for engine in ENGINES if HAS_PROC else ():
        progress(f"memory of {engine}")
        await _memory(engine, 5 * counts.rows, results)


async def _round(
    processes: Processes, size: str, number: int, counts: Counts, results: Results
) -> None:
    children = {
        engine: await processes.spawn(Steps, engine, processes.folder, counts.rows, SIZES[size])
        for engine in ENGINES
    }
    order = sorted(ENGINES, reverse=bool(number % 2))

    async def both[T](step: Callable[..., T], *arguments: object) -> dict[str, T]:
        """Run a step on each engine. They alternate in going first."""
        order.reverse()
        return {engine: await children[engine].run(step, *arguments) for engine in order}

    await both(Steps.open, _budget(counts.rows, SIZES[size]))
    for step, calls in (
        (Steps.put, counts.rows),
        (Steps.random, counts.calls),
        (Steps.absent, counts.calls),
        (Steps.hot, counts.calls),
        (Steps.scan, counts.scans),
        (Steps.synced, counts.groups),
    ):
        name, found = f"storage.{size}.{step.__name__}", await both(step, calls)
        results.add(f"{name}.over_rocksdict", found["lsm"] / found["rocksdict"])
        for engine in ENGINES:
            results.add(f"{name}.{engine}.rate", found[engine])
    idle = await both(Steps.idle, counts.calls // 10)
    busy = await both(Steps.overwrite, counts.steady, counts.rows * counts.overwrites)
    for engine in ENGINES:
        values = idle[engine] | busy[engine]
        for call in ("put", "get"):
            values[f"{call}.over_idle"] = values[f"{call}.busy"] / values[f"{call}.idle"]
        for part, value in values.items():
            results.add(f"storage.{size}.overwritten.{engine}.{part}", value)


def _budget(rows: int, value_bytes: int) -> Budget:
    """A cache of a quarter of the data, and memtables of at most an eighth."""
    data_bytes = rows * (len(key_of(0)) + value_bytes)
    memtable_bytes = min(Budget().memtable_bytes, data_bytes // 8)
    return Budget(max(64 * KiB, memtable_bytes), max(64 * KiB, data_bytes // 4))


async def _memory(engine: str, rows: int, results: Results) -> None:
    """The peak memory of an engine, above that of its process before the store was opened."""
    async with Processes() as processes:
        child = await processes.spawn(Steps, engine, processes.folder, rows, SIZES["100B"])
        before = resident_bytes(child.pid)
        await child.run(Steps.open, Budget())
        filling = child.run(Steps.put, rows)
        _, peaks = await with_peak_memory(filling, [child.pid], MEMORY_SAMPLE_SECONDS)
    growth = peaks[child.pid] - before
    results.add(f"storage.memory.{engine}", growth / MiB)
    if engine == "lsm":
        results.add("storage.memory.lsm.over_bound", growth / Budget().bytes_max)

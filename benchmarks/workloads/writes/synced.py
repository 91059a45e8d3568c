"""What it costs a put to wait for fsync.

Two rings of three members run with durability "fsync" and "os". The baseline is the disk alone:
three threads that each append 1 KB to their own file and sync it, as the three owners of a key do.
All three take turns of about ten milliseconds, and ratios are taken within a round.
"""

from __future__ import annotations

import os
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import Final

from benchmarks.harness import calls, stores
from benchmarks.harness.calls import MICROSECONDS, VALUE
from benchmarks.harness.cluster import Cluster, cluster
from benchmarks.harness.figures import Figure, Results, Target, rounds
from benchmarks.harness.machine import HAS_PROC, cpu_seconds

ALONE: Final = "sequential puts, median"
AT_ONCE: Final = "64 concurrent puts"
FIGURES: Final = {
    "synced.disk": Figure(ALONE, "the disk alone, three syncs at once", "us"),
    "synced.alone.fsync": Figure(ALONE, "put, fsync", "us"),
    "synced.alone.fsync.over_disk": Figure(ALONE, "put, fsync / the disk alone", "x"),
    "synced.alone.os": Figure(ALONE, "put, os", "us"),
    "synced.wait": Figure(ALONE, "wait for the disk: fsync minus os", "us"),
    "synced.wait.over_disk": Figure(ALONE, "wait for the disk / the disk alone", "x"),
    "synced.alone.cpu.fsync": Figure(ALONE, "CPU time of all members, fsync", "us"),
    "synced.alone.cpu.over_os": Figure(ALONE, "CPU time, fsync / os", "x"),
    "synced.concurrent.fsync": Figure(AT_ONCE, "throughput, fsync", "ops/s"),
    "synced.concurrent.os": Figure(AT_ONCE, "throughput, os", "ops/s"),
    "synced.concurrent.over_os": Figure(AT_ONCE, "throughput, fsync / os", "x"),
    "synced.concurrent.cpu.fsync": Figure(AT_ONCE, "CPU time of all members, fsync", "us"),
    "synced.concurrent.cpu.over_os": Figure(AT_ONCE, "CPU time, fsync / os", "x"),
}
TARGETS: Final[dict[str, Target]] = {}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """In each round, each ring makes `alone` sequential puts and `concurrent` concurrent puts."""

    rounds: int = 20
    alone: int = 40
    concurrent: int = 640
    members: int = 3


FULL: Final = Counts()
QUICK: Final = Counts(rounds=1, alone=4, concurrent=64, members=1)


async def measure(counts: Counts, results: Results) -> None:
    async with (
        cluster(counts.members, here=True, blocking=True, durability="fsync") as synced,
        cluster(counts.members, here=True, blocking=True, durability="os") as unsynced,
    ):
        await _round(synced, unsynced, counts, Results(FIGURES, {}))  # warms up
        for _ in rounds(counts.rounds):
            await _round(synced, unsynced, counts, results)


async def _round(synced: Cluster, unsynced: Cluster, counts: Counts, results: Results) -> None:
    with ThreadPoolExecutor(counts.members) as pool:
        files = [synced.folder / f"{name}.appends" for name in synced.addresses]
        parts = pool.map(_appends, files, [counts.alone] * len(files))
        disk = median(seconds for part in parts for seconds in part) * MICROSECONDS
    fsync, plain = await _puts(synced, counts), await _puts(unsynced, counts)
    wait = fsync["alone"] - plain["alone"]
    results.add("synced.disk", disk)
    results.add("synced.alone.fsync.over_disk", fsync["alone"] / disk)
    results.add("synced.wait", wait)
    results.add("synced.wait.over_disk", wait / disk)
    results.add("synced.concurrent.over_os", fsync["concurrent"] / plain["concurrent"])
    for mode in ("alone", "concurrent"):
        results.add(f"synced.{mode}.fsync", fsync[mode])
        results.add(f"synced.{mode}.os", plain[mode])
        if HAS_PROC and plain[cpu := f"{mode}.cpu"]:
            results.add(f"synced.{cpu}.fsync", fsync[cpu])
            results.add(f"synced.{cpu}.over_os", fsync[cpu] / plain[cpu])


async def _puts(ring: Cluster, counts: Counts) -> dict[str, float]:
    put, pids = stores.store_of(ring.node).calls["put"], ring.pids.values()
    before = cpu_seconds(*pids)
    durations = await calls.latencies(put, counts.alone)
    between = cpu_seconds(*pids)
    rate = await calls.throughput(put, calls.keys(counts.concurrent))
    return {
        "alone": median(durations) * MICROSECONDS,
        "alone.cpu": (between - before) / counts.alone * MICROSECONDS,
        "concurrent": rate,
        "concurrent.cpu": (cpu_seconds(*pids) - between) / counts.concurrent * MICROSECONDS,
    }


def _appends(path: Path, count: int) -> list[float]:
    """The seconds of each of ``count`` synced appends."""
    durations = []
    with path.open("ab", buffering=0) as file:
        for _ in range(count):
            started = time.perf_counter()
            file.write(VALUE)
            os.fdatasync(file)
            durations.append(time.perf_counter() - started)
    return durations

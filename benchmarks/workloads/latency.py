"""Latency percentiles at an eighth and at half of a ring's peak throughput.

Three members make the calls themselves, like three instances of an application. A closed loop
finds their peak throughput. Then an open loop offers a fraction of it. Compaction and anti-entropy
run as usual, and the run misses a target if they did not.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from benchmarks.harness import page, stores
from benchmarks.harness.cluster import Cluster, cluster
from benchmarks.harness.figures import PERCENTILES, Figure, Results, Rows, Target, progress
from benchmarks.harness.load import Load, Outcomes, merged
from benchmarks.harness.report import shown
from dynamokv.limits import KiB, MiB

SHARE: Final = 0.5
LIGHT_SHARE: Final = 0.125
"""The offered load of the two phases, as fractions of the peak."""

GROUP: Final = "three members, half gets and half puts at QUORUM, at half of the peak throughput"
LIGHT: Final = "three members, half gets and half puts at QUORUM, at an eighth of the peak"
BACKGROUND: Final = {"merges": "compactions", "trees_compared": "Merkle trees compared"}
"""Counters of the members' background work, with their labels."""


def _percentiles(prefix: str, group: str) -> dict[str, Figure]:
    return {
        f"{prefix}.{call}.{name}": Figure(group, f"{call}, {label}", "ms")
        for call in ("get", "put")
        for name, (label, _) in PERCENTILES.items()
    }


FIGURES: Final = {
    **_percentiles("latency.light", LIGHT),
    "latency.sustained": Figure(GROUP, "peak throughput, 64 callers at each member", "ops/s"),
    "latency.offered": Figure(GROUP, "offered load", "ops/s"),
    **_percentiles("latency", GROUP),
    "latency.failed": Figure(GROUP, "failed calls", "calls"),
    **{f"latency.{name}": Figure(GROUP, label, "times") for name, label in BACKGROUND.items()},
}
TARGETS: Final = {
    "latency.light.get.p99": Target("the ring is mostly idle", at_most=10.0),
    "latency.light.put.p99": Target("the ring is mostly idle", at_most=50.0),
    "latency.get.p99": Target("a half idle ring has no queues", at_most=10.0),
    "latency.put.p99": Target("only a compacting replica delays a put", at_most=50.0),
    "latency.failed": Target("the ring is healthy", at_most=0.0),
    "latency.merges": Target("realistic latencies include background work", at_least=1.0),
    "latency.trees_compared": Target("realistic latencies include background work", at_least=1.0),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """
    calls: of each member, to find the peak: enough to include flushes and a compaction.
    seconds: at half of the peak. The lighter phase takes a quarter of this time.
    """

    keys: int = 100_000
    calls: int = 150_000
    seconds: float = 120.0
    memtable_bytes: int = 32 * MiB
    members: int = 3


FULL: Final = Counts()
QUICK: Final = Counts(keys=1100, calls=200, seconds=1.0, memtable_bytes=64 * KiB, members=1)


async def measure(counts: Counts, results: Results) -> None:
    async with cluster(counts.members, memtable_bytes=counts.memtable_bytes) as ring:
        members = ring.members.values()

        async def throughput(count: int) -> float:
            jobs = (one.run(stores.throughput, "mixed", count, counts.keys) for one in members)
            return sum(await asyncio.gather(*jobs))

        async def offer(rate: float, seconds: float) -> Outcomes:
            progress(f"{rate:,.0f} calls per second for {seconds:.0f} s")
            jobs = (one.run(_offer, rate / len(members), seconds, counts.keys) for one in members)
            return merged(await asyncio.gather(*jobs))

        progress(f"writing {counts.keys:,} keys")
        await ring.members["a"].run(stores.fill, counts.keys)
        progress("finding the peak throughput")
        await throughput(counts.calls // 32)  # warms up
        peak = await throughput(counts.calls)
        light = await offer(LIGHT_SHARE * peak, counts.seconds / 4)
        before = await _background_work(ring)
        half = await offer(SHARE * peak, counts.seconds)
        background = await _background_work(ring) - before
    results.add("latency.sustained", peak)
    results.add("latency.offered", SHARE * peak)
    results.add("latency.failed", half.errors.total())
    for prefix, outcomes in (("latency.light", light), ("latency", half)):
        for call in ("get", "put"):
            for name, (_, fraction) in PERCENTILES.items():
                results.add(f"{prefix}.{call}.{name}", outcomes.percentile_ms(fraction, call))
    for name in BACKGROUND:
        results.add(f"latency.{name}", background[name])


async def _offer(store: stores.Store, rate: float, seconds: float, among: int) -> Outcomes:
    load = Load({call: store.calls[call] for call in ("get", "put")}, among)
    return await load.offer(rate, seconds)


async def _background_work(ring: Cluster) -> Counter[str]:
    found = [await member.run(stores.counters) for member in ring.members.values()]
    return Counter({name: sum(counters[name] for counters in found) for name in BACKGROUND})


def pages(rows: Rows, source: str) -> dict[Path, str]:
    columns = {"get p50, ms": "get.p50", "get p99, ms": "get.p99", "put p99, ms": "put.p99"}
    lines = (
        (load, *(shown(rows[f"{prefix}.{name}"].median) for name in columns.values()))
        for load, prefix in (("an eighth", "latency.light"), ("half", "latency"))
    )
    table = page.table(("load, of the peak throughput", *columns), lines)
    return {page.PERFORMANCE: page.replaced(page.PERFORMANCE, "latency", table, source)}

"""Sustained rates of 64 concurrent calls, over flushes and compactions, against Redis.

Member a of a ring of three makes dynamokv's calls, and a separate process makes those of
redis.asyncio. Each call picks one of 100,000 keys at random. In each round, Redis has one turn
before the ring's turn and one after it. Without Redis, the report has only the ring's rates.

A ring that was idle has no flushes and compactions under way, and is faster than it can stay. So
the ring's puts are timed after a lead-in that writes every key. Redis waits until the ring's
background work has ended. The run fails if a member did not flush and compact during the timed
puts.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from statistics import harmonic_mean
from typing import Final

from benchmarks.harness import background, page, stores
from benchmarks.harness.child import Child
from benchmarks.harness.cluster import Cluster, cluster
from benchmarks.harness.figures import Figure, Results, Rows, Target, progress, rounds
from benchmarks.workloads import peers
from dynamokv.limits import KiB, MiB

CALLS: Final = {
    "get": "reads a second at `QUORUM`, 64 at once",
    "put": "writes a second on three owners, 64 at once",
}
"""The calls, with their labels in the documentation."""

GROUP: Final = "64 calls at once against Redis, one server, log without fsync"
WORK: Final = "background work during the timed puts, of the member that did least"

FIGURES: Final = {
    **{
        f"sustained.{call}.{part}": Figure(GROUP, f"{call}: {label}", unit)
        for call in CALLS
        for part, label, unit in (
            ("ratio", "times as fast", "x"),
            ("ours", "dynamokv", "ops/s"),
            ("theirs", "Redis", "ops/s"),
        )
    },
    **{f"sustained.{n}": Figure(WORK, label, "times") for n, label in background.JOBS.items()},
}
TARGETS: Final = {
    "sustained.put.ratio": Target("calls share a frame, though three members write", at_least=1.2),
    **{
        f"sustained.{name}": Target("a sustained rate includes them", at_least=1, required=True)
        for name in background.JOBS
    },
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """
    puts, gets: the ring's timed calls in a round. A memtable takes 26,000 rows, and four flushes
        start a compaction.
    redis_calls: in each turn of Redis, whose rate is limited by its client from the first call on.
    """

    rounds: int = 2
    keys: int = 100_000
    puts: int = 200_000
    gets: int = 50_000
    redis_calls: int = 10_000
    memtable_bytes: int = 32 * MiB
    members: int = 3


FULL: Final = Counts()
SHORT: Final = Counts(
    rounds=1, keys=50_000, puts=60_000, gets=15_000, redis_calls=6000, memtable_bytes=12 * MiB
)
QUICK: Final = Counts(
    rounds=1, keys=1100, puts=5000, gets=200, redis_calls=100, memtable_bytes=64 * KiB, members=1
)


async def measure(counts: Counts, results: Results) -> None:
    async with cluster(counts.members, memtable_bytes=counts.memtable_bytes) as ring:
        redis = await peers.redis_callers(ring, results, counts.keys, processes=1)
        for _ in rounds(counts.rounds):
            await _round(ring, redis, counts, results)


async def _round(ring: Cluster, redis: list[Child], counts: Counts, results: Results) -> None:
    member = ring.members["a"]

    async def turn_of_redis(call: str) -> list[float]:
        await background.wait_until_done(ring)
        count = counts.redis_calls
        return [await one.run(stores.throughput, call, count, counts.keys) for one in redis]

    async def puts() -> float:
        await member.run(stores.fill, counts.keys)
        async with background.counted(ring) as done:
            rate = await member.run(stores.throughput, "put", counts.puts, counts.keys)
        for name in background.JOBS:
            results.add(f"sustained.{name}", done[name])
        return rate

    async def gets() -> float:
        return await member.run(stores.throughput, "get", counts.gets, counts.keys)

    for call, turn_of_ring in (("put", puts), ("get", gets)):
        progress(f"{call}s")
        before = await turn_of_redis(call)
        ours = await turn_of_ring()
        theirs = before + await turn_of_redis(call)
        results.add(f"sustained.{call}.ours", ours)
        if theirs:
            results.add(f"sustained.{call}.theirs", harmonic_mean(theirs))
            results.add(f"sustained.{call}.ratio", ours / harmonic_mean(theirs))


def pages(rows: Rows, source: str) -> dict[Path, str]:
    """The rates on the performance page."""
    if "sustained.put.ratio" not in rows:
        return {}
    lines = [(label, *peers.cells(rows, f"sustained.{call}")) for call, label in CALLS.items()]
    table = page.table(("", "dynamokv", "Redis", "times as fast"), lines)
    return {page.PERFORMANCE: page.replaced(page.PERFORMANCE, "sustained", table, source)}

"""The rate at which p99 stays under 10 ms for reads and 50 ms for writes, against Redis.

Three members make the calls themselves, like three instances of an application. Three processes
with redis.asyncio do the same for Redis. An open loop offers equal numbers of gets and puts, and
latency counts from the time at which a call was due. The stores take turns at each rate, from the
highest rate down, until each has held the limits without a failed call.

From 2,000 calls per second on, each turn of the ring is long enough for a flush. Redis waits until
the ring's background work has ended. Without Redis, the report has only the ring's figures.

With --mostly-reads, 95 % of the calls are gets, and each member has read every key before. The rate
rises in small steps, with short turns, until each store has missed the limits twice in a row.

With --third, half of the calls are puts, and only Redis's rate rises in that way. The ring then has
one turn at a third of the highest rate that Redis has held, and one at 2,500 calls per second.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Final

from benchmarks.harness import background, calls, page, stores
from benchmarks.harness.calls import CALLERS, Call
from benchmarks.harness.child import Child
from benchmarks.harness.cluster import Cluster, cluster
from benchmarks.harness.figures import Figure, Results, Rows, Target, progress
from benchmarks.harness.load import Load, Outcomes, merged
from benchmarks.harness.report import shown
from benchmarks.workloads import peers
from dynamokv.limits import KiB, MiB

GOAL_RATE: Final = 2500
RATES: Final = (8000, 4000, GOAL_RATE, 2000, 1000, 500)
"""Calls per second of all processes together."""

FLUSHING_RATE_MIN: Final = 2000
"""Below this rate, a turn would need over a minute to see a flush."""

RISING_RATES: Final = tuple(round(1000 * 2 ** (step / 2)) for step in range(15))
MOSTLY_READS: Final = ("put", *["get"] * 19)

P99_MS_MAX: Final = {"get": 10.0, "put": 50.0}
SIDES: Final = {"ours": "dynamokv", "theirs": "Redis"}
PARTS: Final = {
    "get.p50": ("get p50", "ms"),
    "get.p99": ("get p99", "ms"),
    "put.p99": ("put p99", "ms"),
    "failed": ("failed", "calls"),
}
HELD: Final = "highest rate with p99 under 10 ms for gets and 50 ms for puts (0: none)"
READS: Final = f"95 % gets: {HELD}"
THIRD: Final = "a third of Redis's highest rate"

FIGURES: Final = {
    f"latency.{rate}.{name}": Figure(f"{rate:,} calls per second", label, unit)
    for rate in RATES
    for name, label, unit in (
        *(
            (f"{side}.{part}", f"{label}: {store}", unit)
            for side, store in SIDES.items()
            for part, (label, unit) in PARTS.items()
        ),
        *((name, f"{label} of each member", "times") for name, label in background.JOBS.items()),
    )
} | {f"latency.held.{side}": Figure(HELD, store, "ops/s") for side, store in SIDES.items()}
FIGURES.update(
    {f"latency.reads.{side}": Figure(READS, store, "ops/s") for side, store in SIDES.items()}
    | {"latency.reads.ratio": Figure(READS, "dynamokv / Redis", "x")}
    | {"latency.third.rate": Figure(THIRD, "offered", "ops/s")}
    | {
        f"latency.third.ours.{part}": Figure(THIRD, f"{label}: dynamokv", unit)
        for part, (label, unit) in PARTS.items()
    }
)
TARGETS: Final = {
    "latency.held.ours": Target("a mostly idle ring has no queues", at_least=1000),
    "latency.reads.ratio": Target("most reads send no message", at_least=1.0),
    **{
        f"latency.third.ours.{call}.p99": Target("three members do each write", at_most=limit)
        for call, limit in P99_MS_MAX.items()
    },
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """
    highest, lowest: of the rates that are tried, in calls per second.
    calls: in a turn of the ring. Half of them are puts, and a memtable takes 26,000 rows.
    seconds: a turn of the ring below 2,000 calls per second.
    redis_seconds: a turn of Redis.
    step_seconds, steps: while the rate rises, a turn of either store, and the most rates to try.
    """

    keys: int = 100_000
    highest: int = max(RATES)
    lowest: int = min(RATES)
    calls: int = 56_000
    seconds: float = 10.0
    redis_seconds: float = 3.0
    memtable_bytes: int = 32 * MiB
    members: int = 3
    mostly_reads: bool = False
    third: bool = False
    step_seconds: float = 1.5
    steps: int = len(RISING_RATES)


FULL: Final = Counts()
SHORT: Final = replace(
    FULL, keys=30_000, highest=2000, calls=10_000, seconds=4.0, redis_seconds=1.5
)
QUICK: Final = Counts(
    keys=1100,
    highest=2000,
    calls=500,
    seconds=0.3,
    redis_seconds=0.2,
    memtable_bytes=64 * KiB,
    members=1,
    step_seconds=0.1,
    steps=2,
)


async def measure(counts: Counts, results: Results) -> None:
    async with cluster(counts.members, memtable_bytes=counts.memtable_bytes) as ring:
        members = list(ring.members.values())
        progress(f"writing {counts.keys:,} keys")
        await members[0].run(stores.fill, counts.keys)
        redis = await peers.redis_callers(ring, results, counts.keys, processes=len(members))
        for caller in redis:
            await caller.run(stores.throughput, "get", 4 * CALLERS)  # opens its connections
        search = _mostly_reads if counts.mostly_reads else _third if counts.third else _descend
        await search(ring, redis, counts, results)


async def _descend(ring: Cluster, redis: list[Child], counts: Counts, results: Results) -> None:
    held = dict.fromkeys(SIDES if redis else ["ours"], 0)
    for rate in (rate for rate in RATES if counts.lowest <= rate <= counts.highest):
        progress(f"{rate:,} calls per second")
        turns = {}
        await background.wait_until_done(ring)
        if redis:
            turns["theirs"] = await _offer(redis, rate, counts.redis_seconds, counts.keys)
        async with background.counted(ring) as done:
            turns["ours"] = await _turn_of_ring(ring, rate, counts)
        for name, count in done.items():
            results.add(f"latency.{rate}.{name}", count)
        for side, outcomes in turns.items():
            _report(f"latency.{rate}.{side}", outcomes, results)
            if holds(outcomes):
                held[side] = max(held[side], rate)
        if all(held.values()):
            break
    for side, rate in held.items():
        results.add(f"latency.held.{side}", rate)


async def _turn_of_ring(ring: Cluster, rate: int, counts: Counts) -> Outcomes:
    seconds = counts.calls / rate if rate >= FLUSHING_RATE_MIN else counts.seconds
    return await _offer(list(ring.members.values()), rate, seconds, counts.keys)


async def _third(ring: Cluster, redis: list[Child], counts: Counts, results: Results) -> None:
    rates = {str(GOAL_RATE): GOAL_RATE}
    if redis:
        [held] = (await _rise(ring, {"theirs": redis}, (), counts, results)).values()
        results.add("latency.held.theirs", held)
        if held:
            rates["third"] = round(held / 3)
            results.add("latency.third.rate", rates["third"])
    for name, rate in rates.items():
        progress(f"{rate:,} calls per second: dynamokv")
        await background.wait_until_done(ring)
        _report(f"latency.{name}.ours", await _turn_of_ring(ring, rate, counts), results)


async def _mostly_reads(
    ring: Cluster, redis: list[Child], counts: Counts, results: Results
) -> None:
    sides = {"ours": list(ring.members.values())} | ({"theirs": redis} if redis else {})
    progress("reading every key")
    await asyncio.gather(*(member.run(_read_all, counts.keys) for member in sides["ours"]))
    held = await _rise(ring, sides, MOSTLY_READS, counts, results)
    for side, rate in held.items():
        results.add(f"latency.reads.{side}", rate)
    if held.get("theirs"):
        results.add("latency.reads.ratio", held["ours"] / held["theirs"])


async def _rise(
    ring: Cluster,
    sides: dict[str, list[Child]],
    mix: Sequence[str],
    counts: Counts,
    results: Results,
) -> dict[str, int]:
    """The highest of the rising rates at which each side holds the limits."""
    held, misses = dict.fromkeys(sides, 0), dict.fromkeys(sides, 0)
    for rate in RISING_RATES[: counts.steps]:
        for side in [side for side in sides if misses[side] < 2]:
            await background.wait_until_done(ring)
            outcomes = await _offer(sides[side], rate, counts.step_seconds, counts.keys, mix)
            p99 = (
                f"{call} p99 {shown(outcomes.percentile_ms(0.99, call))} ms" for call in P99_MS_MAX
            )
            progress(f"{rate:,} calls per second: {SIDES[side]}: {', '.join(p99)}")
            results.notes += [f"latency.{rate}.{side}: {line}" for line in outcomes.error_lines()]
            if holds(outcomes):
                held[side], misses[side] = rate, 0
            else:
                misses[side] += 1
    return held


async def _read_all(store: stores.Store, keys: int) -> None:
    await calls.throughput(store.calls["get"], calls.names(keys))


def holds(outcomes: Outcomes) -> bool:
    """Whether no call failed, and both kinds of call kept their limit."""
    return not outcomes.errors and all(
        outcomes.percentile_ms(0.99, call) < limit for call, limit in P99_MS_MAX.items()
    )


def _report(prefix: str, outcomes: Outcomes, results: Results) -> None:
    results.add(f"{prefix}.get.p50", outcomes.percentile_ms(0.5, "get"))
    for call in P99_MS_MAX:
        results.add(f"{prefix}.{call}.p99", outcomes.percentile_ms(0.99, call))
    results.add(f"{prefix}.failed", outcomes.errors.total())
    results.notes += [f"{prefix}: {line}" for line in outcomes.error_lines()]


async def _offer(
    callers: Sequence[Child], rate: int, seconds: float, among: int, mix: Sequence[str] = ()
) -> Outcomes:
    jobs = (one.run(_open_loop, rate / len(callers), seconds, among, mix) for one in callers)
    return merged(await asyncio.gather(*jobs))


async def _open_loop(
    store: stores.Store, rate: float, seconds: float, among: int, mix: Sequence[str]
) -> Outcomes:
    """Calls beyond ``CALLERS`` wait, and the wait counts. Otherwise redis.asyncio would open a
    connection for each of them after a short pause, and never catch up."""
    places = asyncio.Semaphore(CALLERS)

    async def limited(call: Call, key: str) -> None:
        async with places:
            await call(key)

    load = Load({call: partial(limited, store.calls[call]) for call in P99_MS_MAX}, among, mix)
    return await load.offer(rate, seconds)


def pages(rows: Rows, source: str) -> dict[Path, str]:
    if any(f"latency.held.{side}" not in rows for side in SIDES):
        return {}
    head = ("calls a second", "store", *(", ".join(part) for part in PARTS.values()))
    lines = [
        (
            f"{rate:,}" if side == "ours" else "",
            store,
            *(shown(rows[f"latency.{rate}.{side}.{part}"].median) for part in PARTS),
        )
        for rate in reversed(RATES)
        if f"latency.{rate}.ours.failed" in rows
        for side, store in SIDES.items()
    ]
    ours, theirs = (rows[f"latency.held.{side}"].median for side in SIDES)
    verdict = f"The ring held these limits {_up_to(ours)}, and Redis {_up_to(theirs)}."
    table = page.table(head, lines, labels=2)
    return {page.PERFORMANCE: page.replaced(page.PERFORMANCE, "latency", verdict, table, source)}


def _up_to(rate: float) -> str:
    return f"at {rate:,.0f} calls a second" if rate else "at none of the rates"

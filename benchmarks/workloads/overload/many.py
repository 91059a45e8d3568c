"""Many keys, many writers and many concurrent calls, against the baseline.

The baseline is 64 concurrent calls of one member on 1,000 keys. Each round compares it with the
same calls on 100,000 keys, and with three members that write the same keys. Then a member and a
client each make 10,000 puts in one asyncio.gather.
"""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from dataclasses import dataclass
from typing import Any, Final

from benchmarks.harness import calls, stores
from benchmarks.harness.child import Child
from benchmarks.harness.cluster import Cluster, cluster
from benchmarks.harness.figures import Figure, Results, Target, progress, rounds
from benchmarks.harness.machine import HAS_PROC, cpu_seconds

GROUP: Final = "three asyncio members; the baseline is 64 concurrent calls of one, on 1,000 keys"
GATHERED: Final = "asyncio.gather of 10,000 puts"
CASES: Final = {
    "keys.get": "get, 100,000 keys",
    "keys.put": "put, 100,000 keys",
    "writers.put": "put by three members, same keys",
}

FIGURES: Final = {
    "many.usual.get": Figure(GROUP, "get, baseline", "ops/s"),
    "many.usual.put": Figure(GROUP, "put, baseline", "ops/s"),
    **{
        f"many.{case}.{ratio}": Figure(GROUP, f"{label} / baseline, {what}", "x")
        for case, label in CASES.items()
        for ratio, what in (("over_usual", "throughput"), ("cpu_over_usual", "CPU time"))
    },
    "many.gather.member.failed": Figure(GATHERED, "failed, by a member", "calls"),
    "many.gather.member.rate": Figure(GATHERED, "succeeded, by a member", "ops/s"),
    "many.gather.client.failed": Figure(GATHERED, "failed, by a client", "calls"),
    "many.gather.client.rate": Figure(GATHERED, "succeeded, by a client", "ops/s"),
}
TARGETS: Final = {
    f"many.gather.{caller}.failed": Target("excess calls wait in a queue", at_most=0.0)
    for caller in ("member", "client")
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """In each round, each case has `slices` turns of `calls`. One gather has `gathered` puts."""

    rounds: int = 5
    slices: int = 3
    calls: int = 2000
    keys: int = 100_000
    gathered: int = 10_000
    members: int = 3


FULL: Final = Counts()
QUICK: Final = Counts(rounds=1, slices=1, calls=100, keys=1100, gathered=100, members=2)


async def measure(counts: Counts, results: Results) -> None:
    async with cluster(counts.members) as ring:
        callers = {"member": ring.members["a"], "client": await ring.client()}
        progress(f"writing {counts.keys:,} keys")
        await ring.members["a"].run(stores.fill, counts.keys)
        for _ in rounds(counts.rounds):
            await _compare(ring, counts, results)
            for name, caller in callers.items():
                rate, failed = await caller.run(_gather, counts.gathered)
                results.add(f"many.gather.{name}.rate", rate)
                results.add(f"many.gather.{name}.failed", failed)


async def _compare(ring: Cluster, counts: Counts, results: Results) -> None:
    members, pids = list(ring.members.values()), ring.pids.values()
    rates, spent = defaultdict[str, float](float), defaultdict[str, float](float)

    async def turn(case: str, callers: list[Child], **keys: Any) -> None:
        call, before = case.partition(".")[2], cpu_seconds(*pids)
        jobs = (caller.run(stores.throughput, call, counts.calls, **keys) for caller in callers)
        rates[case] += sum(await asyncio.gather(*jobs)) / counts.slices
        spent[case] += (cpu_seconds(*pids) - before) / len(callers)

    for _ in range(counts.slices):
        for call in ("get", "put"):
            await turn(f"usual.{call}", members[:1])
            await turn(f"keys.{call}", members[:1], among=counts.keys)
        # Separate keys, because a record grows with each member that has written it.
        await turn("writers.put", members, prefix="shared")

    for call in ("get", "put"):
        results.add(f"many.usual.{call}", rates[f"usual.{call}"])
    for case in CASES:
        baseline = f"usual.{case.partition('.')[2]}"
        results.add(f"many.{case}.over_usual", rates[case] / rates[baseline])
        if HAS_PROC:
            results.add(f"many.{case}.cpu_over_usual", spent[case] / spent[baseline])


async def _gather(store: stores.Store, count: int) -> tuple[float, int]:
    """Put ``count`` keys at once. Return the successful puts per second, and the failed puts."""
    started = time.perf_counter()
    puts = map(store.calls["put"], calls.names(count))
    outcomes = await asyncio.gather(*puts, return_exceptions=True)
    seconds = time.perf_counter() - started
    failed = sum(isinstance(outcome, BaseException) for outcome in outcomes)
    return (count - failed) / seconds, failed

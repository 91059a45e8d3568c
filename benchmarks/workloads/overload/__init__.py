"""Goodput at three times a ring's peak throughput, and the recovery afterwards.

A closed loop finds the peak. Then open loops offer 0.6, 3 and again 0.6 times the peak. Goodput
counts the calls that succeed within their timeout of one second. It must recover within ten
seconds, and the members' memory must stay bounded. A call counts as refused whether a member or
the client itself raised Overloaded.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from statistics import mean
from typing import Final

from benchmarks.harness import stores
from benchmarks.harness.calls import VALUE
from benchmarks.harness.cluster import cluster
from benchmarks.harness.figures import Figure, Results, Target, progress
from benchmarks.harness.load import Load, Outcomes, merged
from benchmarks.harness.machine import HAS_PROC, resident_bytes, with_peak_memory
from dynamokv import Overloaded
from dynamokv.limits import MiB

NORMAL: Final = 0.6
EXCESSIVE: Final = 3.0
"""The offered loads, as multiples of the peak."""

RECOVERED: Final = 0.95
"""The fraction of the earlier goodput at which the ring has recovered."""

RATE_MIN: Final = 10.0
"""Calls per second of a client. Every phase has some, however low the peak was."""

CALLERS_PER_CLIENT: Final = 32
SAMPLE_SECONDS: Final = 0.5

GROUP: Final = "three members, two clients, half puts of 1 KB and half gets at QUORUM"
FIGURES: Final = {
    "overload.sustained": Figure(GROUP, "peak throughput, 64 callers", "ops/s"),
    "overload.before": Figure(GROUP, "goodput at 0.6 times the peak", "ops/s"),
    "overload.during": Figure(GROUP, "goodput at 3 times the peak", "ops/s"),
    "overload.after": Figure(GROUP, "goodput at 0.6 again, ten seconds later", "ops/s"),
    "overload.after.over_before": Figure(GROUP, "goodput after / before", "x"),
    "overload.recovery": Figure(GROUP, "until goodput is back at 95 %", "s"),
    "overload.refused": Figure(GROUP, "calls refused during the overload", "%"),
    "overload.memory.before": Figure(GROUP, "memory of the largest member, before", "MiB"),
    "overload.memory.peak": Figure(GROUP, "memory of the largest member, peak", "MiB"),
    "overload.memory.growth": Figure(GROUP, "largest growth of a member's memory", "MiB"),
}
TARGETS: Final = {
    "overload.after.over_before": Target("overload leaves no lasting harm", at_least=RECOVERED),
    "overload.recovery": Target("a ring drops its backlog quickly", at_most=10.0),
    "overload.memory.growth": Target(
        "only two memtables, 64 MiB of requests and 32 MiB per peer may be added", at_most=256.0
    ),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """
    finding, before, during, after: the seconds of each phase.
    settled: the second of the last phase from which goodput must be back.
    share: scales every load. Below 1, the run says nothing about overload.
    timeout: the seconds within which a call must succeed.
    """

    finding: float = 10.0
    before: int = 15
    during: int = 60
    after: int = 25
    settled: int = 10
    members: int = 3
    clients: int = 2
    share: float = 1.0
    timeout: float = 1.0


FULL: Final = Counts()
SHORT: Final = Counts(finding=5.0, before=8, during=10, after=18)
QUICK: Final = Counts(
    finding=0.2,
    before=2,
    during=2,
    after=2,
    settled=1,
    members=1,
    clients=1,
    share=0.05,
    timeout=30,
)


async def measure(counts: Counts, results: Results) -> None:
    async with cluster(counts.members, blocking=True) as ring:
        clients = [
            await ring.spawn(_client, ring.seeds, counts.timeout) for _ in range(counts.clients)
        ]

        async def saturate(seconds: float) -> float:
            jobs = (client.run(Load.saturate, seconds, CALLERS_PER_CLIENT) for client in clients)
            return sum(await asyncio.gather(*jobs))

        async def offer(multiple: float, seconds: int) -> Outcomes:
            progress(f"{multiple} times the peak of {peak:,.0f} calls per second")
            rate = max(RATE_MIN, multiple * counts.share * peak / len(clients))
            jobs = (client.run(Load.offer, rate, seconds) for client in clients)
            return merged(await asyncio.gather(*jobs))

        async def overload() -> tuple[Outcomes, Outcomes]:
            return await offer(EXCESSIVE, counts.during), await offer(NORMAL, counts.after)

        progress("finding the peak throughput")
        await saturate(counts.finding / 2)  # warms up
        peak = await saturate(counts.finding)
        before = await offer(NORMAL, counts.before)
        held = {pid: resident_bytes(pid) for pid in ring.pids.values()}
        (during, after), most = await with_peak_memory(overload(), held, SAMPLE_SECONDS)

    # The first second of a phase is left out, because its load is still building up.
    normal = mean(before.goodput[second] for second in range(1, counts.before)) or before.rate
    back = mean(after.goodput[second] for second in range(counts.settled, counts.after))
    recovered = (n + 1 for n in range(counts.after) if after.goodput[n] >= RECOVERED * normal)
    results.add("overload.sustained", peak)
    results.add("overload.before", normal)
    results.add("overload.during", mean(during.goodput[n] for n in range(1, counts.during)))
    results.add("overload.after", back)
    results.add("overload.after.over_before", back / normal)
    results.add("overload.recovery", next(recovered, 2 * counts.after))
    results.add("overload.refused", 100 * during.errors[Overloaded.__name__] / during.calls)
    results.notes += merged((before, during, after)).error_lines()
    if HAS_PROC:
        results.add("overload.memory.before", max(held.values()) / MiB)
        results.add("overload.memory.peak", max(most.values()) / MiB)
        results.add("overload.memory.growth", max(most[pid] - held[pid] for pid in held) / MiB)


@contextlib.asynccontextmanager
async def _client(nodes: Sequence[str], timeout: float) -> AsyncIterator[Load]:
    async with stores.client(nodes) as store:
        yield Load(
            {
                "put": lambda key: store.handle.put(key, VALUE, timeout=timeout),
                "get": lambda key: store.handle.get(key, timeout=timeout),
            }
        )

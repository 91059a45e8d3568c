"""A client at its rate limit, and the effect on another client.

One member allows each client 100 calls per second. The greedy client offers twice as many. The
modest client offers 50: first alone, then at the same time as the greedy client.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import Final

from benchmarks.harness.cluster import cluster
from benchmarks.harness.figures import Figure, Results, Target, rounds
from benchmarks.harness.stores import Store
from dynamokv.bench.load import Load, Outcomes

LIMIT: Final = 100
GROUP: Final = f"each client limited to {LIMIT} calls per second"
FIGURES: Final = {
    "limited.rate": Figure(GROUP, "successful calls of the greedy client", "ops/s"),
    "limited.neighbour": Figure(GROUP, "p50 of the modest client / its p50 alone", "x"),
}
TARGETS: Final = {
    "limited.rate": Target("the limit is 100, with a burst of 5 calls", at_most=101.0),
    "limited.neighbour": Target("refusing a call costs a member very little", at_most=1.2),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """Each round has two phases of `seconds`."""

    rounds: int = 3
    seconds: float = 5.0


FULL: Final = Counts()
QUICK: Final = Counts(rounds=1, seconds=0.5)


async def measure(counts: Counts, results: Results) -> None:
    async with cluster(1, data_dir=None, client_rate_limit=f"{LIMIT}/s burst 0.05s") as ring:
        modest, greedy = await ring.client(), await ring.client()
        for _ in rounds(counts.rounds):
            alone = await modest.run(_offer, LIMIT / 2, counts.seconds)
            beside, limited = await asyncio.gather(
                modest.run(_offer, LIMIT / 2, counts.seconds),
                greedy.run(_offer, LIMIT * 2, counts.seconds),
            )
            results.add("limited.rate", limited.rate)
            results.add("limited.neighbour", beside.percentile_ms(0.5) / alone.percentile_ms(0.5))


async def _offer(store: Store, rate: float, seconds: float) -> Outcomes:
    return await Load(store.calls, mix=["put"]).offer(rate, seconds)

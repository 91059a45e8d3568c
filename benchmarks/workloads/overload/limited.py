"""A client at its rate limit, and the effect on another client.

One member allows each client 100 calls per second. The greedy client retries as soon as
`retry_after` allows. The modest client makes 50 calls per second: first alone, then at the same
time as the greedy client.
"""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass
from typing import Final

from benchmarks.harness.calls import MILLISECONDS, percentile
from benchmarks.harness.cluster import cluster
from benchmarks.harness.figures import Figure, Results, Target, rounds
from dynamokv import Client, RateLimited, connect

LIMIT: Final = 100
GROUP: Final = f"each client limited to {LIMIT} calls per second"
FIGURES: Final = {
    "limited.rate": Figure(GROUP, "successful calls of the greedy client", "ops/s"),
    "limited.wait": Figure(GROUP, "largest error of retry_after", "ms"),
    "limited.neighbour": Figure(GROUP, "p50 of the modest client / its p50 alone", "x"),
}
TARGETS: Final = {
    "limited.rate": Target("the limit is 100, with a burst of 5 calls", at_most=101.0),
    "limited.wait": Target("a caller that waits retry_after is not refused again", at_most=10.0),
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
    limit = f"{LIMIT}/s burst 0.05s"
    async with cluster(1, here=True, data_dir=None, client_rate_limit=limit) as ring:
        modest, greedy = [await asyncio.to_thread(connect, ring.seeds) for _ in range(2)]
        for client in (modest, greedy):
            ring.push_async_callback(asyncio.to_thread, client.close)
        for _ in rounds(counts.rounds):
            alone = await asyncio.to_thread(_modest, modest, counts.seconds)
            disturbed, (rate, error) = await asyncio.gather(
                asyncio.to_thread(_modest, modest, counts.seconds),
                asyncio.to_thread(_greedy, greedy, counts.seconds),
            )
            results.add("limited.rate", rate)
            results.add("limited.wait", error * MILLISECONDS)
            results.add("limited.neighbour", disturbed / alone)


def _modest(client: Client, seconds: float) -> float:
    """Call at half of the limit, and return the p50 in seconds."""
    durations, pause = [], 2 / LIMIT
    end = time.perf_counter() + seconds
    while (started := time.perf_counter()) < end:
        client.put("modest", 1)
        durations.append(time.perf_counter() - started)
        time.sleep(max(0.0, pause - durations[-1]))
    return percentile(durations, 0.5)


def _greedy(client: Client, seconds: float) -> tuple[float, float]:
    """Return the calls per second, and the longest wait that a second refusal in a row demanded."""
    done, error, is_retry = 0, 0.0, False
    started = time.perf_counter()
    while time.perf_counter() < started + seconds:
        try:
            client.put("greedy", 1)
        except RateLimited as refused:
            if is_retry:
                error = max(error, refused.retry_after)
            is_retry = True
            time.sleep(refused.retry_after)
        else:
            done, is_retry = done + 1, False
    return done / (time.perf_counter() - started), error

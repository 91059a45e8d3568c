"""What threads that compute lose to a lowered switch interval.

One thread, or four, compute beside an idle member. Short turns with each interval follow each
other, so that a change of the machine's speed affects all alike. `services` measures the whole loss
beside a member that serves calls.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import Final

import dynamokv
from benchmarks.harness.figures import Figure, Results, Target, rounds
from benchmarks.workloads.services.apps import compute_in_threads
from dynamokv.config import SWITCH_SECONDS
from dynamokv.runtime.system import switch_interval

THREADS: Final = {"one": 1, "four": 4}
INTERVALS: Final = {"default": SWITCH_SECONDS, "2ms": 0.002, "500us": 0.0005, "200us": 0.0002}
FIGURES: Final = {
    f"switching.{name}.{interval}": Figure(
        f"threads that compute: {name}", f"work / that with switch_interval off: {interval}", "x"
    )
    for name in THREADS
    for interval in INTERVALS
}
TARGETS: Final = {
    f"switching.{name}.default": Target("the application comes first", at_least=0.97)
    for name in THREADS
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """In each round, each interval has `turns` turns of `seconds`."""

    rounds: int = 7
    turns: int = 10
    seconds: float = 0.08
    threads: tuple[str, ...] = tuple(THREADS)


FULL: Final = Counts()
QUICK: Final = Counts(rounds=1, turns=1, seconds=0.03)


async def measure(counts: Counts, results: Results) -> None:
    config = dynamokv.NodeConfig(switch_interval=None)
    with await asyncio.to_thread(dynamokv.Node, config=config):
        for _ in rounds(counts.rounds):
            for name in counts.threads:
                work = await asyncio.to_thread(_round, THREADS[name], counts)
                for interval in INTERVALS:
                    results.add(f"switching.{name}.{interval}", work[interval] / work["off"])


def _round(threads: int, counts: Counts) -> dict[str, int]:
    """The steps that the threads compute with each interval."""
    order = ["off", *INTERVALS]
    work = dict.fromkeys(order, 0)
    for _ in range(counts.turns):
        for interval in order:
            switch_interval.lower(interval, INTERVALS.get(interval))
            try:
                work[interval] += compute_in_threads(threads, counts.seconds)
            finally:
                switch_interval.restore(interval)
        order = order[1:] + order[:1]
    return work

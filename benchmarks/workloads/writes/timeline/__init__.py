"""One atomic write from a worker, step by step.

Three members have a secret, fsync and read leases. The worker of a random host puts 1 KB, and
computes for 2 ms before the next call, as an application does.

Probes follow each write through all processes. The figures are medians, so they add up to less than
the whole call. A step includes its wait for a core.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import median
from typing import Final

from benchmarks.harness import network
from benchmarks.harness.calls import MICROSECONDS
from benchmarks.harness.figures import Figure, Results, Target, progress, rounds
from benchmarks.harness.network import LOOPBACK, Network
from benchmarks.workloads.writes.timeline import callers
from benchmarks.workloads.writes.timeline.callers import Caller
from benchmarks.workloads.writes.timeline.path import PATHS, WORKER, follow
from benchmarks.workloads.writes.timeline.probes import Event
from dynamokv.bench.child import Processes

CHECKS: Final = "what was measured"
KEYS: Final = 500
TITLES: Final = {"forwarded": "a forwarded write", "direct": "a write that is not forwarded"}

ON_EACH_NETWORK: Final = {
    **{
        f"{path}.{name}": Figure(TITLES[path], label, "us")
        for path, steps in PATHS.items()
        for name, label in (
            *((step.name, f"{step.role}: {step.label}") for step in steps),
            ("whole", "the whole call"),
        )
    },
    "followed": Figure(CHECKS, "writes that took one of the two paths", "%"),
    "leased": Figure(CHECKS, "members with leases after a round", "%"),
}


def name_of(where: str) -> str:
    """How the names of a network's figures begin."""
    return "timeline" if where == LOOPBACK else f"timeline.{where}"


FIGURES: Final = {
    f"{name_of(where)}.{name}": figure._replace(group=f"{figure.group}, {title}")
    for where, title in network.TITLES.items()
    for name, figure in ON_EACH_NETWORK.items()
} | network.figures("timeline")
TARGETS: Final = {
    "timeline.followed": Target("the steps in path.py are those of the code", at_least=90.0),
} | {
    f"{name_of(where)}.leased": Target("a write is to wait for all holders", at_least=100.0)
    for where in network.TITLES
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """`calls` is the number of calls in each round. A warm-up round comes first."""

    rounds: int = 5
    calls: int = 100
    networks: Sequence[str] = tuple(network.TITLES)


FULL: Final = Counts()
QUICK: Final = Counts(rounds=1, calls=40, networks=(LOOPBACK,))


async def measure(counts: Counts, results: Results) -> None:
    for where in counts.networks:
        async with Processes() as processes:
            net = await Network(processes, where).start()
            await _trace(processes, net, counts, results)


async def _trace(processes: Processes, net: Network, counts: Counts, results: Results) -> None:
    progress(f"starting a ring with probes, {network.TITLES[net.name]}")
    hosts = [{"durability": "fsync"} | host for host in await net.hosts(processes, 3)]
    members = await asyncio.gather(*(processes.spawn(callers.member, host) for host in hosts))
    caller = await processes.spawn(callers.caller, hosts)
    await caller.run(Caller.prepare, KEYS)
    await caller.run(Caller.write, "atomic", counts.calls)
    for _ in rounds(counts.rounds):
        spans = await caller.run(Caller.write, "atomic", counts.calls)
        results.add(f"{name_of(net.name)}.leased", 100 * await caller.run(Caller.leased))
        net.report("timeline", results)
        events = [it for child in (caller, *members) for it in await child.run(callers.events)]
        _add_steps(name_of(net.name), spans, sorted(events), results)


def _add_steps(
    prefix: str, spans: list[tuple[float, float]], events: list[Event], results: Results
) -> None:
    taken, followed = defaultdict[str, list[float]](list), 0
    for began, ended in spans:
        first, last = Event(began, WORKER, "call"), Event(ended, WORKER, "return")
        during = [first, *events[bisect_left(events, first) : bisect_left(events, last)], last]
        for path, steps in PATHS.items():
            if seconds := follow(steps, during):
                followed += 1
                taken[f"{path}.whole"].append(ended - began)
                for step, spent in zip(steps, seconds, strict=True):
                    taken[f"{path}.{step.name}"].append(spent)
                break
    results.add(f"{prefix}.followed", 100 * followed / len(spans))
    for name, values in taken.items():
        results.add(f"{prefix}.{name}", median(values) * MICROSECONDS)

"""One atomic write from a worker: against a replicated Redis, and step by step.

Three members have a secret, fsync and read leases. The worker of a random host puts 1 KB, and
computes for 2 ms before the next call, as an application does.

  write  The stores take turns: dynamokv, a plain Redis, and a Redis with three copies, WAIT 2 and
         fsync. No probe is installed. Redis is skipped if it is not installed.
  steps  In another ring, probes follow each write through all processes. The figures are medians,
         so they add up to less than the whole call. A step includes its wait for a core.

Both parts run on loopback, and with round trips of 0.25 ms and 1 ms between all hosts.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import product
from statistics import fmean, median
from typing import Final

from benchmarks.harness import network
from benchmarks.harness.calls import MICROSECONDS
from benchmarks.harness.child import Child, Processes
from benchmarks.harness.figures import Figure, Results, Target, progress, rounds
from benchmarks.harness.network import LOOPBACK, Network
from benchmarks.workloads import services
from benchmarks.workloads.writes.timeline import callers
from benchmarks.workloads.writes.timeline.callers import Caller
from benchmarks.workloads.writes.timeline.path import PATHS, WORKER, follow
from benchmarks.workloads.writes.timeline.probes import Event

WRITE: Final = "one write, without probes"
CHECKS: Final = "what was measured"
STORES: Final = {"dynamokv": "dynamokv", "durable": "durable Redis", "redis": "plain Redis"}
KINDS: Final = {"dynamokv": "atomic"}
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
    **{
        f"{store}.{part}": Figure(WRITE, f"{part}: {title}", "us")
        for part in ("mean", "p50")
        for store, title in STORES.items()
    },
    "redis.ratio": Figure(WRITE, "mean / plain Redis's", "x"),
    "durable.ratio": Figure(WRITE, "mean / durable Redis's", "x"),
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
    "timeline.durable.ratio": Target("both wait for three copies, with fsync", at_most=1.7),
    "timeline.followed": Target("the steps in path.py are those of the code", at_least=90.0),
} | {
    f"{name_of(where)}.leased": Target("a write is to wait for all holders", at_least=100.0)
    for where in network.TITLES
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """In each round, each store has a turn of `calls`. One more turn comes first, to warm up."""

    rounds: int = 5
    calls: int = 100
    parts: Sequence[str] = ("write", "steps")
    networks: Sequence[str] = tuple(network.TITLES)


FULL: Final = Counts()
QUICK: Final = Counts(rounds=1, calls=40, networks=(LOOPBACK,))


async def measure(counts: Counts, results: Results) -> None:
    for where, part in product(counts.networks, counts.parts):
        async with Processes() as processes:
            net = await Network(processes, where).start()
            await (_compare if part == "write" else _trace)(processes, net, counts, results)


async def _start(processes: Processes, net: Network, *, probed: bool) -> tuple[Child, list[Child]]:
    """The caller, and the members."""
    progress(
        f"starting a ring {'with' if probed else 'without'} probes, {network.TITLES[net.name]}"
    )
    hosts = [{"durability": "fsync"} | host for host in await net.hosts(processes, 3)]
    starting = (processes.spawn(callers.member, host, probed=probed) for host in hosts)
    members = await asyncio.gather(*starting)
    caller = await processes.spawn(callers.caller, hosts, probed=probed)
    await caller.run(Caller.prepare, KEYS)
    return caller, members


async def _compare(processes: Processes, net: Network, counts: Counts, results: Results) -> None:
    caller, _ = await _start(processes, net, probed=False)
    order, name = list(STORES), name_of(net.name)
    if how := services.missing().get("redis"):
        results.notes.append(f"skipped: redis is not installed: {how}")
        order = ["dynamokv"]
    else:
        await caller.run(Caller.connect, await net.server("redis"), await net.server("durable"))
    for store in order:
        await caller.run(Caller.write, KINDS.get(store, store), counts.calls)
    for _round in rounds(counts.rounds):
        means = {}
        for store in order:
            spans = await caller.run(Caller.write, KINDS.get(store, store), counts.calls)
            taken = [(ended - began) * MICROSECONDS for began, ended in spans]
            means[store] = fmean(taken)
            results.add(f"{name}.{store}.mean", means[store])
            results.add(f"{name}.{store}.p50", median(taken))
        for store in means.keys() - {"dynamokv"}:
            results.add(f"{name}.{store}.ratio", means["dynamokv"] / means[store])
        await _check(caller, net, results)
        order = order[1:] + order[:1]


async def _trace(processes: Processes, net: Network, counts: Counts, results: Results) -> None:
    caller, members = await _start(processes, net, probed=True)
    await caller.run(Caller.write, "atomic", counts.calls)
    for _ in rounds(counts.rounds):
        spans = await caller.run(Caller.write, "atomic", counts.calls)
        await _check(caller, net, results)
        events = [it for child in (caller, *members) for it in await child.run(callers.events)]
        _add_steps(name_of(net.name), spans, sorted(events), results)


async def _check(caller: Child, net: Network, results: Results) -> None:
    results.add(f"{name_of(net.name)}.leased", 100 * await caller.run(Caller.leased))
    net.report("timeline", results)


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

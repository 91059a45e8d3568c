"""One atomic write from a worker: against a replicated Redis, and step by step.

Three members have a secret, fsync and read leases. The worker of a random host puts 1 KB, and
computes for 2 ms before the next call, as an application does.

  write  The stores take turns: dynamokv, a plain Redis, and a Redis with three copies, WAIT 2 and
         fsync. No probe is installed. Redis is skipped if it is not installed.
  steps  In another ring, probes follow each write through all processes. The figures are medians,
         so they add up to less than the whole call. A step includes its wait for a core.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import fmean, median
from typing import Final

from benchmarks.harness import servers
from benchmarks.harness.calls import MICROSECONDS
from benchmarks.harness.child import Child, Processes
from benchmarks.harness.figures import Figure, Results, Target, progress, rounds
from benchmarks.workloads import services
from benchmarks.workloads.pages import host_options
from benchmarks.workloads.timeline import callers
from benchmarks.workloads.timeline.callers import Caller
from benchmarks.workloads.timeline.path import PATHS, WORKER, follow
from benchmarks.workloads.timeline.probes import Event

WRITE: Final = "one write, without probes"
CHECKS: Final = "what was measured"
STORES: Final = {"dynamokv": "dynamokv", "durable": "durable Redis", "redis": "plain Redis"}
TITLES: Final = {"forwarded": "a forwarded write", "direct": "a write that is not forwarded"}

FIGURES: Final = {
    **{
        f"timeline.{path}.{name}": Figure(TITLES[path], label, "us")
        for path, steps in PATHS.items()
        for name, label in (
            *((step.name, f"{step.role}: {step.label}") for step in steps),
            ("whole", "the whole call"),
        )
    },
    **{
        f"timeline.{store}.{part}": Figure(WRITE, f"{part}: {title}", "us")
        for part in ("mean", "p50")
        for store, title in STORES.items()
    },
    "timeline.redis.ratio": Figure(WRITE, "mean / plain Redis's", "x"),
    "timeline.durable.ratio": Figure(WRITE, "mean / durable Redis's", "x"),
    "timeline.followed": Figure(CHECKS, "writes that took one of the two paths", "%"),
    "timeline.leased": Figure(CHECKS, "members with leases after a round", "%"),
}
TARGETS: Final = {
    "timeline.durable.ratio": Target("both wait for three copies, with fsync", at_most=1.7),
    "timeline.followed": Target("the steps in path.py are those of the code", at_least=90.0),
    "timeline.leased": Target("a write is to wait for all holders", at_least=100.0),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """In each round, each store has a turn of `calls`. One more turn comes first, to warm up."""

    rounds: int = 5
    calls: int = 100
    parts: Sequence[str] = ("write", "steps")


FULL: Final = Counts()
QUICK: Final = Counts(rounds=1, calls=40)


async def measure(counts: Counts, results: Results) -> None:
    for part in counts.parts:
        async with Processes() as processes:
            await (_compare if part == "write" else _trace)(processes, counts, results)


async def _start(processes: Processes, *, probed: bool) -> tuple[Child, list[Child]]:
    """The caller, and the members."""
    progress(f"starting a ring {'with' if probed else 'without'} probes")
    hosts = [{"durability": "fsync"} | host for host in host_options(processes, 3)]
    starting = (processes.spawn(callers.member, host, probed=probed) for host in hosts)
    members = await asyncio.gather(*starting)
    caller = await processes.spawn(callers.caller, hosts, probed=probed)
    await caller.run(Caller.prepare)
    return caller, members


async def _compare(processes: Processes, counts: Counts, results: Results) -> None:
    caller, _ = await _start(processes, probed=False)
    order = list(STORES)
    if how := services.missing().get("redis"):
        results.notes.append(f"skipped: redis is not installed: {how}")
        order = ["dynamokv"]
    else:
        plain = await processes.spawn(servers.redis, processes.folder)
        durable = await processes.spawn(servers.durable_redis, processes.folder)
        await caller.run(Caller.connect, await plain.run(int), await durable.run(int))
    for store in order:
        await caller.run(Caller.write, store, counts.calls)
    for _round in rounds(counts.rounds):
        means = {}
        for store in order:
            spans = await caller.run(Caller.write, store, counts.calls)
            taken = [(ended - began) * MICROSECONDS for began, ended in spans]
            means[store] = fmean(taken)
            results.add(f"timeline.{store}.mean", means[store])
            results.add(f"timeline.{store}.p50", median(taken))
        for store in means.keys() - {"dynamokv"}:
            results.add(f"timeline.{store}.ratio", means["dynamokv"] / means[store])
        results.add("timeline.leased", 100 * await caller.run(Caller.leased))
        order = order[1:] + order[:1]


async def _trace(processes: Processes, counts: Counts, results: Results) -> None:
    caller, members = await _start(processes, probed=True)
    await caller.run(Caller.write, "dynamokv", counts.calls)
    for _ in rounds(counts.rounds):
        spans = await caller.run(Caller.write, "dynamokv", counts.calls)
        results.add("timeline.leased", 100 * await caller.run(Caller.leased))
        events = [it for child in (caller, *members) for it in await child.run(callers.events)]
        _add_steps(spans, sorted(events), results)


def _add_steps(spans: list[tuple[float, float]], events: list[Event], results: Results) -> None:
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
    results.add("timeline.followed", 100 * followed / len(spans))
    for name, values in taken.items():
        results.add(f"timeline.{name}", median(values) * MICROSECONDS)

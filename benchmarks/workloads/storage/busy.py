"""Steady writes beside an application that keeps all cores busy, and what compactions cost it.

The application is one process for each core, which computes without pause at normal priority. A
client overwrites random keys at a fixed rate, with values that do not compress, and repeats no
failed put. The members have the default settings.

The application's work is counted in turns of a quarter of a second. A turn is "compacting" if the
members' helper processes, which flush and compact, used more than 2 % of a core in it.
"""

from __future__ import annotations

import asyncio
import os
import random
import time
from collections.abc import Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from statistics import mean
from typing import Final, NamedTuple

from benchmarks.harness import machine, stores
from benchmarks.harness.cluster import Cluster, cluster
from benchmarks.harness.figures import Figure, Results, Target, progress
from dynamokv.bench.child import Child
from dynamokv.bench.load import Load

TURN_SECONDS: Final = 0.25
COMPACTING_SECONDS: Final = 0.02 * TURN_SECONDS
WRITES: Final = "steady writes while all cores are busy"
COST: Final = "the application that keeps them busy"

FIGURES: Final = {
    "busy.puts": Figure(WRITES, "succeeded", "calls"),
    "busy.failed": Figure(WRITES, "failed", "calls"),
    "busy.p99": Figure(WRITES, "p99", "ms"),
    "busy.merges": Figure(WRITES, "compactions of all members", "jobs"),
    "busy.helpers": Figure(COST, "share of all cores that flushes and compactions took", "%"),
    "busy.turns": Figure(COST, "compacting turns", "%"),
    "busy.writing": Figure(COST, "its work during the writes / before them", "x"),
    "busy.overall": Figure(COST, "its work in all turns / in those without compacting", "x"),
    "busy.compacting": Figure(COST, "its work in compacting turns / in the others", "x"),
}
TARGETS: Final = {
    "busy.failed": Target("work that writers wait for has their priority", at_most=0),
    "busy.merges": Target("the run must include compactions", at_least=1),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """For `seconds`, `rate` puts a second go to random ones of `keys`."""

    seconds: float = 600.0
    rate: int = 100
    value_bytes: int = 30_000
    keys: int = 30_000
    members: int = 1


FULL: Final = Counts()
QUICK: Final = Counts(seconds=1.0, rate=20)


class Turn(NamedTuple):
    work: int
    helper_seconds: float


def compute(_: None) -> int:
    """Compute for one turn, and return the units of work that were done."""
    ends_at, done = time.monotonic() + TURN_SECONDS, 0
    while time.monotonic() < ends_at:
        sum(range(1000))
        done += 1
    return done


async def measure(counts: Counts, results: Results) -> None:
    cores = int(machine.describe()["cores"])
    async with cluster(counts.members, durability="fsync") as ring:
        application = [await ring.spawn(nullcontext) for _ in range(cores)]
        client = await ring.client_here()
        load = Load(
            {"put": lambda key: client.put(key, os.urandom(counts.value_bytes))},
            lambda: str(random.randrange(counts.keys)),
        )
        before = await _turns(ring, application, counts.seconds / 30)
        progress(f"writing for {counts.seconds:g} s")
        puts, turns = await asyncio.gather(
            load.offer(counts.rate, counts.seconds), _turns(ring, application, counts.seconds)
        )
        counters = [await member.run(stores.counters) for member in ring.members.values()]
    results.notes += puts.error_lines()
    results.add("busy.puts", puts.goodput.total())
    results.add("busy.failed", puts.errors.total())
    if puts.goodput:
        results.add("busy.p99", puts.percentile_ms(0.99))
    results.add("busy.merges", sum(it["merges"] for it in counters))
    work = mean(it.work for it in turns)
    results.add("busy.writing", work / mean(it.work for it in before))
    if not machine.HAS_PROC:
        return
    compacting = [it.work for it in turns if it.helper_seconds > COMPACTING_SECONDS]
    others = [it.work for it in turns if it.helper_seconds <= COMPACTING_SECONDS]
    helper_seconds = sum(it.helper_seconds for it in turns)
    results.add("busy.helpers", 100 * helper_seconds / (cores * counts.seconds))
    results.add("busy.turns", 100 * len(compacting) / len(turns))
    if compacting and others:
        results.add("busy.overall", work / mean(others))
        results.add("busy.compacting", mean(compacting) / mean(others))


async def _turns(ring: Cluster, application: Sequence[Child], seconds: float) -> list[Turn]:
    turns, ends_at, before = list[Turn](), time.monotonic() + seconds, _helper_seconds(ring)
    while not turns or time.monotonic() < ends_at:
        work = sum(await asyncio.gather(*(it.run(compute) for it in application)))
        after = _helper_seconds(ring)
        turns.append(Turn(work, sum(max(0, it - before.get(pid, 0)) for pid, it in after.items())))
        before = after
    return turns


def _helper_seconds(ring: Cluster) -> dict[int, float]:
    """The CPU time of each living helper process, by its id."""
    found = {}
    for member in ring.pids.values():
        for pid in set(machine.family(member)) - {member}:
            with suppress(FileNotFoundError, ProcessLookupError):  # The process exited.
                found[pid] = machine.cpu_seconds(pid)
    return found

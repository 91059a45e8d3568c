"""The latency of new calls during a spike of four seconds, and right after it.

The members have one core, and the caller has another. A closed loop of 64 callers finds the peak
throughput. Then an open loop offers half of the peak, a multiple of it, and half of it again, on
one schedule. A call is *quick* if it succeeds within 250 ms of the time at which it was due.

At a high multiple, the caller's own core is full, and the generator starts calls late. That delay
counts as latency, though the store has not seen those calls yet, so it is shown too.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import math
import os
from array import array
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from time import perf_counter
from typing import Final

from benchmarks.harness import stores
from benchmarks.harness.calls import MILLISECONDS, Call, random_key
from benchmarks.harness.child import Child
from benchmarks.harness.cluster import Cluster, cluster
from benchmarks.harness.figures import Figure, Results, Target, progress
from benchmarks.harness.load import Load
from dynamokv import DynamoKVError

QUICK_SECONDS: Final = 0.25

NORMAL: Final = 0.5
"""The load before and after a spike, as a multiple of the peak."""

SLOT_SECONDS: Final = 0.1
RECOVERED: Final = 0.95
"""The spike is over when this share of the calls is quick in each further slot."""

RATE_MIN: Final = 50.0
"""Calls per second. Every slot has some, however low the peak was."""

MULTIPLES: Final = ("2", "4")

_ROWS: Final = {
    "peak": ("peak throughput, 64 callers", "ops/s"),
    "quick": ("answered within 250 ms, of the peak", "x"),
    "recovery": ("until new calls are quick again", "s"),
    "late": ("the generator was late by at most", "ms"),
    "longest": ("the longest call", "s"),
    "failed": ("calls of the spike that failed", "%"),
}
FIGURES: Final = {
    f"spike.{times}.{name}": Figure(f"{times} times the peak, half puts of 1 KB", *row)
    for times in MULTIPLES
    for name, row in _ROWS.items()
}
TARGETS: Final = {
    "spike.2.quick": Target("new calls go first while a queue stands", at_least=0.7),
    "spike.2.recovery": Target("the backlog of a spike delays no new call", at_most=0.5),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """
    finding, before, during, after: the seconds of each phase.
    times: the multiples of the peak.
    share: scales every load. Below 1, the run says nothing about a spike.
    atomic: call atomic keys.
    from_member, from_worker: the caller is the third member, or shares the first. Else a client.
    """

    finding: float = 2.0
    before: float = 0.5
    during: float = 4.0
    after: float = 3.0
    times: tuple[str, ...] = MULTIPLES
    keys: int = 1000
    members: int = 3
    rounds: int = 1
    share: float = 1.0
    atomic: bool = False
    from_member: bool = False
    from_worker: bool = False


FULL: Final = Counts()
QUICK: Final = Counts(finding=0.1, before=0.1, during=0.3, after=0.2, members=1, share=0.02)


@dataclass(slots=True)
class Timeline:
    """The calls of an open loop. Arrays, so that the garbage collector has nothing to visit.

    Attributes:
        due: when each call was due, in seconds from the beginning.
        latency: the seconds from then until its success; infinite if it has failed.
        late: the most by which a call has begun after it was due.
    """

    due: array[float]
    latency: array[float]
    late: float = 0.0
    errors: Counter[str] = field(default_factory=Counter)

    def between(self, since: float, until: float) -> list[float]:
        """The latencies of the calls that were due in this time."""
        return [it for due, it in zip(self.due, self.latency, strict=True) if since <= due < until]

    def slow_until(self, since: float) -> float:
        """Seconds from ``since`` to the end of the last slot in which too few calls were quick."""
        calls, quick = Counter[int](), Counter[int]()
        for due, latency in zip(self.due, self.latency, strict=True):
            calls[slot := math.floor((due - since) / SLOT_SECONDS)] += 1
            quick[slot] += latency <= QUICK_SECONDS
        slow = [slot + 1 for slot in calls if quick[slot] < RECOVERED * calls[slot]]
        return max([0, *slow]) * SLOT_SECONDS


async def measure(counts: Counts, results: Results) -> None:
    cores = sorted(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else []
    if len(cores) < 2:
        results.notes.append("the members and the caller could not be given a core each")
    async with contextlib.AsyncExitStack() as stack:
        with _on(cores[:1]):
            size = counts.members - counts.from_member
            ring = await stack.enter_async_context(cluster(size, shared=counts.from_worker))
        with _on(cores[-1:]):
            caller = await _caller(ring, counts)
        await caller.run(_peak, counts)  # warms up
        for _, times in itertools.product(range(counts.rounds), counts.times):
            peak = await caller.run(_peak, counts)
            progress(f"{times} times the peak of {peak:,.0f} calls per second")
            timeline = await caller.run(_spike, counts, counts.share * peak, int(times))
            for name, value in _figures(timeline, counts, peak).items():
                results.add(f"spike.{times}.{name}", value)
            results.notes += [
                f"at {times} times the peak, {count:,} calls raised {name}"
                for name, count in timeline.errors.items()
            ]


def _figures(timeline: Timeline, counts: Counts, peak: float) -> dict[str, float]:
    end = counts.before + counts.during
    during = timeline.between(counts.before, end)
    return {
        "peak": peak,
        "quick": sum(it <= QUICK_SECONDS for it in during) / counts.during / peak,
        "recovery": timeline.slow_until(end),
        "late": timeline.late * MILLISECONDS,
        "longest": max(filter(math.isfinite, timeline.latency)),
        "failed": 100 * during.count(math.inf) / len(during),
    }


@contextlib.contextmanager
def _on(cores: Sequence[int]) -> Iterator[None]:
    """Children that start within it run on these cores, with all their threads."""
    if not cores:
        yield
        return
    before = os.sched_getaffinity(0)
    os.sched_setaffinity(0, cores)
    try:
        yield
    finally:
        os.sched_setaffinity(0, before)


async def _caller(ring: Cluster, counts: Counts) -> Child:
    if counts.from_worker:
        return await ring.join("worker", data_dir=ring.folder / "a", seeds=())
    return await (ring.join("caller") if counts.from_member else ring.client())


# Jobs of the caller.


def _calls(store: stores.Store, counts: Counts) -> dict[str, Call]:
    prefix = "atomic." if counts.atomic else ""
    return {kind: store.calls[prefix + kind] for kind in ("put", "get")}


async def _peak(store: stores.Store, counts: Counts) -> float:
    return await Load(_calls(store, counts), counts.keys).saturate(counts.finding)


async def _spike(store: stores.Store, counts: Counts, peak: float, times: int) -> Timeline:
    phases = ((NORMAL, counts.before), (times, counts.during), (NORMAL, counts.after))
    due, since = array("d"), 0.0
    for multiple, seconds in phases:
        rate = max(RATE_MIN, multiple * peak)
        due.extend(since + number / rate for number in range(int(rate * seconds)))
        since += seconds
    timeline = Timeline(due, array("d", [math.inf]) * len(due))
    kinds, tasks = [*_calls(store, counts).values()], dict[int, asyncio.Task[None]]()

    async def call(number: int) -> None:
        timeline.late = max(timeline.late, perf_counter() - began - due[number])
        try:
            await kinds[number % len(kinds)](random_key(counts.keys))
            timeline.latency[number] = perf_counter() - began - due[number]
        except DynamoKVError as error:
            timeline.errors[type(error).__name__] += 1
        del tasks[number]

    began = now = perf_counter()
    for number, at in enumerate(due):
        if began + at > now:
            await asyncio.sleep(began + at - perf_counter())
            now = perf_counter()
        tasks[number] = asyncio.create_task(call(number))
    await asyncio.gather(*tasks.values())
    return timeline

"""The latency of new calls during a spike of load, and right after it.

The members have one core, and the caller has another. A closed loop of 64 callers finds the peak
throughput. Then an open loop offers half of the peak, a multiple of it, and half of it again, on
one schedule. A call is *quick* if it succeeds within 250 ms of the time at which it was due.

At a high multiple, the caller's own core is full, and the generator starts calls late. That delay
counts as latency, though the store has not seen those calls yet, so it is shown too.

With --against REVISION, two rings take turns, and both get the spike that the other revision's peak
gives. Otherwise the faster one would get the harder test; --own-peaks asks for that.

For a long overload, add `--times 2 --during 60 --after 25`.
"""

from __future__ import annotations

import contextlib
import itertools
import math
import os
import string
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from time import perf_counter
from typing import Final

from benchmarks.harness import machine, revisions, stores
from benchmarks.harness.calls import MILLISECONDS
from benchmarks.harness.cluster import Cluster
from benchmarks.harness.figures import Figure, Results, Target, progress
from dynamokv.bench.child import ROOT, Child
from dynamokv.bench.load import Call, Load
from dynamokv.limits import MiB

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
    "failed": ("calls that failed", "%"),
    "memory.growth": ("largest growth of a member's memory", "MiB"),
}
_RATIOS: Final = {
    "peak.against": ("peak throughput / the other revision's", "x"),
    "quick.against": ("calls answered within 250 ms / the other revision's", "x"),
}
FIGURES: Final = {
    f"spike.{times}.{name}": Figure(f"{times} times the peak, half puts of 1 KB", *row)
    for times in MULTIPLES
    for name, row in (_ROWS | _RATIOS).items()
}
TARGETS: Final = {
    "spike.2.quick": Target("new calls go first while a queue stands", at_least=0.7),
    "spike.2.recovery": Target("the backlog of a spike delays no new call", at_most=0.5),
    "spike.2.memory.growth": Target("a member's memtables and queues are bounded", at_most=256.0),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """
    finding, before, during, after: the seconds of each phase.
    times: the multiples of the peak.
    share: scales every load. Below 1, the run says nothing about a spike.
    atomic: call atomic keys.
    from_member, from_worker: the caller is the third member, or shares the first. Else a client.
    own_peaks: the spike of each revision is a multiple of its own peak.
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
    own_peaks: bool = False
    revision: str = ""


FULL: Final = Counts()
SHORT: Final = Counts(times=("2",))
QUICK: Final = Counts(finding=0.1, before=0.1, during=0.3, after=0.2, members=1, share=0.02)

Report = tuple[dict[str, float], list[str]]
"""The figures of ``_ROWS``, and a line for each kind of error."""


class SpikeLoad(Load):
    """Judges each call by the time at which it was due, however late it ends."""

    def __init__(self, store: stores.Store, counts: Counts) -> None:
        super().__init__(_calls(store, counts), counts.keys)
        self._counts = counts
        self._late = self._longest = 0.0
        # Calls by their slot. Slot 0 begins at the end of the spike.
        self._started, self._quick = Counter[int](), Counter[int]()

    async def spike(self, peak: float, times: int) -> Report:
        """Offer the three phases."""
        counts = self._counts
        phases = ((NORMAL, counts.before), (times, counts.during), (NORMAL, counts.after))
        self._end = perf_counter() + counts.before + counts.during
        outcomes = await self.offer_in_steps(
            (max(RATE_MIN, multiple * counts.share * peak), seconds) for multiple, seconds in phases
        )
        during = range(-round(counts.during / SLOT_SECONDS), 0)
        slow = [
            it + 1 for it, calls in self._started.items() if self._quick[it] < RECOVERED * calls
        ]
        figures = {
            "peak": peak,
            "quick": sum(self._quick[slot] for slot in during) / counts.during / peak,
            "recovery": max([0, *slow]) * SLOT_SECONDS,
            "late": self._late * MILLISECONDS,
            "longest": self._longest,
            "failed": 100 * outcomes.errors.total() / self._started.total(),
        }
        return figures, outcomes.error_lines()

    async def _call(self, due: float) -> None:
        # Without a histogram, because the caller's CPU time limits the result.
        self._late = max(self._late, perf_counter() - due)
        self._started[slot := math.floor((due - self._end) / SLOT_SECONDS)] += 1
        _, call = next(self._turns)
        try:
            await call(self._next_key())
        except Exception as error:
            self._outcomes.failed(error)
        else:
            latency = perf_counter() - due
            self._quick[slot] += latency <= QUICK_SECONDS
            self._longest = max(self._longest, latency)


async def measure(counts: Counts, results: Results) -> None:
    cores = sorted(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else []
    if len(cores) < 2:
        results.notes.append("the members and the caller could not be given a core each")
    async with contextlib.AsyncExitStack() as stack:
        roots = [ROOT]
        if counts.revision:
            roots.append(stack.enter_context(revisions.unpacked(counts.revision)))
        sides = [await _start(stack, root, cores, counts) for root in roots]
        for _, times in itertools.product(range(counts.rounds), counts.times):
            peaks, quick = [await caller.run(_peak, counts) for _, caller in sides], []
            for side, own_peak in zip(sides, peaks, strict=True):
                peak = own_peak if counts.own_peaks else peaks[-1]
                progress(f"{times} times the peak of {peak:,.0f} calls per second")
                figures, errors = await _watch_spike(*side, counts, peak, int(times))
                quick.append(max(1, figures["quick"] * peak * counts.during))
                if side is sides[0]:
                    for name, value in figures.items():
                        results.add(f"spike.{times}.{name}", value)
                    results.notes += [f"at {times} times the peak, {line}" for line in errors]
            if counts.revision:
                results.add(f"spike.{times}.peak.against", peaks[0] / peaks[1])
                results.add(f"spike.{times}.quick.against", quick[0] / quick[1])


async def _start(
    stack: contextlib.AsyncExitStack, root: Path, cores: Sequence[int], counts: Counts
) -> tuple[Cluster, Child]:
    """A warm ring of the package in this folder, and its caller."""
    ring = await stack.enter_async_context(Cluster(root, shared=counts.from_worker))
    with _on(cores[:1]):
        for name in string.ascii_lowercase[: counts.members - counts.from_member]:
            await ring.join(name)
    with _on(cores[-1:]):
        caller = await _caller(ring, counts)
    await caller.run(_peak, counts)
    return ring, caller


async def _watch_spike(
    ring: Cluster, caller: Child, counts: Counts, peak: float, times: int
) -> Report:
    """Run a spike, and add the growth of the members' memory to its figures."""
    held = {pid: machine.resident_bytes(pid) for pid in ring.pids.values() if pid != caller.pid}
    spike = caller.run(_spike, counts, peak, times)
    (figures, errors), most = await machine.with_peak_memory(spike, held, interval=2.0)
    if machine.HAS_PROC and held:
        figures["memory.growth"] = max(most[pid] - held[pid] for pid in held) / MiB
    return figures, errors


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


async def _spike(store: stores.Store, counts: Counts, peak: float, times: int) -> Report:
    return await SpikeLoad(store, counts).spike(peak, times)

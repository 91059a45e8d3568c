"""The latency of new calls during a spike of load, and right after it.

The members have one core, and the caller has another. A closed loop of 64 callers finds the peak
throughput. Then an open loop offers half of the peak, a multiple of it, and half of it again, on
one schedule. A call is *quick* if it succeeds within 250 ms of the time at which it was due.

At a high multiple, the caller's own core is full, and the generator starts calls late. That delay
counts as latency, though the store has not seen those calls yet. So two further figures split it
off: the share of the spike that was started in time, and how the store served the started calls.

The --cases compare what a caller can do: nothing (`plain`), give each call a `timeout` of 250 ms,
or refuse calls while 256 are under way (`bound`). `redis` and `redis-bound` call one Redis without
a log through a pool of 64 connections, at multiples of its own peak.

With --against REVISION, two rings take turns in the plain case, and both get the spike that the
other revision's peak gives. Otherwise the faster one would get the harder test; --own-peaks asks
for that.

For a long overload, add `--times 2 --during 60 --after 25`.
"""

from __future__ import annotations

import contextlib
import itertools
import math
import os
import string
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from time import perf_counter
from typing import Final, NamedTuple

from benchmarks.harness import machine, redis_client, revisions, servers, stores
from benchmarks.harness.calls import MILLISECONDS, VALUE
from benchmarks.harness.cluster import Cluster
from benchmarks.harness.figures import Figure, Results, Target, progress
from dynamokv.bench.child import ROOT, Child, Processes
from dynamokv.bench.load import CALLERS, Call, Load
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

BOUND: Final = 256
"""The calls that a caller with a bound has under way at most."""

CASES: Final = {
    "plain": "",
    "timeout": ", with a timeout of 250 ms",
    "bound": f", at most {BOUND} calls at once",
    "redis": ", Redis",
    "redis-bound": f", Redis, at most {BOUND} calls at once",
}

_ROWS: Final = {
    "peak": ("peak throughput, 64 callers", "ops/s"),
    "quick": ("answered within 250 ms, of the peak", "x"),
    "started": ("calls that the caller's core started within 250 ms", "%"),
    "served": ("calls answered within 250 ms of their start", "%"),
    "recovery": ("until new calls are quick again", "s"),
    "late": ("the generator was late by at most", "ms"),
    "longest": ("the longest call", "s"),
    "failed": ("calls that failed or were refused", "%"),
    "memory.growth": ("largest growth of a member's memory", "MiB"),
}
_RATIOS: Final = {
    "peak.against": ("peak throughput / the other revision's", "x"),
    "quick.against": ("calls answered within 250 ms / the other revision's", "x"),
}


def _name(times: str, case: str, row: str) -> str:
    return f"spike.{times}.{row}" if case == "plain" else f"spike.{times}.{case}.{row}"


FIGURES: Final = {
    _name(times, case, name): Figure(f"{times} times the peak, half puts of 1 KB{words}", *row)
    for times in MULTIPLES
    for case, words in CASES.items()
    for name, row in (_ROWS | _RATIOS).items()
    if not (case.startswith("redis") and name == "memory.growth")
}
TARGETS: Final = {
    "spike.2.bound.quick": Target("the manual's bound keeps calls quick", at_least=0.7),
    "spike.2.bound.recovery": Target("a bounded caller has no backlog", at_most=0.5),
    "spike.2.memory.growth": Target("a member's memtables and queues are bounded", at_most=256.0),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """
    finding, before, during, after: the seconds of each phase.
    times: the multiples of the peak.
    cases: some of plain, timeout, bound, redis and redis-bound.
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
    cases: tuple[str, ...] = tuple(CASES)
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
SHORT: Final = Counts(times=("2",), cases=("plain", "bound"))
QUICK: Final = Counts(finding=0.1, before=0.1, during=0.3, after=0.2, members=1, share=0.02)

Report = tuple[dict[str, float], list[str]]
"""The figures of ``_ROWS``, and a line for each kind of error."""


class Side(NamedTuple):
    """A store under test: the process that calls it, and the ids of its members' processes."""

    caller: Child
    members: list[int]


class Refused(Exception):
    """A call that the caller's own bound has turned away."""


class SpikeLoad(Load):
    """Judges each call by the time at which it was due, however late it ends."""

    def __init__(self, store: stores.Store, counts: Counts, case: str = "plain") -> None:
        super().__init__(_calls(store, counts, case), counts.keys)
        self._counts = counts
        self._places = BOUND if case.endswith("bound") else math.inf
        self._late = self._longest = 0.0
        # Calls by their slot. Slot 0 begins at the end of the spike.
        self._due = Counter[int]()
        self._started_in_time = Counter[int]()
        self._served = Counter[int]()
        self._quick = Counter[int]()

    async def spike(self, peak: float, times: int) -> Report:
        """Offer the three phases."""
        counts = self._counts
        phases = ((NORMAL, counts.before), (times, counts.during), (NORMAL, counts.after))
        self._end = perf_counter() + counts.before + counts.during
        outcomes = await self.offer_in_steps(
            (max(RATE_MIN, multiple * counts.share * peak), seconds) for multiple, seconds in phases
        )
        during = range(-round(counts.during / SLOT_SECONDS), 0)
        due, started, served, quick = (
            sum(calls[slot] for slot in during)
            for calls in (self._due, self._started_in_time, self._served, self._quick)
        )
        slow = [it + 1 for it, calls in self._due.items() if self._quick[it] < RECOVERED * calls]
        figures = {
            "peak": peak,
            "quick": quick / counts.during / peak,
            "started": 100 * started / due,
            "served": 100 * served / due,
            "recovery": round(max([0, *slow]) * SLOT_SECONDS, 3),
            "late": self._late * MILLISECONDS,
            "longest": self._longest,
            "failed": 100 * outcomes.errors.total() / self._due.total(),
        }
        return figures, outcomes.error_lines()

    async def _call(self, due: float) -> None:
        # Without a histogram, because the caller's CPU time limits the result.
        began = perf_counter()
        slot = math.floor((due - self._end) / SLOT_SECONDS)
        self._late = max(self._late, began - due)
        self._due[slot] += 1
        self._started_in_time[slot] += began - due <= QUICK_SECONDS
        if not self._places:
            self._outcomes.failed(Refused("the caller has too many calls under way"))
            return
        self._places -= 1
        _, call = next(self._turns)
        try:
            await call(self._next_key())
        except Exception as error:
            self._outcomes.failed(error)
        else:
            ended = perf_counter()
            self._served[slot] += ended - began <= QUICK_SECONDS
            self._quick[slot] += ended - due <= QUICK_SECONDS
            self._longest = max(self._longest, ended - due)
        self._places += 1


async def measure(counts: Counts, results: Results) -> None:
    cores = sorted(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else []
    if len(cores) < 2:
        results.notes.append("the members and the caller could not be given a core each")
    for name, figure in FIGURES.items():
        if name.endswith(".recovery"):
            results.figures[name] = figure._replace(cut_off_at=counts.after)
    if counts.revision:
        await _compare(counts, cores, results)
        return
    cases = [it for it in counts.cases if not it.startswith("redis")]
    async with contextlib.AsyncExitStack() as stack:
        sides = dict.fromkeys(cases, await _start(stack, ROOT, cores, counts)) if cases else {}
        others = [it for it in counts.cases if it not in cases]
        if others and redis_client.has_redis(results):
            results.details["stores"] = servers.versions("redis")
            sides |= dict.fromkeys(others, await _start_redis(stack, cores))
        for _, times, case in itertools.product(range(counts.rounds), counts.times, sides):
            side = sides[case]
            peak = await side.caller.run(_peak, counts)
            _record(results, times, case, await _watch_spike(side, counts, peak, times, case))


async def _compare(counts: Counts, cores: Sequence[int], results: Results) -> None:
    """The plain case, in turns with the other revision."""
    async with contextlib.AsyncExitStack() as stack:
        roots = ROOT, stack.enter_context(revisions.unpacked(counts.revision))
        sides = [await _start(stack, root, cores, counts) for root in roots]
        for _, times in itertools.product(range(counts.rounds), counts.times):
            peaks, quick = [await side.caller.run(_peak, counts) for side in sides], []
            for side, own_peak in zip(sides, peaks, strict=True):
                peak = own_peak if counts.own_peaks else peaks[-1]
                figures, errors = await _watch_spike(side, counts, peak, times, "plain")
                quick.append(max(1, figures["quick"] * peak * counts.during))
                if side is sides[0]:
                    _record(results, times, "plain", (figures, errors))
            results.add(f"spike.{times}.peak.against", peaks[0] / peaks[1])
            results.add(f"spike.{times}.quick.against", quick[0] / quick[1])


def _record(results: Results, times: str, case: str, report: Report) -> None:
    figures, errors = report
    for name, value in figures.items():
        results.add(_name(times, case, name), value)
    results.notes += [f"at {times} times the peak{CASES[case]}, {line}" for line in errors]


async def _start(
    stack: contextlib.AsyncExitStack, root: Path, cores: Sequence[int], counts: Counts
) -> Side:
    """A warm ring of the package in this folder, and its caller."""
    ring = await stack.enter_async_context(Cluster(root, shared=counts.from_worker))
    with _on(cores[:1]):
        for name in string.ascii_lowercase[: counts.members - counts.from_member]:
            await ring.join(name)
    with _on(cores[-1:]):
        caller = await _caller(ring, counts)
    await caller.run(_peak, counts)
    return Side(caller, [pid for pid in ring.pids.values() if pid != caller.pid])


async def _start_redis(stack: contextlib.AsyncExitStack, cores: Sequence[int]) -> Side:
    processes = await stack.enter_async_context(Processes())
    with _on(cores[:1]):
        server = stack.enter_context(redis_client.redis_client(processes.folder))
    with _on(cores[-1:]):
        return Side(await processes.spawn(_redis, redis_client.port_of(server)), [])


async def _watch_spike(side: Side, counts: Counts, peak: float, times: str, case: str) -> Report:
    """Run a spike, and add the growth of the members' memory to its figures."""
    progress(f"{times} times the peak of {peak:,.0f} calls per second{CASES[case]}")
    held = {pid: machine.resident_bytes(pid) for pid in side.members}
    spike = side.caller.run(_spike, counts, peak, int(times), case)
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


@contextlib.asynccontextmanager
async def _redis(port: int) -> AsyncIterator[stores.Store]:
    import redis.asyncio

    pool = redis.asyncio.BlockingConnectionPool(
        host=servers.HOST, port=port, max_connections=CALLERS, timeout=10, socket_timeout=None
    )
    async with redis.asyncio.Redis.from_pool(pool) as client:
        calls = {"get": client.get, "put": partial(client.set, value=VALUE)}
        yield stores.Store(calls | {f"atomic.{kind}": call for kind, call in calls.items()})


def _calls(store: stores.Store, counts: Counts, case: str = "plain") -> dict[str, Call]:
    if case == "timeout":
        bucket = store.handle.atomic() if counts.atomic else store.handle
        put = partial(bucket.put, value=VALUE, timeout=QUICK_SECONDS)
        return {"put": put, "get": partial(bucket.get, timeout=QUICK_SECONDS)}
    prefix = "atomic." if counts.atomic else ""
    return {kind: store.calls[prefix + kind] for kind in ("put", "get")}


async def _peak(store: stores.Store, counts: Counts) -> float:
    return (await Load(_calls(store, counts), counts.keys).run(counts.finding)).rate


async def _spike(store: stores.Store, counts: Counts, peak: float, times: int, case: str) -> Report:
    return await SpikeLoad(store, counts, case).spike(peak, times)

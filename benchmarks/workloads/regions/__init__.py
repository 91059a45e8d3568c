"""Calls, traffic, a cut and the first copy between distant zones and regions.

Each place is a network namespace, and the packets between places are delayed. That needs Linux,
root and iproute2. The layout "zones" has three zones with one member each. The layout "regions" has
two regions with three members each. The callers are in the last place, which founded no region.

calls    The median of each call in round trips, from a member and from a client beside it. Writes
         replace existing values. Repeated reads are timed after --warm-seconds of such reads.
traffic  A client writes random values. The bytes that enter the busiest other place, with all
         headers and gossip, are divided by those of the values.
cut      A client in each region calls at LOCAL_QUORUM, in an open loop, before and during a cut.
copy     A second region joins a ring with data. The time runs from the join of its third member
         until all have settled. One plain TCP connection then carries as many bytes as one copy.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import cycle, product
from statistics import median
from typing import Final

from benchmarks.harness import wan
from benchmarks.harness.calls import MILLISECONDS
from benchmarks.harness.figures import Figure, Results, Target, progress
from benchmarks.harness.wan import WideAreaNetwork
from benchmarks.workloads.regions import jobs
from benchmarks.workloads.regions.world import COPIES, PLACES, POLL_SECONDS, World, founded
from dynamokv.bench.child import Child
from dynamokv.bench.load import merged
from dynamokv.limits import KiB, MiB

ROUND_TRIPS: Final = {"60ms": 0.06, "150ms": 0.15}
CALLERS: Final = ("member", "client")
SLACK: Final = 0.25
"""Of a round trip, for the work of the processes."""

TRAFFIC_VALUE_BYTES: Final = 16 * KiB
COPY_VALUE_BYTES: Final = 64 * KiB
DRAIN_SECONDS: Final = 1.5
"""For the copies that a write did not wait for, and for any that are sent again."""

_BOTH: Final = {
    "get.ONE": ("get at ONE", 0),
    "put.ONE": ("put at ONE", 0),
    "put.QUORUM": ("put at QUORUM", 1),
    "again.get.QUORUM": ("repeated get", 0),
    "again.get.atomic": ("repeated atomic get", 0),
}
CALLS: Final[dict[str, dict[str, tuple[str, float | None]]]] = {
    "zones": {
        **_BOTH,
        "put.atomic": ("atomic put", 1.5),
        "joining.put.atomic": ("atomic put during a join", 1.5),
    },
    "regions": {
        **_BOTH,
        "get.LOCAL_QUORUM": ("get at LOCAL_QUORUM", 0),
        "put.LOCAL_QUORUM": ("put at LOCAL_QUORUM", 0),
        "put.EACH_QUORUM": ("put at EACH_QUORUM", 1),
        "put.atomic": ("atomic put", None),
    },
}
"""The calls of each layout, with their labels and the round trips that they may take."""

LEVELS: Final = {"zones": ("QUORUM",), "regions": ("QUORUM", "LOCAL_QUORUM")}
"""Of the writes whose traffic is counted."""

FIGURES: Final[dict[str, Figure]] = {}
TARGETS: Final[dict[str, Target]] = {}


def _define(name: str, figure: Figure, target: Target | None = None) -> None:
    FIGURES[name] = figure
    if target is not None:
        TARGETS[name] = target


def _define_ring(layout: str, trip: str) -> None:
    name, apart = f"regions.{layout}.{trip}", f"{ROUND_TRIPS[trip] * MILLISECONDS:g} ms apart"
    group = f"{len(PLACES[layout])} {layout}, {apart}"
    for (call, (label, trips)), caller in product(CALLS[layout].items(), CALLERS):
        reason = f"it needs {trips} round trips"
        target = None if trips is None else Target(reason, at_most=trips + SLACK)
        figure = Figure(group, f"{label}, {caller} / round trip", "x")
        _define(f"{name}.{call}.{caller}", figure, target)
    for level in LEVELS[layout]:
        figure = Figure(group, f"bytes into another place / bytes put at {level}", "x")
        _define(f"{name}.crossings.{level}", figure, Target("a value crosses once", at_most=1.2))
    well = Target("all members are well", at_most=0)
    _define(f"{name}.sloppy", Figure(group, "sloppy writes", "writes"), well)
    if layout == "zones":
        return
    group = f"calls at LOCAL_QUORUM in both regions, {apart}"
    local = "such a call needs no other region"
    for phase in ("before", "during"):
        served = Target(local, at_most=0, required=phase == "during")
        _define(f"{name}.{phase}.failed", Figure(group, f"failed {phase} a cut", "calls"), served)
        _define(f"{name}.{phase}.p99", Figure(group, f"p99 {phase} a cut", "ms"))
    figure = Figure(group, "p99 during / before", "x")
    _define(f"{name}.cut.ratio", figure, Target(f"{local}; the rest is noise", at_most=1.5))


for _layout, _trip in product(PLACES, ROUND_TRIPS):
    _define_ring(_layout, _trip)

_COPY: Final = "the first copy to a new region"
_define("regions.copy.rate", Figure(_COPY, "bytes of one copy, until all have settled", "MiB/s"))
_define("regions.copy.tcp", Figure(_COPY, "one plain TCP connection", "MiB/s"))
_define(
    "regions.copy.ratio",
    Figure(_COPY, "copy / plain connection", "x"),
    Target("a copy keeps the link's window full", at_least=0.5),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """
    calls: of each kind, each with a key of its own.
    warm_seconds: of repeated reads, in which leases and loans begin.
    values: written at each level, for the traffic.
    rate: calls per second in each region, before and during the cut.
    mebibytes: of one copy. It is measured at the last of the round trips.
    """

    parts: tuple[str, ...] = ("calls", "traffic", "cut", "copy")
    layouts: tuple[str, ...] = tuple(PLACES)
    round_trips: tuple[str, ...] = tuple(ROUND_TRIPS)
    calls: int = 15
    warm_seconds: float = 8.0
    values: int = 128
    rate: float = 100.0
    before_seconds: float = 5.0
    cut_seconds: float = 10.0
    mebibytes: int = 200


FULL: Final = Counts()
SHORT: Final = Counts(round_trips=("150ms",), calls=9, cut_seconds=5.0, mebibytes=100)
QUICK: Final = Counts(
    round_trips=("60ms",),
    calls=3,
    warm_seconds=0.2,
    values=16,
    rate=20.0,
    before_seconds=0.5,
    cut_seconds=1.0,
    mebibytes=2,
)


async def measure(counts: Counts, results: Results) -> None:
    if obstacle := wan.obstacle():
        raise SystemExit(f"the workload regions cannot run here: {obstacle}")
    for layout, trip in product(counts.layouts, counts.round_trips):
        parts = {*counts.parts} - ({"copy", "cut"} if layout == "zones" else {"copy"})
        if not parts:
            continue
        progress(f"{layout}, {trip}")
        async with founded(layout, ROUND_TRIPS[trip]) as world:
            if layout == "regions":
                await world.join(world.places[-1], COPIES)
            await world.settle()
            client = await world.client(world.places[-1])
            figures: dict[str, float] = {}
            # The calls are last, because they leave leases and a further member behind.
            for part, run in (("traffic", _traffic), ("cut", _cut), ("calls", _calls)):
                if part in parts:
                    figures |= await run(world, client, counts)
        for name, value in figures.items():
            results.add(f"regions.{layout}.{trip}.{name}", value)
    if "copy" in counts.parts:
        progress("the first copy")
        await _copy(counts, results)


async def _traffic(world: World, client: Child, counts: Counts) -> dict[str, float]:
    figures = {"sloppy": 0.0}
    for level in LEVELS[world.layout]:
        before = await world.network.run(WideAreaNetwork.bytes_between)
        figures["sloppy"] += await client.run(
            jobs.write_random, level, counts.values, TRAFFIC_VALUE_BYTES
        )
        await asyncio.sleep(DRAIN_SECONDS)
        sent = await world.network.run(WideAreaNetwork.bytes_between) - before
        most = max(sum(sent[one, to] for one in world.places) for to in world.places[:-1])
        figures[f"crossings.{level}"] = most / (counts.values * TRAFFIC_VALUE_BYTES)
    return figures


async def _cut(world: World, client: Child, counts: Counts) -> dict[str, float]:
    clients, figures = (await world.client(world.places[0]), client), dict[str, float]()
    phases = (("before", "", counts.before_seconds), ("during", "us", counts.cut_seconds))
    for phase, isolated, seconds in phases:
        await world.network.run(WideAreaNetwork.cut_off, isolated)
        loads = (one.run(jobs.local_load, counts.rate, seconds) for one in clients)
        outcomes = merged(await asyncio.gather(*loads))
        figures[f"{phase}.failed"] = outcomes.errors.total()
        figures[f"{phase}.p99"] = outcomes.percentile_ms(0.99)
    await world.network.run(WideAreaNetwork.cut_off, "")
    await clients[0].stop()
    await world.settle()
    return figures | {"cut.ratio": figures["during.p99"] / figures["before.p99"]}


async def _calls(world: World, client: Child, counts: Counts) -> dict[str, float]:
    """The two callers run at the same time, with different keys."""
    callers = dict(zip(CALLERS, (world.members[world.places[-1]][0], client), strict=True))
    keys = {name: [f"{name} {number}" for number in range(counts.calls)] for name in callers}
    times: dict[str, Sequence[float]] = {}

    async def usual(name: str, caller: Child) -> None:
        await caller.run(jobs.prepare, keys[name])
        for call in CALLS[world.layout]:
            if call.startswith(("get", "put")):
                times[f"{call}.{name}"] = await caller.run(jobs.timed, call, keys[name])

    async def repeated(name: str, caller: Child) -> None:
        reads = await caller.run(jobs.read_repeatedly, keys[name], counts.warm_seconds)
        times.update({f"again.{call}.{name}": seconds for call, seconds in reads.items()})

    await asyncio.gather(*(usual(*caller) for caller in callers.items()))
    if world.layout == "zones":
        times |= await _during_a_join(world, callers, keys)
    await asyncio.gather(*(repeated(*caller) for caller in callers.items()))
    return {name: median(seconds) / world.round_trip for name, seconds in times.items()}


async def _during_a_join(
    world: World, callers: dict[str, Child], keys: dict[str, list[str]]
) -> dict[str, list[float]]:
    """The seconds of atomic puts, from the join of a member until its moves have settled."""
    times: dict[str, list[float]] = {f"joining.put.atomic.{name}": [] for name in callers}
    joining = await _join_begun(world, world.places[0], COPIES + 1)
    for turn in zip(*map(cycle, keys.values()), strict=True):
        puts = (
            one.run(jobs.timed, "put.atomic", [key])
            for one, key in zip(callers.values(), turn, strict=True)
        )
        for own, seconds in zip(times.values(), await asyncio.gather(*puts), strict=True):
            own += seconds
        if joining.done() and await world.is_settled():
            break
    await joining
    return times


async def _join_begun(world: World, place: str, size: int) -> asyncio.Task[None]:
    """Start a member, and return its task once the ring has ``size`` members."""
    joining = asyncio.create_task(world.join(place))
    while not joining.done() and await world.size() < size:  # noqa: ASYNC110
        await asyncio.sleep(POLL_SECONDS)
    return joining


async def _copy(counts: Counts, results: Results) -> None:
    async with founded("regions", ROUND_TRIPS[counts.round_trips[-1]]) as world:
        old, new = world.places
        values = counts.mebibytes * MiB // COPY_VALUE_BYTES
        await world.members[old][0].run(jobs.write_random, "ALL", values, COPY_VALUE_BYTES)
        await world.join(new, COPIES - 1)
        joining = await _join_begun(world, new, 2 * COPIES)
        began = time.perf_counter()
        await joining
        await world.settle()
        rate = counts.mebibytes / (time.perf_counter() - began)
        sender, receiver = [
            await world.spawn(jobs.listener, world.namespaces[place], world.hosts[place])
            for place in (old, new)
        ]
        _, plain = await asyncio.gather(
            sender.run(jobs.send_bytes, counts.mebibytes),
            receiver.run(jobs.receive_bytes, world.hosts[old]),
        )
    results.add("regions.copy.rate", rate)
    results.add("regions.copy.tcp", plain / MiB)
    results.add("regions.copy.ratio", rate * MiB / plain)

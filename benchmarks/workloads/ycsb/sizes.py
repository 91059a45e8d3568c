"""The CPU time and the messages of a YCSB call, by the size of the ring.

With a core for each member, a ring serves its members over the CPU time of a call. Processes that
share cores each need more CPU time, so a ring of 6 or 12 is compared with a control: as many
processes and records, in separate rings of three. --against REVISION adds a ring of that revision.

Members have the default settings, join one by one, and then regroup. The calls come from:

  members  the members' own event loops.
  workers  one further process for each member, which shares it.
  clients  one client for each member.

The case `even` makes the same number of gets and puts in each process, of uniformly chosen keys.

Only rings of one size run at a time, and they take short turns. The CPU time is that of a ring's
members and callers, with the compactions that its turn causes. Messages are the frames that members
send. An unmeasured lead-in before each turn lets the previous ring finish its background work.
In B and C, waiting rings still renew their leases, so their share of the CPU time is reported.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import random
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from statistics import mean
from typing import Any, Final, NamedTuple

from benchmarks.harness import background, calls, local_reads, machine, revisions, stores
from benchmarks.harness.cluster import Cluster
from benchmarks.harness.figures import Figure, Results, Target, progress
from benchmarks.workloads.ycsb.deployments import OURS, Deployment, MemberBinding
from dynamokv.bench.child import ROOT, Child
from dynamokv.bench.load import CALLERS, Outcomes, merged
from dynamokv.bench.ycsb import initial_records

SIZES: Final = ("3", "4", "5", "6", "12")
SOURCES: Final = ("members", "workers", "clients")
EVEN: Final = "even"
CASES: Final = ("A", "B", "C", EVEN)

CONTROL_SIZE: Final = 3
SETTLE_SECONDS: Final = 300.0
REPAIR_SECONDS: Final = 5.0

OTHERS: Final = {"control": "the control", "revision": "the other revision"}
SUFFIXES: Final = {OURS: ""} | {name: f", of {title}" for name, title in OTHERS.items()}
COSTS: Final = {
    "cpu": ("CPU time a call", "µs"),
    "messages": ("messages a call", "frames"),
    "rate": ("throughput", "ops/s"),
}
CAPACITY: Final = {"capacity": ("calls with a core each / those of three members", "x")}
"""An estimate: the number of the control's rings, times its CPU time a call over the ring's."""

ROWS: Final = {
    **{f"{it}.ratio": (f"CPU time a call / {title}'s", "x") for it, title in OTHERS.items()},
    **{
        f"{side}.{name}": (label + suffix, unit)
        for name, (label, unit) in (COSTS | CAPACITY | local_reads.SHARES).items()
        for side, suffix in SUFFIXES.items()
    },
    "idle": ("the waiting rings' share of all CPU time", "%"),
}
EVEN_ROWS: Final = {
    f"{side}.{name}": (label + suffix, unit)
    for name, label, unit in [
        ("busiest", "the busiest member's CPU time / the mean", "x"),
        ("sets", "sets of owners", "sets"),
    ]
    for side, suffix in SUFFIXES.items()
}
FIGURES: Final = {
    **{
        f"sizes.{size}.{source}.{case}.{name}": Figure(f"ring of {size}, {source}: {case}", *row)
        for size, source, case in itertools.product(SIZES, SOURCES, CASES)
        for name, row in (EVEN_ROWS if case == EVEN else ROWS).items()
    },
    "sizes.failed": Figure("all rings and turns", "failed", "calls"),
    "sizes.wrong": Figure("all rings and turns", "read a wrong value", "calls"),
}
TARGETS: Final = {
    "sizes.6.members.A.control.ratio": Target("more members serve more calls", at_most=1.5),
    **{
        name: Target("the busiest member limits the ring", at_most=1.25)
        for name in FIGURES
        if name.endswith(f"{OURS}.busiest")
    },
    **{
        name: Target("they take cores from the measured ring: try --no-control", at_most=10)
        for name in FIGURES
        if name.endswith(".idle")
    },
    "sizes.failed": Target("a closed loop overloads no ring", at_most=0),
    "sizes.wrong": Target("a read returns a value that was written", at_most=0, required=True),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """
    seconds: a turn. Its lead-in takes a third as long.
    callers: in each calling process.
    even_calls: of each calling process, in a turn of the case `even`.
    """

    rounds: int = 5
    warm_up_rounds: int = 2
    seconds: float = 1.5
    keys: int = 10_000
    callers: int = CALLERS
    even_calls: int = 500
    members: Sequence[str] = SIZES
    sources: Sequence[str] = SOURCES
    cases: Sequence[str] = CASES
    no_control: bool = False
    revision: str = ""


FULL: Final = Counts()
QUICK: Final = Counts(
    rounds=1, warm_up_rounds=0, seconds=0.1, keys=300, callers=4, even_calls=50, members=("4",)
)


class Cost(NamedTuple):
    """The figures of one turn, as in ``COSTS``, the waiting rings' percentage of CPU time, and
    the ``local_reads.shares`` of the members."""

    cpu: float
    messages: float
    rate: float
    idle: float
    reads: Mapping[str, float]


@dataclass(frozen=True, slots=True)
class Side:
    """The rings that are under load together: a single one, or those of the control."""

    rings: list[Deployment] = field(default_factory=list)

    @property
    def members(self) -> list[Child]:
        return [member for it in self.rings for member in it.ring.members.values()]

    def cpu_seconds(self) -> float:
        callers = (caller for it in self.rings for caller in it.instances)
        return machine.cpu_seconds(*{child.pid for child in (*self.members, *callers)})

    async def frames(self) -> int:
        return sum([(await it.run(stores.counters))["frames_sent"] for it in self.members])

    async def come_to_rest(self) -> None:
        for job in _settle, _finish_repairs:
            await asyncio.gather(*(member.run(job) for member in self.members))

    async def play(self, case: str, seconds: float, callers: int) -> Outcomes:
        return merged(await asyncio.gather(*(it.peak(case, seconds, callers) for it in self.rings)))


async def measure(counts: Counts, results: Results) -> None:
    if not machine.HAS_PROC:
        results.notes.append("skipped: the CPU time of other processes is read from Linux's /proc")
        return
    failures = Outcomes()
    for size, source in itertools.product(map(int, counts.members), counts.sources):
        async with started(size, source, counts, failures) as sides:
            for case in counts.cases:
                progress(f"ring of {size}, {source}: {case}")
                group = f"sizes.{size}.{source}.{case}"
                if case == EVEN:
                    await _balance(group, sides, counts, results)
                else:
                    await compare(group, case, sides, counts, results)
    results.add("sizes.failed", failures.errors.total())
    results.add("sizes.wrong", failures.errors["WrongValue"])
    results.notes += failures.error_lines()


async def compare(
    group: str, case: str, sides: Mapping[str, Side], counts: Counts, results: Results
) -> None:
    """Give the sides their turns of one case, and report their costs and ratios."""
    order = list(sides)
    for number in range(-counts.warm_up_rounds, counts.rounds):
        await results.turns.next()
        costs = {name: await _turn(name, case, sides, counts) for name in order}
        order.reverse()
        if number < 0:
            continue
        for name, cost in costs.items():
            for figure in COSTS:
                results.add(f"{group}.{name}.{figure}", getattr(cost, figure))
            for figure, share in cost.reads.items():
                results.add(f"{group}.{name}.{figure}", share)
            if name != OURS:
                results.add(f"{group}.{name}.ratio", costs[OURS].cpu / cost.cpu)
            if "control" in costs and name != "control":
                capacity = len(sides["control"].rings) * costs["control"].cpu / cost.cpu
                results.add(f"{group}.{name}.capacity", capacity)
        results.add(f"{group}.idle", max(cost.idle for cost in costs.values()))


async def _turn(name: str, case: str, sides: Mapping[str, Side], counts: Counts) -> Cost:
    side = sides[name]
    await side.play(case, counts.seconds / 3, counts.callers)
    frames, reads = await side.frames(), await local_reads.of_children(side.members)
    before = {it: sides[it].cpu_seconds() for it in sides}
    outcomes = await side.play(case, counts.seconds, counts.callers)
    used = {it: sides[it].cpu_seconds() - before[it] for it in sides}
    served = outcomes.goodput.total()
    return Cost(
        cpu=used[name] / served * 1e6,
        messages=(await side.frames() - frames) / served,
        rate=outcomes.rate,
        idle=100 * (1 - used[name] / sum(used.values())),
        reads=local_reads.shares(await local_reads.of_children(side.members) - reads),
    )


async def _balance(group: str, sides: Mapping[str, Side], counts: Counts, results: Results) -> None:
    """The calls are counted out. In a fixed time, a busy member would just make fewer of them."""
    for name in sides.keys() - {"control"}:
        [ring], members = sides[name].rings, sides[name].members
        results.add(f"{group}.{name}.sets", await members[0].run(_sets_of_owners))
        for _ in range(counts.rounds):
            await results.turns.next()
            before = {it.pid: machine.cpu_seconds(it.pid) for it in members}
            await asyncio.gather(*(it.run(_call_evenly, counts) for it in ring.instances))
            used = [machine.cpu_seconds(pid) - seconds for pid, seconds in before.items()]
            results.add(f"{group}.{name}.busiest", max(used) / mean(used))


@contextlib.asynccontextmanager
async def started(
    size: int, source: str, counts: Counts, failures: Outcomes, twins: Sequence[str] = ()
) -> AsyncIterator[dict[str, Side]]:
    """Start and load a ring of this size, and the rings that it is compared with. ``twins`` names
    further sides, each with a ring like the first."""

    async def start(name: str, root: Path, members: int) -> None:
        cluster = Cluster(root, durability="fsync", shared=source == "workers")
        await _grow(ring := await stack.enter_async_context(cluster), members)
        callers = [await _caller(ring, member, source) for member in ring.members]
        records = counts.keys * members // size
        sides[name].rings.append(Deployment(name, ring, callers, records, failures))

    async with contextlib.AsyncExitStack() as stack:
        rings = [(name, ROOT, size) for name in (OURS, *twins)]
        if size > CONTROL_SIZE and size % CONTROL_SIZE == 0 and not counts.no_control:
            rings += [("control", ROOT, CONTROL_SIZE)] * (size // CONTROL_SIZE)
        if counts.revision:
            root = stack.enter_context(revisions.unpacked(counts.revision))
            rings.append(("revision", root, size))
        sides = {name: Side() for name, _, _ in rings}
        progress(f"joining {size} members")
        async with asyncio.TaskGroup() as starts:
            for it in rings:
                starts.create_task(start(*it))
        progress(f"loading {counts.keys:,} records")
        for ring in (ring for side in sides.values() for ring in side.rings):
            await replace(ring, instances=ring.instances[:1]).load()  # All would overload it.
        for side in sides.values():
            await side.come_to_rest()
        yield sides


async def _grow(ring: Cluster, size: int) -> None:
    for name in map(str, range(size)):
        member = ring.members[name] = await ring.spawn(_bound, stores.member, ring.settings(name))
        ring.addresses[name] = await member.run(_address)
        await member.run(_settle)
    await member.run(MemberBinding.regroup)
    for member in ring.members.values():
        await member.run(_settle)


async def _caller(ring: Cluster, member: str, source: str) -> Child:
    if source == "workers":
        return await ring.spawn(_bound, stores.member, ring.settings(member) | {"shared": "attach"})
    if source == "clients":
        return await ring.spawn(_bound, stores.client, ring.seeds)
    return ring.members[member]


@contextlib.asynccontextmanager
async def _bound(opener: Any, argument: object) -> AsyncIterator[MemberBinding]:
    async with opener(argument) as store:
        yield MemberBinding(store.handle)


# Jobs, for ``Child.run``.


def _address(member: MemberBinding) -> str:
    return member.handle.address


async def _settle(member: MemberBinding) -> None:
    """Wait until no partition moves."""
    async with asyncio.timeout(SETTLE_SECONDS):
        while not (status := member.handle.status())["ready"] or status["changes"]:  # noqa: ASYNC110
            await asyncio.sleep(background.POLL_SECONDS)


async def _finish_repairs(member: MemberBinding) -> None:
    """Wait for the comparisons that follow joins. Any that remain show in the figure ``idle``."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(REPAIR_SECONDS):
            while member.handle.status()["trees"]["waiting"]:  # noqa: ASYNC110
                await asyncio.sleep(background.POLL_SECONDS)


def _sets_of_owners(member: MemberBinding) -> int:
    return len({frozenset(owners) for owners in member.handle.ring()["owners"]})


async def _call_evenly(store: MemberBinding, counts: Counts) -> None:
    records = dict(initial_records(random.choices(range(counts.keys), k=counts.even_calls)))

    async def call(key: str) -> None:
        await (store.get(key) if random.getrandbits(1) else store.put(key, records[key]))

    await calls.task_throughput(call, [iter(records)] * counts.callers, len(records))

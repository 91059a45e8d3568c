"""The workloads of YCSB, against other stores with three synced copies, or against a revision.

Three asyncio instances make the calls of `dynamokv bench`. Each is a member with the default
settings, or a client of another store. The stores take short turns, and each ratio compares two
turns of one round. A store that is not installed is named and skipped.

  peers      A to F on loopback, against Redis, etcd and MongoDB. A1 and A128 are A with 1 and 128
             callers in each instance; A128 needs --cases or --against.
  latency    the highest rate of A with a p99 of 10 ms for reads and 50 ms for writes, against
             Redis. With --mostly-reads, that of B.
  steady     the p99 of A at a fixed, low --rate, against Redis.
  sustained  one long turn of A, over flushes and compactions, against Redis.
  network    A, B and F with a round trip of 1 ms, against the three peers.
  rings      A, B and F against a ring of six, of which three call, and a ring with a secret.
  layers     the CPU time that each layer adds to a call of A.
  raised     the CPU time of a call in rings of 3, 6 and 9 --members, whose n was raised to their
             size: against as many members with n=3, and as many in rings of three. Its cases are A,
             B, C, and with B also 99 % reads.

With --against REVISION, a ring of that revision is the only other store, and the default parts are
`peers`, `latency` and `raised`.
"""

from __future__ import annotations

import itertools
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from statistics import median
from typing import Final, NamedTuple

from benchmarks.harness import background, local_reads, network, servers
from benchmarks.harness.figures import Figure, Results, Target, progress, rounds
from benchmarks.harness.network import LOOPBACK, Network
from benchmarks.workloads.ycsb import deployments, layers, raised, sizes
from benchmarks.workloads.ycsb.deployments import OURS, TITLES, Deployment
from benchmarks.workloads.ycsb.peers import PEERS
from dynamokv.bench.child import Processes
from dynamokv.bench.load import CALLERS, Outcomes
from dynamokv.bench.ycsb import P99_TARGETS_MS

CASES: Final = {
    "A1": "A, one caller",
    "A": "A, half writes",
    "A128": "A, 128 callers",
    "B": "B, 95 % reads",
    "C": "C, only reads",
    "D": "D, latest records",
    "F": "F, read-modify-write",
    "E": "E, short scans",
}
"""Each name begins with the letter of its workload. E is last, because it loads more records."""

RISE: Final = 1.1
"""A store still warms up while a phase beats all earlier ones by this factor."""

NOISY_PHASES: Final = 2
"""The first phases of a warm-up are too short to tell a rise from noise."""


class Part(NamedTuple):
    """A comparison of a ring of three with the stores ``others``."""

    title: str
    cases: Sequence[str]
    others: Sequence[str]
    network: str = LOOPBACK


PARTS: Final = {
    "peers": Part("loopback", tuple(CASES), tuple(PEERS)),
    "latency": Part("within p99 targets", ("A", "B"), ("redis",)),
    "steady": Part("at a steady rate", ("A",), ("redis",)),
    "sustained": Part("sustained", ("A",), ("redis",)),
    "network": Part("1 ms", ("A1", "A", "B", "F"), tuple(PEERS), "1ms"),
    "rings": Part("other rings", ("A", "B", "F"), ("six", "secret")),
    "layers": Part("CPU time of a call", ("A", "A128"), ()),
}
GROUPS: Final = {
    f"ycsb.{name}.{case}": f"{part.title}: {CASES[case]}"
    for name, part in PARTS.items()
    for case in part.cases
}
TAILS: Final = {"reads": {"read", "scan"}, "writes": {"update", "insert", "read-modify-write"}}
"""The kinds of calls that share a p99."""

ROWS: Final = {
    **{store: (title, "ops/s") for store, title in TITLES.items()},
    **{f"{store}.ratio": (f"dynamokv / {title}", "x") for store, title in TITLES.items()},
    **{f"{OURS}.{it}.p99": (f"p99 of {it}", "ms") for it in TAILS},
    **{
        f"{store}.{it}.p99.ratio": (f"p99 of {it}, dynamokv / {title}", "x")
        for it in TAILS
        for store, title in TITLES.items()
    },
    **{
        f"{store}.{name}": (f"{label}, {title}", unit)
        for name, (label, unit) in local_reads.SHARES.items()
        for store, title in TITLES.items()
    },
    **{f"layer.{name}": (label, "µs") for name, label in layers.LABELS.items()},
}
WORK: Final = "background work in the sustained turn, of the member that did least"

FIGURES: Final = {
    **{f"{it}.{name}": Figure(GROUPS[it], *row) for it in GROUPS for name, row in ROWS.items()},
    **{f"ycsb.{name}": Figure(WORK, label, "times") for name, label in background.JOBS.items()},
    **network.figures("ycsb"),
    **raised.FIGURES,
    "ycsb.failed": Figure("all stores and turns", "failed", "calls"),
    "ycsb.wrong": Figure("all stores and turns", "read a wrong value", "calls"),
}
TARGETS: Final = {
    **{
        f"ycsb.network.{case}.redis.ratio": Target("a member saves a round trip", at_least=1)
        for case in PARTS["network"].cases
    },
    **{f"ycsb.{it}": Target("a sustained rate has them", at_least=1) for it in background.JOBS},
    **raised.TARGETS,
    "ycsb.failed": Target("no store is offered more than its peak rate", at_most=0),
    "ycsb.wrong": Target("a read returns a value that was written", at_most=0, required=True),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """
    seconds: a turn.
    warm_up_phases: at most, before the rounds.
    rate, steady_seconds: the calls a second of all instances in `steady`, and its turn.
    callers: in each instance.
    steps: the turns of one search for the highest rate. Each halves the range that is left.
    members, raised_keys: the sizes of the rings of `raised`, and their records.
    """

    rounds: int = 5
    seconds: float = 1.0
    warm_up_phases: int = 6
    sustained_seconds: float = 60.0
    rate: float = 600.0
    steady_seconds: float = 3.0
    keys: int = 100_000
    callers: int = 16
    steps: int = 6
    mostly_reads: bool = False
    raised_keys: int = 6000
    members: Sequence[str] = raised.SIZES
    parts: Sequence[str] = (*PARTS, raised.NAME)
    cases: Sequence[str] = tuple(CASES)
    stores: Sequence[str] = (*PEERS, *PARTS["rings"].others)
    revision: str = ""


FULL: Final = Counts()
SHORT: Final = Counts(rounds=3, keys=30_000, steps=5)
QUICK: Final = Counts(
    rounds=1,
    seconds=0.1,
    warm_up_phases=1,
    sustained_seconds=0.2,
    steady_seconds=0.1,
    keys=300,
    callers=4,
    steps=2,
    raised_keys=300,
    members=("3",),
)

Rates = Mapping[str, float]
Round = Mapping[str, Outcomes]
Stores = Mapping[str, Deployment]


async def measure(counts: Counts, results: Results) -> None:
    is_default = counts.revision and counts.parts == FULL.parts
    named = ("peers", "latency", raised.NAME) if is_default else counts.parts
    parts = [it for it in named if it in PARTS]
    others = {
        it: ["revision"] if counts.revision else _installed(it, counts, results) for it in parts
    }
    failures = Outcomes()
    # Parts with the same stores share them, because loading takes as long as many turns.
    for (where, names), same in itertools.groupby(parts, lambda p: (PARTS[p].network, others[p])):
        async with Processes() as processes:
            net, stores = await Network(processes, where).start(), {}
            for name in (OURS, *names):
                progress(f"loading {counts.keys:,} records: {TITLES[name]}")
                ring, instances = await deployments.start(name, processes, net, counts.revision)
                stores[name] = Deployment(name, ring, instances, counts.keys, failures)
                await stores[name].load()
            for part in same:
                special = {
                    "latency": _latency,
                    "steady": _steady,
                    "sustained": _sustained,
                    "layers": _layers,
                }
                await special.get(part, _throughput)(part, stores, counts, results)
                net.report("ycsb", results)
    if raised.NAME in named:
        await raised.measure(_as_for_sizes(counts), results, failures)
    results.add("ycsb.failed", failures.errors.total())
    results.add("ycsb.wrong", failures.errors["WrongValue"])
    results.notes = [*dict.fromkeys(results.notes), *failures.error_lines()]


def _as_for_sizes(counts: Counts) -> sizes.Counts:
    return sizes.Counts(
        rounds=counts.rounds,
        warm_up_rounds=counts.rounds // 2,
        seconds=counts.seconds,
        keys=counts.raised_keys,
        callers=counts.callers,
        members=counts.members,
        cases=counts.cases,
        revision=counts.revision,
    )


def _installed(part: str, counts: Counts, results: Results) -> list[str]:
    """The other stores of a part that can run. The notes get each peer's promise or absence."""
    names = [name for name in PARTS[part].others if name in counts.stores]
    for name in [name for name in names if name in PEERS]:
        if how := servers.missing(name):
            results.notes.append(f"skipped: {TITLES[name]} is not installed: {how}")
            names.remove(name)
        else:
            results.notes.append(f"{TITLES[name]}: {PEERS[name].promise}")
            results.details.setdefault("stores", {}).update(servers.versions(name))
    return names


async def _throughput(part: str, stores: Stores, counts: Counts, results: Results) -> None:
    order = list(stores)

    async def play_round(workload: str, callers: int) -> Round:
        await results.turns.next()
        order.reverse()
        return {it: await stores[it].peak(workload, counts.seconds, callers) for it in order}

    for case in (case for case in PARTS[part].cases if case in counts.cases):
        if case == "A128" and counts.cases == FULL.cases and not counts.revision:
            continue  # Beside the peers it takes many minutes, so it has to be named.
        progress(GROUPS[group := f"ycsb.{part}.{case}"])
        if case == "E":
            for store in stores.values():
                await store.load(ordered=True)
        play = partial(play_round, case[0], int(case[1:] or counts.callers))
        for name in await _warm_up(play, counts.warm_up_phases):
            results.notes.append(f"not in a steady state: {TITLES[name]}, {GROUPS[group]}")
        for _ in range(counts.rounds):
            async with _reporting_reads(group, stores, results):
                _report_round(group, await play(), results)


async def _warm_up(play_round: Callable[[], Awaitable[Round]], phases: int) -> list[str]:
    """Play rounds until no store's rate rises, and return the stores that did not get there.

    Each phase has twice the rounds of the last, so that a cache that fills slowly still shows as a
    rise. The stores keep taking turns, because an idle member gives up its leases and its cache.
    """
    best: Rates = {}
    rising: list[str] = []
    for phase in range(phases):
        played = [await play_round() for _ in range(2**phase)]
        rates = {name: median(it[name].rate for it in played) for name in played[0]}
        rising = [name for name, rate in rates.items() if rate > RISE * best.get(name, 0)]
        if not rising and phase >= NOISY_PHASES:
            break
        best = {name: max(rate, best.get(name, 0)) for name, rate in rates.items()}
    return rising


async def _steady(part: str, stores: Stores, counts: Counts, results: Results) -> None:
    """An unmeasured lead-in before each turn lets a ring that was idle get its leases again."""
    progress(GROUPS[group := f"ycsb.{part}.A"])
    order = list(stores)
    for _ in rounds(counts.rounds):
        await results.turns.next()
        order.reverse()
        played = {}
        for name in order:
            await stores[name].offer("A", counts.steady_seconds / 3, counts.rate)
            async with _reporting_reads(group, {name: stores[name]}, results):
                played[name] = await stores[name].offer("A", counts.steady_seconds, counts.rate)
        _report_tails(group, played, results)


async def _sustained(part: str, stores: Stores, counts: Counts, results: Results) -> None:
    progress(GROUPS[group := f"ycsb.{part}.A"])
    seconds = counts.sustained_seconds
    async with background.counted(stores[OURS].ring) as done:
        played = {it: await stores[it].peak("A", seconds, counts.callers) for it in stores}
    _report_round(group, played, results)
    for name, count in done.items():
        results.add(f"ycsb.{name}", count)


async def _latency(part: str, stores: Stores, counts: Counts, results: Results) -> None:
    """Each round is a binary search between zero and the store's peak rate."""
    order, workload = list(stores), "B" if counts.mostly_reads else "A"
    progress(GROUPS[group := f"ycsb.{part}.{workload}"])
    peaks = {it: await stores[it].peak(workload, counts.seconds, CALLERS) for it in order}
    for _ in rounds(counts.rounds):
        held = dict.fromkeys(stores, 0.0)
        for step in range(1, counts.steps + 1):
            await results.turns.next()
            order.reverse()
            for name in order:
                rate = held[name] + peaks[name].rate / 2**step
                if _meets_targets(await stores[name].offer(workload, counts.seconds, rate)):
                    held[name] = rate
        _report(group, held, results)


async def _layers(part: str, stores: Stores, counts: Counts, results: Results) -> None:
    ring = stores[OURS]
    for case in (case for case in PARTS[part].cases if case in counts.cases):
        progress(GROUPS[group := f"ycsb.{part}.{case}"])
        play = partial(ring.peak, case[0], counts.seconds, int(case[1:] or counts.callers))
        await play()
        for _ in range(counts.rounds):
            for name, seconds in (await layers.of_a_call(ring.instances, play)).items():
                results.add(f"{group}.layer.{name}", seconds * 1e6)


def _meets_targets(outcomes: Outcomes) -> bool:
    return not outcomes.errors and all(
        outcomes.percentile_ms(0.99, kind) <= P99_TARGETS_MS[kind] for kind in outcomes.histograms
    )


@asynccontextmanager
async def _reporting_reads(group: str, stores: Stores, results: Results) -> AsyncIterator[None]:
    """Report the share of each ring's reads within the block that were not local."""
    before = {name: await store.reads() for name, store in stores.items()}
    yield
    for name, store in stores.items():
        for figure, share in local_reads.shares(await store.reads() - before[name]).items():
            results.add(f"{group}.{name}.{figure}", share)


def _report_round(group: str, played: Round, results: Results) -> None:
    _report(group, {name: it.rate for name, it in played.items()}, results)
    _report_tails(group, played, results)


def _report_tails(group: str, played: Round, results: Results) -> None:
    for tail, kinds in TAILS.items():
        for kind in kinds.intersection(*[it.histograms for it in played.values()]):
            p99 = {name: it.percentile_ms(0.99, kind) for name, it in played.items()}
            results.add(f"{group}.{OURS}.{tail}.p99", ours := p99.pop(OURS))
            for name, theirs in p99.items():
                results.add(f"{group}.{name}.{tail}.p99.ratio", ours / theirs)


def _report(group: str, rates: Rates, results: Results) -> None:
    for name, rate in rates.items():
        results.add(f"{group}.{name}", rate)
        if name != OURS and rate:
            results.add(f"{group}.{name}.ratio", rates[OURS] / rate)

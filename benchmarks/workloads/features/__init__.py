"""Every feature through every interface, against a replicated Redis and another revision.

Three members and three Redis servers sync each write, and Redis waits for one replica. One caller
at a time plays a case: a member or a client, blocking or with asyncio. They take short turns.

A figure is the CPU time of one call in all processes of the store, less their idle rate, divided by
Redis's. That of the worst interface counts. With --against REVISION, a ring of that revision takes
turns too.

A case is named by its feature and size, as in query-10. --cases takes such names, features for all
their sizes, and "targets" for the cases that have one. --seed draws other sizes and shapes.
"""

from __future__ import annotations

import asyncio
import compileall
import contextlib
import dataclasses
import importlib.util
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import geometric_mean
from typing import Final, NamedTuple

from benchmarks.harness import machine, revisions
from benchmarks.harness.figures import Figure, Results, Row, Target, progress
from benchmarks.harness.redis_client import has_redis
from benchmarks.workloads.features import outcome, stage, typical
from benchmarks.workloads.features.cases import CASES
from benchmarks.workloads.features.outcome import OTHER, OURS, REDIS, Outcome
from benchmarks.workloads.features.scene import INTERFACES, Case
from benchmarks.workloads.features.shapes import drawn_size
from dynamokv.bench.child import ROOT, Processes


class Goal(NamedTuple):
    """CPU time over Redis's: the target, and what a good design could reach."""

    must: float | None = None
    aim: float | None = None


GOALS: Final = {
    "estimated_count-1000": Goal(100, 20),
    "estimated_count-50000": Goal(100, 20),
    "set-contains-10000": Goal(20, 5),
    "set-add-10000": Goal(15, 6),
    "command-get": Goal(55, 35),
    "atomic-batch_put-10000": Goal(18, 8),
    "django-set_many-1000": Goal(7, 3),
    "clear-50000": Goal(14, 6),
    "atomic-clear-10000": Goal(10, 5),
    "transaction-50": Goal(16, 8),
    "transaction-2": Goal(17, 10),
    "indexed-put-3": Goal(26, 12),
    "query-10": Goal(10, 4),
    "atomic-ordered-range-10000": Goal(9, 4),
    "ordered-page-10000": Goal(8, 4),
    "put-pydantic-500": Goal(6, 3),
    "put-dataclass-500": Goal(6, 3),
}
MEAN_GOAL: Final = Goal(3.5, 2.4)
IN_MEAN: Final = frozenset(case.name for case in CASES if case.in_mean)
SLOWER: Final = 1.1

WORST: Final = "CPU time / Redis's, through the worst interface"
TIME: Final = "CPU time of a call through that interface"
AGAINST: Final = "CPU time / the other revision's"
FIGURES: Final = {
    **{f"features.{name}": Figure(WORST, name, "x") for name in (*GOALS, *typical.LABELS)},
    "features.mean": Figure(WORST, f"geometric mean of {len(IN_MEAN)} fixed cases", "x"),
    "features.played": Figure(WORST, "geometric mean of the cases played", "x"),
    **{f"features.{name}.cpu": Figure(TIME, name, "ms") for name in typical.LABELS},
    "features.failed": Figure("errors", "steps that failed", "steps"),
    "features.played.against": Figure(AGAINST, "geometric mean of the cases played", "x"),
}
TARGETS: Final = {
    **{
        f"features.{name}": Target(f"the aim is {goal.aim}", at_most=goal.must)
        for name, goal in (GOALS | {"mean": MEAN_GOAL}).items()
    },
    "features.failed": Target("no member fails, so no call should", at_most=0),
}
NOT_SLOWER: Final = Target("no case may get slower; repeat it with more --rounds", at_most=SLOWER)
UNSHARED_COMMITS: Final = "72fed590"
"""Release 0.9.0, in which each indexed put has a commit of its own."""

SHARED_COMMITS: Final = Target("waiting writes share a commit", at_most=0.5)


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """In each of up to `rounds`, each caller has a turn of `turn` seconds, or up to three times as
    long for 20 calls. A case begins no round after `seconds`. The first of several rounds only
    warms up. Before a case, and after a long preparation of a turn, the stores are watched for
    0.1 s until they are quiet, at most `watches` times. New stores `rest` for some seconds, because
    a new client borrows nothing. No size exceeds `largest`."""

    rounds: int = 4
    turn: float = 0.05
    seconds: float = 2.5
    watches: int = 12
    rest: float = 4.0
    seed: int = 0
    largest: int = 1_000_000
    interfaces: Sequence[str] = INTERFACES
    cases: Sequence[str] = (
        "targets",
        *dict.fromkeys(name for case in CASES for name in (case.feature, case.name)),
    )
    revision: str = ""


FULL: Final = Counts()
QUICK: Final = Counts(rounds=1, turn=0.0, watches=1, rest=0.0, largest=3)


def chosen(counts: Counts) -> list[Case]:
    """The cases of a run, at their sizes for its seed."""
    names = {*counts.cases, *(GOALS if "targets" in counts.cases else ())}
    found = {}
    for case in CASES:
        if {case.feature, case.name} & names and set(case.interfaces) & set(counts.interfaces):
            size = case.size and drawn_size(case.size, counts.seed, case.feature)
            sized = dataclasses.replace(case, size=min(size, case.size_max, counts.largest))
            found[sized.name] = sized
    return list(found.values())


async def measure(counts: Counts, results: Results) -> None:
    if not machine.HAS_PROC:
        results.notes.append("skipped: the CPU time of other processes needs Linux")
        return
    if not has_redis(results):
        return
    if importlib.util.find_spec("hiredis") is None:
        results.notes.append("without hiredis, the ratios are too good: pip install -e '.[bench]'")
    async with contextlib.AsyncExitStack() as stack:
        player = await _start(stack, counts)
        print(outcome.heading(), file=sys.stderr)
        outcomes = []
        for case in chosen(counts):
            outcomes.append(await player.play(case))
            print(_line(outcomes[-1], counts), file=sys.stderr, flush=True)
    _report(outcomes, counts, results)
    results.add("features.failed", sum(store != OTHER for store, _ in player.failures))
    for store, failure in player.failures:
        whose = "the other revision" if store == OTHER else "this revision"
        results.notes.append(
            f"{whose} {'lacks' if failure.is_lacking else 'failed'} {failure.text}"
        )


async def _start(stack: contextlib.AsyncExitStack, counts: Counts) -> stage.Stage:
    progress("starting the stores")
    compileall.compile_dir(ROOT / "dynamokv", quiet=1)  # Otherwise each command might compile it.
    processes = {name: await stack.enter_async_context(Processes()) for name in (OURS, REDIS)}
    if counts.revision:
        root = stack.enter_context(revisions.unpacked(counts.revision))
        processes[OTHER] = await stack.enter_async_context(Processes(root))
    starts = (
        (stage.start_redis if name == REDIS else stage.start_ring)(it, counts.interfaces)
        for name, it in processes.items()
    )
    stores = dict(zip(processes, await asyncio.gather(*starts), strict=True))
    await asyncio.sleep(counts.rest)
    return stage.Stage(
        stores, stage.Pace(counts.rounds, counts.turn, counts.seconds, counts.watches), counts.seed
    )


def _line(played: Outcome, counts: Counts) -> str:
    return played.line(Goal() if counts.seed else GOALS.get(played.case.name, Goal()))


def _report(outcomes: Sequence[Outcome], counts: Counts, results: Results) -> None:
    worst = {it.case.name: ratio for it in outcomes if (ratio := it.worst())}
    against = {it.case.name: ratio for it in outcomes if (ratio := it.over_other())}
    for played in outcomes if not counts.seed else ():
        if (name := played.case.name) in worst and name in (*GOALS, *typical.LABELS):
            results.add(f"features.{name}", worst[name])
        if name in worst and name in typical.LABELS:
            results.add(f"features.{name}.cpu", played.costs[OURS][played.worst_interface()] / 1000)
    if worst.keys() >= IN_MEAN and not counts.seed:
        results.add("features.mean", geometric_mean(worst[name] for name in IN_MEAN))
    for name, ratios in {"features.played": worst, "features.played.against": against}.items():
        if ratios:
            results.add(name, geometric_mean(ratios.values()))
    for name, ratio in against.items():
        if name in GOALS or name not in IN_MEAN or ratio > SLOWER:
            shares = name.startswith("concurrent-indexed") and counts.revision == UNSHARED_COMMITS
            figure, target = Figure(AGAINST, name, "x"), SHARED_COMMITS if shares else NOT_SLOWER
            results.add_row(Row(f"features.{name}.against", figure, (ratio,), target))
    by_gap = sorted(outcomes, key=lambda it: -worst.get(it.case.name, 0))
    results.notes += [outcome.heading(), *(_line(it, counts) for it in by_gap), ""]
    results.details["cpu_us"] = {it.case.name: it.costs for it in outcomes}

"""A call in applications that also compute, against Redis and PostgreSQL.

Each request gets a session, computes, and puts the session. Five shapes of applications call the
store from their own threads, and two are Flask under gunicorn. The stores take turns, and each
ratio compares a store with Redis in the same round. Stores that are not installed are skipped and
listed. benchmarks/README.md describes the shapes, the stores and the figures.
"""

from __future__ import annotations

import asyncio
import importlib.util
import itertools
import shutil
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import fmean
from typing import Any, Final

from benchmarks.harness import servers
from benchmarks.harness.calls import MILLISECONDS, percentile
from benchmarks.harness.cluster import cluster, free_ports
from benchmarks.harness.figures import Figure, Results, Target, progress, rounds
from benchmarks.workloads.services import apps, web
from benchmarks.workloads.services.apps import Plan, Shape, Turn
from dynamokv.bench.child import Child, Processes

SHAPES: Final = {
    "idle": Shape("idle instances"),
    "thread": Shape("one thread that computes 30 % of the time", busy=0.3),
    "threads": Shape("8 threads that compute 40 % of the time", threads=8, busy=0.4),
    "job": Shape("a long job in one instance", jobs=1),
    "jobs": Shape("four long jobs in one instance", jobs=4),
    "flask-sync": Shape("Flask, sync workers", threads=2, busy=0.3, gunicorn="sync"),
    "flask-threads": Shape("Flask, threaded workers", threads=8, busy=0.4, gunicorn="gthread"),
}
STORES: Final = {
    "redis": "Redis",
    "member": "member",
    "shared": "shared=True",
    "client": "client",
    "postgres": "PostgreSQL",
}
OURS: Final = ("member", "shared", "client")
PARTS: Final = {
    "mean.ratio": ("get plus put, mean / Redis's", "x"),
    "mean": ("get plus put, mean", "ms"),
    "p99.ratio": ("get, p99 / Redis's", "x"),
    "p99": ("get, p99", "ms"),
    "work.ratio": ("own work / that with Redis", "x"),
}


def _runs(shape: Shape, store: str) -> bool:
    return store in (("redis", "shared", "postgres") if shape.gunicorn else ("redis", *OURS))


FIGURES: Final = {
    f"services.{name}.{store}.{part}": Figure(shape.title, f"{label}: {STORES[store]}", unit)
    for name, shape in SHAPES.items()
    for part, (label, unit) in PARTS.items()
    for store in STORES
    if _runs(shape, store)
    and not (store == "redis" and unit == "x")
    and (part != "work.ratio" or shape.busy or shape.jobs)
}
TARGETS: Final = {
    f"services.{shape}.{store}.mean.ratio": Target("a call needs few wake-ups", at_most=bound)
    for shape, bounds in {
        "idle": (3.4, 4.5, 5.5),
        "thread": (3.2, 4.0, 4.5),
        "threads": (1.5, 1.8, 1.8),
        "job": (5.5, 6.0, 6.5),
    }.items()
    for store, bound in zip(OURS, bounds, strict=True)
} | {
    f"services.{shape}.{store}.{part}": target
    for shapes, part, target in (
        (("idle", "thread", "job"), "p99", Target("a read avoids a busy member", at_most=10.0)),
        (("threads",), "p99.ratio", Target("redis-py waits for the GIL too", at_most=1.3)),
        (("job", "jobs"), "work.ratio", Target("the application comes first", at_least=0.97)),
    )
    for shape, store in itertools.product(shapes, OURS)
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """In each round, each store has a turn of `seconds`, after `warm_up` seconds before the first
    round. Flask has `gunicorns` instances."""

    rounds: int = 3
    seconds: float = 2.5
    warm_up: float = 1.0
    keys: int = 1000
    instances: int = 3
    gunicorns: int = 3
    shapes: Sequence[str] = tuple(SHAPES)
    stores: Sequence[str] = tuple(STORES)


FULL: Final = Counts()
SHORT: Final = Counts(rounds=2, seconds=0.8, stores=("redis", *OURS))
QUICK: Final = Counts(rounds=1, seconds=0.1, warm_up=0.02, keys=10, instances=2, gunicorns=1)


def missing() -> dict[str, str]:
    """What is not installed, with the commands that install it."""
    needs = {
        "redis": (shutil.which("redis-server"), "redis-server", ("redis",)),
        "postgres": (servers.postgres_programs(), "postgresql", ("psycopg", "psycopg_pool")),
        "flask": (True, "", ("flask", "gunicorn")),
    }
    commands: dict[str, list[str]] = {name: [] for name in needs}
    for name, (server, debian, packages) in needs.items():
        if not server:
            commands[name].append(f"apt-get install {debian}")
        if not all(map(importlib.util.find_spec, packages)):
            commands[name].append("pip install -e '.[bench]'")
    return {name: " and ".join(how) for name, how in commands.items() if how}


async def measure(counts: Counts, results: Results) -> None:
    absent = results.details["missing"] = missing()
    results.notes += [f"skipped: {name} is not installed: {how}" for name, how in absent.items()]
    shapes = [name for name in counts.shapes if not (SHAPES[name].gunicorn and "flask" in absent)]
    stores = [
        store
        for store in counts.stores
        if store not in absent and any(_runs(SHAPES[name], store) for name in shapes)
    ]
    async with Processes() as background:
        served = {store: await _start_servers(background, store, counts) for store in stores}
        # Shapes without gunicorn share their processes.
        for _, (first, *others) in itertools.groupby(shapes, lambda name: SHAPES[name].gunicorn):
            async with Processes() as processes:
                sides = {
                    store: await _start(processes, Plan(store, settings), SHAPES[first], counts)
                    for store, settings in served.items()
                    if _runs(SHAPES[first], store)
                }
                for name in (first, *others):
                    await _compare(name, sides, counts, results)


async def _start_servers(processes: Processes, store: str, counts: Counts) -> dict[str, Any]:
    """Start the servers of a store, and return where they listen. An embedded store has none."""
    if store == "redis":
        server = await processes.spawn(servers.redis, processes.folder)
    elif store == "postgres":
        server = await processes.spawn(servers.postgres, web.TABLE)
    elif store == "client":
        return {"nodes": (await processes.enter_async_context(cluster(counts.instances))).seeds}
    else:
        return {}
    return {"port": await server.run(int)}  # The child's subject is the port.


async def _start(processes: Processes, plan: Plan, shape: Shape, counts: Counts) -> list[Child]:
    """Start the instances of an application, and return the children that make requests."""
    progress(f"starting the instances for {STORES[plan.store]}")
    size = counts.gunicorns if shape.gunicorn else counts.instances
    plans = [plan] * size if plan.settings else _members(plan.store, size, processes.folder)
    if shape.gunicorn:
        children = [await processes.spawn(web.service, shape, plans)]
    else:
        async with asyncio.TaskGroup() as group:  # The members wait for each other.
            tasks = [group.create_task(processes.spawn(apps.instance, one)) for one in plans]
        children = [task.result() for task in tasks]
        await children[0].run(apps.fill, counts.keys)
    warm_up = Turn(shape._replace(jobs=0), counts.warm_up, counts.keys, seed=-1)
    await _take(children, warm_up)
    return children


def _members(store: str, size: int, folder: Path) -> list[Plan]:
    """The plans of instances that form a ring."""
    seeds = [f"{servers.HOST}:{port}" for port in free_ports(size)]
    common = {"seeds": seeds, "expect_members": size, "shared": store == "shared"}
    return [
        Plan(store, {"address": address, "data_dir": str(folder / f"{store}-{number}"), **common})
        for number, address in enumerate(seeds)
    ]


async def _compare(
    name: str, sides: Mapping[str, Sequence[Child]], counts: Counts, results: Results
) -> None:
    progress(SHAPES[name].title)
    order = list(sides)
    for number in rounds(counts.rounds):
        turn = Turn(SHAPES[name], counts.seconds, counts.keys, seed=number * counts.instances)
        taken = {}
        for store in order:
            await results.turns.next()
            taken[store] = await _take(sides[store], turn)
        order = order[1:] + order[:1]
        redis = taken.get("redis", {})
        for store, values in taken.items():
            ratios = {f"{part}.ratio": values[part] / base for part, base in redis.items() if base}
            for part, value in (values | ratios).items():
                if (figure := f"services.{name}.{store}.{part}") in FIGURES:
                    results.add(figure, value)


async def _take(children: Sequence[Child], turn: Turn) -> dict[str, float]:
    """Let all instances of an application work for one turn, and sum up what they did."""
    jobs: list[Any] = [apps.paced if turn.shape.gunicorn else apps.serve] * len(children)
    if turn.shape.jobs:
        jobs[0] = apps.long_jobs
    tallies: list[apps.Tally] = await asyncio.gather(
        *(
            child.run(jobs[number], turn._replace(seed=turn.seed + number))
            for number, child in enumerate(children)
        )
    )
    requests = [request for tally in tallies for request in tally.requests]
    return {
        "mean": fmean(request.get + request.put for request in requests) * MILLISECONDS,
        "p99": percentile((request.get for request in requests), 0.99) * MILLISECONDS,
        "work": sum(one.steps for one in requests) + sum(tally.steps for tally in tallies),
    }

"""A spike of HTTP requests at one of three instances of a web service, beside Redis.

Each request makes one get or put of 1 KB. An instance is a member with the default settings, or a
client of one Redis server that syncs each write.

  uvicorn   FastAPI on asyncio's event loop, with an AsyncNode on that loop.
  gunicorn  Flask in one worker with 8 threads.

The *hot* instance has a core. The two *calm* ones, Redis and the load generators share another. In
a turn, 64 connections find the hot instance's peak. An open loop then offers it 0.3 times that
peak, and then the spike, while the calm instances get a low, steady rate. Like a reverse proxy, the
generator opens another connection if none is idle, and refuses a request at its limit. Latency
counts from the time at which a request was due.

The stores take turns, and each ratio compares two turns of one round. --against REVISION adds a
ring of that revision. With `--stores dynamokv`, it is the only other store.
"""

from __future__ import annotations

import asyncio
import contextlib
import importlib.util
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from benchmarks.harness import local_reads, revisions
from benchmarks.harness.figures import Figure, Results, Target, progress, rounds
from benchmarks.harness.redis_client import has_redis
from benchmarks.workloads.overload.web import proxy, site
from benchmarks.workloads.overload.web.proxy import Offered, Traffic
from dynamokv.bench.child import ROOT, Child, Processes

SERVERS: Final = {"uvicorn": ("uvicorn", "fastapi"), "gunicorn": ("gunicorn", "flask")}
"""The packages that each server needs."""

OURS: Final = "dynamokv"
OTHERS: Final = {"revision": "the other revision", "redis": "Redis"}
TITLES: Final = {OURS: OURS} | OTHERS

NORMAL: Final = 0.3
"""The hot instance's load before a spike, as a multiple of its peak."""

RATE_MIN: Final = 10.0
"""Requests a second, however low the peak was."""

PERCENTILES: Final = (50, 90, 99)
COMPARED: Final = {
    "peak": ("hot: peak before the spike", "ops/s"),
    "answered": ("hot: answered during the spike", "ops/s"),
    "of_peak": ("hot: answered during the spike / its peak", "x"),
    **{
        f"{kind}.p{it}": (f"calm: p{it} of {kind}s", "ms")
        for kind in ("write", "read")
        for it in PERCENTILES
    },
}
"""The figures that also have a ratio."""

ROWS: Final = {
    **COMPARED,
    "refused": ("hot: refused for lack of a connection", "%"),
    **{
        f"{who}.{name}": (f"{who}: {label}", unit)
        for who in ("hot", "calm")
        for name, (label, unit) in {
            "failed": ("requests that failed", "%"),
            "local": ("local reads", "%"),
            "no_lease": local_reads.SHARES["no_lease"],
            "pauses": ("lease pauses imposed on other members", "times"),
        }.items()
    },
}


def _figures(server: str) -> dict[str, Figure]:
    return {
        f"web.{server}.{store}.{name}": Figure(f"{server}: {title}", *row)
        for store, title in TITLES.items()
        for name, row in ROWS.items()
    } | {
        f"web.{server}.{store}.{name}.ratio": Figure(f"{server}: {OURS} / {title}", label, "x")
        for store, title in OTHERS.items()
        for name, (label, _) in COMPARED.items()
    }


FIGURES: Final = {name: it for server in SERVERS for name, it in _figures(server).items()}
TARGETS: Final = {
    f"web.{server}.{OURS}.calm.failed": Target("two calm members are a quorum", at_most=0)
    for server in SERVERS
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """
    rounds: the turns of each store.
    finding, before, during: the seconds of each phase of a turn.
    times: the spike, as a multiple of each store's own peak.
    calm_rate: requests a second at each calm instance.
    reads: the percentage of requests that read.
    connections: the generator's limit for each instance.
    """

    rounds: int = 3
    finding: float = 1.5
    before: float = 1.0
    during: float = 4.0
    times: float = 2.0
    calm_rate: float = 60.0
    reads: int = 50
    keys: int = 5000
    connections: int = 4000
    servers: Sequence[str] = tuple(SERVERS)
    stores: Sequence[str] = (OURS, "redis")
    revision: str = ""


FULL: Final = Counts()
QUICK: Final = Counts(rounds=1, finding=0.1, before=0.1, during=0.5, keys=100, connections=100)


class Generators(NamedTuple):
    """Two processes, so that a burst of the hot instance's answers delays no calm request."""

    hot: Child
    calm: Child


class Service(NamedTuple):
    """The requests for the instances of one store."""

    hot: Traffic
    calm: Traffic


async def measure(counts: Counts, results: Results) -> None:
    if not site.CAN_PIN:
        results.notes.append("the hot instance could not be given a core of its own")
    async with Processes() as processes:
        roots = {it: ROOT for it in counts.stores if it != "redis" or has_redis(results)}
        if counts.revision:
            roots["revision"] = processes.enter_context(revisions.unpacked(counts.revision))
        generators = Generators(*[await processes.spawn(site.generator) for _ in range(2)])
        for server in counts.servers:
            if absent := [it for it in SERVERS[server] if not importlib.util.find_spec(it)]:
                results.notes.append(f"skipped: {server}: pip install {' '.join(absent)}")
            else:
                await _compare(server, roots, generators, counts, results)


async def _compare(
    server: str, roots: Mapping[str, Path], generators: Generators, counts: Counts, results: Results
) -> None:
    async with contextlib.AsyncExitStack() as stack:
        services = {}
        for store, root in roots.items():
            progress(f"starting {server}: {TITLES[store]}")
            processes = await stack.enter_async_context(Processes(root))
            hot, *calm = await site.start(
                processes, server, "redis" if store == "redis" else "ring"
            )
            shape = counts.keys, counts.reads, counts.connections
            services[store] = Service(Traffic([hot], *shape), Traffic(calm, *shape))
            await generators.hot.run(proxy.fill, services[store].hot)
        for _ in rounds(counts.rounds):
            played = {}
            # The order is fixed, so that each store has as long to recover from its last spike.
            for store, service in services.items():
                await results.turns.next()
                played[store], errors = await _turn(service, generators, counts)
                results.notes += [f"{server}, {TITLES[store]}: {line}" for line in errors]
            _report(f"web.{server}", played, results)


async def _turn(
    service: Service, generators: Generators, counts: Counts
) -> tuple[dict[str, float], list[str]]:
    """The figures of ``ROWS``, and a line for each kind of error."""
    peak = await generators.hot.run(proxy.peak, service.hot, counts.finding)
    calm_rate = counts.calm_rate * len(service.calm.ports)

    async def offer(times: float, seconds: float) -> tuple[Offered, Offered]:
        return await asyncio.gather(
            generators.hot.run(proxy.offer, service.hot, max(RATE_MIN, times * peak), seconds),
            generators.calm.run(proxy.offer, service.calm, calm_rate, seconds),
        )

    await offer(NORMAL, counts.before)
    before = [await site.counters(traffic.ports) for traffic in service]
    hot, calm = await offer(counts.times, counts.during)
    after = [await site.counters(traffic.ports) for traffic in service]

    refused = hot.outcomes.errors[proxy.Refused.__name__]
    figures = {"peak": peak, "answered": hot.rate, "refused": 100 * refused / hot.outcomes.calls}
    if peak:
        figures["of_peak"] = hot.rate / peak
    for kind in list(calm.outcomes.histograms):
        figures |= {f"{kind}.p{n}": calm.outcomes.percentile_ms(n / 100, kind) for n in PERCENTILES}
    figures["hot.failed"] = 100 * (hot.outcomes.errors.total() - refused) / hot.outcomes.calls
    figures["calm.failed"] = 100 * calm.outcomes.errors.total() / calm.outcomes.calls
    for who, old, new in zip(Service._fields, before, after, strict=True):
        if shares := local_reads.shares(new - old):
            figures[f"{who}.local"] = 100 - shares["remote"]
            figures[f"{who}.no_lease"] = shares["no_lease"]
            figures[f"{who}.pauses"] = new["pauses"] - old["pauses"]
    del hot.outcomes.errors[proxy.Refused.__name__]
    return figures, hot.outcomes.error_lines() + calm.outcomes.error_lines()


def _report(group: str, played: Mapping[str, Mapping[str, float]], results: Results) -> None:
    ours = played.get(OURS, {})
    for store, figures in played.items():
        for name, value in figures.items():
            results.add(f"{group}.{store}.{name}", value)
            if store != OURS and name in COMPARED and name in ours and value:
                results.add(f"{group}.{store}.{name}.ratio", ours[name] / value)

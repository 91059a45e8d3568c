"""Writes from a worker: against a replicated Redis, and with --against against a git revision.

Three members have a secret and fsync, and each has its own process. The worker of a random host
puts 1 KB under a random key, and computes for 2 ms before the next call. Nothing holds read leases.

  atomic      one atomic put. A plain Redis takes turns with it, and a Redis with three copies,
              WAIT 2 and fsync. Only this kind is also measured with a longer round trip.
  fill        one atomic put of an evictable entry, under a new key.
  missed      the same after a get of that key, which is not timed.
  ordinary    one put of an ordinary key.
  concurrent  atomic puts of 64 tasks at once, without pauses.

With --against REVISION, a ring of that revision takes turns with this one. A time is the mean of
a turn, and each ratio compares two turns of one round. Context switches and CPU time are those of
all threads of the three members, less what they use in as much time without calls.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import fmean
from typing import Any, Final, NamedTuple

from benchmarks.harness import calls, machine, network, revisions, stores
from benchmarks.harness.calls import MICROSECONDS, VALUE
from benchmarks.harness.figures import Figure, Results, Target, progress
from benchmarks.harness.network import LOOPBACK, Network
from benchmarks.harness.redis_client import has_redis
from benchmarks.harness.writer import BUCKET, Writer, writer
from dynamokv import AsyncAtomicBucket, AsyncNode
from dynamokv.bench.child import ROOT, Child, Processes

KINDS: Final = {
    "atomic": "one atomic write",
    "fill": "one cache fill",
    "missed": "one cache fill after a miss",
    "ordinary": "one ordinary put",
    "concurrent": "64 atomic puts at once",
}
RINGS: Final = {"dynamokv": "dynamokv", "revision": "other revision"}
SERVERS: Final = {"durable": "durable Redis", "redis": "plain Redis"}
COSTS: Final = {"switches": ("context switches", "times"), "cpu": ("CPU time", "us")}


def _figures(where: str, kind: str) -> dict[str, Figure]:
    servers = SERVERS if kind == "atomic" else {}
    rows = {"speedup": ("times as fast as the other revision", "x")}
    rows |= {f"{it}.ratio": (f"time / {title}'s", "x") for it, title in servers.items()}
    rows |= {
        f"{it}.mean": (f"time a write: {title}", "us") for it, title in (RINGS | servers).items()
    }
    for part, (label, unit) in COSTS.items():
        rows |= {f"{it}.{part}": (f"{label} a write: {title}", unit) for it, title in RINGS.items()}
    group = f"{KINDS[kind]}, {network.TITLES[where]}"
    return {f"writes.{where}.{kind}.{name}": Figure(group, *row) for name, row in rows.items()}


def _kinds(where: str, among: Sequence[str]) -> list[str]:
    return [kind for kind in among if where == LOOPBACK or kind == "atomic"]


FIGURES: Final = {
    name: figure
    for where in network.TITLES
    for kind in _kinds(where, list(KINDS))
    for name, figure in _figures(where, kind).items()
} | network.figures("writes")
TARGETS: Final = {
    "writes.loopback.atomic.durable.ratio": Target("both keep three copies on disk", at_most=1.6),
    "writes.1ms.atomic.durable.ratio": Target("one round trip instead of two", at_most=0.9),
    "writes.loopback.atomic.dynamokv.switches": Target("each is a wake-up", at_most=30),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """In each round, each store has a turn of `calls`, or of `concurrent` calls at once. One more
    round comes first, to warm up. New rings rest for `idle` seconds, and are then watched as long
    without calls."""

    rounds: int = 7
    calls: int = 100
    concurrent: int = 1500
    keys: int = 2000
    idle: float = 2.5
    kinds: Sequence[str] = tuple(KINDS)
    networks: Sequence[str] = tuple(network.TITLES)
    revision: str = ""


FULL: Final = Counts()
QUICK: Final = Counts(rounds=1, calls=10, concurrent=64, keys=50, idle=0.1, networks=(LOOPBACK,))


class Usage(NamedTuple):
    """What the members of a ring have used so far, with the fields of ``COSTS``."""

    seconds: float
    switches: float
    cpu: float


class Ring:
    """Three members, and the processes of their workers."""

    def __init__(self, members: Sequence[Child], caller: Child, tasks: Child) -> None:
        self.caller = caller
        self._pids, self._tasks = [member.pid for member in members], tasks
        self._idle = Usage(1, 0, 0)

    async def watch_idle(self, seconds: float) -> None:
        before = self._usage()
        await asyncio.sleep(seconds)
        self._idle = self._since(before)

    async def turn(self, kind: str, counts: Counts) -> dict[str, float]:
        """The time of one write, and with /proc its costs."""
        before = self._usage()
        if kind == "concurrent":
            count = counts.concurrent
            mean = MICROSECONDS / await self._tasks.run(_throughput, count, counts.keys)
        else:
            count = counts.calls
            mean = await _mean(self.caller, kind, count)
        used, idle = self._since(before), self._idle
        costs = {
            part: (getattr(used, part) - getattr(idle, part) * used.seconds / idle.seconds) / count
            for part in (COSTS if machine.HAS_PROC else ())
        }
        return {"mean": mean, **costs}

    def _usage(self) -> Usage:
        cpu = machine.cpu_seconds(*self._pids) * MICROSECONDS
        return Usage(time.monotonic(), machine.context_switches(*self._pids), cpu)

    def _since(self, before: Usage) -> Usage:
        return Usage(*(new - old for new, old in zip(self._usage(), before, strict=True)))


async def measure(counts: Counts, results: Results) -> None:
    servers = list(SERVERS) if has_redis(results) else []
    with contextlib.ExitStack() as stack:
        roots = {"dynamokv": ROOT}
        if counts.revision:
            roots["revision"] = stack.enter_context(revisions.unpacked(counts.revision))
        for where in counts.networks:
            if _kinds(where, counts.kinds):
                await _measure_on(where, roots, servers, counts, results)


async def _measure_on(
    where: str, roots: Mapping[str, Path], servers: list[str], counts: Counts, results: Results
) -> None:
    progress(f"starting the stores, {network.TITLES[where]}")
    async with Processes() as processes:
        net, rings = await Network(processes, where).start(), {}
        for name, root in roots.items():
            rings[name] = await _start(await processes.enter_async_context(Processes(root)), net)
            await rings[name].caller.run(Writer.prepare, counts.keys)
        if servers:
            ports = await net.server("redis"), await net.server("durable")
            await rings["dynamokv"].caller.run(Writer.connect, *ports)
        await asyncio.sleep(counts.idle)
        await asyncio.gather(*(ring.watch_idle(counts.idle) for ring in rings.values()))
        for kind in _kinds(where, counts.kinds):
            progress(KINDS[kind])
            order = [*rings, *(servers if kind == "atomic" else ())]
            await _round(order, rings, kind, counts)
            for _ in range(counts.rounds):
                order.reverse()
                for name, value in (await _round(order, rings, kind, counts)).items():
                    results.add(f"writes.{where}.{kind}.{name}", value)
                net.report("writes", results)


async def _start(processes: Processes, net: Network) -> Ring:
    hosts = [{"durability": "fsync"} | host for host in await net.hosts(processes, 3)]
    members = await asyncio.gather(*(processes.spawn(stores.blocking_member, it) for it in hosts))
    callers = await asyncio.gather(processes.spawn(writer, hosts), processes.spawn(_tasks, hosts))
    return Ring(members, *callers)


async def _round(
    order: Sequence[str], rings: Mapping[str, Ring], kind: str, counts: Counts
) -> dict[str, float]:
    """Give each store its turn, and return the figures by the ends of their names."""
    found: dict[str, float] = {}
    for store in order:
        if store in rings:
            taken = await rings[store].turn(kind, counts)
        else:
            taken = {"mean": await _mean(rings["dynamokv"].caller, store, counts.calls)}
        found |= {f"{store}.{part}": value for part, value in taken.items()}
    ours = found["dynamokv.mean"]
    if "revision" in rings:
        found["speedup"] = found["revision.mean"] / ours
    return found | {f"{it}.ratio": ours / found[f"{it}.mean"] for it in order if it in SERVERS}


async def _mean(caller: Child, kind: str, count: int) -> float:
    spans = await caller.run(Writer.write, kind, count)
    return fmean(ended - began for began, ended in spans) * MICROSECONDS


@contextlib.asynccontextmanager
async def _tasks(hosts: Sequence[Mapping[str, Any]]) -> AsyncIterator[list[AsyncAtomicBucket]]:
    """The subject of a child: the bucket of ``Writer``, in an asyncio worker of each host."""
    async with contextlib.AsyncExitStack() as stack:
        workers = (AsyncNode(config=stores.node_config({**it, "shared": "attach"})) for it in hosts)
        yield [(await stack.enter_async_context(worker)).atomic(BUCKET) for worker in workers]


async def _throughput(buckets: Sequence[AsyncAtomicBucket], count: int, among: int) -> float:
    keys = [calls.random_key(among) for _ in range(count)]
    return await calls.throughput(lambda key: random.choice(buckets).put(key, VALUE), keys)

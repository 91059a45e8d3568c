"""Latency, throughput and CPU time of three members, against the round trip of bare sockets.

Member a is an AsyncNode in this process. Members b and c are blocking Node objects in children,
and a client runs in another child. A round measures every figure once, in short slices. Ratios are
taken within a round, so that noise from other programs affects both sides. Read leases are off, so
every get asks a quorum.
"""

from __future__ import annotations

import contextlib
import itertools
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Iterator, Mapping
from dataclasses import dataclass
from statistics import harmonic_mean
from typing import Final

from benchmarks.harness import calls, stores
from benchmarks.harness.calls import KEYS, MICROSECONDS, VALUE
from benchmarks.harness.cluster import Cluster, cluster
from benchmarks.harness.figures import Figure, Results, Target, progress, rounds
from benchmarks.harness.machine import HAS_PROC, cpu_seconds
from benchmarks.workloads.ring import echo
from dynamokv import AsyncNode, Consistency, Node
from dynamokv.bench.child import Child
from dynamokv.bench.load import CALLERS, Call

THREADS: Final = 8
_NEW_KEYS: Final = itertools.count()

ECHO: Final = "raw pyzmq echo of 1 KB over TCP loopback, DEALER to ROUTER"
SEQUENTIAL: Final = "AsyncNode at QUORUM, sequential calls"
CONCURRENT: Final = "AsyncNode at QUORUM, concurrent calls"
ATOMIC: Final = "atomic keys, 64 concurrent calls"
FIRST: Final = "atomic keys, sequential calls"
LOCAL: Final = "get at ONE from the member's own replica"
BLOCKING: Final = "blocking Node at QUORUM, in another process"
CLIENT: Final = "DistributedKVStore at QUORUM, a client in its own process"
COST: Final = "CPU time per operation: member a coordinates, b and c are replicas"


def _percentiles(name: str, group: str, label: str) -> dict[str, Figure]:
    return {f"{name}.{p}": Figure(group, f"{label}, {p}", "us") for p in ("p50", "p99")}


def _sequential(call: str) -> dict[str, Figure]:
    name, ratio = f"sequential.{call}", f"{call} p50 / echo p50"
    return {
        **_percentiles(name, SEQUENTIAL, call),
        f"{name}.over_blocking": Figure(SEQUENTIAL, f"{ratio}, blocking", "x"),
        f"{name}.over_asyncio": Figure(SEQUENTIAL, f"{ratio}, add_reader", "x"),
    }


FIGURES: Final[dict[str, Figure]] = {
    **_percentiles("echo.blocking", ECHO, "blocking send and recv"),
    **_percentiles("echo.asyncio", ECHO, "asyncio add_reader, both sides"),
    "echo.asyncio.over_blocking": Figure(ECHO, "p50 / p50, add_reader / blocking", "x"),
    **_sequential("get"),
    **_sequential("put"),
    "concurrent.get": Figure(CONCURRENT, "get, 64 at once", "ops/s"),
    "concurrent.put": Figure(CONCURRENT, "put, 64 at once", "ops/s"),
    "batch.put": Figure(CONCURRENT, "batch_put of 1,000 keys", "keys/s"),
    "batch.get": Figure(CONCURRENT, "batch_get of 1,000 keys", "keys/s"),
    "atomic.get": Figure(ATOMIC, "get", "ops/s"),
    "atomic.get.over_get": Figure(ATOMIC, "get / get at QUORUM", "x"),
    "atomic.incr": Figure(ATOMIC, "incr of 1,000 keys", "ops/s"),
    "atomic.incr.over_put": Figure(ATOMIC, "incr / put at QUORUM", "x"),
    "atomic.incr.new": Figure(ATOMIC, "incr of new keys", "ops/s"),
    "atomic.incr.new.over_known": Figure(ATOMIC, "new keys / 1,000 keys", "x"),
    "atomic.incr.one": Figure(ATOMIC, "incr of one key", "ops/s"),
    "atomic.update.tasks.many": Figure(ATOMIC, "update of 64 keys, tasks", "ops/s"),
    "atomic.update.tasks.one": Figure(ATOMIC, "update of one key, tasks", "ops/s"),
    "atomic.update.tasks.one_over_many": Figure(ATOMIC, "one key / 64 keys, tasks", "x"),
    "atomic.update.threads.many": Figure(ATOMIC, "update of 64 keys, threads", "ops/s"),
    "atomic.update.threads.one": Figure(ATOMIC, "update of one key, threads", "ops/s"),
    "atomic.update.threads.one_over_many": Figure(ATOMIC, "one key / 64 keys, threads", "x"),
    "atomic.known.p50": Figure(FIRST, "incr of a known key, p50", "us"),
    "atomic.first.p50": Figure(FIRST, "first incr of a key, p50", "us"),
    "atomic.first.over_known": Figure(FIRST, "first incr / incr of a known key", "x"),
    "atomic.first.over_put": Figure(FIRST, "first incr / put at QUORUM", "x"),
    "local.asyncio": Figure(LOCAL, "AsyncNode, awaited; best slice", "us"),
    "local.blocking": Figure(LOCAL, "blocking Node, called; best slice", "us"),
    **_percentiles("blocking.get", BLOCKING, "get"),
    "blocking.get.threads": Figure(BLOCKING, "get, 8 threads", "ops/s"),
    **_percentiles("client.get", CLIENT, "get"),
    **_percentiles("client.put", CLIENT, "put"),
    "client.get.concurrent": Figure(CLIENT, "get, 64 at once", "ops/s"),
    "client.put.concurrent": Figure(CLIENT, "put, 64 at once", "ops/s"),
    **{
        f"cpu.{mode}.{call}.{member}": Figure(COST, f"{mode} {call}, {member}", "us")
        for mode in ("sequential", "concurrent")
        for call in ("get", "put")
        for member in "abc"
    },
    "cpu.client.get": Figure(COST, "concurrent get, in the client", "us"),
    "cpu.client.put": Figure(COST, "concurrent put, in the client", "us"),
}

TARGETS: Final = {
    "sequential.get.over_asyncio": Target("dynamokv may add one round trip's time", at_most=2.0),
    "sequential.get.over_blocking": Target("a quorum read is one round trip", at_most=2.0),
    "sequential.put.over_asyncio": Target("two replicas write on the same cores", at_most=3.2),
    "concurrent.get": Target("a batched read costs 50 us of one core", at_least=20_000),
    "concurrent.put": Target("a write costs three members 160 us of two cores", at_least=12_000),
    "atomic.get.over_get": Target("both are one round trip to a majority", at_least=0.5),
    "atomic.incr.over_put": Target("both are written to three owners", at_least=0.5),
    "atomic.first.over_known": Target("both are one round trip to a majority", at_most=1.2),
    "atomic.incr.one": Target("a hot counter must not limit a service", at_least=2_000),
    **{
        f"atomic.update.{callers}.one_over_many": Target(
            "callers in one process take turns instead of retrying", at_least=0.1
        )
        for callers in ("tasks", "threads")
    },
    "local.blocking": Target("a local read needs no socket and no other thread", at_most=5.0),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """
    slices: in how many parts a round measures each figure. The other counts are of one slice.
    in_slice: sequential calls of member a.
    sequential: sequential calls of the blocking member and of the client.
    concurrent: calls for a throughput figure.
    local: reads at ONE.
    """

    rounds: int = 5
    slices: int = 10
    in_slice: int = 200
    sequential: int = 100
    concurrent: int = 1000
    local: int = 3000


FULL: Final = Counts()
WARM_UP: Final = Counts(rounds=1, slices=1)
QUICK: Final = Counts(rounds=1, slices=2, in_slice=20, sequential=10, concurrent=64, local=100)


async def measure(counts: Counts, results: Results) -> None:
    async with cluster(3, here=True, blocking=True, **stores.without_leases()) as ring:
        client, echoes = await ring.client(), await echo.start(ring)
        progress("warming up")
        # Written at ALL, so that reads find nothing to repair.
        await _batch_put(ring.node, Consistency.ALL)
        found = await ring.node.batch_get(KEYS, consistency=Consistency.ALL)
        found.raise_for_errors()
        for key in KEYS:
            calls.check(found[key])
        if counts != QUICK:
            await Round(ring, WARM_UP, Results(FIGURES, {})).run(client, echoes)
        for _ in rounds(counts.rounds):
            await Round(ring, counts, results).run(client, echoes)
        results.details["counters"] = ring.node.metrics()["counters"]


async def _batch_put(node: AsyncNode, level: Consistency) -> None:
    (await node.batch_put(dict.fromkeys(KEYS, VALUE), consistency=level)).raise_for_errors()


class Round:
    """Measures every figure once."""

    def __init__(self, ring: Cluster, counts: Counts, results: Results) -> None:
        self.a, self.b, self.pids = ring.node, ring.members["b"], ring.pids
        self.calls = stores.store_of(ring.node).calls
        self.counts = counts
        self.add = results.add
        self._turns = results.turns
        self._cpu = defaultdict[str, float](float)

    async def run(self, client: Child, echoes: echo.Echoes) -> None:
        await self.sequential(echoes)
        await self.concurrent()
        await self.first_writes()
        await self.updates()
        await self.batches()
        await self.local()
        await self.blocking()
        await self.client(client)
        calls.check(await self.a.get(KEYS[0]))
        for name, seconds in self._cpu.items() if HAS_PROC else ():
            self.add(f"cpu.{name}", seconds * MICROSECONDS)

    async def slices(self) -> AsyncIterator[int]:
        """The numbers of the slices. Each is a turn of its own."""
        for number in range(self.counts.slices):
            await self._turns.next()
            yield number

    async def sequential(self, echoes: echo.Echoes) -> None:
        """Gets and puts in slices of milliseconds, with echoes before, between and after."""
        count, taken = self.counts.in_slice, defaultdict[str, list[float]](list)

        async def time_echoes() -> None:
            taken["echo.blocking"] += echoes.blocking.latencies(count // 2)
            taken["echo.asyncio"] += await echoes.on_loop.latencies(count // 2)

        async for _ in self.slices():
            for call in ("get", "put"):
                await time_echoes()
                with self._members_charged(f"sequential.{call}", count):
                    taken[f"sequential.{call}"] += await calls.latencies(self.calls[call], count)
        await time_echoes()

        p50 = {name: self._add_pair(name, taken[name]) for name in taken}
        self.add("echo.asyncio.over_blocking", p50["echo.asyncio"] / p50["echo.blocking"])
        for name in ("sequential.get", "sequential.put"):
            for kind in ("blocking", "asyncio"):
                self.add(f"{name}.over_{kind}", p50[name] / p50[f"echo.{kind}"])

    async def concurrent(self) -> None:
        """Throughput of plain keys, each call followed by its atomic counterpart."""
        count, atomic = self.counts.concurrent, self.a.atomic()
        work, half = calls.keys(count), count // 2
        rates = defaultdict[str, list[float]](list)
        counterparts: dict[str, tuple[str, Call]] = {
            "get": ("atomic.get", lambda key: atomic.get(key, VALUE)),
            "put": ("atomic.incr", atomic.incr),
        }
        for call, (name, counterpart) in counterparts.items():
            async for _ in self.slices():
                with self._members_charged(f"concurrent.{call}", count):
                    rate = await calls.throughput(self.calls[call], work)
                rates[f"concurrent.{call}"].append(rate)
                rates[name].append(await calls.throughput(counterpart, work))
        async for number in self.slices():
            new, hot = [_new_key() for _ in range(half)], [f"hot-{number}"] * half
            rates["atomic.incr.new"].append(await calls.throughput(atomic.incr, new))
            rates["atomic.incr.one"].append(await calls.throughput(atomic.incr, hot))
        overall = self._add_rates(rates)
        for call, (name, _) in counterparts.items():
            self.add(f"{name}.over_{call}", overall[name] / overall[f"concurrent.{call}"])
        self.add("atomic.incr.new.over_known", overall["atomic.incr.new"] / overall["atomic.incr"])

    async def first_writes(self) -> None:
        """Puts, increments of known keys and increments of new keys, in alternating slices."""
        incr, taken = self.a.atomic().incr, defaultdict[str, list[float]](list)
        kinds: dict[str, Call] = {
            "put": self.calls["put"],
            "known": incr,
            "first": lambda _: incr(_new_key()),
        }
        async for _ in self.slices():
            for kind, call in kinds.items():
                taken[kind] += await calls.latencies(call, self.counts.in_slice // 4)
        put, known, first = (calls.p50_p99(taken[kind])[0] for kind in kinds)
        self.add("atomic.known.p50", known)
        self.add("atomic.first.p50", first)
        self.add("atomic.first.over_known", first / known)
        self.add("atomic.first.over_put", first / put)

    async def updates(self) -> None:
        """Atomic updates by callers with a key each, and by callers that share one key.

        The shared key changes often. Its rate depends on whether the callers' own member
        coordinates it, which is chance.
        """
        spread = [[key] * (self.counts.concurrent // (4 * CALLERS) or 1) for key in KEYS[:CALLERS]]
        hot, rates = iter(KEYS), defaultdict[str, list[float]](list)
        async for _ in self.slices():
            shared = [[[key]] * CALLERS for key in itertools.islice(hot, len(spread[0]))]
            for name, parts in [("many", spread), *(("one", parts) for parts in shared)]:
                rates[f"atomic.update.tasks.{name}"].append(await _task_updates(self.a, parts))
                rate = await self.b.run(_thread_updates, parts)
                rates[f"atomic.update.threads.{name}"].append(rate)
        overall = self._add_rates(rates)
        for name in ("atomic.update.tasks", "atomic.update.threads"):
            self.add(f"{name}.one_over_many", overall[f"{name}.one"] / overall[f"{name}.many"])

    async def batches(self) -> None:
        rates = defaultdict[str, list[float]](list)
        async for _ in self.slices():
            started = time.perf_counter()
            await _batch_put(self.a, Consistency.QUORUM)
            rates["batch.put"].append(len(KEYS) / (time.perf_counter() - started))
        async for _ in self.slices():
            started = time.perf_counter()
            (await self.a.batch_get(KEYS)).raise_for_errors()
            rates["batch.get"].append(len(KEYS) / (time.perf_counter() - started))
        self._add_rates(rates)

    async def local(self) -> None:
        """Noise can only slow these reads down, so the fastest slice counts."""
        awaited, called = [], []
        async for _ in self.slices():
            awaited.append(await _awaited_local_get(self.a, self.counts.local))
            called.append(await self.b.run(_blocking_local_get, self.counts.local))
        self.add("local.asyncio", min(awaited) * MICROSECONDS)
        self.add("local.blocking", min(called) * MICROSECONDS)

    async def blocking(self) -> None:
        taken, rates = [], []
        async for _ in self.slices():
            taken += await self.b.run(_get_latencies, self.counts.sequential)
            rates.append(await self.b.run(_get_throughput, self.counts.concurrent // 2))
        self._add_pair("blocking.get", taken)
        self._add_rates({"blocking.get.threads": rates})

    async def client(self, client: Child) -> None:
        for call in ("get", "put"):
            name, count = f"client.{call}", self.counts.concurrent
            taken, rates = [], []
            async for _ in self.slices():
                taken += await client.run(_client_latencies, call, self.counts.sequential)
                with self._charged({name: client.pid}, count):
                    rates.append(await client.run(stores.throughput, call, count))
            self._add_pair(name, taken)
            self._add_rates({f"{name}.concurrent": rates})

    def _add_rates(self, rates: Mapping[str, list[float]]) -> dict[str, float]:
        """Add and return the rates over all slices, which have equal numbers of calls."""
        overall = {name: harmonic_mean(values) for name, values in rates.items()}
        for name, rate in overall.items():
            self.add(name, rate)
        return overall

    def _add_pair(self, name: str, durations: list[float]) -> float:
        p50, p99 = calls.p50_p99(durations)
        self.add(f"{name}.p50", p50)
        self.add(f"{name}.p99", p99)
        return p50

    def _members_charged(self, work: str, count: int) -> contextlib.AbstractContextManager[None]:
        return self._charged({f"{work}.{name}": pid for name, pid in self.pids.items()}, count)

    @contextlib.contextmanager
    def _charged(self, pids: Mapping[str, int], count: int) -> Iterator[None]:
        """Add each process's CPU time during a slice of ``count`` calls to its figure."""
        before = {name: cpu_seconds(pid) for name, pid in pids.items()}
        yield
        for name, pid in pids.items():
            self._cpu[name] += (cpu_seconds(pid) - before[name]) / (count * self.counts.slices)


async def _awaited_local_get(node: AsyncNode, count: int) -> float:
    """Seconds per get at ONE. The loop is written out, because a wrapper's time would show."""
    get, one, work = node.get, Consistency.ONE, calls.keys(count)
    started = time.perf_counter()
    for key in work:
        await get(key, consistency=one)
    return (time.perf_counter() - started) / count


def _blocking_local_get(node: Node, count: int) -> float:
    get, one, work = node.get, Consistency.ONE, calls.keys(count)
    started = time.perf_counter()
    for key in work:
        get(key, consistency=one)
    return (time.perf_counter() - started) / count


def _get_latencies(node: Node, count: int) -> list[float]:
    return calls.blocking_latencies(node.get, count)


async def _client_latencies(store: stores.Store, call: str, count: int) -> list[float]:
    return await calls.latencies(store.calls[call], count)


def _get_throughput(node: Node, count: int) -> float:
    return calls.thread_throughput(node.get, [calls.keys(count // THREADS)] * THREADS)


async def _task_updates(node: AsyncNode, parts: list[list[str]]) -> float:
    update, count = node.atomic("tasks").update, sum(map(len, parts))
    return await calls.task_throughput(lambda key: update(key, _add_one, default=0), parts, count)


def _thread_updates(node: Node, parts: list[list[str]]) -> float:
    update = node.atomic("threads").update
    return calls.thread_throughput(lambda key: update(key, _add_one, default=0), parts)


def _new_key() -> str:
    return f"new-{next(_NEW_KEYS)}"


def _add_one(count: int) -> int:
    return count + 1

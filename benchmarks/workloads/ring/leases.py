"""Local reads: what a warm get saves, and what read leases cost writes.

Each part has its own ring of three. All reads are at QUORUM, of ordinary and of atomic keys.

  get      a worker of a shared member reads warm keys, by the blocking API, in turns with redis-py.
  copies   the same for local copies, also in a client and by the asyncio API. Redis returns bytes,
           while a get of a dict also makes a new dict for its caller.
  distant  a member reads warm keys, while a proxy makes each round trip between members longer.
  holder   member a writes in an open loop, and member c reads the same keys. c is restarted in
           order, and then killed. Latency counts from the time at which a write was due.
"""

from __future__ import annotations

import asyncio
import itertools
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from benchmarks.harness import calls, proxy, stores
from benchmarks.harness.calls import MILLISECONDS
from benchmarks.harness.cluster import Cluster, cluster, free_ports
from benchmarks.harness.figures import Figure, Results, Target, progress
from benchmarks.harness.redis_client import has_redis, redis_client
from benchmarks.harness.servers import HOST
from dynamokv import connect
from dynamokv.bench.child import Child
from dynamokv.bench.load import Load, Outcomes

KINDS: Final = ("ordinary", "atomic")
COPIED: Final = {
    "bytes": calls.VALUE,
    "dict": {"enabled": True, "percent": 25, "regions": ["eu", "us"]},
}
"""The values of the buckets that keep local copies."""

GETS: Final = {
    "get": {f"leases.get.{kind}": ("worker", kind) for kind in KINDS},
    "copies": {
        f"copies.{reader}.{kind}": (reader, kind)
        for reader in ("worker", "client", "async_worker", "async_client")
        for kind in COPIED
    },
}
"""For two of the parts, the reader and the kind of key of each figure."""

GET: Final = "a warm get, p50"
DISTANT: Final = "distant members"
RESTART: Final = "writes while a holder restarts in order"
KILL: Final = "writes while a holder is killed"

FIGURES: Final = {
    **{
        name + end: Figure(GET, f"{ratio}{reader.replace('_', ' ')}, {kind}", unit)
        for end, ratio, unit in ((".speedup", "redis-py's GET / ", "x"), ("", "", "µs"))
        for name, (reader, kind) in (GETS["get"] | GETS["copies"]).items()
    },
    "leases.get.redis": Figure(GET, "redis-py's GET", "µs"),
    **{f"leases.distant.{k}.local": Figure(DISTANT, f"local reads: {k} keys", "%") for k in KINDS},
    "leases.distant.put": Figure(DISTANT, "for comparison: an ordinary put, p50", "ms"),
    **{
        f"leases.{event}.{part}": Figure(group, label, unit)
        for event, group in (("restart", RESTART), ("kill", KILL))
        for part, label, unit in (
            ("local", "local reads of the holder before", "%"),
            ("longest", "the longest write", "ms"),
            ("waits", "answers that waited for a lease", "calls"),
            ("failed", "failed writes", "calls"),
        )
    },
}
TARGETS: Final = {
    **{f"leases.get.{k}.speedup": Target("it sends no message", at_least=12.0) for k in KINDS},
    **{f"leases.distant.{k}.local": Target("a term is many trips", at_least=95.0) for k in KINDS},
    **{
        f"leases.{event}.{part}": target
        for event in ("restart", "kill")
        for part, target in (
            ("local", Target("the figures are about a member that holds leases", at_least=50.0)),
            ("failed", Target("two of three members are a quorum", at_most=0)),
        )
    },
    "leases.restart.waits": Target("a member returns its leases when it closes", at_most=0),
    "leases.kill.longest": Target("a write waits for one term", at_most=800.0),
    **{f"{it}.speedup": Target("a hit sends no message", at_least=20.0) for it in GETS["copies"]},
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """
    calls: the timed gets of a turn.
    warm_up: seconds of reads before a measurement.
    round_trip_ms: what the proxy adds.
    rate: writes per second of member a. Member c makes ten times as many reads.
    seconds: that writes go on after a restart or a kill.
    """

    rounds: int = 3
    keys: int = 200
    calls: int = 3000
    warm_up: float = 2.0
    round_trip_ms: float = 50.0
    rate: float = 50.0
    seconds: float = 2.0
    parts: Sequence[str] = ("get", "copies", "distant", "holder")


FULL: Final = Counts()
QUICK: Final = Counts(rounds=1, keys=5, calls=20, warm_up=0.1, round_trip_ms=10.0, seconds=0.3)


async def measure(counts: Counts, results: Results) -> None:
    for name in counts.parts:
        progress(name)
        if name in GETS:
            await _get(GETS[name], counts, results)
        else:
            await (_distant if name == "distant" else _holder)(counts, results)


async def _get(cases: Mapping[str, tuple[str, str]], counts: Counts, results: Results) -> None:
    async with cluster(3, shared=True) as ring:
        await ring.members["a"].run(_fill, counts.keys)
        attach = {"data_dir": ring.folder / "a", "shared": "attach"}
        openers: dict[str, Callable[[], Awaitable[Child]]] = {
            "worker": lambda: ring.spawn(stores.blocking_member, attach),
            "client": lambda: ring.spawn(connect, ring.seeds),
            "async_worker": lambda: ring.spawn(stores.member, attach),
            "async_client": ring.client,
        }
        readers = {reader: await openers[reader]() for reader in dict(cases.values())}
        redis = await ring.spawn(redis_client, ring.folder) if has_redis(results) else None
        for _, (name, (reader, kind)) in itertools.product(range(counts.rounds), cases.items()):
            job = _async_p50 if reader.startswith("async") else _blocking_p50
            ours: Any = await readers[reader].run(job, kind, counts)
            results.add(name, ours)
            if redis:
                results.add("leases.get.redis", theirs := await redis.run(_redis_p50, counts.calls))
                results.add(f"{name}.speedup", theirs / ours)


async def _distant(counts: Counts, results: Results) -> None:
    async with Cluster() as ring:
        line = await ring.spawn(proxy.delay_line, counts.round_trip_ms / 2 / MILLISECONDS)
        for name, inner in zip("abc", free_ports(3), strict=True):
            outer = await line.run(proxy.DelayLine.route, inner)
            await ring.join(name, address=f"{HOST}:{inner}", advertise=f"{HOST}:{outer}")
        member = ring.members["a"]
        await member.run(_fill, counts.keys)
        await member.run(_warm, counts)
        for kind in KINDS:
            before = await _counters(member)
            reads = await member.run(_read_steadily, kind, counts)
            local = (await _counters(member) - before)["local_reads"]
            results.add(f"leases.distant.{kind}.local", 100 * local / reads.calls)
        p50, _p99 = await member.run(stores.latency, "put", 5)
        results.add("leases.distant.put", p50 / 1000)


async def _holder(counts: Counts, results: Results) -> None:
    async def restart() -> None:
        await ring.join("c", address=await ring.stop("c"))

    async with cluster(3) as ring:
        writer, other = ring.members["a"], ring.members["b"]
        await writer.run(_fill, counts.keys)
        await writer.run(_begin_load, "put", counts.rate, counts.keys)
        for event, change in (("restart", restart), ("kill", partial(ring.stop, "c", kill=True))):
            results.add(f"leases.{event}.local", await _begin_to_read(ring.members["c"], counts))
            await writer.run(_end_phase, 0.0)
            before = await _counters(writer, other)
            await change()
            writes = await writer.run(_end_phase, counts.seconds)
            waits = (await _counters(writer, other) - before)["lease_waits"]
            results.add(f"leases.{event}.longest", writes.percentile_ms(1.0))
            results.add(f"leases.{event}.waits", waits)
            results.add(f"leases.{event}.failed", writes.errors.total())
            results.notes += [f"leases.{event}: {line}" for line in writes.error_lines()]


async def _begin_to_read(holder: Child, counts: Counts) -> float:
    """Let a member read until it stops, and return the percentage of its reads that are local."""
    await holder.run(_warm, counts)
    before = await _counters(holder)
    await holder.run(_begin_load, "get", 10 * counts.rate, counts.keys)
    reads = await holder.run(_end_phase, counts.seconds / 2)
    return 100 * (await _counters(holder) - before)["local_reads"] / max(1, reads.calls)


async def _counters(*members: Child) -> Counter[str]:
    """The sums of the members' counters."""
    return sum([await member.run(_own_counters) for member in members], Counter[str]())


# Jobs of the children.

_loads: Final[list[Load]] = []
"""The load that goes on in this child between its jobs."""


def _own_counters(store: stores.Store) -> Counter[str]:
    return Counter(store.handle.metrics()["counters"])


def _bucket(handle: Any, kind: str) -> Any:
    if kind in COPIED:
        return handle.bucket(kind, max_stale=1.0)
    return handle.atomic() if kind == "atomic" else handle


async def _fill(store: stores.Store, keys: int) -> None:
    for kind in (*KINDS, *COPIED):
        items: dict[str, Any] = dict.fromkeys(calls.names(keys), COPIED.get(kind, calls.VALUE))
        await calls.put_all(_bucket(store.handle, kind), items.items())


async def _warm(store: stores.Store, counts: Counts, kinds: Sequence[str] = KINDS) -> None:
    """Read all keys again and again, and once more when the time is up."""
    end, is_last = time.monotonic() + counts.warm_up, False
    while not is_last:
        await asyncio.sleep(0.01)
        is_last = time.monotonic() >= end
        for kind in kinds:
            await calls.throughput(_bucket(store.handle, kind).get, calls.names(counts.keys))


def _begin_load(store: stores.Store, call: str, rate: float, keys: int) -> None:
    named = {"ordinary": store.calls[call], "atomic": store.calls[f"atomic.{call}"]}
    _loads.append(Load(named, keys))
    _loads[-1].start_open_loop(rate)


async def _end_phase(_: stores.Store, after: float) -> Outcomes:
    return await _loads[-1].end_phase(after)


async def _read_steadily(store: stores.Store, kind: str, counts: Counts) -> Outcomes:
    """Gets at a fixed rate, so that a gap between two leases would show."""
    load = Load({kind: _bucket(store.handle, kind).get}, counts.keys)
    return await load.offer(counts.keys / counts.seconds, counts.seconds)


def _blocking_p50(handle: object, kind: str, counts: Counts) -> float:
    get, end = _bucket(handle, kind).get, time.monotonic() + counts.warm_up
    while time.monotonic() < end:
        for key in calls.names(counts.keys):
            calls.check(get(key), COPIED.get(kind, calls.VALUE))
    return calls.p50_p99(calls.blocking_latencies(get, counts.calls, counts.keys))[0]


async def _async_p50(store: stores.Store, kind: str, counts: Counts) -> float:
    await _warm(store, counts, [kind])
    get = _bucket(store.handle, kind).get
    return calls.p50_p99(await calls.latencies(get, counts.calls, counts.keys))[0]


def _redis_p50(client: Any, count: int) -> float:
    client.mset(dict.fromkeys(calls.KEYS, calls.VALUE))
    return calls.p50_p99(calls.blocking_latencies(client.get, count))[0]

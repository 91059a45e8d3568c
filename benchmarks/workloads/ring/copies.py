"""Local copies: a get from a copy against redis-py's GET, and what idle watches cost the members.

A worker of a shared member and a client each read 1,000 keys in turn, by the blocking and by the
asyncio API. All are compared with the blocking redis-py, which is the faster of its two clients.
Redis returns bytes, while a get of a dict also makes a new dict for its caller. Then a client keeps
copies of 10,000 keys that do not change, and the CPU time of the three members is measured.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from benchmarks.harness import calls, machine, servers, stores
from benchmarks.harness.child import Child
from benchmarks.harness.cluster import Cluster, cluster
from benchmarks.harness.figures import Figure, Results, Target, progress, rounds
from benchmarks.workloads import peers
from dynamokv import Client, ClientConfig, Node

MAX_STALE: Final = 1.0
VALUES: Final = {
    "bytes": calls.VALUE,
    "dict": {"enabled": True, "percent": 25, "regions": ["eu", "us"]},
}
READERS: Final = {
    "worker": "worker, blocking",
    "client": "client, blocking",
    "async_worker": "worker, asyncio",
    "async_client": "client, asyncio",
}
SHAPES: Final = {
    f"copies.{reader}.{value}": f"{label}, {'1,000 bytes' if value == 'bytes' else 'a small dict'}"
    for (reader, label), value in itertools.product(READERS.items(), VALUES)
}

TIMES: Final = "a get from a local copy, p50"
RATIOS: Final = "redis-py's GET / a get from a local copy, p50"
IDLE: Final = "watched keys that do not change"
FIGURES: Final = {
    "copies.redis": Figure(TIMES, "for comparison: redis-py's GET", "µs"),
    **{name: Figure(TIMES, label, "µs") for name, label in SHAPES.items()},
    **{f"{name}.speedup": Figure(RATIOS, label, "x") for name, label in SHAPES.items()},
    "copies.idle.keys": Figure(IDLE, "local copies of one client", "keys"),
    "copies.idle.before": Figure(IDLE, "CPU of the busiest member, without them", "%"),
    "copies.idle.member": Figure(IDLE, "CPU of the busiest member, with them", "%"),
    "copies.idle.client": Figure(IDLE, "CPU of the client", "%"),
}
TARGETS: Final = {
    **{f"{name}.speedup": Target("a hit sends no message", at_least=20.0) for name in SHAPES},
    "copies.idle.member": Target("one poll confirms all keys of a session", at_most=5.0),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """In each round, each reader makes `calls` gets of `keys` keys. Then the CPU time is measured
    for `seconds`, without and with `watched` keys."""

    rounds: int = 5
    calls: int = 5000
    keys: int = 1000
    watched: int = 10_000
    seconds: float = 4.0


FULL: Final = Counts()
QUICK: Final = Counts(rounds=1, calls=50, keys=10, watched=50, seconds=0.2)


async def measure(counts: Counts, results: Results) -> None:
    async with cluster(3, shared=True) as ring:
        members = list(ring.pids.values())
        client = await ring.client()
        await _measure_idle(client, members, counts, results)
        await client.stop()
        await _measure_hits(ring, counts, results)


async def _measure_idle(
    client: Child, members: list[int], counts: Counts, results: Results
) -> None:
    progress(f"watching {counts.watched:,} keys")
    await client.run(_fill, "bytes", counts.watched)
    results.add("copies.idle.before", max(await _cpu_percent(members, counts.seconds)))
    await client.run(_copy_async, "bytes", counts.watched)
    *shares, own = await _cpu_percent([*members, client.pid], counts.seconds)
    results.add("copies.idle.member", max(shares))
    results.add("copies.idle.client", own)
    results.add("copies.idle.keys", await client.run(_usable_async, "bytes", counts.watched))


async def _cpu_percent(pids: list[int], seconds: float) -> list[float]:
    """The share of a core that each process uses during the next seconds."""
    before, began = [machine.cpu_seconds(pid) for pid in pids], time.perf_counter()
    await asyncio.sleep(seconds)
    spent = [machine.cpu_seconds(pid) - used for pid, used in zip(pids, before, strict=True)]
    return [100 * it / (time.perf_counter() - began) for it in spent]


async def _measure_hits(ring: Cluster, counts: Counts, results: Results) -> None:
    attach = {"data_dir": ring.folder / "a", "shared": "attach"}
    readers = {
        "worker": await ring.spawn(stores.blocking_member, attach),
        "client": await ring.spawn(_blocking_client, ring.seeds),
        "async_worker": await ring.spawn(stores.member, attach),
        "async_client": await ring.client(),
    }
    missing = peers.how_to_install(peers.PEERS["redis"])
    redis = None if missing else await ring.spawn(_redis, ring.folder)
    if missing:
        results.notes.append(f"Redis was not measured: {missing}")
    for value in VALUES:
        await readers["async_client"].run(_fill, value, counts.keys)
    for _ in rounds(counts.rounds):
        theirs = await redis.run(_redis_p50, counts.calls) if redis else 0.0
        for (name, reader), value in itertools.product(readers.items(), VALUES):
            job = _async_p50 if name.startswith("async") else _blocking_p50
            ours: Any = await reader.run(job, value, counts.keys, counts.calls)
            results.add(f"copies.{name}.{value}", ours)
            if redis:
                results.add(f"copies.{name}.{value}.speedup", theirs / ours)
        if redis:
            results.add("copies.redis", theirs)


# Subjects and jobs of the children.


@contextlib.contextmanager
def _blocking_client(nodes: Sequence[str]) -> Iterator[Client]:
    with Client(config=ClientConfig(nodes=tuple(nodes))) as client:
        yield client


@contextlib.contextmanager
def _redis(folder: Path) -> Iterator[Any]:
    import redis

    with servers.redis(folder) as port, redis.Redis(servers.HOST, port) as connection:
        connection.mset(dict.fromkeys(calls.KEYS, calls.VALUE))
        yield connection


def _redis_p50(connection: Any, count: int) -> float:
    calls.check(connection.get(calls.KEYS[0]))
    return calls.p50_p99(calls.blocking_latencies(connection.get, count))[0]


async def _fill(store: stores.Store, value: str, keys: int) -> None:
    items: dict[str, Any] = dict.fromkeys(calls.names(keys), VALUES[value])
    await calls.put_all(store.handle.bucket(value), items.items())


def _usable(kv: Client | Node, value: str, keys: int) -> int:
    """Get each key once, and return how many were answered from copies."""
    bucket, before = kv.bucket(value, max_stale=MAX_STALE), kv.metrics()["local_copy_hits"]
    for key in calls.names(keys):
        calls.check(bucket.get(key), VALUES[value])
    return int(kv.metrics()["local_copy_hits"] - before)


def _copy(kv: Client | Node, value: str, keys: int) -> None:
    """Get the keys until nearly all gets are hits. On a busy machine, a few may always miss."""
    servers.wait_until(lambda: _usable(kv, value, keys) >= 0.9 * keys, "a copy of each key")


async def _usable_async(store: stores.Store, value: str, keys: int) -> int:
    return await asyncio.to_thread(_usable, store.handle.blocking, value, keys)


async def _copy_async(store: stores.Store, value: str, keys: int) -> None:
    """``_copy``, but concurrent gets begin the watches, which is quicker."""
    await calls.throughput(store.handle.bucket(value, max_stale=MAX_STALE).get, calls.names(keys))
    await asyncio.to_thread(_copy, store.handle.blocking, value, keys)


def _blocking_p50(kv: Client | Node, value: str, keys: int, count: int) -> float:
    _copy(kv, value, keys)
    get = kv.bucket(value, max_stale=MAX_STALE).get
    return calls.p50_p99(calls.blocking_latencies(get, count, keys))[0]


async def _async_p50(store: stores.Store, value: str, keys: int, count: int) -> float:
    await _copy_async(store, value, keys)
    get = store.handle.bucket(value, max_stale=MAX_STALE).get
    return calls.p50_p99(await calls.latencies(get, count, keys))[0]

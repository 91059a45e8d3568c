"""How fast a member joins a ring with much data, against the first copy of a Redis replica.

A ring of three and one Redis hold the same incompressible values of 1 KB. A fourth member joins
the idle ring, and a replica copies the Redis. Each rate counts the bytes of the values that were
copied: three quarters of the keys for the member, and all of them for the replica.

Then a client offers the four members a quarter of their peak throughput, half puts and half gets.
The fourth member leaves, and another one joins under the same load. For comparison, the four
members also get that load beside an unrelated process that computes at the lowest priority. If that
alone raises their latency, the machine has no processor time to spare for a join.

The exit status is 1 if a newcomer's own store lacks a value of its partitions.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import itertools
import os
import time
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from benchmarks.harness import background, calls, machine, servers, stores
from benchmarks.harness.child import Child, Processes
from benchmarks.harness.cluster import Cluster, cluster
from benchmarks.harness.figures import Figure, Results, Target, progress
from benchmarks.harness.load import Load
from benchmarks.workloads import peers
from dynamokv import AsyncNode
from dynamokv.limits import MiB
from dynamokv.ring.consistent_hashing import partition_of
from dynamokv.wire.stored import keys as row_keys

MEMORY_SECONDS: Final = 0.5
"""Interval between two readings of the memory. Each takes some milliseconds of a core."""

RATE_MIN: Final = 20.0
"""Calls per second. Every phase has some, however low the peak was."""

POLL_SECONDS: Final = 0.01
REDIS_BATCH: Final = 1000
LOWEST_PRIORITY: Final = 19

IDLE: Final = "a fourth member joins an idle ring"
LOADED: Final = "a fourth member joins under a quarter of the peak throughput"
FIGURES: Final = {
    "joining.idle.seconds": Figure(IDLE, "until join() returns", "s"),
    "joining.idle.rate": Figure(IDLE, "values copied", "MB/s"),
    "joining.redis.rate": Figure(IDLE, "first copy of a Redis replica", "MB/s"),
    "joining.redis.ratio": Figure(IDLE, "member / replica", "x"),
    "joining.memory.source": Figure(IDLE, "peak memory of a source, with helpers", "MiB"),
    "joining.memory.newcomer": Figure(IDLE, "peak memory of the newcomer, with helpers", "MiB"),
    "joining.idle.missing": Figure(IDLE, "values that the newcomer lacks", "rows"),
    "joining.loaded.offered": Figure(LOADED, "offered load", "ops/s"),
    "joining.loaded.seconds": Figure(LOADED, "until join() returns", "s"),
    "joining.loaded.over_idle": Figure(LOADED, "that time / on the idle ring", "x"),
    "joining.steady.p99": Figure(LOADED, "p99 of four members without a change", "ms"),
    "joining.loaded.p99": Figure(LOADED, "p99 during the join", "ms"),
    "joining.loaded.p99.over_steady": Figure(LOADED, "p99 during the join / without", "x"),
    "joining.crowded.p99": Figure(LOADED, "p99 without a change, beside a busy process", "ms"),
    "joining.loaded.failed": Figure(LOADED, "failed calls", "calls"),
    "joining.loaded.missing": Figure(LOADED, "values that the newcomer lacks", "rows"),
}
_COMPLETE: Final = Target("a newcomer has every row of its partitions", at_most=0, required=True)
TARGETS: Final = {
    "joining.redis.ratio": Target("a first copy needs no work for each row", at_least=0.4),
    "joining.idle.missing": _COMPLETE,
    "joining.loaded.over_idle": Target("a join takes what the requests leave free", at_most=4),
    "joining.loaded.p99.over_steady": Target("a join yields to requests", at_most=3),
    "joining.loaded.missing": _COMPLETE,
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """
    idle_only: leave out the join under load.
    finding: the seconds in which the peak throughput is measured.
    share: the offered load, as a fraction of the peak.
    steady: the seconds of that load without a change.
    """

    keys: int = 300_000
    idle_only: bool = False
    finding: float = 3.0
    share: float = 0.25
    steady: float = 8.0


FULL: Final = Counts()
QUICK: Final = Counts(keys=500, finding=0.1, share=0.03, steady=0.3)


async def measure(counts: Counts, results: Results) -> None:
    redis_rate = await _redis_rate(counts.keys, results)
    async with cluster(3) as ring:
        progress(f"writing {counts.keys:,} keys")
        await calls.put_all(await ring.client_here(), _items(counts.keys), 4096)
        await background.wait_until_done(ring)
        seconds, rate = await _join_idle(ring, counts.keys, results)
        if redis_rate is not None:
            results.add("joining.redis.ratio", rate / redis_rate)
        if not counts.idle_only:
            await _join_loaded(ring, counts, seconds, results)


async def _join_idle(ring: Cluster, keys: int, results: Results) -> tuple[float, float]:
    """Return the seconds of the join, and its MB/s."""
    progress("a member joins the idle ring")
    sources, newcomer = ring.pids.values(), await _spawn(ring, "d")
    pids = [*sources, newcomer.pid] if machine.HAS_PROC else []
    seconds, peaks = await machine.with_peak_memory(_join(ring, "d"), pids, MEMORY_SECONDS)
    if peaks:
        results.add("joining.memory.newcomer", peaks.pop(newcomer.pid) / MiB)
        results.add("joining.memory.source", max(peaks.values()) / MiB)
    found, missing = await newcomer.run(check_store, keys)
    rate = found * calls.VALUE_BYTES / 1e6 / seconds
    results.add("joining.idle.seconds", seconds)
    results.add("joining.idle.rate", rate)
    results.add("joining.idle.missing", missing)
    return seconds, rate


async def _join_loaded(ring: Cluster, counts: Counts, idle: float, results: Results) -> None:
    """``idle``: the seconds of the join without load."""
    progress("calling four members")
    client = await ring.spawn(_client, ring.seeds, counts.keys)
    await background.wait_until_done(ring)
    offered = max(RATE_MIN, counts.share * await client.run(Load.saturate, counts.finding))
    steady = await client.run(Load.offer, offered, counts.steady)
    neighbour = await ring.spawn(contextlib.nullcontext, LOWEST_PRIORITY)
    crowded, _ = await asyncio.gather(
        client.run(Load.offer, offered, counts.steady), neighbour.run(_compute, counts.steady)
    )
    await neighbour.stop()

    progress("the fourth member leaves")
    await (await ring.client_here()).leave(ring.addresses["d"])
    await ring.stop("d", wipe=True)
    await background.wait_until_done(ring)

    progress("a member joins under load")
    newcomer = await _spawn(ring, "e")
    await client.run(Load.start_open_loop, offered)
    await client.run(Load.end_phase, counts.steady / 2)  # The members learn their usual latency.
    seconds = await _join(ring, "e")
    during = await client.run(Load.stop)
    _, missing = await newcomer.run(check_store, counts.keys)

    usual, p99 = steady.percentile_ms(0.99), during.percentile_ms(0.99)
    results.add("joining.loaded.offered", offered)
    results.add("joining.loaded.seconds", seconds)
    results.add("joining.loaded.over_idle", seconds / idle)
    results.add("joining.steady.p99", usual)
    results.add("joining.loaded.p99", p99)
    results.add("joining.loaded.p99.over_steady", p99 / usual)
    results.add("joining.crowded.p99", crowded.percentile_ms(0.99))
    results.add("joining.loaded.failed", during.errors.total())
    results.add("joining.loaded.missing", missing)
    results.notes += during.error_lines()


async def _spawn(ring: Cluster, name: str) -> Child:
    """Start the process of a newcomer, so that its start is not timed with its join."""
    ring.members[name] = await ring.spawn(_newcomer, ring.settings(name))
    return ring.members[name]


async def _join(ring: Cluster, name: str) -> float:
    seconds = await ring.members[name].run(_start)
    ring.addresses[name] = await ring.members[name].run(stores.address_of)
    return seconds


def value_of(key: bytes) -> bytes:
    """Incompressible, and different for each key."""
    return hashlib.shake_128(key).digest(calls.VALUE_BYTES)


def _items(keys: int) -> Iterator[tuple[str, bytes]]:
    return ((name, value_of(name.encode())) for name in calls.names(keys))


# --- in the children ------------------------------------------------------------------------------


@contextlib.asynccontextmanager
async def _newcomer(settings: Mapping[str, Any]) -> AsyncIterator[stores.Store]:
    async with contextlib.aclosing(AsyncNode(config=stores.node_config(settings))) as node:
        yield stores.Store({}, handle=node)


async def _start(store: stores.Store) -> float:
    began = time.perf_counter()
    await store.handle.start()
    return time.perf_counter() - began


def _compute(niceness: int, seconds: float) -> None:
    os.nice(niceness)
    until = time.monotonic() + seconds
    while time.monotonic() < until:
        pass


async def check_store(store: stores.Store, keys: int) -> tuple[int, int]:
    """How many values of its partitions the member's own engine has, and how many it lacks."""
    runtime = store.handle._session.running()
    state, engine = runtime.state, runtime.committer.engine
    seed, partitions = state.ring.topology.seed, state.ring.topology.partitions
    written, found, owned = Counter[int](), 0, 0
    for number in range(keys):
        written[partition_of(row_keys.name_of(b"", b"key-%d" % number), seed, partitions)] += 1
        if number % 10_000 == 0:
            await asyncio.sleep(0)  # The member shares this event loop.
    key_at = len(row_keys.row_key(0, row_keys.name_of(b"", b"")))
    for partition, owners in enumerate(state.ring.owners):
        if state.node_id in owners:
            rows = engine.scan(*row_keys.partition_range(partition))
            found += sum(value_of(row[key_at:]) in record for row, record in rows)
            owned += written[partition]
            await asyncio.sleep(0)
    return found, abs(owned - found)


@contextlib.asynccontextmanager
async def _client(nodes: Sequence[str], keys: int) -> AsyncIterator[Load]:
    async with stores.client(nodes) as store:

        async def put(key: str) -> None:
            await store.handle.put(key, value_of(key.encode()))

        yield Load({"put": put, "get": store.handle.get}, keys)


# --- Redis ----------------------------------------------------------------------------------------


async def _redis_rate(keys: int, results: Results) -> float | None:
    """The MB/s of a replica's first copy; None if Redis is not installed."""
    if how := peers.how_to_install(peers.PEERS["redis"]):
        results.notes.append(f"Redis is left out: {how}")
        return None
    progress("a Redis replica makes its first copy")
    async with Processes() as processes:
        pair = await processes.spawn(_two_servers, processes.folder)
        rate = keys * calls.VALUE_BYTES / 1e6 / await pair.run(_first_copy, keys)
    results.add("joining.redis.rate", rate)
    return rate


@contextlib.contextmanager
def _two_servers(folder: Path) -> Iterator[tuple[int, int]]:
    for name in ("primary", "replica"):
        (folder / name).mkdir()
    with servers.redis(folder / "primary") as primary, servers.redis(folder / "replica") as replica:
        yield primary, replica


def _first_copy(ports: tuple[int, int], keys: int) -> float:
    """Fill the first server, and return the seconds until the second one has loaded its copy."""
    import redis

    primary: Any = redis.Redis(servers.HOST, ports[0], socket_timeout=None)
    replica: Any = redis.Redis(servers.HOST, ports[1], socket_timeout=None)
    with primary, replica:
        for server in (primary, replica):
            # A rewrite of the log would delay the copy, and so would the wait for more replicas.
            server.config_set("appendonly", "no")
            server.config_set("repl-diskless-sync-delay", 0)
        items = _items(keys)
        while batch := dict(itertools.islice(items, REDIS_BATCH)):
            primary.mset(batch)
        began = time.perf_counter()
        replica.replicaof(servers.HOST, ports[0])
        while replica.info("replication")["master_link_status"] != "up":
            time.sleep(POLL_SECONDS)
        seconds = time.perf_counter() - began
        calls.check(replica.dbsize(), keys)
    return seconds

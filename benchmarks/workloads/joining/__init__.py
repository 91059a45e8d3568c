"""How fast a member joins a ring with much data, against the first copy of a Redis replica.

A ring of three and one Redis hold the same incompressible values of 1 KB. A fourth member joins
the idle ring, and a replica copies the Redis. Each rate counts the bytes of the values that were
copied: three quarters of the keys for the member, and all of them for the replica.

Then a client offers the four members a quarter of their peak throughput, half puts and half gets.
The fourth member leaves, and another one joins under the same load. For comparison, the four
members also get that load beside an unrelated process that computes at the lowest priority. If that
alone raises their latency, the machine has no processor time to spare for a join.

At last, a member is killed, loses its disk, and is replaced. The client checks every read. The exit
status is 1 if one was lost or stale, or if a newcomer's own store lacks a value of its partitions.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections import Counter
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from benchmarks.harness import background, calls, machine, servers, stores
from benchmarks.harness.cluster import Cluster, cluster
from benchmarks.harness.figures import Figure, Results, Target, progress
from benchmarks.harness.redis_client import has_redis, port_of, redis_client
from benchmarks.workloads.joining.dataset import CheckedLoad, load_redis, value_of
from dynamokv import AsyncNode
from dynamokv.bench.child import Child, Processes
from dynamokv.bench.load import Load, merged
from dynamokv.bench.ycsb import WrongValue
from dynamokv.limits import MiB
from dynamokv.records import keys as row_keys
from dynamokv.ring.consistent_hashing import partition_of

MEMORY_SECONDS: Final = 0.5
"""Interval between two readings of the memory. Each takes some milliseconds of a core."""

RATE_MIN: Final = 20.0
"""Calls per second. Every phase has some, however low the peak was."""

POLL_SECONDS: Final = 0.01
LOWEST_PRIORITY: Final = 19

IDLE: Final = "a fourth member joins an idle ring"
LOADED: Final = "a fourth member joins under a quarter of the peak throughput"
CHANGES: Final = "other changes under that load"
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
    "joining.leave.p99": Figure(CHANGES, "p99 while a member leaves", "ms"),
    "joining.replace.p99": Figure(CHANGES, "p99 while a killed member is replaced", "ms"),
    "joining.wrong": Figure(CHANGES, "lost or stale reads, in all phases", "calls"),
}
_COMPLETE: Final = Target("a newcomer has every row of its partitions", at_most=0, required=True)
TARGETS: Final = {
    "joining.redis.ratio": Target("a first copy needs no work for each row", at_least=0.4),
    "joining.idle.missing": _COMPLETE,
    "joining.loaded.over_idle": Target("a join takes what the requests leave free", at_most=4),
    "joining.loaded.p99.over_steady": Target("a join yields to requests", at_most=3),
    "joining.loaded.missing": _COMPLETE,
    "joining.wrong": Target("a quorum read sees each acknowledged write", at_most=0, required=True),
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
    redis_rate = await _redis_rate(counts.keys) if has_redis(results) else None
    async with cluster(3) as ring:
        progress(f"writing {counts.keys:,} keys")
        items = ((key, value_of(key)) for key in calls.names(counts.keys))
        await calls.put_all(await ring.client_here(), items, 4096)
        await background.wait_until_done(ring)
        seconds, rate = await _join_idle(ring, counts.keys, results)
        if redis_rate is not None:
            results.add("joining.redis.rate", redis_rate)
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
    offered = max(RATE_MIN, counts.share * (await client.run(Load.run, counts.finding)).rate)
    steady = await client.run(Load.offer, offered, counts.steady)
    neighbour = await ring.spawn(contextlib.nullcontext, LOWEST_PRIORITY)
    crowded, _ = await asyncio.gather(
        client.run(Load.offer, offered, counts.steady), neighbour.run(_compute, counts.steady)
    )
    await neighbour.stop()

    progress("the fourth member leaves")
    await client.run(Load.start_open_loop, offered)
    await (await ring.client_here()).leave(ring.addresses["d"])
    await ring.stop("d", wipe=True)
    leave = await client.run(Load.stop)
    await background.wait_until_done(ring)

    progress("a member joins under load")
    newcomer = await _spawn(ring, "e")
    await client.run(Load.start_open_loop, offered)
    before = await client.run(Load.end_phase, counts.steady / 2)  # Members learn its latency.
    seconds = await _join(ring, "e")
    during = await client.run(Load.stop)
    _, missing = await newcomer.run(check_store, counts.keys)

    progress("a member is killed and replaced")
    await client.run(Load.start_open_loop, offered)
    await ring.join("f", replace=await ring.stop("b", kill=True, wipe=True))
    replace = await client.run(Load.stop)
    await client.run(CheckedLoad.check_written)

    total = merged((steady, crowded, leave, before, during, replace))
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
    results.add("joining.leave.p99", leave.percentile_ms(0.99))
    results.add("joining.replace.p99", replace.percentile_ms(0.99))
    results.add("joining.wrong", total.errors[WrongValue.__name__])
    results.notes += total.error_lines()


async def _spawn(ring: Cluster, name: str) -> Child:
    """Start the process of a newcomer, so that its start is not timed with its join."""
    ring.members[name] = await ring.spawn(_newcomer, ring.settings(name))
    return ring.members[name]


async def _join(ring: Cluster, name: str) -> float:
    seconds = await ring.members[name].run(_start)
    ring.addresses[name] = await ring.members[name].run(stores.address_of)
    return seconds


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
            found += sum(value_of(row[key_at:].decode()) in record for row, record in rows)
            owned += written[partition]
            await asyncio.sleep(0)
    return found, abs(owned - found)


@contextlib.asynccontextmanager
async def _client(nodes: Sequence[str], keys: int) -> AsyncIterator[Load]:
    async with stores.client(nodes) as store:
        yield CheckedLoad(store.handle, keys)


# --- Redis ----------------------------------------------------------------------------------------


async def _redis_rate(keys: int) -> float:
    """The MB/s of a replica's first copy."""
    progress("a Redis replica makes its first copy")
    async with Processes() as processes:
        primary = await processes.spawn(redis_client, processes.folder)
        await primary.run(load_redis, keys)
        return keys * calls.VALUE_BYTES / 1e6 / await primary.run(_first_copy, processes.folder)


def _first_copy(primary: Any, folder: Path) -> float:
    """The seconds until a new replica has loaded its copy."""
    primary.config_set("repl-diskless-sync-delay", 0)  # It would wait for more replicas.
    with redis_client(folder) as replica:
        began = time.perf_counter()
        replica.replicaof(servers.HOST, port_of(primary))
        while replica.info("replication")["master_link_status"] != "up":
            time.sleep(POLL_SECONDS)
        seconds = time.perf_counter() - began
        calls.check(replica.dbsize(), primary.dbsize())
    return seconds

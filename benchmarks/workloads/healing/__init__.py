"""How fast a member is repaired after it was killed or lost its disk, and what clients notice.

Three members sync every write. A client calls in an open loop all the time, so that its latency
before and during the repair can be compared. A member is repaired when its own replica has every
acknowledged value.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

from benchmarks.harness import calls
from benchmarks.harness.cluster import Cluster, cluster
from benchmarks.harness.figures import Figure, Results, Target, progress
from dynamokv import Consistency, DistributedKVStore, Indeterminate, Node
from dynamokv.bench.child import Child
from dynamokv.bench.load import Load, merged
from dynamokv.limits import PARTITIONS_DEFAULT

TIMEOUT_SECONDS: Final = 120.0
POLL_SECONDS: Final = 0.1
READS_PER_PAUSE: Final = 100
PAUSE_SECONDS: Final = 0.002
"""Checking a replica holds its member's GIL. Pauses keep the check from slowing the repair."""

MISSED: Final = "a member was killed, missed writes, and restarted on its data"
WIPED: Final = "a member lost its disk, and restarted on an empty disk"


def _client_figures(name: str, group: str) -> dict[str, Figure]:
    return {
        f"{name}.idle.p99": Figure(group, "a client's p99 before", "ms"),
        f"{name}.busy.p99": Figure(group, "a client's p99 during the repair", "ms"),
        f"{name}.busy.over_idle": Figure(group, "p99 during / before", "x"),
        f"{name}.failed": Figure(group, "a client's failed calls", "calls"),
    }


FIGURES: Final = {
    "healing.missed.writes": Figure(MISSED, "acknowledged writes that it missed", "writes"),
    "healing.missed.ready": Figure(MISSED, "from its start until it is ready", "s"),
    "healing.missed.whole": Figure(MISSED, "from ready until it has all writes", "s"),
    "healing.missed.drained": Figure(MISSED, "from ready until no hints are left", "s"),
    **_client_figures("healing.missed", MISSED),
    "healing.wiped.rows": Figure(WIPED, "rows in the ring", "rows"),
    "healing.wiped.whole": Figure(WIPED, "from its start until it has all rows", "s"),
    **_client_figures("healing.wiped", WIPED),
}
TARGETS: Final = {
    "healing.missed.whole": Target("the hints take about 40 round trips", at_most=10.0),
    "healing.wiped.whole": Target("a replica is copied in pages of many rows", at_most=60.0),
    "healing.wiped.busy.over_idle": Target("repair yields to requests", at_most=3.0),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """
    missed, away: the killed member misses this many writes in this many seconds.
    rows, settle: the rows before a disk is lost, and the seconds left for their compaction.
    idle: the seconds in which the client's latency is measured before each fault.
    rate: the client's calls per second, half of them puts.
    """

    missed: int = 10_000
    away: float = 30.0
    rows: int = 100_000
    settle: float = 5.0
    idle: float = 10.0
    rate: int = 200
    partitions: int = PARTITIONS_DEFAULT
    replace: bool = False
    """Restart with ``replace=``, which saves the ten seconds until the ring detects a lost disk."""


FULL: Final = Counts()
QUICK: Final = Counts(
    missed=50, away=0.5, rows=300, settle=0.0, idle=0.5, rate=50, partitions=16, replace=True
)


async def measure(counts: Counts, results: Results) -> None:
    for case in (_missed, _wiped):
        started = cluster(3, blocking=True, durability="fsync", partitions=counts.partitions)
        async with started as ring:
            await case(ring, await ring.client_here(), counts, results)


async def _missed(
    ring: Cluster, store: DistributedKVStore, counts: Counts, results: Results
) -> None:
    async with _under_load("healing.missed", store, counts, results) as begin_repair:
        progress(f"a member is killed, and misses {counts.missed:,} writes")
        address = await ring.stop("c", kill=True)
        await _write(store, counts.missed, counts.away)
        progress("the member restarts")
        await begin_repair()
        started = time.perf_counter()
        member = await ring.join("c", blocking=True, address=address)
        ready = time.perf_counter()
        results.add("healing.missed.ready", ready - started)
        await _until_repaired(member, counts.missed)
        results.add("healing.missed.whole", time.perf_counter() - ready)
        for name in "ab":
            await _until_zero(partial(ring.members[name].run, _hints), "hints are left")
        results.add("healing.missed.drained", time.perf_counter() - ready)
    results.add("healing.missed.writes", counts.missed)


async def _wiped(
    ring: Cluster, store: DistributedKVStore, counts: Counts, results: Results
) -> None:
    progress(f"writing {counts.rows:,} rows")
    await calls.put_all(store, ((f"row-{n}", value_of(n)) for n in range(counts.rows)))
    await asyncio.sleep(counts.settle)
    async with _under_load("healing.wiped", store, counts, results):
        progress("a member loses its disk")
        address = await ring.stop("c", kill=True, wipe=True)
        replace = address if counts.replace else None
        started = time.perf_counter()
        member = await ring.join("c", blocking=True, address=address, replace=replace)
        await _until_repaired(member, counts.rows)
        results.add("healing.wiped.whole", time.perf_counter() - started)
    results.add("healing.wiped.rows", counts.rows)


@contextlib.asynccontextmanager
async def _under_load(
    name: str, store: DistributedKVStore, counts: Counts, results: Results
) -> AsyncIterator[Callable[[], Awaitable[None]]]:
    """Compare a client's latency before the block and during the block.

    If the block calls the yielded function, only the latency after that call is compared.
    """
    load = Load({"put": lambda key: store.put(key, value_of(0)), "get": store.get})
    load.start_open_loop(counts.rate)
    progress("measuring the client's latency")
    phases = [await load.end_phase(after=counts.idle)]

    async def begin_repair() -> None:
        phases.append(await load.end_phase())

    try:
        yield begin_repair
    finally:
        phases.append(await load.stop())
    idle, busy = phases[0].percentile_ms(0.99), phases[-1].percentile_ms(0.99)
    results.add(f"{name}.idle.p99", idle)
    results.add(f"{name}.busy.p99", busy)
    results.add(f"{name}.busy.over_idle", busy / idle)
    results.add(f"{name}.failed", merged(phases).errors.total())
    results.notes += merged(phases).error_lines()


async def _write(store: DistributedKVStore, count: int, seconds: float) -> None:
    """Write ``count`` rows over the given time. Retry a put that was lost with its coordinator."""
    started, number = time.perf_counter(), 0
    while number < count:
        with contextlib.suppress(Indeterminate):
            await store.put(f"row-{number}", value_of(number))
            number += 1
        await asyncio.sleep(started + seconds * number / count - time.perf_counter())


async def _until_repaired(member: Child, count: int) -> None:
    missing = list(range(count))

    async def check() -> int:
        missing[:] = await member.run(_missing, missing)
        return len(missing)

    await _until_zero(check, "rows are missing")


async def _until_zero(poll: Callable[[], Awaitable[int]], what: str) -> None:
    deadline = time.perf_counter() + TIMEOUT_SECONDS
    while left := await poll():
        if time.perf_counter() > deadline:
            raise TimeoutError(f"{left} {what} after {TIMEOUT_SECONDS:.0f} s")
        await asyncio.sleep(POLL_SECONDS)


def value_of(number: int) -> bytes:
    """A different value of about 100 bytes for each row."""
    return b"%d " % number + bytes(92)


def _missing(node: Node, numbers: list[int]) -> list[int]:
    """Which of these rows the member's own replica lacks."""
    missing = []
    for number in numbers:
        if node.get(f"row-{number}", consistency=Consistency.ONE) != value_of(number):
            missing.append(number)
        if number % READS_PER_PAUSE == 0:
            time.sleep(PAUSE_SECONDS)
    return missing


def _hints(node: Node) -> int:
    """How many hints the member holds for other members."""
    return sum(entry["keys"] for entry in node.status()["hints"].values())

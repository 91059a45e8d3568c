"""A process that shares another process's member, against a client of that member.

Also the failover time: how long a put waits after the process that runs the member is killed.
Read leases are off, so every get reaches the member.
"""

from __future__ import annotations

import time
from dataclasses import dataclass
from typing import Final

from benchmarks.harness import stores
from benchmarks.harness.calls import MILLISECONDS
from benchmarks.harness.cluster import Cluster, cluster
from benchmarks.harness.figures import Figure, Results, Target, progress, rounds
from dynamokv.bench.child import Child
from dynamokv.storage.files import LOCK_NAME

GROUP: Final = "a process that shares a member, against a client of that member"
FIGURES: Final = {
    "shared.get.over_client": Figure(GROUP, "get, p50 / the client's p50", "x"),
    "shared.put.over_client": Figure(GROUP, "put, p50 / the client's p50", "x"),
    "shared.takeover": Figure(GROUP, "from SIGKILL of the member to the next put", "ms"),
}
TARGETS: Final = {
    "shared.get.over_client": Target("both make one round trip to the member", at_most=1.3),
    "shared.put.over_client": Target("both make one round trip to the member", at_most=1.3),
    "shared.takeover": Target("web servers have longer timeouts than this", at_most=2000.0),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """In each round, each side has `slices` turns of `calls`. Then `kills` processes are killed."""

    rounds: int = 5
    slices: int = 5
    calls: int = 300
    kills: int = 50


FULL: Final = Counts()
QUICK: Final = Counts(rounds=1, slices=1, calls=50, kills=1)


async def measure(counts: Counts, results: Results) -> None:
    async with cluster(1, shared=True, **stores.without_leases()) as ring:
        worker, client = await _share(ring, "b"), await ring.client()
        await worker.run(stores.fill)
        for _ in rounds(counts.rounds):
            for call in ("get", "put"):
                spent = {worker: 0.0, client: 0.0}
                for caller in (worker, client) * counts.slices:
                    p50, _p99 = await caller.run(stores.latency, call, counts.calls)
                    spent[caller] += p50
                results.add(f"shared.{call}.over_client", spent[worker] / spent[client])
    progress(f"killing {counts.kills} processes")
    async with cluster(1, shared=True) as ring:
        for number in range(counts.kills):
            await _share(ring, f"worker-{number}")
            results.add("shared.takeover", await _failover(ring) * MILLISECONDS)


async def _share(ring: Cluster, name: str) -> Child:
    """Start another process on the data directory of member a."""
    return await ring.join(name, data_dir=ring.folder / "a", seeds=())


async def _failover(ring: Cluster) -> float:
    """Kill the process that runs the member, and return the seconds of the other's next put."""
    holder = int((ring.folder / "a" / LOCK_NAME).read_text().split()[0])
    [name] = [name for name, pid in ring.pids.items() if pid == holder]
    await ring.stop(name, kill=True)
    [survivor] = ring.members.values()
    began = time.perf_counter()
    await survivor.run(stores.latency, "put", 1)
    return time.perf_counter() - began

"""How fast a client lists a million keys, and what that does to the latency of writes.

Another client writes other keys with 64 callers in a closed loop: before, during and after the
listing. The listing must return every unchanged key exactly once.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from typing import Final

from benchmarks.harness import calls, stores
from benchmarks.harness.child import Child
from benchmarks.harness.cluster import cluster
from benchmarks.harness.figures import Figure, Results, Target, progress
from benchmarks.harness.load import Load, merged

GROUP: Final = "a client lists all keys of three members"


def writer_figures(name: str) -> dict[str, Figure]:
    """The figures that ``writes_compared`` measures."""
    group = f"64 callers of another client write before, during and after the {name}"
    return {
        **{
            f"{name}.{phase}.{what}": Figure(group, f"{phase}, {what}", unit)
            for phase in ("before", "during", "after")
            for what, unit in (("rate", "ops/s"), ("p50", "ms"), ("p99", "ms"))
        },
        f"{name}.p99.over_idle": Figure(group, "p99 during / mean p99 before and after", "x"),
    }


FIGURES: Final = {
    "listing.keys": Figure(GROUP, "keys listed", "keys"),
    "listing.missing": Figure(GROUP, "keys missing", "keys"),
    "listing.twice": Figure(GROUP, "keys listed twice", "keys"),
    "listing.rate": Figure(GROUP, "speed", "keys/s"),
    **writer_figures("listing"),
}
TARGETS: Final = dict.fromkeys(
    ("listing.missing", "listing.twice"),
    Target("an unchanged key is listed exactly once", at_most=0, required=True),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """Compaction gets `settle` seconds. Writes are measured for `seconds` before and after."""

    keys: int = 1_000_000
    settle: float = 5.0
    seconds: float = 20.0
    members: int = 3


FULL: Final = Counts()
QUICK: Final = Counts(keys=1000, settle=0.0, seconds=0.2, members=1)


async def measure(counts: Counts, results: Results) -> None:
    names = calls.names(counts.keys, "still")
    async with cluster(counts.members, blocking=True) as ring:
        writer, store = await ring.spawn(writing, ring.seeds), await ring.client_here()
        progress(f"writing {counts.keys:,} keys")
        await calls.put_all(store, ((name, calls.VALUE[:100]) for name in names), 4096)
        async with writes_compared("listing", writer, counts, results):
            started = time.perf_counter()
            listed = [key async for key in store.keys("still-")]
            results.add("listing.rate", len(listed) / (time.perf_counter() - started))
    results.add("listing.keys", len(listed))
    results.add("listing.missing", len(set(names) - set(listed)))
    results.add("listing.twice", len(listed) - len(set(listed)))


@contextlib.asynccontextmanager
async def writing(nodes: Sequence[str]) -> AsyncIterator[Load]:
    """A client that writes in a closed loop for as long as it is open."""
    async with stores.client(nodes) as store:
        load = Load({"put": store.calls["put"]})
        load.start_closed_loop()
        yield load
        await load.stop()


@contextlib.asynccontextmanager
async def writes_compared(
    name: str, writer: Child, counts: Counts, results: Results
) -> AsyncIterator[None]:
    """Measure the calls of a ``writing`` child before, during and after the block."""
    await writer.run(Load.end_phase, after=counts.settle)
    phases = {"before": await writer.run(Load.end_phase, after=counts.seconds)}
    progress(name)
    yield
    phases["during"] = await writer.run(Load.end_phase)
    phases["after"] = await writer.run(Load.end_phase, after=counts.seconds)
    p99 = {phase: outcomes.percentile_ms(0.99) for phase, outcomes in phases.items()}
    for phase, outcomes in phases.items():
        results.add(f"{name}.{phase}.rate", outcomes.rate)
        results.add(f"{name}.{phase}.p50", outcomes.percentile_ms(0.5))
        results.add(f"{name}.{phase}.p99", p99[phase])
    results.add(f"{name}.p99.over_idle", 2 * p99["during"] / (p99["before"] + p99["after"]))
    results.notes += merged(phases.values()).error_lines()

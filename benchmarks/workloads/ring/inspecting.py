"""How soon ``top`` names a hot key, how exact ``buckets`` is, and what both do to latency.

A worker of one of three members makes gets and puts at a fixed rate. A fifth of its gets are for
one key, which it reads from its member's table. The commands run as processes of their own, so
their times include the start of Python.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import sys
import time
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from benchmarks.harness import calls, stores
from benchmarks.harness.cluster import cluster
from benchmarks.harness.figures import Figure, Results, Target, progress
from dynamokv.api.inspection.census import census
from dynamokv.bench.child import ROOT
from dynamokv.bench.load import Load, merged
from dynamokv.bench.ycsb import P99_TARGETS_MS

HOT: Final = "hot"
BUCKETS: Final = {"pages": 0.7, "sessions": 0.3}
"""With their shares of the keys."""

P99_MS_MAX: Final = {"get": P99_TARGETS_MS["read"], "put": P99_TARGETS_MS["update"]}
SCREENS_MAX: Final = 10
PHASES: Final = {"idle": "nobody looks", "top": "during top", "buckets": "during buckets"}

FIGURES: Final = {
    "inspecting.top.seconds": Figure("top", "from its start until it names the hot key", "s"),
    "inspecting.top.share": Figure("top", "that key's share of the reads, of 20", "%"),
    "inspecting.top.local": Figure("top", "its reads that are local", "%"),
    "inspecting.buckets.seconds": Figure("buckets", "duration", "s"),
    "inspecting.buckets.error": Figure("buckets", "largest error of a count of keys", "%"),
    "inspecting.sample.error": Figure("buckets", "of keys or bytes, from a tenth of the keys", "%"),
    **{
        f"inspecting.{phase}.{call}.p99": Figure(f"p99 of a {call}", label, "ms")
        for call in P99_MS_MAX
        for phase, label in PHASES.items()
    },
}
TARGETS: Final = {
    "inspecting.top.seconds": Target("the first screen has the hot key", at_most=5),
    "inspecting.buckets.error": Target("keys are spread evenly", at_most=10, required=True),
    **{
        f"inspecting.{phase}.{call}.p99": Target("looking leaves the ring usable", at_most=most)
        for call, most in P99_MS_MAX.items()
        for phase in ("top", "buckets")
    },
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """The load has `rate` calls a second. After `settle` seconds, a phase lasts `seconds`."""

    keys: int = 100_000
    rate: int = 1200
    settle: float = 5.0
    seconds: float = 10.0


FULL: Final = Counts()
QUICK: Final = Counts(keys=1000, rate=300, settle=0.5, seconds=0.5)


async def measure(counts: Counts, results: Results) -> None:
    async with cluster(3, blocking=True, shared=True) as ring:
        store, seeds = await ring.client_here(), ",".join(ring.seeds)
        progress(f"writing {counts.keys:,} keys")
        written = {name: round(counts.keys * share) for name, share in BUCKETS.items()}
        for name, count in written.items():
            items = ((f"{name}:{it}", calls.VALUE[: 20 + it % 200]) for it in range(count))
            await calls.put_all(store.bucket(name), items, 4096)
        worker = await ring.spawn(working, ring.settings("a"), counts.rate)
        await worker.run(Load.end_phase, after=counts.settle)
        phases = {"idle": await worker.run(Load.end_phase, after=counts.seconds)}
        async with _command("top", seeds) as screens:
            await _find_hot_key(screens, results)
            phases["top"] = await worker.run(Load.end_phase, after=counts.seconds)
        async with _command("buckets", seeds) as output:
            started = time.perf_counter()
            found = _by_name(json.loads(await output.readline()))
            results.add("inspecting.buckets.seconds", time.perf_counter() - started)
        phases["buckets"] = await worker.run(Load.end_phase)
        sample = _by_name(await store._run(census(store, counts.keys / 10, 1, lambda *_: None)))
    ratios = {
        "buckets": [found[name]["keys"] / count for name, count in written.items()],
        "sample": [sample[it][of] / found[it][of] for it in written for of in ("keys", "bytes")],
    }
    for name, each in ratios.items():
        results.add(f"inspecting.{name}.error", 100 * max(abs(it - 1) for it in each))
    for phase, outcomes in phases.items():
        for call in P99_MS_MAX:
            results.add(f"inspecting.{phase}.{call}.p99", outcomes.percentile_ms(0.99, call))
    results.notes += merged(phases.values()).error_lines()


@contextlib.asynccontextmanager
async def working(settings: Mapping[str, Any], rate: int) -> AsyncIterator[Load]:
    """A worker that makes five gets for each put, for as long as it is open."""
    async with stores.member({**settings, "shared": "attach"}) as store:
        await store.calls["put"](HOT)
        named = {**store.calls, HOT: lambda _: store.calls["get"](HOT)}
        load = Load(named, mix=[HOT, *["get"] * 4, "put"])
        load.start_open_loop(rate)
        yield load
        await load.stop()


@contextlib.asynccontextmanager
async def _command(name: str, ring: str) -> AsyncIterator[asyncio.StreamReader]:
    progress(name)
    words = sys.executable, "-m", "dynamokv", name, ring, "--json"
    process = await asyncio.create_subprocess_exec(*words, cwd=ROOT, stdout=asyncio.subprocess.PIPE)
    assert process.stdout is not None
    try:
        yield process.stdout
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        await process.communicate()


async def _find_hot_key(screens: asyncio.StreamReader, results: Results) -> None:
    started = time.perf_counter()
    for _ in range(SCREENS_MAX):
        reads = json.loads(await screens.readline())["reads"]
        if reads and reads[0]["key"] == HOT:
            results.add("inspecting.top.seconds", time.perf_counter() - started)
            results.add("inspecting.top.share", 100 * reads[0]["share"])
            results.add("inspecting.top.local", 100 * reads[0]["local_share"])
            return
    raise ValueError(f"top has not named the hot key in {SCREENS_MAX} screens")


def _by_name(found: dict[str, Any]) -> dict[str, Any]:
    return {it["bucket"]: it for it in found["buckets"]}

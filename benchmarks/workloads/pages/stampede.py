"""A cache stampede: many processes and threads miss one key of ``@kv.cached`` at once.

The function does not return before all callers have begun their calls. It must run once. In a
second round the process that computes is killed, and exactly one other caller must take over.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import dynamokv
from benchmarks.harness.cluster import cluster
from benchmarks.harness.figures import Figure, Results, Target, progress
from dynamokv.bench.child import Child

POLL_SECONDS: Final = 0.005
WAIT_SECONDS: Final = 60.0

SETTLE_SECONDS: Final = 0.3
"""Time for the callers to get from the start of their calls to their wait."""

ALL: Final = "all callers miss at once"
KILLED: Final = "the process that computes is killed"
FIGURES: Final = {
    "stampede.callers": Figure(ALL, "callers that got the result", "calls"),
    "stampede.runs": Figure(ALL, "runs of the function", "runs"),
    "stampede.wait": Figure(ALL, "from its end until the last caller returns", "ms"),
    "stampede.killed.callers": Figure(KILLED, "callers that got the result", "calls"),
    "stampede.killed.runs": Figure(KILLED, "further runs of the function", "runs"),
    "stampede.killed.wait": Figure(KILLED, "from the kill until the last caller returns", "ms"),
}
TARGETS: Final = {
    "stampede.runs": Target("one caller claims the key", at_most=1, required=True),
    "stampede.killed.runs": Target("one caller takes over", at_most=1, required=True),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """Each of `processes` clients calls on `threads` threads. A claim lasts `lock_ttl` seconds."""

    members: int = 3
    processes: int = 10
    threads: int = 5
    lock_ttl: float = 10.0


FULL: Final = Counts()
QUICK: Final = Counts(members=1, processes=5, threads=10, lock_ttl=6.0)


async def measure(counts: Counts, results: Results) -> None:
    async with cluster(counts.members) as ring:
        url = f"dynamokv://{','.join(ring.seeds)}?request_timeout={WAIT_SECONDS / 2}"
        starts = (ring.spawn(dynamokv.from_url, url) for _ in range(counts.processes))
        clients = await asyncio.gather(*starts)
        for name, kills in (("stampede", False), ("stampede.killed", True)):
            progress(KILLED if kills else ALL)
            figures = await _round(clients, ring.folder / name, counts, kills=kills)
            for figure, value in figures.items():
                results.add(f"{name}.{figure}", value)


async def _round(
    clients: list[Child], folder: Path, counts: Counts, *, kills: bool
) -> dict[str, float]:
    calls, runs, gate = (folder.with_name(f"{folder.name}-{it}") for it in ("c", "r", "g"))
    jobs = {it.pid: asyncio.create_task(it.run(_call, calls, runs, gate, counts)) for it in clients}
    await _until(lambda: len(_pids(calls)) == len(clients) * counts.threads and _pids(runs))
    await asyncio.sleep(SETTLE_SECONDS)
    if kills:
        [victim] = [it for it in clients if it.pid == _pids(runs)[0]]
        jobs.pop(victim.pid).cancel()
        await victim.kill()
    began = time.perf_counter()
    gate.touch()
    answers = await asyncio.wait_for(asyncio.gather(*jobs.values()), WAIT_SECONDS)
    return {
        "wait": (time.perf_counter() - began) * 1000,
        "callers": sum(it.count(_pids(runs)[-1]) for it in answers),
        "runs": len(_pids(runs)) - kills,
    }


def _call(kv: dynamokv.Client, calls: Path, runs: Path, gate: Path, counts: Counts) -> list[int]:
    """In a child: the result that each of its threads gets."""

    @kv.cached(ttl=600, name=gate.name, lock_ttl=counts.lock_ttl)
    def compute() -> int:
        _note(runs)
        while not gate.exists() and gate.parent.exists():
            time.sleep(POLL_SECONDS)
        return os.getpid()

    def call(_: int) -> int:
        _note(calls)
        return compute()

    kv.start()
    with ThreadPoolExecutor(counts.threads) as pool:
        return list(pool.map(call, range(counts.threads)))


def _note(path: Path) -> None:
    with path.open("a", encoding="ascii") as file:
        file.write(f"{os.getpid()}\n")


def _pids(path: Path) -> list[int]:
    return [int(it) for it in path.read_text("ascii").split()] if path.exists() else []


async def _until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(WAIT_SECONDS):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(POLL_SECONDS)

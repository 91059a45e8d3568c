"""The build of a stored index under load, against `batch_put` of the same atomic items.

A client loads three members by `batch_put`, while another one rewrites random items of the same
bucket one by one, and declares no index. That load goes on while a third client creates an
index. It is killed halfway, and a fourth finishes the build.

The build's time runs from the first call to the end of the second, so it includes the seconds in
which the second caller waits for the dead one. Afterwards, queries are compared with all items.
"""

from __future__ import annotations

import asyncio
import os
import random
import signal
import time
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import dynamokv
from benchmarks.harness import machine
from benchmarks.harness.cluster import cluster
from benchmarks.harness.figures import Figure, Results, Target, progress
from benchmarks.harness.stores import Store
from dynamokv import AsyncAtomicBucket, DynamoKVError
from dynamokv.bench.child import ChildFailed
from dynamokv.limits import MiB

BUCKET: Final = "users"
INDEX: Final[dynamokv.Index[Any]] = dynamokv.Index("city", field="city", sort_by="age")
CITIES: Final = 100
BATCH_ITEMS: Final = 1000

GROUP: Final = "the build of an index, under load"
FIGURES: Final = {
    "indexes.batch_put": Figure(GROUP, "batch_put of atomic items", "items/s"),
    "indexes.build": Figure(GROUP, "the build, with the death of its caller", "items/s"),
    "indexes.build.over_batch_put": Figure(GROUP, "build / batch_put", "x"),
    "indexes.load.calls": Figure(GROUP, "calls of the load", ""),
    "indexes.load.failed": Figure(GROUP, "of which failed", ""),
    "indexes.memory.tenth": Figure(GROUP, "the first builder's memory, at a tenth", "MiB"),
    "indexes.memory.half": Figure(GROUP, "at half", "MiB"),
    "indexes.memory.end": Figure(GROUP, "the second builder's, at the end", "MiB"),
    "indexes.wrong": Figure(GROUP, "items that queries miss, or show wrongly", ""),
    "indexes.stale": Figure(GROUP, "entries without a matching item", ""),
}
TARGETS: Final = {
    "indexes.build.over_batch_put": Target("an item needs only one plain write", at_least=0.2),
    "indexes.load.failed": Target("writers go on during a build", at_most=0, required=True),
    "indexes.wrong": Target("a ready index equals the items", at_most=0, required=True),
    "indexes.stale": Target("a build removes the entries that it has added late", at_most=0),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """The bucket has `items` items, and the load makes up to `rate` puts a second."""

    items: int = 100_000
    rate: int = 20


FULL: Final = Counts()
QUICK: Final = Counts(items=300, rate=5)


async def measure(counts: Counts, results: Results) -> None:
    async with cluster(3) as ring:
        loader, first, second = [await ring.client() for _ in range(3)]
        here, outcomes, ended = await ring.client_here(), Counter[str](), asyncio.Event()
        load = asyncio.create_task(_load(here.atomic(BUCKET), counts, outcomes, ended))
        try:
            progress("batch_put")
            put_seconds = await loader.run(_fill, counts.items)
            progress("create_index")
            began, log = time.perf_counter(), ring.folder / "memory"
            with suppress(ChildFailed):
                await first.run(_build_half, counts.items, log)
            await second.run(_build)
            build_seconds = time.perf_counter() - began
            memory = [*map(int, log.read_text("ascii").split()), machine.resident_bytes(second.pid)]
        finally:
            ended.set()
            await load
        progress("comparing")
        wrong, stale = await loader.run(_compare)
    results.add("indexes.batch_put", counts.items / put_seconds)
    results.add("indexes.build", counts.items / build_seconds)
    results.add("indexes.build.over_batch_put", put_seconds / build_seconds)
    results.add("indexes.load.calls", outcomes.total())
    results.add("indexes.load.failed", outcomes.total() - outcomes[""])
    results.notes += [f"{count} calls failed: {it}" for it, count in outcomes.most_common(5) if it]
    for when, size in zip(("tenth", "half", "end"), memory, strict=True):
        if machine.HAS_PROC:
            results.add(f"indexes.memory.{when}", size / MiB)
    results.add("indexes.wrong", wrong)
    results.add("indexes.stale", stale)


def _user(rng: random.Random) -> dict[str, Any]:
    return {"city": rng.randrange(CITIES), "age": rng.randrange(100), "about": "x" * 100}


async def _load(
    users: AsyncAtomicBucket[Any], counts: Counts, outcomes: Counter[str], ended: asyncio.Event
) -> None:
    """Count each put by the text of its error, or as the empty text."""
    rng = random.Random(1)
    while not ended.is_set():
        try:
            await users.put(f"user-{rng.randrange(counts.items)}", _user(rng))
        except DynamoKVError as error:
            outcomes[str(error)] += 1
        else:
            outcomes[""] += 1
        await asyncio.sleep(1 / counts.rate)


async def _fill(store: Store, items: int) -> float:
    """The seconds that ``batch_put`` takes. A build adds as many entries at once."""
    users, rng, seconds = store.handle.atomic(BUCKET), random.Random(0), 0.0
    for first in range(0, items, BATCH_ITEMS):
        batch = {f"user-{it}": _user(rng) for it in range(first, min(items, first + BATCH_ITEMS))}
        began = time.perf_counter()
        (await users.batch_put(batch)).raise_for_errors()
        seconds += time.perf_counter() - began
    return seconds


async def _build_half(store: Store, items: int, log: Path) -> None:
    """Note this process's memory in a file, and have it killed within the step after the half."""
    marks = [items / 10, items / 2]

    def on_step(report: dynamokv.IndexReport) -> None:
        while marks and report.items >= marks[0]:
            del marks[0]
            with log.open("a", encoding="ascii") as file:
                print(machine.resident_bytes(os.getpid()), file=file)
            if not marks:
                asyncio.get_running_loop().call_later(0.1, signal.raise_signal, signal.SIGKILL)

    await store.handle.atomic(BUCKET).create_index(INDEX, progress=on_step)
    await asyncio.Event().wait()  # a small build may end before the signal


async def _build(store: Store) -> None:
    await store.handle.atomic(BUCKET).create_index(INDEX)


async def _compare(store: Store) -> tuple[int, int]:
    """The items on which queries and a listing differ, and the entries beyond the matches."""
    users, entries = store.handle.atomic(BUCKET), store.handle.atomic("dynamokv.indexes")
    found = [(it.key, city) for city in range(CITIES) async for it in users.query("city", city)]
    wrong = {*found} ^ {(key, user["city"]) async for key, user in users.items()}
    return len(wrong) + len(found) - len({*found}), await entries.estimated_count() - len(found)

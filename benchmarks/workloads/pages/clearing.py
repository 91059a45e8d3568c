"""Django's ``cache.clear()`` against the time that it took to fill the cache.

The cache is a client of members with data directories.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import dynamokv
from benchmarks.harness.cluster import cluster
from benchmarks.harness.figures import Figure, Results, Target, progress

GROUP: Final = "Django's cache is filled with set_many(), and cleared"
BATCH_KEYS: Final = 500

FIGURES: Final = {
    "clearing.fill": Figure(GROUP, "time to write the entries", "s"),
    "clearing.clear": Figure(GROUP, "time of clear()", "ms"),
    "clearing.ratio": Figure(GROUP, "writing / clear()", "x"),
    "clearing.left": Figure(GROUP, "sampled entries that are left", "keys"),
}
TARGETS: Final = {
    "clearing.ratio": Target("clear() takes a twentieth of the time to write", at_least=20),
    "clearing.left": Target("no cleared value is read", at_most=0, required=True),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    entries: int = 100_000
    members: int = 3


FULL: Final = Counts()
QUICK: Final = Counts(entries=1100, members=1)


async def measure(counts: Counts, results: Results) -> None:
    async with cluster(counts.members, blocking=True) as ring:
        progress(f"writing {counts.entries:,} entries")
        await asyncio.to_thread(_fill_and_clear, ring.seeds, counts.entries, results)


def _fill_and_clear(seeds: Sequence[str], entries: int, results: Results) -> None:
    from dynamokv.contrib.django import DynamoCache

    keys = [f"row:{number}" for number in range(entries)]
    with dynamokv.connect(list(seeds)) as store:
        cache = DynamoCache("", {"TIMEOUT": 3600, "OPTIONS": {"store": store}})
        began = time.perf_counter()
        for at in range(0, entries, BATCH_KEYS):
            cache.set_many(dict.fromkeys(keys[at : at + BATCH_KEYS], "x" * 200))
        filled = time.perf_counter()
        cache.clear()
        clearing = time.perf_counter() - filled
        results.add("clearing.left", len(cache.get_many(keys[::100])))
    results.add("clearing.fill", filled - began)
    results.add("clearing.clear", clearing * 1000)
    results.add("clearing.ratio", (filled - began) / clearing)

"""An open loop: calls that begin at their time, whatever became of those before.

A latency counts from the moment at which its call should have begun. So the figures include what
others wait for while a store, or the loop itself, is late (no coordinated omission). The timer of
an event loop is good to a millisecond, which counts as well.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any, Final

from benchmarks import workload

STEP: Final = 0.01
"""How much wider each bucket of latencies is than the one before."""


def bucket_of(seconds: float) -> int:
    """The bucket of a latency. Millions of them fit into a line of JSON that way."""
    return round(math.log(max(seconds, 1e-9)) / math.log1p(STEP))


def percentile(buckets: Mapping[int, int], fraction: float) -> float:
    """Seconds that this share of the latencies does not pass; of whole buckets."""
    left = fraction * sum(buckets.values())
    for bucket in sorted(buckets):
        left -= buckets[bucket]
        if left <= 0:
            return (1 + STEP) ** bucket
    raise ValueError("there are no latencies")


def merged(parts: Iterable[Mapping[str, int]]) -> Counter[int]:
    """The buckets of several processes, whose keys JSON has made into text."""
    total = Counter[int]()
    for part in parts:
        total.update({int(bucket): count for bucket, count in part.items()})
    return total


async def offered(
    calls: Mapping[str, Callable[[str], Awaitable[object]]], rate: float, seconds: float, among: int
) -> dict[str, Any]:
    """Begin so many calls a second, each kind in turn: for each kind its latencies in buckets, and
    under ``failed`` how many calls failed, by their errors."""
    names, count = list(calls), int(rate * seconds)
    # Nothing is prepared or summed up in one piece: a member that did would hold up the others.
    taken = {name: Counter[int]() for name in names}
    failed = Counter[str]()
    tasks: set[asyncio.Task[None]] = set()
    clock = time.perf_counter

    async def one(number: int, due: float) -> None:
        name = names[number % len(names)]
        try:
            await calls[name](workload.any_key(among))
        except Exception as error:
            failed[type(error).__name__] += 1
        else:
            taken[name][bucket_of(clock() - due)] += 1

    began = clock()
    begun = 0
    while begun < count:
        for number in range(begun, min(count, int((clock() - began) * rate) + 1)):
            task = asyncio.ensure_future(one(number, began + number / rate))
            tasks.add(task)
            task.add_done_callback(tasks.discard)
            begun = number + 1
        await asyncio.sleep(max(0.0, began + begun / rate - clock()))
    while tasks:
        await asyncio.wait(tasks)
    return {**taken, "failed": failed}

"""The keys and values of the workloads, and loops that time a fixed number of calls.

The loops do nothing but call and read the clock. An error in a call ends the run. For load that
lasts a given time and tolerates errors, see ``dynamokv.bench.load``.
"""

from __future__ import annotations

import asyncio
import itertools
import random
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from dynamokv import AsyncBucket, AsyncNode, DistributedKVStore, Overloaded
from dynamokv.bench import load
from dynamokv.bench.load import Call
from dynamokv.bench.ycsb import WrongValue

VALUE_BYTES: Final = 1000
VALUE: Final = random.Random(0).randbytes(VALUE_BYTES)
KEYS: Final = tuple(f"key-{number}" for number in range(1000))
"""The default keys."""

CALLERS: Final = load.CALLERS
PUT_ATTEMPTS: Final = 50
BACKOFF_SECONDS: Final = 0.2

MILLISECONDS: Final = 1e3
MICROSECONDS: Final = 1e6
"""Per second."""


def check(found: object, expected: object = VALUE) -> None:
    if found != expected:
        raise WrongValue(f"a read returned {found!r:.60} instead of {expected!r:.60}")


def names(count: int, prefix: str = "key") -> list[str]:
    """``count`` different keys. With the default prefix, they begin with ``KEYS``."""
    return [f"{prefix}-{number}" for number in range(count)]


def keys(count: int, among: int = len(KEYS), prefix: str = "key") -> list[str]:
    """The keys for ``count`` calls: up to 1,000 different keys in turn, or more at random."""
    if among <= len(KEYS):
        return list(itertools.islice(itertools.cycle(names(among, prefix)), count))
    return [random_key(among, prefix) for _ in range(count)]


def random_key(among: int, prefix: str = "key") -> str:
    return f"{prefix}-{random.randrange(among)}"


async def put_all(
    store: AsyncNode | DistributedKVStore | AsyncBucket,
    items: Iterable[tuple[str, bytes]],
    batch: int = 1000,
    ttl: float | None = None,
) -> None:
    """Write the items in batches, to prepare a measurement. An overloaded ring is asked again."""
    remaining = iter(items)
    while part := dict(itertools.islice(remaining, batch)):
        for _ in range(PUT_ATTEMPTS):
            receipt = await store.batch_put(part, ttl=ttl, timeout=60, partial=True)
            if not any(isinstance(error, Overloaded) for error in receipt.errors.values()):
                break
            part = {key: value for key, value in part.items() if key in receipt.errors}
            await asyncio.sleep(BACKOFF_SECONDS)
        receipt.raise_for_errors()


async def latencies(call: Call, count: int, among: int = len(KEYS)) -> list[float]:
    """The seconds of each of ``count`` sequential calls. ``among`` is as for ``keys``."""
    durations = []
    for key in keys(count, among):
        started = time.perf_counter()
        await call(key)
        durations.append(time.perf_counter() - started)
    return durations


def blocking_latencies(
    call: Callable[[str], object], count: int, among: int = len(KEYS)
) -> list[float]:
    """The seconds of each of ``count`` sequential blocking calls. ``among`` is as for ``keys``."""
    durations = []
    for key in keys(count, among):
        started = time.perf_counter()
        call(key)
        durations.append(time.perf_counter() - started)
    return durations


async def throughput(call: Call, work: Sequence[str]) -> float:
    """Calls per second while ``CALLERS`` tasks share the keys in ``work``."""
    return await task_throughput(call, [iter(work)] * CALLERS, len(work))


async def task_throughput(call: Call, parts: Sequence[Iterable[str]], count: int) -> float:
    """Calls per second while one task works through each part. The parts have ``count`` keys."""

    async def caller(part: Iterable[str]) -> None:
        for key in part:
            await call(key)

    started = time.perf_counter()
    await asyncio.gather(*map(caller, parts))
    return count / (time.perf_counter() - started)


def thread_throughput(call: Callable[[str], object], parts: Sequence[Sequence[str]]) -> float:
    """Calls per second while one thread works through each part."""

    def caller(part: Iterable[str]) -> None:
        for key in part:
            call(key)

    started = time.perf_counter()
    with ThreadPoolExecutor(len(parts)) as pool:
        list(pool.map(caller, parts))
    return sum(map(len, parts)) / (time.perf_counter() - started)


def percentile(samples: Iterable[float], fraction: float) -> float:
    """By nearest rank; 0.0 for no samples."""
    ordered = sorted(samples) or [0.0]
    return ordered[min(len(ordered) - 1, int(fraction * len(ordered)))]


def p50_p99(durations: Sequence[float]) -> tuple[float, float]:
    """Two percentiles of durations in seconds, in microseconds."""
    return percentile(durations, 0.50) * MICROSECONDS, percentile(durations, 0.99) * MICROSECONDS

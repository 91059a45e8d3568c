"""What is put and got, and how calls are timed: the same for every face and every process.

The timer stands right around the call. Nothing here knows what is called.
"""

from __future__ import annotations

import asyncio
import itertools
import random
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Final

from dynamokv.limits import VALUE_BYTES_MAX
from dynamokv.runtime.latency import percentile

if TYPE_CHECKING:
    from dynamokv import AsyncAtomicBucket, AtomicBucket

VALUE_BYTES: Final = 1000
VALUE: Final = random.Random(0).randbytes(VALUE_BYTES)
KEYS: Final = tuple(f"key-{number}" for number in range(1000))
"""What is called when nothing else is said."""

MANY_KEYS: Final = 100_000
"""Among them the usual ones."""

BATCH: Final = dict.fromkeys(KEYS[:100], VALUE)
LARGE_KEY: Final = "large"
LARGE: Final = random.Random(1).randbytes(VALUE_BYTES_MAX - 64)
"""1 MiB, with room for what an encoding adds."""

CALLERS: Final = 64
THREADS: Final = 8
REPETITIONS: Final = 5
"""Of work that only noise can slow down; the fastest one counts."""

MICROSECONDS: Final = 1e6
"""In a second."""


class WrongValue(Exception):
    """A read brought something else than was put."""


def names(count: int, kind: str = "key") -> list[str]:
    """So many different keys, the usual ones first."""
    return [f"{kind}-{number}" for number in range(count)]


def keys(count: int, among: int = len(KEYS), kind: str = "key") -> Iterator[str]:
    """So many keys: the usual ones round and round, or any of more."""
    if among <= len(KEYS):
        return itertools.islice(itertools.cycle(names(among, kind)), count)
    return iter([any_key(among, kind) for _ in range(count)])


def any_key(among: int, kind: str = "key") -> str:
    """One of so many keys, at random."""
    return f"{kind}-{random.randrange(among)}"


async def latencies(call: Callable[[str], Awaitable[object]], count: int) -> list[float]:
    """Seconds of each call, one awaited after the other."""
    durations = []
    for key in keys(count):
        started = time.perf_counter()
        await call(key)
        durations.append(time.perf_counter() - started)
    return durations


async def rate(
    call: Callable[[str], Awaitable[object]],
    count: int,
    among: int = len(KEYS),
    kind: str = "key",
) -> float:
    """Calls a second while ``CALLERS`` tasks share the work."""
    work = keys(count, among, kind)

    async def caller() -> None:
        for key in work:
            await call(key)

    started = time.perf_counter()
    await asyncio.gather(*(caller() for _ in range(CALLERS)))
    return count / (time.perf_counter() - started)


def blocking_latencies(call: Callable[[str], object], count: int) -> list[float]:
    """Seconds of each call, one after the other."""
    durations = []
    for key in keys(count):
        started = time.perf_counter()
        call(key)
        durations.append(time.perf_counter() - started)
    return durations


def blocking_rate(call: Callable[[str], object], count: int) -> float:
    """Calls a second while ``THREADS`` threads each make their part."""
    part = count // THREADS

    def caller() -> None:
        for key in keys(part):
            call(key)

    started = time.perf_counter()
    with ThreadPoolExecutor(THREADS) as pool:
        callers = [pool.submit(caller) for _ in range(THREADS)]
    took = time.perf_counter() - started
    for done in callers:
        done.result()
    return part * THREADS / took


async def update_rate(bucket: AsyncAtomicBucket, among: int, each: int) -> float:
    """Atomic updates a second while ``CALLERS`` tasks share ``among`` keys."""

    async def caller(number: int) -> None:
        for _ in range(each):
            await bucket.update(f"key-{number % among}", lambda count: count + 1, default=0)

    started = time.perf_counter()
    await asyncio.gather(*map(caller, range(CALLERS)))
    return CALLERS * each / (time.perf_counter() - started)


def blocking_update_rate(bucket: AtomicBucket, among: int, each: int) -> float:
    """The same for as many threads."""

    def caller(number: int) -> None:
        for _ in range(each):
            bucket.update(f"key-{number % among}", lambda count: count + 1, default=0)

    started = time.perf_counter()
    with ThreadPoolExecutor(CALLERS) as pool:
        list(pool.map(caller, range(CALLERS)))
    return CALLERS * each / (time.perf_counter() - started)


def p50_p99(durations: Iterable[float]) -> tuple[float, float]:
    """Two percentiles, in microseconds."""
    ordered = sorted(durations)
    return percentile(ordered, 0.50) * MICROSECONDS, percentile(ordered, 0.99) * MICROSECONDS

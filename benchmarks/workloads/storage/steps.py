"""The steps that are timed on one engine, inside the engine's own process.

Slices of calls are timed in two ways, in turn. For the rate, a slice is timed as a whole, in a C
loop that costs 0.02 us per call. For the percentiles, each call is timed alone, and the cost of
reading the clock is subtracted.
"""

from __future__ import annotations

import itertools
import random
import time
from array import array
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final

from xxhash import xxh3_128_digest

from benchmarks.harness.calls import MILLISECONDS, check, percentile
from benchmarks.harness.figures import PERCENTILES
from benchmarks.workloads.storage.engines import ENGINES, Budget, Engine, settle
from dynamokv.limits import MiB

PARTITIONS: Final = 512
KEYSPACE: Final = b"\0"
SLICE_CALLS: Final = 1000
HOT_KEYS: Final = 100
GROUP_ROWS: Final = 64
GETS_PER_PUT: Final = 0.1
"""Gets between the puts that overwrite rows."""

STEADY_PUTS_PER_SECOND: Final = 40_000
"""The puts of two or three members, and a third of an engine's maximum. At the maximum, latency
mostly shows how processes share the cores."""

STEADY_PUTS: Final = 100
"""The steady writer puts this many rows between two pauses."""

_POOL: Final = random.Random(0).randbytes(MiB)
_clock = time.perf_counter_ns


def partition_start(number: int) -> bytes:
    """The smallest key of a partition."""
    return number.to_bytes(2, "big") + KEYSPACE


def key_of(number: int) -> bytes:
    """Partition, keyspace, and 20 bytes that look random."""
    digest = xxh3_128_digest(b"", seed=number)
    return partition_start(digest[0] << 1 | digest[1] >> 7) + digest + number.to_bytes(4, "big")


def value_of(number: int, size_bytes: int) -> bytes:
    """A value that is half random and half compressible."""
    half = size_bytes // 2
    start = number * 7919 % (len(_POOL) - half)
    return _POOL[start : start + half] + b"." * (size_bytes - half)


class Stopwatch:
    """Collects the times of whole slices and of single calls."""

    def __init__(self) -> None:
        self.calls = 0
        self.nanoseconds = 0
        self.single = array("q")
        self._cost = min(-_clock() + _clock() for _ in range(1000))

    def all_at_once(self, call: Callable[..., object], *columns: Sequence[object]) -> None:
        """Time a slice as a whole."""
        started = _clock()
        deque(map(call, *columns), maxlen=0)
        self.nanoseconds += _clock() - started
        self.calls += len(columns[0])

    def one_by_one(self, call: Callable[..., object], *columns: Sequence[object]) -> None:
        """Time each call of a slice."""
        took = self.single.append
        cost = self._cost
        for arguments in zip(*columns, strict=True):
            started = _clock()
            call(*arguments)
            took(_clock() - started - cost)

    def measure(
        self, call: Callable[..., object], slices: Iterable[tuple[Sequence[object], ...]]
    ) -> None:
        """Time the slices in both ways, in turn."""
        for number, columns in enumerate(slices):
            timed = self.one_by_one if number % 2 else self.all_at_once
            timed(call, *columns)

    def percentiles(self) -> dict[str, float]:
        """In microseconds."""
        ordered = sorted(self.single)
        return {name: percentile(ordered, at) / 1000 for name, (_, at) in PERCENTILES.items()}

    def summary(self, per_call: float = 1) -> dict[str, float]:
        """Rows per second, at ``per_call`` rows in each call, and the percentiles of a call."""
        return {"rate": self.calls * per_call / self.nanoseconds * 1e9, **self.percentiles()}


def sliced(numbers: Sequence[int]) -> Iterator[Sequence[int]]:
    """Cut the numbers into at least two slices."""
    size = max(1, min(SLICE_CALLS, len(numbers) // 2))
    return (numbers[at : at + size] for at in range(0, len(numbers), size))


class Steps:
    """The subject of an engine's child. Rows are numbered, and a number gives key and value."""

    store: Engine

    def __init__(self, engine: str, folder: Path, rows: int, value_bytes: int) -> None:
        self._engine = ENGINES[engine]
        self._directory = folder / engine
        self._rows = rows
        self._value_bytes = value_bytes
        self._random = random.Random(1)

    def __enter__(self) -> Steps:
        return self

    def __exit__(self, *_: object) -> None:
        self.store.close()

    def open(self, budget: Budget) -> float:
        """Open the store, and return the milliseconds until the first get has returned."""
        self._budget = budget
        started = time.perf_counter()
        self.store = self._engine(self._directory, budget)
        self.store.get(key_of(0))
        return (time.perf_counter() - started) * MILLISECONDS

    def reopen(self) -> float:
        """Close the store cleanly, then ``open`` it."""
        self.store.close()
        return self.open(self._budget)

    def put(self, calls: int) -> dict[str, float]:
        """Put the first ``calls`` rows."""
        watch = Stopwatch()
        watch.measure(self.store.put, map(self._columns, sliced(range(calls))))
        settle(self.store)
        return watch.summary()

    def fill(self) -> None:
        """Put every row without timing, because the recorded times would count as memory."""
        for part in sliced(range(self._rows)):
            for key, value in zip(*self._columns(part), strict=True):
                self.store.put(key, value)
        settle(self.store)

    def synced(self, calls: int) -> dict[str, float]:
        """Overwrite random rows in synced groups."""
        watch = Stopwatch()
        groups = [self._columns(self._any_rows(GROUP_ROWS)) for _ in range(max(2, calls))]
        slices = (
            tuple(zip(*(groups[at] for at in part), strict=True))
            for part in sliced(range(len(groups)))
        )
        watch.measure(self.store.put_synced, slices)
        settle(self.store)
        return watch.summary(GROUP_ROWS)

    def hot(self, calls: int) -> dict[str, float]:
        """Get a few keys repeatedly."""
        few = self._any_rows(HOT_KEYS)
        for number in few:
            self.store.get(key_of(number))
        numbers = list(itertools.islice(itertools.cycle(few), calls))
        return self._gets(numbers)

    def random(self, calls: int) -> dict[str, float]:
        """Get random keys."""
        return self._gets(self._any_rows(calls))

    def absent(self, calls: int) -> dict[str, float]:
        """Get absent keys that sort between existing keys."""
        return self._gets(range(self._rows, self._rows + calls))

    def scan(self, calls: int) -> dict[str, float]:
        """Scan random partitions."""
        found = 0

        def scan(number: int) -> None:
            nonlocal found
            rows = list(self.store.scan(partition_start(number), partition_start(number + 1)))
            found += len(rows)

        watch = Stopwatch()
        numbers = [self._random.randrange(PARTITIONS) for _ in range(max(2, calls))]
        watch.measure(scan, ((part,) for part in sliced(numbers)))
        return watch.summary(found / len(numbers))

    def idle(self, puts: int) -> dict[str, float]:
        """Put and get equally often, on a store without background work."""
        return self._mixed("idle", sliced(self._any_rows(puts)), 1.0)

    def overwrite(self, steady: int, fast: int) -> dict[str, float]:
        """Overwrite ``steady`` random rows at a fixed rate, then ``fast`` rows at full speed."""
        before, was_busy = self.store.written_bytes(), list[bool]()

        def paced(numbers: list[int]) -> Iterator[list[int]]:
            started = time.perf_counter()
            for at in range(0, len(numbers), STEADY_PUTS):
                time.sleep(max(0.0, started + at / STEADY_PUTS_PER_SECOND - time.perf_counter()))
                yield numbers[at : at + STEADY_PUTS]
                was_busy.append(self.store.busy())

        found = self._mixed("busy", paced(self._any_rows(steady)), GETS_PER_PUT)
        found |= self._mixed("fast", sliced(self._any_rows(fast)), GETS_PER_PUT)
        found["working"] = 100 * sum(was_busy) / len(was_busy)
        settle(self.store)
        if written := self.store.written_bytes() - before:
            row_bytes = len(key_of(0)) + self._value_bytes
            found["amplification"] = written / ((steady + fast) * row_bytes)
        return found

    def _mixed(
        self, name: str, slices: Iterable[Sequence[int]], gets_per_put: float
    ) -> dict[str, float]:
        """The p99.9 of the puts of these rows, and of gets between the slices, in microseconds."""
        watches = {"put": Stopwatch(), "get": Stopwatch()}
        for part in slices:
            watches["put"].one_by_one(self.store.put, *self._columns(part))
            reads = self._any_rows(max(1, round(len(part) * gets_per_put)))
            watches["get"].one_by_one(self.store.get, [key_of(number) for number in reads])
        return {f"{call}.{name}": watch.percentiles()["p999"] for call, watch in watches.items()}

    def _gets(self, numbers: Sequence[int]) -> dict[str, float]:
        watch = Stopwatch()
        watch.measure(
            self.store.get, (([key_of(number) for number in part],) for part in sliced(numbers))
        )
        for number in (numbers[0], numbers[-1]):
            expected = value_of(number, self._value_bytes) if number < self._rows else None
            check(self.store.get(key_of(number)), expected)
        return watch.summary()

    def _any_rows(self, count: int) -> list[int]:
        return self._random.choices(range(self._rows), k=count)

    def _columns(self, numbers: Iterable[int]) -> tuple[list[bytes], list[bytes]]:
        numbers = list(numbers)
        size_bytes = self._value_bytes
        return [key_of(n) for n in numbers], [value_of(n, size_bytes) for n in numbers]

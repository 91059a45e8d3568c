"""The load generator: open and closed loops of calls, and histograms of their latencies.

In an *open loop*, calls start at a fixed rate, whether or not earlier calls have returned. Latency
counts from the time at which a call was due. So a stall of the store, or of the generator itself,
shows in every call that it delayed (no coordinated omission). The event loop's timer adds up to a
millisecond. In a *closed loop*, a fixed number of callers each wait for their last call. If a
closed loop is given a rate, as by YCSB's ``-target``, its latencies also count from when a call was
due.
"""

from __future__ import annotations

import asyncio
import itertools
import math
import random
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from time import perf_counter
from typing import Any, Final

Call = Callable[[str], Awaitable[object]]
"""One call of a store, given a key."""

CALLERS: Final = 64
"""The default number of concurrent callers when throughput is measured."""

CALLS_PER_YIELD: Final = 8
"""A caller yields to the event loop after this many calls. Local reads and immediate failures never
yield, and would starve a member on the same loop."""

STOP_CHECK_SECONDS: Final = 0.02
"""A caller that waits for its next call notices ``stop`` within this time."""

STEP: Final = 0.01
"""Each bucket of a latency histogram is wider than the previous bucket by this fraction."""

_BUCKETS_PER_DOUBLING: Final = 1 / math.log2(1 + STEP)


@dataclass(slots=True)
class Outcomes:
    """The results of the calls that ended in one phase.

    Attributes:
        seconds: the length of the phase.
        histograms: for each kind of call, the successful calls by latency bucket.
        goodput: the successful calls by the second of the phase in which they ended.
        errors: the failed calls by the name of their exception.
        examples: the first message of each exception.
        missed: the successful reads that lacked a record, as their consistency level allows. Only
            the workloads of ``ycsb.py`` count them.
    """

    seconds: float = 0.0
    histograms: dict[str, Counter[int]] = field(default_factory=lambda: defaultdict(Counter))
    goodput: Counter[int] = field(default_factory=Counter)
    errors: Counter[str] = field(default_factory=Counter)
    examples: dict[str, str] = field(default_factory=dict)
    missed: int = 0

    @property
    def calls(self) -> int:
        """Successful and failed calls."""
        return self.goodput.total() + self.errors.total()

    @property
    def rate(self) -> float:
        """Successful calls per second."""
        return self.goodput.total() / self.seconds

    def succeeded(self, kind: str, latency: float, second: int) -> None:
        """Count a call that took ``latency`` seconds."""
        self.histograms[kind][round(math.log2(latency + 1e-9) * _BUCKETS_PER_DOUBLING)] += 1
        self.goodput[second] += 1

    def failed(self, error: BaseException) -> None:
        """Count a call that raised."""
        name = type(error).__name__
        self.errors[name] += 1
        if name not in self.examples:
            self.examples[name] = str(error)

    def error_lines(self) -> list[str]:
        """One line for each exception, for the notes of a report."""
        return [
            f"{count:,} calls raised {name}, such as: {self.examples[name]}"
            for name, count in self.errors.items()
        ]

    def percentile_ms(self, fraction: float, kind: str | None = None) -> float:
        """A percentile of the latencies of one kind of call, or of all kinds."""
        buckets = self.histograms[kind] if kind else sum(self.histograms.values(), Counter[int]())
        left = fraction * buckets.total()
        for bucket in sorted(buckets):
            left -= buckets[bucket]
            if left <= 0:
                return (1 + STEP) ** bucket * 1000
        raise ValueError(f"no call succeeded, so there are no latencies; errors: {self.examples}")


def merged(parts: Iterable[Outcomes]) -> Outcomes:
    """The outcomes of several generators together. ``seconds`` is that of the longest."""
    total = Outcomes()
    for part in parts:
        total.seconds = max(total.seconds, part.seconds)
        for kind, buckets in part.histograms.items():
            total.histograms[kind].update(buckets)
        total.goodput.update(part.goodput)
        total.errors.update(part.errors)
        total.missed += part.missed
        total.examples = part.examples | total.examples
    return total


class Load:
    """Cycles through the kinds of call in ``calls``, or through the kinds that ``mix`` lists.

    ``among`` is a function that returns the key of each call, or a number of keys among which each
    call chooses uniformly.
    """

    def __init__(
        self,
        calls: Mapping[str, Call],
        among: int | Callable[[], str] = 1000,
        mix: Iterable[str] = (),
    ) -> None:
        self._turns = itertools.cycle([(kind, calls[kind]) for kind in mix or calls])
        self._next_key = among if callable(among) else lambda: f"key-{random.randrange(among)}"
        self._outcomes = Outcomes()
        self._phase_began = perf_counter()
        self._stopping = False
        self._loops: list[asyncio.Task[None]] = []
        self._pending: set[asyncio.Task[None]] = set()

    def start_open_loop(self, rate: float) -> None:
        """Start ``rate`` calls per second until ``stop``."""
        self._start(self._open_loop([(rate, math.inf)]))

    def start_closed_loop(self, callers: int = CALLERS, rate: float | None = None) -> None:
        """Run ``callers`` callers until ``stop``, together at ``rate`` calls per second at most."""
        # The times at which calls are due, shared by all callers. Without a rate, that is now.
        schedule = itertools.count(perf_counter(), 1 / rate) if rate else iter(perf_counter, None)
        self._start(*(self._closed_loop(schedule) for _ in range(callers)))

    async def offer(self, rate: float, seconds: float) -> Outcomes:
        """Run an open loop for the given time."""
        return await self.offer_in_steps([(rate, seconds)])

    async def offer_in_steps(self, steps: Iterable[tuple[float, float]]) -> Outcomes:
        """Run an open loop at each rate for its seconds. No step waits for the calls of another."""
        self._start(self._open_loop((rate, int(rate * seconds)) for rate, seconds in steps))
        await asyncio.gather(*self._loops)
        return await self.end_phase()

    async def run(
        self, seconds: float, callers: int = CALLERS, rate: float | None = None
    ) -> Outcomes:
        """Run a closed loop for the given time."""
        self.start_closed_loop(callers, rate)
        await asyncio.sleep(seconds)
        return await self.stop()

    async def end_phase(self, after: float = 0.0) -> Outcomes:
        """Wait ``after`` seconds, return the outcomes since the last phase, and begin the next.

        An open loop's calls in flight are awaited first. So whatever the benchmark does next, such
        as stopping a member, cannot make the calls of this phase fail.
        """
        await asyncio.sleep(after)
        outcomes = self._outcomes
        outcomes.seconds = perf_counter() - self._phase_began
        if self._pending:
            await asyncio.wait(self._pending)
        self._outcomes = Outcomes()
        self._phase_began = perf_counter()
        return outcomes

    async def stop(self) -> Outcomes:
        """Start no more calls, and return the outcomes of the last phase."""
        self._stopping = True
        await asyncio.gather(*self._loops)
        return await self.end_phase()

    def _start(self, *loops: Coroutine[Any, Any, None]) -> None:
        self._stopping = False
        self._phase_began = perf_counter()
        self._loops = [asyncio.create_task(loop) for loop in loops]

    async def _open_loop(self, steps: Iterable[tuple[float, float]]) -> None:
        began = perf_counter()
        for rate, count in steps:
            await self._start_calls(began, rate, count)
            began += count / rate

    async def _start_calls(self, began: float, rate: float, count: float) -> None:
        started = 0
        while started < count and not self._stopping:
            now = perf_counter()
            while started < count and (due := began + started / rate) <= now:
                task = asyncio.create_task(self._call(due))
                self._pending.add(task)
                task.add_done_callback(self._pending.discard)
                started += 1
            await asyncio.sleep(began + started / rate - perf_counter())

    async def _closed_loop(self, schedule: Iterator[float]) -> None:
        for count, due in enumerate(schedule, 1):
            while (early := due - perf_counter()) > 0 and not self._stopping:  # noqa: ASYNC110
                await asyncio.sleep(min(early, STOP_CHECK_SECONDS))
            if self._stopping:
                return
            await self._call(due)
            if count % CALLS_PER_YIELD == 0:
                await asyncio.sleep(0)

    async def _call(self, due: float) -> None:
        kind, call = next(self._turns)
        try:
            await call(self._next_key())
        except Exception as error:
            self._outcomes.failed(error)
            return
        now = perf_counter()
        self._outcomes.succeeded(kind, now - due, int(now - self._phase_began))

"""Counters that merge (``kv.counters``): an acknowledged increment counts exactly once.

The checker demands:
    - No read counts an increment twice, before it began, or although it was refused.
    - A read at ``QUORUM`` counts each increment at ``QUORUM`` or ``ALL`` that was acknowledged
      before it began. One at a sloppy level may still wait in a hint.
    - The last read follows the delivery of all hints, and counts each acknowledged increment. Only
      those at ``ANY`` are excused: they may be on one disk, and faults damage one disk at a time.

Each kind of increment has a *digit* of the count to itself. So one that is free to count hides no
loss at another level, and a loss seldom hides a duplicate. Counters are not reset here.
"""

from __future__ import annotations

import asyncio
from typing import ClassVar, NamedTuple

from tests.nemesis.caller import FAILED
from tests.nemesis.history import grouped
from tests.nemesis.workloads.workload import Finding, Workload

BURST_MAX = 4
BASE = 1000
"""Of the digits. Seven fit into an amount of 64 bits, and a count can be read by eye."""


class Digit(NamedTuple):
    """The increments that add this amount, at this level."""

    amount: int
    level: str


DIGITS = (
    Digit(1, "ALL"),
    Digit(BASE, "QUORUM"),
    Digit(BASE**2, "SLOPPY_QUORUM"),
    Digit(BASE**3, "ANY"),
    Digit(BASE**4, "QUORUM"),
    Digit(-(BASE**5), "QUORUM"),
    Digit(-(BASE**6), "ALL"),
)


class MergingCounters(Workload):
    name = "merging counters"
    keys = 16
    tasks = 1
    rest_seconds = 0.2
    needed: ClassVar = {"increments": 60, "reads": 20, "increments that had to count": 60}

    async def turn(self, caller):
        key, digit = caller.key(among=self.keys), caller.random.choice(DIGITS)
        size = caller.random.randint(1, BURST_MAX)
        await asyncio.gather(*(self._increment(caller, key, digit) for _ in range(size)))
        await caller.call(key, "get", None, caller.kv.counters(self.name).get(key))

    async def probe(self, caller, key):
        return await self._increment(caller, key, DIGITS[0]) is not FAILED

    async def read(self, caller, key):
        return await caller.call(key, "last get", None, caller.kv.counters(self.name).get(key))

    async def _increment(self, caller, key, digit):
        counters = caller.kv.counters(self.name, consistency=digit.level)
        return await caller.call(key, "incr", digit, counters.incr(key, digit.amount))

    def check(self, calls, counts):
        increments = [call for call in calls if call.action == "incr" and not call.refused]
        reads = [call for call in calls if call.action != "incr" and call.ok]
        by_digit = grouped(increments, lambda call: Digit(*call.argument))
        if any(len(of_digit) >= BASE for of_digit in by_digit.values()):
            counts["keys with too many increments for a digit"] += 1
            return
        counts["increments"] += sum(call.ok for call in increments)
        counts["reads"] += len(reads)
        for read in reads:
            yield from _judged(read, by_digit, counts)


def _judged(read, by_digit, counts):
    rest = read.result
    for digit in DIGITS:
        times = rest // digit.amount % BASE
        rest -= times * digit.amount
        begun = [call for call in by_digit[digit] if call.begin < read.end]
        due = [call for call in begun if call.latest_effect < read.begin and _sees(read, digit)]
        counts["increments that had to count"] += len(due)
        if times < len(due):
            yield Finding(f"an acknowledged increment at {digit.level} is lost", (*due[-5:], read))
        elif times > len(begun):
            text = f"an increment at {digit.level} counts twice, or one that was not applied counts"
            yield Finding(text, (*begun[-5:], read))
    if rest:
        yield Finding("no increments add up to the count", (read,))


def _sees(read, digit):
    if read.action == "last get":
        return digit.level != "ANY"
    return digit.level in ("QUORUM", "ALL")

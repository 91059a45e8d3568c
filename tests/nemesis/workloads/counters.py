"""Atomic counters: each increment gets a number of its own, none is lost, and none is invented.

There are many counters, and each gets its increments in bursts. So after each fault, many keys meet
their new first owner with several calls at once.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_left, bisect_right
from typing import ClassVar

import dynamokv
from tests.nemesis.caller import FAILED, MAYBE_APPLIED, NOT_APPLIED
from tests.nemesis.history import grouped, with_earlier
from tests.nemesis.workloads.workload import Finding, Workload

REPEAT_SECONDS = 10.0
"""With the longest pause and the widest clock offset, far less than a name is kept."""


class Counters(Workload):
    name = "counters"
    rest_seconds = 0.3
    needed: ClassVar = {"increments": 600, "reads": 20}
    keys = 96
    bursts = (1, 2, 6, 12, 12, 16)

    async def turn(self, caller):
        key = caller.key(among=self.keys)
        calls = [self._increment(caller, key) for _ in range(caller.random.choice(self.bursts))]
        if caller.random.random() < 0.3:
            calls.insert(caller.random.randint(0, len(calls)), self.read(caller, key))
        await asyncio.gather(*calls)

    async def probe(self, caller, key):
        return await self._increment(caller, key) is not FAILED

    async def read(self, caller, key):
        return await caller.call(key, "get", None, caller.kv.atomic(self.name).get(key, 0))

    async def _increment(self, caller, key):
        return await caller.call(key, "incr", None, caller.kv.atomic(self.name).incr(key))

    def check(self, calls, counts):
        answered = [call for call in calls if call.ok]
        increments = [call for call in answered if call.action == "incr"]
        counts["increments"] += len(increments)
        counts["reads"] += len(answered) - len(increments)
        yield from _given_twice(increments)
        yield from _fallen(answered)
        yield from _invented(calls, answered, increments)


class NamedCounters(Counters):
    """Each increment is repeated under its name, also after an answer, and still counts once."""

    name = "named counters"
    tasks = 1
    rest_seconds = 0.4
    needed: ClassVar = {"increments": 30}
    keys = 32
    bursts = (1, 2, 3)

    async def _increment(self, caller, key):
        return await caller.call(key, "incr", None, self._repeated(caller, key))

    async def _repeated(self, caller, key):
        counters, request = caller.kv.atomic(self.name), caller.unique()
        until, answers = caller.now() + REPEAT_SECONDS, []
        while len(answers) < 2 and caller.now() < until and not caller.stopping:
            try:
                answers.append(await counters.incr(key, request=request))
            except (*NOT_APPLIED, *MAYBE_APPLIED):
                await caller.rest(self.rest_seconds)
        if not answers:
            raise dynamokv.Indeterminate(0, 0, detail="no repetition was answered")
        assert len(set(answers)) == 1, f"the request {request} returned {answers}"
        return answers[0]


def _given_twice(increments):
    for calls in grouped(increments, lambda call: call.result).values():
        if len(calls) > 1:
            yield Finding("several increments returned the same number", tuple(calls))


def _fallen(answered):
    """A call sees each increment that had been seen before it began."""
    highest = None
    for call, ended in with_earlier(answered, answered):
        highest = max(filter(None, (highest, *ended)), key=lambda one: one.result, default=None)
        before = call.result - (call.action == "incr")
        if before < (highest.result if highest else 0):
            yield Finding("an increment is lost", tuple(filter(None, (highest, call))))


def _invented(calls, answered, increments):
    """Each number that no increment returned needs one whose outcome is unknown."""
    returned = sorted({call.result for call in increments})
    failed = [call for call in calls if call.action == "incr" and not call.ok]
    unknown = sorted(call.begin for call in failed if not call.refused)
    for call in answered:
        skipped = call.result - bisect_right(returned, call.result)
        if skipped > bisect_left(unknown, call.end):
            suspects = [one for one in failed if one.refused and one.begin < call.end]
            text = "the counter is too high: a refused increment was applied, or one twice"
            yield Finding(text, (*suspects[-5:], call))

"""Registers: one order of the calls of an atomic key explains all of their answers.

Each write has a value of its own, so a value names the version that was read with it. Three common
faults are looked for directly, because a history may have too many orders to try them all.
"""

from __future__ import annotations

import asyncio
import math
from functools import partial
from itertools import combinations
from typing import ClassVar

from dynamokv.testing.simulation.schedule import SECOND
from tests.nemesis.caller import FAILED
from tests.nemesis.history import grouped
from tests.nemesis.workloads.workload import Finding, Workload
from tests.simulation import linearizability

BURST_MAX = 6


class Registers(Workload):
    name = "registers"
    keys = 32
    rest_seconds = 0.3
    needed: ClassVar = {"keys in order": 10, "swaps won": 20, "swaps lost": 20}

    async def turn(self, caller):
        key, size = caller.key(among=self.keys), caller.random.randint(1, BURST_MAX)
        if caller.random.random() < 0.5:
            await self._race(caller, key, size)
        else:
            actions = caller.random.choices((self.read, self._put, self._delete), (5, 4, 1), k=size)
            await asyncio.gather(*(action(caller, key) for action in actions))

    async def probe(self, caller, key):
        return await self._put(caller, key) is not FAILED

    async def read(self, caller, key):
        """Returns the value and its version."""

        async def read():
            entry = await caller.kv.atomic(self.name).read(key)
            return entry.value, entry.version

        return await caller.call(key, "read", None, read())

    async def _put(self, caller, key):
        value = caller.unique()
        return await caller.call(key, "put", value, caller.kv.atomic(self.name).put(key, value))

    async def _delete(self, caller, key):
        return await caller.call(key, "delete", None, caller.kv.atomic(self.name).delete(key))

    async def _race(self, caller, key, size):
        """Several calls try to replace one version."""
        if (found := await self.read(caller, key)) is FAILED:
            return
        old, version = found
        swap = caller.kv.atomic(self.name).compare_and_set
        values = [caller.unique() for _ in range(size)]
        await asyncio.gather(
            *(caller.call(key, "swap", (old, new), swap(key, new, version)) for new in values)
        )

    def check(self, calls, counts):
        swaps = [call for call in calls if call.action == "swap" and call.ok]
        won = [call for call in swaps if call.result]
        counts["swaps won"] += len(won)
        counts["swaps lost"] += len(swaps) - len(won)
        counts["writes"] += len(won) + sum(call.action == "put" and call.ok for call in calls)
        counts["reads"] += sum(call.action == "read" and call.ok for call in calls)
        if findings := [*_won_twice(won), *_never_written(calls), *_gone_back(calls)]:
            yield from findings
            return
        try:
            if _has_an_order(calls):
                counts["keys in order"] += 1
            else:
                yield Finding("no order of the calls explains their answers")
        except linearizability.Undecided:
            counts["keys with too many orders to try"] += 1


def _written(call):
    """The value that a call writes, if it is applied."""
    return call.argument[1] if call.action == "swap" else call.argument


def _won_twice(won):
    for old, calls in grouped(won, lambda call: call.argument[0]).items():
        if old is not None and len(calls) > 1:
            yield Finding("several calls replaced the same version", tuple(calls))


def _never_written(calls):
    writes = {_written(call): call for call in calls}
    for call in calls:
        if call.action == "read" and call.ok and (value := call.result[0]) is not None:
            write = writes.get(value)
            if write is None:
                yield Finding("a value was read that no call wrote", (call,))
            elif write.refused or write.result is False:
                yield Finding("a write that was said not to be applied was read", (write, call))


def _gone_back(calls):
    """In any order, the write of a value and its reads stand together. So of two values, it cannot
    be that each has a call that ended before a call of the other one began (Gibbons and Korach,
    1997). Deletes all write the same, so their reads are left out."""
    answered = [call for call in calls if call.ok and call.result is not False]
    deleted = min((call.begin for call in calls if call.action == "delete"), default=math.inf)
    by_value = grouped(
        (call for call in answered if call.action != "delete"),
        lambda call: call.result[0] if call.action == "read" else _written(call),
    )
    missing = [read for read in by_value.pop(None, ()) if read.end < deleted]
    spans = [
        (min(own, key=lambda call: call.end), max(own, key=lambda call: call.begin))
        for own in by_value.values()
    ]
    text = "no order explains that an older value was read after a newer one"
    for (first, last), (other_first, other_last) in combinations(spans, 2):
        if first.end < other_last.begin and other_first.end < last.begin:
            yield Finding(text, (first, other_first, other_last, last))
    for first, _ in spans:
        if missing and first.end < missing[-1].begin:
            yield Finding(text, (first, missing[-1]))


def _has_an_order(calls):
    """Unanswered calls multiply the orders. Most took no effect, so the first search leaves out
    those whose value was never read."""
    answered = [call for call in calls if call.ok]
    unknown = [call for call in calls if not (call.ok or call.refused or call.action == "read")]
    read = {call.result[0] for call in answered if call.action == "read"}
    likely = [call for call in unknown if _written(call) in read]
    return any(
        linearizability.is_linearizable(map(_modelled, answered + maybe))
        for maybe in (likely, unknown)
    )


def _modelled(call):
    match call.action:
        case "read":
            apply, told = _read, call.result[0]
        case "put":
            apply, told = partial(_put, call.argument), None
        case "delete":
            apply, told = _delete, call.result
        case _:
            apply, told = partial(_swap, *call.argument), call.result
    end_ns = int(call.end * SECOND) if call.ok else linearizability.NEVER
    return linearizability.Call(int(call.begin * SECOND), end_ns, apply, told, call.action)


# The model: from the value of a register to its next value, and what the caller is told.


def _read(value):
    return value, value


def _put(new, value):
    return new, None


def _delete(value):
    return None, value is not None


def _swap(old, new, value):
    return (new, True) if value == old else (value, False)

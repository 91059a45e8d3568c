"""Watches: only written states appear, none goes back, and a watch that is behind does not stay
quiet. It either catches up or raises, so one rule covers healing and the loss of a majority.

A *follower* is one ``watch``, or a chain of ``wait`` calls in which each gets the last one's entry.
Keys are written for some seconds and then left alone, so that no later write hides a missed one.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import ClassVar

from dynamokv.records.context import context_in
from tests.nemesis.caller import FAILED
from tests.nemesis.history import grouped
from tests.nemesis.workloads.states import Writes, change
from tests.nemesis.workloads.workload import Finding, Workload
from tests.waiting import pass_time

KEYS = 3
FOLLOW_SECONDS = (1.0, 25.0)
WRITING_SECONDS = 6.0
"""For so long a key is written, and for as long it is not."""

TIMEOUT_SECONDS = 1.0
"""Of the watched bucket. A watch raises after 1.5 s without a confirmation, and this time."""
LOOK_SECONDS = 0.5
QUIET_POLLS = 8
"""So many looks in a row may not say "no change" after a write. They are counted, and not timed,
because a paused process has no chance to notice anything."""


class Watches(Workload):
    name = "watches"
    rest_seconds = 0.3
    needed: ClassVar = {"states of watch": 60, "states of wait": 20, "quiet looks": 60}

    async def turn(self, caller):
        key = caller.key(among=KEYS)
        until = caller.now() + caller.random.uniform(*FOLLOW_SECONDS)
        await asyncio.gather(self._follow(caller, key, until), self._write(caller, key, until))

    async def probe(self, caller, key):
        bucket = self._bucket(caller.kv)
        if await change(caller, key, bucket) is FAILED:
            return False
        return await self.read(caller, key) is not FAILED

    async def read(self, caller, key):
        look = self._waits(self._bucket(caller.kv), key)
        return await caller.call(key, "wait", caller.unique(), self._shown(look))

    def _bucket(self, kv, **options):
        return kv.bucket(self.name, **options)

    def _state(self, entry):
        clock = {str(actor): time for actor, time in context_in(entry.context).items()}
        return {"values": list(entry.values) if entry.exists else [], "clock": clock}

    async def _write(self, caller, key, until):
        while caller.now() < until and not caller.stopping:
            if caller.now() // WRITING_SECONDS % 2 == 0:
                await change(caller, key, self._bucket(caller.kv))
            await caller.rest(caller.random.uniform(0, 2 * self.rest_seconds))

    async def _follow(self, caller, key, until):
        """It ends only with an answer. So one that fails for ever keeps the run from finishing."""
        bucket, follower = self._bucket(caller.kv, timeout=TIMEOUT_SECONDS), caller.unique()
        async with contextlib.AsyncExitStack() as stack:
            if caller.random.random() < 0.3:
                action, look = "wait", self._waits(bucket, key)
            else:
                action, look = "watch", (await stack.enter_async_context(bucket.watch(key))).get
            while not caller.is_closed:
                if await caller.call(key, action, follower, self._shown(look)) is FAILED:
                    await asyncio.to_thread(pass_time, self.rest_seconds)
                elif caller.now() > until or caller.stopping:
                    return

    def _waits(self, bucket, key):
        seen = None

        async def look(timeout):
            nonlocal seen
            entry = await bucket.wait(key, seen, timeout=timeout)
            seen = seen if entry is None else entry
            return entry

        return look

    async def _shown(self, look):
        """The next state, or None for no change."""
        entry = await look(LOOK_SECONDS)
        return None if entry is None else self._state(entry)

    def check(self, calls, counts):
        writes = Writes(calls)
        looks = [call for call in calls if call.action in ("watch", "wait")]
        for own in grouped(looks, lambda call: call.argument).values():
            shown = [call for call in own if call.ok and call.result]
            counts[f"states of {own[0].action}"] += len(shown)
            counts["quiet looks"] += sum(call.ok for call in own) - len(shown)
            if found := [it for call in shown for it in writes.invented(_values(call), call)]:
                yield from found
            else:
                yield from self._gone_back(shown, writes)
                yield from _behind(own, writes)

    def _is_later(self, state, earlier):
        """By the vector clocks. The values do not tell: a put that takes a second round trip may be
        replaced, and appear again."""
        clock = state["clock"]
        return all(clock.get(actor, 0) >= time for actor, time in earlier["clock"].items())

    def _gone_back(self, shown, writes):
        newest = existing = None
        for call in shown:
            values = _values(call)
            if writes.is_before(values, call, newest):
                yield Finding("a watch went back to before a write that it showed", (newest, call))
            elif values and existing and not self._is_later(call.result, existing.result):
                yield Finding("a watch went back, or to a concurrent state", (existing, call))
            puts = [writes.puts[value] for value in values]
            newest = max(filter(None, (newest, *puts)), key=lambda put: put.begin, default=None)
            existing = call if values else existing


class AtomicWatches(Watches):
    """The states of an atomic key have versions in place of vector clocks."""

    name = "atomic watches"
    tasks = 1
    needed: ClassVar = {"states of watch": 20, "states of wait": 5, "quiet looks": 20}

    def _bucket(self, kv, **options):
        return kv.atomic(self.name, **options)

    def _state(self, entry):
        return {"values": [entry.value] if entry.exists else [], "version": entry.version}

    def _is_later(self, state, earlier):
        return state["version"] > earlier["version"]


def _values(call):
    return call.result["values"]


def _behind(looks, writes):
    """A first look and each ``wait`` know all earlier writes. A watch does after some looks."""
    last, quiet = None, []
    for look in looks:
        if not look.ok:
            quiet = []
            continue
        is_new = last is None or look.action == "wait"
        last, quiet = (look, []) if look.result else (last, [*quiet, look])
        if last is None:
            yield Finding("a watch did not begin with the present state", (look,))
        elif is_new or len(quiet) >= QUIET_POLLS:
            write = writes.last_before((look if is_new else quiet[-QUIET_POLLS]).begin)
            if writes.is_before(_values(last), look, write):
                text = "began with an old state" if is_new else "is behind, and says nothing"
                yield Finding(f"a {look.action} {text}", (last, write, look))

"""Locks and elections: one holder, growing fencing tokens, and ``on_lost`` in time.

A holder looks at ``held`` again and again. It certainly had the lock from the return of ``acquire``
to its last look that said so. The looks also prove that its process was running. So a holder that
was paused, killed or starved is not blamed for a late ``on_lost``, and one that ran is.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from dataclasses import dataclass
from typing import ClassVar

from dynamokv import LockLost
from tests.nemesis.caller import FAILED
from tests.nemesis.history import Call, grouped, with_earlier
from tests.nemesis.workloads.workload import Finding, Workload

TTL_SECONDS = 2.0
"""Shorter than many faults, so that locks are lost."""

HOLD_SECONDS = (0.0, 0.05, 0.1, 0.1, 0.3, 0.3, 1.0, 2.5 * TTL_SECONDS)
WAIT_SECONDS = 2.0
LOOK_SECONDS = 0.05

LATE_LOOKS = 3
"""So many looks after another holder has the lock prove that ``on_lost`` could have run. After a
pause, the first look may come before the callback."""


class Locks(Workload):
    name = "locks"
    rest_seconds = 0.2
    needed: ClassVar = {"holders": 10, "changes of process": 3}
    names = 3

    async def turn(self, caller):
        name = f"{self.name} {caller.random.randrange(self.names)}"
        await self._hold(caller, name, caller.random.choice(HOLD_SECONDS))

    async def probe(self, caller, key):
        return await self._hold(caller, f"{self.name} {key}", 0.0)

    async def _hold(self, caller, name, seconds):
        """Try to get the lock, and keep it so long. Returns whether it was held."""
        holder, lost = caller.unique(), asyncio.Event()

        def on_lost():
            caller.observe(name, "on_lost", holder)
            lost.set()

        lock, ending = self._make(caller.async_kv, name, on_lost), contextlib.AsyncExitStack()
        token = await caller.call(name, "acquire", holder, self._acquire(caller, lock, ending))
        held = token is not None and token is not FAILED
        until = caller.now() + seconds
        while held and not caller.stopping:
            # A candidate that has lost stands again, and may win under another token.
            still = caller.observe(name, "held", holder, lambda: lock.held and lock.token == token)
            if lost.is_set() or caller.now() > until + (0 if still else 2 * TTL_SECONDS):
                break
            await caller.rest(LOOK_SECONDS)
        await caller.call(name, "release", holder, ending.aclose())
        return held

    def _make(self, kv, name, on_lost):
        return kv.lock(name, ttl=TTL_SECONDS, on_lost=on_lost)

    async def _acquire(self, caller, lock, ending):
        """The token, or None."""
        if not await lock.acquire(timeout=WAIT_SECONDS):
            return None
        ending.enter_context(contextlib.suppress(LockLost))  # ``on_lost`` has recorded that
        ending.push_async_callback(lock.release)
        return lock.token

    def check(self, calls, counts):
        holders = _holders(calls)
        certain = [holder for holder in holders if holder.last_held]
        counts["holders"] += len(certain)
        counts["lost"] += sum(holder.on_lost is not None for holder in holders)
        for holder, successor in itertools.pairwise(certain):
            counts["changes of process"] += holder.acquire.process != successor.acquire.process
            yield from _handed_over(holder, successor)
        yield from _tokens_out_of_order([holder.acquire for holder in holders])
        for holder in holders:
            if holder.on_lost and holder.last_held and holder.last_held.begin > holder.on_lost.end:
                yield Finding("held is True after on_lost", (holder.on_lost, holder.last_held))


class Elections(Locks):
    name = "elections"
    tasks = 1
    needed: ClassVar = {"holders": 3, "changes of process": 1}
    names = 1

    def _make(self, kv, name, on_lost):
        return kv.elect(name, ttl=TTL_SECONDS, on_lost=on_lost)

    async def _acquire(self, caller, lock, ending):
        until = caller.now() + WAIT_SECONDS
        await ending.enter_async_context(lock)
        while caller.now() < until and not caller.stopping:
            if lock.held:
                return lock.token
            await caller.rest(LOOK_SECONDS)
        return None


@dataclass
class Holder:
    """The calls of one holder. ``last_held`` is its last look that found ``held`` True."""

    acquire: Call
    looks: list[Call]
    last_held: Call | None
    on_lost: Call | None


def _holders(calls):
    """In the order in which they got the lock."""
    holders = []
    for acquire, *later in grouped(calls, lambda call: call.argument).values():
        if acquire.ok and acquire.result is not None:
            looks = [call for call in later if call.action == "held" and call.ok]
            held = (look for look in reversed(looks) if look.result)
            # A candidate may have won and lost between two looks, before the term that counts.
            lost = (call for call in later if call.action == "on_lost" and call.begin > acquire.end)
            holders.append(Holder(acquire, looks, next(held, None), next(lost, None)))
    return sorted(holders, key=lambda holder: holder.acquire.end)


def _handed_over(holder, successor):
    first, second = holder.acquire, successor.acquire
    if holder.last_held.begin > second.end:
        yield Finding("two holders at once", (first, second, holder.last_held))
        return
    if second.result <= first.result:
        yield Finding("the token did not grow", (first, second))
    told = holder.on_lost.begin if holder.on_lost else float("inf")
    late = [look for look in holder.looks if second.end < look.begin < told]
    if len(late) >= LATE_LOOKS:
        calls = (first, second, late[-1], holder.on_lost)
        yield Finding("on_lost was not called before the next holder", tuple(filter(None, calls)))


def _tokens_out_of_order(acquires):
    """Also for holders that were too slow to see ``held`` True: they may use their tokens."""
    highest = None
    for call, ended in with_earlier(acquires, acquires):
        highest = max(filter(None, (highest, *ended)), key=lambda one: one.result, default=None)
        if highest and call.result <= highest.result:
            yield Finding("the token did not grow", (highest, call))

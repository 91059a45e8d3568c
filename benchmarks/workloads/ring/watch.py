"""How soon another process learns of a put, a message, or the release of a lock.

Three members run in processes of their own. For each kind of process, one of them acts and another
one waits: two members, two workers of different members, or two clients. A delay runs from the
start of the call in the first process until the second one has the value, the message or the lock.
Both read the monotonic clock of the host.

Each delay is divided by the time of a put of an unwatched key, which the same process makes in the
same round. All calls have the same pause between them, so that every change finds its watcher
waiting, and no call profits from the caches that the previous one has warmed.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass
from statistics import median
from typing import Any, Final

from benchmarks.harness.calls import MICROSECONDS, VALUE, keys, names
from benchmarks.harness.cluster import Cluster, cluster
from benchmarks.harness.figures import Figure, Results, Target, rounds
from benchmarks.harness.stores import Store
from dynamokv.bench.child import Child

KINDS: Final = ("member", "worker", "client")
NAMES: Final = 6
"""Keys, channels and locks that take turns, so that each member is the first owner of some."""

PAUSE_SECONDS: Final = 0.004
SETTLE_SECONDS: Final = 0.012
"""Time in which a waiter for a lock is refused, and begins its watch."""

BASES: Final = {"put": "a put", "atomic": "an atomic put"}
DELAYS: Final = {
    "put": ("from a put to a watcher", "put", 2.0),
    "atomic": ("from an atomic put to a watcher", "atomic", 2.0),
    "publish": ("from publish to a subscriber", "put", 2.0),
    "lock": ("from a release to the next holder", "atomic", 3.0),
}
"""The label of each delay, the call that it is divided by, and the bound of that ratio."""

FIGURES: Final[dict[str, Figure]] = {}
TARGETS: Final[dict[str, Target]] = {}
for _kind in KINDS:
    _group = f"between two {_kind}s, p50"
    for _base, _label in BASES.items():
        FIGURES[f"watch.{_kind}.{_base}.unwatched"] = Figure(_group, _label, "us")
    for _delay, (_label, _base, _bound) in DELAYS.items():
        _name = f"watch.{_kind}.{_delay}"
        FIGURES[f"{_name}.delay"] = Figure(_group, _label, "us")
        FIGURES[f"{_name}.ratio"] = Figure(_group, f"{_label} / {BASES[_base]}", "x")
        TARGETS[f"{_name}.ratio"] = Target("changes are pushed, not polled", at_most=_bound)


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """In each round, each of the `kinds` makes `calls` of each sort, and passes on `locks`."""

    rounds: int = 3
    calls: int = 60
    locks: int = 36
    kinds: tuple[str, ...] = KINDS


FULL: Final = Counts()
QUICK: Final = Counts(rounds=1, calls=NAMES, locks=2)


async def measure(counts: Counts, results: Results) -> None:
    async with cluster(3, shared=True) as ring:
        pairs = {kind: await _pair(ring, kind) for kind in counts.kinds}
        for number in rounds(counts.rounds):
            for kind, (actor, waiter) in pairs.items():
                prefix = f"{kind}-{number}"
                bases = {
                    base: median(await actor.run(act, base, "unwatched", counts.calls))
                    for base in BASES
                }
                for base, seconds in bases.items():
                    results.add(f"watch.{kind}.{base}.unwatched", seconds * MICROSECONDS)
                for delay, (_, base, _) in DELAYS.items():
                    if delay == "lock":
                        seconds = await _hand_over(actor, waiter, prefix, counts.locks)
                    else:
                        seconds = await _deliver(actor, waiter, delay, prefix, counts.calls)
                    results.add(f"watch.{kind}.{delay}.delay", seconds * MICROSECONDS)
                    results.add(f"watch.{kind}.{delay}.ratio", seconds / bases[base])


async def _pair(ring: Cluster, kind: str) -> list[Child]:
    """The process that acts, and the one that waits."""
    if kind == "member":
        return [ring.members[name] for name in "ab"]
    if kind == "client":
        return [await ring.client() for _ in "ab"]
    return [await ring.join(f"{it}-worker", data_dir=ring.folder / it, seeds=()) for it in "ab"]


async def _deliver(actor: Child, waiter: Child, call: str, prefix: str, count: int) -> float:
    """The median seconds from the start of a call until the other process has its value."""
    await waiter.run(listen, call, prefix)
    await actor.run(act, call, prefix, count)
    return median(await waiter.run(stop_listening))


async def _hand_over(holder: Child, waiter: Child, prefix: str, count: int) -> float:
    """The median seconds from the start of a release until the other process has the lock."""
    delays = []
    for name in keys(count, NAMES, prefix):
        await holder.run(hold, name)
        acquired, released = await asyncio.gather(waiter.run(follow, name), holder.run(let_go))
        delays.append(acquired - released)
    return median(delays)


# Jobs, for ``Child.run``. What one job leaves to the next is kept in the child's globals.

_open: Final = AsyncExitStack()
_delays: Final[list[float]] = []


async def act(store: Store, call: str, prefix: str, count: int) -> list[float]:
    """The seconds of each of ``count`` calls. A value carries the time at which its call began."""
    kv, durations = store.handle, []
    calls: dict[str, Callable[[str, object], Awaitable[object]]] = {
        "put": kv.put,
        "atomic": kv.atomic().put,
        "publish": kv.publish,
    }
    for name in keys(count, NAMES, prefix):
        await asyncio.sleep(PAUSE_SECONDS)
        began = time.monotonic()
        await calls[call](name, [began, VALUE])
        durations.append(time.monotonic() - began)
    await asyncio.sleep(PAUSE_SECONDS)
    return durations


async def listen(store: Store, call: str, prefix: str) -> None:
    """Begin to note the delay of each value that ``act`` sends."""
    kv = store.handle
    for name in names(NAMES, prefix):
        if call == "publish":
            source = await _open.enter_async_context(kv.subscribe(name))
        else:
            bucket = kv.atomic() if call == "atomic" else kv
            source = await _open.enter_async_context(bucket.watch(name))
            await source.get()
        _open.callback(asyncio.create_task(_note_delays(source)).cancel)


async def _note_delays(source: AsyncIterator[Any]) -> None:
    async for item in source:
        began, _ = item.value
        _delays.append(time.monotonic() - began)


async def stop_listening(store: Store) -> list[float]:
    """The delays since ``listen``, once there is one."""
    async with asyncio.timeout(60):
        while not _delays:  # noqa: ASYNC110
            await asyncio.sleep(PAUSE_SECONDS)
    await _open.aclose()
    delays, _delays[:] = list(_delays), []
    return delays


async def hold(store: Store, name: str) -> None:
    """Acquire a lock, and keep it until ``let_go``."""
    await _open.enter_async_context(store.handle.lock(name))


async def let_go(store: Store) -> float:
    """Release the lock once the other process waits for it. Returns when the release began."""
    await asyncio.sleep(SETTLE_SECONDS)
    began = time.monotonic()
    await _open.aclose()
    await asyncio.sleep(PAUSE_SECONDS)  # the answer to the parent would compete for the CPU
    return began


async def follow(store: Store, name: str) -> float:
    """Wait for a lock, and release it. Returns when it was acquired."""
    async with store.handle.lock(name):
        return time.monotonic()

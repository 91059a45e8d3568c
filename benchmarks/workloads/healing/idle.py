"""What a ring of three costs while nobody calls it, and how soon it notices a death.

The members have the default settings. They get ordinary and atomic keys, half of which expire after
a day, and each member reads them until it holds read leases. A client stays connected.

In the ten seconds after the last call, the members still renew their leases. Then the counts of
disk writes begin. Idle CPU time counts from a minute after that call. Next, the client keeps local
copies of 10,000 keys that do not change. At last, one member is frozen and killed, several times,
while another polls its own status.
"""

from __future__ import annotations

import asyncio
import os
import random
import signal
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final

from benchmarks.harness import calls, machine, stores
from benchmarks.harness.cluster import Cluster, cluster
from benchmarks.harness.figures import Figure, Results, Target, progress, rounds
from dynamokv import Overloaded

DAY_SECONDS: Final = 86_400
POLL_SECONDS: Final = 0.01
PATIENCE_SECONDS: Final = 60.0

COSTS: Final = "three idle members together"
BUSIEST: Final = "CPU time of the busiest member"
DEATHS: Final = "time until another member notices"
FIGURES: Final = {
    "idle.cpu": Figure(COSTS, "CPU time", "% of a core"),
    "idle.leases.cpu": Figure(COSTS, "CPU time while they renew leases", "% of a core"),
    "idle.written": Figure(COSTS, "written to the disk", "MB/day"),
    "idle.files": Figure(COSTS, "files that have changed", "files"),
    "idle.busiest.cpu": Figure(BUSIEST, "without local copies", "% of a core"),
    "idle.copies.cpu": Figure(BUSIEST, "while a client keeps local copies", "% of a core"),
    "idle.frozen.slow": Figure(DEATHS, "a frozen member is asked last", "ms"),
    "idle.frozen.down": Figure(DEATHS, "a frozen member is down", "ms"),
    "idle.killed.down": Figure(DEATHS, "a killed member is down", "ms"),
}
TARGETS: Final = {
    "idle.cpu": Target("a ring should not keep a small host busy", at_most=3.0),
    "idle.copies.cpu": Target("one poll confirms all keys of a session", at_most=5.0),
    "idle.files": Target("a disk can sleep only if nothing is written", at_most=0),
    "idle.frozen.down": Target("the heartbeats time out within two seconds", at_most=2000.0),
    "idle.killed.down": Target("its connections break at once", at_most=100.0),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """Writes count from `settle` seconds after the last call, and CPU time from `rest` seconds, in
    `rounds` of `seconds` each. Then a member is frozen and killed `deaths` times."""

    keys: int = 200
    copies: int = 10_000
    settle: float = 10.0
    rest: float = 60.0
    rounds: int = 2
    seconds: float = 15.0
    deaths: int = 5


FULL: Final = Counts()
QUICK: Final = Counts(keys=20, copies=50, settle=0.3, rest=0.3, rounds=1, seconds=0.5, deaths=1)


async def measure(counts: Counts, results: Results) -> None:
    async with cluster(3, durability="fsync") as ring:
        client = await ring.client()
        await client.run(_write, counts.keys)
        await asyncio.gather(*(it.run(_read, counts.keys) for it in ring.members.values()))
        progress(f"no calls for {counts.rest:.0f} seconds")
        results.add("idle.leases.cpu", sum(await _cpu_percent(ring, counts.settle)))
        began, files, written = time.monotonic(), _files(ring), _written_bytes(ring)
        await asyncio.sleep(counts.rest - counts.settle)
        for _ in rounds(counts.rounds):
            shares = await _cpu_percent(ring, counts.seconds)
            results.add("idle.cpu", sum(shares))
            results.add("idle.busiest.cpu", max(shares))
        results.add("idle.files", len(dict(files.items() ^ _files(ring).items())))
        days = (time.monotonic() - began) / DAY_SECONDS
        results.add("idle.written", (_written_bytes(ring) - written) / 1e6 / days)
        await client.run(_copy, counts.copies)
        results.add("idle.copies.cpu", max(await _cpu_percent(ring, counts.seconds / 3)))
        await client.stop()
        progress(f"freezing and killing a member {counts.deaths} times")
        for _ in range(counts.deaths):
            await _die(ring, results)


async def _cpu_percent(ring: Cluster, seconds: float) -> list[float]:
    """The share of a core that each member uses during the next seconds."""
    before, began = {pid: machine.cpu_seconds(pid) for pid in ring.pids.values()}, time.monotonic()
    await asyncio.sleep(seconds)
    passed = time.monotonic() - began
    return [100 * (machine.cpu_seconds(pid) - used) / passed for pid, used in before.items()]


def _files(ring: Cluster) -> dict[Path, tuple[int, int]]:
    """The time and size of each file in the members' directories."""
    found = {path: path.stat() for name in ring.members for path in (ring.folder / name).rglob("*")}
    return {path: (it.st_mtime_ns, it.st_size) for path, it in found.items()}


def _written_bytes(ring: Cluster) -> int:
    """What the members have caused to be written to block devices; 0 if the kernel does not say."""
    paths = [machine.PROC / str(pid) / "io" for pid in ring.pids.values()]
    lines = [line for it in paths if it.exists() for line in it.read_text("ascii").splitlines()]
    return sum(int(line.split()[1]) for line in lines if line.startswith("write_bytes:"))


async def _die(ring: Cluster, results: Results) -> None:
    """Freeze member c, let it go on, kill it, and start it again."""
    witness, address, pid = ring.members["a"], ring.addresses["c"], ring.pids["c"]
    await witness.run(_await_state, address, ("up",))
    await asyncio.sleep(random.random())  # at any point between two probes
    began = time.monotonic()
    os.kill(pid, signal.SIGSTOP)
    try:
        for name, states in (("slow", ("slow", "down")), ("down", ("down",))):
            noticed = await witness.run(_await_state, address, states)
            results.add(f"idle.frozen.{name}", 1000 * (noticed - began))
    finally:
        os.kill(pid, signal.SIGCONT)
    await witness.run(_await_state, address, ("up",))
    began = time.monotonic()
    noticed, _ = await asyncio.gather(
        witness.run(_await_state, address, ("down",)), ring.stop("c", kill=True)
    )
    results.add("idle.killed.down", 1000 * (noticed - began))
    await ring.join("c", address=address)


# Jobs, for ``Child.run``.


async def _write(store: stores.Store, keys: int) -> None:
    for bucket in (store.handle, store.handle.atomic()):
        for number, key in enumerate(calls.names(keys)):
            ttl = DAY_SECONDS if number % 2 else None
            await _admitted(partial(bucket.put, key, calls.VALUE, ttl=ttl))


async def _read(store: stores.Store, keys: int) -> None:
    for call in ("get", "atomic.get"):
        for key in calls.names(keys):
            calls.check(await _admitted(partial(store.calls[call], key)))


async def _copy(store: stores.Store, keys: int) -> None:
    """Get new keys until nearly all gets are hits. On a busy machine, a few may always miss."""
    bucket, names, hits = store.handle.bucket("copied", max_stale=1.0), calls.names(keys), 0
    await calls.put_all(bucket, ((name, calls.VALUE) for name in names))
    async with asyncio.timeout(PATIENCE_SECONDS):
        while hits < 0.9 * keys:
            before = (await store.handle.metrics())["local_copy_hits"]
            await _admitted(partial(calls.throughput, bucket.get, names))
            hits = (await store.handle.metrics())["local_copy_hits"] - before


async def _admitted(call: Callable[[], Awaitable[Any]]) -> Any:
    """Repeat a call that is refused because other programs keep the machine busy."""
    async with asyncio.timeout(PATIENCE_SECONDS):
        while True:
            with suppress(Overloaded):
                return await call()
            await asyncio.sleep(POLL_SECONDS)


async def _await_state(store: stores.Store, address: str, states: tuple[str, ...]) -> float:
    """The monotonic time at which this member first gives another one of these states."""
    async with asyncio.timeout(PATIENCE_SECONDS):
        while True:
            members = store.handle.status()["members"]
            if any(it["address"] == address and it["state"] in states for it in members.values()):
                return time.monotonic()
            await asyncio.sleep(POLL_SECONDS)

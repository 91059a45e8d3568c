"""Read leases: what a warm get saves, and what leases cost writes and an idle ring.

Each part has its own ring of three. All reads are at QUORUM, of ordinary and of atomic keys.

  get      a worker of a shared member reads warm keys, by the blocking API, in turns with redis-py.
  distant  a member reads warm keys, while a proxy makes each round trip between members longer.
  holder   member a writes in an open loop, and member c reads the same keys. c is restarted in
           order, and then killed. Latency counts from the time at which a write was due.
  idle     two rings rest at the same time, one of them with read_lease=0: first after writes, and
           then after reads, when the holders still renew their leases for a while.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from benchmarks.harness import calls, machine, proxy, stores
from benchmarks.harness.calls import MILLISECONDS
from benchmarks.harness.child import Child
from benchmarks.harness.cluster import Cluster, cluster, free_ports
from benchmarks.harness.figures import Figure, Results, Target, progress, rounds
from benchmarks.harness.load import Load, Outcomes
from benchmarks.harness.servers import HOST
from benchmarks.workloads import peers
from dynamokv import Node

KINDS: Final = ("ordinary", "atomic")
RESTS: Final = {"written": "an idle ring", "read": "a ring that has just become idle after reads"}
COSTS: Final = {"cpu": ("CPU of all members", "%"), "frames": ("frames received", "per s")}

GET: Final = "a warm get in a worker, p50"
DISTANT: Final = "distant members"
RESTART: Final = "writes while a holder restarts in order"
KILL: Final = "writes while a holder is killed"

FIGURES: Final = {
    **{f"leases.get.{k}.speedup": Figure(GET, f"redis-py's GET / {k} key", "x") for k in KINDS},
    **{f"leases.get.{kind}": Figure(GET, f"{kind} key", "µs") for kind in KINDS},
    "leases.get.redis": Figure(GET, "redis-py's GET", "µs"),
    **{f"leases.distant.{k}.local": Figure(DISTANT, f"local reads: {k} keys", "%") for k in KINDS},
    **{f"leases.distant.{k}.get": Figure(DISTANT, f"get, p50: {k} keys", "µs") for k in KINDS},
    "leases.distant.put": Figure(DISTANT, "for comparison: an ordinary put, p50", "ms"),
    **{
        f"leases.{event}.{part}": Figure(group, label, unit)
        for event, group in (("restart", RESTART), ("kill", KILL))
        for part, label, unit in (
            ("local", "local reads of the holder before", "%"),
            ("longest", "the longest write", "ms"),
            ("waits", "answers that waited for a lease", "calls"),
            ("failed", "failed writes", "calls"),
        )
    },
    **{
        f"leases.idle.{rest}.{cost}.{part}": figure
        for rest, group in RESTS.items()
        for cost, (label, unit) in COSTS.items()
        for part, figure in (
            ("ratio", Figure(group, f"{label} / that with read_lease=0", "x")),
            ("on", Figure(group, label, unit)),
            ("off", Figure(group, f"{label}, with read_lease=0", unit)),
        )
    },
}
TARGETS: Final = {
    **{f"leases.get.{k}.speedup": Target("it sends no message", at_least=12.0) for k in KINDS},
    **{f"leases.distant.{k}.local": Target("a term is many trips", at_least=95.0) for k in KINDS},
    **{
        f"leases.{event}.{part}": target
        for event in ("restart", "kill")
        for part, target in (
            ("local", Target("the figures are about a member that holds leases", at_least=50.0)),
            ("failed", Target("two of three members are a quorum", at_most=0)),
        )
    },
    "leases.restart.waits": Target("a member returns its leases when it closes", at_most=0),
    "leases.kill.longest": Target("a write waits for one term", at_most=800.0),
    **{
        f"leases.idle.written.{cost}.ratio": Target("only reads begin leases", at_most=1.1)
        for cost in COSTS
    },
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """
    calls: the timed gets of a turn.
    warm_up: seconds of reads before a measurement.
    round_trip_ms: what the proxy adds.
    rate: writes per second of member a. Member c makes ten times as many reads.
    seconds: that writes go on after a restart or a kill, and that a round of `idle` takes.
    """

    rounds: int = 3
    keys: int = 200
    calls: int = 3000
    warm_up: float = 2.0
    round_trip_ms: float = 50.0
    rate: float = 50.0
    seconds: float = 2.0
    parts: Sequence[str] = ("get", "distant", "holder", "idle")


FULL: Final = Counts()
QUICK: Final = Counts(rounds=1, keys=5, calls=20, warm_up=0.1, round_trip_ms=10.0, seconds=0.3)


async def measure(counts: Counts, results: Results) -> None:
    parts = {"get": _get, "distant": _distant, "holder": _holder, "idle": _idle}
    for name in counts.parts:
        progress(name)
        await parts[name](counts, results)


async def _get(counts: Counts, results: Results) -> None:
    async with cluster(3, shared=True) as ring:
        await ring.members["a"].run(_fill, counts.keys)
        attach = {"data_dir": ring.folder / "a", "shared": "attach"}
        worker = await ring.spawn(stores.blocking_member, attach)
        redis = await peers.redis_callers(ring, results, len(calls.KEYS), processes=1)
        await worker.run(_warm_worker, counts)
        for _ in rounds(counts.rounds):
            theirs = [(await one.run(stores.latency, "get", counts.calls))[0] for one in redis]
            for kind in KINDS:
                ours = await worker.run(_worker_p50, kind, counts)
                results.add(f"leases.get.{kind}", ours)
                if redis:
                    results.add(f"leases.get.{kind}.speedup", theirs[0] / ours)
            if redis:
                results.add("leases.get.redis", *theirs)


async def _distant(counts: Counts, results: Results) -> None:
    async with Cluster() as ring:
        line = await ring.spawn(proxy.delay_line, counts.round_trip_ms / 2 / MILLISECONDS)
        for name, inner in zip("abc", free_ports(3), strict=True):
            outer = await line.run(proxy.DelayLine.route, inner)
            await ring.join(name, address=f"{HOST}:{inner}", advertise=f"{HOST}:{outer}")
        member = ring.members["a"]
        await member.run(_fill, counts.keys)
        await member.run(_warm, counts)
        for kind in KINDS:
            before = await _counters(member)
            seconds = await member.run(_read_for_a_while, kind, counts)
            local = (await _counters(member) - before)["local_reads"]
            results.add(f"leases.distant.{kind}.local", 100 * local / len(seconds))
            results.add(f"leases.distant.{kind}.get", calls.p50_p99(seconds)[0])
        p50, _p99 = await member.run(stores.latency, "put", 5)
        results.add("leases.distant.put", p50 / 1000)


async def _holder(counts: Counts, results: Results) -> None:
    async def restart() -> None:
        await ring.join("c", address=await ring.stop("c"))

    async with cluster(3) as ring:
        writer, other = ring.members["a"], ring.members["b"]
        await writer.run(_fill, counts.keys)
        await writer.run(_begin_load, "put", counts.rate, counts.keys)
        for event, change in (("restart", restart), ("kill", partial(ring.stop, "c", kill=True))):
            results.add(f"leases.{event}.local", await _begin_to_read(ring.members["c"], counts))
            await writer.run(_end_phase, 0.0)
            before = await _counters(writer, other)
            await change()
            writes = await writer.run(_end_phase, counts.seconds)
            waits = (await _counters(writer, other) - before)["lease_waits"]
            results.add(f"leases.{event}.longest", writes.percentile_ms(1.0))
            results.add(f"leases.{event}.waits", waits)
            results.add(f"leases.{event}.failed", writes.errors.total())
            results.notes += [f"leases.{event}: {line}" for line in writes.error_lines()]


async def _begin_to_read(holder: Child, counts: Counts) -> float:
    """Let a member read until it stops, and return the percentage of its reads that are local."""
    await holder.run(_warm, counts)
    before = await _counters(holder)
    await holder.run(_begin_load, "get", 10 * counts.rate, counts.keys)
    reads = await holder.run(_end_phase, counts.seconds / 2)
    return 100 * (await _counters(holder) - before)["local_reads"] / max(1, reads.calls)


async def _idle(counts: Counts, results: Results) -> None:
    async with cluster(3) as on, cluster(3, read_lease=0) as off:
        for rest in RESTS:
            if rest == "written":
                jobs = [ring.members["a"].run(_fill, counts.keys) for ring in (on, off)]
            else:
                jobs = [one.run(_warm, counts) for r in (on, off) for one in r.members.values()]
            await asyncio.gather(*jobs)
            await asyncio.sleep(counts.seconds / 2)
            for _ in rounds(counts.rounds):
                used, base = await asyncio.gather(*(_costs(r, counts.seconds) for r in (on, off)))
                for cost in COSTS:
                    name = f"leases.idle.{rest}.{cost}"
                    results.add(f"{name}.on", used[cost])
                    results.add(f"{name}.off", base[cost])
                    if base[cost]:
                        results.add(f"{name}.ratio", used[cost] / base[cost])


async def _costs(ring: Cluster, seconds: float) -> dict[str, float]:
    """What the members use during the next seconds, by the names of ``COSTS``."""
    before, began = await _counters(*ring.members.values()), time.perf_counter()
    cpu_before = machine.cpu_seconds(*ring.pids.values())
    await asyncio.sleep(seconds)
    cpu = machine.cpu_seconds(*ring.pids.values()) - cpu_before
    frames = (await _counters(*ring.members.values()) - before)["frames_received"]
    passed = time.perf_counter() - began
    return {"cpu": 100 * cpu / passed, "frames": frames / passed}


async def _counters(*members: Child) -> Counter[str]:
    """The sums of the members' counters."""
    return sum([await member.run(_own_counters) for member in members], Counter[str]())


# Jobs of the children.

_loads: Final[list[Load]] = []
"""The load that goes on in this child between its jobs."""


def _own_counters(store: stores.Store) -> Counter[str]:
    return Counter(store.handle.metrics()["counters"])


def _bucket(handle: Any, kind: str) -> Any:
    return handle.atomic() if kind == "atomic" else handle


async def _fill(store: stores.Store, keys: int) -> None:
    for call in ("put", "atomic.put"):
        await calls.throughput(store.calls[call], calls.names(keys))


async def _warm(store: stores.Store, counts: Counts) -> None:
    """Read all keys again and again, and once more when the time is up."""

    async def read_all() -> None:
        for kind in KINDS:
            await calls.throughput(_bucket(store.handle, kind).get, calls.names(counts.keys))

    end = time.monotonic() + counts.warm_up
    while time.monotonic() < end:
        await read_all()
        await asyncio.sleep(0.01)
    await read_all()


async def _read_for_a_while(store: stores.Store, kind: str, counts: Counts) -> list[float]:
    """The seconds of gets at a fixed pace, so that a gap between two leases would show."""
    get = _bucket(store.handle, kind).get

    async def timed(number: int, key: str) -> float:
        await asyncio.sleep(counts.seconds * number / counts.keys)
        began = time.perf_counter()
        calls.check(await get(key))
        return time.perf_counter() - began

    return await asyncio.gather(*(timed(*pair) for pair in enumerate(calls.names(counts.keys))))


def _begin_load(store: stores.Store, call: str, rate: float, keys: int) -> None:
    named = {"ordinary": store.calls[call], "atomic": store.calls[f"atomic.{call}"]}
    _loads.append(Load(named, keys))
    _loads[-1].start_open_loop(rate)


async def _end_phase(_: stores.Store, after: float) -> Outcomes:
    return await _loads[-1].end_phase(after)


def _warm_worker(worker: Node, counts: Counts) -> None:
    end = time.monotonic() + counts.warm_up
    while time.monotonic() < end:
        for kind in KINDS:
            calls.blocking_latencies(_bucket(worker, kind).get, counts.keys, counts.keys)


def _worker_p50(worker: Node, kind: str, counts: Counts) -> float:
    get: Callable[[str], object] = _bucket(worker, kind).get
    for key in calls.names(counts.keys):
        calls.check(get(key))
    return calls.p50_p99(calls.blocking_latencies(get, counts.calls, counts.keys))[0]

"""What a change feed costs its writers, and how soon and how cheaply a follower gets its changes.

One asyncio client writes values of 100 bytes to three members with the default settings, which
include fsync. A second client, in a process of its own, is the follower. CPU times are those of the
client and all members together.

  idle     The CPU time that a waiting follower adds to its process and to the members.
  plain    The CPU time of a put in a bucket without a feed, while another bucket has one. It is
           divided by that in a second ring, which has no feed. With `--against`, the second ring
           runs the other revision.
  writes   The CPU time of a write to a bucket with a feed. Each turn lies between two turns of the
           same write to a bucket without one, and is divided by their mean.
  drain    The callers write while nobody follows. Then one follower drains their backlog.
  delay    Puts start at a fixed rate. A change's delay runs from the return of its put to the
           return of the follower's batch. The commit lies a little before the put's return, so the
           time from the put's start is reported too.
  backlog  The follower drains a small backlog, and then one of `changes` changes. Its peak memory
           is compared between the two. Then its empty polls take turns with those of a follower of
           a new feed. All this is done again with a member down, so that no tombstone is removed.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass
from statistics import mean, median
from typing import Any, Final, NamedTuple

from benchmarks.harness import calls, machine, revisions, stores
from benchmarks.harness.cluster import Cluster, cluster
from benchmarks.harness.figures import Figure, Results, Target, progress, rounds
from benchmarks.harness.stores import Store
from dynamokv import AsyncAtomicBucket
from dynamokv.bench.child import ROOT, Child
from dynamokv.limits import MiB

FEED: Final = "search"
VALUE: Final = calls.VALUE[:100]
FILLERS: Final = 64
FILLED_KEYS: Final = 16
"""The callers and the keys that make a backlog."""

WARM_POLLS: Final = 50
TIMED_POLLS: Final = 20
"""The polls before the first turn, and those of each turn. After some polls, a follower reads the
keys that do not change from its own memory."""

_WRITES: Final = "CPU time of a write, over that in a bucket without a feed"
_PLAIN: Final = "CPU time of a put in a bucket without a feed"
_FOLLOWER: Final = "one follower"
_BACKLOG: Final = {"up": "a long backlog", "down": "a long backlog, with a member down"}
FIGURES: Final = {
    "feeds.lone": Figure(_WRITES, "a put, one caller", "x"),
    "feeds.concurrent": Figure(_WRITES, "a put, concurrent callers", "x"),
    "feeds.hot": Figure(_WRITES, "an incr of one key, concurrent callers", "x"),
    "feeds.plain.cpu": Figure(_PLAIN, "one caller", "µs"),
    "feeds.plain": Figure(_PLAIN, "over that in a ring without feeds", "x"),
    "feeds.written": Figure(_FOLLOWER, "the callers write", "changes/s"),
    "feeds.drained": Figure(_FOLLOWER, "the follower drains", "changes/s"),
    "feeds.drain": Figure(_FOLLOWER, "drained / written", "x"),
    "feeds.delay.p50": Figure(_FOLLOWER, "from a put's return to its delivery, p50", "ms"),
    "feeds.delay.p99": Figure(_FOLLOWER, "p99", "ms"),
    "feeds.delay.whole": Figure(_FOLLOWER, "p99 from the start of the put", "ms"),
    "feeds.idle": Figure(_FOLLOWER, "CPU time while it is idle", "% of a core"),
    **{
        f"feeds.{members}.{name}": Figure(group, *row)
        for members, group in _BACKLOG.items()
        for name, row in {
            "first": ("CPU time of an empty poll of a new feed", "µs"),
            "poll": ("an empty poll after the backlog, over that", "x"),
            "memory": ("the follower's peak memory with a small backlog", "MiB"),
            "growth": ("with the long one, over that", "x"),
        }.items()
    },
    "feeds.wrong": Figure("all parts", "changes that were missing, or came twice", ""),
}
TARGETS: Final = {
    "feeds.lone": Target("a put is a transaction of two keys", at_most=6),
    "feeds.concurrent": Target("concurrent puts share a commit", at_most=3),
    "feeds.hot": Target("concurrent writes of one key share a commit", at_most=8),
    "feeds.plain": Target("a bucket without a feed pays nothing", at_most=1.1),
    "feeds.drain": Target("one follower keeps up with all callers", at_least=1),
    "feeds.delay.p99": Target("a writer wakes the follower", at_most=50),
    "feeds.idle": Target("an idle follower waits on a channel", at_most=1),
    **{
        f"feeds.{members}.{name}": target
        for members in _BACKLOG
        for name, target in {
            "poll": Target("a poll walks no tombstones of delivered changes", at_most=2),
            "growth": Target("a follower holds only a batch", at_most=1.1),
        }.items()
    },
    "feeds.wrong": Target("without a fault, each change arrives once", at_most=0, required=True),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """
    writes: the calls of a concurrent turn. A lone caller makes a quarter of them.
    rate: puts a second in `delay`.
    seconds: a turn of `delay` and of `idle`.
    changes: the long backlog. The small one has a twentieth of them.
    """

    rounds: int = 3
    callers: int = 16
    writes: int = 480
    rate: int = 100
    seconds: float = 4.0
    changes: int = 100_000
    parts: Sequence[str] = ("idle", "plain", "writes", "drain", "delay", "backlog")
    revision: str = ""


FULL: Final = Counts()
QUICK: Final = Counts(rounds=1, callers=2, writes=16, rate=20, seconds=0.3, changes=200)


class _Put(NamedTuple):
    """Two times of the monotonic clock, which all processes share."""

    began: float
    returned: float


async def measure(counts: Counts, results: Results) -> None:
    if not machine.HAS_PROC:
        results.notes.append("feeds is skipped: it needs /proc")
        return
    async with cluster(3, durability="fsync") as ring:
        run = _Run(ring, await ring.client(), counts, results)
        parts = {
            "plain": run.compare_plain,
            "writes": run.compare_writes,
            "drain": run.drain,
            "delay": run.delay,
            "backlog": run.backlogs,  # last, because it kills a member
        }
        if "idle" in counts.parts:  # first, because members are busy for a while after writes
            await run.idle()
        await run.writer.run(_warm_up, 4 * counts.writes)
        for name, part in parts.items():
            if name in counts.parts:
                progress(name)
                await part()
        results.add("feeds.wrong", run.wrong)


class _Run:
    """The parts of a run. Each uses a new bucket.

    Attributes:
        wrong: by how many changes the followers' counts have differed from the writer's.
    """

    def __init__(self, ring: Cluster, writer: Child, counts: Counts, results: Results) -> None:
        self.ring = ring
        self.writer = writer
        self.counts = counts
        self.results = results
        self.wrong = 0

    async def compare_plain(self) -> None:
        counts = self.counts
        await self.writer.run(_create, "other")
        async with _ring_without_feeds(counts) as other:

            def turn(ring: Cluster, writer: Child) -> Awaitable[float]:
                return _cpu_of_writes(ring, writer, "plain", "put", 1, counts.writes // 4)

            ours = self.ring, self.writer
            await turn(*ours)  # The first write of a key costs more.
            await turn(*other)
            for _ in rounds(2 * counts.rounds + 1):
                first, *others, last = [await turn(*it) for it in (ours, other, other, ours)]
                self.results.add("feeds.plain.cpu", mean([first, last]) * calls.MICROSECONDS)
                self.results.add("feeds.plain", (first + last) / sum(others))

    async def compare_writes(self) -> None:
        counts = self.counts
        loads = {
            "lone": ("put", 1, counts.writes // 4),
            "concurrent": ("put", counts.callers, counts.writes),
            "hot": ("incr", counts.callers, counts.writes),
        }

        def turn(bucket: str, load: str) -> Awaitable[float]:
            return _cpu_of_writes(self.ring, self.writer, bucket, *loads[load])

        await self.writer.run(_create, "fed")
        for bucket, load in itertools.product(("plain", "fed"), loads):
            await turn(bucket, load)  # The first write of a key costs more.
        for load in loads:
            before = await turn("plain", load)
            for _ in rounds(2 * counts.rounds + 1):
                fed, after = await turn("fed", load), await turn("plain", load)
                self.results.add(f"feeds.{load}", fed / mean([before, after]))
                before = after

    async def drain(self) -> None:
        count = 4 * self.counts.writes
        async with self._follower("drained") as follower:
            for _ in rounds(self.counts.rounds):
                written = await self.writer.run(
                    _write, "drained", "put", self.counts.callers, count
                )
                found, seconds = await follower.run(_drain)
                self.wrong += abs(found - count)
                self.results.add("feeds.written", written)
                self.results.add("feeds.drained", found / seconds)
                self.results.add("feeds.drain", found / seconds / written)

    async def delay(self) -> None:
        counts = self.counts
        count = round(counts.rate * counts.seconds)
        async with self._follower("timely") as follower:
            for _ in rounds(counts.rounds):
                delivered, puts = await asyncio.gather(
                    follower.run(_times_of_delivery, count),
                    self.writer.run(_put_at_rate, "timely", counts.rate, count),
                )
                self.wrong += len(delivered.keys() ^ puts.keys())
                delays = [at - puts[key].returned for key, at in delivered.items()]
                wholes = [at - puts[key].began for key, at in delivered.items()]
                for name, seconds in {
                    "p50": calls.percentile(delays, 0.5),
                    "p99": calls.percentile(delays, 0.99),
                    "whole": calls.percentile(wholes, 0.99),
                }.items():
                    self.results.add(f"feeds.delay.{name}", seconds * calls.MILLISECONDS)

    async def idle(self) -> None:
        """The follower's process is a connected client in both turns."""

        async def share(job: Callable[..., Awaitable[None]]) -> float:
            before, began = _cpu_seconds(self.ring, follower), time.perf_counter()
            await follower.run(job, self.counts.seconds)
            return (_cpu_seconds(self.ring, follower) - before) / (time.perf_counter() - began)

        async with self._follower("idle") as follower:
            await follower.run(_wait, self.counts.seconds)  # The ring ends its earlier work.
            waiting = [await share(_wait) for _ in rounds(self.counts.rounds)]
            await follower.run(_close)
            without = median([await share(_sleep) for _ in rounds(self.counts.rounds)])
        self.results.add("feeds.idle", *(100 * (it - without) for it in waiting))

    async def backlogs(self) -> None:
        await self._backlog("up")
        await self.ring.stop("c", kill=True)
        await self._backlog("down")

    async def _backlog(self, name: str) -> None:
        counts, results = self.counts, self.results

        async def poll(child: Child) -> float:
            before = _cpu_seconds(self.ring, child)
            await child.run(_poll, TIMED_POLLS)
            return (_cpu_seconds(self.ring, child) - before) / TIMED_POLLS

        async def peak_bytes(count: int) -> int:
            progress(f"{count:,} changes")
            await self.writer.run(_fill, name, count)
            (found, _), peaks = await machine.with_peak_memory(
                follower.run(_drain), [follower.pid], 0.05
            )
            self.wrong += abs(found - count)
            return peaks[follower.pid]

        async with self._follower(name) as follower, self._follower(f"{name}-new") as new:
            small = await peak_bytes(counts.changes // 20)
            results.add(f"feeds.{name}.memory", small / MiB)
            results.add(f"feeds.{name}.growth", await peak_bytes(counts.changes) / small)
            await follower.run(_wait, counts.seconds / 4)
            for child in follower, new:
                await child.run(_poll, WARM_POLLS)
            for _ in rounds(2 * counts.rounds + 1):
                first, later = await poll(new), await poll(follower)
                results.add(f"feeds.{name}.first", first * calls.MICROSECONDS)
                results.add(f"feeds.{name}.poll", later / first)

    @contextlib.asynccontextmanager
    async def _follower(self, bucket: str) -> AsyncIterator[Child]:
        """A new process that follows a new feed of this bucket."""
        await self.writer.run(_create, bucket)
        follower = await self.ring.spawn(_following, self.ring.seeds, bucket)
        yield follower
        await follower.stop()


@contextlib.asynccontextmanager
async def _ring_without_feeds(counts: Counts) -> AsyncIterator[tuple[Cluster, Child]]:
    """Three further members and their client, of the other revision if there is one."""
    revision = counts.revision
    with revisions.unpacked(revision) if revision else contextlib.nullcontext(ROOT) as root:
        async with Cluster(root, durability="fsync") as ring:
            for name in "abc":
                await ring.join(name)
            writer = await ring.client()
            await writer.run(_warm_up, 4 * counts.writes)
            yield ring, writer


def _cpu_seconds(ring: Cluster, client: Child) -> float:
    return sum(machine.cpu_clocks(client.pid, *ring.pids.values()).values())


async def _cpu_of_writes(
    ring: Cluster, writer: Child, bucket: str, call: str, callers: int, count: int
) -> float:
    """The CPU seconds of each of ``count`` writes."""
    before = _cpu_seconds(ring, writer)
    await writer.run(_write, bucket, call, callers, count)
    return (_cpu_seconds(ring, writer) - before) / count


# Jobs of the writer.


async def _warm_up(store: Store, count: int) -> None:
    """Have the coordinators win their Paxos ballots, which the first write of a partition does."""
    await store.handle.regroup()
    warm = dict.fromkeys(calls.names(count), 0)
    (await store.handle.atomic("warm").batch_put(warm, timeout=60)).raise_for_errors()


async def _create(store: Store, bucket: str) -> None:
    await store.handle.atomic(bucket).create_feed(FEED)


async def _write(store: Store, bucket: str, call: str, callers: int, count: int) -> float:
    """Writes a second. No two callers share a key of ``put``, and all share that of ``incr``."""
    items: AsyncAtomicBucket[Any] = store.handle.atomic(bucket)

    def write(key: str) -> Awaitable[object]:
        return items.put(key, VALUE) if call == "put" else items.incr("hot")

    return await calls.task_throughput(write, [iter(calls.names(count))] * callers, count)


async def _fill(store: Store, bucket: str, count: int) -> None:
    """Make this many changes quickly: many callers overwrite a few keys, and share commits."""
    items, keys = store.handle.atomic(bucket), iter(calls.keys(count, among=FILLED_KEYS))
    await calls.task_throughput(lambda key: items.put(key, VALUE), [keys] * FILLERS, count)


async def _put_at_rate(store: Store, bucket: str, rate: int, count: int) -> dict[str, _Put]:
    """The put of each key."""
    items, puts, start = store.handle.atomic(bucket), {}, time.monotonic()

    async def put(key: str) -> None:
        began = time.monotonic()
        await items.put(key, VALUE)
        puts[key] = _Put(began, time.monotonic())

    async with asyncio.TaskGroup() as group:
        for number, key in enumerate(calls.names(count)):
            await asyncio.sleep(start + number / rate - time.monotonic())
            group.create_task(put(key))
    return puts


# Jobs of the follower. Their subject is an ``AsyncFollower``, a name that other revisions may lack.


@contextlib.asynccontextmanager
async def _following(seeds: Sequence[str], bucket: str) -> AsyncIterator[Any]:
    async with (
        stores.client(seeds) as store,
        store.handle.atomic(bucket).changes(FEED) as follower,
    ):
        await follower.get(0.1)  # It takes the queues.
        yield follower


async def _drain(follower: Any) -> tuple[int, float]:
    """The number of changes until the feed is empty, and the seconds that they take."""
    count, began = 0, time.perf_counter()
    while batch := await follower.get(0):
        count += sum(it.new == VALUE for it in batch)
    return count, time.perf_counter() - began


async def _times_of_delivery(follower: Any, count: int) -> dict[str, float]:
    delivered: dict[str, float] = {}
    while len(delivered) < count and (batch := await follower.get(30)):
        delivered |= dict.fromkeys([it.key for it in batch], time.monotonic())
    await follower.acknowledge()
    return delivered


async def _poll(follower: Any, count: int) -> None:
    for _ in range(count):
        await _wait(follower, 0)


async def _wait(follower: Any, seconds: float) -> None:
    calls.check(await follower.get(seconds), [])


async def _close(follower: Any) -> None:
    await follower.aclose()


async def _sleep(_: Any, seconds: float) -> None:
    await asyncio.sleep(seconds)

"""Listing, backup and restore of an idle ring of three, beside one Redis with the same keys.

The values have 1 KB and do not compress. The ring is loaded by `batch_put`. When its compactions
have ended, it is listed, backed up twice, and joined by a fourth member. The backup is restored
into a second ring. Redis runs `SCAN` with a count of 1,000, and `SAVE`.

Each speed counts all keys of the ring, so runs with different `--keys` can be compared. The client
of the join is the new member, which copies three quarters of the keys.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any, Final

import dynamokv
from benchmarks.harness import background, calls, machine, stores
from benchmarks.harness.cluster import Cluster, cluster
from benchmarks.harness.figures import Figure, Results, Target, progress
from benchmarks.harness.redis_client import has_redis, redis_client
from benchmarks.workloads.joining.dataset import BATCH, batches, load_redis, value_of
from dynamokv import backup
from dynamokv.bench.child import Child

SAMPLE: Final = 1000
"""Keys whose restored values are compared."""

STEPS: Final = {
    "load": "loading by batch_put",
    "listing": "listing",
    "backup": "backup",
    "again": "backup after no change",
    "join": "a fourth member joins",
    "restore": "restore",
}
FIGURES: Final = {
    "bulk.listing.over_redis": Figure("ratios", "listing / SCAN", "x"),
    "bulk.backup.over_redis": Figure("ratios", "backup / SAVE", "x"),
    "bulk.restore.over_load": Figure("ratios", "restore / loading by batch_put", "x"),
    "bulk.again.over_backup": Figure("ratios", "backup after no change / the first", "x"),
    "bulk.wrong": Figure("checks", "failed checks", "checks"),
    "bulk.scan.rate": Figure("Redis", "SCAN", "keys/s"),
    "bulk.save.rate": Figure("Redis", "SAVE", "keys/s"),
    **{
        f"bulk.{step}.{name}": Figure(group, label, unit)
        for step, group in STEPS.items()
        for name, label, unit in (
            ("rate", "speed", "keys/s"),
            ("cpu", "CPU time of the client for a key", "µs"),
            ("members_cpu", "CPU time of all members for a key", "µs"),
            ("memory", "peak memory of the client", "MB"),
            ("member_memory", "peak memory of the largest member", "MB"),
        )
    },
}
TARGETS: Final = {
    "bulk.listing.over_redis": Target("one owner reads a page", at_least=0.3),
    "bulk.backup.over_redis": Target("pages bring their values along", at_least=0.35),
    "bulk.restore.over_load": Target("a restore writes in batches too", at_least=1.0),
    "bulk.again.over_backup": Target("unchanged partitions are not read", at_least=10),
    "bulk.wrong": Target("each key is listed, saved and restored once", at_most=0, required=True),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    keys: int = 300_000
    members: int = 3


FULL: Final = Counts()
QUICK: Final = Counts(keys=300, members=1)


async def measure(counts: Counts, results: Results) -> None:
    async with contextlib.AsyncExitStack() as stack:
        ring = await stack.enter_async_context(cluster(counts.members))
        run, place = _Run(counts.keys, results), ring.folder / "backups"
        client = await ring.spawn(dynamokv.connect, ring.seeds)
        await run.step("load", ring, client, load, counts.keys)
        await background.wait_until_done(ring)
        await run.step("listing", ring, client, list_keys, counts.keys)
        await run.step("backup", ring, client, back_up, place, counts.keys, counts.keys)
        await run.step("again", ring, client, back_up, place, counts.keys, 0)
        await client.stop()
        newcomer = await ring.spawn(contextlib.nullcontext, ring.settings("newcomer"))
        await run.step("join", ring, newcomer, join, counts.keys)
        await newcomer.kill()
        for name in list(ring.members):
            await ring.stop(name, kill=True, wipe=True)
        if has_redis(results):
            await run.compare_with_redis(await ring.spawn(redis_client, ring.folder))
        second = await stack.enter_async_context(cluster(counts.members))
        client = await second.spawn(dynamokv.connect, second.seeds)
        await run.step("restore", second, client, restore, place, counts.keys)
        run.check("the restored ring", is_right=await client.run(has_sample, counts.keys))
    results.add("bulk.restore.over_load", run.rates["restore"] / run.rates["load"])
    results.add("bulk.again.over_backup", run.rates["again"] / run.rates["backup"])
    results.add("bulk.wrong", run.wrong)


class _Run:
    """The rates of the steps so far, and the number of their failed checks."""

    def __init__(self, keys: int, results: Results) -> None:
        self.rates: dict[str, float] = {}
        self.wrong = 0
        self._keys = keys
        self._results = results

    def check(self, what: str, *, is_right: bool) -> None:
        if not is_right:
            self.wrong += 1
            self._results.notes.append(f"wrong result: {what}")

    async def step(self, name: str, ring: Cluster, client: Child, *job: Any) -> None:
        """Run a job in the client, and record its figures."""
        progress(STEPS[name])
        members, add = list(ring.pids.values()), self._results.add
        before = machine.cpu_seconds(client.pid), machine.cpu_seconds(*members)
        (seconds, is_right), peaks = await machine.with_peak_memory(
            client.run(timed, *job), [client.pid, *members], interval=1.0
        )
        self.check(STEPS[name], is_right=is_right)
        self.rates[name] = self._keys / seconds
        add(f"bulk.{name}.rate", self.rates[name])
        if machine.HAS_PROC:
            scale = calls.MICROSECONDS / self._keys
            add(f"bulk.{name}.cpu", (machine.cpu_seconds(client.pid) - before[0]) * scale)
            add(f"bulk.{name}.members_cpu", (machine.cpu_seconds(*members) - before[1]) * scale)
            add(f"bulk.{name}.memory", peaks.pop(client.pid) / 1e6)
            add(f"bulk.{name}.member_memory", max(peaks.values()) / 1e6)

    async def compare_with_redis(self, client: Child) -> None:
        progress("Redis")
        await client.run(load_redis, self._keys)
        for ours, theirs, job in (("listing", "scan", scan), ("backup", "save", save)):
            seconds, is_right = await client.run(timed, job, self._keys)
            self.check(theirs, is_right=is_right)
            self._results.add(f"bulk.{theirs}.rate", self._keys / seconds)
            self._results.add(f"bulk.{ours}.over_redis", self.rates[ours] * seconds / self._keys)
        await client.stop()


# --- in the clients -------------------------------------------------------------------------------

Check = Callable[[], bool]
"""What a job returns: the check of its result, which is not timed."""


def timed(subject: Any, job: Callable[..., Check], *arguments: Any) -> tuple[float, bool]:
    started = time.perf_counter()
    check = job(subject, *arguments)
    return time.perf_counter() - started, check()


def _each_once(keys: Iterator[Any], count: int) -> Check:
    """Count how often each key comes, in one byte for each."""
    times = bytearray(count)
    for key in keys:
        times[int(key[len("key-") :])] += 1
    return lambda: times.count(1) == count


def load(kv: dynamokv.Client, count: int) -> Check:
    for batch in batches(count):
        kv.batch_put(batch, timeout=60).raise_for_errors()
    return lambda: True


def list_keys(kv: dynamokv.Client, count: int) -> Check:
    return _each_once(kv.keys(), count)


def back_up(kv: dynamokv.Client, place: Path, count: int, new: int) -> Check:
    made = backup.create(kv, place)
    return lambda: (made.keys, made.read) == (count, new)


def join(settings: dict[str, Any], count: int) -> Check:
    node = dynamokv.Node(config=stores.node_config(settings))
    return lambda: node.metrics()["counters"]["filled_rows"] > 0.7 * count


def restore(kv: dynamokv.Client, place: Path, count: int) -> Check:
    done = backup.restore(kv, place)
    return lambda: done.written == count


def has_sample(kv: dynamokv.Client, count: int) -> bool:
    """Whether the ring has every key once, and a sample of them with their values."""
    keys = [f"key-{number}" for number in Random(0).sample(range(count), min(count, SAMPLE))]
    return (
        dict(kv.batch_get(keys)) == {key: value_of(key) for key in keys} and list_keys(kv, count)()
    )


def scan(client: Any, count: int) -> Check:
    return _each_once(client.scan_iter(count=BATCH), count)


def save(client: Any, count: int) -> Check:
    client.save()
    return lambda: client.dbsize() == count

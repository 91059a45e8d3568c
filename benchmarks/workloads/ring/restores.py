"""One key and one bucket from a backup, against its full restore; and that against a revision's.

One member holds values of 1 KB that do not compress, in buckets with 1 %, 24 % and 75 % of them.
Each restore has a new client and an empty ring of one member. Memory is the peak of the client, so
it is compared between a quarter of the backup and all of it.

With --against REVISION, that revision also loads, backs up and restores the data. The two are
compared by the CPU time of client and member together. The run needs four times the data on disk.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any, Final, NamedTuple

import dynamokv
from benchmarks.harness import background, calls, machine, revisions
from benchmarks.harness.cluster import Cluster
from benchmarks.harness.figures import Figure, Results, Target, progress
from dynamokv import backup
from dynamokv.bench.child import ROOT, Processes

VALUE_BYTES: Final = 1000
BATCH: Final = 1000
PERCENTS: Final = {"small": 1, "quarter": 24, "rest": 75}

GROUP: Final = "parts of a backup"
FIGURES: Final = {
    "restores.backup": Figure(GROUP, "full backup", "s"),
    "restores.all": Figure(GROUP, "full restore", "s"),
    "restores.key": Figure(GROUP, "reading one key / full restore", "x"),
    "restores.bucket": Figure(GROUP, "restoring a bucket with 1 % / full restore", "x"),
    "restores.memory": Figure(GROUP, "peak memory of a full restore", "MB"),
    "restores.growth": Figure(GROUP, "that / the peak for a quarter of the keys", "x"),
    "restores.backup.against": Figure(GROUP, "CPU time of the backup / the other revision's", "x"),
    "restores.all.against": Figure(GROUP, "CPU time of the restore / the other revision's", "x"),
}
_SAME: Final = Target("selections cost a full run nothing", at_most=1.05)
TARGETS: Final = {
    "restores.key": Target("only one data frame is read", at_most=1 / 20),
    "restores.bucket": Target("only the frames of the bucket are read", at_most=1 / 5),
    "restores.growth": Target("the keys are streamed", at_most=1.2),
    "restores.backup.against": _SAME,
    "restores.all.against": _SAME,
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    megabytes: int = 1000
    revision: str = ""

    def keys_in(self, *buckets: str) -> int:
        percent = sum(PERCENTS[it] for it in buckets)
        return self.megabytes * 1_000_000 // VALUE_BYTES * percent // 100


FULL: Final = Counts()
QUICK: Final = Counts(megabytes=1)


class Cost(NamedTuple):
    """What one job of a client has taken."""

    seconds: float
    cpu_seconds: float
    megabytes: float


async def measure(counts: Counts, results: Results) -> None:
    async with Processes() as stack:
        place = stack.folder / "backup"
        saved = await _back_up(ROOT, place, counts)
        whole = await _in_new_ring(ROOT, _restore, place, counts, [])
        quarter = await _in_new_ring(ROOT, _restore, place, counts, ["small", "quarter"])
        small = await _in_new_ring(ROOT, _restore, place, counts, ["small"])
        one = await _in_new_ring(ROOT, _read_key, place)
        if counts.revision:
            root = stack.enter_context(revisions.unpacked(counts.revision))
            theirs = await _back_up(root, place := stack.folder / "theirs", counts)
            results.add("restores.backup.against", saved.cpu_seconds / theirs.cpu_seconds)
            theirs = await _in_new_ring(root, _restore, place, counts, [])
            results.add("restores.all.against", whole.cpu_seconds / theirs.cpu_seconds)
    results.add("restores.backup", saved.seconds)
    results.add("restores.all", whole.seconds)
    results.add("restores.key", one.seconds / whole.seconds)
    results.add("restores.bucket", small.seconds / whole.seconds)
    results.add("restores.memory", whole.megabytes)
    results.add("restores.growth", whole.megabytes / quarter.megabytes)


async def _back_up(root: Path, place: Path, counts: Counts) -> Cost:
    async with Cluster(root) as ring:
        await ring.join("a")
        await _cost_of(ring, _load, counts)
        await background.wait_until_done(ring)
        return await _cost_of(ring, backup.create, place)


async def _in_new_ring(root: Path, job: Callable[..., object], *arguments: Any) -> Cost:
    async with Cluster(root) as ring:
        await ring.join("a")
        return await _cost_of(ring, job, *arguments)


async def _cost_of(ring: Cluster, job: Callable[..., object], *arguments: Any) -> Cost:
    progress(job.__name__.strip("_"))
    client = await ring.spawn(dynamokv.connect, ring.seeds)
    await client.run(_warm_up)
    pids = client.pid, *ring.pids.values()
    began, cpu_before = time.perf_counter(), _cpu_seconds(pids)
    _, peaks = await machine.with_peak_memory(client.run(job, *arguments), pids, interval=0.05)
    seconds, cpu_seconds = time.perf_counter() - began, _cpu_seconds(pids) - cpu_before
    return Cost(seconds, cpu_seconds, peaks[client.pid] / 1e6)


def _cpu_seconds(pids: Iterable[int]) -> float:
    """With the threads that have ended: a restore has one for each batch."""
    return sum(map(machine.family_cpu_seconds, pids))


# In children.


def _warm_up(kv: dynamokv.Client) -> None:
    """Import this module, and reach the member."""
    kv.get("any")


def _value(number: int) -> bytes:
    return Random(number).randbytes(VALUE_BYTES)


def _load(kv: dynamokv.Client, counts: Counts) -> None:
    for bucket in PERCENTS:
        numbers = range(counts.keys_in(bucket))
        for start in numbers[::BATCH]:
            items = {f"key-{it}": _value(it) for it in numbers[start : start + BATCH]}
            kv.bucket(bucket).batch_put(items, timeout=60).raise_for_errors()


def _restore(kv: dynamokv.Client, place: Path, counts: Counts, buckets: list[str]) -> None:
    """Restore these buckets; without any, all keys."""
    done = backup.restore(kv, place, bucket=buckets) if buckets else backup.restore(kv, place)
    calls.check(done.written, counts.keys_in(*buckets or PERCENTS))


def _read_key(_: dynamokv.Client, place: Path) -> None:
    """A ninth of the bucket's keys begin with this one, which the search has to pass."""
    with backup.read(place) as saved:
        calls.check(saved.bucket("rest")["key-1"], _value(1))

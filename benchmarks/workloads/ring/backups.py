"""A backup of atomic data under load, its restore, and a backup that dies in its pause.

Three members hold accounts, and large values that make up the size. At steady rates, a client moves
money between accounts by transactions, and puts small atomic keys. A full backup runs beside that
load, with its default settings. A second one is killed while the members pause their commits for
its snapshot. At the end, the first is restored into one new member, which must have the exact sum.

With --against REVISION, members of that revision load the data and are backed up first. This one
then opens their directories. The run needs eight times the data on disk.
"""

from __future__ import annotations

import asyncio
import itertools
import random
import shutil
import signal
import time
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, NamedTuple
from unittest import mock

import dynamokv
from benchmarks.harness import background, calls, revisions, stores
from benchmarks.harness.cluster import Cluster, cluster, free_ports
from benchmarks.harness.figures import Figure, Results, Target, progress
from dynamokv import DistributedKVStore, DynamoKVError, backup
from dynamokv.bench.child import ROOT, Child, ChildFailed, Processes
from dynamokv.wire.messages import snapshots

MB: Final = 1_000_000
LARGE_BYTES: Final = MB // 4
LOADERS: Final = 8
BALANCE: Final = 100
DISK_FACTOR: Final = 8
"""Three copies with room for their compactions, and two backups."""

GROUP: Final = "a backup under load"
FIGURES: Final = {
    "backups.seconds": Figure(GROUP, "duration", "s"),
    "backups.seconds.against": Figure(GROUP, "duration / the other revision's", "x"),
    "backups.put": Figure(GROUP, "p99 of atomic puts", "ms"),
    "backups.put.against": Figure(GROUP, "p99 of atomic puts / the other revision's", "x"),
    "backups.transfer": Figure(GROUP, "p99 of transfers", "ms"),
    "backups.transfer.against": Figure(GROUP, "p99 of transfers / the other revision's", "x"),
    "backups.killed": Figure(GROUP, "longest put, if the backup is killed in its pause", "ms"),
    "backups.calls": Figure(GROUP, "calls of the load", ""),
    "backups.failed": Figure(GROUP, "of which failed", ""),
    "backups.restore": Figure(GROUP, "restore into one member", "s"),
    "backups.sum.wrong": Figure(GROUP, "error of the restored sum", ""),
    "backups.values.wrong": Figure(GROUP, "large values that are not restored", ""),
}
_WRITES: Final = Target("a snapshot costs a write one small image", at_most=1.3)
TARGETS: Final = {
    "backups.seconds.against": Target("a snapshot reads each value once", at_most=1.5),
    "backups.put.against": _WRITES,
    "backups.transfer.against": _WRITES,
    "backups.killed": Target("a pause ends by itself", at_most=1000),
    "backups.failed": Target("a backup ends no write", at_most=0, required=True),
    "backups.sum.wrong": Target("atomic keys are of one instant", at_most=0, required=True),
    "backups.values.wrong": Target("a backup has every key", at_most=0, required=True),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """Each member holds `megabytes` in large values, and `accounts` accounts. The load makes `puts`
    and `transfers` a second. It runs for `margin` seconds before a backup, and after a killed one.
    """

    megabytes: int = 2000
    accounts: int = 1000
    puts: int = 50
    transfers: int = 10
    margin: float = 2.0
    revision: str = ""

    @property
    def large_values(self) -> int:
        return self.megabytes * MB // LARGE_BYTES


FULL: Final = Counts()
QUICK: Final = Counts(megabytes=2, accounts=100, puts=10, transfers=4, margin=0.5)


class Observed(NamedTuple):
    """The latencies of each kind of call, in milliseconds, and the count of each error's text."""

    latencies: defaultdict[str, list[float]]
    errors: Counter[str]


class Bank:
    """The load. Each call starts when it is due, whether or not earlier ones have ended."""

    def __init__(self, kv: DistributedKVStore, counts: Counts) -> None:
        self._kv, self._counts, self._random = kv, counts, random.Random(0)
        self._accounts, self._notes = kv.atomic("accounts"), kv.atomic("notes")
        self._observed = Observed(defaultdict(list), Counter())
        self._running: set[asyncio.Task[None]] = set()

    async def take(self) -> Observed:
        """Wait for the calls under way, and return what has ended since the last time."""
        await asyncio.gather(*self._running)
        observed, self._observed = self._observed, Observed(defaultdict(list), Counter())
        return observed

    async def offer(self, call: Callable[[], Awaitable[object]], rate: int) -> None:
        for due in itertools.count(time.perf_counter(), 1 / rate):
            await asyncio.sleep(due - time.perf_counter())
            self._running.add(task := asyncio.create_task(self._timed(call, due)))
            task.add_done_callback(self._running.discard)

    async def put(self) -> None:
        """The key is new, so each put needs an image."""
        await self._notes.put(str(time.time_ns()), calls.VALUE)

    async def transfer(self) -> None:
        source, target = map(str, self._random.sample(range(self._counts.accounts), 2))
        amount = self._random.randint(1, BALANCE)

        async def move(tx: Any) -> None:
            await tx[self._accounts].decr(source, amount)
            await tx[self._accounts].incr(target, amount)

        await self._kv.transact(move)

    async def _timed(self, call: Callable[[], Awaitable[object]], due: float) -> None:
        try:
            await call()
        except DynamoKVError as error:
            self._observed.errors[str(error)] += 1
        self._observed.latencies[call.__name__].append(1000 * (time.perf_counter() - due))


async def measure(counts: Counts, results: Results) -> None:
    async with Processes() as stack:
        folder, target = stack.folder / "members", stack.folder / "backup"
        needed = DISK_FACTOR * counts.megabytes
        if shutil.disk_usage(stack.folder).free < needed * MB:
            raise SystemExit(f"{stack.folder} needs {needed:,} MB: set TMPDIR or --megabytes")
        addresses, theirs = [f"127.0.0.1:{port}" for port in free_ports(3)], dict[str, float]()
        if counts.revision:
            root = stack.enter_context(revisions.unpacked(counts.revision))
            async with _ring(root, folder, addresses, counts) as ring:
                theirs, _ = await _back_up(ring, ring.folder / "backup", counts)
        async with _ring(ROOT, folder, addresses, counts) as ring:
            ours, during = await _back_up(ring, target, counts)
            after = await _kill_in_pause(ring, counts)
        for name, value in ours.items():
            results.add(f"backups.{name}", value)
            if theirs:
                results.add(f"backups.{name}.against", value / theirs[name])
        errors = during.errors + after.errors
        results.add("backups.killed", max(after.latencies["put"]))
        latencies = *during.latencies.values(), *after.latencies.values()
        results.add("backups.calls", sum(map(len, latencies)))
        results.add("backups.failed", errors.total())
        results.notes += [f"{count} calls failed: {it}" for it, count in errors.most_common(5)]
        shutil.rmtree(folder)
        progress("restoring")
        async with cluster(1, blocking=True) as ring:
            seconds, total, values = await ring.members["a"].run(_restore, target)
    results.add("backups.restore", seconds)
    results.add("backups.sum.wrong", abs(total - counts.accounts * BALANCE))
    results.add("backups.values.wrong", abs(values - counts.large_values))


@asynccontextmanager
async def _ring(
    root: Path, folder: Path, addresses: Sequence[str], counts: Counts
) -> AsyncIterator[Cluster]:
    """A settled ring of the package in ``root``. If ``folder`` is new, the data is loaded first."""
    async with Cluster(root) as ring:
        joins = [
            ring.join(name, address=address, data_dir=folder / name)
            for name, address in zip("abc", addresses, strict=True)
        ]
        if await asyncio.to_thread(folder.exists):
            await asyncio.gather(*joins)
        else:
            for join in joins:
                await join
            progress(f"loading {counts.megabytes:,} MB")
            await (await ring.client()).run(_fill, counts)
        await background.wait_until_done(ring)
        yield ring


async def _back_up(
    ring: Cluster, target: Path, counts: Counts
) -> tuple[dict[str, float], Observed]:
    """The figures that are compared between revisions, and what the load has observed."""
    progress("backing up")
    client, load = await _client_and_load(ring, counts)
    began = time.perf_counter()
    await client.run(_create, target)
    figures = {"seconds": time.perf_counter() - began}
    await asyncio.sleep(1 / counts.transfers)  # so that even a tiny backup has a transfer
    observed = await load.run(Bank.take)
    await load.stop()
    for call in ("put", "transfer"):
        figures[call] = calls.percentile(observed.latencies[call], 0.99)
    progress(
        "{seconds:.1f} s; p99: puts {put:.1f} ms, transfers {transfer:.1f} ms".format(**figures)
    )
    return figures, observed


async def _kill_in_pause(ring: Cluster, counts: Counts) -> Observed:
    progress("killing a backup")
    client, load = await _client_and_load(ring, counts)
    paused = ring.folder / "paused"
    with suppress(ChildFailed):
        await client.run(_die_in_pause, ring.folder / "killed", paused)
    calls.check(paused.exists(), True)
    await asyncio.sleep(counts.margin)
    return await load.run(Bank.take)


async def _client_and_load(ring: Cluster, counts: Counts) -> tuple[Child, Child]:
    """A blocking client, and a ``Bank`` that has warmed up."""
    client = await ring.spawn(dynamokv.connect, ring.seeds)
    load = await ring.spawn(_bank, ring.seeds, counts)
    await asyncio.sleep(counts.margin)
    await load.run(Bank.take)
    return client, load


# In children.


@asynccontextmanager
async def _bank(seeds: Sequence[str], counts: Counts) -> AsyncIterator[Bank]:
    async with stores.client(seeds) as store:
        bank = Bank(store.handle, counts)
        offers = asyncio.gather(
            bank.offer(bank.put, counts.puts), bank.offer(bank.transfer, counts.transfers)
        )
        yield bank
        offers.cancel()
        await bank.take()


async def _fill(store: stores.Store, counts: Counts) -> None:
    balances = dict.fromkeys(map(str, range(counts.accounts)), BALANCE)
    (await store.handle.atomic("accounts").batch_put(balances)).raise_for_errors()
    large, numbers = store.handle.atomic("large"), iter(range(counts.large_values))

    async def load() -> None:
        for number in numbers:
            await large.put(str(number), random.Random(number).randbytes(LARGE_BYTES), timeout=60)

    await asyncio.gather(*(load() for _ in range(LOADERS)))


def _create(kv: Any, target: Path) -> None:
    """A backup that fell back to reading without a snapshot would give the wrong figures."""
    calls.check(backup.create(kv, target).consistent, True)


def _die_in_pause(kv: Any, target: Path, paused: Path) -> None:
    """Begin a backup, and kill this process when it is about to resume the first member."""

    def request_or_die(*fields: Any, **named: Any) -> snapshots.SnapshotRequest:
        request = snapshots.SnapshotRequest(*fields, **named)
        if request.step == snapshots.SnapshotStep.RESUME:
            paused.touch()
            signal.raise_signal(signal.SIGKILL)
        return request

    with mock.patch("dynamokv.bulk.snapshot.SnapshotRequest", request_or_die):
        backup.create(kv, target)


def _restore(node: dynamokv.Node, target: Path) -> tuple[float, int, int]:
    """The duration, the sum of the accounts, and the number of large values."""
    began = time.perf_counter()
    backup.restore(node, target)
    seconds = time.perf_counter() - began
    total = sum(balance for _, balance in node.atomic("accounts").items())
    return seconds, total, sum(1 for _ in node.atomic("large"))

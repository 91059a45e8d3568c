"""What atomic items, transactions and indexes cost, against an atomic put and against etcd.

One asyncio client calls members with the default settings, which include fsync.

  cpu      The CPU time of the client and all members. Each kind of call takes a turn between two
           turns of atomic puts, and is divided by their mean. Values have 100 bytes, and no two
           callers share a key. A transfer reads and writes two keys. An indexed put either keeps
           its index entry, or moves it, which changes three keys. A put with a `request` id also
           stores its receipt.
  commits  Transfers a second between random accounts, in three members and in three etcd servers.
           etcd reads both accounts in one request, and writes them in a second one if their
           revisions are unchanged. Both stores repeat a transfer until it commits.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import itertools
import random
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

import dynamokv
from benchmarks.harness import calls, machine, servers
from benchmarks.harness.cluster import Cluster, cluster
from benchmarks.harness.figures import Figure, Results, Target, progress, rounds
from benchmarks.harness.network import Network
from benchmarks.workloads.ycsb.deployments import BATCH_RECORDS, OURS
from benchmarks.workloads.ycsb.peers import PEERS, etcd_connection
from dynamokv import AsyncAtomicBucket, DistributedKVStore, Overloaded
from dynamokv.bench.load import Call

VALUE_BYTES: Final = 100
SIZES: Final = ("3", "6")
LOADS: Final = {"concurrent": "concurrent callers", "lone": "one caller"}
INDEXES: Final[dict[str, dynamokv.Index[Any]]] = {
    "kept": dynamokv.Index("size", len),
    "moved": dynamokv.Index("number", int),
}
"""By bucket. A put keeps the entry of the first, and moves that of the second."""

KINDS: Final = {
    "item": ("an item's put", Target("an item is an atomic key", at_most=1.1)),
    "named": ("a put with request=", Target("it changes two keys", at_most=9)),
    "transfer": ("a transfer", Target("batching should hide its two reads", at_most=5)),
    "keeping": ("a put that keeps its entry", Target("it changes one key", at_most=7)),
    "moving": ("a put that moves its entry", Target("batching should hide its read", at_most=7)),
}
CPU_ROWS: Final = {"put": ("an atomic put", "µs")} | {
    kind: (f"{label} / an atomic put", "x") for kind, (label, _) in KINDS.items()
}
COMMIT_ROWS: Final = {
    OURS: (OURS, "ops/s"),
    "etcd": ("etcd", "ops/s"),
    "etcd.ratio": (f"{OURS} / etcd", "x"),
}
FIGURES: Final = {
    f"transactions.cpu.{size}.{load}.{name}": Figure(f"CPU time, {size} members, {title}", *row)
    for size in SIZES
    for load, title in LOADS.items()
    for name, row in CPU_ROWS.items()
} | {
    f"transactions.{among}.{name}": Figure(f"commits among {among} accounts", *row)
    for among in ("few", "many")
    for name, row in COMMIT_ROWS.items()
}
TARGETS: Final = {
    f"transactions.cpu.{size}.{load}.{kind}": KINDS[kind][1]
    for size, load, kind in itertools.product(SIZES, LOADS, KINDS)
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """
    keys: the calls of a concurrent turn of `cpu`. A lone caller makes an eighth of them.
    seconds: a turn of `commits`.
    few, many: the accounts of `commits`.
    """

    rounds: int = 3
    callers: int = 16
    keys: int = 96
    seconds: float = 0.7
    few: int = 10
    many: int = 10_000
    members: Sequence[str] = SIZES
    parts: Sequence[str] = ("cpu", "commits")


FULL: Final = Counts()
QUICK: Final = Counts(rounds=1, callers=2, keys=16, seconds=0.1, many=50)


class Bank(NamedTuple):
    """The calls of a store for accounts, which open with a balance of 0."""

    open: Callable[[Sequence[str]], Awaitable[None]]
    transfer: Callable[[str, str], Awaitable[None]]
    total: Callable[[Sequence[str]], Awaitable[int]]


async def measure(counts: Counts, results: Results) -> None:
    for size in counts.members if "cpu" in counts.parts and machine.HAS_PROC else ():
        progress(f"joining {size} members")
        async with cluster(int(size), durability="fsync") as ring:
            await _compare_cpu(ring, counts, results)
    if "commits" in counts.parts:
        async with cluster(3, durability="fsync") as ring:
            banks = {OURS: _our_bank(await ring.client_here())}
            if missing := servers.missing("etcd"):
                results.notes.append(f"etcd is skipped: {missing}")
            else:
                port = await PEERS["etcd"].start(ring, Network(ring))
                banks["etcd"] = await ring.enter_async_context(_etcd_bank(port))
            for among in "few", "many":
                await _compare_commits(banks, among, counts, results)


async def _compare_cpu(ring: Cluster, counts: Counts, results: Results) -> None:
    def cpu_seconds() -> float:
        return time.process_time() + machine.cpu_seconds(*ring.pids.values())

    async def turn(kind: str, load: str) -> float:
        callers, count = (1, counts.keys // 8) if load == "lone" else (counts.callers, counts.keys)
        keys, before = random.sample(calls.names(counts.keys), count), cpu_seconds()
        await calls.task_throughput(
            functools.partial(_retried, named[kind]), [iter(keys)] * callers, count
        )
        return (cpu_seconds() - before) / count

    await (kv := await ring.client_here()).regroup()
    for name, index in INDEXES.items():
        await kv.atomic(name, indexes=[index]).create_index(index)
    named = calls_of(kv)
    for kind in named:
        await turn(kind, "concurrent")  # The first write of a key costs more.
    for _ in rounds(counts.rounds):
        await results.turns.next()
        for load in LOADS:
            group, puts = f"transactions.cpu.{len(ring.members)}.{load}", [await turn("put", load)]
            for kind in KINDS:
                seconds = await turn(kind, load)
                puts.append(await turn("put", load))
                results.add(f"{group}.{kind}", 2 * seconds / sum(puts[-2:]))
            results.add(f"{group}.put", sum(puts) / len(puts) * calls.MICROSECONDS)


def calls_of(kv: DistributedKVStore) -> dict[str, Call]:
    """The atomic put and the ``KINDS``, each as a function of a key."""
    plain, accounts, numbers = kv.atomic("plain"), kv.atomic("accounts"), itertools.count()
    items = functools.cache(kv.atomic("items").ordered)
    kept, moved = (kv.atomic(name, indexes=[index]) for name, index in INDEXES.items())
    return {
        "put": lambda key: plain.put(key, _value(next(numbers))),
        "item": lambda key: items(key).put("item", _value(next(numbers))),
        "named": lambda key: plain.put(key, _value(it := next(numbers)), request=f"put {it}"),
        "transfer": lambda key: kv.transact(_transfer, accounts, key, f"{key}-savings"),
        "keeping": lambda key: kept.put(key, _value(next(numbers))),
        "moving": lambda key: moved.put(key, _value(next(numbers))),
    }


def _value(number: int) -> bytes:
    return b"%*d" % (VALUE_BYTES, number)


async def _transfer(
    tx: dynamokv.AsyncTransaction, bucket: AsyncAtomicBucket[Any], payer: str, payee: str
) -> None:
    accounts = tx[bucket]
    found = await accounts.batch_get([payer, payee], default=0)
    await accounts.put(payer, _value(int(found[payer]) - 1))
    await accounts.put(payee, _value(int(found[payee]) + 1))


async def _compare_commits(
    banks: dict[str, Bank], among: str, counts: Counts, results: Results
) -> None:
    names = calls.names(getattr(counts, among), among)
    batches = [names[at : at + BATCH_RECORDS] for at in range(0, len(names), BATCH_RECORDS)]
    progress(f"opening {len(names):,} accounts")
    for bank, batch in itertools.product(banks.values(), batches):
        await bank.open(batch)
    for _ in rounds(counts.rounds):
        await results.turns.next()
        rates = {store: await _commit_rate(bank, names, counts) for store, bank in banks.items()}
        if "etcd" in rates:
            rates["etcd.ratio"] = rates[OURS] / rates["etcd"]
        for name, rate in rates.items():
            results.add(f"transactions.{among}.{name}", rate)
    for bank in banks.values():
        calls.check(sum([await bank.total(batch) for batch in batches]), 0)


async def _commit_rate(bank: Bank, names: Sequence[str], counts: Counts) -> float:
    async def caller() -> int:
        commits = 0
        while not commits or time.perf_counter() < began + counts.seconds:
            await bank.transfer(*random.sample(names, 2))
            commits += 1
        return commits

    began = time.perf_counter()
    commits = await asyncio.gather(*(caller() for _ in range(counts.callers)))
    return sum(commits) / (time.perf_counter() - began)


def _our_bank(kv: DistributedKVStore) -> Bank:
    async def open_all(names: Sequence[str]) -> None:
        (await accounts.batch_put(dict.fromkeys(names, _value(0)))).raise_for_errors()

    async def transfer(payer: str, payee: str) -> None:
        await kv.transact(_transfer, accounts, payer, payee)

    async def total(names: Sequence[str]) -> int:
        found = await accounts.batch_get(names)
        found.raise_for_errors()
        return sum(map(int, found.values()))

    accounts: AsyncAtomicBucket[Any] = kv.atomic("accounts")
    steps: list[Callable[..., Awaitable[Any]]] = [open_all, transfer, total]
    return Bank(*(functools.partial(_retried, it) for it in steps))


async def _retried(call: Callable[..., Awaitable[Any]], *arguments: object) -> Any:
    """On a busy machine, members shed requests."""
    for _ in range(calls.PUT_ATTEMPTS):
        with contextlib.suppress(Overloaded):
            return await call(*arguments)
        await asyncio.sleep(calls.BACKOFF_SECONDS)
    return await call(*arguments)


@contextlib.asynccontextmanager
async def _etcd_bank(port: int) -> AsyncIterator[Bank]:
    async def open_all(names: Sequence[str]) -> None:
        await client.transaction([], [steps.put(it.encode(), _value(0)) for it in names], [])

    async def read(names: Sequence[str]) -> list[Any]:
        _, found = await client.transaction([], [steps.get(it.encode()) for it in names], [])
        return [account for [(_, account)] in found]

    async def transfer(*names: str) -> None:
        has_committed = False
        while not has_committed:
            found = [*zip(await read(names), (-1, 1), strict=True)]
            unchanged = [steps.mod(it.key) == it.mod_revision for it, _ in found]
            puts = [steps.put(it.key, _value(int(it.value) + amount)) for it, amount in found]
            has_committed, _ = await client.transaction(unchanged, puts, [])

    async def total(names: Sequence[str]) -> int:
        return sum(int(it.value) for it in await read(names))

    async with etcd_connection(port) as client:
        steps = client.transactions
        yield Bank(open_all, transfer, total)

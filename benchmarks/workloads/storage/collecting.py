"""What a trickle of expiries costs beside little and beside ten times as much other data, and how
long it takes to list a few keys among many deleted ones.

Two rings run at the same time, so that both meet the same noise. Each holds documents that nobody
touches, and gets sessions that expire, in the same bucket and between the documents' keys. Half
of the documents expire in a year. The members are restarted after the documents are written, so
that these are in SSTables. Their small caches stand for a store that exceeds the memory.

Bytes are those that the members' stores return, with keys. The scrub, which verifies one partition
every `tree_check_interval` whether anything has changed or not, is turned off.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from benchmarks.harness import calls, machine
from benchmarks.harness.cluster import Cluster, cluster
from benchmarks.harness.figures import Figure, Results, Target, progress
from dynamokv import DistributedKVStore, Node
from dynamokv.bench.load import Load
from dynamokv.limits import MiB
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.options import LSMOptions

TRICKLE: Final = "sessions expire beside other data; all members together"
LISTING: Final = "a client lists a few keys among many deleted ones"
SIZES: Final = {"small": 1, "large": 10}
DOCUMENT_BYTES: Final = 2000
YEAR: Final = 365 * 86_400
LIVE_KEYS: Final = 10

FIGURES: Final = {
    **{
        f"collecting.{size}.{what}": Figure(TRICKLE, f"{size} store, {text}", unit)
        for size in SIZES
        for what, text, unit in (
            ("rows", "collected", "rows"),
            ("read", "read", "KB/s"),
            ("cpu", "CPU time", "ms/s"),
        )
    },
    "collecting.ratio.read": Figure(TRICKLE, "bytes read, large / small", "x"),
    "collecting.ratio.cpu": Figure(TRICKLE, "CPU time, large / small", "x"),
    "collecting.list.alone": Figure(LISTING, "before the others are written", "ms"),
    "collecting.list.live": Figure(LISTING, "while the others exist, with those", "ms"),
    "collecting.list.dead": Figure(LISTING, "after the others are deleted", "ms"),
    "collecting.list.wrong": Figure(LISTING, "wrong listings", "listings"),
}
TARGETS: Final = {
    **dict.fromkeys(
        ("collecting.ratio.read", "collecting.ratio.cpu"),
        Target("ten times the other data costs little more", at_most=1.5),
    ),
    "collecting.list.wrong": Target("exactly the live keys are listed", at_most=0, required=True),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """The small store has `documents`. Sessions come at `rate` a second, live for `grace` seconds,
    and are collected `grace` later. They are measured for `seconds`, after half as many."""

    documents: int = 5000
    rate: int = 25
    grace: float = 3.0
    seconds: float = 20.0
    deleted: int = 100_000
    members: int = 1


FULL: Final = Counts()
QUICK: Final = Counts(documents=50, rate=100, grace=0.1, seconds=1.0, deleted=200)


class MeteredEngine(LSMEngine):
    """Counts the bytes that it returns, for the only member of its process."""

    read_bytes = 0

    def get(self, key: bytes) -> bytes | None:
        value = super().get(key)
        MeteredEngine.read_bytes += len(key) + len(value or b"")
        return value

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        return map(_counted, super().scan(start, end))


def _counted(row: tuple[bytes, bytes]) -> tuple[bytes, bytes]:
    MeteredEngine.read_bytes += len(row[0]) + len(row[1])
    return row


def metered_engine(directory: Path) -> MeteredEngine:
    return MeteredEngine(directory, LSMOptions(memtable_bytes=8 * MiB, cache_bytes=8 * MiB))


def rows_and_bytes(node: Node) -> tuple[int, int]:
    return node.metrics()["counters"].get("collected", 0), MeteredEngine.read_bytes


async def measure(counts: Counts, results: Results) -> None:
    async with contextlib.AsyncExitStack() as stack:
        rings = [
            await stack.enter_async_context(_filled(counts, counts.documents * factor))
            for factor in SIZES.values()
        ]
        progress("sessions expire")
        costs = await asyncio.gather(*(_trickle(ring, counts, results) for ring in rings))
    for size, (rows, read_bytes, cpu) in zip(SIZES, costs, strict=True):
        results.add(f"collecting.{size}.rows", rows)
        results.add(f"collecting.{size}.read", read_bytes / 1000 / counts.seconds)
        results.add(f"collecting.{size}.cpu", cpu * 1000 / counts.seconds)
    (_, small_bytes, small_cpu), (_, large_bytes, large_cpu) = costs
    results.add("collecting.ratio.read", large_bytes / small_bytes)
    results.add("collecting.ratio.cpu", large_cpu / small_cpu if small_cpu else 0.0)
    await _list_among_deleted(counts, results)


@contextlib.asynccontextmanager
async def _filled(counts: Counts, documents: int) -> AsyncIterator[Cluster]:
    settings: dict[str, Any] = {"tombstone_grace": counts.grace, "tree_check_interval": 86_400}
    async with cluster(counts.members, blocking=True, engine=metered_engine, **settings) as ring:
        progress(f"writing {documents:,} documents")
        async with DistributedKVStore(nodes=ring.seeds) as store:
            for ttl in (None, YEAR):
                half = ((_random_key(), os.urandom(DOCUMENT_BYTES)) for _ in range(documents // 2))
                await calls.put_all(store, half, 250, ttl)
        for name in list(ring.members):
            address = await ring.stop(name)
            await ring.join(name, blocking=True, address=address)
        yield ring


async def _trickle(ring: Cluster, counts: Counts, results: Results) -> list[float]:
    """The rows that were collected, the bytes that were read, and the seconds of CPU time."""
    store = await ring.client_here()
    load = Load({"put": lambda key: store.put(key, b"ada", ttl=counts.grace)}, _random_key)

    async def totals_after(seconds: float) -> list[float]:
        results.notes += (await load.offer(counts.rate, seconds)).error_lines()
        found = [await member.run(rows_and_bytes) for member in ring.members.values()]
        return [*map(sum, zip(*found, strict=True)), machine.cpu_seconds(*ring.pids.values())]

    before, after = await totals_after(counts.seconds / 2), await totals_after(counts.seconds)
    return [last - first for first, last in zip(before, after, strict=True)]


def _random_key() -> str:
    return os.urandom(8).hex()


async def _list_among_deleted(counts: Counts, results: Results) -> None:
    live, others = calls.names(LIVE_KEYS, "live"), calls.names(counts.deleted, "job")
    async with cluster(counts.members, blocking=True, tombstone_grace=3600) as ring:
        store, wrong = await ring.client_here(), list[bool]()

        async def list_keys(figure: str, expected: set[str]) -> None:
            # The writes have lowered the background rate, which listings share.
            await asyncio.sleep(counts.grace)
            for _ in range(5):
                began = time.perf_counter()
                listed = [key async for key in store.keys("")]
                results.add(f"collecting.list.{figure}", (time.perf_counter() - began) * 1000)
                wrong.append(set(listed) != expected)

        await calls.put_all(store, ((name, b"v") for name in live), 4096)
        await list_keys("alone", {*live})
        await calls.put_all(store, ((name, b"v") for name in others), 4096)
        await list_keys("live", {*live, *others})
        for first in range(0, len(others), 1000):
            (await store.batch_delete(others[first : first + 1000])).raise_for_errors()
        await list_keys("dead", {*live})
    results.add("collecting.list.wrong", sum(wrong))

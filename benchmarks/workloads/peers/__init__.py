"""dynamokv against other stores that a Python program could use.

Member a of a ring makes dynamokv's calls, and a separate process makes the other store's calls
with the same timing code. The two take turns of tens of milliseconds and are compared within a
round, so that noise affects both. Only one other store runs at a time. Stores that are not
installed are skipped and listed. A ratio above 1 means that dynamokv is faster.

These are peak rates: the 1,000 keys stay in memory. Read leases are off, so a get at QUORUM asks a
quorum. See also the workloads `sustained` and `leases`.
"""

from __future__ import annotations

import contextlib
import importlib.util
import itertools
import re
import shutil
import subprocess
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from importlib import metadata
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

from benchmarks.harness import page, servers, stores
from benchmarks.harness.child import Child, Processes
from benchmarks.harness.cluster import cluster
from benchmarks.harness.figures import Figure, Results, Rows, Target, progress
from benchmarks.harness.report import shown
from benchmarks.workloads.peers import others


class Comparison(NamedTuple):
    """One call that both stores make.

    Attributes:
        call: its name in ``Store.calls``.
        label: what dynamokv does, and after a slash what the other store does, if that differs.
        alone: compare the p50 of sequential calls, instead of the throughput of 64 callers.
        calls: the calls in one turn.
        on_page: docs/reference/performance.md shows it.
    """

    call: str
    label: str
    alone: bool
    calls: int
    on_page: bool = True

    def name(self, peer: str) -> str:
        """The beginning of the names of its figures."""
        return f"peers.{peer}.{self.call}{'.alone' if self.alone else ''}"


@dataclass(frozen=True, slots=True)
class Peer:
    """Another store.

    Attributes:
        persistence: where a write is when it is acknowledged.
        durability: the closest setting of dynamokv.
        package: the import name of its client.
        program, debian: its server, if it has one, and the Debian package with that server.
    """

    title: str
    opener: Callable[[Path], contextlib.AbstractAsyncContextManager[stores.Store]]
    persistence: str
    durability: str
    comparisons: tuple[Comparison, ...]
    package: str
    program: str = ""
    debian: str = ""


GET: Final = Comparison("get", "get, 64 at once", False, 500)
PUT: Final = Comparison("put", "put, 64 at once", False, 500)

PEERS: Final = {
    "redis": Peer(
        "Redis, one server",
        others.redis,
        "log without fsync",
        "os",
        (
            # The pages show the rates of the workload ``sustained`` instead.
            GET._replace(on_page=False),
            PUT._replace(on_page=False),
            Comparison("get.one", "local get at ONE / GET", True, 250),
            Comparison("put.batch", "batch_put of 100 / pipeline of 100", True, 5),
            Comparison("put.large", "put of 1 MiB", True, 2),
            Comparison("get.large", "get of 1 MiB", True, 2),
        ),
        package="redis",
        program="redis-server",
        debian="redis-server",
    ),
    "memcached": Peer(
        "memcached, one server",
        others.memcached,
        "in memory",
        "os",
        (GET, PUT),
        package="aiomcache",
        program="memcached",
        debian="memcached",
    ),
    "pysyncobj": Peer(
        "PySyncObj, three members",
        others.pysyncobj,
        "journal without fsync",
        "os",
        (PUT, Comparison("get.one", "local get at ONE / dict lookup", True, 250)),
        package="pysyncobj",
    ),
    "etcd": Peer(
        "etcd, three members",
        others.etcd,
        "synced by a majority",
        "fsync",
        (
            GET,
            PUT,
            Comparison("put", "put alone", True, 15),
            Comparison("atomic.put", "atomic put / transaction, 64 at once", False, 500, False),
            Comparison("atomic.put", "atomic put / transaction, alone", True, 15, False),
        ),
        package="aetcd",
        program="etcd",
        debian="etcd-server",
    ),
}
"""In the order of the table. Neighbours with the same durability share one ring."""

SIDES: Final = {"ours": "dynamokv", "theirs": "the other store"}

FIGURES: Final = {
    f"{comparison.name(name)}.{part}": Figure(
        f"against {peer.title}, {peer.persistence} (dynamokv: durability {peer.durability})",
        f"{comparison.label}: {label}",
        "x" if part == "ratio" else "us" if comparison.alone else "ops/s",
    )
    for name, peer in PEERS.items()
    for comparison in peer.comparisons
    for part, label in {"ratio": "times as fast", **SIDES}.items()
}
TARGETS: Final = {
    f"peers.{name}.ratio": Target(reason, at_least=bound)
    for name, bound, reason in (
        ("redis.get", 3.0, "concurrent calls share a frame, and in redis.asyncio they do not"),
        ("redis.put", 1.6, "concurrent calls share a frame, though three members write"),
        ("redis.get.one.alone", 20.0, "a function call is compared with a round trip"),
        ("redis.put.batch.alone", 0.3, "Python writes three replicas, and C writes one"),
        ("redis.put.large.alone", 0.25, "two more replicas cross a socket and are logged"),
        ("redis.get.large.alone", 0.66, "the other replicas only send digests"),
        ("etcd.put", 2.5, "no leader orders the writes, and concurrent writes share a sync"),
        ("etcd.put.alone", 1.8, "a put is one round trip and one parallel sync"),
    )
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """In each round, each side has `slices` turns. `scale` multiplies the calls of a turn."""

    rounds: int = 5
    slices: int = 8
    scale: float = 1.0
    members: int = 3
    peers: tuple[str, ...] = tuple(PEERS)


FULL: Final = Counts()
QUICK: Final = Counts(rounds=1, slices=2, scale=0.1, members=1)


async def measure(counts: Counts, results: Results) -> None:
    missing = {name: how for name in counts.peers if (how := how_to_install(PEERS[name]))}
    installed = [name for name in counts.peers if name not in missing]
    results.notes += [f"{name} is not installed: {how}" for name, how in missing.items()]
    results.details |= {"missing": missing, "stores": {}}
    for durability, names in itertools.groupby(installed, lambda name: PEERS[name].durability):
        settings = {"durability": durability, **stores.without_leases()}
        async with cluster(counts.members, **settings) as ring:
            await ring.members["a"].run(stores.fill)
            for name in names:
                progress(f"against {PEERS[name].title}")
                results.details["stores"] |= _versions(PEERS[name])
                async with Processes() as processes:
                    theirs = await processes.spawn(PEERS[name].opener, processes.folder)
                    await theirs.run(stores.fill)
                    sides = {"ours": ring.members["a"], "theirs": theirs}
                    await _compare(name, sides, counts, results)


async def redis_callers(
    parent: Processes, results: Results, keys: int, *, processes: int
) -> list[Child]:
    """Start a Redis with these keys, and the children that call it. None if it is not installed."""
    if how := how_to_install(PEERS["redis"]):
        results.notes.append(f"redis is not installed: {how}")
        return []
    results.details["stores"] = _versions(PEERS["redis"])
    server = await parent.spawn(servers.redis, parent.folder)
    await server.run(others.fill_redis, keys)
    port = await server.run(int)  # The child's subject is the port.
    return [await parent.spawn(others.redis_client, port) for _ in range(processes)]


def how_to_install(peer: Peer) -> str:
    """The commands that install what is missing of a store; empty if nothing is."""
    commands = []
    if peer.program and shutil.which(peer.program) is None:
        commands.append(f"apt-get install {peer.debian}")
    if importlib.util.find_spec(peer.package) is None:
        commands.append("pip install -e '.[bench]'")
    return " and ".join(commands)


def _versions(peer: Peer) -> dict[str, str]:
    found = {peer.package: metadata.version(peer.package)}
    if peer.program:
        output = subprocess.check_output([peer.program, "--version"], text=True)
        number = re.search(r"\d+(\.\d+)+", output)
        found[peer.program] = number.group() if number else output.strip()
    return found


async def _compare(peer: str, sides: Mapping[str, Child], counts: Counts, results: Results) -> None:
    async def turn(comparison: Comparison, side: str) -> float:
        count = max(2, int(comparison.calls * counts.scale))
        if comparison.alone:
            return (await sides[side].run(stores.latency, comparison.call, count))[0]
        return await sides[side].run(stores.throughput, comparison.call, count)

    for comparison, side in itertools.product(PEERS[peer].comparisons, SIDES):
        await turn(comparison, side)  # warms up
    for comparison in PEERS[peer].comparisons * counts.rounds:
        taken: dict[str, list[float]] = {side: [] for side in SIDES}
        for number in range(counts.slices):
            for side in sorted(SIDES, reverse=bool(number % 2)):
                taken[side].append(await turn(comparison, side))
        ours, theirs = (median(taken[side]) for side in SIDES)
        name = comparison.name(peer)
        results.add(f"{name}.ratio", theirs / ours if comparison.alone else ours / theirs)
        results.add(f"{name}.ours", ours)
        results.add(f"{name}.theirs", theirs)


def pages(rows: Rows, source: str) -> dict[Path, str]:
    """The table of the performance page."""
    lines = []
    for name, peer in PEERS.items():
        title = f"{peer.title}, {peer.persistence}"
        for one in peer.comparisons:
            if one.on_page and f"{one.name(name)}.ratio" in rows:
                label = f"{one.label}, {'us' if one.alone else 'ops/s'}"
                lines.append((title, label, *cells(rows, one.name(name))))
                title = ""
    if not lines:
        return {}
    table = page.table(("against", "", *SIDES.values(), "times as fast"), lines, labels=2)
    return {page.PERFORMANCE: page.replaced(page.PERFORMANCE, "peers", table, source)}


def cells(rows: Rows, name: str) -> tuple[str, str, str]:
    """The medians of both sides, and how many times as fast dynamokv is by these medians."""
    ours, theirs = (rows[f"{name}.{side}"].median for side in SIDES)
    ratio = theirs / ours if name.endswith(".alone") else ours / theirs
    return shown(ours), shown(theirs), shown(ratio)

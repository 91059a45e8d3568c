"""What it costs a put that every owner updates its Merkle trees.

One ring runs as usual, and the members of a second ring keep no trees. The rings take turns of a
fraction of a second and are compared turn by turn, so that noise affects both. Member a of each
ring is an AsyncNode in this process.
"""

from __future__ import annotations

import time
from dataclasses import dataclass
from typing import Final

from benchmarks.harness import calls
from benchmarks.harness.calls import KEYS, MICROSECONDS, VALUE
from benchmarks.harness.cluster import Cluster, cluster
from benchmarks.harness.figures import Figure, Results, Target, progress, rounds
from benchmarks.harness.machine import HAS_PROC, cpu_seconds
from dynamokv import Node
from dynamokv.runtime.process.loop import Runtime

WORK: Final = {"put": "put, 64 at once", "batch": "batch_put of 1,000 keys"}
GROUP: Final = "AsyncNode at QUORUM, three members with Merkle trees and three without"

FIGURES: Final = {
    f"trees.{work}.{name}": Figure(GROUP, f"{label}, {what}", unit)
    for work, label in WORK.items()
    for name, what, unit in (
        ("with", "with trees", "keys/s"),
        ("without", "without trees", "keys/s"),
        ("cost", "throughput lost to trees", "%"),
        ("cpu.with", "CPU time of all members, with trees", "us"),
        ("cpu.without", "CPU time of all members, without trees", "us"),
    )
}
TARGETS: Final = {
    f"trees.{work}.cost": Target("an update is one small digest and two sums", at_most=10.0)
    for work in WORK
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """In each round, each ring makes `puts` single puts, and `batches` puts of 1,000 keys."""

    rounds: int = 30
    puts: int = 4000
    batches: int = 10
    members: int = 3


FULL: Final = Counts()
QUICK: Final = Counts(rounds=1, puts=100, batches=1, members=2)


async def measure(counts: Counts, results: Results) -> None:
    async with (
        cluster(counts.members, here=True, blocking=True) as normal,
        cluster(counts.members, here=True, blocking=True) as treeless,
    ):
        _drop_trees(treeless.node._session.running())
        for member in treeless.members.values():
            await member.run(drop_trees)
        rings = {"with": normal, "without": treeless}
        progress("warming up")
        for ring in rings.values():
            await _turn(ring, "batch", len(KEYS))
            await _turn(ring, "put", counts.puts)
        for number in rounds(counts.rounds):
            for work, keys in (("put", counts.puts), ("batch", counts.batches * len(KEYS))):
                rates = {}
                for side in sorted(rings, reverse=bool(number % 2)):
                    rates[side], spent = await _turn(rings[side], work, keys)
                    results.add(f"trees.{work}.{side}", rates[side])
                    if HAS_PROC:
                        results.add(f"trees.{work}.cpu.{side}", spent * MICROSECONDS)
                results.add(f"trees.{work}.cost", 100 * (1 - rates["with"] / rates["without"]))


async def _turn(ring: Cluster, work: str, count: int) -> tuple[float, float]:
    """Write ``count`` keys. Return the keys per second, and all members' CPU seconds per key."""
    node, pids, keys = ring.node, ring.pids.values(), calls.keys(count)
    started, before = time.perf_counter(), cpu_seconds(*pids)
    if work == "put":
        await calls.throughput(lambda key: node.put(key, VALUE), keys)
    else:
        await calls.put_all(node, ((key, VALUE) for key in keys), len(KEYS))
    return count / (time.perf_counter() - started), (cpu_seconds(*pids) - before) / count


def drop_trees(node: Node) -> None:
    """Make a member discard its trees and stop updating them. No member can join afterwards."""
    node._session.view(_drop_trees)


def _drop_trees(runtime: Runtime) -> None:
    trees, committer = runtime.member.state.trees, runtime.committer
    assert committer is not None
    trees.adopt = lambda *_: None  # type: ignore[method-assign]
    committer._note_changes = lambda batch: None  # type: ignore[method-assign]
    trees.by_partition.clear()
    trees.unknown.clear()
    trees.build = None

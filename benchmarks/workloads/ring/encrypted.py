"""Throughput of an encrypted ring against a plain ring, with 64 concurrent calls.

Both rings run all the time and are called in turn, so that noise affects both. They have no
read leases, so every get crosses the network.
"""

from __future__ import annotations

import itertools
from collections import defaultdict
from dataclasses import dataclass
from typing import Final

import dynamokv
from benchmarks.harness import stores
from benchmarks.harness.cluster import cluster
from benchmarks.harness.figures import Figure, Results, Target, rounds

GROUP: Final = "an encrypted ring against a plain ring"
FIGURES: Final = {
    f"encrypted.{call}.over_plain": Figure(GROUP, f"{call}, 64 at once, encrypted / plain", "x")
    for call in ("get", "put")
}
TARGETS: Final = dict.fromkeys(
    FIGURES, Target("encryption costs less than the rest of a message", at_least=0.6)
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """In each round, each ring has `slices` turns of `calls` gets and as many puts."""

    rounds: int = 5
    slices: int = 4
    calls: int = 3000
    members: int = 3


FULL: Final = Counts()
QUICK: Final = Counts(rounds=1, slices=1, calls=100, members=2)


async def measure(counts: Counts, results: Results) -> None:
    async with (
        cluster(counts.members, **stores.without_leases()) as plain,
        cluster(
            counts.members, secret=dynamokv.new_secret(), **stores.without_leases()
        ) as encrypted,
    ):
        callers = {"plain": plain.members["a"], "encrypted": encrypted.members["a"]}
        for caller in callers.values():
            await caller.run(stores.fill)
        for _ in rounds(counts.rounds):
            rates = defaultdict[tuple[str, str], float](float)
            for call, side in itertools.product(("get", "put") * counts.slices, callers):
                rates[call, side] += await callers[side].run(stores.throughput, call, counts.calls)
            for call in ("get", "put"):
                ratio = rates[call, "encrypted"] / rates[call, "plain"]
                results.add(f"encrypted.{call}.over_plain", ratio)

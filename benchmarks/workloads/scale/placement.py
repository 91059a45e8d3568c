"""Sets of owners, the failures that they survive, and what regrouping moves.

Only the planner runs. A ring grows member by member, and shrinks again by removals at random. It
may regroup after every change, which is the most costly case. Only the time of a plan depends on
the machine.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import combinations
from math import comb
from random import Random
from statistics import mean
from time import process_time
from typing import Final

from benchmarks.harness.figures import Figure, Results, Target, progress
from dynamokv.ring.planner import Move, PlannedMember, plan
from dynamokv.types import NodeId

N: Final = 3

KINDS: Final = {
    "equal": ("equal members", "", 1),
    "zones2": ("two zones", "ab", 1),
    "zones3": ("three zones", "abc", 1),
    "zones5": ("five zones", "abcde", 1),
    "weights": ("weights of 1 to 3", "", 3),
}
"""The label, the zones and the greatest weight of each kind of ring."""

CHANGES: Final = {"join": "a join", "removal": "a removal", "change": "either"}

FIGURES: Final = {
    **{
        f"placement.{kind}.{change}": Figure(group, f"{label}: copies moved / its share", "")
        for kind, (group, _, _) in KINDS.items()
        for change, label in CHANGES.items()
    },
    "placement.plan": Figure("a large ring", "the plan for a join", "ms"),
    "placement.round": Figure("a large ring", "a round of regrouping / the plan for a join", ""),
}

TARGETS: Final = {
    f"placement.{kind}.change": Target("few sets must not make changes costly", at_most=2.2)
    for kind in KINDS
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """Each of `rounds` histories has up to `members` members. Plans are timed with `large`."""

    rounds: int = 3
    members: int = 30
    partitions: int = 512
    large: int = 1000
    large_partitions: int = 4096
    shown: tuple[int, ...] = (*range(3, 13), 24, 30)
    """The sizes of ring whose sets and risks are printed."""


FULL: Final = Counts()
QUICK: Final = Counts(rounds=1, members=6, partitions=64, large=12, large_partitions=64, shown=(6,))


class PlannedRing:
    """Members and owners of a ring in which every planned move happens at once."""

    def __init__(self, partitions: int, seed: int, zones: str = "", weight_max: int = 1) -> None:
        self.members: list[PlannedMember] = []
        self.owners: list[tuple[NodeId, ...]] = [()] * partitions
        self._random, self._zones, self._weight_max = Random(seed), zones, weight_max
        self.add(N)
        self.settle(regroup=False)

    def add(self, count: int) -> None:
        """Add members, each to the smallest zone, and move nothing yet."""
        for _ in range(count):
            sizes = Counter([member.zone for member in self.members])
            zone = min(self._zones, key=sizes.__getitem__, default="")
            weight = self._random.randint(1, self._weight_max)
            self.members.append(PlannedMember(NodeId(self._random.randbytes(16)), zone, weight))

    def join(self) -> float:
        """Let a member join, and return the copies moved over those that it gets."""
        self.add(1)
        return self.settle(regroup=True) / self._load(self.members[-1])

    def remove(self) -> float:
        """Remove any member, and return the copies moved over those that it had."""
        load = self._load(self.members.pop(self._random.randrange(len(self.members))))
        return self.settle(regroup=True) / load

    def moves(self, *, regroup: bool) -> list[Move]:
        return plan(self.members, self.owners, N, moves_max=len(self.owners), regroup=regroup)

    def settle(self, *, regroup: bool) -> int:
        """Move until nothing is planned, and return the number of copies made."""
        copied = 0
        while moves := self.moves(regroup=regroup):
            for partition, following in moves:
                copied += len(set(following) - set(self.owners[partition]))
                self.owners[partition] = following
        return copied

    def groups(self, size: int) -> int:
        """How many groups of this size own some partition together."""
        return len({it for owners in self.owners for it in combinations(sorted(owners), size)})

    def _load(self, member: PlannedMember) -> int:
        return sum([member.node_id in owners for owners in self.owners])


async def measure(counts: Counts, results: Results) -> None:
    for seed in range(counts.rounds):
        progress(f"round {seed + 1} of {counts.rounds}")
        for kind, (_, zones, weight_max) in KINDS.items():
            ring, joins = PlannedRing(counts.partitions, seed, zones, weight_max), []
            for size in range(N, counts.members + 1):
                if size > N:
                    joins.append(ring.join())
                if kind == "equal" and size in counts.shown:
                    for name, figure, value in _risks(ring):
                        results.figures[name] = figure
                        results.add(name, value)
            removals = [ring.remove() for _ in joins]
            for change, costs in zip(CHANGES, (joins, removals, joins + removals), strict=True):
                results.add(f"placement.{kind}.{change}", mean(costs))
        _time_plans(counts, seed, results)


def _risks(ring: PlannedRing) -> Iterator[tuple[str, Figure, float]]:
    size = len(ring.members)
    pairs, triples = [100 * ring.groups(failed) / comb(size, failed) for failed in (2, 3)]
    for name, label, unit, value in (
        ("sets", "sets of owners", "", ring.groups(N)),
        ("pairs", "pairs whose failure takes some key's quorum", "%", pairs),
        ("triples", "triples whose loss destroys some key", "%", triples),
    ):
        yield f"placement.{size}.{name}", Figure(f"{size} equal members", label, unit), value


def _time_plans(counts: Counts, seed: int, results: Results) -> None:
    """Time plans for owners that were drawn at random, which gives regrouping the most to do."""
    ring, random = PlannedRing(counts.large_partitions, seed), Random(seed)
    ring.add(counts.large - N)
    ids = [member.node_id for member in ring.members]
    ring.owners = [tuple(random.sample(ids, N)) for _ in ring.owners]
    ring.settle(regroup=False)
    regrouping = _plan_seconds(ring)
    ring.add(1)
    joining = _plan_seconds(ring)
    results.add("placement.plan", 1000 * joining)
    results.add("placement.round", regrouping / joining)


def _plan_seconds(ring: PlannedRing) -> float:
    began = process_time()
    ring.moves(regroup=True)
    return process_time() - began

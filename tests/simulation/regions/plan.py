"""What a seed draws: the sites, their settings, the users and the faults."""

from __future__ import annotations

from dataclasses import dataclass
from random import Random
from typing import Final

from tests.simulation.campaign.plan import NO_GRACE_SECONDS, Plan, as_source

SITES: Final = "abc"

SHAPES: Final = (
    *[(3, (3, 3))] * 2,
    *[(3, (4, 3)), (3, (3, 4)), (3, (3, 3, 3))],
    *[(2, (2, 2)), (2, (3, 2)), (2, (2, 3)), (2, (3, 3)), (2, (2, 2, 2)), (2, (3, 2, 2))],
    *[(1, (1, 1)), (1, (2, 1)), (1, (1, 2)), (1, (1, 1, 1)), (1, (2, 1, 2))],
)
"""``n``, and the members of each region."""

ZONE_SHAPES: Final = ((3, (1, 1, 1)), (3, (2, 2, 1)), (3, (2, 2)), (2, (2, 1, 1)))

CUTS: Final = {"site cut": 0.6, "one-way site cut": 0.3, "partial cut": 0.3}
"""The share of runs that have each fault, as in the next three tables."""

CHANGES: Final = {"site join": 0.3, "site leave": 0.3, "site loss": 0.2, "dropped site": 0.3}

OF_FRAMES: Final = {"loss": 0.2, "reordering": 0.3, "very late": 0.1, "duplication": 0.1}

OF_MEMBERS: Final = {
    "kill": 0.4,
    "power cut": 0.3,
    "dying relay": 0.3,
    "clean restart": 0.15,
    "one-way cut": 0.3,
    "partition": 0.2,
    "outage": 0.4,
    "pause": 0.1,
}

LONG_SECONDS: Final = 16.0
"""The chaos of a run in which the ring may remove members by itself, which takes ten seconds."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegionPlan(Plan):
    """One run. ``members`` and ``newcomers`` are not used.

    Attributes:
        sizes: the number of members of each site.
        round_trips_ms: between a and b, a and c, and b and c.
        zones_alone: the sites are zones, and the ring has no regions.
        late_sites: so many of the last sites are added during the chaos.
        unnamed: the members of the first site name no region, until they restart.
        in_memory: the members have no data directories.
        site_families: the faults of ``faults.py``, with their strengths.
    """

    sizes: tuple[int, ...] = (3, 3)
    round_trips_ms: tuple[int, int, int] = (60, 60, 60)
    zones_alone: bool = False
    late_sites: int = 0
    unnamed: bool = False
    in_memory: bool = False
    site_families: tuple[tuple[str, float], ...] = ()

    @property
    def sites(self) -> str:
        return SITES[: len(self.sizes)]

    @property
    def spares_links(self) -> bool:
        """Whether no fault disturbs the network within a site."""
        return {name for name, _ in self.families} <= {"kill", "power cut", "clean restart"}

    def __str__(self) -> str:
        """As Python source: what differs from the defaults."""
        return as_source(self, RegionPlan(seed=-1))


def draw(seed: int) -> RegionPlan:
    """The plan of a seed."""
    random = Random(f"{seed} regions")

    def chance(share: float) -> bool:
        return random.random() < share

    def some(shares: dict[str, float]) -> dict[str, float]:
        return {name: random.choice((0.7, 1.0, 2.0)) for name in shares if chance(shares[name])}

    zones_alone = chance(0.1)
    n, sizes = random.choice(ZONE_SHAPES if zones_alone else SHAPES)
    removes = not zones_alone and chance(0.15)
    in_memory = removes and chance(0.4)
    late_sites = 0 if zones_alone or not chance(0.3) else random.randint(1, len(sizes) - 1)
    faults = some(CUTS) | (some(CHANGES) if chance(0.7) else {})
    if removes:
        faults = {"long site cut": 1.0} | some(CHANGES)
    elif chance(0.6):
        faults |= some(OF_MEMBERS) | (some(OF_FRAMES) if chance(0.5) else {})
    own = {name for name in faults if "site" in name} | {"partial cut", "dying relay", "outage"}
    read_lease = random.choice((0.0, 0.0, 0.5, 1.0))
    seconds = LONG_SECONDS if removes else 5.0
    return RegionPlan(
        seed=seed,
        n=n,
        sizes=sizes,
        round_trips_ms=tuple(random.choice((20, 40, 60, 100, 150)) for _ in range(3)),
        zones_alone=zones_alone,
        late_sites=late_sites,
        unnamed=late_sites == len(sizes) - 1 and chance(0.5),
        in_memory=in_memory,
        remove_after=3.0 if removes and not in_memory else 0.0,
        partitions=4,
        hot_keys=2,
        cold_keys=random.choice((2, 12)),
        read_lease=read_lease,
        read_loans=bool(read_lease) and chance(0.5),
        applications={
            "atomic keys": random.choice((0, 1)),
            "locks": 2 if chance(0.25) and (not removes) else 0,
            "local reads": int(bool(read_lease) and (not removes) and chance(0.5)),
        },
        direct_calls=chance(0.5),
        tombstone_grace=1.0 if chance(0.2) else NO_GRACE_SECONDS,
        notice_us=random.choice((1_000, 200_000, 1_000_000)),
        latency_us=(100, 500),
        disk_us=random.choice((300, 300, 2_000)),
        operations_per_second=120 / seconds,
        seconds=seconds,
        families=tuple(each for each in faults.items() if each[0] not in own),
        site_families=tuple(each for each in faults.items() if each[0] in own),
    )

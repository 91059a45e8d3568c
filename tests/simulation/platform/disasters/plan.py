"""What a seed decides before its run: the regions, their settings, and the disasters."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from random import Random

REGIONS = ("eu", "us", "za")
"""In the order of their seeds, so the ring is founded in the first."""
SHAPES = (*[(2, 3)] * 4, *[(2, 2), (2, 1)] * 2, (1, 1), (1, 3), (3, 1), (3, 2))
"""The numbers of regions, and of hosts in each."""


class Blow(StrEnum):
    OUTAGE = "a region returns with its disks"
    DROPPED = "a dropped region returns with its disks"
    REBUILT = "a lost region is dropped and rebuilt"
    EMPTIED = "a region returns with empty disks"
    MOST_LOST = "a region loses most of its hosts"
    DRILL = "copies start with seeds of their own"
    SEEDLESS = "copies start without seeds"


@dataclass(frozen=True)
class Disaster:
    """One blow to a region, until the ring is whole again.

    Attributes:
        hours: pass in its middle.
        cut: the region is cut off, and takes writes, before it fails. An emptied one is cut off
            when it returns.
        keeps_running: a region that returns with its disks was only cut off.
        restarts: the other regions restart before it returns.
        copies: the most hosts that a drill copies, beginning with those of the region.
    """

    blow: Blow
    region: str = "eu"
    hours: int = 0
    cut: bool = False
    keeps_running: bool = False
    restarts: bool = False
    copies: int = 9


@dataclass(frozen=True)
class DisasterPlan:
    """One run. Each region has ``n`` hosts. ``local``: their level is ``LOCAL_QUORUM``."""

    seed: int
    disasters: tuple[Disaster, ...]
    regions: int = 2
    n: int = 3
    round_trip: float = 0.08
    local: bool = True
    remove_after: float = 15.0
    finds_address: bool = False


def draw(seed: int) -> DisasterPlan:
    random = Random(f"{seed} disasters")
    regions, n = random.choice(SHAPES)
    blows = [Blow.DRILL, Blow.SEEDLESS] + [Blow.MOST_LOST] * (n > 1)
    if regions > 1:
        blows += [Blow.OUTAGE, *[Blow.DROPPED, Blow.REBUILT, Blow.EMPTIED] * 2]
    disasters = tuple(
        Disaster(
            random.choice(blows),
            random.choice((REGIONS[0], *REGIONS[:regions])),
            hours=random.choice((0, 2, 30)),
            cut=regions > 1 and random.random() < 0.7,
            keeps_running=random.random() < 0.4,
            restarts=random.random() < 0.25,
            copies=random.choice((1, n, regions * n)),
        )
        for _ in range(random.choice((1, 1, 2)))
    )
    return DisasterPlan(
        seed,
        disasters,
        regions=regions,
        n=n,
        round_trip=random.choice((0.02, 0.08, 0.2, 0.3, 0.4, 0.4)),
        local=random.random() < 0.75,
        remove_after=random.choice((0.0, 15.0, 15.0)),
        finds_address=random.random() < 0.5,
    )

"""Load quotas: the fair share of each zone and member in proportion to its weight, and the upper
bound for its partitions.

Shares by weight alone could put all copies of a partition in one zone, or give a heavy member more
partitions than there are. ``zones_of`` corrects them. The planner balances the loads towards its
``shares``, and only ``legacy/placement.py`` uses the bounds.

Rules:
    - The copies of a partition are spread evenly over all zones. No zone gets a second copy before
      each has one, nor a third before each has two, as far as it has members. So the failure of a
      zone costs as few copies as possible.
    - Within that, shares are proportional to weight. No member owns a partition twice.
    - A member owns at most ``LOAD_FACTOR`` times its fair share, or the share rounded up if that is
      more. Without the rounding, the bounds might add up to fewer copies than have to be placed. A
      zone's bound is the sum of its members' bounds.
    - Shares are exact fractions. If two machines rounded a share differently, they would place data
      differently.

Source: Mirrokni, Thorup, Zadimoghaddam, "Consistent Hashing with Bounded Loads" (arXiv 1608.01350).
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Sequence
from fractions import Fraction
from math import ceil, floor
from typing import Final, Protocol

from dynamokv import limits
from dynamokv.util.classes import NamedTuple

_LOAD_FACTOR: Final = Fraction(str(limits.LOAD_FACTOR))
"""Exactly 1.10, which a float cannot represent."""


class Weighted(Protocol):
    """What quotas depend on: a member of the topology, or a candidate of the planner."""

    @property
    def zone(self) -> str:
        """Failure domain; "" if the member shares none with others."""

    @property
    def weight(self) -> int:
        """Relative share of the data, 1 or more."""


class Zone(NamedTuple):
    """The quotas of one zone and its members.

    Attributes:
        base: copies of each partition that the zone always holds.
        extra: number of partitions of which it may hold one more copy.
        bounds: for each member, the most partitions that it may own. A member is an index into the
            members given to ``zones_of``.
        shares: member -> its fair share of partitions.
    """

    base: int
    extra: int
    bounds: dict[int, int]
    shares: dict[int, Fraction]


def zones_of(
    members: Sequence[Weighted],
    replicas: int,
    partitions: int,
    owning_all: Collection[int] = frozenset(),
) -> list[Zone]:
    """The zones of a ring, in the order of their first members. A member without a zone is its own
    zone.

    Args:
        members: at least as many as ``replicas``.
        replicas: copies of each partition, 1 or more.
        partitions: 1 or more.
        owning_all: members, as indices, that own every partition whatever their weight and zone; at
            most ``replicas``. Their copies count for their zones when the other copies are spread.

    The bounds can always be met. If partitions could be split, the fair shares would meet them. And
    a bipartite graph that has a fractional flow under integer bounds also has an integer flow.
    """
    # A zone is keyed by text and a member without a zone by its index, so the keys never collide.
    grouped: dict[str | int, list[int]] = {}
    for index, member in enumerate(members):
        grouped.setdefault(member.zone or index, []).append(index)
    zones = list(grouped.values())

    sizes = [len(zone) for zone in zones]
    fixed = [sum(index in owning_all for index in zone) for zone in zones]
    level = _level(sizes, fixed, replicas)
    bases = _copies(sizes, fixed, level)
    mosts = _copies(sizes, fixed, level + 1)
    weights = [[members[index].weight for index in zone] for zone in zones]
    zone_shares = fair_shares(
        replicas * partitions,
        [sum(its_weights) for its_weights in weights],
        [partitions * base for base in bases],
        [partitions * most for most in mosts],
    )
    quotas = []
    for zone, base, its_weights, zone_share in zip(zones, bases, weights, zone_shares, strict=True):
        shares = [zone_share]  # Most zones of a large ring have only one member.
        if len(zone) > 1:
            lows = [partitions * (index in owning_all) for index in zone]
            shares = fair_shares(zone_share, its_weights, lows, [partitions] * len(zone))
        bounds = {
            index: min(partitions, max(floor(share * _LOAD_FACTOR), ceil(share)))
            for index, share in zip(zone, shares, strict=True)
        }
        extra = min(partitions, sum(bounds.values()) - partitions * base)
        quotas.append(Zone(base, extra, bounds, dict(zip(zone, shares, strict=True))))
    return quotas


def fair_shares(
    total: Fraction | int, weights: Sequence[int], lows: Sequence[int], highs: Sequence[int]
) -> list[Fraction]:
    """Divide a total so that each share is ``level * weight``, limited to its low and high bound.

    This is water-filling: the level is the same for all shares, except where a bound limits one.

    Args:
        total: from the sum of ``lows`` to the sum of ``highs``.
        weights: 1 or more each; as many as ``lows`` and ``highs``.
    """

    def filled(level: Fraction) -> list[Fraction]:
        return [
            min(max(level * weight, Fraction(low)), Fraction(high))
            for weight, low, high in zip(weights, lows, highs, strict=True)
        ]

    # The sum is a piecewise linear function of the level, with a bend where a share reaches a
    # bound. So the level lies between two neighbouring bends, and interpolation there is exact.
    bends = sorted(
        {
            Fraction(bound, weight)
            for bounds in (lows, highs)
            for bound, weight in zip(bounds, weights, strict=True)
        }
    )
    above = bisect_left(bends, total, key=lambda level: sum(filled(level)))
    if above == 0:
        return filled(bends[0])
    left = bends[above - 1]
    right = bends[above]
    left_sum = sum(filled(left))
    right_sum = sum(filled(right))
    return filled(left + (right - left) * (total - left_sum) / (right_sum - left_sum))


def _level(sizes: Sequence[int], fixed: Sequence[int], replicas: int) -> int:
    """The number of copies of each partition that every zone holds, if it has enough members."""
    level = 0
    while level < max(sizes) and sum(_copies(sizes, fixed, level + 1)) <= replicas:
        level += 1
    return level


def _copies(sizes: Sequence[int], fixed: Sequence[int], level: int) -> list[int]:
    """For each zone, its copies of each partition: ``level``, but at least one for each of its
    ``fixed`` members (which own every partition), and at most one for each of its members."""
    return [min(size, max(low, level)) for size, low in zip(sizes, fixed, strict=True)]

"""Extra copies, those beyond the third: how many of its ``n`` a region places.

A quorum is a majority of all owners. So a further copy can make a ring less safe, and is then left
out. The planner gets ``placed_n`` in place of ``n``.

Rules:
    - A visitor (a member in memory, in a ring with disks) gets no extra copy. Visitors could
      otherwise be a majority, and acknowledge a write that no disk has.
    - No extra copy gives one zone half of the owners, if three copies would outlive every zone.
    - Copies that a zone has too many of are dropped only if the ring then survives as many crashes
      as before. Any other trade is for the operator to choose.
"""

from __future__ import annotations

from collections import Counter

from dynamokv import limits
from dynamokv.ring.record import MemberState, RingMember, RingRecord
from dynamokv.ring.regions import Region, regions_in
from dynamokv.ring.zones import odd, safe_counts


def placed_n(region: Region) -> int:
    """The owners that each partition is to have, if the region has enough members for three."""
    if region.n <= limits.SAFE_COPIES:
        return region.n
    takers = takers_of(region)
    ids = {member.node_id for member in takers}
    present = max([len(ids.intersection(owners)) for owners in set(region.owners)])
    most = min(region.n, len(takers))
    kept = odd(min(most, present))
    return max(limits.SAFE_COPIES, kept, *safe_counts(takers, range(most + 1)))


def placed_by_region(record: RingRecord) -> dict[str, int]:
    """``placed_n`` of each region that owns data."""
    return {name: placed_n(region) for name, region in regions_in(record).items()}


def caveats(record: RingRecord) -> list[str]:
    """Why copies are left out, and which copies put the ring at risk, each with its cure."""
    if record.n <= limits.SAFE_COPIES:
        return []
    return [
        f"in the region {name!r}, {text}" if len(record.regions) > 1 else text
        for name, region in regions_in(record).items()
        if (text := _caveat(region))
    ]


def _caveat(region: Region) -> str:
    takers, placed = takers_of(region), placed_n(region)
    safe = max(safe_counts(takers, range(placed + 1)))
    if safe < placed:
        return (
            f"the loss of the zone {_largest_zone(takers)!r} would stop calls, because it has most "
            f"of the {placed} copies: add members in other zones, or change n to {safe}"
        )
    left_out = f"keys get {placed} copies of n={region.n}"
    if placed < min(region.n, len(takers)):
        return (
            f"{left_out}, because the loss of the zone {_largest_zone(takers)!r} would stop calls "
            "with more: add members in other zones"
        )
    staying = sum([member.state is MemberState.UP for member in region.members])
    if placed < min(region.n, staying):
        return f"{left_out}, because members in memory get no more: add members with a data_dir"
    return ""


def takers_of(region: Region) -> list[RingMember]:
    """The members that stay, and are no visitors."""
    staying = [member for member in region.members if member.state is MemberState.UP]
    return [member for member in staying if member.durable or not region.durable]


def _largest_zone(members: list[RingMember]) -> str:
    return Counter(member.zone for member in members if member.zone).most_common(1)[0][0]

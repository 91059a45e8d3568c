"""Decides how many of its ``n`` copies a region really keeps. Copies beyond the third are *extra*.

A quorum is a majority of all owners. So a further copy raises the quorum, and can make a ring less
safe. Such a copy is left out: the planner gets ``placed_n`` in place of ``n``.

For example, take zones of 2, 1 and 1 members. With three copies, one in each zone, any zone may
fail. With n=4, the large zone would have two copies, and after its loss the other two copies would
be no majority. So only three copies are placed. A number of copies *outlives* a zone if a majority
of them is left after the loss of that zone.

A *region* is a datacenter with its own ``n`` copies, and a ring without regions counts as one. Its
*takers* are the members that can get extra copies (``takers_of``).

Rules:
    - A visitor (a member in memory, in a ring with disks) gets no extra copy. Visitors could
      otherwise be a majority, and acknowledge a write that no disk has.
    - No extra copy gives one zone half of the owners, if three copies would outlive every zone.
      With two zones, no extra copy gives half of the owners to the zone with the lower total
      weight, if three copies would outlive that zone.
    - No region has more extra copies than the first region. If two regions are cut off from each
      other, the first region keeps the quorum (``regions.py``). It could not do so if the other
      region had more owners.
    - Existing copies that break these rules are dropped only if the ring then survives as many
      crashes as before. Otherwise the operator has to choose between the two risks.
"""

from __future__ import annotations

from collections import Counter

from dynamokv import limits
from dynamokv.ring.record import MemberState, RingMember, RingRecord, ids_in_state
from dynamokv.ring.regions import Region, regions_in
from dynamokv.ring.zones import odd, safe_counts


def placed_n(region: Region) -> int:
    """The number of owners that each partition is to have in this region. The result can exceed the
    number of members if the region has fewer than three."""
    if region.n <= limits.SAFE_COPIES:
        return region.n
    takers = takers_of(region)
    ids = {member.node_id for member in takers}
    # The most copies that a partition has now.
    present = max([len(ids.intersection(owners)) for owners in set(region.owners)])
    most = min(_allowed_by_first(region), len(takers))
    # Present copies are kept, but an even number of copies survives no more crashes than the odd
    # number below it. So ``odd`` rounds down to an odd number.
    kept = odd(min(most, present))
    return max(limits.SAFE_COPIES, kept, _safe_count(takers, most))


def _allowed_by_first(region: Region) -> int:
    """The number of copies that the ring's first region places; ``n`` if this region is the
    first."""
    # ``region.first`` has the members of the first region, and is empty in that region itself.
    first = region._replace(members=region.first, first=())
    return placed_n(first) if takers_of(first) else region.n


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
    takers = takers_of(region)
    placed = placed_n(region)
    safe_count = _safe_count(takers, placed)
    if safe_count < placed:
        return (
            f"the loss of the zone {_zone_at_stake(takers)!r} would stop calls, because it has "
            f"most of the {placed} copies: add members in other zones, or change n to {safe_count}"
        )
    left_out = f"keys get {placed} copies of n={region.n}"
    if _allowed_by_first(region) < min(region.n, len(takers)):
        return f"{left_out}, because the first region has no more, and has to win a tie"
    if placed < min(region.n, len(takers)):
        return (
            f"{left_out}, because the loss of the zone {_zone_at_stake(takers)!r} would stop "
            "calls with more: add members in other zones"
        )
    staying = len(ids_in_state(region.members, MemberState.UP))
    if placed < min(region.n, staying):
        return f"{left_out}, because members in memory get no more: add members with a data_dir"
    return ""


def takers_of(region: Region) -> list[RingMember]:
    """The members that stay, and are no visitors."""
    staying = [member for member in region.members if member.state is MemberState.UP]
    return [member for member in staying if member.durable or not region.durable]


def _safe_count(takers: list[RingMember], most: int) -> int:
    """The largest number of copies, up to ``most``, that is as safe as three: if three copies
    outlive the loss of a zone, so does this number."""
    zone = _light_zone(takers)
    light_members = sum([it.zone == zone for it in takers]) if zone else 0

    def outlives_light_zone(count: int) -> bool:
        # The light zone gets half of the copies, or more if the other zone has too few members for
        # the rest.
        left_by_other = count - (len(takers) - light_members)
        in_light_zone = min(light_members, max(count // 2, left_by_other))
        return 2 * in_light_zone < count

    counts = safe_counts(takers, range(most + 1))  # those that outlive any of three or more zones
    return max(it for it in counts if it <= limits.SAFE_COPIES or outlives_light_zone(it))


def _light_zone(members: list[RingMember]) -> str:
    """The *light* zone: the zone whose total weight is so low that it gets only one of three
    copies. It exists only if there are exactly two zones, each with several members. Empty if there
    is no such zone."""
    sizes = Counter(member.zone for member in members)
    if len(sizes) != 2 or "" in sizes or 1 in sizes.values():
        return ""
    weights = {zone: sum([it.weight for it in members if it.zone == zone]) for zone in sizes}
    return next((zone for zone in sizes if 3 * weights[zone] <= sum(weights.values())), "")


def _zone_at_stake(members: list[RingMember]) -> str:
    """The zone to name in a caveat: the light zone, or else the one with the most members."""
    sizes = Counter(member.zone for member in members if member.zone)
    return _light_zone(members) or sizes.most_common(1)[0][0]

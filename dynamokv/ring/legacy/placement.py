"""Placement of earlier releases: consistent hashing with virtual nodes and bounded loads maps each
partition to its owners. A pure function of the topology.

Today ``planner`` chooses owners, and the ring record names them. A topology that an earlier release
has stored names no owners, so this module says where its data is. Its result never changes: golden
values in the tests fix it.

The ring of positions is divided into equal, fixed partitions, and each member has virtual nodes on
it. From the start of a partition, a clockwise walk selects the first members that it meets, with
three exceptions:

1. The owners are distinct members, spread evenly over as many distinct zones as there are.
2. A member owns at most ``limits.LOAD_FACTOR`` times its fair share, or the share rounded up if
that is more.
3. The primary (the first owner) is chosen so that primaries are spread as evenly as copies. The
others follow in walking order.

Zones have priority over load. If all copies of a partition are in one zone, they are lost together,
while an overloaded member is only slow. So a zone with one member, beside two zones with five, owns
every partition. A member without a zone is its own zone.

A fair share is proportional to weight, as far as rule 1 allows: no member owns a partition twice.

Rules:
    - The result depends on the set of members, the seed, n and the number of partitions. It never
      depends on the order of members, the epoch or an address.
    - A member's virtual nodes depend on its *place*: its own id, or for a replacement, the id of
      the first member that had the place. So a replacement has the same partitions.

Sources: Dynamo (DeCandia et al., SOSP 2007) sections 4.2 and 6.2, strategy 3; Mirrokni,
Thorup, Zadimoghaddam, "Consistent Hashing with Bounded Loads" (arXiv 1608.01350).
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import chain

from xxhash import xxh3_64_intdigest

from dynamokv import limits
from dynamokv.ring.consistent_hashing import partition_shift
from dynamokv.ring.legacy.matching import match
from dynamokv.ring.legacy.topology import Topology
from dynamokv.ring.quotas import Zone, zones_of
from dynamokv.types import NodeId


def tokens_of(node_id: NodeId, seed: int, count: int) -> tuple[int, ...]:
    """The positions of a member's first ``count`` virtual nodes, by number and so not sorted.

    These positions are the member's *tokens*. Token ``i`` never depends on ``count``: a member with
    a greater weight keeps its tokens and gets more.
    """
    return tuple(
        xxh3_64_intdigest(node_id + number.to_bytes(4, "big"), seed) for number in range(count)
    )


def nearest_first(ring: Sequence[int], starts: Sequence[int]) -> list[list[int]]:
    """For each partition all members, in the order in which a clockwise walk from its start meets
    them. ``ring`` has the member's index for each virtual node, in clockwise order, and ``starts``
    has the index in ``ring`` at which each partition begins."""
    # Walk the ring backwards, from its end to the start of each partition. Each member on the way
    # becomes the nearest. At the end of the ring, the order is that of a walk from its beginning.
    order = list(dict.fromkeys(ring))
    near = []
    at = len(ring)
    for start in reversed(starts):
        for index in reversed(ring[start:at]):
            order.remove(index)
            order.insert(0, index)
        at = start
        near.append(order.copy())
    near.reverse()
    return near


def place(topology: Topology) -> tuple[tuple[NodeId, ...], ...]:
    """The owners of each partition, the primary first."""
    members = sorted(topology.members, key=lambda member: member.place)
    circle = sorted(
        (token, index)
        for index, m in enumerate(members)
        for token in tokens_of(m.place, topology.seed, limits.VNODES_PER_WEIGHT * m.weight)
    )
    positions = [position for position, _ in circle]
    ring = [index for _, index in circle]
    shift = partition_shift(topology.partitions)
    starts = [bisect_left(positions, p << shift) for p in range(topology.partitions)]
    near = nearest_first(ring, starts)
    if topology.n < len(members):
        zones = zones_of(members, topology.n, topology.partitions)
        chosen = _choose(zones, near, topology.n)
        near = [sorted(owners, key=order.index) for owners, order in zip(chosen, near, strict=True)]
    return tuple(
        tuple([members[index].node_id for index in indices]) for indices in _primaries_first(near)
    )


def _choose(zones: Sequence[Zone], near: Sequence[Sequence[int]], replicas: int) -> list[list[int]]:
    """The owners of each partition, as indices of members: first selects zones, then members in
    each. ``near`` has, for each partition, all members in walking order."""
    partitions = range(len(near))
    zone_of = {index: number for number, zone in enumerate(zones) for index in zone.bounds}
    # Each zone holds ``base`` copies of every partition, and one further copy of up to ``extra``
    # partitions. A zone's ``bounds`` say how many partitions each of its members may own.
    extras = replicas - sum(zone.base for zone in zones)
    # ``match(demands, choices, bounds)`` gives each partition as many distinct choices as it
    # demands, preferring the first ones, and uses no choice more often than its bound.
    extra_zones = match(
        {p: extras for p in partitions if extras},
        lambda p: map(zone_of.__getitem__, near[p]),
        {number: zone.extra for number, zone in enumerate(zones)},
    )
    chosen: list[list[int]] = [[] for _ in partitions]
    for number, zone in enumerate(zones):
        demands = {p: zone.base + (number in extra_zones.get(p, ())) for p in partitions}
        for p, indices in _within(zone, demands, near).items():
            chosen[p] += indices
    return chosen


def _within(
    zone: Zone, demands: Mapping[int, int], near: Sequence[Sequence[int]]
) -> dict[int, list[int]]:
    """The nearest members of one zone for each partition."""
    return match(
        {p: demand for p, demand in demands.items() if demand},
        lambda p: filter(zone.bounds.__contains__, near[p]),
        zone.bounds,
    )


def _primaries_first(near: list[list[int]]) -> list[list[int]]:
    """Move the primary of each partition to the front.

    A member is primary for at most its copies divided by the number of replicas, rounded up. This
    bound can always be met: it would be exact if every owner were primary for an equal part of the
    partition.
    """
    copies = Counter(chain.from_iterable(near))
    replicas = len(near[0])
    primaries = match(
        dict.fromkeys(range(len(near)), 1),
        near.__getitem__,
        {index: -(-count // replicas) for index, count in copies.items()},
    )
    for indices, (primary,) in zip(near, primaries.values(), strict=True):
        indices.remove(primary)
        indices.insert(0, primary)
    return near

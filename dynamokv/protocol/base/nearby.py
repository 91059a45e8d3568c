"""Keeps repair traffic local: copies come from the nearest owner, and cross between regions once.

Links between data centres are slow, and their traffic is paid for. If each owner were repaired from
any other, the same record would cross such a link once for each owner behind it.

A *region* is a data centre with its own replicas. Members of this member's region are nearer than
those of other regions, which are listed in ``ring.abroad``. Within a region, and in a ring without
regions, the measured round trip decides.

These functions keep no state. They read the owners from ``ring``, who is up from ``peers``, and the
measurements from ``round_trips``.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from dynamokv.protocol.base.effects import Effect, Send
from dynamokv.protocol.base.peers import Peers
from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.protocol.overload.round_trips import RoundTrips
from dynamokv.records.keys import partition_of
from dynamokv.types import NodeId
from dynamokv.wire.messages import REPAIR, Replicate


def is_far(ring: RingMap, round_trips: RoundTrips, peer: bytes) -> bool:
    """Whether a member is in another region, or outside this one's local network."""
    # ``distances`` has only the members whose round trips are too long for a local network.
    return peer in ring.abroad or peer in round_trips.distances


def nearest(ring: RingMap, round_trips: RoundTrips, peers: Sequence[NodeId]) -> list[NodeId]:
    """The nearest of these peers, in the given order. In a local network, that is all of them."""
    at_home = [peer for peer in peers if peer not in ring.abroad] or peers
    # Rank 0 goes to the nearest peer, and to those that are about as near.
    return [peer for peer, rank in round_trips.ranks(at_home, {}).items() if not rank]


def delegates(ring: RingMap, peers: Peers, partition: int) -> dict[str, NodeId]:
    """For each region, its *delegate*: the owner that compares this partition with other regions.
    That is the region's first owner that is up. An owner with a full disk is the last resort,
    because it cannot store repairs.

    Each member works out the delegates for itself. If members disagree, a region may have two
    delegates, which only repeats some work.
    """
    up = [owner for owner in ring.owners_of(partition) if owner in peers.up]
    by_region = ring.record.by_region(up).items()
    is_full = peers.full.__contains__
    return {region: min(owners, key=is_full) for region, owners in by_region if owners}


def pass_on(
    ring: RingMap,
    peers: Peers,
    keys: Sequence[bytes],
    received: Sequence[bytes],
    rows: Iterable[tuple[bytes, bytes]],
) -> list[Effect]:
    """Forward repairs that came from another region to the other owners in this one.

    ``received`` has the record that came for each of ``keys``, and ``rows`` is what merging them
    has changed here. Only records that changed something are forwarded. They go as they were
    received, because the merged rows are not durable yet.
    """
    changed = dict(rows)
    pairs = zip(keys, received, strict=False)
    news = [(key, record) for key, record in pairs if record and key in changed]
    neighbours = peers.up - ring.abroad - {ring.node_id}
    messages: dict[NodeId, Replicate] = {}
    for key, record in news:
        for owner in filter(neighbours.__contains__, ring.replicas(partition_of(key))):
            if owner not in messages:
                # Id 0 asks for no answer. An owner that misses this is compared with its neighbours
                # when it returns, or within a round of anti-entropy.
                messages[owner] = Replicate(
                    id=0, version=ring.version, budget_ms=0, keys=[], records=[], purpose=REPAIR
                )
            messages[owner].keys.append(key)
            messages[owner].records.append(record)
    return [Send(owner, message) for owner, message in messages.items()]

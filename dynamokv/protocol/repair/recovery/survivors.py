"""Starts replica recovery when the ring gives up most owners of a partition.

An orderly move proves that the next owners have every acknowledged write. Giving up lost owners
proves nothing: a write may be on one survivor only, and the others would be a quorum without it. So
each survivor puts the partition *in doubt*: its copy counts in no quorum until it has fetched those
of all other survivors.

Only the old and the new topology decide this. So the rule is the same for ``dynamokv recover``, a
dropped region and an automatic removal.
"""

from __future__ import annotations

from collections.abc import Container

from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.protocol.replica.doubt import Cause
from dynamokv.protocol.replica.health import ReplicaHealth
from dynamokv.ring.record import RingRecord, addresses_of
from dynamokv.ring.service import GroupService


def doubt_after_loss(
    ring: RingMap, health: ReplicaHealth, after: RingRecord, complete: Container[int]
) -> None:
    """Put the partitions in doubt that lose too many owners in the topology ``after``.

    The caller stores the doubt in one batch with that topology, or a restart would skip the
    comparison.

    Args:
        complete: the moving partitions of which this member has proved its copy complete.
    """
    before, doubted = ring.topology, []
    if before is None:
        return
    # These are the partitions whose remaining owners may not have all writes among them.
    for partition in GroupService(before, addresses_of(after).keys()).incomplete():
        owners, move = set(after.owners[partition]), before.moves[partition]
        proved = move.next_owners if move and partition in complete else before.owners[partition]
        # This member stays with others, in a group for which it has no proof. That includes a move
        # whose end it has missed: it cannot tell whether the former owners left in order.
        if owners > {ring.node_id} and owners != set(proved):
            doubted.append(partition)
    if doubted:
        health.on_lost_writes(doubted, Cause.LOST_OWNERS)

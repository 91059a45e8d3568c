"""Survivors of a loss: owners that go on without most of the others compare their copies first.

A move proves that the next owners have every acknowledged write. Giving up lost owners proves
nothing: a write may be on one survivor only, and the others would be a quorum without it. So each
survivor puts the partition in doubt, and counts again when it has fetched the copies of all others.

Rules:
    - A member decides this from the record that it has and the one that it adopts. So the rule is
      the same for a recovery, a dropped region and an automatic removal.
    - A member that has missed the end of a move cannot tell whether the former owners left in good
      order, so it compares as well.
    - The doubt is stored in one batch with the record, or a restart would skip the comparison.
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
    """Put the partitions in doubt that lose too many owners with this next record.

    Args:
        complete: the joint partitions of which this member has proved its copy complete.
    """
    before, doubted = ring.topology, []
    if before is None:
        return
    for partition in GroupService(before, addresses_of(after).keys()).incomplete():
        owners, move = set(after.owners[partition]), before.moves[partition]
        proved = move.next_owners if move and partition in complete else before.owners[partition]
        if owners > {ring.node_id} and owners != set(proved):
            doubted.append(partition)
    if doubted:
        health.on_lost_writes(doubted, Cause.LOST_OWNERS)

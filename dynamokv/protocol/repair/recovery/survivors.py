"""Starts replica recovery when the ring gives up most owners of a partition as permanently gone.

Normally a partition changes owners by a *move*, in which the next owners prove that they have every
acknowledged write. Giving up owners proves nothing. For example, two regions have three owners
each. All three owners in the first region and one owner in the second have acknowledged a write.
Then the first region is given up. The two other owners in the second region are a quorum without
that write. So each survivor puts the partition *in doubt*: its copy counts in no quorum until it
has fetched those of all other survivors.

Which partitions are put in doubt depends only on the old and the new topology. So the rule is the
same for ``dynamokv recover``, a dropped region and an automatic removal.
"""

from __future__ import annotations

from collections.abc import Container

from dynamokv.protocol.base.ring_map import RingMap
from dynamokv.protocol.replica.doubt import DoubtCause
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
    before = ring.topology
    doubted = []
    if before is None:
        return
    # ``incomplete`` lists the partitions of which fewer than N - W + 1 owners of some region are
    # still members. A write quorum may then have consisted of former members only.
    for partition in GroupService(before, addresses_of(after).keys()).incomplete():
        owners = set(after.owners[partition])
        move = before.moves[partition]
        # The last group of owners whose quorums are known to include every acknowledged write: the
        # next owners, if this member has completed its copy in a move to them, and otherwise the
        # owners before the loss.
        proved = move.next_owners if move and partition in complete else before.owners[partition]
        # Doubt the partition if this member is one of several owners now, and these owners are not
        # the ``proved`` group. That also happens if this member has missed the end of a move,
        # because it cannot tell whether the former owners handed their data over.
        if owners > {ring.node_id} and owners != set(proved):
            doubted.append(partition)
    if doubted:
        health.on_lost_writes(doubted, DoubtCause.LOST_OWNERS)

"""Members in memory behind a network cut: they may hold the only copies of a write."""

from __future__ import annotations

import pytest

from dynamokv.limits import REMOVE_SECONDS
from dynamokv.protocol.membership.lost_owners import expendable
from dynamokv.ring.record import MemberState
from tests.protocol.membership.changing_ring import ChangingRing, record_of
from tests.ring.records import ids, settled_record


@pytest.mark.unmeasured
@pytest.mark.parametrize("side", [slice(0, 2), slice(3, 5)])
def test_two_members_that_were_cut_off_take_no_data_with_them(side: slice) -> None:
    """Both were given up. A fifth of all keys had one owner left, and could not be used any more,
    though nothing had crashed."""
    ring = ChangingRing(5, durable=False)
    away = ring.members[side]
    ring.members = [member for member in ring.members if member not in away]
    sides = [[member.address for member in members] for members in (away, ring.members)]
    ring.cluster.network.partition(*sides)
    ring.cluster.run(REMOVE_SECONDS * 2)
    lost = [m for m in record_of(ring.members[0]).members if m.state is MemberState.LOST]
    assert len(lost) < 2
    ring.cluster.network.heal()
    ring.cluster.run_until(ring.settled)
    ring.check()


def test_the_first_members_are_given_up_before_the_others() -> None:
    """Partition p belongs to members p, p + 1 and p + 2, and needs two of them."""
    record = settled_record(8)
    assert expendable(record, ids(0, 1, 2, 3, 4)) == [*ids(0, 3)]
    assert expendable(record, ids(4, 3, 0)) == [*ids(4, 0)]
    assert expendable(record.marked(ids(7)[0], MemberState.LOST), ids(0, 3)) == [*ids(3)]


def test_the_last_owner_of_a_partition_is_kept() -> None:
    record = settled_record(3)
    for node_id in ids(1, 2):
        record = record.marked(node_id, MemberState.LOST)
    assert expendable(record, ids(0)) == []

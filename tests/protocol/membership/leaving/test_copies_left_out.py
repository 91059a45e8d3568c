"""Partitions may rightly have fewer than ``n`` copies, although some members own nothing."""

from dataclasses import replace

from dynamokv.protocol.membership.health.alerts import copies_meant
from dynamokv.protocol.membership.leaving.lost_owners import with_what_is_left
from dynamokv.ring.record import MemberState
from tests.protocol.single_node import SingleNode
from tests.ring.records import owned_by, ring_record


def ring_with(count, field, values, n):
    """Its first three members own everything. All members get these values of a field."""
    record = ring_record(count, partitions=2)
    ids = [member.node_id for member in record.members]
    pairs = zip(record.members, values, strict=True)
    members = tuple(replace(member, **{field: value}) for member, value in pairs)
    return replace(owned_by(record, *ids[:3]), members=members, voters=(ids[0],), n=n), ids


def test_members_that_get_no_copy_count_among_those_to_be_reached():
    """They passed for newcomers, so half of a ring with n=4 could remove the other half."""
    for zones, reaches_most in (("abcabc", False), ("abcdef", True)):
        record, ids = ring_with(6, "zone", zones, n=4)
        lone = SingleNode(topology=record, up=())
        lone.state.peers.up.update(ids[:3])
        assert lone.node.life.changes.removals._reaches_most(record) is reaches_most


def test_a_partition_that_has_lost_all_owners_begins_without_extra_copies():
    """With n=9, every member became an owner, and those in memory a majority."""
    record, ids = ring_with(10, "durable", [True] * 6 + [False] * 4, n=9)
    record = replace(record, voters=(ids[3],))
    for owner in ids[:3]:
        record = record.marked(owner, MemberState.LOST)
    assert with_what_is_left(record, [0]).owners[0] == tuple(ids[3:6])


def test_a_write_is_meant_for_all_owners_of_unequal_regions():
    """With one of them down, the log said that writes were still sent to all."""
    record = ring_record(7, partitions=2)
    members = [replace(it, region="ab"[at // 4]) for at, it in enumerate(record.members)]
    owners = (tuple(record.region_of),) * 2
    record = replace(record, members=tuple(members), regions=("a", "b"), n=4, owners=owners)
    assert copies_meant(record) == 7

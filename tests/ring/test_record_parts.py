"""The owners of a joint move, and members found by what a person calls them."""

from __future__ import annotations

from dataclasses import replace

from dynamokv.ring.record import JointOwners, MemberState, addresses_of, holders_of, named
from tests.ring.records import ids, settled_record
from tests.ring.rings import node_id

OLD, NEXT = ids(0, 1, 2), ids(1, 2, 3)


def test_joint_owners_are_the_owners_in_ascending_order() -> None:
    joint = JointOwners(reversed(OLD), reversed(NEXT))
    assert list(joint) == sorted(OLD)
    assert joint.next_owners == tuple(sorted(NEXT))


def test_joint_owners_equal_no_plain_owners() -> None:
    """A batch for both kinds would count one quorum for all of its keys."""
    joint, plain = JointOwners(OLD, NEXT), tuple(sorted(OLD))
    assert joint != plain
    assert plain != joint
    assert len({joint, plain, JointOwners(OLD[::-1], NEXT)}) == 2
    assert joint != JointOwners(OLD, ids(4))
    assert joint != JointOwners(NEXT, NEXT)


def test_writes_go_to_the_owners_and_the_next_owners_once() -> None:
    assert holders_of(OLD) is OLD
    holders = holders_of(JointOwners(OLD, NEXT))
    assert (len(holders), set(holders)) == (4, {*OLD, *NEXT})


def test_a_member_is_found_by_its_address_or_the_beginning_of_its_id() -> None:
    record = settled_record(20)
    one = record.members[1]
    hexadecimal = one.node_id.hex()
    for name in (one.address, hexadecimal, hexadecimal[:8], hexadecimal[:8].upper()):
        assert named(record, name) is one
    shared = [each.node_id.hex()[0] for each in record.members]
    ambiguous = next(letter for letter in shared if shared.count(letter) > 1)
    for name in ("", ambiguous, "10.0.0.99:7401"):
        assert named(record, name) is None


def test_a_lost_member_has_no_name_and_no_address() -> None:
    """Its address may be that of the member that replaces it."""
    record = settled_record(3).marked(node_id(2), MemberState.LOST)
    lost = record.members[2]
    new = replace(lost, node_id=node_id(7), state=MemberState.UP)
    record = record.with_member(new)
    assert named(record, lost.address) == new
    assert named(record, lost.node_id.hex()) is None
    assert named(record, lost.node_id.hex(), lost=True) == lost
    assert named(record, lost.address, lost=True) == new, "one that is not lost comes first"
    assert addresses_of(record) == {m.node_id: m.address for m in (*record.members[:2], new)}
    assert addresses_of(None) == {}

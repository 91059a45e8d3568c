"""The ring record: its steps, the versions that they set, and what it refuses."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from itertools import pairwise
from typing import Any

import pytest

from dynamokv import limits
from dynamokv.ring.record import (
    JointOwners,
    MemberState,
    MovePhase,
    PartitionMove,
    RingMember,
    RingRecord,
    Step,
    addresses_of,
    named,
    replicas_of,
)
from tests.ring.records import counted, ids, newcomer, random_history, ring_record, settled_record
from tests.ring.rings import CONTEXT_KEY, node_id

UP, LEAVING, LOST = MemberState
COPYING, JOINT = MovePhase


def owned(*owners: int) -> RingRecord:
    """Five members and four partitions, all of them with these owners, in epoch 1."""
    record = settled_record(5, partitions=4)
    return replace(record, owners=(ids(*owners),) * 4)


# --- questions ------------------------------------------------------------------------------------


def test_a_member_is_found_by_its_id() -> None:
    record = settled_record(3)
    assert record.member(node_id(1)) is record.members[1]
    assert record.member(node_id(99)) is None


def test_the_secret_is_not_shown() -> None:
    record = settled_record(1)
    assert record.context_key == CONTEXT_KEY
    assert "secrets" not in repr(record)
    assert "context_key" not in repr(record)


def test_the_fewest_copies_count() -> None:
    record = settled_record(5)
    assert record.replicas == 3
    assert replace(record, owners=(ids(4, 1), *record.owners[1:])).replicas == 2


def test_requests_ask_the_owners_in_one_order_whoever_is_first() -> None:
    assert owned(2, 0, 1).owners_of(3) == owned(1, 2, 0).owners_of(3) == tuple(sorted(ids(0, 1, 2)))


# --- a move ---------------------------------------------------------------------------------------


def test_a_partition_moves_in_three_records() -> None:
    """Only what changes who counts gives it a new version; the other partitions keep theirs."""
    before = owned(0, 1, 2)
    copying = before.begun({1: ids(0, 1, 3)})
    assert copying.moves == (None, PartitionMove(ids(0, 1, 3), COPYING, 2), None, None)
    assert (copying.epoch, copying.versions) == (2, (1, 1, 1, 1))
    assert copying.owners_of(1) == before.owners_of(1)

    joint = copying.joint([1])
    assert joint.moves == (None, PartitionMove(ids(0, 1, 3), JOINT, 2), None, None)
    assert (joint.epoch, joint.versions) == (3, (1, 3, 1, 1))
    assert joint.owners_of(1) == JointOwners(ids(0, 1, 2), ids(0, 1, 3))
    assert joint.owners_of(0) == before.owners_of(0)

    settled = joint.settled([1])
    owners = (ids(0, 1, 2), ids(0, 1, 3), ids(0, 1, 2), ids(0, 1, 2))
    assert settled == replace(before, epoch=4, owners=owners, versions=(1, 4, 1, 1))
    assert settled.owners_of(1) == tuple(sorted(ids(0, 1, 3)))


def test_a_joint_partition_may_go_back_to_copying() -> None:
    """A next owner went away. It keeps its copy, because the move is the same."""
    joint = owned(0, 1, 2).begun({0: ids(0, 1, 3), 1: ids(0, 1, 4)}).joint([0, 1])
    copying = joint.postponed([1])
    assert (copying.epoch, copying.versions) == (4, (3, 4, 1, 1))
    assert copying.moves == (joint.moves[0], PartitionMove(ids(0, 1, 4), COPYING, 2), None, None)
    assert copying.owners_of(1) == joint.owners_of(2)
    assert copying.joint([1]).versions == (3, 5, 1, 1)


def test_an_abort_changes_the_version_only_if_the_next_owners_counted() -> None:
    before = owned(0, 1, 2)
    copying = before.begun({0: ids(3), 2: ids(4)})
    mixed = copying.joint([2])
    assert copying.aborted([0, 2]) == replace(before, epoch=3)
    assert mixed.aborted([0, 2]) == replace(before, epoch=4, versions=(1, 1, 4, 1))
    assert mixed.aborted([0]).moves[2] == mixed.moves[2]


REFUSED_STEPS: list[tuple[str, Step, str]] = [
    ("begun twice", lambda r: r.begun({0: ids(4)}), "partition 0: it is already moving"),
    (
        "to its owners",
        lambda r: r.begun({2: ids(2, 1, 0)}),
        "moves to the owners that it already has",
    ),
    ("to a stranger", lambda r: r.begun({2: ids(9)}), "is not a member"),
    ("to a leaving member", lambda r: r.begun({2: ids(0, 3)}), "leaving or lost"),
    (
        "to too many",
        lambda r: r.begun({2: ids(0, 1) * 5}),
        "partition 2 must have 1 to 9 owners",
    ),
    ("to none", lambda r: r.begun({2: ()}), "partition 2 must have 1 to 9 owners"),
    ("to one twice", lambda r: r.begun({2: ids(4, 4)}), "partition 2 lists the same owner twice"),
    ("no such partition", lambda r: r.begun({4: ids(4)}), "partition must be .* 0 to 3, not 4"),
    ("from behind", lambda r: r.begun({-1: ids(4)}), "partition must be .* 0 to 3, not -1"),
    ("joint, from behind", lambda r: r.joint([-4]), "partition must be .* 0 to 3, not -4"),
    ("joint, but idle", lambda r: r.joint([2]), "partition 2: the partition is not copying"),
    ("joint twice", lambda r: r.joint([1]), "partition 1: the partition is not copying"),
    ("settled too early", lambda r: r.settled([0]), "partition 0: the partition is not joint"),
    ("back too early", lambda r: r.postponed([0]), "partition 0: the partition is not joint"),
    ("back from behind", lambda r: r.postponed([-1]), "partition must be .* 0 to 3, not -1"),
    (
        "aborted, but idle",
        lambda r: r.aborted([2]),
        "partition 2: the partition is not copying or joint",
    ),
    ("a voter is lost", lambda r: r.marked(node_id(0), LOST), "choose other voters first"),
    ("a voter is removed", lambda r: r.without_member(node_id(0)), "choose other voters first"),
    ("an owner is removed", lambda r: r.without_member(node_id(1)), "owner that is not a member"),
    ("a next owner is removed", lambda r: r.without_member(node_id(4)), "owner that is not a mem"),
    ("a stranger is removed", lambda r: r.without_member(node_id(9)), "is not a member"),
    ("a stranger is marked", lambda r: r.marked(node_id(9), LOST), "is not a member"),
    ("no voter", lambda r: r.with_voters(ids(9)), "no candidate is a member that can vote"),
    ("bits", lambda r: r.recovered(2**31, ids(0)), "random_bits must be an integer from 0"),
    ("no bits", lambda r: r.recovered(-1, ids(0)), "random_bits must be an integer from 0"),
    ("a stranger is given up", lambda r: r.recovered(0, ids(0), ids(9)), "is not a member"),
    (
        "all are given up",
        lambda r: r.recovered(0, ids(0, 1), ids(0, 1)),
        "no candidate is a member that can vote",
    ),
]


@pytest.mark.parametrize(
    ("step", "message"), [pytest.param(s, m, id=i) for i, s, m in REFUSED_STEPS]
)
def test_a_step_is_refused(step: Step, message: str) -> None:
    """Member 0 votes, 3 is leaving; partition 0 is copying to 4, and partition 1 is joint."""
    record = replace(owned(0, 1, 2), voters=ids(0)).marked(node_id(3), LEAVING)
    record = record.begun({0: ids(0, 1, 4), 1: ids(0, 1, 4)}).joint([1])
    with pytest.raises(ValueError, match=message):
        step(record)


# --- members --------------------------------------------------------------------------------------


def test_a_new_member_is_last_and_owns_nothing() -> None:
    before = settled_record(2)
    after = before.with_member(newcomer(2))
    assert after == replace(before, epoch=2, members=(*before.members, newcomer(2)))


def test_a_known_member_gets_another_address_zone_and_weight() -> None:
    before = settled_record(3).marked(node_id(1), LEAVING)
    member = RingMember(node_id(1), "elsewhere:1", "north", 7, LEAVING)
    after = before.with_member(member)
    assert after.members == (before.members[0], member, before.members[2])
    assert (after.epoch, after.versions) == (3, before.versions)


def test_members_may_swap_addresses() -> None:
    """Pods that restart at once may get each other's. The first that says so was refused."""
    before = settled_record(3)
    one, two, three = before.members
    after = before.with_member(replace(one, address=two.address))
    swapped = replace(one, address=two.address), replace(two, address=one.address), three
    assert after == replace(before, epoch=2, members=swapped)
    assert after.with_member(swapped[1]).members == swapped


def test_only_a_mark_changes_a_state() -> None:
    record = settled_record(3)
    with pytest.raises(ValueError, match="state, which is UP"):
        record.with_member(replace(record.members[1], state=LOST))
    with pytest.raises(ValueError, match="state, which is UP"):
        record.with_member(replace(newcomer(4), state=LEAVING))


def test_a_member_may_change_its_mind_about_leaving_but_stays_lost() -> None:
    leaving = settled_record(3).marked(node_id(1), LEAVING)
    assert leaving.members[1].state is LEAVING
    assert leaving.marked(node_id(1), UP) == replace(settled_record(3), epoch=3)
    lost = leaving.marked(node_id(1), LOST)
    assert [member.state for member in lost.members] == [UP, LOST, UP]
    with pytest.raises(ValueError, match="lost, which cannot be undone"):
        lost.marked(node_id(1), UP)


def test_the_last_member_cannot_leave() -> None:
    record = settled_record(3).marked(node_id(1), LOST).marked(node_id(2), LEAVING)
    with pytest.raises(ValueError, match="the last member cannot leave"):
        record.marked(node_id(0), LEAVING)


def test_a_leaving_member_stays_if_the_others_are_lost() -> None:
    record = settled_record(2).marked(node_id(0), LEAVING).marked(node_id(1), LOST)
    assert record.marked(node_id(0), UP).members[0].state is UP


def test_a_replacement_may_start_at_the_address_of_a_lost_member() -> None:
    record = settled_record(3)
    new = replace(newcomer(7), address=record.members[1].address)
    with pytest.raises(ValueError, match="two members have the same address"):
        record.with_member(new)
    assert record.marked(node_id(1), LOST).with_member(new).members[-1] == new


def test_a_member_is_removed_once_it_owns_nothing() -> None:
    record = owned(0, 1, 2).begun({0: ids(0, 1, 3)})
    with pytest.raises(ValueError, match="partition 0 has an owner that is not a member"):
        record.without_member(node_id(3))
    after = record.aborted([0]).without_member(node_id(3))
    assert [member.node_id for member in after.members] == list(ids(0, 1, 2, 4))


# --- voters ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(("members", "voters"), [(1, 1), (2, 1), (3, 3), (4, 3), (5, 5), (8, 5)])
def test_the_largest_odd_number_votes(members: int, voters: int) -> None:
    record = settled_record(members).with_voters(ids(*range(20)))
    assert len(record.voters) == voters
    assert (record.epoch, record.versions) == (2, settled_record(members).versions)


@pytest.mark.parametrize(
    ("zones", "chosen"),
    [("aaabc", "abc"), ("aaab", "aab"), ("aaaabbbbc", "aabbc"), ("aa  ", "a  ")],
)
def test_voters_are_spread_over_the_zones(zones: str, chosen: str) -> None:
    """A member without a zone shares none."""
    record = settled_record(len(zones), zones=zones).with_voters(ids(*range(len(zones))))
    assert sorted(record.member(voter).zone for voter in record.voters) == sorted(
        zone.strip() for zone in chosen
    )


def test_present_voters_stay_and_one_that_is_down_is_exchanged() -> None:
    record = replace(settled_record(6), voters=tuple(sorted(ids(1, 3, 5))))
    assert set(record.with_voters(ids(1, 2, 3, 5)).voters) == set(ids(1, 3, 5))
    assert set(record.with_voters(ids(1, 2, 3)).voters) == set(ids(1, 2, 3))


def test_a_leaving_member_votes_only_alone_or_as_the_third_while_it_owns() -> None:
    record = settled_record(4).marked(node_id(0), LEAVING).marked(node_id(3), LOST)
    assert set(record.with_voters(ids(0, 1, 2, 3)).voters) == set(ids(0, 1, 2))
    moved = replace(record, owners=(ids(1, 2),) * record.partitions)
    assert moved.with_voters(ids(0, 1, 2, 3)).voters in (ids(1), ids(2))
    assert record.with_voters(ids(0, 3)).voters == ids(0)


# --- several steps, and recovery ------------------------------------------------------------------


def test_several_steps_make_one_record() -> None:
    before = owned(0, 1, 2).begun({0: ids(3), 1: ids(3), 2: ids(3)}).joint([0])
    after = before.batched(
        lambda r: r.with_member(newcomer(5)),
        lambda r: r.with_voters(ids(1)),
        lambda r: r.marked(node_id(0), LOST),
        lambda r: r.settled([0]),
        lambda r: r.joint([1]),
        lambda r: r.aborted([2]),
        lambda r: r.begun({2: ids(5), 3: ids(5)}),
    )
    assert (after.epoch, after.versions) == (4, (4, 4, 1, 1))
    assert after.owners == (ids(3), *before.owners[1:])
    assert after.moves == (
        None,
        PartitionMove(ids(3), JOINT, 2),
        PartitionMove(ids(5), COPYING, 4),
        PartitionMove(ids(5), COPYING, 4),
    )
    assert (after.voters, after.members[0].state, len(after.members)) == (ids(1), LOST, 6)


def test_no_record_takes_a_partition_past_joint() -> None:
    """Owners before and after would have no quorum in common."""
    record = owned(0, 1, 2).begun({0: ids(3), 1: ids(3)})
    with pytest.raises(ValueError, match="partition 1 cannot pass two phases"):
        record.batched(lambda r: r.joint([1]), lambda r: r.joint([0]), lambda r: r.settled([1]))


def test_a_batch_has_no_recovery() -> None:
    with pytest.raises(ValueError, match="raise the epoch by exactly one"):
        settled_record(1).batched(lambda r: r.recovered(5, ids(0)))


def test_a_recovery_wins_against_all_earlier_records() -> None:
    before = owned(0, 1, 2).begun({0: ids(3), 1: ids(3)}).joint([1])
    after = before.recovered(5, ids(1, 2, 3), lost=ids(0, 4))
    assert after.epoch == 2**32 + 5
    assert after.versions == (2**32 + 5,) * 4
    assert [member.state for member in after.members] == [LOST, UP, UP, UP, LOST]
    assert set(after.voters) == set(ids(1, 2, 3))
    assert (after.owners, after.moves) == (before.owners, before.moves)
    again = after.recovered(2**31 - 1, ids(0, 1))
    assert (again.epoch, again.voters) == (2 * 2**32 + 2**31 - 1, ids(1))


def test_the_last_epoch_is_the_last() -> None:
    record = replace(settled_record(1), epoch=2**64 - 1)
    with pytest.raises(ValueError, match="epoch must be an integer"):
        record.joint([])
    with pytest.raises(ValueError, match="epoch must be an integer"):
        record.recovered(0, ids(0))


# --- what is refused ------------------------------------------------------------------------------


def put(**fields: Any) -> Callable[[RingRecord], RingRecord]:
    return lambda record: replace(record, **fields)


def moving(*moves: object) -> Callable[[RingRecord], RingRecord]:
    return put(moves=(*moves, *(None,) * (4 - len(moves))))


MEMBERS = settled_record(3).members


def without_phase(record: RingRecord) -> RingRecord:
    return moving(PartitionMove(ids(0), 1, 1))(record)  # type: ignore[arg-type]


REFUSED: list[tuple[str, Callable[[RingRecord], RingRecord], str]] = [
    ("cluster id", put(cluster_id=b"x" * 15), "cluster_id must have 16 bytes"),
    ("cluster id is text", put(cluster_id="x" * 16), "cluster_id must have 16 bytes, not str"),
    ("cluster is empty", put(cluster=""), "cluster must have 1 to 1024 bytes"),
    ("cluster is long", put(cluster="ü" * 513), "cluster must have 1 to 1024 bytes"),
    ("cluster has no bytes", put(cluster="\ud800"), "cluster must be text"),
    ("cluster is bytes", put(cluster=b"test"), "cluster must be text, not bytes of length 4"),
    ("epoch 0", put(epoch=0), "epoch must be an integer from 1 to"),
    ("epoch is true", put(epoch=True), "epoch must be an integer .* not True"),
    ("epoch is large", put(epoch=2**64), "epoch must be"),
    ("partitions", put(partitions=2 * limits.PARTITIONS_MAX), "partitions must be an integer"),
    ("odd partitions", put(partitions=5), "partitions must be a power of two, not 5"),
    ("n 0", put(n=0), "n must be an integer from 1 to 9"),
    ("n 10", put(n=10), "n must be an integer from 1 to 9"),
    ("seed", put(seed=-1), "seed must be"),
    ("key", put(context_key=b"short"), "context_key must have 16 or 0 bytes"),
    ("durable", put(durable=1), "durable must be bool, not 1"),
    ("members are a list", put(members=[*MEMBERS]), "members must be a tuple of RingMember"),
    ("a member is none", put(members=(*MEMBERS, None)), "members must be a tuple of RingMember"),
    ("no members", put(members=()), "1 to 1024 members, not 0"),
    ("too many", put(members=MEMBERS * 400), "1 to 1024 members, not 1200"),
    ("member twice", put(members=(*MEMBERS, MEMBERS[0])), "two members have the same node_id"),
    ("voters are a list", put(voters=[node_id(0)]), "voters must be a tuple of an odd"),
    (
        "no voters",
        put(voters=()),
        "voters must be a tuple of an odd number of node ids, up to 9, not tuple of length 0",
    ),
    ("two voters", put(voters=ids(0, 1)), "voters must be a tuple of an odd"),
    ("eleven voters", put(voters=ids(*range(11))), "voters must be a tuple of an odd"),
    ("voter twice", put(voters=ids(0, 0, 0)), "voters must be distinct"),
    ("order of voters", put(voters=tuple(sorted(ids(0, 1, 2)))[::-1]), "in ascending order"),
    ("voter is a stranger", put(voters=ids(9)), "a voter is lost or not a member"),
    (
        "owners are short",
        put(owners=(ids(0),) * 3),
        "owners must be a tuple .* 4 partitions, not tuple of l",
    ),
    (
        "owners are a list",
        put(owners=[ids(0)] * 4),
        "owners must be a tuple .* 4 partitions, not list",
    ),
    ("no owner", put(owners=(ids(0), (), ids(0), ids(0))), "partition 1 must have 1 to 9 owners"),
    ("owners of one", put(owners=([node_id(0)],) * 4), "partition 0 must have .* not list"),
    ("versions are short", put(versions=(1,)), "versions must be a tuple .* 4 partitions"),
    ("version 0", put(versions=(1, 1, 1, 0)), "version must be an integer from 1 to 9"),
    ("version is new", put(versions=(1, 1, 1, 10)), "version must be an integer from 1 to 9"),
    ("moves are long", put(moves=(None,) * 5), "moves must be a tuple .* 4 partitions"),
    ("a move is false", moving(False), "move must be PartitionMove, not False"),
    ("next owner", moving(PartitionMove(ids(9), COPYING, 1)), "owner that is not a member"),
    ("began later", moving(PartitionMove(ids(0), COPYING, 10)), "began must be .* 1 to 9, not 10"),
    ("joint is older", moving(PartitionMove(ids(0), JOINT, 2)), "began must be .* 1 to 1, not 2"),
    ("phase", without_phase, "phase must be MovePhase, not 1"),
    ("began 0", lambda r: moving(PartitionMove(ids(0), JOINT, 0))(r), "began must be"),
]


@pytest.mark.parametrize(("change", "message"), [pytest.param(c, m, id=i) for i, c, m in REFUSED])
def test_a_wrong_record_is_refused(
    change: Callable[[RingRecord], RingRecord], message: str
) -> None:
    with pytest.raises(ValueError, match=message):
        change(replace(settled_record(5, partitions=4), epoch=9))


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"node_id": b"short"}, "node_id must have 16 bytes"),
        ({"address": ""}, "address must have 1 to 1024 bytes"),
        ({"zone": None}, "zone must be text, not None"),
        ({"weight": 0}, "weight must be an integer from 1 to 100"),
        ({"weight": 101}, "weight must be an integer from 1 to 100"),
        ({"weight": 1.0}, "weight must be an integer .* not float"),
        ({"state": 0}, "state must be MemberState, not 0"),
        ({"durable": 1}, "durable must be bool, not 1"),
    ],
)
def test_a_wrong_member_is_refused(fields: dict[str, Any], message: str) -> None:
    with pytest.raises(ValueError, match=message):
        replace(newcomer(0), **fields)


# --- Random histories of ring records: what holds between any two of them.
# ``tests/protocol/membership/test_request_gate.py`` compares requests across such histories.


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
def test_random_histories_keep_the_invariants(seed: int) -> None:
    records, refused = random_history(seed)
    assert refused
    settled = 0
    for before, after in pairwise(records):
        assert after.epoch > before.epoch
        recovery = after.epoch > before.epoch + 1
        for partition in range(after.partitions):
            old, new = counted(before, partition), counted(after, partition)
            # Old and new quorums meet, because they share a set.
            assert any(owners in old for owners in new)
            same_version = after.versions[partition] == before.versions[partition]
            assert same_version == (old == new and not recovery)
            settled += len(new) < len(old)
    assert settled


# --- The owners of a joint move, and members found by what a person calls them.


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
    assert replicas_of(OLD) is OLD
    holders = replicas_of(JointOwners(OLD, NEXT))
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


def test_sets_of_owners_are_counted_whatever_their_order() -> None:
    record = ring_record(3, n=2, partitions=4)
    a, b, c = record.region_of
    assert replace(record, owners=((a, b), (b, a), (a, b), (b, c))).owner_sets == 2

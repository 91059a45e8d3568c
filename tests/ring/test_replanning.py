"""Where partitions go while members are down or stop."""

from dataclasses import replace
from random import Random

import pytest

from dynamokv.ring.record import MemberState, MovePhase
from dynamokv.ring.record_plan import (
    depends_on,
    has_share,
    is_joining_beside_others,
    newcomers,
    stepped_aside,
)
from dynamokv.ring.replanning import Presence
from tests.ring.plans import replan
from tests.ring.records import ids, newcomer, owned_by, settled_record
from tests.support.soak import SOAK

NUMBERS = {node_id: number for number, node_id in enumerate(ids(*range(12)))}


def leaving(record, *numbers):
    for node_id in ids(*numbers):
        record = record.marked(node_id, MemberState.LEAVING)
    return record


def presence_of(record, down=(), **sets):
    up = {member.node_id for member in record.members} - set(ids(*down))
    return Presence(frozenset(up), **{name: frozenset(ids(*it)) for name, it in sets.items()})


def planned(record, **presence):
    """By partition, the numbers of its next owners. Partition 0 belongs to 0, 1 and 2."""
    moves = replan(record, presence_of(record, **presence))
    return {partition: {NUMBERS[owner] for owner in it} for partition, it in moves.items()}


def test_no_move_is_planned_onto_a_member_that_is_down():
    record = replace(settled_record(4), owners=(ids(0, 1, 2),) * 7 + (ids(1, 2, 3),))
    assert planned(record)
    assert planned(record, down=[3]) == {}


def test_a_move_that_waits_for_an_absent_member_is_planned_again():
    record = leaving(settled_record(5), 0).begun({0: ids(1, 2, 3)})
    assert planned(record, down=[3])[0] == {1, 2, 4}
    assert 0 not in planned(record, down=[3], awaited=[3])
    assert 0 not in planned(record.joint([0]), down=[3])


def test_an_absent_owner_keeps_its_place_only_beside_a_quorum():
    assert planned(leaving(settled_record(4), 0), down=[2])[0] == {1, 2, 3}
    assert planned(leaving(settled_record(3), 0), down=[2])[0] == {1}


def test_no_copy_is_given_up_for_a_member_that_is_awaited():
    record = leaving(settled_record(3), 0)
    assert planned(record, down=[2], awaited=[2], exiting=[0], urgent=[0])[0] == {1, 2}


def test_members_that_stop_are_replaced_at_once_and_nothing_else_moves():
    record = leaving(settled_record(6, partitions=32), 0, 1).with_member(newcomer(6))
    record = record.with_member(newcomer(7)).with_member(newcomer(8)).with_member(newcomer(9))
    moves = planned(record, exiting=[0, 1])
    assert {*moves} == {p for p, it in enumerate(record.owners) if {*it} & {*ids(0, 1)}}
    assert all(len(it - {0, 1}) == 3 for it in moves.values())


def test_in_a_hurry_only_orphans_are_copied_and_only_once():
    record = leaving(settled_record(6), 0, 1, 2).begun({0: ids(4, 3, 5), 1: ids(3, 4, 5)})
    record = replace(record, owners=(*record.owners[:7], ids(3)))
    moves = planned(record, exiting=[0, 1, 2], urgent=[0, 1, 2])
    assert (moves[0], moves[1], moves[2]) == ({4}, {3}, {3, 4})
    assert 7 not in moves, "its copies are restored afterwards"


def test_the_only_copy_is_not_left_to_a_visitor():
    record = settled_record(3).with_member(replace(newcomer(2), durable=False))
    assert planned(leaving(record, 0), exiting=[0], urgent=[0])[0] == {1}


def test_a_partition_without_enough_owners_to_compare_does_not_shrink():
    record = leaving(settled_record(5), 0, 1)
    assert len(planned(record, down=[0, 1], exiting=[0, 1], urgent=[0, 1])[0]) == 3


def test_one_of_two_owners_is_given_up_only_in_a_larger_ring():
    assert planned(owned_by(settled_record(3), *ids(0, 1)), down=[1])[0] == {0}
    assert planned(settled_record(2), down=[1]) == {}
    assert planned(settled_record(4, n=2), down=[1]) == {}


def test_one_of_two_steps_aside_and_gets_a_way_back():
    record = settled_record(2, partitions=1)
    assert planned(record, pausing=[1]) == {0: {0}}
    joint = record.begun({0: ids(0)}).joint([0])
    assert depends_on(joint, *ids(1))
    assert planned(joint.settled([0]), pausing=[1]) == {0: {0, 1}}
    aside = joint.batched(lambda r: r.settled([0]), lambda r: r.begun({0: ids(0, 1)}))
    assert stepped_aside(aside) == {*newcomers(aside)} == {*ids(1)}
    assert not has_share(aside, *ids(1))
    assert not depends_on(aside, *ids(1))
    assert depends_on(aside.joint([0]), *ids(1))
    assert planned(aside, down=[1]) == {}
    assert planned(aside.with_member(newcomer(2)), down=[1]) == {0: {0, 2}}


def test_a_third_copy_is_finished_before_a_member_steps_aside_if_there_is_time():
    record = settled_record(2, partitions=1).with_member(newcomer(2)).begun({0: ids(0, 1, 2)})
    assert planned(record, pausing=[1]) == {}
    assert planned(record, pausing=[1], urgent=[1]) == {0: {0}}


@pytest.mark.parametrize(("count", "n"), [(3, 3), (2, 1), (3, 2)])
def test_other_rings_let_a_member_restart_as_they_are(count, n):
    assert not depends_on(settled_record(count, n=n), *ids(1))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20 * SOAK))
def test_plans_are_stable_and_end_with_all_copies_on_members_that_stay(seed):
    random = Random(seed)
    count = random.randint(3, 12)
    dead, _, *others = random.sample(range(count), count)
    exiting = others[: random.randint(1, len(others))]
    record = leaving(settled_record(count), *exiting)
    urgent, down = exiting[: random.randint(0, 3)], [dead] * (seed % 2)
    presence = presence_of(record, down, exiting=exiting, urgent=urgent)
    for _ in range(12):
        moves = replan(record, presence)
        record = record.begun(moves)
        assert not moves.keys() & replan(record, presence).keys()
        copying = [p for p, it in enumerate(record.moves) if it and it.phase is MovePhase.COPYING]
        record = record.joint(copying).settled(copying)
    assert not moves
    staying = presence.available(record)
    for owners in record.owners:
        assert not {*owners} & {*ids(*exiting)}
        assert 2 * len(staying.intersection(owners)) > len(owners) >= min(3, len(staying))


def test_a_shrinking_move_that_needs_an_absent_owner_is_aborted():
    record = settled_record(3).begun({0: ids(1, 2)})
    assert planned(record, down=[2]) == {0: {0, 1, 2}}
    assert planned(record, down=[2], awaited=[2]) == {}


def test_a_newcomer_is_beside_others_that_copy_wait_for_their_share_or_leave():
    [me] = ids(3)
    alone = settled_record(3).with_member(newcomer(3)).begun({0: ids(0, 1, 3)})
    assert not is_joining_beside_others(alone, me)
    assert not is_joining_beside_others(alone.marked(*ids(2), MemberState.LOST), me)
    assert is_joining_beside_others(leaving(alone, 2), me)
    waiting = alone.with_member(newcomer(4))
    assert is_joining_beside_others(waiting, me)
    copying = replace(waiting, owners=(*waiting.owners[:-1], ids(0, 1, 4)))
    assert not is_joining_beside_others(copying, me)
    assert is_joining_beside_others(copying.begun({1: ids(0, 1, 4)}), me)


def test_a_partition_goes_around_a_member_without_room_but_gives_up_no_copy():
    assert planned(leaving(settled_record(5), 0), crowded=[3])[0] == {1, 2, 4}
    assert planned(leaving(settled_record(5), 0), crowded=[2, 4])[0] == {1, 2, 3}
    assert planned(leaving(settled_record(4), 0), crowded=[3])[0] == {1, 2, 3}, "it waits"


@pytest.mark.parametrize("hindrance", ["crowded", "down", "full"])
def test_no_partition_goes_around_a_member_with_a_disk_to_one_in_memory(hindrance):
    """A visitor became an owner beside three members with disks, and counted for quorums."""
    record = leaving(settled_record(4), 0)
    record = replace(record, members=(*record.members, replace(newcomer(4), durable=False)))
    assert all(4 not in owners for owners in planned(record, **{hindrance: [3]}).values())


def test_an_extra_copy_is_given_up_for_lack_of_room():
    assert planned(leaving(settled_record(5, n=4), 0), crowded=[4])[0] == {1, 2, 3}


@pytest.mark.parametrize("crowded", [3, 4])
def test_in_a_hurry_an_orphan_goes_to_a_member_with_room(crowded):
    record = leaving(settled_record(5), 0, 1, 2)
    assert planned(record, exiting=[0, 1, 2], urgent=[0, 1, 2], crowded=[crowded])[0] == {
        7 - crowded
    }


def test_extra_copies_wait_for_a_hand_over():
    record = leaving(replace(settled_record(6), n=5), 0)
    assert {*planned(record, exiting=[0])} == {0, 4, 5, 6}

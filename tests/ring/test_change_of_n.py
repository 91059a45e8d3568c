"""A change of n: the record's step, and the moves that the planner finds for it."""

from collections import Counter
from dataclasses import replace
from itertools import chain

import pytest

from dynamokv.ring import planner
from dynamokv.ring.record import MemberState
from dynamokv.ring.record_codec import decode, encode
from dynamokv.ring.record_plan import candidate, due_regions, plan_moves
from tests.ring.records import ids, newcomer, settled_record


def founded(count, n, zones="", partitions=32):
    record = settled_record(count, n=n, partitions=partitions, zones=zones)
    members = [candidate(it, durable=True) for it in record.members]
    moves = sorted(planner.plan(members, [()] * partitions, n, moves_max=partitions))
    return replace(record, owners=tuple(it.owners for it in moves))


def in_regions(n, *names, size=4):
    """``size`` members in each region, of which the first n own everything."""
    count = size * len(names)
    members = tuple(replace(newcomer(at), region=names[at // size]) for at in range(count))
    owners = ids(*(at for at in range(count) if at % size < n))
    record = founded(count, n, partitions=4)
    return replace(record, members=members, regions=names, owners=(owners,) * 4)


def everyone(record):
    return {member.node_id for member in record.members}


def moved(record, moves):
    return record.begun(moves).joint(moves).settled(moves)


def finished(record, at_a_time=None):
    """The record after all moves, and the copies that they have made."""
    copied = 0
    while moves := dict([*plan_moves(record, everyone(record)).items()][:at_a_time]):
        copied += sum(len(set(it) - set(record.owners[at])) for at, it in moves.items())
        record = moved(record, moves)
    return record, copied


def test_a_change_is_one_record_in_which_the_same_owners_count():
    before = founded(6, 6)
    after = before.with_n(3)
    assert after == replace(before, n=3, epoch=2) == decode(encode(after))
    assert (after.widest, after.with_n(9).widest) == (6, 9)


@pytest.mark.parametrize("n", [0, 10, True, 3.0, "3"])
def test_n_is_an_integer_from_one_to_nine(n):
    with pytest.raises(ValueError, match="from 1 to 9"):
        founded(3, 3).with_n(n)


def test_all_regions_together_have_nine_copies_at_most():
    with pytest.raises(ValueError, match="n=4 or less"):
        in_regions(3, "eu", "us").with_n(5)


@pytest.mark.parametrize(("n", "other"), [(3, 6), (6, 3)])
def test_the_opposite_change_ends_the_moves_of_both_phases(n, other):
    before = founded(6, n)
    changing = before.with_n(other)
    changing = changing.begun(plan_moves(changing, everyone(before))).joint([0])
    assert changing.with_n(other).moves == changing.moves, "the same n again changes nothing"
    after = changing.with_n(n)
    assert (after.owners, after.moves) == (before.owners, before.moves)
    assert after.versions == (after.epoch, *before.versions[1:])


@pytest.mark.parametrize("n", [3, 5])
def test_a_move_that_suits_the_new_n_goes_on(n):
    moving = replace(settled_record(6), n=4).begun({0: ids(0, 1, 5)})
    assert moving.with_n(n).moves == moving.moves


@pytest.mark.parametrize("at_a_time", [None, 8])
@pytest.mark.parametrize(
    ("count", "old", "new", "sets"),
    [(6, 3, 6, 1), (6, 6, 3, 2), (12, 3, 6, 2), (12, 6, 3, 4), (4, 4, 1, 4), (8, 2, 4, 2)],
)
def test_teams_merge_and_split_without_a_needless_copy(count, old, new, sets, at_a_time):
    after, copied = finished(founded(count, old).with_n(new), at_a_time)
    assert set(Counter(chain(*after.owners)).values()) == {32 * new // count}
    assert (after.owner_sets, copied) == (sets, 32 * max(0, new - old))


@pytest.mark.parametrize(("zones", "old"), [("aabbcc", 6), ("aaabbbccc", 9), ("abcabca", 5)])
def test_lowering_keeps_a_copy_in_each_zone_at_every_step(zones, old):
    record = founded(len(zones), old, zones).with_n(3)
    moves = plan_moves(record, everyone(record))
    assert len(moves) == 32
    for at, owners in moves.items():
        assert set(owners) < set(record.owners[at])
        assert sorted(record.member(it).zone for it in owners) == ["a", "b", "c"]


def test_owners_that_leave_or_are_lost_or_down_are_dropped_first():
    leaving, lost, down = ids(1, 2, 3)
    record = founded(7, 7).marked(leaving, MemberState.LEAVING).marked(lost, MemberState.LOST)
    moves = plan_moves(record.with_n(3), everyone(record) - {down})
    assert len(moves) == 32
    assert set(chain(*moves.values())) == set(ids(0, 4, 5, 6))


def test_members_in_memory_are_dropped_before_one_with_a_disk_that_is_down():
    record = founded(5, 5)
    members = tuple(replace(it, durable=at < 3) for at, it in enumerate(record.members))
    moves = plan_moves(replace(record, members=members).with_n(3), set(ids(0, 1, 3, 4)))
    assert set(map(frozenset, moves.values())) == {frozenset(ids(0, 1, 2))}


@pytest.mark.parametrize(("old", "new"), [(2, 4), (4, 2)])
def test_each_region_gets_the_new_n(old, new):
    record = in_regions(old, "eu", "us").with_n(new)
    after, _ = finished(record)
    assert {len(it) for owners in after.owners for it in after.by_region(owners).values()} == {new}


def test_a_region_waits_until_the_surplus_copies_have_made_room():
    record = in_regions(4, "eu", "us").with_n(1).with_member(replace(newcomer(9), region="ap"))
    assert due_regions(record, everyone(record)) == []
    assert due_regions(finished(record)[0], everyone(record)) == ["ap"]

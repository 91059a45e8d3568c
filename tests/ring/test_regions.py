"""Quorums, placement and the steps of the record, in rings with regions."""

from dataclasses import replace
from itertools import combinations, product

import pytest

from dynamokv.ring.record import MemberState
from dynamokv.ring.record_plan import due_regions, eligible_voters, plan_moves
from dynamokv.ring.regions import Stage, groups_at, have_all_writes, is_cut_off, stage_of
from dynamokv.ring.replanning import Presence
from dynamokv.types import Consistency
from tests.ring.plans import replan
from tests.ring.records import ids, newcomer, settled_record

QUORUM, LOCAL, EACH = Consistency.QUORUM, Consistency.LOCAL_QUORUM, Consistency.EACH_QUORUM


def joined(record, region, *numbers):
    for number in numbers:
        record = record.with_member(replace(newcomer(number), region=region))
    return record


def settle(record):
    while moves := plan_moves(record, set(record.region_of)):
        record = record.begun(moves).joint(moves).settled(moves)
    return record


def in_regions(*names, n=3, size=3):
    """Members 0, 1, 2 are in the first region, 10, 11, 12 in the second, and so on."""
    record = settled_record(size, n=n).renamed(names[0])
    for at, name in enumerate(names[1:], 1):
        record = joined(record, name, *range(10 * at, 10 * at + size)).with_region(name)
    return settle(record.with_voters(eligible_voters(record)))


TWO = in_regions("eu", "us")
THREE = in_regions("eu", "us", "ap")
EU, US = ids(0, 1, 2), ids(10, 11, 12)


def subsets(owners):
    return [set(it) for size in range(len(owners) + 1) for it in combinations(owners, size)]


def quorums(record, level, region="", owners=()):
    """The sets of owners that reach a level, if they alone are up."""
    owners = owners or record.owners[0]
    return [
        up
        for up in subsets(owners)
        if all(
            len(up.intersection(group)) >= needed
            for group, needed in groups_at(level, record, owners, region, up)
        )
    ]


@pytest.mark.parametrize(("n", "regions"), [(1, 2), (1, 4), (2, 2), (2, 3), (3, 2)])
def test_quorums_that_have_to_overlap_do(n, regions):
    names = "abcd"[:regions]
    record = in_regions(*names, n=n, size=n)
    whole, each = quorums(record, QUORUM), quorums(record, EACH)
    local = {name: quorums(record, LOCAL, name) for name in names}
    assert all(one & other for one, other in product(whole, whole + each))
    for found in local.values():
        assert all(one & other for one, other in product(found, found + each))
    sources = [
        it for it in subsets(record.owners[0]) if have_all_writes(record, record.owners[0], it)
    ]
    every = whole + [it for found in local.values() for it in found]
    assert sources
    assert all(one & other for one, other in product(sources, every))


@pytest.mark.parametrize("sizes", ["11", "22", "33", "32", "23", "211", "321", "123", "222"])
def test_levels_that_add_up_to_more_than_the_owners_overlap(sizes):
    """In a cut, the first region's QUORUM missed a write at the level 3 in the second."""
    owners = ids(*(10 * at + it for at, size in enumerate(sizes) for it in range(int(size))))
    numbers = range(1, len(owners) + 1)
    counts = {QUORUM: len(owners) // 2 + 1, Consistency.ALL: len(owners)}
    counts |= {it: it for it in numbers} | {EACH: sum(int(it) // 2 + 1 for it in sizes)}
    found = {level: quorums(THREE, level, owners=owners) for level in counts}
    assert len(found[Consistency.ONE]) == 2 ** len(owners) - 1, "any owner serves ONE"
    for read, write in product(counts, counts):
        if counts[read] + counts[write] > len(owners) and {read, write} != {QUORUM, 1}:
            assert found[read]
            assert all(one & other for one, other in product(found[read], found[write]))


def test_the_casting_vote_counts_only_while_no_other_owner_is_up():
    owners = TWO.owners[0]
    [(group, needed)] = groups_at(QUORUM, TWO, owners, "us", set(EU))
    assert (set(group), needed) == (set(EU), 3)
    assert groups_at(QUORUM, TWO, owners, "eu", {*EU, US[0]}) == [(owners, 4)]
    assert set(US) not in quorums(TWO, QUORUM)


def test_a_region_without_copies_has_no_local_quorum():
    assert not quorums(TWO, LOCAL, "ap")


def test_a_region_waits_for_n_members_and_then_copies():
    record = joined(in_regions("eu"), "us", 10, 11)
    everyone = {*EU, *US}
    assert (due_regions(record, everyone), plan_moves(record, everyone)) == ([], {})
    assert (stage_of(record, "us"), set(eligible_voters(record))) == (Stage.WAITING, set(EU))
    record = joined(record, "us", 12)
    assert (due_regions(record, everyone - {US[0]}), due_regions(record, everyone)) == ([], ["us"])
    record = record.with_region("us")
    assert stage_of(record, "us") is Stage.COPYING
    after = settle(record)
    assert stage_of(after, "us") is Stage.SERVING
    assert [it[:3] for it in after.owners] == [*record.owners], "nothing moves in the first"
    assert (after.replicas, after.copies) == (3, 6)


def test_a_ring_has_room_for_nine_copies():
    record = joined(in_regions("a", "b", "c"), "d", 30, 31, 32)
    assert due_regions(record, set(record.region_of)) == []


@pytest.mark.parametrize(("names", "votes"), [("ab", [3, 2]), ("abc", [2, 2, 1])])
def test_voters_are_spread_over_the_regions_with_most_in_the_first(names, votes):
    record = in_regions(*names)
    assert [*map(len, record.by_region(record.voters).values())] == votes


def test_a_cut_moves_nothing():
    record = in_regions("eu", "us", size=4)
    up = frozenset(ids(0, 1, 2, 3))
    assert replan(record, Presence(up)) == {}
    assert [is_cut_off(record, name, up) for name in ("eu", "us")] == [False, True]
    assert not is_cut_off(in_regions("eu"), "eu", set())


def test_dead_members_in_memory_do_not_cut_off_a_region_of_durable_ones():
    """They were half of it, so neither they nor any other member there was ever removed."""
    record = TWO
    for number in (13, 14, 15):
        record = record.with_member(replace(newcomer(number), region="us", durable=False))
    assert not is_cut_off(record, "us", {*EU, *US})
    assert is_cut_off(record, "us", {*EU, *ids(10, 13, 14, 15)})


def test_a_region_lets_the_move_of_another_end_unless_it_loses_an_owner():
    record = joined(TWO, "eu", 3)
    up = {*record.region_of, *ids(13)}
    record = joined(record.begun(plan_moves(record, up)), "us", 13)
    moving = {partition for partition, move in enumerate(record.moves) if move}
    assert moving
    assert moving.isdisjoint(plan_moves(record, up))
    planned = plan_moves(record.marked(US[0], MemberState.LEAVING), up)
    assert all({*ids(3, 13)} <= set(planned[partition]) for partition in moving)


@pytest.mark.parametrize(("name", "gone", "left"), [("us", US, EU), ("eu", EU, US)])
def test_a_dropped_region_gives_up_its_copies(name, gone, left):
    record = TWO.without_region(name)
    assert stage_of(record, name) is Stage.LEAVING
    for step in (lambda: joined(record, name, 40), lambda: record.marked(gone[0], MemberState.UP)):
        with pytest.raises(ValueError, match="being dropped"):
            step()
    after = settle(record).with_voters(left)
    assert {frozenset(it) for it in after.owners} == {frozenset(left)}
    for node_id in gone:
        after = after.without_member(node_id)
    assert name not in after.regions


def test_the_only_whole_copy_is_not_dropped():
    copying = joined(in_regions("eu"), "us", 10, 11, 12).with_region("us")
    for record, name in ((copying, "eu"), (TWO.without_region("us"), "eu")):
        with pytest.raises(ValueError, match="no other region has a copy"):
            record.without_region(name)


def test_the_last_member_of_a_region_cannot_leave():
    record = TWO.marked(US[0], MemberState.LEAVING).marked(US[1], MemberState.LEAVING)
    with pytest.raises(ValueError, match="drop the region"):
        record.marked(US[2], MemberState.LEAVING)


def test_only_a_member_without_data_changes_its_region():
    record = joined(TWO, "su", 13)
    assert joined(record, "us", 13).region_of[ids(13)[0]] == "us"
    with pytest.raises(ValueError, match="cannot change its region"):
        joined(joined(record, "us", 13), "eu", 13)


def test_the_first_region_cannot_take_the_name_of_another():
    with pytest.raises(ValueError, match="another region"):
        TWO.renamed("us")


def test_no_region_has_more_than_its_share_of_the_nine_owners():
    record = joined(TWO, "eu", 3, 4)
    with pytest.raises(ValueError, match="in one region"):
        replace(record, owners=(ids(0, 1, 2, 3, 4),) * record.partitions)

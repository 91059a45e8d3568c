"""More copies never make a ring less safe, and its voters survive what its owners do."""

from dataclasses import replace
from itertools import combinations, combinations_with_replacement

import pytest

from dynamokv.ring.extra_copies import caveats, placed_by_region
from dynamokv.ring.record import MemberState
from dynamokv.ring.replanning import Presence
from dynamokv.ring.zones import fatal_zone
from tests.ring.plans import replan
from tests.ring.records import ids, owned_by, settled_record


def ring(zones, *, n=9, copies=3, visitors=0):
    """``zones`` has a letter or a blank for each member. The last ones are visitors."""
    record = settled_record(len(zones), n=copies, zones=zones)
    durable = len(zones) - visitors
    members = [replace(it, durable=at < durable) for at, it in enumerate(record.members)]
    return replace(record, n=n, members=tuple(members))


def presence_of(record, down=()):
    return Presence(frozenset(record.region_of) - set(ids(*down)))


def at_rest(record):
    """The record when all moves have ended."""
    for _ in range(20):
        if not (moves := replan(record, presence_of(record))):
            return record.with_voters(record.region_of)
        record = record.begun(moves).joint(moves).settled(moves)
    raise AssertionError("the moves do not end")


def owner_counts(record):
    return set(map(len, record.owners))


def has_majority(group, without):
    return 2 * len(set(group) - set(without)) > len(group)


@pytest.mark.parametrize(
    ("zones", "n", "copies"),
    [
        ("aabc", 4, 3),
        ("aabbc", 9, 5),
        ("aabbc", 4, 3),
        ("aaabbc", 9, 5),
        ("aabbcc", 9, 6),
        ("aaaaabc", 9, 3),
        ("abcd", 4, 4),
        ("aa  ", 4, 3),
        ("    ", 9, 4),
        ("aabb", 4, 4),
        ("aabbbb", 4, 3),
        ("aabbbb", 9, 6),
        ("aaabbbbbb", 6, 5),
    ],
)
def test_an_extra_copy_is_placed_only_if_it_outlives_each_zone(zones, n, copies):
    """A fourth copy in three zones gave one zone half of the owners."""
    record = at_rest(ring(zones, n=n))
    assert owner_counts(record) == {copies} == {*placed_by_region(record).values()}
    is_left_out = copies < min(n, len(zones))
    assert ["'a'" in text for text in caveats(record)] == [True] * is_left_out


@pytest.mark.parametrize("size", range(3, 10))
def test_owners_and_voters_outlive_each_of_three_zones(size):
    for further in combinations_with_replacement("abc", size - 3):
        zones = "abc" + "".join(further)
        record = at_rest(replace(at_rest(ring(zones, n=3)), n=9))
        for group in (*record.owners, record.voters):
            assert not fatal_zone(record.members, group), zones


@pytest.mark.parametrize(("disks", "copies"), [(1, 3), (2, 3), (3, 3), (5, 5)])
@pytest.mark.parametrize("before", [3, 7], ids=["raised", "placed by 0.8.0"])
def test_visitors_get_no_extra_copy(disks, copies, before):
    """Four of them were a majority, and acknowledged writes that no disk had."""
    record = at_rest(ring(" " * 7, copies=before, visitors=7 - disks))
    assert owner_counts(record) == {copies}
    assert all(set(ids(*range(disks))) <= set(owners) for owners in record.owners)
    assert ["data_dir" in text for text in caveats(record)] == [True]


def test_a_copy_that_only_does_harm_is_dropped():
    record = at_rest(ring("aabc", copies=4))
    assert owner_counts(record) == {3}
    assert not any(fatal_zone(record.members, owners) for owners in record.owners)


def test_copies_that_survive_more_crashes_stay_and_are_reported():
    record = at_rest(ring("aaabc", n=5, copies=5))
    assert (owner_counts(record), len(record.voters)) == ({5}, 5)
    assert [("'a'" in it, "n to 3" in it) for it in caveats(record)] == [(True, True)]
    assert caveats(at_rest(record.with_n(3))) == []


def test_a_caveat_names_its_region():
    record = ring("aabcabc", n=4)
    members = [replace(it, region="us" if at < 4 else "eu") for at, it in enumerate(record.members)]
    owners = (ids(0, 2, 3, 4, 5, 6),) * record.partitions
    record = replace(record, members=tuple(members), regions=("us", "eu"), owners=owners)
    assert ["'us'" in text for text in caveats(record)] == [True]


def in_regions(n, **zones):
    """A ring at rest whose ``n`` was 3. Each region has a letter or a blank for each member."""
    record = ring("".join(zones.values()), n=3)
    names = [name for name, letters in zones.items() for _ in letters]
    members = [replace(it, region=name) for it, name in zip(record.members, names, strict=True)]
    record = at_rest(replace(record, members=tuple(members), regions=tuple(zones)))
    return at_rest(record.with_n(n))


@pytest.mark.parametrize(("first", "copies"), [("aabc", 3), ("   ", 3), ("    ", 4)])
def test_the_first_region_keeps_its_casting_vote(first, copies):
    """The second one had four of seven owners, so a broken link stopped the first."""
    record = in_regions(4, us=first, eu="    ")
    assert placed_by_region(record) == {"us": copies, "eu": copies}
    assert owner_counts(record) == {2 * copies}
    assert any("first region" in text for text in caveats(record)) is (copies < 4)
    assert placed_by_region(record.without_region("us"))["eu"] == 4


@pytest.mark.parametrize(
    ("n", "sizes"), [(4, {"us": 3, "eu": 4}), (3, {"us": 2, "ap": 2, "eu": 5})]
)
def test_the_voters_outlive_a_region_that_the_owners_outlive(n, sizes):
    """Voters for copies that no region had placed all went to the largest one."""
    record = in_regions(n, **{name: " " * size for name, size in sizes.items()})
    assert has_majority(record.voters, record.by_region(record.region_of)["eu"])


def test_no_harmful_copy_is_made_in_place_of_one_for_a_member_that_is_down():
    record = owned_by(ring("abcab"), *ids(0, 1, 2))
    record = replace(record, owners=(*record.owners[1:], ids(0, 1, 2, 3, 4)))
    assert replan(record, presence_of(record))
    assert replan(record, presence_of(record, down=[4])) == {}


@pytest.mark.parametrize(("size", "voters"), [(5, 5), (6, 5), (7, 7), (8, 7), (9, 9), (12, 9)])
def test_the_voters_survive_as_many_crashes_as_the_owners(size, voters):
    """Three of seven hosts were three of five voters, so none could be removed, and none join."""
    record = at_rest(ring(" " * size))
    assert len(record.voters) == voters
    crashes = (len(record.owners[0]) - 1) // 2
    assert all(has_majority(record.voters, it) for it in combinations(record.region_of, crashes))


def test_a_leaving_owner_votes_until_its_copies_have_moved():
    record = at_rest(ring(" " * 7)).marked(ids(6)[0], MemberState.LEAVING)
    assert len(record.with_voters(record.region_of).voters) == 7
    assert len(at_rest(record).voters) == 5

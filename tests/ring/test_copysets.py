"""Regrouping: few sets of owners, in tables that ordinary plans leave alone."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from random import Random

import pytest

from dynamokv.ring import copysets
from dynamokv.ring.owner_table import OwnerTable
from dynamokv.ring.planner import PlannedMember, PlannedState, plan
from dynamokv.ring.record_plan import plan_moves
from dynamokv.ring.regions import regions_in
from tests.ring.rings import node_id
from tests.ring.test_planner import (
    ALL,
    Owners,
    change,
    check,
    copies,
    marked,
    members,
    new_ring,
    scattered,
    settled,
)
from tests.ring.test_regions import TWO, joined, settle


def sets(owners: Sequence[Sequence[bytes]]) -> int:
    return len(set(map(frozenset, owners)))


def regrouped(ring: Sequence[PlannedMember], owners: Owners, n: int = 3) -> Owners:
    """The owners after the last round. Each round has to be bounded, and to keep all rules."""
    now = list(owners)
    for _ in range(10):
        if not (moves := plan(ring, now, n, moves_max=ALL, regroup=True)):
            return now
        copied = sum(len(set(move.owners) - set(now[move.partition])) for move in moves)
        assert copied <= 0.3 * n * len(now)
        for partition, following in moves:
            now[partition] = following
        check(ring, now, n)
        assert plan(ring, now, n, moves_max=ALL) == [], "an ordinary plan undoes the round"
    pytest.fail("regrouping does not end")


@pytest.mark.slow
@pytest.mark.parametrize(("zones", "n"), [("", 2), ("", 3), ("", 5), ("ab", 3), ("abc", 3)])
@pytest.mark.parametrize("teams", [2, 3, 4, 7])
def test_equal_members_form_disjoint_teams(teams: int, zones: str, n: int) -> None:
    ring = members(teams * n, zones=zones)
    assert sets(regrouped(ring, scattered(ring, n=n), n)) == teams


@pytest.mark.slow
@pytest.mark.parametrize("count", [5, 7, 8, 11, 13, 100])
def test_members_that_are_left_over_add_few_sets(count: int) -> None:
    ring = members(count)
    assert sets(regrouped(ring, scattered(ring, 512))) <= count // 3 + 5


@pytest.mark.slow
@pytest.mark.parametrize("zones", ["", "ab", "abc"])
def test_members_that_join_one_by_one_form_teams_with_even_first_owners(zones: str) -> None:
    owners = new_ring(members(3, zones=zones), 512)
    for count in range(4, 13):
        ring = members(count, zones=zones)
        owners = regrouped(ring, settled(ring, owners)[0])
        assert count % 3 or sets(owners) == count // 3
        firsts = Counter(each[0] for each in owners)
        assert all(firsts[node] <= 1.1 * load / 3 for node, load in copies(owners).items())


def test_a_new_ring_begins_in_teams() -> None:
    owners = new_ring(members(12), 48)
    assert sets(owners) == 4
    assert set(Counter(each[0] for each in owners).values()) == {4}
    assert regrouped(members(12), owners) == owners


def test_new_regions_of_the_same_size_have_their_teams_on_the_same_partitions() -> None:
    one, other = new_ring(members(9), 32), new_ring(members(9, zones="abc", first=10), 32)
    assert sets([here + there for here, there in zip(one, other, strict=True)]) == 3


def test_a_loss_moves_only_the_lost_copies_and_what_the_rest_of_its_team_then_lacks() -> None:
    """The shares grow from 30 to 36, and the team's other two have the lost partitions already."""
    ring = members(6)
    assert settled(marked(ring, PlannedState.LOST, 0), new_ring(ring, 60))[1] == 30 + 2 * 6


def test_a_member_that_comes_and_goes_leaves_the_teams_as_they_were() -> None:
    before = new_ring(members(12), 52)
    owners, _ = settled(members(13), before)
    assert regrouped(members(13), owners) == owners
    after, _ = settled(members(12), owners)
    assert list(map(set, after)) == list(map(set, before))


def test_a_newcomer_in_each_zone_makes_a_team_without_regrouping() -> None:
    owners = new_ring(members(6, zones="abc"), 36)
    for count in (7, 8, 9):
        owners, copied = settled(members(count, zones="abc"), owners)
        assert copied == 12
    assert sets(owners) == 3


def test_all_other_moves_go_first_and_a_round_is_never_cut() -> None:
    ring = members(6)
    owners = scattered(ring, 32)
    moves = plan(ring, owners, 3, moves_max=ALL, regroup=True)
    assert plan(ring[::-1], owners, 3, moves_max=len(moves), regroup=True) == moves != []
    assert plan(ring, owners, 3, moves_max=len(moves) - 1, regroup=True) == []
    assert plan(ring, owners, 3, moves_max=ALL, moving={0}, regroup=True) == []
    for changed in (members(9), marked(ring, PlannedState.LOST, 0), members(6, zones="abc")):
        urgent = plan(changed, owners, 3, moves_max=ALL)
        assert plan(changed, owners, 3, moves_max=ALL, regroup=True) == urgent != []


def test_a_round_that_would_gain_nothing_is_made_larger() -> None:
    ring = members(15)
    owners = scattered(ring, 8)
    for partition, following in plan(ring, owners, 3, moves_max=ALL, regroup=True):
        owners[partition] = following
    assert sets(owners) == 5


def test_visitors_gather_around_the_member_that_has_to_own_all() -> None:
    ring = [*members(1), *[member._replace(visitor=True) for member in members(4, first=1)]]
    owners = scattered(ring, 36)
    while moves := plan(ring, owners, 3, moves_max=ALL, regroup=True):
        for partition, following in moves:
            assert node_id(0) in following
            owners[partition] = following
    assert sets(owners) == 2


def test_each_region_forms_its_own_teams() -> None:
    record = settle(joined(joined(TWO, "eu", 3, 4, 5), "us", 13, 14, 15))
    assert all(sets(region.owners) > 2 for region in regions_in(record).values())
    while moves := plan_moves(record, set(record.region_of), regroup=True):
        record = record.begun(moves).joint(moves).settled(moves)
        assert plan_moves(record, set(record.region_of)) == {}
    assert [sets(region.owners) for region in regions_in(record).values()] == [2, 2]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
def test_random_histories_keep_all_rules_and_a_replacement_moves_nothing_else(seed: int) -> None:
    random, zones, n = Random(seed), ["", "ab", "abc", "abcde"][seed % 4], 1 + seed % 5
    ring = members(random.randint(6, 14), zones=zones)
    owners = regrouped(ring, scattered(ring, n=n), n)
    for number in range(20, 30):
        event = change(ring, number, zones, random)
        repaired, _ = settled(ring, owners, n)
        ring = [member for member in ring if member.state is PlannedState.UP]
        owners = regrouped(ring, repaired, n)
        assert event != "replace" or owners == repaired


def test_the_example_of_the_module_is_what_a_round_does() -> None:
    def row(title: str) -> list[tuple[int, ...]]:
        cells, count = re.search(rf"{title} +([A-E ]+) (\d) sets", copysets.__doc__).groups()
        assert len(set(cells.split())) == int(count)
        return [tuple(map("ABCDE".index, owners)) for owners in cells.split()]

    before, after = row("before"), row("after")
    table = OwnerTable(members(5), 2, list(map(list, before)), ())
    leaders = [owners[0] for owners in before]
    assert copysets.gather(table, leaders)
    assert table.copysets() == after
    kept = Counter(len({*old} & {*new}) for old, new in zip(before, after, strict=True))
    assert kept == {2: 6, 1: 4}
    assert not copysets.gather(table, leaders)

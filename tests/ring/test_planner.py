"""The planner's rules one by one, then histories of random changes that have to keep all of them.

``settled`` plays the ring: it carries out the moves and plans again, until there are none.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from fractions import Fraction
from random import Random

import pytest

from dynamokv.ring.planner import PlannedMember, PlannedState, plan
from dynamokv.ring.quotas import zones_of
from dynamokv.types import NodeId
from tests.ring.rings import node_id

type Owners = list[tuple[NodeId, ...]]

ALL = 10**6


def members(count: int, *, zones: str = "", first: int = 0) -> list[PlannedMember]:
    """Members with numbers from ``first`` on; the letters of ``zones`` are dealt out in turn."""
    return [
        PlannedMember(node_id(number), zones[number % len(zones)] if zones else "")
        for number in range(first, first + count)
    ]


def ids(*numbers: int) -> tuple[NodeId, ...]:
    return tuple(node_id(number) for number in numbers)


def marked(
    ring: Sequence[PlannedMember], state: PlannedState, *numbers: int
) -> list[PlannedMember]:
    return [m._replace(state=state) if m.node_id in ids(*numbers) else m for m in ring]


def settled(
    ring: Sequence[PlannedMember],
    owners: Sequence[tuple[NodeId, ...]],
    n: int = 3,
    at_once: int = ALL,
) -> tuple[Owners, int]:
    """The owners when nothing is left to move, and how many copies were made until then."""
    now, copied = list(owners), 0
    alive = {member.node_id for member in ring if member.state is not PlannedState.LOST}
    while moves := plan(ring, now, n, moves_max=at_once):
        assert len({move.partition for move in moves}) == len(moves) <= at_once
        for partition, following in moves:
            before = alive.intersection(now[partition])
            asked = before.union(following)
            assert len(asked) <= max(len(before) + 1, len(following)), "rule 4"
            copied += len(set(following) - set(now[partition]))
            now[partition] = following
        assert copied <= 4 * n * len(now), "the planner goes in circles"
    return now, copied


def new_ring(ring: Sequence[PlannedMember], partitions: int = 128, n: int = 3) -> Owners:
    return settled(ring, [()] * partitions, n)[0]


def scattered(ring: Sequence[PlannedMember], partitions: int = 128, n: int = 3) -> Owners:
    """A balanced table with as many sets as chance gives, as earlier releases leave it."""
    random, ids = Random(len(ring)), [member.node_id for member in ring]
    return settled(ring, [tuple(random.sample(ids, n)) for _ in range(partitions)], n)[0]


def copies(owners: Owners) -> Counter[NodeId]:
    return Counter(owner for each in owners for owner in each)


def shares(ring: Sequence[PlannedMember], partitions: int, n: int) -> dict[NodeId, Fraction]:
    zones = zones_of(ring, min(n, len(ring)), partitions)
    return {ring[i].node_id: share for zone in zones for i, share in zone.shares.items()}


def check(ring: Sequence[PlannedMember], owners: Owners, n: int) -> None:
    """Rules 1 and 2, for members that are all up and no visitors."""
    zone = {member.node_id: member.zone or member.node_id for member in ring}
    sizes = Counter(zone.values())
    for each in owners:
        assert len(each) == len(set(each)) == min(n, len(ring))
        held = Counter(zone[owner] for owner in each)
        most = max(held.values())
        assert all(held[at] >= min(size, most - 1) for at, size in sizes.items()), "rule 1"
    loads = copies(owners)
    for node, share in shares(ring, len(owners), n).items():
        assert abs(loads[node] - share) <= max(Fraction(1), share / 10), "rule 2"


# --- New rings, and rings that grow or shrink ---------------------------------------------------


@pytest.mark.parametrize("zones", ["", "ab", "abc", "abcde", "abbbbb"])
def test_a_new_ring_gets_all_its_owners_in_one_step(zones: str) -> None:
    ring = members(12, zones=zones)
    moves = plan(ring, [()] * 128, 3, moves_max=ALL)
    assert [move.partition for move in moves] == list(range(128))
    owners = [move.owners for move in moves]
    check(ring, owners, 3)
    assert plan(ring, owners, 3, moves_max=ALL) == []


@pytest.mark.slow
@pytest.mark.unmeasured
def test_each_join_from_1_to_100_members_moves_the_newcomers_share_and_no_more() -> None:
    """Also the first owners stay even: each coordinates a third of its partitions."""
    ring, owners = members(3), new_ring(members(3), 256)
    for number in range(3, 100):
        ring += members(1, first=number)
        moves = plan(ring, owners, 3, moves_max=ALL)
        for partition, following in moves:
            assert set(following) - set(owners[partition]) == {ring[-1].node_id}
            owners[partition] = following
        assert len(moves) == 256 * 3 // len(ring)
        loads, firsts = copies(owners), Counter(each[0] for each in owners)
        assert max(loads.values()) - min(loads.values()) <= 1
        assert all(abs(firsts[node] - load / 3) <= 3 for node, load in loads.items())
    assert plan(ring, owners, 3, moves_max=ALL) == []


@pytest.mark.slow
@pytest.mark.parametrize(("zones", "n"), [("ab", 3), ("abc", 4), ("abcde", 3)])
def test_one_plan_is_enough_for_a_join_among_many_sets(zones: str, n: int) -> None:
    ring = members(6, zones=zones)
    owners = scattered(ring, n=n)
    for number in range(6, 16):
        ring.append(PlannedMember(node_id(number), zones[number % 2], 1 + number % 3))
        for partition, following in plan(ring, owners, n, moves_max=ALL):
            owners[partition] = following
        check(ring, owners, n)
        assert plan(ring, owners, n, moves_max=ALL) == []


@pytest.mark.slow
def test_first_owners_stay_even_when_a_member_gives_most_of_its_partitions_away() -> None:
    """Member 2 owned all as the only one of its zone, until three others joined it there. It keeps
    the partitions of which it should stay the first owner."""
    ring = [PlannedMember(node_id(number), zone) for number, zone in enumerate("bbcabccc")]
    owners, _ = settled(ring, new_ring(ring[:3], 256))
    firsts = Counter(each[0] for each in owners)
    assert all(abs(firsts[node] - load / 3) <= load / 6 for node, load in copies(owners).items())


def test_with_fewer_members_than_n_each_owns_all() -> None:
    owners: Owners = [()] * 8
    for count in (1, 2, 3):
        owners, copied = settled(members(count), owners)
        assert copied == 8
        assert {frozenset(each) for each in owners} == {frozenset(ids(*range(count)))}


def test_a_ring_that_shrinks_below_n_copies_nothing() -> None:
    owners = new_ring(members(3), 8)
    left = marked(members(3), PlannedState.LEAVING, 0, 2)
    assert {move.owners for move in plan(left, owners, 3, moves_max=ALL)} == {ids(1)}


def test_a_third_member_helps_where_zones_forbid_a_direct_exchange() -> None:
    """Member 0 has 4 partitions, and should have 2.8. Zone z has a copy of each of them, and its
    members 1 and 2 are the only ones with less than 3. So member 3 or 4 gives them one, and takes
    one from 0.

    Zone y has a copy of every partition, so it can neither give nor take. Yet one of its members
    has none and is the furthest below its share.
    """
    ring = [*members(5), *members(8, zones="y", first=5)]
    ring[1:3] = [member._replace(zone="z") for member in ring[1:3]]
    pairs = [(0, 1), (0, 1), (0, 2), (0, 2), (3, 4), (3, 4), (3, 4)]
    now, copied = settled(ring, [ids(*pair, 5 + i) for i, pair in enumerate(pairs)])
    check(ring, now, 3)
    assert copied == 2


def test_no_third_member_is_involved_where_all_have_their_share_within_one_partition() -> None:
    weights = {0: 4, 1: 3, 2: 1, 3: 4, 4: 3}
    ring = [
        PlannedMember(node_id(i), "z" if i < 2 else "", weight) for i, weight in weights.items()
    ]
    assert plan(ring, [ids(2, 0), ids(3, 4), ids(0, 4), ids(3, 1)], 2, moves_max=ALL) == []


# --- Members that go ----------------------------------------------------------------------------


@pytest.mark.parametrize("state", [PlannedState.LEAVING, PlannedState.LOST])
def test_only_the_partitions_of_a_member_that_goes_move(state: PlannedState) -> None:
    ring = members(10)
    owners = scattered(ring)
    moves = plan(marked(ring, state, 4), owners, 3, moves_max=ALL)
    assert {move.partition for move in moves} == {
        partition for partition, each in enumerate(owners) if node_id(4) in each
    }
    for partition, following in moves:
        assert set(owners[partition]) - set(following) == {node_id(4)}


def test_an_owner_that_is_no_member_counts_as_lost() -> None:
    owners, copied = settled(members(3), [ids(0, 1, 9)] * 4)
    assert copied == 4
    assert {frozenset(each) for each in owners} == {frozenset(ids(0, 1, 2))}


def test_leaving_owners_are_replaced_one_at_a_time_and_lost_ones_at_once() -> None:
    ring = members(6)
    present = [ids(0, 1, 2)]
    (move,) = plan(marked(ring, PlannedState.LEAVING, 0, 1), present, 3, moves_max=ALL)
    assert len(set(move.owners) - set(present[0])) == 1
    (move,) = plan(marked(ring, PlannedState.LOST, 0, 1), present, 3, moves_max=ALL)
    assert len(set(move.owners) - set(present[0])) == 2


def test_zones_stay_apart_while_owners_are_replaced_one_at_a_time() -> None:
    ring = marked(members(4, zones="ab"), PlannedState.LEAVING, 0, 1)
    zone = {member.node_id: member.zone for member in ring}
    moves = plan(ring, [ids(0, 1), ids(1, 0)] * 4, 2, moves_max=ALL)
    assert len(moves) == 8
    for move in moves:
        assert {zone[owner] for owner in move.owners} == {"a", "b"}


def test_of_two_leaving_owners_the_one_whose_zone_has_another_copy_goes_first() -> None:
    ring = marked(members(5), PlannedState.LEAVING, 1, 2)
    ring[0], ring[1] = ring[0]._replace(zone="a"), ring[1]._replace(zone="a")
    (move,) = plan(ring, [ids(0, 1, 2)], 3, moves_max=ALL)
    assert set(move.owners) & set(ids(0, 1, 2)) == set(ids(0, 2))


def test_nothing_moves_while_no_member_may_own() -> None:
    ring = marked(members(2), PlannedState.LEAVING, 0, 1)
    assert plan(ring, [ids(0, 1)], 3, moves_max=ALL) == []
    assert plan([], [ids(0, 1)], 3, moves_max=ALL) == []


@pytest.mark.parametrize("known", [True, False])
def test_a_replacement_gets_the_partitions_of_its_predecessor_and_nothing_else_moves(
    known: bool,
) -> None:
    ring = members(10, zones="abc")
    owners = new_ring(ring)
    ring = (
        marked(ring, PlannedState.LOST, 4)
        if known
        else [m for m in ring if m.node_id != node_id(4)]
    )
    ring.append(PlannedMember(node_id(20), "b", replaces=node_id(4)))
    now, _ = settled(ring, owners, at_once=7)
    for old, new in zip(owners, now, strict=True):
        assert set(new) == {node_id(20) if owner == node_id(4) else owner for owner in old}


def test_the_replacement_of_a_replacement_inherits_as_well() -> None:
    """The first one was lost when it had copied half."""
    ring = members(10)
    before = new_ring(ring)
    ring = [*marked(ring, PlannedState.LOST, 4), PlannedMember(node_id(20), replaces=node_id(4))]
    half = list(before)
    for partition, following in plan(ring, before, 3, moves_max=20):
        half[partition] = following
    ring = [*marked(ring, PlannedState.LOST, 20), PlannedMember(node_id(21), replaces=node_id(20))]
    now, _ = settled(ring, half)
    for old, new in zip(before, now, strict=True):
        assert set(new) == {node_id(21) if owner == node_id(4) else owner for owner in old}


def test_a_replacement_that_owns_a_partition_already_is_counted_once() -> None:
    ring = [*members(3), PlannedMember(node_id(3), weight=9, replaces=node_id(9))]
    moves = plan(ring, [ids(3, 9, 0)] * 4, 3, moves_max=ALL)
    assert [len(set(move.owners)) for move in moves] == [3] * 4


def test_a_member_that_is_up_keeps_its_partitions_whatever_another_one_replaces() -> None:
    ring = members(4)
    owners = new_ring(ring)
    ring[3] = ring[3]._replace(replaces=node_id(0))
    assert plan(ring, owners, 3, moves_max=ALL) == []


def test_visitors_own_copies_only_while_there_are_fewer_than_n_others() -> None:
    visitors = [member._replace(visitor=True) for member in members(4, first=10)]
    owners = new_ring([*members(2), *visitors])
    assert all(set(ids(0, 1)) < set(each) for each in owners)
    assert [copies(owners)[visitor.node_id] for visitor in visitors] == [32] * 4

    owners, _ = settled([*members(3), *visitors], owners)
    assert {frozenset(each) for each in owners} == {frozenset(ids(0, 1, 2))}
    assert plan([*members(3), *visitors[:2]], owners, 3, moves_max=ALL) == []

    owners, _ = settled([*members(5), *visitors], owners)
    check(members(5), owners, 3)


@pytest.mark.slow
@pytest.mark.unmeasured
def test_others_own_all_whatever_visitors_come_and_go_in_their_zones() -> None:
    random = Random(1)
    owners: Owners = [()] * 5
    for _ in range(300):
        residents = members(random.randint(1, 2))
        visitors = [m._replace(visitor=True) for m in members(6, first=random.randint(10, 14))]
        ring = [m._replace(zone=random.choice("aab")) for m in (*residents, *visitors)]
        owners, _ = settled(ring, owners)
        assert all({member.node_id for member in residents} <= set(each) for each in owners)


def test_a_member_that_has_to_own_all_gives_nothing_away() -> None:
    """Visitor 1 is below its share, and owns all that the visitors above their shares have. Next in
    the order of loads comes member 0."""
    weights = {1: 63, **dict.fromkeys(range(2, 7), 1), **dict.fromkeys(range(7, 10), 31)}
    visitors = [PlannedMember(node_id(i), "a", w, visitor=True) for i, w in weights.items()]
    owners = [ids(0, 1, i) for i in range(2, 7)] + [ids(0, 7, 8), ids(0, 8, 9), ids(0, 7, 9)]
    moves = plan([PlannedMember(node_id(0), "a"), *visitors], owners, 3, moves_max=ALL)
    assert moves
    assert all(node_id(0) in move.owners for move in moves)


def test_a_ring_of_members_in_memory_spreads_its_copies_over_all() -> None:
    ring = [member._replace(visitor=True) for member in members(6)]
    assert set(copies(new_ring(ring)).values()) == {64}


# --- What is proposed first, and how much -------------------------------------------------------


def test_the_most_endangered_partitions_move_first_and_then_those_that_copy_least() -> None:
    ring = marked(members(7), PlannedState.LOST, 4, 5)
    ring = marked(ring, PlannedState.LEAVING, 6)
    owners = [ids(0, 1, 6), ids(0, 1, 2, 3), ids(0, 1, 4), ids(3, 4, 5), ids(2, 3, 6)]
    moves = plan(ring, owners, 3, moves_max=ALL)
    assert [move.partition for move in moves] == [3, 2, 1, 0, 4]
    for bound in range(5):
        few = plan(ring, owners, 3, moves_max=bound)
        assert [move.partition for move in few] == [3, 2, 1, 0, 4][:bound]


def test_a_partition_that_is_moving_gets_no_second_move() -> None:
    ring = marked(members(5), PlannedState.LEAVING, 0)
    owners = new_ring(members(5), 16)
    every = {move.partition for move in plan(ring, owners, 3, moves_max=ALL)}
    busy = set(sorted(every)[:3])
    others = plan(ring, owners, 3, moves_max=ALL, moving=busy)
    assert {move.partition for move in others} == every - busy


def test_the_order_of_members_does_not_matter() -> None:
    ring = members(9, zones="abcd")
    owners = new_ring(ring)
    ring = [*marked(ring, PlannedState.LOST, 1), *members(3, zones="ab", first=9)]
    expected = plan(ring, owners, 3, moves_max=ALL)
    for seed in range(3):
        assert plan(Random(seed).sample(ring, len(ring)), owners, 3, moves_max=ALL) == expected


@pytest.mark.parametrize(("n", "moves_max"), [(0, 1), (3, -1)])
def test_arguments_out_of_range_are_refused(n: int, moves_max: int) -> None:
    """With n = 0, all owners of all partitions would be removed."""
    with pytest.raises(ValueError, match="n must be 1 or more and moves_max 0 or more"):
        plan(members(3), [ids(0)], n, moves_max=moves_max)


# --- Histories ----------------------------------------------------------------------------------


def change(ring: list[PlannedMember], number: int, zones: str, random: Random) -> str:
    """Change one member, or add one."""
    event = random.choice(["join", "join", "leaving", "lost", "weight", "zone", "replace"])
    index = random.randrange(len(ring))
    member = ring[index]
    if event == "join" or len(ring) < 4:
        zone = random.choice(zones) if zones else ""
        ring.append(PlannedMember(node_id(number), zone, random.randint(1, 3)))
        return "join"
    if event == "weight":
        ring[index] = member._replace(weight=random.randint(1, 3))
    elif event == "zone":
        ring[index] = member._replace(zone=random.choice(zones) if zones else "")
    elif event == "replace":
        ring[index] = member._replace(state=PlannedState.LOST)
        ring.append(member._replace(node_id=node_id(number), replaces=member.node_id))
    else:
        ring[index] = member._replace(state=PlannedState(event))
    return event


@pytest.mark.slow
@pytest.mark.unmeasured
def test_random_histories_keep_all_rules() -> None:
    """A join copies the newcomer's share: at most 1.3 times as much, and on average no more."""
    copied_by_joins, newcomers_shares = 0, Fraction(0)
    for seed in range(8):
        random = Random(seed)
        zones, n = [("", 3), ("ab", 3), ("abc", 4), ("abcde", 3)][seed % 4]
        ring = members(5, zones=zones)
        owners = new_ring(ring, n=n)
        for number in range(10, 24):
            event = change(ring, number, zones, random)
            owners, copied = settled(ring, owners, n, at_once=random.choice([10, ALL]))
            ring = [member for member in ring if member.state is PlannedState.UP]
            check(ring, owners, n)
            if event == "join":
                share = shares(ring, 128, n)[node_id(number)]
                assert copied <= share * 13 / 10 + 1
                copied_by_joins += copied
                newcomers_shares += share
    assert Fraction(95, 100) < copied_by_joins / newcomers_shares < Fraction(105, 100)

"""Owners: distinct, bounded, in distinct zones, by weight, and the same on every member."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from fractions import Fraction
from math import ceil, floor
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from dynamokv import limits
from dynamokv.ring.consistent_hashing import POSITION_BITS
from dynamokv.ring.legacy.placement import place, tokens_of
from dynamokv.ring.legacy.topology import Member, Topology
from dynamokv.types import NodeId
from tests.ring.rings import copies, member, node_id, primaries, replaced, ring, topology

pytestmark = pytest.mark.unmeasured

COPIES = 256 * 3

PIGEONHOLES = {85: 10, 94: 9, 95: 9}
"""Member counts from 3 to 100 where no placement of 256 partitions keeps the bound of 1.10, and the
least maximum that is possible: 95 members that own 8 copies each own 760 of 768."""


# --- load -----------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("family", range(2))
def test_no_member_owns_more_than_a_tenth_above_the_mean(family: int) -> None:
    for count in range(3, 101, 1 + 3 * family):
        loads = copies(place(ring(count, family=family)))
        mean = Fraction(COPIES, count)
        bound = PIGEONHOLES.get(count, floor(mean * Fraction("1.10")))
        assert sum(loads.values()) == COPIES
        assert len(loads) == count
        assert max(loads.values()) <= bound, f"{count} members"


@pytest.mark.slow
@pytest.mark.parametrize("family", range(2))
def test_at_the_default_no_member_owns_more_than_a_tenth_above_the_mean(family: int) -> None:
    partitions = limits.PARTITIONS_DEFAULT
    for count in range(3 + 2 * family, 101, 4):
        loads = copies(place(ring(count, partitions=partitions, family=family)))
        mean = Fraction(partitions * 3, count)
        assert len(loads) == count
        assert max(loads.values()) <= mean * Fraction("1.10"), f"{count} members"


def test_the_pigeonholes_are_no_excuse() -> None:
    """They are exactly the counts where the mean, rounded up, is already above the bound."""
    unavoidable = {count: ceil(Fraction(COPIES, count)) for count in range(3, 101)}
    beyond = {c: m for c, m in unavoidable.items() if m > floor(Fraction(COPIES, c) * 11 / 10)}
    assert beyond == PIGEONHOLES


@pytest.mark.slow
@pytest.mark.parametrize("count", [12, 24, 32, 48, 64, 96, 128, 192, 256])
def test_counts_that_divide_the_copies_evenly(count: int) -> None:
    """From 96 on, the bound is the mean itself, so that all members own exactly the same."""
    loads = copies(place(ring(count)))
    assert max(loads.values()) <= floor(Fraction(COPIES, count) * 11 / 10)
    if count >= 96:
        assert set(loads.values()) == {COPIES // count}


@pytest.mark.slow
def test_primaries_are_spread_like_copies() -> None:
    for count in range(3, 101):
        placement = place(ring(count))
        firsts, loads = primaries(placement), copies(placement)
        assert max(firsts.values()) / (256 / count) <= 1.35, f"{count} members"
        assert all(first <= ceil(loads[node] / 3) for node, first in firsts.items())


@pytest.mark.parametrize("count", [5, 10, 30])
def test_a_member_of_weight_2_owns_about_twice_as_much(count: int) -> None:
    """Less in the smallest rings, where it is often met when it owns the partition already; but
    then the others are all at their bound, so it cannot be much less."""
    loads = copies(place(ring(count, weight=lambda i: 2 if i == 0 else 1)))
    share = Fraction(COPIES, count + 1)
    assert 1.6 * share <= loads[node_id(0)] <= 2.2 * share
    assert all(loads[node_id(i)] <= ceil(share * Fraction("1.1")) for i in range(1, count))


def test_any_weights_keep_the_bound() -> None:
    loads = copies(place(ring(20, weight=lambda i: 1 + i % 5)))
    share = Fraction(COPIES, 60)
    for i in range(20):
        fair = share * (1 + i % 5)
        assert loads[node_id(i)] <= max(floor(fair * Fraction("1.1")), ceil(fair))
    assert copies(place(ring(20, weight=lambda i: 4))).total() == COPIES


def test_a_giant_owns_everything_once_and_the_others_share_the_rest() -> None:
    loads = copies(place(ring(9, weight=lambda i: 100 if i == 0 else 1)))
    assert loads[node_id(0)] == 256
    assert max(loads[node_id(i)] for i in range(1, 9)) <= floor(64 * 1.1)


# --- zones ----------------------------------------------------------------------------------------

ZONES: list[tuple[str, int, Callable[[int], str]]] = [
    ("3 zones of 1", 3, lambda i: "abc"[i % 3]),
    ("3 zones of 3", 9, lambda i: "abc"[i % 3]),
    ("3 zones of 32", 96, lambda i: "abc"[i % 3]),
    ("2 zones of 4", 8, lambda i: "ab"[i % 2]),
    ("1 zone of 7", 7, lambda i: "a"),
    ("1 and 5 and 5", 11, lambda i: "abbbbbccccc"[i]),
    ("1 and 10", 11, lambda i: "abbbbbbbbbb"[i]),
    ("1 and 1 and 9", 11, lambda i: "abccccccccc"[i]),
    ("4 zones of 3", 12, lambda i: "abcd"[i % 4]),
    ("8 zones of 12", 96, lambda i: "abcdefgh"[i % 8]),
    ("7 and 3 single", 10, lambda i: "aaaaaaabcd"[i]),
    ("7 without a zone", 10, lambda i: ["", "", "", "", "", "", "", "a", "a", "b"][i]),
]


@pytest.mark.slow
@pytest.mark.parametrize("n", [1, 2, 3, 5])
@pytest.mark.parametrize(("count", "zone"), [pytest.param(c, z, id=i) for i, c, z in ZONES])
def test_copies_lie_in_as_many_zones_as_there_are(
    count: int, zone: Callable[[int], str], n: int
) -> None:
    topology = ring(count, n=n, zone=zone)
    labels = {m.node_id: m.zone or m.node_id for m in topology.members}
    sizes = Counter(labels.values())
    replicas = min(n, count)
    for owners in place(topology):
        used = Counter(labels[owner] for owner in owners)
        assert len(set(owners)) == len(owners) == replicas
        assert len(used) == min(replicas, len(sizes))
        # Evenly: no zone is two copies behind another, unless it has no more members.
        for label, size in sizes.items():
            assert used[label] >= min(size, max(used.values()) - 1)


@pytest.mark.slow
@pytest.mark.parametrize("zones", ["a", "ab", "abc", "abcd", "abcdef"])
@pytest.mark.parametrize("count", [12, 24, 36, 96])
def test_members_of_equal_zones_keep_the_bound(count: int, zones: str) -> None:
    loads = copies(place(ring(count, zone=lambda i: zones[i % len(zones)])))
    assert max(loads.values()) <= floor(Fraction(COPIES, count) * 11 / 10)


def test_isolation_wins_over_load() -> None:
    """A zone of one member holds one copy of everything, and the other two zones one each."""
    loads = copies(place(ring(11, zone=lambda i: "abbbbbccccc"[i])))
    assert loads[node_id(0)] == 256
    assert max(loads[node_id(i)] for i in range(1, 11)) <= floor(256 / 5 * 1.1)


def test_a_small_zone_owns_no_more_than_it_must_when_there_are_others() -> None:
    """Four zones for three copies: the lone member still owns no partition twice."""
    loads = copies(place(ring(10, zone=lambda i: "abbbcccddd"[i])))
    assert loads[node_id(0)] <= floor(COPIES / 10 * 1.1)


# --- small rings ----------------------------------------------------------------------------------


def test_one_member_owns_everything() -> None:
    assert place(ring(1)) == ((node_id(0),),) * 256


@pytest.mark.parametrize("count", [1, 2, 3, 5])
def test_every_member_owns_everything_while_members_are_few(count: int) -> None:
    all_members = {node_id(i) for i in range(count)}
    assert all(set(owners) == all_members for owners in place(ring(count, n=5)))


@pytest.mark.parametrize("partitions", [1, 2, 16, 1024])
def test_any_number_of_partitions(partitions: int) -> None:
    placement = place(ring(7, partitions=partitions))
    assert len(placement) == partitions
    assert max(copies(placement).values()) <= ceil(Fraction(partitions * 3, 7) * Fraction("1.1"))


def test_more_members_than_copies() -> None:
    assert set(copies(place(ring(20, partitions=4))).values()) == {1}


# --- one answer -----------------------------------------------------------------------------------


def members_strategy(limit: int) -> st.SearchStrategy[Topology]:
    """Rings of any members, zones, weights, n and number of partitions."""
    rows = st.lists(
        st.tuples(
            st.binary(min_size=16, max_size=16).map(NodeId),
            st.sampled_from(["", "a", "b", "c", "d"]),
            st.integers(1, 4),
        ),
        min_size=1,
        max_size=limit,
        unique_by=lambda row: row[0],
    )
    members = rows.map(
        lambda rows: tuple(
            Member(node, member(number).address, zone, weight, place=node)
            for number, (node, zone, weight) in enumerate(rows)
        )
    )
    return st.builds(
        topology,
        members,
        n=st.integers(1, 9),
        partitions=st.sampled_from([1, 4, 32]),
        seed=st.integers(0, 2**64 - 1),
    )


@pytest.mark.slow
@settings(max_examples=150)
@given(members_strategy(12))
def test_owners_are_distinct_and_bounded(topology: Topology) -> None:
    placement = place(topology)
    all_members = {m.node_id for m in topology.members}
    replicas = min(topology.n, len(all_members))
    assert len(placement) == topology.partitions
    for owners in placement:
        assert len(owners) == len(set(owners)) == replicas
        assert set(owners) <= all_members
    loads = copies(placement)
    firsts = primaries(placement)
    assert all(firsts[node] <= ceil(loads[node] / replicas) for node in all_members)


@pytest.mark.slow
@settings(max_examples=60)
@given(members_strategy(9), st.randoms(use_true_random=False))
def test_the_order_of_members_does_not_matter(topology: Topology, rng: Random) -> None:
    members = list(topology.members)
    rng.shuffle(members)
    assert place(topology._replace(members=tuple(members))) == place(topology)


def test_tokens_that_collide_are_in_order_of_id(monkeypatch: pytest.MonkeyPatch) -> None:
    """Never seen with 64 bits, so here are tokens of 4 bits: nearly all collide."""

    def coarse(node: NodeId, seed: int, count: int) -> tuple[int, ...]:
        return tuple(token >> 60 << 60 for token in tokens_of(node, seed, count))

    monkeypatch.setattr("dynamokv.ring.legacy.placement.tokens_of", coarse)
    topology = ring(9, zone=lambda i: "ab"[i % 2])
    backwards = topology._replace(members=topology.members[::-1])
    assert place(backwards) == place(topology)


def test_owners_depend_on_the_seed_and_on_no_address_or_epoch() -> None:
    topology = ring(5)
    members = (topology.members[0]._replace(address="elsewhere:1"), *topology.members[1:])
    assert place(topology._replace(members=members, epoch=9)) == place(topology)
    assert place(topology._replace(seed=8)) != place(topology)


# --- virtual nodes --------------------------------------------------------------------------------


def test_the_seed_of_a_cluster_moves_tokens() -> None:
    assert not set(tokens_of(node_id(0), 1, 64)) & set(tokens_of(node_id(0), 2, 64))


@pytest.mark.slow
@given(
    st.binary(min_size=16, max_size=16).map(NodeId),
    st.integers(0, 2**64 - 1),
    st.integers(0, 200),
)
def test_more_tokens_keep_the_first_ones(node: NodeId, seed: int, count: int) -> None:
    tokens = tokens_of(node, seed, count)
    assert len(tokens) == count
    assert all(0 <= token < 1 << POSITION_BITS for token in tokens)
    assert tokens_of(node, seed, count + 50)[:count] == tokens


# --- replacements -------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("number", [0, 3, 9])
@pytest.mark.parametrize(
    ("count", "zone", "weight"),
    [(3, "", 0), (10, "", 0), (10, "abc", 0), (10, "ab ", 3)],
)
def test_a_replacement_owns_the_partitions_of_its_predecessor(
    number: int, count: int, zone: str, weight: int
) -> None:
    old = number % count
    before = ring(
        count,
        zone=lambda i: zone[i % len(zone)].strip() if zone else "",
        weight=lambda i: 1 + (i % weight if weight else 0),
    )
    was = place(before)
    for new in range(20, 24):
        now = place(replaced(before, node_id(old), node_id(new)))
        exchanged = [
            tuple(node_id(new) if owner == node_id(old) else owner for owner in owners)
            for owners in was
        ]
        assert list(now) == exchanged

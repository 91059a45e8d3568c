"""Grouping: every position once, owners shared, limits kept."""

from __future__ import annotations

from itertools import permutations
from random import Random

import pytest

from dynamokv import limits
from dynamokv.protocol.coordinator.batch import common_owners, first_owner, group
from dynamokv.records.keys import name_of
from dynamokv.ring.record import JointOwners
from dynamokv.types import Consistency, NodeId
from dynamokv.wire import messages as m
from tests.protocol.single_node import SingleNode, no_reply, of, reply, request_id, sent
from tests.ring.records import newcomer, renewed


def names_of(count: int) -> list[bytes]:
    return [name_of(b"", b"name %d" % number) for number in range(count)]


@pytest.mark.slow
def test_names_of_the_same_owners_travel_together() -> None:
    lone = SingleNode(5)
    names = names_of(200)
    groups = group(lone.state, names, [1] * 200)
    assert sorted(position for members in groups for position in members) == list(range(200))
    owners = [{lone.state.ring.locate(names[at])[1] for at in members} for members in groups]
    assert all(len(shared) == 1 for shared in owners)
    assert len(groups) == len(set.union(*owners)), "no group more than there are sets of owners"


@pytest.mark.slow
def test_in_a_ring_where_all_own_all_there_is_one_group() -> None:
    assert group(SingleNode().state, names_of(200), [1] * 200) == [list(range(200))]


@pytest.mark.parametrize("level", [Consistency.QUORUM, Consistency.ALL])
def test_puts_that_any_owner_may_coordinate_are_not_cut_by_first_owners(level) -> None:
    state, names = SingleNode(4).state, names_of(200)
    assert group(state, names, [1] * 200, level) == group(state, names, [1] * 200)


def test_forwarded_puts_at_one_travel_with_those_of_the_same_first_owner() -> None:
    lone = SingleNode(4)
    names = names_of(200)
    groups = group(lone.state, names, [1] * 200, Consistency.ONE)
    assert sorted(position for members in groups for position in members) == list(range(200))
    served = []
    for members in groups:
        (owners,) = {lone.state.ring.locate(names[at])[1] for at in members}
        firsts = {first_owner(lone.state, names[at]) for at in members}
        assert len(firsts) == 1 or lone.state.node_id in owners
        served.append((owners, *firsts))
    passed_on = [owners for owners, *_ in served if lone.state.node_id not in owners]
    assert len(set(served)) == len(served)
    assert len(passed_on) > len(set(passed_on)), "of the same owners, but for different ones"


def test_names_of_a_partition_that_moves_travel_by_themselves() -> None:
    """Even if the owners are the same: a request for both would count only one quorum."""
    lone = SingleNode(5)
    names = names_of(200)
    first = lone.state.ring.locate(names[0])[1]
    alike = [it for it in names if first_owner(lone.state, it) == first_owner(lone.state, names[0])]
    state = lone.state
    moving, *staying = state.ring.partitions_of(alike)
    alike[1:] = [name for name, at in zip(alike[1:], staying, strict=True) if at != moving]
    joint = JointOwners(first, (first[0], NodeId(b"newcomer")))
    state.ring.requested = tuple(joint if at == moving else first for at in range(8))
    for level in (None, Consistency.ONE, Consistency.QUORUM):
        groups = group(state, alike, [0] * len(alike), level)
        assert groups == [[0], [*range(1, len(alike))]]
        assert common_owners(state, alike[0], level) != common_owners(state, alike[1], level)


def test_names_with_the_same_in_common_may_travel_together() -> None:
    for lone in (SingleNode(3), SingleNode(6)):
        for level in (None, Consistency.ONE, Consistency.QUORUM):
            groups: dict[object, list[bytes]] = {}
            for name in (name_of(b"", b"%d" % number) for number in range(60)):
                groups.setdefault(common_owners(lone.state, name, level), []).append(name)
            for names in groups.values():
                assert len(group(lone.state, names, [0] * len(names), level)) == 1


def test_an_owner_need_not_split_its_writes() -> None:
    assert group(SingleNode().state, names_of(200), [1] * 200, Consistency.ONE) == [
        list(range(200))
    ]


def test_a_group_has_so_many_names() -> None:
    count = limits.BATCH_GROUP_ITEMS
    groups = group(SingleNode().state, names_of(2 * count + 1), [0] * (2 * count + 1))
    assert [len(members) for members in groups] == [count, count, 1]


def test_a_group_has_so_many_bytes_or_one_name() -> None:
    whole = limits.BATCH_GROUP_BYTES
    sizes = [whole - 1, 1, 1, 2 * whole, whole // 2, whole // 2, 1]
    groups = group(SingleNode().state, names_of(len(sizes)), sizes)
    assert groups == [[0, 1], [2], [3], [4, 5], [6]]


def test_no_group_is_too_large_whatever_comes() -> None:
    lone, random = SingleNode(5), Random(0)
    for _ in range(20):
        sizes = [random.randrange(limits.BATCH_GROUP_BYTES // 3) for _ in range(50)]
        for members in group(lone.state, names_of(50), sizes):
            assert sum(sizes[at] for at in members) <= limits.BATCH_GROUP_BYTES


def test_nothing_makes_no_group() -> None:
    assert group(SingleNode().state, [], []) == []


# --- while a member joins -------------------------------------------------------------------------


def test_a_batch_goes_on_under_a_new_topology() -> None:
    """The batch failed as a mistake of its caller.

    All members own all keys then, but in an order that differs by partition. The names counted as
    having different owners.
    """
    lone = SingleNode(2)
    id = request_id(lone.put(names=names_of(50)))
    bigger = lone.topology.with_member(newcomer(2))
    orders = list(permutations([member.node_id for member in bigger.members]))
    bigger = renewed(bigger, owners=tuple(orders[partition % 6] for partition in range(8)))
    effects = lone.refresh(lone.peers[0], id, bigger)
    assert no_reply(effects)
    assert list(sent(m.Replicate, effects)) == lone.peers
    lone.durable()
    done = reply(lone.receive(lone.peers[0], m.Replicated(request_id(effects))))
    assert (len(done.contexts), done.errors) == (50, [])


def test_names_with_the_same_owners_in_another_order_are_one_request() -> None:
    lone = SingleNode()
    assert len(set(lone.state.ring.owners)) > 1, "one order only: shows nothing"
    lone.get(*names_of(50))
    assert len(sent(m.Fetch, lone.last)) == 1
    assert of(type(lone.last[0]), lone.last)

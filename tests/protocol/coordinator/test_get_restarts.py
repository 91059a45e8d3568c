"""A get whose owners change meanwhile, or that is for keys of different owners."""

from __future__ import annotations

from dataclasses import replace
from itertools import combinations_with_replacement

import pytest

from dynamokv.records import record as records
from dynamokv.records.keys import partition_of
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages import FailedCode
from tests.protocol.single_node import (
    ELSE,
    NOW,
    OTHER,
    SingleNode,
    failed,
    no_reply,
    record,
    reply,
    request_id,
    sent,
)
from tests.ring.records import ids, joint_with, owned_by

ONE, ALL = Consistency.ONE, Consistency.ALL
MINE = record((ELSE, NOW - 9, b"mine"))
BESIDE = record((OTHER, NOW - 5, b"beside"))
BOTH = records.join_records(MINE, BESIDE)


# --- restarts -------------------------------------------------------------------------------------


def test_a_restart_asks_the_new_owners_and_forgets_the_old_answers() -> None:
    lone = SingleNode(5)
    name = lone.name(mine=False)
    asked = sent(m.Fetch, lone.get(name))
    first, second = asked
    id = asked[first].id
    lone.receive(first, m.Fetched(id, [MINE]))
    effects = lone.refresh(second, id, owned_by(lone.topology, *lone.peers[1:]))
    again = sent(m.Fetch, effects)
    assert len(again) == 2
    assert set(again) <= set(lone.peers[1:])
    assert all(message.version == 2 for message in again.values())
    one, two = again
    new = request_id(effects)
    assert new != id
    assert no_reply(lone.receive(one, m.Fetched(new, [BESIDE])))
    for late in (one, two):
        assert lone.receive(late, m.Fetched(id, [MINE])) == []
    assert reply(lone.receive(two, m.Fetched(new, [BESIDE]))).records == [BESIDE]


def test_a_refresh_of_a_topology_that_changes_nothing_here_is_followed_as_well() -> None:
    """Its sender has refused the request for good, whatever this node thinks of the change."""
    lone = SingleNode()
    ((peer, asked),) = sent(m.Fetch, lone.get()).items()
    effects = lone.refresh(peer, asked.id, replace(lone.topology, epoch=2))
    assert len(sent(m.Fetch, effects)) == 1


# --- a joint move ---------------------------------------------------------------------------------


def test_in_a_joint_move_old_and_new_owners_are_read() -> None:
    lone = SingleNode(5)
    old, new = ids(0, 1, 2), ids(0, 3, 4)
    lone.learn(joint_with(owned_by(lone.topology, *old), *new))
    lone.hold(MINE)
    asked = set(sent(m.Fetch, lone.get()))
    id = request_id(lone.last)
    assert asked.intersection(old)
    assert asked.intersection(new)
    for peer in asked.intersection(old):
        assert no_reply(lone.receive(peer, m.DigestMatch(id)))
    shown = [lone.receive(peer, m.Fetched(id, [BESIDE])) for peer in asked.intersection(new)]
    assert reply(shown[0]).records == [BOTH]


@pytest.mark.slow
def test_in_a_joint_move_enough_owners_are_asked_whichever_are_slow() -> None:
    """A read asked the other shared owner and one that counts for one group only. Just a hedge
    could complete it, so under load it waited for its whole timeout."""
    for old, new in [((1, 2, 3), (1, 2, 4)), ((1, 2, 3), (0, 1, 2)), ((1, 2, 3), (1, 4, 5))]:
        for slow in combinations_with_replacement(ids(1, 2, 3, 4), 2):
            lone = SingleNode(6)
            lone.learn(joint_with(owned_by(lone.topology, *ids(*old)), *ids(*new)))
            lone.state.peers.slow = set(slow)
            effects = lone.get()
            for peer, asked in sent(m.Fetch, effects).items():
                effects += lone.receive(peer, m.Fetched(asked.id, [MINE]))
            assert reply(effects).records == [MINE]


def test_at_one_a_next_owner_that_is_down_costs_nothing() -> None:
    """The read stopped the member: no owner was left to be asked, though an answer seemed to be
    missing."""
    lone = SingleNode(2, up=[])
    lone.learn(joint_with(owned_by(lone.topology, lone.me), lone.me, *lone.peers))
    lone.hold(MINE)
    assert reply(lone.get(level=ONE)).records == [MINE]
    assert failed(lone.get(ticket=2)) == FailedCode.UNAVAILABLE, "of two, both are a quorum"


def test_a_next_owner_without_a_copy_does_not_show_what_an_earlier_one_has_left() -> None:
    lone = SingleNode(5)
    lone.learn(joint_with(owned_by(lone.topology, *ids(1, 2, 3)), *ids(0, 1, 2)))
    lone.hold(MINE)
    asked = sent(m.Fetch, lone.get())
    id = request_id(lone.last)
    assert set(asked) == set(ids(1, 2)), "these count for both groups"
    assert all(message.digests == [] for message in asked.values())
    one, two = ids(1, 2)
    assert no_reply(lone.receive(one, m.Fetched(id, [b""])))
    done = reply(lone.receive(two, m.Fetched(id, [b""])))
    assert (done.records, done.replicas) == ([b""], [one, two])


def test_a_read_goes_on_through_a_whole_move() -> None:
    lone = SingleNode(5)
    old, new = ids(0, 1, 2), ids(0, 1, 3)
    lone.learn(owned_by(lone.topology, *old))
    lone.hold(MINE)
    id = request_id(lone.get())
    topology = lone.state.ring.topology
    assert topology is not None
    joint = joint_with(topology, *new)
    id = request_id(lone.refresh(old[1], id, joint))
    effects = lone.refresh(old[1], id, joint.settled(range(8)))
    (peer,) = sent(m.Fetch, effects)
    assert peer in new
    assert reply(lone.receive(peer, m.DigestMatch(request_id(effects)))).epoch == joint.epoch + 1


# --- keys of different owners ---------------------------------------------------------------------


def test_names_of_different_owners_are_read_from_the_owners_of_each() -> None:
    """They had the same ones when the caller put them together."""
    lone = SingleNode(5)
    names = [lone.name(mine=True), lone.name(mine=False)]
    lone.hold(MINE, names[0])
    effects = lone.get(*names)
    first, second = (set(lone.state.ring.locate(name)[1]) for name in names)
    assert set(sent(m.Fetch, effects)) <= first | second
    answered, id = {lone.me}, request_id(effects)
    for peer in sent(m.Fetch, effects):
        assert no_reply(effects)
        effects = lone.receive(peer, m.Fetched(id, [MINE, BESIDE]))
        answered.add(peer)
        if min(len(answered & first), len(answered & second)) >= 2:
            break
    assert reply(effects).records == [MINE, BESIDE]


def test_the_horizon_of_a_partition_that_has_left_hides_nothing() -> None:
    """The local copy does not count there, so every older value passed for deleted."""
    lone = SingleNode(5)
    names = [lone.name(mine=True), lone.name(mine=False)]
    lone.hold(MINE, names[0])
    key, second = lone.state.ring.locate(names[1])
    lone.state.horizons.adopt(partition_of(key), NOW)
    id = request_id(lone.get(*names, level=ALL))
    for peer in {*lone.state.ring.locate(names[0])[1], *second} - {lone.me}:
        effects = lone.receive(peer, m.Fetched(id, [MINE, BESIDE]))
    assert reply(effects).records == [MINE, BESIDE]


def test_what_an_owner_still_has_of_a_partition_that_it_left_is_not_read() -> None:
    """A value that was deleted after that came back, if the delete was collected already."""
    lone = SingleNode(5)
    names = [lone.name(mine=True), lone.name(mine=False)]
    lone.hold(MINE, names[0])
    lone.hold(BESIDE, names[1])
    id = request_id(lone.get(*names, level=ALL))
    first, second = (set(lone.state.ring.locate(name)[1]) for name in names)
    for peer in (first | second) - {lone.me}:
        shown = [MINE if peer in first else BESIDE, b"" if peer in second else BESIDE]
        effects = lone.receive(peer, m.Fetched(id, shown))
    assert reply(effects).records == [MINE, b""]
    assert sent(m.Replicate, effects) == {}

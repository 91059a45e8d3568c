"""Members that return at new addresses to a ring that has lost most of its voters."""

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.client import LINK_SECONDS
from dynamokv.wire import messages as m
from tests.protocol.membership.changing_ring import ChangingRing, in_order
from tests.protocol.single_client import MEMBERS, OTHER_SEED, RING, SEED, Asking
from tests.protocol.single_node import of


@pytest.mark.slow
def test_a_client_recovers_the_ring_through_the_only_one():
    ring = ChangingRing()
    left, *lost = ring.members
    ring.kill(left, *lost)
    ring.members = [left := ring.back(left, address="new:1")]
    client = ring.cluster.client("operator", "new:1")
    ring.cluster.run(2)
    request = m.ManageRequest(0, 0, 5000, m.Management.RECOVER, ["n2:1", "n3:1"], 0, True)
    assert type(ring.cluster.ask(client, request)) is m.StatusReply
    ring.cluster.run_until(lambda: left.ready, 10)
    ring.check()


@pytest.mark.slow
def test_no_survivor_takes_one_that_has_moved_for_lost():
    ring = ChangingRing(6)
    *lost, _, other, moved = in_order(ring)
    ring.kill(*lost, moved)
    moved = ring.back(moved, address="new:1")
    ring.cluster.run(3)
    assert moved.state.node_id in other.state.peers.up


def test_a_client_calls_a_member_at_a_seed_only_while_it_is_there():
    client, member = Asking(), RING.members[1]
    moved = m.Identified(0, member.node_id, RING.epoch)
    assert client.receive(SEED, moved) == client.receive(MEMBERS[0], moved) == []
    assert client.receive(OTHER_SEED, moved) == [e.Connect(member.node_id, OTHER_SEED.decode())]
    assert not of(e.Connect, client.after(2 * LINK_SECONDS))
    client.step(e.PeerDown(member.node_id))
    assert of(e.Connect, client.after(2)) == [e.Connect(member.node_id, member.address)]


def test_a_client_notes_when_all_its_seeds_are_processes_that_the_ring_lacks():
    client, removed = Asking(), m.Identified(0, bytes(16), RING.epoch)
    for seed, are_all_removed in ((SEED, False), (OTHER_SEED, True)):
        assert client.receive(seed, removed) == []
        assert client.client.state.peers.seeds_were_removed is are_all_removed

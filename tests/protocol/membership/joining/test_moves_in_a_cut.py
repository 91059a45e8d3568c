"""Restarts at a new address, in a region that is cut off from most voters."""

import pytest

from dynamokv.ring.record import addresses_of
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.wire import messages as m
from tests.protocol.single_node import put_request
from tests.testing.simulation.clusters import cloned

LOCAL_QUORUM = 254

pytestmark = pytest.mark.slow


def cut_region():
    """A ring of two regions, and the three members of the second."""
    cluster, members = Cluster(1, memory=True), []
    settings = {"seeds": ("eu0:1", "us0:1"), "expect_members": 6, "partitions": 2}
    for name in ("eu0", "eu1", "eu2", "us0", "us1", "us2"):
        cluster.network.place(f"{name}:1", region=name[:2])
        members.append(cluster.member(name, region=name[:2], **settings))
    for address in ("new:1", "new:2", "new:3"):
        cluster.network.place(address, region="us")
    cluster.run(3)
    cluster.network.cut_off("eu")
    cluster.run(1)
    return cluster, members[3:]


def move(cluster, member, address):
    member = cluster.start(cluster.stop(member), address=address)
    cluster.run_until(lambda: member.ready, 8)
    assert type(cluster.ask(member, put_request(level=LOCAL_QUORUM))) is m.PutDone
    return member


@pytest.mark.parametrize("order", [(1, 2, 1), (2, 2, 1)])
def test_members_serve_at_new_addresses_which_are_recorded_after_the_cut(order):
    """A container that came back with its volume did not start until the cut ended."""
    cluster, us = cut_region()
    for port, at in enumerate(order, 1):
        us[at] = move(cluster, us[at], f"new:{port}")
    cluster.network.heal()
    cluster.run(10)
    for member in cluster.running.values():
        assert {it.address for it in us} < {*addresses_of(member.state.ring.topology).values()}
        assert len(member.state.peers.up) == 6


@pytest.mark.parametrize(
    "cuts", [[], [("us2:1", "us0:1")], [("us2:1", "us0:1"), ("new:1", "us1:1")]]
)
def test_a_copy_does_not_serve_while_a_member_reaches_the_original(cuts):
    cluster, us = cut_region()
    for pair in [("new:1", "us2:1"), *cuts]:
        cluster.network.cut(*pair)
    copy = cluster.start(cloned(cluster, us[2].machine, "copy", address="new:1"))
    cluster.run(10)
    assert not copy.ready


def test_nor_beside_an_original_that_has_moved():
    cluster, us = cut_region()
    original = move(cluster, us[2], "new:1")
    copy = cluster.start(cloned(cluster, original.machine, "copy", address="new:2"))
    cluster.run(10)
    assert not copy.ready


def test_only_one_serves_if_the_original_returns():
    cluster, us = cut_region()
    machine = cluster.stop(us[2])
    copy = cluster.start(cloned(cluster, machine, "copy", address="new:1"))
    cluster.run_until(lambda: copy.ready, 8)
    original = cluster.start(machine)
    cluster.run(8)
    [left] = [it for it in (copy, original) if not it.state.health.refusal]
    assert type(cluster.ask(left, put_request(level=LOCAL_QUORUM))) is m.PutDone

"""A slow seed is not an absent one.

Hosts that were rebuilt far from the surviving region founded a ring of their own, because their
first connection to it took longer than they waited.
"""

import pytest

from dynamokv.limits import FOUND_GRACE_SECONDS
from dynamokv.protocol.membership.joining.seeds import SLOW_SECONDS
from dynamokv.wire import messages as m
from tests.protocol.cluster import plain_cluster
from tests.protocol.joining import LINK, THERE, TICK, decided, seeking
from tests.protocol.single_node import SingleNode


@pytest.mark.slow
@pytest.mark.parametrize("expect_members", [None, 2])
def test_most_seeds_found_no_ring_while_they_connect_to_a_distant_one(expect_members):
    cluster, seeds = plain_cluster(), ("a:1", "b:1", "far:1")
    for address, site in zip(seeds, ("eu", "eu", "us"), strict=True):
        cluster.network.place(address, region=site)
    cluster.network.set_round_trip(0.4)
    survivor = cluster.member("far")
    new = [cluster.member(name, seeds=seeds, expect_members=expect_members) for name in "ab"]
    cluster.run_until(lambda: new[0].state.ring.topology is not None, seconds=20)
    assert new[0].state.ring.topology.cluster_id == survivor.state.ring.topology.cluster_id


def founder_with_a_slow_seed():
    bench = seeking(expect_members=1)
    bench.state.peers.link_has_failed = lambda _: False
    assert not decided(bench.after(SLOW_SECONDS - 1))
    return bench


@pytest.mark.slow
def test_the_wait_of_a_founder_is_bounded_and_names_the_seed():
    bench = founder_with_a_slow_seed()
    assert f"answer of {THERE}" in bench.node.why_not_ready()
    assert decided(bench.after(1 + TICK))


def test_it_ends_when_the_connection_fails():
    bench = founder_with_a_slow_seed()
    bench.state.peers.link_has_failed = lambda _: True
    assert decided(bench.after(TICK))


def test_a_seed_of_another_site_has_answered():
    bench = founder_with_a_slow_seed()
    bench.receive(LINK, m.JoinAnswer(0, m.JoinReason.MISMATCH, "another name"))
    assert not bench.node.life.seeker.slow_seeds(bench.state.clock.monotonic())


@pytest.mark.parametrize(("timeout", "seconds"), [(30, SLOW_SECONDS), (8, 4)])
def test_a_returning_member_waits_too_but_starts_within_its_timeout(timeout, seconds):
    member = SingleNode(3, seeds=("far:1",), join_timeout=timeout)
    member.state.peers.link_has_failed = lambda _: False
    member.after(seconds - FOUND_GRACE_SECONDS)
    assert not member.node.ready
    member.after(FOUND_GRACE_SECONDS)
    assert member.node.ready

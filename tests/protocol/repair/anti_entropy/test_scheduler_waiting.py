"""A member that has missed writes has comparisons ``waiting`` until it holds those writes.

Beside busy peers, it showed none, and counted none until the slow round of the next minute.
Operators took it for caught up, while its reads at ``ONE`` were stale.
"""

from dataclasses import replace

import pytest

from dynamokv.records.keys import END_OF_DATA, name_of
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.protocol.single_node import SingleNode

KEYS = 20


def ring_with_an_older_directory(value=b"new", **settings):
    """The first member is down, and no hint tells of the writes that its directory lacks."""
    cluster = Cluster(memory=True)
    behind, *others = cluster.ring(3, partitions=2, hint_bytes_per_target=0, **settings)
    cluster.stop(behind)
    for number in range(KEYS):
        names = [name_of(b"", b"%d" % number)]
        put = m.PutRequest(0, 0, 1_000, Consistency.QUORUM, False, False, 0, names, [value], [])
        assert type(cluster.ask(others[0], put)) is m.PutDone
    return cluster, behind.machine, others


def keep_busy(member, seconds):
    member.state.load.background_rate.suspend(member.state.clock.monotonic() + seconds)


def assert_waits_until_it_has_caught_up(cluster, member):
    cluster.run_until(lambda: member.ready and not member.core.anti_entropy.waiting, 50.0)
    assert len([*member.engine.scan(bytes(3), END_OF_DATA)]) == KEYS
    assert member.state.counters["trees_compared"]


@pytest.mark.slow
def test_it_asks_again_while_its_peers_have_no_trees():
    cluster, machine, others = ring_with_an_older_directory()
    for other in others:
        cluster.kill(other)
        keep_busy(cluster.start(other.machine), 6.0)
    assert_waits_until_it_has_caught_up(cluster, cluster.start(machine))


@pytest.mark.slow
def test_it_waits_for_the_exchanges_that_its_peers_have_begun_first():
    slowly = {"background_bytes_per_second": 50_000}
    cluster, machine, others = ring_with_an_older_directory(bytes(20_000), **slowly)
    for other in others:
        keep_busy(other, 3.0)
    keep_busy(member := cluster.start(machine), 4.0)
    assert_waits_until_it_has_caught_up(cluster, member)


def test_a_newer_topology_does_not_cancel_what_is_due():
    lone = SingleNode()
    keep_busy(lone, 10.0)
    lone.after(0.1)
    versions = tuple([2 if partition == 3 else 1 for partition in range(8)])
    lone.learn(replace(lone.topology, epoch=2, versions=versions))
    assert [3 in lone.node.anti_entropy._scheduled[peer] for peer in lone.peers] == [True, True]

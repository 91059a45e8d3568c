"""A member without seeds was taken for a copy at any new address, as in a restarted container."""

import pytest

from tests.protocol.membership.joining.test_remembered import DRILL, assert_untouched, production
from tests.testing.simulation.clusters import put, values

SEEDLESS = {"seeds": (), "moves_without_seeds": True}


def assert_serves(cluster, moved):
    cluster.run_until(lambda: moved.ready, 20)
    cluster.run(1.0)
    assert moved.state.ring.address_of(moved.state.node_id) == moved.address
    assert not moved.core.life.remembered.unconfirmed
    assert not moved.core.life.meetings.split
    assert values(cluster, moved, "banner") == ["live"]


@pytest.mark.slow
@pytest.mark.parametrize(("count", "index"), [(1, 0), (2, 0), (2, 1), (3, 0), (3, 2)])
def test_it_serves_at_one_new_address_after_another(count, index):
    cluster, hosts, _ = production(count)
    moved = hosts[index]
    for address in ("moved:1", "moved:2"):
        moved = cluster.start(cluster.kill(moved), address=address, **SEEDLESS)
        assert_serves(cluster, moved)


@pytest.mark.slow
@pytest.mark.parametrize("count", [2, 3])
def test_it_serves_once_the_others_are_back(count):
    cluster, hosts, _ = production(count)
    first, *others = map(cluster.kill, hosts)
    moved = cluster.start(first, address="moved:1", **SEEDLESS)
    cluster.run(15.0)
    for machine in others:
        cluster.start(machine)
    cluster.run(5.0)
    assert_serves(cluster, moved)


@pytest.mark.slow
@pytest.mark.parametrize("other", ["n2:1", "n4:1"])
def test_it_serves_although_the_ring_has_changed_meanwhile(other):
    cluster, (first, second, third), _ = production()
    machine = cluster.kill(first)
    if other == "n4:1":
        cluster.member("n4", seeds=(third.address,), wait=False)
    else:
        cluster.start(cluster.kill(second), address="elsewhere:1")
    cluster.run(10.0)
    assert_serves(cluster, cluster.start(machine, address="moved:1", **SEEDLESS))


@pytest.mark.slow
def test_it_serves_although_another_member_has_its_old_address():
    cluster, hosts, _ = production(5)
    first, last = cluster.kill(hosts[0]), cluster.kill(hosts[4])
    cluster.start(last, address="n1:1")
    cluster.run(2.0)
    assert_serves(cluster, cluster.start(first, address="moved:1", **SEEDLESS))


@pytest.mark.slow
@pytest.mark.parametrize("has_moved", [False, True])
@pytest.mark.parametrize(("count", "index"), [(2, 0), (2, 1), (3, 0), (3, 2)])
def test_a_copy_whose_original_runs_stays_out(count, index, has_moved):
    cluster, hosts, images = production(count)
    if has_moved:
        hosts[index] = cluster.start(cluster.kill(hosts[index]), address="moved:1", **SEEDLESS)
        assert_serves(cluster, hosts[index])
    record, copy = hosts[0].state.ring.topology, cluster.start(images[index], **SEEDLESS)
    cluster.run(15.0)
    assert not copy.ready
    assert ("original runs" if has_moved else hosts[index].address) in copy.core.why_not_ready()
    assert_untouched(cluster, hosts, record)


@pytest.mark.slow
@pytest.mark.unmeasured
def test_the_copies_of_a_drill_stay_apart_when_one_moves_without_seeds():
    cluster, hosts, images = production()
    record, machines = hosts[0].state.ring.topology, [*map(cluster.kill, hosts)]
    copies = [cluster.start(image, seeds=DRILL) for image in images[:2]]
    cluster.run_until(lambda: all(copy.ready for copy in copies), 20)
    put(cluster, copies[0], "banner", "test")
    hosts = [*map(cluster.start, machines)]
    cluster.start(cluster.kill(copies[0]), address="moved:1", **SEEDLESS)
    cluster.run(10.0)
    assert_untouched(cluster, hosts, record)

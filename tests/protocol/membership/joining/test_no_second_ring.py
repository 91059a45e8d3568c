"""Whatever a platform starts beside a small ring joins it, and founds no other."""

from __future__ import annotations

import pytest

from dynamokv.limits import HEARSAY_SECONDS
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.joining.seeds import SETTLE_SECONDS, SILENT_SECONDS
from dynamokv.protocol.membership.joining.seeker import GONE_SECONDS
from dynamokv.wire import messages as m
from tests.protocol.cluster import plain_cluster
from tests.protocol.joining import HERE, LINK, THERE, decided, seeking
from tests.protocol.membership.joining.test_shared_seeds import SAME, SERVICE, assert_one_ring, tell
from tests.testing.simulation.clusters import put, values

LISTED = SAME | {"seeds": ("n1:1", "n2:1", "n3:1")}
BUSY, NO_RING = (m.JoinAnswer(0, it, "") for it in (m.JoinReason.BUSY, m.JoinReason.NO_RING))


def stopped_last_member(cluster):
    last = cluster.member("n3")
    cluster.run(1.0)
    put(cluster, last, "session", "ada")
    return cluster.stop(last)


def publish(hosts, *silent):
    named = [host for host in hosts if SERVICE in host.state.seeds]
    tell(*(host.address for host in hosts), *silent, to=named)


def assert_all_join(cluster, hosts):
    publish(hosts)
    cluster.run_until(lambda: all(host.ready for host in hosts))
    cluster.run(2.0)
    assert_one_ring(hosts, len(hosts))
    assert values(cluster, hosts[0], "session") == ["ada"]


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("empty", ["n1", "n2"])
@pytest.mark.parametrize(("settings", "address"), [(LISTED, "n3:1"), (SAME, "n9:1")])
def test_hosts_that_have_left_wait_for_the_last_member(settings, address, empty):
    cluster = plain_cluster()
    last = stopped_last_member(cluster)
    hosts = [
        cluster.member(name, **settings, former_ring=("n3:1",) * (name != empty))
        for name in ("n1", "n2")
    ]
    publish(hosts)
    cluster.run(SILENT_SECONDS + 1)
    assert not any(host.state.ring.topology for host in hosts)
    assert_all_join(cluster, [*hosts, cluster.start(last, **settings, address=address)])


def test_a_host_that_has_left_asks_its_former_ring_and_says_what_to_do():
    host = seeking(seeds=(), former_ring=(THERE,), leave_on_exit=True)
    host.receive(LINK, BUSY)
    host.after(10 * GONE_SECONDS)
    host.receive(LINK, NO_RING)
    assert [(it.peer, type(it.message)) for it in host.after(0.5)] == [(LINK, m.JoinRequest)]
    assert "aside, keep them" in host.node.why_not_ready()


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.parametrize("count", [2, pytest.param(11, marks=pytest.mark.chaos)])
@pytest.mark.parametrize("settings", [LISTED, SAME])
def test_newcomers_wait_for_an_only_member_whose_worker_is_replaced(settings, count):
    cluster = plain_cluster()
    last = stopped_last_member(cluster)
    hosts = [cluster.member(f"n{it}", **settings) for it in (1, 2, *range(4, count + 2))]
    publish(hosts, "n3:1")
    cluster.run(5.0)
    assert_all_join(cluster, [*hosts, cluster.start(last, **settings)])


@pytest.mark.parametrize("count", [1, 2])
def test_a_site_starts_with_few_replicas_behind_a_name(count):
    cluster = plain_cluster()
    hosts = [cluster.member(f"n{number}", **SAME) for number in range(count)]
    publish(hosts)
    cluster.run(SETTLE_SECONDS + 2)
    assert_one_ring(hosts, count)


@pytest.mark.parametrize("is_disposable", [True, False])
def test_a_ring_that_the_name_lists_no_more_is_given_up(is_disposable):
    """All pods were deleted at once, and a new one had still heard an old one."""
    host = seeking(**SAME, leave_on_exit=is_disposable)
    host.step(e.SeedResolved(SERVICE, (HERE, THERE)))
    host.receive(LINK, m.JoinAnswer(0, m.JoinReason.ASK, "", address="leader:1"))
    host.step(e.SeedResolved(SERVICE, (HERE,)))
    assert not decided(host.after(GONE_SECONDS - 1))
    assert bool(decided(host.after(HEARSAY_SECONDS))) == is_disposable


def test_a_silent_ring_is_waited_for_until_empty_hosts_have_its_addresses():
    host = seeking(leave_on_exit=True)
    host.receive(LINK, BUSY)
    assert not decided(host.after(10 * GONE_SECONDS) + host.after(0.2))
    host.receive(LINK, NO_RING)
    assert decided(host.after(0.2) + host.after(0.2))


@pytest.mark.slow
def test_a_ring_is_founded_beside_a_silent_seed_within_a_short_timeout():
    cluster = plain_cluster()
    hosts = [cluster.member(name, **LISTED, join_timeout=6.0) for name in ("n1", "n2")]
    cluster.run(6.0)
    assert_one_ring(hosts, 2)

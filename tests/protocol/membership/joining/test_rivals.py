"""Whole sites with two histories, in virtual time: one serves, and the other gives way or stops."""

from __future__ import annotations

import pytest

from dynamokv.protocol.membership.health.judgement import judge
from dynamokv.protocol.membership.joining.meetings import LAPSE_SECONDS
from dynamokv.protocol.membership.lifecycle import GAVE_WAY
from dynamokv.protocol.membership.phase import Phase
from dynamokv.records import keys as row_keys
from dynamokv.ring import ring_id
from dynamokv.testing.simulation.chance import Delay
from dynamokv.testing.simulation.schedule import SECOND
from dynamokv.wire import messages as m
from tests.protocol.cluster import plain_cluster
from tests.protocol.membership.joining.test_moves_in_a_cut import cut_region
from tests.protocol.membership.joining.test_shared_seeds import assert_one_ring
from tests.protocol.single_node import get_request, put_request
from tests.support.links import cut_one_way
from tests.testing.simulation.clusters import cloned, put, values

SEEDS = ("n1:1", "n2:1", "n3:1")
CATTLE = {"leave_on_exit": True}


def one_host(seed=0, *, is_written=True, **settings):
    """The stopped machine of a host that ran alone."""
    cluster = plain_cluster(seed)
    old = cluster.member("n3", **settings)
    cluster.run(0.5)
    if is_written:
        put(cluster, old, "session", "ada")
    return cluster, cluster.stop(old)


def two_rings(seed=0, *, is_written=True, **settings):
    """The same, and the ring of two new hosts that have not found it."""
    cluster, machine = one_host(seed, is_written=is_written, **settings)
    new = [cluster.member(name, seeds=SEEDS, **settings) for name in ("n1", "n2")]
    cluster.run(4.0)
    assert_one_ring(new, 2)
    return cluster, machine, new


def ready(*hosts):
    return [host.alive and judge(host.core.life).ready for host in hosts]


def gave_way(*hosts):
    return [bool(host.core.life.successors) for host in hosts]


def rejoined(cluster, host):
    """What the runtime does for a member that has given way."""
    assert host.core.life.rejoins
    machine = cluster.kill(host) if host.alive else host.machine
    machine.wipe()
    return cluster.start(machine, former_ring=host.core.life.ring_addresses)


# --- two rings ------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("has_users", [False, True])
def test_new_hosts_that_started_first_join_the_old_one(has_users):
    cluster, machine, new = two_rings(**CATTLE if has_users else {})
    if has_users:
        put(cluster, new[0], "session", "bob")
    old = cluster.start(machine, seeds=SEEDS)
    cluster.run(0.2)
    assert ready(old, *new) == [True, False, False]
    cluster.run(3.0)
    assert [host.refused for host in new] == [[GAVE_WAY]] * 2
    assert all(any(GAVE_WAY in line for line in host.reports) for host in new)
    hosts = [old, *(rejoined(cluster, host) for host in new)]
    cluster.run(LAPSE_SECONDS + 1)
    assert_one_ring(hosts)
    assert [values(cluster, host, "session") for host in hosts] == [["ada"]] * 3
    assert [judge(host.core.life).reason for host in hosts] == [""] * 3


@pytest.mark.slow
def test_one_side_that_knows_is_enough_and_tells_its_fellows():
    cluster, machine, new = two_rings()
    cluster.network.cut("n3:1", "n2:1")
    cut_one_way(cluster.network, "n2:1", "n3:1")
    old = cluster.start(machine, seeds=())
    cluster.run(4.0)
    assert gave_way(old, *new) == [False, True, True]


@pytest.mark.slow
def test_a_member_that_has_given_way_knows_it_after_a_power_cut():
    cluster, machine, new = two_rings()
    cluster.start(machine, seeds=SEEDS)
    cluster.run(4.0)
    assert new[0].engine.get(b"\xff\xff\x00successor") == b"n3:1"
    assert cluster.start(cluster.power_cut(new[0])).refused == [GAVE_WAY]


@pytest.mark.slow
def test_a_ring_with_writes_that_may_not_rejoin_serves_nothing_while_its_rival_is_there():
    cluster, machine, new = two_rings()
    put(cluster, new[0], "session", "bob")
    old = cluster.start(machine, seeds=SEEDS)
    cluster.run(5.0)
    assert ready(old, *new) == [True, False, False]
    assert not any(gave_way(old, *new))
    for request in (get_request(level=1), put_request(level=1)):
        assert "cannot merge" in cluster.ask(new[0], request).detail
    assert "keep this one" in judge(old.core.life).reason
    cluster.stop(old)
    cluster.run(LAPSE_SECONDS - 2)
    assert ready(*new) == [False, False], "its worker may only be replaced"
    cluster.run(4.0 + LAPSE_SECONDS)  # a fellow's last relay counts for that long again
    assert values(cluster, new[1], "session") == ["bob"]


@pytest.mark.slow
def test_a_ring_that_is_outranked_admits_nobody():
    """It took back a host that had given way, and that host's place in the other ring was lost."""
    cluster, machine, new = two_rings()
    put(cluster, new[0], "session", "bob")
    cluster.start(machine, seeds=SEEDS)
    cluster.run(1.0)
    newcomer = cluster.member("n4", seeds=("n1:1",))
    cluster.run(3.0)
    assert newcomer.state.ring.topology is None


@pytest.mark.slow
def test_a_forgotten_disk_is_refused_by_a_site_that_is_no_longer_provisional(monkeypatch):
    monkeypatch.setattr(ring_id, "PROVISIONAL_MS", 1000)
    cluster, machine, new = two_rings(**CATTLE)
    put(cluster, new[0], "session", "bob")
    old = cluster.start(machine, seeds=SEEDS)
    for _ in range(16):
        assert ready(old, *new) == [False, True, True]
        cluster.run(0.25)
    assert "cannot merge" in old.refused[0]
    assert not any(gave_way(old, *new))


@pytest.mark.slow
@pytest.mark.unmeasured
def test_a_surviving_region_outranks_a_younger_ring_that_has_run_for_hours(monkeypatch):
    """Both served, and after an hour the one with the data stopped."""
    monkeypatch.setattr(ring_id, "PROVISIONAL_MS", 1000)
    cluster, us = cut_region()
    cluster.ask(us[0], put_request(level=1))
    machines = [cluster.kill(it) for it in [*cluster.running.values()] if it not in us]
    for machine in machines:
        machine.wipe()
    eu = [cluster.start(machine, expect_members=3) for machine in machines]
    cluster.run_until(lambda: all(ready(*eu)), 30)
    put(cluster, eu[0], "visit", "bob")
    cluster.run(2.0)
    cluster.network.heal()
    cluster.run(10.0)
    assert [bool(host.state.health.refusal) for host in (*us, *eu)] == [False] * 3 + [True] * 3
    assert not any(gave_way(*us, *eu))


@pytest.mark.slow
def test_a_write_on_a_single_member_keeps_its_whole_ring():
    cluster, machine, new = two_rings(is_written=False)
    cluster.network.cut("n3:1", "n2:1")
    new[1].member_state.reader.stage([(row_keys.hint_row(bytes(16), b"row"), b"trace")])
    old = cluster.start(machine, seeds=SEEDS)
    cluster.run(4.0)
    assert gave_way(old, *new) == [True, False, False]
    assert ready(*new) == [True, True]


@pytest.mark.slow
@pytest.mark.unmeasured
def test_a_write_at_any_moment_is_refused_or_keeps_the_whole_ring():
    for step in range(8):
        cluster, machine, new = two_rings(is_written=False)
        old = cluster.start(machine, seeds=SEEDS)
        cluster.run(step * 0.001)
        is_done = type(cluster.ask(new[step % 2], put_request(level=1))) is not m.Failed
        cluster.run(4.0)
        assert gave_way(old, *new) == [is_done, not is_done, not is_done]


@pytest.mark.slow
@pytest.mark.parametrize("is_same_site", [True, False])
def test_a_ring_at_the_address_of_a_member_is_a_rival_only_of_equal_hosts(is_same_site):
    cluster = plain_cluster()
    first, second, third = cluster.ring(3, finds_address=is_same_site)
    cluster.run(1.0)
    put(cluster, first, "session", "ada")
    cluster.kill(third)
    for host in (first, second):
        host.state.seeds.pop(third.address)
    other = cluster.start(cluster.machine("other", address=third.address))
    cluster.run(5.0)
    assert ready(first, second, other) == [True, True, not is_same_site]


# --- copies ---------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("settings", [{}, CATTLE])
def test_clones_of_one_host_do_not_serve_beside_it(settings):
    cluster, machine = one_host(**settings)
    images = [cloned(cluster, machine, name) for name in ("n1", "n2")]
    original = cluster.start(machine, address="n4:1")
    cluster.run(2.0)
    clones = [cluster.start(it, seeds=("n1:1", "n2:1", "n4:1"), **settings) for it in images]
    cluster.run(5.0)
    assert [host.ready for host in (original, *clones)] == [True, False, False]
    assert ready(original) == [True]
    assert gave_way(*clones) == [bool(settings)] * 2
    assert all((GAVE_WAY if settings else "run twice") in it.refused[0] for it in clones)


@pytest.mark.slow
@pytest.mark.parametrize(("seeds", "is_early"), [(SEEDS, False), (("n1:1",), True)])
def test_an_outdated_clone_gives_way_to_the_original_that_was_restarting(seeds, is_early):
    cluster, machine = one_host(**CATTLE)
    image = cloned(cluster, machine, "n1")
    put(cluster, original := cluster.start(machine), "session", "bob")
    cluster.stop(original)
    clone = cluster.start(image, seeds=seeds, **CATTLE)
    cluster.run(5.0)
    assert clone.ready == is_early, "it waits if the seeds still list the original"
    original = cluster.start(machine, seeds=SEEDS)
    cluster.run(4.0)
    assert gave_way(original, clone) == [False, True]
    assert values(cluster, original, "session") == ["bob"]


@pytest.mark.parametrize(("before", "after"), [(0.1, 0.1), (20.0, 0.1), (0.1, 20.0)])
def test_a_snapshot_gives_way_to_the_original_that_has_restarted_since(before, after):
    """The snapshot's clock ceiling was above that of the clean shutdown, so it won, and the writes
    since were set aside."""
    cluster, machine = one_host(**CATTLE)
    original = cluster.start(machine)
    cluster.run(before)
    image = cloned(cluster, machine, "n1")
    cluster.run(after)
    cluster.stop(original)
    cluster.run(10.0)
    put(cluster, original := cluster.start(machine), "session", "bob")
    clone = cluster.start(image, seeds=SEEDS)
    cluster.run(4.0)
    assert gave_way(original, clone) == [False, True]
    assert values(cluster, original, "session") == ["bob"]


@pytest.mark.slow
def test_a_snapshot_that_starts_first_waits_for_the_original_that_has_crashed():
    """Both had the same clock ceiling, so the snapshot won, and the last writes were set aside."""
    cluster, machine = one_host(**CATTLE)
    original = cluster.start(machine)
    cluster.run(0.5)
    image = cloned(cluster, machine, "n1")
    put(cluster, original, "session", "bob")
    cluster.kill(original)
    clone = cluster.start(image, seeds=SEEDS)
    cluster.run(1.0)
    original = cluster.start(machine, seeds=SEEDS)
    cluster.run(4.0)
    assert gave_way(original, clone) == [False, True]
    assert values(cluster, original, "session") == ["bob"]


@pytest.mark.slow
def test_an_image_from_before_the_ring_grew_gives_way_though_it_serves():
    """The original gave way to it, because it was starting and had no majority yet."""
    cluster, machine = one_host(**CATTLE)
    image = cloned(cluster, machine, "n1")
    hosts = [cluster.start(machine), cluster.member("n2", seeds=("n3:1",), **CATTLE)]
    cluster.run(4.0)
    put(cluster, hosts[0], "session", "bob")
    machines = [cluster.kill(host) for host in hosts]
    clone = cluster.start(image, seeds=("n1:1",))
    cluster.run(2.0)
    assert ready(clone) == [True]
    original = cluster.start(machines[0], seeds=SEEDS)
    cluster.run(4.0)
    assert (gave_way(original), ready(clone)) == ([False], [False])
    cluster.start(machines[1], seeds=SEEDS)
    cluster.run(4.0)
    assert gave_way(original, clone) == [False, True]
    assert values(cluster, original, "session") == ["bob"]


@pytest.mark.slow
def test_a_clone_of_the_only_voter_admits_no_newcomer():
    """It chose a record while it was outranked, and then displaced the original."""
    cluster = plain_cluster()
    hosts = cluster.ring(2, **CATTLE)
    (voter,) = [it for it in hosts if it.state.node_id in it.state.ring.topology.voters]
    put(cluster, voter, "session", "ada")
    clone = cluster.start(cloned(cluster, voter.machine, "n3"))
    cluster.member("n4", seeds=("n3:1",), **CATTLE)
    epoch = voter.state.ring.epoch
    cluster.run(0.9)
    assert clone.state.ring.epoch <= voter.state.ring.epoch == epoch
    cluster.run(4.0)
    assert gave_way(voter, clone) == [False, True]


@pytest.mark.slow
@pytest.mark.parametrize("action", [m.Management.HAND_OVER, m.Management.STEP_ASIDE])
def test_a_clone_that_is_stopped_does_not_hand_over_for_the_original(action):
    """The original left the ring, and refused all requests."""
    cluster = plain_cluster()
    other, original = cluster.ring(2, **CATTLE)
    record = other.state.ring.topology
    assert record.voters == (other.state.node_id,)
    cluster.network.latencies["n2:1", "n3:1"] = Delay(cluster.random, SECOND // 2, SECOND // 2)
    clone = cluster.start(cloned(cluster, original.machine, "n3"))
    request = m.ManageRequest(0, 0, 10_000, action, [clone.state.node_id.hex()])
    ticket = clone.request(request, together=True)
    cluster.run(4.0)
    assert (other.state.ring.topology, ready(original, other)) == (record, [True, True])
    assert "run twice" in clone.replies[ticket].detail


@pytest.mark.slow
@pytest.mark.parametrize("settings", [{}, CATTLE])
def test_a_clone_that_has_served_alone_does_not_take_the_place_of_the_original(settings):
    cluster, machine = one_host(**settings)
    clone = cluster.start(cloned(cluster, machine, "n1"), seeds=("n1:1", "n2:1"), **settings)
    cluster.run(2.0)
    put(cluster, clone, "session", "bob")
    cluster.network.partition(["n1:1"], ["n2:1", "n3:1"])
    hosts = [cluster.start(machine), cluster.member("n2", seeds=("n3:1",))]
    cluster.run(4.0)
    cluster.network.mend("n1:1", "n2:1")
    cluster.run(4.0)
    assert clone.core.life.phase is Phase.OUT
    assert gave_way(clone) == [bool(settings)]
    assert [values(cluster, host, "session") for host in hosts] == [["ada"]] * 2


# --- recovered away -------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("settings", [{}, CATTLE])
def test_hosts_that_a_recovery_has_removed_never_serve_again(settings):
    cluster = plain_cluster()
    *lost, survivor = cluster.ring(3, **settings)
    cluster.run(1.0)
    machines = [cluster.kill(host) for host in lost]
    cluster.run(2.0)
    request = m.ManageRequest(0, 0, 5000, m.Management.RECOVER, ["n1:1", "n2:1"], 0, True)
    survivor.request(request, together=True)
    cluster.run_until(lambda: survivor.state.ring.topology.recoveries, 10)
    heir = cluster.member("n4", seeds=("n3:1",))
    cluster.run_until(lambda: heir.ready, 20)
    cluster.stop(survivor)
    returned = [cluster.start(machine, seeds=("n4:1",)) for machine in machines]
    cluster.run(2.0)
    assert [(host.ready, host.core.life.phase) for host in returned] == [(False, Phase.OUT)] * 2
    assert gave_way(*returned) == [bool(settings)] * 2, "only they may have their last writes"


# --- strangers ------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("stranger", [{}, {"seeds": ("n1:1", "elsewhere:1")}])
def test_another_site_at_a_seed_keeps_nobody_out_and_is_left_alone(stranger):
    cluster = plain_cluster()
    other = cluster.member("n1", cluster="staging", finds_address=True, **stranger)
    first = cluster.member("n2")
    cluster.run(1.0)
    first = cluster.start(cluster.stop(first), seeds=("n1:1", "n2:1"), finds_address=True)
    cluster.network.cut("n2:1", "n3:1")
    second, client = cluster.member("n3", seeds=SEEDS), cluster.client("app", *SEEDS)
    cluster.run(0.5)
    cluster.network.mend("n2:1", "n3:1")
    cluster.run(4.0)
    assert_one_ring([first, second], 2)
    second = cluster.start(cluster.stop(second), address="n4:1")
    cluster.run(4.0)
    assert_one_ring([first, second], 2)
    assert [judge(host.core.life).reason for host in (first, second)] == ["", ""]
    assert client.ready
    assert not other.refused
    assert other.ready == (not stranger)


@pytest.mark.parametrize(
    ("settings", "seeds"),
    [({"cluster": "staging"}, ("n1:1",)), ({"partitions": 2}, ("n1:1", "silent:1"))],
)
def test_a_newcomer_that_fits_no_seed_is_refused_at_once(settings, seeds):
    cluster = plain_cluster()
    cluster.member("n1")
    newcomer = cluster.member("n2", seeds=seeds, **settings)
    cluster.run(0.5)
    assert next(iter(settings)) + " is " in newcomer.refused[0]


def test_another_ring_at_its_old_address_does_not_stop_a_member_that_has_moved():
    """It took that process for a copy of itself."""
    cluster = plain_cluster()
    machine = cluster.stop(cluster.ring(1)[0])
    cluster.start(cluster.machine("other", address=machine.address))
    moved = cluster.start(machine, address="n2:1", seeds=())
    cluster.run(5.0)
    assert moved.ready

"""Advice for a process that finds no ring, or is not let in, in virtual time."""

from __future__ import annotations

import pytest

from dynamokv.records import keys as row_keys
from tests.advice.following import named, refusal, said
from tests.advice.simulated import line_with, listen
from tests.protocol.cluster import plain_cluster
from tests.protocol.membership.changing_ring import ChangingRing, record_of
from tests.protocol.membership.joining import test_founding
from tests.support.quarantined_ring import QuarantinedRing
from tests.testing.simulation.clusters import put, values

pytestmark = pytest.mark.slow

SEEDS = ("n1:1", "n2:1", "n3:1")


def waiting(process, seconds=30):
    """Why it is not ready, after this long."""
    process.world.run(seconds)
    assert not process.ready
    return process.core.why_not_ready()


def again(process, **settings):
    """The process after a restart with these settings, once it serves."""
    cluster = process.world
    started = cluster.start(cluster.stop(process) if process.alive else process.machine, **settings)
    cluster.run_until(lambda: started.ready, 60)
    return started


def test_the_first_seed_founds_a_ring_alone_with_the_named_setting():
    first = plain_cluster().member("n1", seeds=SEEDS)
    name, value = said(waiting(first), r"set (\w+=\d)").split("=")
    put(first.world, again(first, **{name: int(value)}), "key", "tea")


def test_a_founder_needs_no_more_than_it_has_found_with_the_named_setting():
    cluster = plain_cluster()
    first, second = (cluster.member(it, seeds=SEEDS, expect_members=3) for it in ("n1", "n2"))
    message = waiting(first)
    again(first, **named(message, expect_members=int(said(message, r"has found (\d)"))))
    cluster.run_until(lambda: second.ready)


def test_seeds_whose_founder_is_gone_found_a_ring_with_empty_directories():
    cluster, first, third = test_founding.founded_behind_a_cut()
    cluster.kill(first)
    seeds = [cluster.start(cluster.kill(third)), cluster.member("n2", **test_founding.MOST)]
    said(waiting(seeds[1], 60), "move the data directories of the other seeds aside")
    machines = [cluster.stop(it) for it in seeds]
    for machine in machines:
        machine.wipe()
    seeds = [*map(cluster.start, machines)]
    cluster.run_until(lambda: all(it.ready for it in seeds), 60)


def test_a_seed_under_another_name_founds_the_ring_once_it_advertises_that():
    """In the simulation, a member has only the address that it advertises."""
    first = plain_cluster().member("inside", seeds=("outside:1",))
    named(waiting(first), advertise=None)
    again(first, address="outside:1")


def test_a_member_that_has_moved_serves_at_the_old_address_that_it_names():
    ring = ChangingRing(3)
    ring.kill(*(members := ring.members))
    moved = ring.back(members[0], address="new:1")
    again(moved, address=said(waiting(moved), r"moved from (\S+)"))


def test_a_member_that_has_moved_serves_once_the_named_voters_are_started():
    ring = ChangingRing(3)
    ring.kill(*(members := ring.members))
    moved = ring.back(members[0], address="new:1")
    voters = said(waiting(moved), r"new address: (.*?)\. ").split(", ")
    ring.members = [ring.back(it) for it in members[1:] if it.address in voters]
    ring.members.append(again(moved, seeds=(ring.members[0].address,)))
    ring.check()


def test_a_member_whose_seeds_do_not_lead_to_its_ring_serves_with_the_named_address():
    ring = ChangingRing(3)
    ring.kill(member := ring.members[0])
    moved = ring.back(member, address="new:1", seeds=("new:1",))
    address = said(waiting(moved), r"runs at (\S+), but the seeds")
    ring.members.append(again(moved, seeds=("new:1", address)))
    ring.check()


def test_a_host_that_was_in_a_ring_joins_it_with_one_of_the_named_hosts_as_its_seed():
    ring = ChangingRing(3)
    ring.kill(*(members := ring.members))
    host = ring.cluster.member("host", seeds=("host:1",), former_ring=SEEDS)
    last_seen = said(waiting(host), r"last seen at (.*), and name one in seeds").split(", ")
    ring.members = [ring.back(it) for it in members if it.address in last_seen]
    ring.members.append(again(host, seeds=(last_seen[0],)))
    ring.check()


def test_a_newcomer_joins_once_the_seeds_name_current_hosts():
    ring = ChangingRing(3)
    heard = listen(ring.cluster)
    ring.members[0] = again(ring.members[0], seeds=("gone:1",))
    ring.cluster.run(120)
    current = named(line_with(heard, "no member answers at any"), seeds=SEEDS)
    heard.clear()
    ring.members[0] = again(ring.members[0], **current)
    ring.join("n4", **current)
    ring.cluster.run(120)
    assert not any("no member answers at any" in it for it in heard)


def with_damaged_topology(**settings):
    """A member of a ring of three after a start with these settings, beside another ring."""
    ring = QuarantinedRing()
    machine = ring.cluster.stop(ring.cluster.running["n3"])
    machine.disk.damaged.add(row_keys.TOPOLOGY_ROW)
    ring.cluster.member("other")
    member = ring.cluster.start(machine, **settings)
    ring.cluster.run(10)
    assert not member.ready
    return member


@pytest.mark.parametrize("seeds", [(), ("other:1",), ("gone:1",)], ids=["none", "other", "gone"])
def test_a_member_with_a_damaged_topology_serves_once_its_seeds_are_members(seeds):
    member = with_damaged_topology(seeds=seeds)
    message = member.core.why_not_ready() if member.alive else member.refused[0]
    said(message, "topology is damaged")
    assert len(record_of(again(member, **named(message, seeds=SEEDS))).members) == 3


def test_a_member_without_its_identity_is_replaced_from_an_empty_directory():
    ring = QuarantinedRing()
    old = ring.cluster.running["n3"]
    put(ring.cluster, old, "key", "tea")
    machine = ring.cluster.stop(old)
    machine.disk.damaged.add(row_keys.IDENTITY_ROW)
    said(refusal(ring.cluster.start, machine), "begin with an empty one at the same address")
    machine.wipe()
    new = again(old)
    assert values(ring.cluster, new, "key") == ["tea"]
    ring.cluster.run_until(lambda: not record_of(new).member(old.state.node_id), every=0.1)


def test_a_process_with_other_seeds_joins_once_it_has_the_same():
    ring = ChangingRing(3)
    newcomer = ring.start("n4", seeds=("gone:1", "n4:1"))
    again(newcomer, **named(said(waiting(newcomer), "have the same seeds"), seeds=SEEDS))

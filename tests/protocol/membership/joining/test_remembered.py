"""Copies of directories use the addresses in them only if their own settings lead there."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.lifecycle import MAY_BE_COPY
from dynamokv.records import keys as row_keys
from dynamokv.ring.record import RingMember, named
from dynamokv.wire import messages as m
from dynamokv.wire.messages.introductions import ASKS_INTRODUCTION, Intent
from tests.protocol.cluster import plain_cluster
from tests.protocol.joining import request
from tests.protocol.membership.changing_ring import ChangingRing
from tests.protocol.single_node import Bench, of, sent
from tests.ring import rings
from tests.ring.records import ring_record
from tests.testing.simulation.clusters import cloned, put, values

DRILL = ("d1:1", "d2:1", "d3:1")


def production(count=3):
    """A ring with a key, and a snapshot of each of its hosts."""
    cluster = plain_cluster()
    hosts = cluster.ring(count, remove_after=60.0)
    cluster.run(1.0)
    put(cluster, hosts[0], "banner", "live")
    images = [cloned(cluster, host.machine, f"d{n}") for n, host in enumerate(hosts, 1)]
    return cluster, hosts, images


def assert_untouched(cluster, hosts, record):
    assert [host.state.ring.topology for host in hosts] == [record] * len(hosts)
    assert [values(cluster, host, "banner") for host in hosts] == [["live"]] * len(hosts)


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.parametrize("seeds", [DRILL, ()])
@pytest.mark.parametrize(("count", "copied", "down"), [(1, 1, 0), (3, 3, 0), (3, 1, 1), (3, 3, 2)])
def test_copies_stay_out_of_a_ring_that_their_seeds_do_not_name(seeds, count, copied, down):
    """They joined it as new members, or took the places of those that were down."""
    cluster, hosts, images = production(count)
    record, machines = hosts[0].state.ring.topology, [cluster.kill(host) for host in hosts[:down]]
    copies = [cluster.start(image, seeds=seeds) for image in images[:copied]]
    others = [cluster.client("app", *DRILL), cluster.member("new", seeds=DRILL)]
    cluster.run(8.0)
    assert not any(host.ready for host in (*copies, *others))
    assert all("new secret" in copy.core.why_not_ready() for copy in copies)
    assert not any(host.core.life.meetings.split for host in hosts[down:])
    hosts[:down] = map(cluster.start, machines)
    cluster.run(3.0)
    assert_untouched(cluster, hosts, record)


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.parametrize("copied", [2, 3])
def test_copies_that_began_while_the_ring_was_down_stay_apart_after_a_restart(copied):
    cluster, hosts, images = production()
    record, machines = hosts[0].state.ring.topology, [*map(cluster.kill, hosts)]
    copies = [cluster.start(image, seeds=DRILL) for image in images[:copied]]
    cluster.run_until(lambda: all(copy.ready for copy in copies), 20)
    put(cluster, copies[0], "banner", "test")
    hosts = [*map(cluster.start, machines)]
    cluster.run(3.0)
    copies = [cluster.start(cluster.power_cut(copy)) for copy in copies]
    cluster.run(5.0)
    assert "test" in values(cluster, copies[1], "banner")
    assert_untouched(cluster, hosts, record)


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.parametrize("way", ["its seed joined later", "it is the seed of the others"])
def test_a_member_that_has_moved_returns_if_the_settings_lead_to_its_ring(way):
    cluster, (first, second, _), _ = production()
    machine = cluster.stop(first)
    if way == "its seed joined later":
        cluster.member("n4", seeds=(second.address,))
    else:
        second.state.seeds["moved:1"] = ("moved:1",)
    cluster.run(3.0)
    moved = cluster.start(machine, address="moved:1", seeds=("n4:1",))
    cluster.run_until(lambda: moved.ready and not moved.core.life.remembered.unconfirmed, 20)
    assert values(cluster, moved, "banner") == ["live"]


@pytest.mark.slow
@pytest.mark.parametrize(("count", "index"), [(2, 0), (4, 0), (4, 3)])
def test_a_member_that_has_left_remembers_its_hand_over_and_its_copy_asks_nobody(count, index):
    ring = ChangingRing(count, leave_on_exit=True)
    cluster, host = ring.cluster, ring.members[index]
    ticket = ring.call(host, m.Management.HAND_OVER, host.address)
    cluster.run_until(lambda: ticket in host.replies, 30)
    cluster.run(0.5)
    assert host.engine.get(b"\xff\xff\x00last address") == host.address.encode()
    assert host.engine.get(b"\xff\xff\x00handed over") == b"1"
    machine = cluster.stop(host)
    copy = cluster.start(cloned(cluster, machine, "d1"), seeds=DRILL)
    life = cluster.start(machine, seeds=()).core.life
    assert life.has_handed_over
    assert ring.members[1].address in life.ring_addresses
    assert copy.core.life.ring_addresses == ("d1:1",)


@pytest.mark.slow
def test_seeds_go_on_naming_the_ring_after_their_members_have_moved():
    cluster, hosts, _ = production()
    for number, at in enumerate((0, 1, 2, 0)):
        hosts[at] = cluster.start(cluster.stop(hosts[at]), address=f"moved:{number + 1}")
        cluster.run(3.0)
        assert hosts[at].ready
    assert hosts[0].engine.get(b"\xff\xff\x00former seeds") == b"n1:1 n2:1 n3:1"


def two_copies_of_three():
    """They have begun while the ring was down, so their record has its third member's address."""
    cluster, hosts, images = production()
    record, machines = hosts[0].state.ring.topology, [*map(cluster.kill, hosts)]
    copies = [cluster.start(image, seeds=DRILL) for image in images[:2]]
    cluster.run_until(lambda: all(copy.ready for copy in copies), 20)
    return cluster, record, machines, copies


@pytest.mark.slow
@pytest.mark.unmeasured
def test_copies_lead_no_client_and_no_new_member_to_the_original_ring():
    """The client wrote to it, and the new member gave it the record of the copies."""
    cluster, record, machines, _ = two_copies_of_three()
    client, new = cluster.client("app", *DRILL), cluster.member("new", seeds=DRILL)
    cluster.run(3.0)
    assert "remove it from the ring" in new.core.why_not_ready()
    hosts = [*map(cluster.start, machines)]
    cluster.run(3.0)
    put(cluster, client, "banner", "test")
    assert hosts[2].state.node_id not in client.state.peers.up
    assert_untouched(cluster, hosts, record)
    removal = m.ManageRequest(0, 0, 9000, m.Management.REMOVE, [hosts[2].address], 0, False)
    client.do(lambda: client.executor.step(e.Manage(-1, removal)))
    cluster.run_until(lambda: new.ready, 30)
    assert_untouched(cluster, hosts, record)


@pytest.mark.slow
@pytest.mark.unmeasured
def test_a_client_gets_an_address_once_it_is_confirmed():
    cluster, _, machines, _ = two_copies_of_three()
    client = cluster.client("app", *DRILL)
    cluster.run(2.0)
    cluster.start(machines[2], seeds=DRILL)
    cluster.run_until(lambda: len(client.state.peers.up) == 3, 20)


# --- one member, by hand --------------------------------------------------------------------------

RING = ring_record(3, partitions=8)
OTHER = rings.member(1)
LINK, SEED_LINK = b"seed " + OTHER.address.encode(), b"seed seed:1"
DIAL = e.Connect(OTHER.node_id, OTHER.address)


def moved_member():
    bench = Bench(rings.node_id(0), RING, address="moved:1", seeds=("seed:1",))
    bench.durable()
    return bench


def other(bench):
    me = bench.node.life.profile.full()
    return me._replace(member=OTHER.node_id, address=OTHER.address, run=me.run ^ 1)


def test_it_gives_no_id_at_an_unconfirmed_address_and_its_record_to_no_stranger():
    bench = moved_member()
    hello = e.AskAnonymously(LINK, m.Identify(ASKS_INTRODUCTION))
    assert bench.step(e.PeerUp(LINK)) == [hello]
    assert bench.receive(LINK, other(bench)._replace(intent=Intent.QUESTION)) == []
    effects = bench.after(1.0)
    assert [it for it in effects if LINK in it or it == DIAL] == [hello]
    assert OTHER.address in bench.node.why_not_ready()
    assert "--accept-loss" not in bench.node.why_not_ready()
    for question in (m.TopologyRequest(0, "test"), request(7)):
        assert sent(m.JoinAnswer, bench.receive(b"new", question))[b"new"].detail == MAY_BE_COPY
    assert bench.node.life.ring_addresses == ("moved:1",)


@pytest.mark.parametrize(
    ("link", "intent"),
    [(SEED_LINK, Intent.ANSWER), (b"caller", Intent.ANSWER), (b"caller", Intent.RELAY)],
)
def test_a_seed_or_a_call_confirms_an_address_but_a_relay_does_not(link, intent):
    bench = moved_member()
    bench.receive(link, other(bench)._replace(intent=intent))
    assert (DIAL in bench.after(1.0)) == (intent != Intent.RELAY)


def test_the_addresses_in_a_later_snapshot_are_unconfirmed_too():
    bench, later = moved_member(), RingMember(rings.node_id(7), "later:1", "", 1)
    assert not of(e.Connect, bench.learn(RING.with_member(later)))


def test_an_address_is_stored_until_the_same_record_is_found_there():
    bench = moved_member()
    bench.learn(RING.with_member(replace(RING.member(bench.me), address="moved:1")))
    assert OTHER.address.encode() in bench.state.reader.newest(b"\xff\xff\x00unconfirmed")
    for number in (1, 2):
        bench.receive(b"seed " + rings.member(number).address.encode(), other(bench))
    assert DIAL in bench.after(1.0)
    assert not bench.state.reader.newest(row_keys.UNCONFIRMED_ROW)


def test_unconfirmed_addresses_are_not_passed_on():
    bench = moved_member()
    bench.after(20.0)
    remembered = bench.node.life.remembered
    placeholder = remembered.for_strangers(RING).member(OTHER.node_id).address
    assert ".invalid:" in placeholder
    assert named(RING, placeholder).node_id == OTHER.node_id
    assert "is missing" in sent(m.JoinAnswer, bench.receive(b"new", request(7)))[b"new"].detail
    remembered.unconfirmed = {OTHER.address}
    assert not remembered.why_not_admitted(request(7, replace=OTHER.address))

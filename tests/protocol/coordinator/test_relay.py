"""Writes between two regions of three members, in virtual time."""

from functools import partial

import pytest

from dynamokv import Consistency, Unavailable
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.coordinator.put import PutOp
from dynamokv.protocol.coordinator.routing import route
from dynamokv.protocol.extensions.leases.replies import is_nearer
from dynamokv.testing import Ring
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic
from dynamokv.wire.messages.regions import Relay, relay_of, write_of
from tests.protocol.single_node import get_request, put_request, sent
from tests.support.handles import scope_of

ROUND_TRIP = 0.06
VALUE = b"x" * 100_000


def two_regions():
    ring = Ring(6, regions=["eu"] * 3 + ["us"] * 3, round_trip=ROUND_TRIP, partitions=2)
    ring.advance(1)
    return ring


@pytest.fixture
def ring():
    with two_regions() as ring:
        yield ring


def state_of(node):
    return node.session.process.state


def before_the_relay_arrives(ring, fault):
    """Call ``fault`` with the relay of the next write, while that is on its way."""

    def watch(process, event, effects):
        for effect in effects:
            if type(effect) is e.Send and type(effect.message) is Relay and effect.message.onward:
                ring.cluster.watchers.remove(watch)
                [relay] = [it for it in ring if state_of(it).node_id == effect.peer]
                ring.cluster.schedule.after(1, lambda relay=relay: fault(relay.session.process))

    ring.cluster.watchers.append(watch)


@pytest.mark.slow
def test_a_value_crosses_once_and_reaches_all_owners(ring):
    crossed, eu = ring.cluster.network.bytes_between, ring[0]
    for number, level in enumerate(("ONE", "LOCAL_QUORUM", "EACH_QUORUM", "QUORUM", "ALL")):
        before = crossed["eu", "us"]
        eu.put(level, VALUE, consistency=level)
        ring.advance(2 * ROUND_TRIP)
        assert 1 < (crossed["eu", "us"] - before) / len(VALUE) < 1.2, level
        assert ring[3 + number % 3].get(level, consistency="ONE") == VALUE
    before = crossed["eu", "us"]
    eu.atomic("a").put("key", VALUE)
    assert 1 < (crossed["eu", "us"] - before) / len(VALUE) < 1.2


@pytest.mark.slow
@pytest.mark.parametrize(
    ("level", "round_trips"), [("ONE", 0), ("LOCAL_QUORUM", 0), ("QUORUM", 1), ("EACH_QUORUM", 1)]
)
def test_what_a_call_costs_from_a_member_and_from_a_client(ring, level, round_trips):
    client = ring.client(region="us")
    ring.advance(1)
    for caller in (ring[0], ring[4], client):
        began = ring.seconds
        for number in range(5):
            assert not caller.put(f"key {number}", caller.name, consistency=level).sloppy
        assert round((ring.seconds - began) / 5 / ROUND_TRIP) == round_trips
        began = ring.seconds
        for number in range(5):
            caller.get(f"key {number}", consistency=level)
        assert round((ring.seconds - began) / 5 / ROUND_TRIP) == round_trips
        ring.advance(1)


@pytest.mark.slow
def test_a_relay_that_dies_hides_no_write(ring):
    before_the_relay_arrives(ring, ring.cluster.kill)
    began = ring.seconds
    ring[0].put("key", 1, consistency="EACH_QUORUM")
    assert ring.seconds - began < 3 * ROUND_TRIP


@pytest.mark.slow
def test_a_relay_that_cannot_be_sent_to_is_bypassed(ring):
    coordinator, (relay, *onward) = ring[0].session.process, map(state_of, ring.nodes_in("us"))
    write = m.Replicate(7, 1, 1000, [b"\0\0\0key"], [b"record"])
    message = relay_of(write, coordinator.state.node_id, [it.node_id for it in onward])
    effects = coordinator.core.step(e.Undelivered(relay.node_id, message))
    assert effects == [e.Send(it.node_id, write) for it in onward]


@pytest.mark.slow
def test_a_write_that_a_relay_cannot_pass_on_is_repaired_soon(ring):
    relay, other = ring[3].session.process, state_of(ring[4]).node_id
    write = m.Replicate(7, 1, 1000, [b"\0\1\0key"], [b"record"])
    message = relay_of(write, state_of(ring[0]).node_id, [])
    assert relay.core.step(e.Undelivered(other, message)) == []
    assert 1 in relay.state.hints.unhinted


def regional_sends(ring, call, is_lost):
    """For each write that n1 sends within its region, whether it is regional.
    ``is_lost`` gets the number of each."""
    found, coordinator = [], ring[0].session.process

    def watch(process, event, effects):
        for effect in [*effects] if process is coordinator else ():
            is_write = type(effect) is e.Send and type(effect.message) is m.Replicate
            if is_write and effect.message.id and effect.peer not in process.state.ring.abroad:
                found.append(effect.message)
                if is_lost(len(found)):
                    effects.remove(effect)

    ring.cluster.watchers.append(watch)
    call()
    return [it.purpose is m.Purpose.REGIONAL for it in found]


@pytest.mark.slow
def test_a_regional_write_that_is_sent_again_is_still_regional(ring):
    """It arrived as a plain write, whose acknowledgement waits for copies in other regions."""
    put = partial(ring[0].put, "key", 1, consistency="LOCAL_QUORUM")
    assert regional_sends(ring, put, lambda count: count <= 2) == [True] * 4


@pytest.mark.slow
def test_a_regional_write_whose_keys_have_come_apart_is_still_regional(ring, monkeypatch):
    """A batch that a move has split is sent in parts, which were plain writes."""
    state = state_of(ring[0])
    request = put_request(names=[scope_of(ring[0]).name("key")], level=Consistency.LOCAL_QUORUM)
    owners = state.ring.locate(request.names[0])[1]
    operation = PutOp(7, e.Origin(e.LOCAL, 7), request, state.clock.monotonic() + 1)
    operation.start(state)
    with monkeypatch.context() as patch:
        patch.setattr(type(state.ring), "owner_sets", lambda *_: (owners, owners[::-1]))
        effects = operation.start(state)
    assert operation.writes.parts
    assert {it.purpose for it in sent(m.Replicate, effects).values()} == {m.Purpose.REGIONAL}


@pytest.mark.slow
def test_a_client_that_has_missed_its_new_region_is_served_by_no_other():
    """With the record of a ring without regions, it takes itself to be in the first region."""
    with Ring(1, n=1, partitions=2) as ring:
        eu, client = ring[0], ring.client(region="us")
        eu.put("key", "old")
        before, state = state_of(client).ring.topology, state_of(client)
        us = ring.add(region="us")
        ring.partition([eu], [us])
        ring.advance(2)
        us.put("key", "new", consistency="LOCAL_QUORUM")
        state.set_topology(before)
        client.session.process.core._adopted = []
        assert client.get("key", consistency="LOCAL_QUORUM") == "new"


@pytest.mark.slow
def test_a_region_without_copies_refuses_local_calls_and_never_serves_them_abroad(ring):
    for caller in (ring.client(region="ap"), ring.add(region="su")):
        for call in (caller.get, caller.delete):
            with pytest.raises(Unavailable, match="needs copies in this process's region"):
                call("key", consistency="LOCAL_QUORUM")
        caller.put("key", 1)


@pytest.mark.parametrize(
    "write",
    [
        m.Replicate(1, 2, 3, [b"a"], [b"1"]),
        m.Replicate(1, 2, 3, [b"a"], [b"1"], m.Purpose.REGIONAL),
        atomic.Accept(1, 2, 3, b"ballot", [b"a"], [b"1"]),
        atomic.AcceptAll(1, 2, 3, [b"ballot"] * 2, [b"a", b"b"], [b"1", b"2"]),
    ],
)
def test_a_relay_carries_the_same_write(write):
    carried = write_of(relay_of(write, bytes(16), []))
    assert (type(carried), carried) == (type(write), write)


@pytest.mark.slow
def test_a_relay_waits_like_a_write_until_its_sender_has_been_heard_as_a_witness(ring):
    relay, sender = ring[3].session.process, state_of(ring[0]).node_id
    write = m.Replicate(7, 1, 1000, [b"\0\0\0key"], [b"record"])
    message = relay_of(write, sender, [state_of(ring[4]).node_id])
    relay.state.peers.unheard.add(sender)
    assert relay.core.receive(sender, message) == []


@pytest.mark.slow
def test_a_fallback_member_is_in_the_region_of_the_owner_that_it_replaces():
    with Ring(4, regions=["eu", "eu", "us", "us"], n=1, partitions=2) as ring:
        owner, far = ring.owners("key")
        [spare] = [it for it in ring.nodes_in("us") if it is not far]
        ring.crash(far)
        ring.advance(2)
        owner.put("key", 1, consistency="LOCAL_QUORUM")
        ring.advance(1)
        assert {it for it in ring if it is not far and state_of(it).hints.size} == {owner, spare}


@pytest.mark.slow
def test_a_far_client_asks_each_member_for_its_status(ring):
    client = ring.client(region="us")
    ring.advance(1)
    state = state_of(client)
    request = m.StatusRequest(0, 0, 1000)
    asked = {route(state, request, state.ring.member_ids, id, 0.0)[0][0] for id in range(6)}
    assert asked == set(state.ring.member_ids)


@pytest.mark.slow
def test_a_member_without_a_copy_passes_its_get_to_an_owner_beside_it():
    zones = [*"aabbcc"]
    with Ring(6, zones=zones, round_trip=ROUND_TRIP, partitions=2, read_lease=0.5) as ring:
        ring[0].put("key", 1)
        [member] = [it for it in ring.nodes_in("a") if it not in ring.owners("key")]
        [owner] = [it for it in ring.nodes_in("a") if it is not member]
        ring.advance(1)
        request = get_request(scope_of(member).name("key"))
        assert [is_nearer(state_of(it), request) for it in (member, owner)] == [True, False]
        [asked] = sent(m.GetRequest, member.session.process.core.step(e.Request(99, request)))
        assert asked == state_of(owner).node_id


@pytest.mark.slow
def test_a_member_that_owns_nothing_is_a_fallback_member_too():
    with Ring(3, n=2, partitions=1) as ring:
        owner, other = ring.owners("key")
        ring.crash(other)
        ring.advance(12)
        assert owner.put("key", 1, consistency="SLOPPY_QUORUM").sloppy

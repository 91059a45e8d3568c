"""Atomic keys in three zones that are far apart, in virtual time."""

from statistics import median

import pytest

from dynamokv.protocol.coordinator.nearest_owner import atomic_route
from dynamokv.protocol.coordinator.routing import route
from dynamokv.records.keys import atomic_name, partition_of
from dynamokv.testing import Ring
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic
from dynamokv.wire.messages.submissions import Submit
from tests.protocol.extensions.paxos.distant_ring import Call, DistantRing, named
from tests.protocol.extensions.paxos.requests import increment, read, write
from tests.protocol.single_node import SingleNode


def read_often(ring):
    """Each member reads one of its own keys, often enough to ask for read leases."""
    for member in ring.members:
        key = ring.key_of(member.name)
        for _ in range(20):
            Call(ring, member, read(**named(key)))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("per_zone", "round_trip", "read_lease"),
    [(1, 0.06, 0.5), (1, 0.15, 0.0), (2, 0.06, 0.0), (2, 0.15, 0.5)],
)
def test_a_write_takes_one_round_trip_and_half_a_one_more_for_read_leases(
    per_zone, round_trip, read_lease
):
    ring = DistantRing(per_zone, round_trip, read_lease=read_lease)
    ring.cluster.run(3.0)
    ring.warm_up()
    for _ in range(6 if read_lease else 0):
        read_often(ring)
        ring.cluster.run(round_trip)
    assert all(bool(it.state.leases.leased) == bool(read_lease) for it in ring.members)
    for caller in (ring["a0"], ring.client):
        keys = [f"{caller.name} {number}" for number in range(20)]
        for _ in ("new", "written before"):
            assert max(ring.writes(caller, keys)) == (1.5 if read_lease else 1.0)
    assert not ring.counted("atomic_outbid")


@pytest.mark.slow
@pytest.mark.parametrize(("per_zone", "round_trip", "joiner"), [(1, 0.15, "b1"), (2, 0.06, "a2")])
def test_most_writes_take_one_round_trip_while_a_member_joins(per_zone, round_trip, joiner):
    ring = DistantRing(per_zone, round_trip)
    ring.warm_up()
    state, calls = ring["a0"].state, {ring["a0"]: [], ring.client: []}
    ring.writes(ring.client, range(0, 200, 2))
    ring.add(joiner)
    ring.cluster.run_until(lambda: any(state.ring.topology.moves))
    while any(state.ring.topology.moves):
        for caller, made in calls.items():
            made += [Call(ring, caller, write(**named(len(made) + more))) for more in (0, 1)]
        ring.cluster.run(round_trip / 2)
    for made in calls.values():
        assert all(it.reply.applied for it in ring.finish(made))
        assert median(it.round_trips for it in made) <= 1.5
    ring.cluster.run(8 * round_trip)
    assert median(ring.writes(ring.client, range(40))) == 1.0


@pytest.mark.slow
def test_a_read_of_a_client_takes_one_round_trip():
    ring = DistantRing()
    key = ring.key_of("b0")
    version = ring.call(ring.client, write(**named(key))).reply.version
    call = ring.call(ring.client, read(**named(key)))
    assert (call.reply.version, call.round_trips) == (version, 1.0)


@pytest.mark.slow
def test_a_client_with_an_earlier_topology_keeps_the_fast_path_for_keys_that_have_not_moved():
    ring = DistantRing(partitions=8)
    joiner = ring.add("c1")
    ring.cluster.run_until(lambda: joiner.ready, every=0.1)
    ring.cluster.run(3)
    key = ring.key_of("b0", "c0")
    ring.writes(ring["b0"], [key])
    assert ring.writes(ring.client, [key]) == [1.0]
    assert ring.client.state.ring.version < ring["a0"].state.ring.version


@pytest.mark.slow
def test_a_near_owner_that_cannot_take_the_fast_path_leaves_the_ballot_to_the_first_owner():
    ring = DistantRing(fast_path=False)
    key = ring.key_of("b0")
    ring.writes(ring["b0"], [key])
    assert ring.writes(ring.client, [key]) == [2.0]
    assert not ring.sent["a0", atomic.Prepare]


@pytest.mark.slow
def test_an_owner_coordinates_what_another_owner_sends():
    """Two owners that reach different coordinators must not pass a request back and forth."""
    ring = DistantRing()
    key = ring.key_of("b0", "c0")
    ring.cluster.network.cut("a0:1", "b0:1")
    ring.cluster.run(1)
    assert ring.call(ring.client, write(**named(key))).reply.applied
    assert ring.sent["c0", atomic.Accept]
    assert not ring.sent["c0", Submit] + ring.sent["c0", m.AtomicRequest]


def route_of(ring, process, key):
    names = {it.state.node_id: it.name for it in ring.members}
    return [names[it] for it in atomic_route(process.state, *named(key)["names"])]


def test_a_detour_needs_an_owner_that_is_up_and_clearly_nearer():
    ring = DistantRing()
    key, state, near = ring.key_of("b0", "c0"), ring.client.state, ring["a0"].state.node_id
    assert route_of(ring, ring.client, key) == ["a0", "b0", "c0"]
    assert route_of(ring, ring["a0"], key) == ["b0", "c0", "a0"]
    seconds = state.round_trips.seconds
    seconds[near], before = ring.round_trip / 2, seconds[near]
    assert route_of(ring, ring.client, key) == ["b0", "c0", "a0"]
    seconds[near] = before
    for owner in ring.members:
        state.peers.up.discard(owner.state.node_id)
        assert route_of(ring, ring.client, key) == ["b0", "c0", "a0"]


@pytest.mark.slow
@pytest.mark.parametrize("lost", ["a0", "b0"])
def test_an_increment_counts_once_if_an_owner_is_lost_after_its_proposal(lost):
    ring = DistantRing()
    key = named(ring.key_of("b0"))
    ring.call(ring.client, increment(1, **key))
    call = Call(ring, ring.client, increment(1, **key))
    ring.cluster.run(0.75 * ring.round_trip)
    ring.cluster.kill(ring[lost])
    ring.finish([call])
    assert atomic.integer_in(call.reply.content) == 2
    assert atomic.integer_in(ring.call(ring.client, read(**key)).reply.content) == 2


@pytest.mark.slow
def test_a_write_that_the_near_owner_has_submitted_is_never_reported_as_not_applied():
    ring = DistantRing()
    key = named(ring.key_of("b0"))
    ring.call(ring.client, increment(1, **key))
    call = Call(ring, ring.client, increment(1, **key))
    ring.cluster.run(0.75 * ring.round_trip)
    ring.cluster.network.cut_off("a")
    ring.finish([call])
    assert call.request.again or call.reply.code == m.FailedCode.INDETERMINATE
    assert atomic.integer_in(ring.call(ring["b0"], read(**key)).reply.content) == 2


@pytest.mark.slow
def test_two_coordinators_that_cannot_reach_each_other_both_get_their_turn():
    """After a pause that suits a local network, the one that is nearer to the third owner has
    always outbid the other before that could propose."""
    ring = DistantRing(partitions=8)
    key, far, near = named(ring.key_of("b0", "c0")), ring["b0"], ring["c0"]
    ring.cluster.network.set_round_trip(0.03, ("a", "c"))
    ring.cluster.network.cut("b0:1", "c0:1")
    ring.cluster.run(1)
    calls = {far: [], near: []}
    while len(calls[far]) < 6:
        for rival, made in calls.items():
            if not made or made[-1].reply:
                token = atomic.dated_token(rival.clock.wall_ms(), ring.cluster.random.randbytes(6))
                made.append(Call(ring, rival, increment(1, token=token, **key)))
        ring.cluster.run(0.01)
    done = [it.reply for it in ring.finish([*calls[far], *calls[near]])]
    assert {type(it) for it in done} == {m.AtomicDone}
    assert sorted(atomic.integer_in(it.content) for it in done) == [*range(1, len(done) + 1)]
    assert ring.counted("atomic_outbid") >= 5


@pytest.mark.slow
def test_a_short_lock_is_kept_while_a_member_joins_and_another_restarts():
    with Ring(3, zones=["a", "b", "c"], round_trip=0.15) as ring:
        client = ring.client(zone="a")
        locks = [client.lock(f"lock {number}", ttl=5) for number in range(4)]
        assert all(lock.acquire(timeout=2) for lock in locks)
        ring.add(zone="b")
        ring.restart("n3")
        ring.advance(3)
        assert all(lock.held for lock in locks)
        assert not ring["n2"].lock("lock 0").acquire(blocking=False)


def test_without_distances_too_a_sender_tries_the_owners_in_their_order_as_coordinators():
    """With the first one away, senders chose another than the owners, and the two competed."""
    state = SingleNode(6).state
    for number in range(30):
        request = write()._replace(names=[atomic_name(b"", b"%d" % number)])
        key, owners = state.ring.locate(request.names[0])
        assert route(state, request, owners, 0, 0.0) == ([*state.ring.owners[partition_of(key)]], 0)

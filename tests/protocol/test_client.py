"""A client: it finds its ring, keeps finding it, and follows another only if its own is gone."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dynamokv.limits import CLOSE_SECONDS_MAX, SEEK_SECONDS, UPKEEP_SECONDS
from dynamokv.protocol import client
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.client import FOLLOW_SECONDS, LINK_SECONDS
from dynamokv.protocol.membership.agreeing.former_members import LINGER_SECONDS
from dynamokv.records.keys import name_of
from dynamokv.ring.record import RingMember, RingRecord
from dynamokv.ring.record_codec import decode
from dynamokv.types import ClusterId, Consistency, NodeId
from dynamokv.wire import messages as m
from dynamokv.wire.messages import FailedCode
from dynamokv.wire.messages.features import ASKS_FEATURES, NAMES_LEVEL
from tests.protocol.cluster import plain_cluster
from tests.protocol.single_client import MEMBERS, OTHER_SEED, RING, SEED, Asking, shown
from tests.protocol.single_node import (
    NAME,
    failed,
    get_request,
    no_reply,
    of,
    only,
    put_request,
    reply,
    sent,
)
from tests.ring.records import ids, newcomer, owned_by, renewed, ring_record
from tests.support.data_loss import kill_and_wipe

# --- finding the ring -----------------------------------------------------------------------------


def test_it_links_to_its_seeds_and_asks_them() -> None:
    asking = Asking(known=False)
    assert asking.links == [e.Connect(seed, seed.decode()) for seed in (SEED, OTHER_SEED)]
    question = m.TopologyRequest(NAMES_LEVEL, "test")
    assert sent(m.TopologyRequest, asking.after(0.0)) == {SEED: question, OTHER_SEED: question}
    assert asking.after(SEEK_SECONDS / 2) == []
    assert len(asking.after(SEEK_SECONDS)) == 2, "until it knows"


def test_it_says_whom_it_asks_in_vain() -> None:
    said = Asking(known=False).client.why_not_ready()
    assert f"no member answered at {SEED.decode()}, {OTHER_SEED.decode()}" in said


def test_it_is_ready_once_it_knows_the_ring() -> None:
    asking = Asking(known=False)
    effects = asking.learn(RING)
    links = [e.Connect(member.node_id, member.address) for member in RING.members]
    assert effects == [*links, e.Ready()]
    assert of(e.Ready, asking.learn(replace(RING, epoch=2))) == []


def test_answers_that_are_no_ring_yet_change_nothing() -> None:
    asking = Asking(known=False)
    no_ring = m.JoinAnswer(0, m.JoinReason.NO_RING, "no ring here yet")
    assert asking.receive(SEED, no_ring) == []


def test_a_seed_that_comes_up_is_asked_at_once() -> None:
    asking = Asking(known=False)
    question = m.TopologyRequest(NAMES_LEVEL, "test")
    assert asking.step(e.PeerUp(SEED)) == [e.Send(SEED, question)]
    asking.learn(RING)
    assert asking.step(e.PeerUp(OTHER_SEED)) == []


def test_a_seed_may_stand_for_other_addresses_later() -> None:
    asking = Asking(known=False)
    found = ("10.1.0.1:7401", "10.1.0.2:7401")
    assert asking.step(e.SeedResolved(SEED.decode(), found)) == [
        e.Disconnect(SEED),
        *(e.Connect(address.encode(), address) for address in found),
    ]
    asked = {address.encode() for address in found} | {OTHER_SEED}
    assert set(sent(m.TopologyRequest, asking.after(0.0))) == asked


def test_another_rings_name_at_all_seeds_ends_it() -> None:
    asking = Asking(known=False)
    answer = m.JoinAnswer(0, m.JoinReason.MISMATCH, "this ring is 'other'")
    expected = [e.JoinFailed(m.JoinReason.MISMATCH, "this ring is 'other'")]
    assert asking.receive(OTHER_SEED, answer) == []
    assert "this ring is 'other'" in asking.client.why_not_ready()
    assert asking.receive(SEED, answer) == expected


def test_a_damaged_topology_is_reported_and_not_taken() -> None:
    asking = Asking(known=False)
    effects = asking.receive(SEED, m.TopologyReply(0, ["junk"]))
    assert [effect.level for effect in of(e.Report, effects)] == ["ERROR"]
    assert asking.client.state.counters["poison_records"] == 1
    assert not asking.client.ready


# --- keeping it -----------------------------------------------------------------------------------


def test_a_newer_topology_is_taken_from_any_answer() -> None:
    moved = RING.with_member(replace(RING.members[1], address="moved:1"))
    for message in (m.TopologyReply(0, shown(moved)), m.Announce(shown(moved))):
        asking = Asking()
        effects = asking.receive(MEMBERS[0], message)
        assert effects == [e.Connect(MEMBERS[1], "moved:1")]
        assert asking.epoch() == 2


def test_a_newer_topology_is_asked_for_once() -> None:
    """A change refuses all requests that are under way, and the topology is large."""
    asking = Asking()
    question = [e.Send(MEMBERS[0], m.TopologyRequest(NAMES_LEVEL, "test"))]
    assert asking.receive(MEMBERS[0], m.Refresh(77, 2)) == question
    assert asking.receive(MEMBERS[1], m.Refresh(78, 2)) == []
    assert asking.receive(MEMBERS[0], m.Refresh(79, 3)) == question
    asking.after(UPKEEP_SECONDS)
    assert asking.receive(MEMBERS[0], m.Refresh(80, 3)) == question, "the answer may be lost"


def test_each_prompt_for_the_level_is_answered_and_hides_no_newer_topology() -> None:
    asking = Asking()
    question = [e.Send(MEMBERS[0], m.TopologyRequest(NAMES_LEVEL, "test"))]
    for refresh in (m.Refresh(ASKS_FEATURES, 900), m.Refresh(ASKS_FEATURES, 900), m.Refresh(77, 2)):
        assert asking.receive(MEMBERS[0], refresh) == question


def test_an_older_one_and_another_rings_are_not_taken() -> None:
    asking = Asking()
    asking.learn(replace(RING, epoch=5))
    for topology in (
        RING,
        owned_by(replace(RING, epoch=4), RING.members[0].node_id),
        replace(RING, epoch=9, cluster_id=ClusterId(bytes(16))),
    ):
        assert asking.learn(topology) == []
        assert asking.epoch() == 5


def test_it_follows_another_ring_once_its_own_has_been_silent_for_a_while() -> None:
    asking = Asking()
    asking.learn(replace(RING, epoch=5))
    other = replace(ring_record(1, partitions=4), cluster_id=ClusterId(bytes(16)))
    for member in MEMBERS[1:]:
        asking.receive(member, m.WrongCluster("test"))
    question = m.TopologyRequest(NAMES_LEVEL, "test")
    asked = [e.AskAnyRing(peer, question) for peer in (SEED, OTHER_SEED, *MEMBERS)]
    assert asking.after(FOLLOW_SECONDS) == asked
    assert asking.learn(other) == [], "a member is still connected"
    asking.learn(replace(RING, epoch=5))
    asking.step(e.PeerDown(MEMBERS[0]))
    assert asking.learn(other) == [], "it has answered a moment ago"
    asking.after(FOLLOW_SECONDS)
    assert asking.learn(other)[0] == e.NewRing()
    assert asking.client.state.ring.topology.cluster_id == other.cluster_id


def test_it_asks_who_is_there_when_its_links_return() -> None:
    asking = Asking()
    for member in MEMBERS:
        asking.step(e.PeerDown(member))
    for member in MEMBERS:
        asking.link(member)
    assert set(sent(m.TopologyRequest, asking.after(UPKEEP_SECONDS))) >= set(MEMBERS)
    asking.learn(RING)
    assert asking.after(UPKEEP_SECONDS) == []


def test_a_ring_of_another_name_at_a_members_address_is_only_avoided() -> None:
    asking = Asking()
    assert asking.receive(MEMBERS[0], m.JoinAnswer(0, m.JoinReason.MISMATCH, "other")) == []
    assert asking.client.state.peers.up == set(MEMBERS[1:])


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 3])
def test_it_follows_a_ring_at_the_same_addresses_at_once(count: int) -> None:
    cluster = plain_cluster()
    members = cluster.ring(count)
    follower = cluster.client("c", "n1:1")
    cluster.run(1.0)
    assert type(cluster.ask(follower, put_request())) is m.PutDone
    members = [*map(cluster.start, [kill_and_wipe(cluster, member) for member in members])]
    cluster.run(FOLLOW_SECONDS - 1)
    assert follower.state.ring.topology.cluster_id == members[0].state.ring.topology.cluster_id
    assert cluster.ask(follower, get_request()).records == [b""]


def test_a_topology_that_it_has_is_not_decoded_again(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each seed that a client asked sent the same topology, and decoding it took half of the
    start."""
    decoded: list[object] = []
    monkeypatch.setattr(client, "decode", lambda fields: decoded.append(fields) or decode(fields))
    asking = Asking(known=False)
    for message in (m.TopologyReply(0, shown(RING)), m.Announce(shown(RING))):
        asking.receive(SEED, message)
    assert len(decoded) == 1
    assert asking.client.ready


def test_members_that_are_gone_are_let_go() -> None:
    asking = Asking()
    stays, new = RING.members[0], newcomer(7)
    smaller = replace(owned_by(RING, stays.node_id), members=(stays, new), voters=(stays.node_id,))
    assert asking.learn(smaller) == [e.Connect(new.node_id, new.address)]
    question = sent(m.TopologyRequest, asking.after(UPKEEP_SECONDS))
    assert list(question) == MEMBERS[:1]
    gone = [e.Disconnect(member) for member in MEMBERS[1:]]
    assert of(e.Disconnect, asking.after(LINGER_SECONDS)) == gone, (
        "they may still answer until then"
    )


def test_a_client_that_reaches_no_member_asks_its_seeds_again() -> None:
    asking = Asking()
    assert asking.after(UPKEEP_SECONDS) == []
    for member in MEMBERS:
        asking.step(e.PeerDown(member))
    assert list(sent(m.TopologyRequest, asking.after(UPKEEP_SECONDS))) == [SEED, OTHER_SEED]
    assert len(asking.after(SEEK_SECONDS)) == 2


def test_while_some_cannot_be_reached_one_of_the_others_is_asked() -> None:
    """All owners of a key may have moved, while another member stays up for ever."""
    asking = Asking()
    asking.step(e.PeerDown(MEMBERS[1]))
    asked = set()
    for _ in range(20):
        assert asking.after(UPKEEP_SECONDS / 2) == []
        (peer,) = sent(m.TopologyRequest, asking.after(UPKEEP_SECONDS / 2))
        asked.add(peer)
    assert asked == {MEMBERS[0], MEMBERS[2]}


def test_the_next_tick_is_due_for_the_requests_as_well() -> None:
    asking = Asking()
    assert asking.client.next_deadline() == UPKEEP_SECONDS
    asking.step(e.Request(1, get_request(budget_ms=200)))
    assert asking.client.next_deadline() == 0.2


# --- requests -------------------------------------------------------------------------------------


def test_requests_go_to_owners_and_come_back() -> None:
    asking = Asking()
    ((peer, request),) = sent(m.GetRequest, asking.step(e.Request(5, get_request()))).items()
    done = m.GetDone(request.id, 1, 2, MEMBERS[:2], [b""], [b""])
    assert asking.receive(peer, done) == [e.Reply(5, done._replace(id=5))]


def test_status_comes_back_as_well() -> None:
    asking = Asking()
    effects = asking.step(e.Request(5, m.StatusRequest(0, 0, 1000)))
    ((peer, request),) = sent(m.StatusRequest, effects).items()
    answer = m.StatusReply(request.id, b"\xa0")
    assert asking.receive(peer, answer) == [e.Reply(5, answer._replace(id=5))]


def test_a_listing_fails_over_to_any_member() -> None:
    asking = Asking()
    scan = m.Scan(0, 0, 1000, False, bytes(2), 8, b"")
    ((peer, request),) = sent(m.Scan, asking.step(e.Request(5, scan))).items()
    ((other, again),) = sent(m.Scan, asking.step(e.Undelivered(peer, request))).items()
    assert other != peer
    answer = m.Scanned(again.id, b"\0\1", [], [])
    assert asking.receive(other, answer) == [e.Reply(5, answer._replace(id=5))]


@pytest.mark.parametrize("way", ["down", "undelivered", "refused", "stranger"])
def test_a_read_fails_over_to_another_owner(way: str) -> None:
    asking = Asking()
    ((peer, request),) = sent(m.GetRequest, asking.step(e.Request(5, get_request()))).items()
    events: dict[str, e.Event] = {
        "down": e.PeerDown(peer),
        "undelivered": e.Undelivered(peer, request),
        "refused": e.Received(peer, m.Refused(request.id, 3, "not ready yet")),
        "stranger": e.Received(peer, m.WrongCluster("other")),
    }
    (other,) = sent(m.GetRequest, asking.step(events[way]))
    assert other != peer


def test_a_member_that_closes_is_not_asked_until_its_next_link() -> None:
    """A write on its way to a member that stops could not be told from one that took effect. It was
    asked again each second, while it was still stopping."""
    asking = Asking()
    ((peer, request),) = sent(m.PutRequest, asking.step(e.Request(5, put_request()))).items()
    ((other, again),) = sent(
        m.PutRequest, asking.receive(peer, m.Refused.closing(request.id))
    ).items()
    assert other != peer
    asking.receive(other, m.PutDone(again.id, 1, 2, [other], False, [], [b""], []))
    asking.after(CLOSE_SECONDS_MAX * 0.9)
    assert set(sent(m.PutRequest, asking.step(e.Request(6, put_request())))) == {other}
    asking.step(e.PeerDown(peer))
    asking.link(peer)
    assert set(sent(m.PutRequest, asking.step(e.Request(7, put_request())))) == {peer}


def test_a_late_refusal_of_a_member_that_is_back_counts_for_a_moment_only() -> None:
    """The client never asked the member again: its next link was there already."""
    asking = Asking()
    ((peer, request),) = sent(m.PutRequest, asking.step(e.Request(5, put_request()))).items()
    asking.receive(peer, m.Refused.closing(request.id))
    asking.after(CLOSE_SECONDS_MAX)
    assert set(sent(m.PutRequest, asking.step(e.Request(6, put_request())))) == {peer}


def test_a_member_tells_that_it_stops_before_it_is_asked() -> None:
    asking = Asking()
    ((peer, _),) = sent(m.PutRequest, asking.step(e.Request(5, put_request()))).items()
    assert no_reply(asking.receive(peer, m.Refused.closing(0)))
    assert peer not in sent(m.PutRequest, asking.step(e.Request(6, put_request())))


def test_only_a_member_is_believed_to_stop() -> None:
    """Otherwise each stranger could leave an entry that stays."""
    asking = Asking()
    asking.receive(b"stranger", m.Refused.closing(0))
    assert asking.client.state.peers.stopping == {}


def test_members_that_all_stop_are_not_asked() -> None:
    asking = Asking()
    for member in MEMBERS:
        asking.receive(member, m.Refused.closing(0))
    assert reply(asking.step(e.Request(6, put_request()))).code == m.FailedCode.UNAVAILABLE


def test_a_stale_request_is_sent_again_under_the_new_epoch() -> None:
    asking = Asking()
    ((peer, request),) = sent(m.PutRequest, asking.step(e.Request(5, put_request()))).items()
    assert no_reply(asking.receive(peer, m.Refresh(request.id, 2)))
    assert only(m.PutRequest, asking.learn(renewed(RING))).version == 2


def test_names_that_a_new_topology_parts_have_to_be_grouped_again() -> None:
    asking = Asking()
    names = [name_of(b"", b"%d" % number) for number in range(9)]
    effects = asking.step(e.Request(5, get_request(*names)))
    ((peer, request),) = sent(m.GetRequest, effects).items()
    asking.receive(peer, m.Refresh(request.id, 2))
    owners = tuple(ids(partition % 3) for partition in range(8))
    assert failed(asking.learn(renewed(RING, owners=owners))) == FailedCode.REGROUP


def test_a_call_for_the_members_goes_to_any_of_them() -> None:
    asking = Asking()
    call = m.ManageRequest(0, 0, 1000, m.Management.LEAVE, ["10.0.0.1:7401"])
    ((peer, request),) = sent(m.ManageRequest, asking.step(e.Manage(5, call))).items()
    assert request == call._replace(id=request.id, version=1)
    answer = m.StatusReply(request.id, b"\xa0")
    assert asking.receive(peer, answer) == [e.Reply(5, answer._replace(id=5))]


def test_what_the_application_forgot_is_not_told() -> None:
    asking = Asking()
    ((peer, request),) = sent(m.GetRequest, asking.step(e.Request(5, get_request()))).items()
    assert asking.step(e.Forget(5)) == []
    assert asking.receive(peer, m.GetDone(request.id, 1, 1, [], [b""], [b""])) == []


def test_beyond_the_limit_requests_are_shed() -> None:
    asking = Asking(in_flight_max=1)
    assert no_reply(asking.step(e.Request(1, get_request())))
    effects = asking.step(e.Request(2, get_request()))
    assert (failed(effects), reply(effects).id) == (FailedCode.OVERLOADED, 2)
    assert asking.client.state.counters["overloaded"] == 1


def test_messages_that_are_none_of_a_clients_are_counted() -> None:
    asking = Asking()
    assert asking.receive(MEMBERS[0], m.Replicated(1)) == []
    assert asking.client.state.counters["unexpected_messages"] == 1
    assert asking.step(e.Undelivered(SEED, m.TopologyRequest(NAMES_LEVEL, "test"))) == []
    assert asking.client.state.counters["undelivered"] == 1


# --- in a ring ------------------------------------------------------------------------------------


@pytest.mark.slow
def test_it_finds_its_ring_after_every_member_has_moved() -> None:
    cluster = plain_cluster()
    members = cluster.ring(3)
    client = cluster.client("c", "n1:1", "n2:1", "n3:1")
    cluster.run(1.0)
    for number, member in enumerate(members):
        moved = cluster.start(cluster.power_cut(member), address=f"moved{number}:1")
        cluster.run(3.0)
        assert moved.ready
    assert type(cluster.ask(client, put_request())) is m.PutDone


# --- If all owners of a key have moved, a client learns their addresses from any other member. The
# key stayed out of reach as long as one other member kept its address. The client asked for the
# topology only while it could reach no member at all.


NEW = (5, 6, 7)


@pytest.mark.slow
def test_a_client_asks_a_member_that_kept_its_address() -> None:
    cluster = plain_cluster()
    members = cluster.ring(4)
    client = cluster.client("c", *(f"{member.name}:1" for member in members))
    cluster.run(1.0)
    owners = members[0].state.ring.locate(NAME)[1]
    for number, member in enumerate(members):
        if member.state.node_id in owners:
            machine = cluster.power_cut(member)
            moved = cluster.start(machine, address=f"moved{number}:1")
            cluster.run(3.0)
            assert moved.ready
    assert type(cluster.ask(client, get_request())) is m.GetDone


def moved_to(owners: tuple[NodeId, ...], *others: RingMember) -> RingRecord:
    """A later ring, in which these new members own all partitions."""
    members = (*others, *map(newcomer, NEW))
    return replace(
        RING,
        epoch=9,
        members=members,
        voters=owners[:1],
        owners=(owners,) * 8,
        versions=(9,) * 8,
    )


def refused(asking: Asking) -> None:
    """A member refuses a put, because it knows a later ring."""
    ((peer, request),) = sent(m.PutRequest, asking.step(e.Request(5, put_request()))).items()
    asking.receive(peer, m.Refresh(request.id, 9))


@pytest.mark.parametrize("others", [(), RING.members], ids=["a new ring", "old members are there"])
def test_requests_wait_for_a_link_to_a_new_owner(others: tuple[RingMember, ...]) -> None:
    """An idle client knew none of the owners any more, and its next request failed at once."""
    asking = Asking()
    refused(asking)
    owners = ids(*NEW)
    assert no_reply(asking.learn(moved_to(owners, *others)))
    asked_later = asking.step(e.Request(6, put_request()))
    assert (no_reply(asked_later), sent(m.PutRequest, asked_later)) == (True, {})
    linked = of(e.Send, asking.link(owners[1]))
    assert [effect.peer for effect in linked] == [owners[1]] * 2


@pytest.mark.parametrize(("seconds", "budget_ms"), [(LINK_SECONDS, 5000), (0.2, 200)])
def test_requests_wait_for_a_link_only_so_long(seconds: float, budget_ms: int) -> None:
    asking = Asking()
    refused(asking)
    asking.learn(moved_to(ids(*NEW)))
    assert no_reply(asking.step(e.Request(6, put_request(budget_ms=budget_ms))))
    assert no_reply(asking.after(seconds - 0.01))
    assert {reply.ticket for reply in of(e.Reply, asking.after(0.02))} >= {6}
    asking.after(LINK_SECONDS)
    assert failed(asking.step(e.Request(7, put_request()))) == FailedCode.UNAVAILABLE


def test_a_link_starts_only_requests_that_wait_for_one() -> None:
    asking = Asking()
    assert sent(m.PutRequest, asking.step(e.Request(5, put_request())))
    asking.learn(moved_to(ids(*NEW), *RING.members))
    assert asking.link(ids(*NEW)[0]) == []


# --- attempts that callers send themselves --------------------------------------------------------


def taken_over(asking, request):
    attempt = asking.client.attempt(request)
    attempt.earn(asking.client.state)
    asking.client.take_over(7, attempt)
    return attempt


def test_the_attempt_of_a_write_is_what_the_core_would_send():
    asking = Asking()
    attempt = asking.client.attempt(put_request())
    [(owner, message)] = sent(m.PutRequest, asking.step(e.Request(1, put_request()))).items()
    assert (attempt.owners[0], attempt.message[1:]) == (owner, message[1:])
    assert attempt.id != message.id


def test_an_attempt_sees_no_topology_that_is_half_adopted():
    client = Asking().client
    before = client.attempt(put_request()).message.version
    client.state.ring.version += 1
    assert client.attempt(put_request()).message.version == before


def test_attempts_of_reads_rotate_over_the_owners():
    client = Asking().client
    assert {client.attempt(get_request()).owners[0] for _ in MEMBERS} == {*MEMBERS}


def test_attempts_avoid_an_owner_that_has_answered_attempts_late():
    client, done = Asking().client, m.GetDone(0, 1, 2, [], [], [])
    for seconds in [0.001] * 8 + [0.1]:
        attempt = client.attempt(get_request())
        attempt.succeed(client.state, done, attempt.began + seconds)
    asked = {client.attempt(get_request()).owners[0] for _ in MEMBERS}
    assert asked == {*MEMBERS} - {attempt.owners[0]}


@pytest.mark.parametrize("why", ["down", "stopping", "asked by the core"])
def test_there_is_no_attempt_at_an_owner_that_is(why):
    asking = Asking()
    owner = asking.client.attempt(put_request()).owners[0]
    events = {
        "down": e.PeerDown(owner),
        "stopping": e.Received(owner, m.Refused.closing(0)),
        "asked by the core": e.Request(1, put_request()),
    }
    asking.step(events[why])
    assert asking.client.attempt(put_request()) is None


def test_a_request_for_several_keys_has_no_attempt():
    assert Asking().client.attempt(get_request(NAME, NAME + b"2")) is None


def test_a_write_whose_attempt_is_lost_is_not_sent_again():
    asking = Asking()
    effects = asking.client.lose(taken_over(asking, put_request()))
    assert failed(effects) == FailedCode.INDETERMINATE
    assert not sent(m.PutRequest, effects)


def test_a_write_whose_attempt_is_refused_goes_to_the_next_owner():
    asking = Asking()
    attempt = taken_over(asking, put_request())
    refused = m.Refused(attempt.id, m.RefusedReason.NOT_READY, "not ready yet")
    assert [*sent(m.PutRequest, asking.receive(attempt.owners[0], refused))] == [attempt.owners[1]]


def test_a_read_whose_attempt_is_late_is_hedged_and_its_owner_avoided():
    asking = Asking()
    attempt = taken_over(asking, get_request())
    assert [*sent(m.GetRequest, asking.after(0.3))] == [attempt.owners[1]]
    for ticket in range(3):
        assert attempt.owners[0] not in sent(
            m.GetRequest, asking.step(e.Request(ticket, get_request()))
        )


def test_admission_control_does_not_refuse_an_attempt_that_was_sent():
    asking = Asking(in_flight_max=1)
    attempt = asking.client.attempt(put_request())
    asking.step(e.Request(1, get_request()))
    asking.client.take_over(7, attempt)
    done = m.PutDone(attempt.id, 1, 2, [], False, [], [], [])
    assert reply(asking.receive(attempt.owners[0], done)) == done._replace(id=7)


def test_there_is_no_attempt_in_a_region_without_owners():
    asking = Asking(known=False, region="us")
    asking.learn(RING.renamed("eu"))
    assert asking.client.attempt(get_request(level=Consistency.LOCAL_QUORUM)) is None

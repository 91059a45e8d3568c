"""A member's life: when it is ready, which topology it takes, and what its clock and disk say."""

from __future__ import annotations

import math
from dataclasses import replace
from typing import Any

import pytest

from dynamokv.limits import CLOCK_CEILING_STEP_MS, GOSSIP_SECONDS, UPKEEP_SECONDS
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.agreeing.former_members import LINGER_SECONDS
from dynamokv.protocol.replica.identity import Identity
from dynamokv.records import keys as row_keys
from dynamokv.ring.record import MemberState, RingRecord
from dynamokv.ring.record_codec import encode
from dynamokv.types import ClusterId
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import NAMES_LEVEL
from tests.protocol.cluster import disk_of
from tests.protocol.joining import TICK, request, seeking
from tests.protocol.membership.changing_ring import ChangingRing, record_of
from tests.protocol.single_node import (
    ACTOR,
    CLIENT,
    NOW,
    Bench,
    SingleNode,
    of,
    only,
    reply,
    request_id,
    sent,
)
from tests.ring import rings
from tests.ring.records import newcomer, renewed, ring_record, with_all_voters

RING = with_all_voters(ring_record(3, partitions=8))


def moved(topology: RingRecord = RING, number: int = 1) -> RingRecord:
    return topology.with_member(replace(topology.members[number], address="moved:1"))


def announce(lone: Bench, topology: RingRecord, peer: int = 1) -> list[e.Effect]:
    return lone.receive(rings.node_id(peer), m.Announce(encode(topology)))


def identities(effects: list[e.Effect]) -> list[Identity]:
    """The identity rows that are being made durable."""
    return [
        Identity.decode(value)
        for write in of(e.Write, effects)
        for key, value in write.rows[:1]
        if key == row_keys.IDENTITY_ROW and value is not None
    ]


# --- ready ----------------------------------------------------------------------------------------


def comes_back(**settings: Any) -> Bench:
    """A member that starts on its store, with nothing durable yet."""
    settings = {"address": rings.member(0).address, **settings}
    return Bench(rings.node_id(0), RING, **settings)


def test_it_makes_its_life_durable_and_links_to_the_others() -> None:
    bench = comes_back()
    (identity,) = identities(bench.last)
    assert identity[:3] == (rings.node_id(0), ACTOR, False)
    others = [e.Connect(member.node_id, member.address) for member in RING.members[1:]]
    assert of(e.Connect, bench.last) == others


def test_ready_only_once_the_identity_is_durable() -> None:
    bench = comes_back()
    assert of(e.Ready, bench.last + bench.step(e.Tick())) == []
    assert not bench.node.ready
    assert of(e.Ready, bench.durable(failing="DiskFull")) == []
    assert [report.area for report in of(e.Report, bench.last)] == ["storage", "ring"]
    assert identities(bench.after(UPKEEP_SECONDS)), "it is tried again"
    assert len(of(e.Ready, bench.durable())) == 1
    assert bench.node.ready


def test_what_its_store_forgot_is_taken_in_with_the_new_identity_and_once() -> None:
    bench = comes_back(forgot=True)
    assert not of(e.LossAcknowledged, bench.last + bench.durable(failing="DiskFull"))
    assert identities(bench.after(UPKEEP_SECONDS))
    assert len(of(e.LossAcknowledged, bench.durable())) == 1
    assert bench.node.ready
    bench.after(CLOCK_CEILING_STEP_MS / 1000)
    assert not of(e.LossAcknowledged, bench.durable())
    assert not of(e.LossAcknowledged, comes_back().durable())


def test_ready_only_at_the_address_of_the_record() -> None:
    bench = comes_back(address="moved:1")
    assert of(e.Ready, bench.durable() + bench.after(UPKEEP_SECONDS)) == []
    effects = announce(bench, moved(number=0))
    assert len(of(e.Ready, effects)) == 1


def joining(phase: int = 0) -> RingRecord:
    """A ring that moves its first partition to member 3, after so many steps."""
    ring = RING.with_member(newcomer(3)).begun({0: (*RING.owners[0][:2], rings.node_id(3))})
    return ring.joint([0]) if phase else ring


def test_a_newcomer_is_ready_when_its_partitions_have_moved() -> None:
    bench = seeking(3, founder=False)
    assert of(e.Ready, announce(bench, joining())) == []
    assert of(e.Ready, announce(bench, joining(1))) == []
    assert len(of(e.Ready, announce(bench, joining(1).settled([0])))) == 1


def test_a_newcomer_that_need_not_wait_is_ready_at_once() -> None:
    assert len(of(e.Ready, announce(seeking(3, founder=False, wait=False), joining()))) == 1


def test_a_member_that_takes_further_partitions_is_ready() -> None:
    ring = joining(1).settled([0]).begun({1: (*RING.owners[1][:2], rings.node_id(3))})
    bench = Bench(rings.node_id(3), ring, address=rings.member(3).address)
    assert len(of(e.Ready, bench.durable())) == 1


def test_ready_once() -> None:
    lone = SingleNode()
    lone.after(UPKEEP_SECONDS * 5)
    assert of(e.Ready, [*lone.durable(), *announce(lone, moved())]) == []


# --- the clock and the disk -----------------------------------------------------------------------


def test_only_the_first_write_past_the_ceiling_raises_it() -> None:
    lone = SingleNode()
    assert identities(lone.put() + lone.durable() + lone.after(60.0)) == []
    (identity,) = identities(lone.put(ticket=2))
    assert lone.held().context[ACTOR] == NOW + (60_000 << 20)
    assert identity.ceiling == NOW + (60_000 + CLOCK_CEILING_STEP_MS << 20)
    assert identities(lone.put(ticket=3)) == [], "one at a time"


def test_a_clean_stop_is_the_last_word() -> None:
    lone = SingleNode()
    lone.put()
    used = lone.held().context[ACTOR]
    lone.durable()
    lone.step(e.Stop())
    (identity,) = identities(lone.durable())
    assert identity == Identity(lone.me, ACTOR, True, used)


def test_a_disk_that_refused_a_write_takes_puts_again_once_it_took_the_identity() -> None:
    lone = SingleNode()
    lone.put()
    lone.durable(failing="DiskFull")
    refused = only(m.Refused, lone.receive(CLIENT, put_of_client()))
    assert refused.reason == m.RefusedReason.NOT_READY
    assert sent(m.GetDone, lone.receive(CLIENT, m.GetRequest(9, 1, 5000, 1, False, [b"\0key"])))
    (identity,) = identities(lone.after(UPKEEP_SECONDS))
    assert identity.actor == lone.state.dots.actor != ACTOR
    lone.durable()
    assert sent(m.Replicate, lone.receive(CLIENT, put_of_client()))


def put_of_client() -> m.PutRequest:
    return m.PutRequest(9, 1, 5000, 0, True, False, 0, [b"\0key"], [b"v"], [])


# --- topologies -----------------------------------------------------------------------------------


def test_a_newer_topology_is_stored_and_followed() -> None:
    lone = SingleNode()
    effects = announce(lone, moved())
    (write,) = of(e.Write, effects)
    assert (write.rows[0][0], write.synced) == (row_keys.TOPOLOGY_ROW, True)
    assert of(e.Connect, effects) == [e.Connect(rings.node_id(1), "moved:1")]
    assert lone.state.ring.epoch == 2


def test_the_same_is_not_taken_twice() -> None:
    lone = SingleNode()
    assert announce(lone, RING) == []
    announce(lone, moved())
    assert announce(lone, moved()) == []
    assert announce(lone, RING) == [], "nor an older one"
    assert lone.state.ring.epoch == 2


def test_a_topology_that_the_disk_refused_is_written_again() -> None:
    lone = SingleNode()
    announce(lone, moved())
    lone.durable(failing="DiskFull")
    assert [report.level for report in of(e.Report, lone.last)] == ["ERROR", "WARNING"]
    assert lone.state.ring.stored_epoch == 1
    lone.after(UPKEEP_SECONDS)
    lone.durable()
    assert lone.state.ring.stored_epoch == 2


def test_a_peer_with_an_older_epoch_is_sent_the_newer_topology() -> None:
    """It may have no other member to learn it from."""
    lone = SingleNode()
    newer = moved()
    announce(lone, newer)
    peer = rings.node_id(2)
    effects = lone.receive(peer, m.KnownEpoch(1))
    assert only(m.TopologyReply, effects) == m.TopologyReply(0, encode(newer))
    assert lone.receive(peer, m.KnownEpoch(3)) == [
        e.Send(peer, m.TopologyRequest(NAMES_LEVEL, "test"))
    ]
    assert lone.receive(peer, m.KnownEpoch(2)) == []


@pytest.mark.parametrize(
    "other",
    [
        replace(RING, epoch=9, cluster_id=ClusterId(bytes(16))),
        replace(RING, epoch=9, context_key=b""),
    ],
)
def test_what_is_another_rings_or_without_secrets_is_not_taken(other: RingRecord) -> None:
    lone = SingleNode()
    assert announce(lone, other) == []
    assert lone.state.ring.epoch == 1


def test_a_damaged_topology_is_reported() -> None:
    lone = SingleNode()
    effects = lone.receive(lone.peers[0], m.Announce([b"junk"]))
    assert [report.level for report in of(e.Report, effects)] == ["ERROR"]
    assert lone.state.counters["poison_records"] == 1


def without(number: int, ring: RingRecord = RING) -> RingRecord:
    """The ring after this member was lost and its partitions have moved."""
    lost = rings.node_id(number)
    others = tuple(member.node_id for member in ring.members if member.node_id != lost)
    ring = ring.with_voters(others).marked(lost, MemberState.LOST)
    everything = range(ring.partitions)
    ring = ring.begun(dict.fromkeys(everything, others)).joint(everything).settled(everything)
    return ring.without_member(lost)


def test_links_to_members_that_are_gone_end_after_some_time() -> None:
    """They may still answer requests that they coordinate."""
    lone = SingleNode()
    assert of(e.Disconnect, announce(lone, without(2))) == []
    assert of(e.Disconnect, lone.after(LINGER_SECONDS - 0.1)) == []
    assert of(e.Disconnect, lone.after(UPKEEP_SECONDS)) == [e.Disconnect(rings.node_id(2))]


# --- who was replaced -----------------------------------------------------------------------------

REPLACED = without(0)


@pytest.mark.slow
def test_a_replaced_member_refuses_requests_and_says_why() -> None:
    lone = SingleNode()
    effects = announce(lone, REPLACED)
    (failed,) = of(e.JoinFailed, effects)
    assert failed.reason == m.JoinReason.REPLACED
    assert "aside and keep" in failed.text
    assert not lone.node.ready
    assert announce(lone, replace(REPLACED, epoch=99)) == [], "it is said once"
    assert lone.after(UPKEEP_SECONDS * 5) == []


def test_who_was_replaced_counts_in_no_quorum() -> None:
    """Its peers may still take it for the member that has its address now."""
    lone = SingleNode()
    announce(lone, REPLACED)
    key = lone.row
    for message in (
        m.Replicate(9, 2, 5000, [key], [b""]),
        m.Fetch(9, 2, 5000, [key], []),
        m.Replicate(9, 1, 5000, [key], [b""]),
        m.PutRequest(9, 2, 5000, 0, True, False, 0, [b"\0key"], [b"v"], []),
    ):
        effects = lone.receive(lone.peers[0], message)
        refused = only(m.Refused, effects)
        assert (refused.reason, len(effects)) == (m.RefusedReason.NOT_READY, 1)
    assert lone.node.gate.parked == []


def test_the_application_of_who_was_replaced_is_told() -> None:
    lone = SingleNode()
    announce(lone, REPLACED)
    answer = reply(lone.get())
    assert (answer.code, answer.detail) == (
        m.FailedCode.UNAVAILABLE,
        lone.node.state.health.refusal,
    )


def test_a_write_under_way_when_its_coordinator_was_replaced_is_made_by_the_others() -> None:
    lone = SingleNode()
    lone.put()
    lone.durable()
    first, second = lone.peers
    id = request_id([x for x in lone.put(ticket=2) if type(x) is e.Send])
    effects = lone.refresh(first, id, REPLACED)
    again = sent(m.Replicate, effects)
    assert {peer: message.version for peer, message in again.items()} == {
        first: max(REPLACED.versions),
        second: max(REPLACED.versions),
    }
    id = request_id(effects)
    lone.receive(first, m.Replicated(id))
    done = reply(lone.receive(second, m.Replicated(id)) + lone.durable())
    assert set(done.replicas) == {first, second}


def test_a_read_under_way_when_its_coordinator_was_replaced_ends() -> None:
    """It has not got the secrets of that ring: the context of an answer would be refused by all."""
    lone = SingleNode()
    id = request_id(lone.get())
    effects = lone.refresh(lone.peers[0], id, REPLACED)
    assert reply(effects).code == m.FailedCode.READ_FAILED
    assert not lone.node.pending.operations


def test_who_was_replaced_knows_it_at_its_next_start() -> None:
    bench = Bench(rings.node_id(0), REPLACED, address=rings.member(0).address)
    (failed,) = of(e.JoinFailed, bench.last)
    assert failed.reason == m.JoinReason.REPLACED
    assert of(e.Connect, bench.last) == []
    assert of(e.Ready, bench.durable() + bench.after(UPKEEP_SECONDS)) == []
    refusal = only(m.JoinAnswer, bench.receive(b"\0aaaa", request(8)))
    assert refusal.reason == m.JoinReason.BUSY


# --- who asks for a place anew --------------------------------------------------------------------


def test_a_newcomer_that_lost_its_place_looks_for_one_again() -> None:
    bench = seeking(3, founder=False)
    announce(bench, joining())
    bench.durable()
    lost = joining().aborted([0]).marked(rings.node_id(3), MemberState.LOST)
    effects = announce(bench, lost.without_member(rings.node_id(3)))
    assert bench.state.ring.topology is None
    assert of(e.Disconnect, effects) == [e.Disconnect(rings.node_id(n)) for n in range(3)]
    assert {connect.address for connect in of(e.Connect, effects)} == {
        rings.member(number).address for number in range(3)
    }
    assert len(sent(m.JoinRequest, bench.after(TICK))) == 3


# --- who asks -------------------------------------------------------------------------------------


def test_secrets_are_for_members() -> None:
    lone = SingleNode()
    question = m.TopologyRequest(NAMES_LEVEL, "test")
    told = only(m.TopologyReply, lone.receive(rings.node_id(1), question))
    assert told == m.TopologyReply(NAMES_LEVEL, encode(RING))
    told = only(m.TopologyReply, lone.receive(CLIENT, question))
    assert told == m.TopologyReply(NAMES_LEVEL, encode(replace(RING, context_key=b"")))


def test_who_looks_for_another_ring_is_told_so() -> None:
    answer = only(m.JoinAnswer, SingleNode().receive(CLIENT, m.TopologyRequest(4, "other")))
    assert (answer.id, answer.reason) == (4, m.JoinReason.MISMATCH)


def test_without_a_ring_there_is_none_to_tell() -> None:
    answer = only(m.JoinAnswer, seeking().receive(CLIENT, m.TopologyRequest(4, "test")))
    assert (answer.id, answer.reason) == (4, m.JoinReason.NO_RING)


@pytest.mark.parametrize(
    "reason", [m.JoinReason.DUPLICATE, m.JoinReason.MISMATCH, m.JoinReason.REPLACED]
)
def test_a_member_that_is_refused_its_place_stops(reason: m.JoinReason) -> None:
    effects = SingleNode().receive(rings.node_id(1), m.JoinAnswer(0, reason, "why"))
    assert effects == [e.JoinFailed(reason, "why")]


def test_a_member_that_shall_wait_for_its_place_waits() -> None:
    answer = m.JoinAnswer(0, m.JoinReason.BUSY, "another change is being decided")
    assert SingleNode().receive(rings.node_id(1), answer) == []


@pytest.mark.slow
def test_a_member_names_its_epoch_now_and_then() -> None:
    """A member that no other has a link to hears of a newer topology so."""
    lone = SingleNode()
    told = [
        (peer, message)
        for _ in range(60)
        for peer, message in sent(m.KnownEpoch, lone.after(1.0)).items()
    ]
    assert {peer for peer, _ in told} == lone.state.peers.linked - {lone.state.node_id}
    assert all(message.epoch == RING.epoch for _, message in told)
    assert 60 / GOSSIP_SECONDS - 2 <= len(told) <= 60 / GOSSIP_SECONDS


def test_a_member_that_was_replaced_has_nothing_to_do() -> None:
    """Its event loop never slept again."""
    lone = SingleNode()
    announce(lone, REPLACED)
    assert lone.node.life.due == math.inf


# --- Records come by several peers, and so in any order.


def test_an_earlier_record_is_ignored() -> None:
    lone = SingleNode()
    later = renewed(lone.topology)
    lone.learn(later)
    assert lone.learn(lone.topology) == []
    assert lone.state.ring.epoch == later.epoch > lone.topology.epoch


# --- A process asks for a place only after its identity is durable. After a crash it came back
# under another id, and the ring had a member that could never return.


@pytest.mark.slow
def test_a_process_joins_only_after_its_identity_is_durable() -> None:
    ring = ChangingRing(1)
    second = ring.start("n2")
    disk_of(second).failing = "DiskFull"
    ring.cluster.run(2.0)
    assert len(record_of(ring.members[0]).members) == 1
    disk_of(second).failing = ""
    ring.until(lambda: second.ready)

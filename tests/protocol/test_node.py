"""Dispatch: epochs, parking, peers that come and go, and what is none of a member's business."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from dynamokv.limits import DURATION_MS_MAX, PARKED_MAX, UPKEEP_SECONDS
from dynamokv.merkle.messages import CompareRoots, SameRoots
from dynamokv.protocol.base import effects as e
from dynamokv.records import record as records
from dynamokv.records.keys import partition_of
from dynamokv.ring.record_codec import encode
from dynamokv.types import Consistency
from dynamokv.wire import frame
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import NAMES_LEVEL
from tests.protocol.joining import seeking
from tests.protocol.single_node import (
    ACTOR,
    CLIENT,
    ELSE,
    NOW,
    OTHER,
    SingleNode,
    get_request,
    of,
    only,
    put_request,
    record,
    sent,
)
from tests.ring import rings
from tests.ring.records import renewed, ring_record, with_all_voters

MINE = record((ELSE, NOW - 9, b"mine"))
BESIDE = record((OTHER, NOW - 9, b"beside"))


def questions(lone: SingleNode, epoch: int) -> list[Any]:
    """One of each request that carries an epoch."""
    return [
        m.Replicate(7, epoch, 5000, [lone.row], [MINE]),
        m.Fetch(7, epoch, 5000, [lone.row], []),
        m.Hint(7, epoch, 5000, lone.peers[1], [lone.row], [MINE]),
        CompareRoots(7, epoch, list(range(8)), [b"root"] * 8),
        put_request(id=7, version=epoch),
        get_request(id=7, version=epoch, level=Consistency.ONE),
    ]


KINDS = range(6)


# --- epochs ---------------------------------------------------------------------------------------


@pytest.mark.parametrize("at", KINDS)
def test_a_request_for_earlier_owners_is_refused_with_the_epoch(at: int) -> None:
    lone = SingleNode(topology=renewed(with_all_voters(ring_record(3, partitions=8))))
    effects = lone.receive(lone.peers[0], questions(lone, 1)[at])
    assert effects == [e.Send(lone.peers[0], m.Refresh(7, 2))]
    assert lone.state.counters["stale_requests"] == 1


@pytest.mark.parametrize("at", KINDS)
def test_a_request_from_before_a_change_elsewhere_is_served(at: int) -> None:
    """Else each move of one partition would repeat the requests of the whole ring."""
    record = with_all_voters(ring_record(3, partitions=8))
    partition = partition_of(SingleNode().row)
    versions = tuple(1 if at == partition else 2 for at in range(8))
    lone = SingleNode(topology=replace(record, epoch=2, versions=versions))
    question = questions(lone, 1)[at]
    if type(question) is CompareRoots:
        question = question._replace(partitions=[partition], roots=[b"root"])
    lone.receive(lone.peers[0], question)
    lone.durable()
    assert lone.state.counters["stale_requests"] == 0
    assert lone.node.gate.parked == []


def test_a_client_is_told_the_topology_without_its_secret() -> None:
    lone = SingleNode()
    told = only(m.TopologyReply, lone.receive(CLIENT, m.TopologyRequest(NAMES_LEVEL, "test")))
    assert told == m.TopologyReply(NAMES_LEVEL, encode(replace(lone.topology, context_key=b"")))


def test_before_there_is_a_ring_requests_are_refused() -> None:
    bench = seeking()
    for message in questions(SingleNode(), 1):
        refused = only(m.Refused, bench.receive(CLIENT, message))
        assert (refused.id, refused.reason) == (7, m.RefusedReason.NOT_READY)


@pytest.mark.slow
def test_a_newer_request_waits_for_the_topology() -> None:
    for at in KINDS:
        lone = SingleNode()
        message = questions(lone, 2)[at]
        effects = lone.receive(lone.peers[0], message)
        assert effects == [e.Send(lone.peers[0], m.TopologyRequest(NAMES_LEVEL, "test"))]
        effects = lone.learn(renewed(lone.topology), lone.peers[0]) + lone.durable()
        assert e.Requeue(e.Received(lone.peers[0], message)) in effects
        assert lone.node.gate.parked == []
        assert of(e.Send, effects + lone.durable()), f"{type(message).__name__} was served"


@pytest.mark.slow
def test_trees_are_compared_once_the_topology_is_on_the_disk() -> None:
    """It is there behind all writes that were accepted before it. Otherwise a copy could miss one
    of them, and count as complete."""
    lone = SingleNode()
    lone.learn(renewed(lone.topology))
    compare = questions(lone, 2)[3]
    assert lone.receive(lone.peers[0], compare) == [], "no member is asked for what is known"
    assert only(SameRoots, lone.durable()) == SameRoots(7, [])
    assert only(SameRoots, lone.receive(lone.peers[0], compare))


def test_what_waited_is_served_one_after_the_other() -> None:
    """Each builds on what the one before has written; together, they would undo each other."""
    lone = SingleNode()
    for id, held in ((7, MINE), (8, BESIDE)):
        lone.receive(lone.peers[0], m.Replicate(id, 2, 5000, [lone.row], [held]))
    lone.receive(CLIENT, put_request(id=9, version=2, contexts=[lone.token(record())]))
    effects = lone.learn(renewed(lone.topology))
    assert len(of(e.Requeue, effects)) == 3
    lone.durable()
    found = records.decode(lone.store.rows[lone.row])
    assert {version.value for version in found.versions} == {b"mine", b"beside", b"value"}


def test_what_waits_for_a_later_epoch_waits_on() -> None:
    lone = SingleNode()
    lone.receive(lone.peers[0], questions(lone, 3)[1])
    lone.learn(renewed(lone.topology))
    assert len(lone.node.gate.parked) == 1
    effects = lone.learn(renewed(renewed(lone.topology)))
    assert sent(m.Fetched, effects)


def test_what_waits_too_long_is_older_than_the_ring_by_then() -> None:
    lone = SingleNode()
    lone.receive(lone.peers[0], questions(lone, 2)[1])
    effects = lone.learn(renewed(renewed(lone.topology)))
    assert only(m.Refresh, effects) == m.Refresh(7, 3)


def test_what_is_past_its_deadline_is_not_served() -> None:
    lone = SingleNode()
    lone.receive(lone.peers[0], m.Fetch(7, 2, 500, [lone.row], []))
    lone.after(UPKEEP_SECONDS / 2)
    lone.after(UPKEEP_SECONDS / 2 + 0.01)
    assert lone.node.gate.parked == []


def test_what_is_past_its_deadline_when_the_topology_comes_is_not_served() -> None:
    lone = SingleNode()
    lone.receive(lone.peers[0], m.Fetch(7, 2, 500, [lone.row], []))
    lone.wait(0.501)
    effects = lone.learn(renewed(lone.topology))
    assert of(e.Requeue, effects) == []
    assert lone.node.gate.parked == []


@pytest.mark.slow
@pytest.mark.unmeasured
def test_so_much_waits_and_no_more() -> None:
    lone = SingleNode()
    for id in range(PARKED_MAX + 5):
        lone.receive(lone.peers[0], m.Fetch(id, 2, 5000, [lone.row], []))
    assert len(lone.node.gate.parked) == PARKED_MAX
    assert lone.state.counters["parked_dropped"] == 5


# --- peers ----------------------------------------------------------------------------------------


def test_a_peer_that_comes_up_is_told_the_epoch() -> None:
    lone = SingleNode(up=[])
    effects = lone.step(e.PeerUp(lone.peers[0]))
    assert only(m.KnownEpoch, effects) == m.KnownEpoch(1)


def test_strangers_are_shown_nothing() -> None:
    assert SingleNode().step(e.PeerUp(rings.node_id(77))) == []


def test_an_address_that_belongs_to_another_ring_now_is_as_good_as_down() -> None:
    lone = SingleNode(up=[0])
    lone.put()
    effects = lone.receive(lone.peers[0], m.WrongCluster("other"))
    (report,) = of(e.Report, effects)
    assert (report.level, "'other'" in report.text) == ("ERROR", True)
    assert of(e.Reply, effects), "what waited for it is told"
    assert lone.state.counters["wrong_cluster"] == 1
    assert lone.peers[0] not in lone.state.peers.up


@pytest.mark.parametrize(
    "message", [m.Replicated(1), m.Announce([]), m.Refused(1, 1, ""), m.DigestMatch(1)]
)
def test_an_answer_that_could_not_leave_is_counted(message: m.Message) -> None:
    lone = SingleNode()
    assert lone.step(e.Undelivered(CLIENT, message)) == []
    assert lone.state.counters["undelivered"] == 1


# --- the rest -------------------------------------------------------------------------------------


def test_status_is_told_at_any_epoch() -> None:
    assert SingleNode().receive(CLIENT, m.StatusRequest(7, 99, 5000)) == [e.Describe(CLIENT, 7)]


def test_messages_without_a_handler_are_counted() -> None:
    lone = SingleNode()
    assert lone.receive(lone.peers[0], m.Stamp(7, 1)) == []
    assert lone.state.counters["unexpected_messages"] == 1


def test_the_next_tick_is_due_for_requests_and_upkeep() -> None:
    lone = SingleNode()
    upkeep = lone.node.next_deadline()
    lone.get()
    assert lone.node.next_deadline() == pytest.approx(0.03)
    lone.after(0.03)
    lone.step(e.Forget(1))
    assert lone.node.next_deadline() == upkeep


def test_what_waited_and_proves_amnesia_renews_the_actor_before_the_next() -> None:
    lone = SingleNode()
    forgotten = record((ACTOR, NOW - 3, b"forgotten"))
    lone.receive(lone.peers[0], m.Replicate(7, 2, 5000, [lone.row], [forgotten]))
    lone.receive(CLIENT, put_request(id=9, version=2, contexts=[lone.token(record())]))
    lone.learn(renewed(lone.topology))
    key_state = lone.held()
    assert {version.value for version in key_state.versions} == {b"forgotten", b"value"}
    assert key_state.context[ACTOR] == NOW - 3


def test_a_new_address_moves_no_data() -> None:
    lone = SingleNode(5)
    moved = replace(lone.topology.members[1], address="moved:1")
    before = lone.state.ring.owners
    lone.learn(lone.topology.with_member(moved))
    assert lone.state.ring.owners == before, "an address moves no data"


# --- A request with the longest time budget leads to messages that peers accept. A request with a
# budget of 2^64 - 1 ms made its coordinator send frames that others refused. The time that was left
# came out as 2^64, which is no number of the protocol. Every message in the same frame was lost
# with it. A longer budget than ``DURATION_MS_MAX`` is now refused where it arrives.


HEAD = frame.head(bytes(8), bytes(16))


def wire(message: m.Message) -> m.Message:
    (read,) = frame.FrameReader().messages(frame.encode_frame(HEAD, [message]))
    return read


@pytest.mark.parametrize("make", [put_request, get_request])
def test_messages_of_a_request_with_the_longest_budget_can_be_read(make: object) -> None:
    assert callable(make)
    lone = SingleNode(5)
    request = make(budget_ms=DURATION_MS_MAX)._replace(names=[lone.name(mine=True)], level=3)
    effects = lone.receive(CLIENT, wire(request))
    sent = of(e.Send, effects)
    assert sent
    for effect in sent:
        assert wire(effect.message) == effect.message


@pytest.mark.parametrize("make", [put_request, get_request])
def test_a_longer_budget_is_refused(make: object) -> None:
    assert callable(make)
    with pytest.raises(ValueError, match="budget_ms"):
        wire(make(budget_ms=DURATION_MS_MAX + 1))

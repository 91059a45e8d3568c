"""A put at its coordinator: what leaves, what is waited for, and how it ends."""

from __future__ import annotations

import pytest

from dynamokv import limits
from dynamokv.causality.hlc import wall_ms_of
from dynamokv.protocol.base import effects as e
from dynamokv.records import record as records
from dynamokv.records.context import open_token
from dynamokv.records.keys import name_of
from dynamokv.testing.simulation.clocks import NodeClock
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages import FailedCode
from tests.protocol.single_node import (
    CLIENT,
    NOW,
    SingleNode,
    failed,
    no_reply,
    of,
    only,
    put_request,
    reply,
    request_id,
    sent,
)
from tests.ring import rings
from tests.ring.records import ids, joint_with, owned_by

ONE, TWO, ALL = Consistency.ONE, Consistency.TWO, Consistency.ALL


def acknowledge(lone: SingleNode, id: int, peer: int) -> list[e.Effect]:
    return lone.receive(lone.peers[peer], m.Replicated(id))


# --- what leaves ----------------------------------------------------------------------------------


def test_the_local_write_and_all_messages_leave_in_one_step() -> None:
    lone = SingleNode()
    effects = lone.put()
    (write,) = of(e.Write, effects)
    messages = sent(m.Replicate, effects)
    assert set(messages) == set(lone.peers)
    for message in messages.values():
        assert (message.version, message.budget_ms) == (1, 5000)
        assert list(zip(message.keys, message.records, strict=True)) == write.rows
    assert [version.value for version in lone.held().versions] == [b"value"]
    assert no_reply(effects)


def test_owners_that_are_down_are_sent_nothing() -> None:
    lone = SingleNode(up=[1])
    assert list(sent(m.Replicate, lone.put())) == [lone.peers[1]]


# --- what is waited for ---------------------------------------------------------------------------


def test_two_remote_acknowledgements_do_not_reply_before_the_local_write_is_durable() -> None:
    lone = SingleNode()
    id = request_id(lone.put())
    assert no_reply(acknowledge(lone, id, 0) + acknowledge(lone, id, 1))
    done = reply(lone.durable())
    assert type(done) is m.PutDone
    assert (done.id, done.epoch, done.needed, done.sloppy) == (1, 1, 2, False)
    assert set(done.replicas) == {lone.me, *lone.peers}


def test_the_local_write_alone_does_not_reply_at_quorum() -> None:
    lone = SingleNode()
    id = request_id(lone.put())
    assert no_reply(lone.durable())
    assert reply(acknowledge(lone, id, 1)).replicas == [lone.me, lone.peers[1]]


def test_the_local_write_alone_replies_at_one() -> None:
    lone = SingleNode()
    assert no_reply(lone.put(level=ONE))
    assert reply(lone.durable()).needed == 1


def test_a_foreign_acknowledgement_does_not_reply_at_one_either() -> None:
    lone = SingleNode()
    id = request_id(lone.put(level=ONE))
    assert no_reply(acknowledge(lone, id, 0))
    assert reply(lone.durable()).replicas == [lone.peers[0], lone.me]


def test_an_acknowledgement_counts_once() -> None:
    lone = SingleNode()
    id = request_id(lone.put(level=ALL))
    lone.durable()
    assert no_reply(acknowledge(lone, id, 0) + acknowledge(lone, id, 0))
    assert reply(acknowledge(lone, id, 1)).needed == 3


def test_an_acknowledgement_of_a_stranger_counts_nothing() -> None:
    lone = SingleNode()
    id = request_id(lone.put())
    lone.durable()
    assert no_reply(lone.receive(rings.node_id(77), m.Replicated(id)))
    assert no_reply(lone.receive(CLIENT, m.Refused(id, m.RefusedReason.STORAGE, "no")))
    assert no_reply(lone.step(e.PeerDown(rings.node_id(77))))
    assert reply(acknowledge(lone, id, 0))


@pytest.mark.parametrize("before", [1, 2, 3, 4])
def test_while_an_owner_is_added_the_others_have_to_be_a_quorum_without_it(before: int) -> None:
    """It may go away again, and another one may come in its place."""
    lone = SingleNode(before + 1, n=5)
    old, newcomer = ids(*range(before)), rings.node_id(before)
    lone.learn(joint_with(owned_by(lone.topology, *old), *old, newcomer))
    id = request_id(lone.put())
    lone.durable()
    effects = lone.receive(newcomer, m.Replicated(id))
    for owner in old[1 : before // 2 + 1]:
        assert no_reply(effects)
        effects = lone.receive(owner, m.Replicated(id))
    done = reply(effects)
    assert (done.needed, len(done.replicas)) == (before // 2 + 1, before // 2 + 2)


# --- how it fails ---------------------------------------------------------------------------------


def test_unavailable_only_before_anything_left() -> None:
    lone = SingleNode(up=[])
    effects = lone.put()
    assert (failed(effects), of(e.Write, effects), lone.store.begin()) == (
        FailedCode.UNAVAILABLE,
        [],
        False,
    )
    assert sorted(reply(effects).failed) == sorted(
        f"{lone.state.ring.address_of(p)} (down)" for p in lone.peers
    )


def test_unavailable_says_how_many_owners_there_are_left() -> None:
    """How many did answer is another number: none was asked, but for the one that is here."""
    for effects in (SingleNode(up=[0]).put(level=3), SingleNode(up=[0]).get(level=3)):
        assert failed(effects) == FailedCode.UNAVAILABLE
        assert reply(effects).detail == "only 2 of 3 owners can answer"


def test_a_level_above_the_number_of_owners_is_named() -> None:
    """It said "only 1 of 1 owners can answer"."""
    for effects in (SingleNode(1).put(level=2), SingleNode(1).get(level=2)):
        assert failed(effects) == FailedCode.UNAVAILABLE
        assert "consistency=2" in reply(effects).detail


def test_a_level_above_the_copies_there_are_is_unavailable() -> None:
    assert failed(SingleNode(2).put(level=3)) == FailedCode.UNAVAILABLE


def test_a_level_above_n_is_a_mistake() -> None:
    assert failed(SingleNode().put(level=4)) == FailedCode.USAGE


def test_a_put_is_indeterminate_if_the_coordinators_disk_fails() -> None:
    lone = SingleNode()
    id = request_id(lone.put())
    assert no_reply(acknowledge(lone, id, 0) + acknowledge(lone, id, 1))
    effects = lone.durable(failing="no space")
    assert failed(effects) == FailedCode.INDETERMINATE
    answered = reply(effects)
    assert (answered.needed, answered.got) == (2, 2)
    assert answered.detail.startswith("the coordinator's own disk failed: DiskFull: no space")


def test_what_an_engine_says_fits_the_answer() -> None:
    lone = SingleNode()
    lone.put()
    assert len(reply(lone.durable(failing="x" * 9999)).detail) < limits.TEXT_BYTES_MAX


@pytest.mark.parametrize("way", ["refused", "down", "undelivered"])
def test_a_lost_quorum_is_indeterminate(way: str) -> None:
    lone = SingleNode()
    effects = lone.put()
    for peer, message in sent(m.Replicate, effects).items():
        assert no_reply(lone.last)
        if way == "refused":
            lone.receive(peer, m.Refused(message.id, m.RefusedReason.STORAGE, "full"))
        elif way == "down":
            lone.step(e.PeerDown(peer))
        else:
            lone.step(e.Undelivered(peer, message))
    assert failed(lone.last) == FailedCode.INDETERMINATE
    reason = {"refused": "full", "down": "connection lost", "undelivered": "unreachable"}[way]
    expected = [f"{lone.state.ring.address_of(peer)} ({reason})" for peer in lone.peers]
    assert sorted(reply(lone.last).failed) == sorted(expected)


def test_what_was_acknowledged_stays_so_when_the_peer_goes_down() -> None:
    lone = SingleNode()
    id = request_id(lone.put(level=TWO))
    acknowledge(lone, id, 0)
    lone.step(e.PeerDown(lone.peers[0]))
    lone.step(e.PeerDown(lone.peers[1]))
    assert set(reply(lone.durable()).replicas) == {lone.me, lone.peers[0]}


def test_at_the_deadline_what_is_missing_has_failed() -> None:
    lone = SingleNode()
    id = request_id(lone.put(budget_ms=1000))
    acknowledge(lone, id, 0)
    assert no_reply(lone.after(0.999))
    effects = lone.after(0.002)
    assert failed(effects) == FailedCode.INDETERMINATE
    answered = reply(effects)
    assert answered.got == 1
    missing = [lone.me, lone.peers[1]]
    assert sorted(answered.failed) == sorted(
        f"{lone.state.ring.address_of(p)} (no answer in time)" for p in missing
    )
    assert no_reply(lone.durable())


def test_a_late_acknowledgement_is_dropped_and_counted() -> None:
    lone = SingleNode()
    id = request_id(lone.put(level=ONE))
    lone.durable()
    assert acknowledge(lone, id, 0) == []
    assert lone.state.counters["late_replies"] == 1


# --- several names, and who may coordinate --------------------------------------------------------


def test_several_names_travel_together_and_each_gets_its_context() -> None:
    lone = SingleNode()
    names = [name_of(b"", b"a"), name_of(b"b", b"b"), name_of(b"", b"c")]
    effects = lone.put(names=names, values=[b"1", b"2", b"3"])
    rows = [lone.state.ring.locate(name)[0] for name in names]
    assert sent(m.Replicate, effects)[lone.peers[0]].keys == rows
    acknowledge(lone, request_id(effects), 0)
    done = reply(lone.durable())
    assert done.errors == []
    for name, row, token in zip(names, rows, done.contexts, strict=True):
        assert open_token(token, row, rings.CONTEXT_KEY) == lone.held(name).context


def test_names_of_different_owners_have_to_be_grouped_again() -> None:
    """They had the same ones when the caller put them together. It was told of a mistake that it
    had not made."""
    lone = SingleNode(5)
    effects = lone.put(names=[lone.name(mine=True), lone.name(mine=False)])
    assert (failed(effects), of(e.Write, effects)) == (FailedCode.REGROUP, [])


@pytest.mark.slow
def test_keys_of_the_same_owners_are_one_write_for_any_primary() -> None:
    lone = SingleNode()
    first, *_ = lone.state.ring.owners
    assert any(owners != first for owners in lone.state.ring.owners), (
        "one primary only: shows nothing"
    )
    assert len(only_replicate(lone.put(names=names_of(40))).keys) == 40


def test_a_client_that_asks_the_wrong_member_is_told() -> None:
    lone = SingleNode(5)
    effects = lone.receive(CLIENT, put_request(id=9, names=[lone.name(mine=False)]))
    answer = only(m.Failed, effects)
    assert (answer.id, answer.code) == (9, FailedCode.UNAVAILABLE), "the sender tries another"


def test_the_answer_for_a_client_goes_to_the_client() -> None:
    lone = SingleNode()
    id = request_id(lone.receive(CLIENT, put_request(id=9)))
    acknowledge(lone, id, 0)
    ((peer, done),) = sent(m.PutDone, lone.durable()).items()
    assert (peer, done.id) == (CLIENT, 9)


# --- dots, time to live, deletes ------------------------------------------------------------------


def test_a_ring_of_one_needs_no_other_replica() -> None:
    lone = SingleNode(1)
    assert sent(m.Replicate, lone.put()) == {}
    assert reply(lone.durable()).needed == 1


def test_times_of_one_actor_only_grow() -> None:
    lone = SingleNode()
    times = []
    for ticket in range(3):
        lone.put(ticket=ticket)
        times.append(lone.held().context[lone.state.dots.actor])
    assert NOW <= times[0] < times[1] < times[2]


@pytest.mark.parametrize("step_ms", [0, 90_000, -3_600_000])
def test_a_value_expires_by_the_wall_clock_whatever_its_dot_says(step_ms: int) -> None:
    """A value with ``ttl=60`` was gone at once after the clock was set forward, and lived for an
    hour longer after it was set back."""
    lone = SingleNode()
    lone.put()
    clock = lone.state.clock
    assert isinstance(clock, NodeClock)
    clock.jump(step_ms)
    lone.put(ttl_ms=5000, ticket=2)
    (version,) = lone.held().versions
    assert version.expires_ms == clock.wall_ms() + 5000
    assert (wall_ms_of(version.dot.time) == clock.wall_ms()) is (step_ms >= 0)


def test_a_moment_to_expire_at_is_kept_as_it_is() -> None:
    lone = SingleNode()
    lone.put(expires_ms=7)
    (version,) = lone.held().versions
    assert version.expires_ms == 7


def test_a_delete_is_a_tombstone_whatever_value_comes_along() -> None:
    lone = SingleNode()
    lone.put(b"old")
    effects = lone.put(b"surplus", delete=True, ticket=2)
    (version,) = lone.held().versions
    assert (version.tombstone, version.value) == (True, b"")
    records.check(only_replicate(effects).records[0])


def names_of(count: int) -> list[bytes]:
    return [name_of(b"", b"name %d" % number) for number in range(count)]


def only_replicate(effects: list[e.Effect]) -> m.Replicate:
    return next(iter(sent(m.Replicate, effects).values()))

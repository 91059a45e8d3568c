"""To whom a member grants leases, and for how long it honours them."""

import pytest

from dynamokv.merkle.messages import CompareRoots
from dynamokv.protocol.extensions.leases.grantor.grants import PAUSE_SECONDS, STRIKES_MAX
from dynamokv.protocol.extensions.leases.term import MARGIN
from dynamokv.ring.record import MemberState
from dynamokv.wire import messages as m
from dynamokv.wire.messages.marks import Marked
from dynamokv.wire.messages.read_leases import (
    DropCopies,
    LeaseGranted,
    LeaseRefused,
    LeaseReturned,
    RefusalReason,
)
from tests.protocol.extensions.leases.leasing import RUN, TERM, Leasing, replies
from tests.protocol.single_node import only, sent
from tests.ring.records import ids, joint_with, owned_by, renewed


def test_a_lease_has_the_shorter_of_the_two_terms():
    lone = Leasing()
    assert only(LeaseGranted, lone.lease_to(lone.peers[0], term_ms=200)).term_ms == 200
    assert only(LeaseGranted, lone.lease_to(lone.peers[0], term_ms=900)).term_ms == 500


def test_a_member_with_a_short_timeout_grants_none():
    lone = Leasing(request_timeout=0.9)
    assert only(LeaseRefused, lone.lease_to(lone.peers[0])).reason == RefusalReason.SHORT_TIMEOUT


def test_only_a_member_gets_a_lease_and_only_under_the_stored_topology():
    lone = Leasing()
    assert lone.lease_to(b"a stranger") == lone.lease_to(lone.peers[0], epoch=2) == []
    lone.learn(renewed(lone.topology))
    assert lone.lease_to(lone.peers[0]) == []
    lone.durable()
    assert only(LeaseGranted, lone.lease_to(lone.peers[0]))


def test_a_request_that_comes_twice_renews_nothing():
    lone = Leasing()
    lone.lease_to(lone.peers[0], number=5)
    assert lone.lease_to(lone.peers[0], number=5) == []


@pytest.mark.parametrize("misses", [False, True])
def test_the_generation_changes_only_if_an_answer_has_missed_the_holder(misses):
    lone = Leasing()
    other, holder = lone.peers
    first = only(LeaseGranted, lone.lease_to(holder))
    lone.wait(TERM * MARGIN)
    assert replies(lone.write(other if misses else holder)[1])
    assert (only(LeaseGranted, lone.lease_to(holder)).generation != first.generation) is misses


def test_another_run_of_a_holder_waits_for_the_end_of_the_lease():
    lone = Leasing()
    holder = lone.peers[0]
    first = only(LeaseGranted, lone.lease_to(holder))
    assert lone.lease_to(holder, run=RUN + 1) == []
    lone.wait(TERM * MARGIN)
    assert only(LeaseGranted, lone.lease_to(holder, run=RUN + 1)).generation != first.generation


@pytest.mark.parametrize(
    ("returned", "counts"), [((RUN, 5), True), ((RUN, 4), False), ((RUN + 1, 5), False)]
)
def test_only_the_present_lease_can_be_returned(returned, counts):
    lone = Leasing()
    other, holder = lone.peers
    lone.lease_to(holder, number=5)
    lone.write(other)
    assert bool(replies(lone.receive(holder, LeaseReturned(*returned)))) is counts


# --- slow holders


def outwait(lone, other, holder):
    """A write waits for the whole lease. Returns the seconds for which the holder is refused."""
    assert only(LeaseGranted, lone.lease_to(holder))
    lone.write(other)
    assert replies(lone.after(TERM * MARGIN))
    return only(LeaseRefused, lone.lease_to(holder)).pause_ms / 1000


def test_a_holder_that_flaps_is_refused_for_longer_and_longer_and_then_forgiven():
    lone = Leasing()
    pauses = []
    for rest in (0, 0, 600, 0):
        pauses.append(outwait(lone, *lone.peers))
        lone.wait(pauses[-1] + rest)
    assert pauses == pytest.approx([PAUSE_SECONDS * it for it in (1, 2, 4, 1)], rel=0.15)


@pytest.mark.parametrize(
    ("quorum", "delay", "is_refused"),
    [(0, 0.005, False), (0, 0.015, True), (0.03, 0.035, False), (0.03, 0.045, True)],
)
def test_a_holder_that_keeps_answering_later_than_the_quorum_is_refused(quorum, delay, is_refused):
    lone = Leasing()
    other, holder = lone.peers
    for _ in range(STRIKES_MAX):
        assert only(LeaseGranted, lone.lease_to(holder))
        id, _ = lone.write()
        lone.wait(quorum)
        lone.receive(other, m.Replicated(id))
        lone.wait(delay)
        assert replies(lone.receive(holder, m.Replicated(id)))
    assert bool(sent(LeaseRefused, lone.lease_to(holder))) is is_refused


@pytest.mark.parametrize(("rest", "is_refused"), [(0.7, True), (10, False)])
def test_a_holder_that_often_stalls_for_less_than_its_lease_is_refused(rest, is_refused):
    lone = Leasing()
    other, holder = lone.peers
    for _ in range(2):
        assert only(LeaseGranted, lone.lease_to(holder))
        id, _ = lone.write(other)
        lone.wait(0.3)
        assert replies(lone.receive(holder, m.Replicated(id)))
        refusals = sent(LeaseRefused, lone.lease_to(holder))
        lone.wait(rest)
    assert bool(refusals) is is_refused


# --- a start


def started():
    """A member that has heard from one of its two witnesses."""
    lone = Leasing(has_witnesses=True, peer_level=None)
    run = lone.state.load.queue_delay.run_id
    lone.receive(lone.peers[0], Marked(run, 0, lone.state.ring.epoch))
    lone.after(0.5)
    return lone


def test_a_member_that_starts_assumes_a_lease_and_sends_its_holder_nothing_new():
    lone = started()
    _, effects = lone.write(lone.peers[0])
    effects += lone.after(0.03)
    assert (replies(effects), sent(DropCopies, effects)) == ([], {})
    assert replies(lone.after(0.05))
    assert lone.state.leases.grants.pauses == {}


def test_a_write_that_gives_up_on_an_assumed_lease_pauses_nobody():
    lone = started()
    lone.write(lone.peers[0], budget_ms=30)
    assert replies(lone.after(0.04))[0].code == m.FailedCode.INDETERMINATE
    assert lone.state.leases.grants.pauses == {}


def test_a_member_that_has_heard_of_the_new_run_holds_no_earlier_lease():
    lone = started()
    assert not replies(lone.write(lone.peers[0])[1])
    run = lone.state.load.queue_delay.run_id
    assert replies(lone.receive(lone.peers[1], Marked(run, 0, lone.state.ring.epoch)))


# --- moves


def moving():
    """A member that has granted a lease, and then learns of a move. The next owner compares."""
    lone = Leasing(count=4)
    lone.learn(owned_by(lone.topology, *ids(0, 1, 2)))
    lone.durable()
    lone.lease_to(lone.peers[0])
    lone.learn(joint_with(lone.state.ring.topology, *ids(0, 2, 3)))
    lone.durable()
    lone.receive(lone.peers[2], CompareRoots(9, lone.state.ring.epoch, [0], [bytes(16)]))
    assert lone.node.gate.parked
    return lone


def test_a_member_is_no_source_of_a_move_until_an_earlier_lease_has_ended():
    lone = moving()
    lone.after(TERM)
    assert lone.node.gate.parked
    assert lone.node.read_leases.due < lone.state.clock.monotonic() + TERM * (MARGIN - 1)
    lone.after(TERM * (MARGIN - 1))
    assert not lone.node.gate.parked


def test_a_holder_that_knows_of_the_move_does_not_delay_it():
    lone = moving()
    lone.lease_to(lone.peers[0])
    assert not lone.node.gate.parked


@pytest.mark.parametrize("is_returned", [False, True])
def test_no_timer_is_left_for_an_earlier_lease_that_has_ended(is_returned, monkeypatch):
    """Once its trees are built, the node keeps its deadline between messages of the fast path."""
    lone = Leasing(count=4)
    lone.learn(owned_by(lone.topology, *ids(0, 1, 2)))
    lone.durable()
    lone.lease_to(lone.peers[0], term_ms=1)
    lone.learn(joint_with(lone.state.ring.topology, *ids(0, 2, 3)))
    lone.durable()
    lone.after(0)
    monkeypatch.setattr(lone.state.trees, "unknown", {})
    ends = lone.node.read_leases.grantor.due
    assert lone.node.next_deadline() == ends
    if is_returned:
        lone.receive(lone.peers[0], LeaseReturned(RUN, 9))
    else:
        lone.lease_to(lone.peers[0])
    assert lone.node.next_deadline() > ends


def test_a_holder_that_is_given_up_by_force_counts_for_every_key():
    lone = Leasing()
    other, holder = lone.peers
    lone.lease_to(holder)
    lone.learn(
        owned_by(
            lone.topology.with_voters([lone.me]).marked(holder, MemberState.LOST), lone.me, other
        )
    )
    lone.peer_up(other)
    assert not replies(lone.write(other)[1])
    assert replies(lone.after(TERM * MARGIN))

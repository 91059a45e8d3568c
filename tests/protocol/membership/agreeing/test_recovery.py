"""Forced recovery: most voters are lost for good, and the others go on."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from dynamokv.limits import FOUND_GRACE_SECONDS, REMOVE_SECONDS, UPKEEP_SECONDS
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.agreeing.recovery import CHOICE_SECONDS
from dynamokv.ring.record import RECOVERY_STEP, MemberState, RingRecord
from dynamokv.ring.record_codec import encode
from dynamokv.wire import codec
from dynamokv.wire import messages as m
from dynamokv.wire.messages import Management
from tests.protocol.joining import seeking
from tests.protocol.membership.changing_ring import ChangingRing, core_of, record_of
from tests.protocol.single_node import CLIENT, SingleNode, no_reply, only, reply, sent
from tests.ring import rings
from tests.ring.records import newcomer, ring_record, with_all_voters
from tests.testing.simulation.clusters import get_of, put, values

RECOVER = Management.RECOVER


def bereft(count: int = 5, lost: int = 2, **settings: object) -> tuple[ChangingRing, list[str]]:
    """A ring whose first members, most of its voters, are gone; and their addresses."""
    ring = ChangingRing(count, **settings)
    voters = record_of(ring.members[0]).voters
    ring.members.sort(key=lambda member: member.state.node_id not in voters)
    gone = ring.members[:lost]
    ring.kill(*gone)
    ring.cluster.run(1.0)
    return ring, [process.address for process in gone]


@pytest.mark.slow
def test_two_of_three_are_lost_and_the_third_has_all_that_is_left() -> None:
    ring, lost = bereft(3)
    (last,) = ring.members
    assert type(ring.cluster.ask(last, get_of("key 1"))) is m.Failed
    refused = ring.result(last, ring.call(last, RECOVER, *lost))
    assert "have too few owners left" in refused
    assert "accept_loss=True" in refused
    ticket = ring.call(last, RECOVER, *lost, accept_loss=True)
    assert ring.result(last, ticket) == {}
    assert record_of(last).epoch >= RECOVERY_STEP
    ring.cluster.run(2.0)
    assert len(record_of(last).members) == 1
    ring.check()
    ring.join("n6", "n7")
    ring.check()


def test_without_losses_the_others_go_on_and_copy() -> None:
    """Each partition has enough owners left, so nothing has to be accepted."""
    ring, lost = bereft(2, lost=1)
    (last,) = ring.members
    assert ring.result(last, ring.call(last, RECOVER, *lost)) == {}
    ring.cluster.run_until(lambda: len(record_of(last).members) == 1)
    ring.check()


@pytest.mark.slow
def test_partitions_without_any_owner_begin_empty() -> None:
    ring, lost = bereft(5, lost=3, n=2)
    caller = ring.members[0]
    ticket = ring.call(caller, RECOVER, *lost, accept_loss=True)
    assert ring.result(caller, ticket) == {}
    ring.cluster.run_until(ring.settled)
    ring.cluster.run_until(lambda: len(record_of(caller).members) == 2)
    found = [values(ring.cluster, caller, key) for key in ring.written]
    assert [] in found, "no owner was left"
    assert any(found), "some owner was left"
    for key in ring.written:
        put(ring.cluster, caller, key, "new")
        assert values(ring.cluster, ring.members[1], key) == ["new"]


@pytest.mark.slow
def test_every_other_member_has_to_answer() -> None:
    ring, lost = bereft(5, lost=3)
    caller, silent = ring.members
    ring.kill(silent)
    ring.cluster.run(1.0)
    ticket = ring.call(caller, RECOVER, *lost, accept_loss=True)
    refused = ring.result(caller, ticket, FOUND_GRACE_SECONDS * 3)
    assert refused.startswith(f"the recovery got no answer from {silent.address}")
    assert record_of(caller).epoch < RECOVERY_STEP
    ring.members.append(again := ring.back(silent))
    ring.cluster.run(1.0)
    assert ring.result(caller, ring.call(caller, RECOVER, *lost, accept_loss=True)) == {}
    ring.cluster.run_until(ring.settled)
    assert record_of(again) == record_of(caller)


@pytest.mark.slow
def test_the_newest_record_counts_whoever_has_it() -> None:
    ring = ChangingRing(4)
    ring.cluster.run_until(ring.settled)
    behind = ring.members[0]
    others = [member.address for member in ring.members[1:]]
    ring.cluster.network.partition([behind.address], [*others, "n5:1"])
    ring.members.remove(behind)
    ring.join("n5")
    ring.until(ring.settled)
    epoch = record_of(ring.members[0]).epoch
    lost = ring.members[:1]
    ring.kill(*lost)
    ring.cluster.network.heal()
    assert record_of(behind).epoch < epoch
    ticket = ring.call(behind, RECOVER, lost[0].address, accept_loss=True)
    ring.cluster.run_until(lambda: ticket in behind.replies)
    assert "n5:1" in {member.address for member in record_of(behind).members}


@pytest.mark.slow
def test_a_member_that_was_given_up_is_out_when_it_returns() -> None:
    ring = ChangingRing(3)
    gone = ring.members[0]
    ring.kill(gone)
    ring.cluster.run(1.0)
    caller = ring.members[0]
    assert ring.result(caller, ring.call(caller, RECOVER, gone.address)) == {}
    again = ring.back(gone)
    ring.cluster.run(2.0)
    assert not core_of(again).ready
    assert "aside and keep" in again.refused[0]
    ring.check()


@pytest.mark.slow
def test_members_that_are_up_or_unknown_cannot_be_given_up() -> None:
    ring = ChangingRing(3)
    caller = ring.members[0]
    assert "is up" in ring.result(caller, ring.call(caller, RECOVER, "n2:1"))
    assert "no member has the address or id" in ring.result(
        caller, ring.call(caller, RECOVER, "n9:1")
    )


@pytest.mark.slow
def test_members_that_cannot_vote_cannot_recover() -> None:
    ring = ChangingRing(1)
    visitor = ring.join("n2", durable=False)[0]
    ring.kill(ring.members[0])
    ring.cluster.run(1.0)
    ticket = ring.call(visitor, RECOVER, "n1:1", accept_loss=True)
    assert "no remaining member can vote" in ring.result(visitor, ticket)


@pytest.mark.slow
def test_a_second_recovery_ends_the_first() -> None:
    ring, lost = bereft(5, lost=3)
    caller, silent = ring.members
    ring.kill(silent)
    ring.cluster.run(1.0)
    first = ring.call(caller, RECOVER, *lost)
    second = ring.call(caller, RECOVER, *lost, silent.address, accept_loss=True)
    assert ring.result(caller, first) == "this recovery was superseded by another recovery call"
    assert ring.result(caller, second) == {}


@pytest.mark.slow
def test_owners_that_were_lost_earlier_count_as_lost() -> None:
    """Two of three owners were gone, one of them removed and not replaced yet. A recovery of the
    other one found enough owners, and acknowledged writes were gone without a word."""
    ring = ChangingRing(5, n=3)
    ring.cluster.run_until(ring.settled)
    first, second, *_ = ring.members
    ring.kill(first, second)
    ring.cluster.run(1.0)
    caller = ring.members[-1]
    ticket = ring.call(caller, Management.REMOVE, first.address)
    ring.cluster.run(0.1)
    refused = ring.result(caller, ring.call(caller, RECOVER, second.address))
    assert "have too few owners left" in refused
    assert ticket not in caller.replies


# --- Recovery while most voters are left: what ends a call.


RING = with_all_voters(ring_record(4, partitions=8))


def recovering() -> SingleNode:
    """A member that does not decide, and was asked to give up one that is down."""
    number = next(n for n in range(4) if rings.node_id(n) != RING.voters[0])
    lone = SingleNode(number=number, topology=RING)
    lone.state.peers.slow.clear()
    lost = next(peer for peer in lone.peers if peer != RING.voters[0])
    lone.step(e.PeerDown(lost))
    assert sent(m.ManageRequest, ask(lone, 5)).keys() == {RING.voters[0]}
    return lone


def ask(lone: SingleNode, ticket: int) -> list[e.Effect]:
    (lost,) = set(lone.peers) - lone.state.peers.up
    request = m.ManageRequest(0, 0, 0, Management.RECOVER, [lost.hex()], 0, True)
    return lone.step(e.Manage(ticket, request))


def test_the_topology_shows_that_it_is_done() -> None:
    """The answer was lost."""
    lone = recovering()
    (lost,) = set(lone.peers) - lone.state.peers.up
    left = [peer for peer in RING.voters if peer != lost]
    lone.learn(replace(RING.with_voters(left).marked(lost, MemberState.LOST), epoch=9))
    assert type(reply(lone.after(UPKEEP_SECONDS))) is m.StatusReply


def test_a_second_call_waits_beside_the_first() -> None:
    assert no_reply(ask(recovering(), 6))


def test_it_ends_if_no_record_is_chosen() -> None:
    lone = recovering()
    for peer in lone.peers:
        lone.step(e.PeerDown(peer))
    lone.state.peers.up.discard(lone.me)
    assert no_reply(lone.after(UPKEEP_SECONDS)), "a voter may return"
    assert reply(lone.after(CHOICE_SECONDS)).code == m.FailedCode.INDETERMINATE


def test_the_member_that_decides_refuses() -> None:
    lone = recovering()
    asked = only(m.ManageRequest, lone.after(UPKEEP_SECONDS))
    refusal = m.Failed.because(asked.id, m.FailedCode.USAGE, "too few")
    closing = m.Refused.closing(asked.id)
    for undecided in (closing, refusal._replace(cause=m.Cause.SUPERSEDED)):
        assert no_reply(lone.receive(RING.voters[0], undecided))
    assert reply(lone.receive(RING.voters[0], refusal)).detail == "too few"
    assert encode(RING) == encode(lone.state.ring.topology)


# --- A forced recovery, by hand: which answers count, and which record goes on.


ONE_VOTER = ring_record(3, partitions=8)
"""Its first member is the only voter."""


def forcing_recovery() -> tuple[SingleNode, bytes, int]:
    """The only voter of three members is given up. Returns the other one, and the id of the
    question to it."""
    lone = SingleNode(topology=ONE_VOTER, number=1, up=[1])
    lost, peer = lone.peers
    request = m.ManageRequest(0, 0, 0, Management.RECOVER, [lost.hex()])
    asked = sent(m.RecoverRequest, lone.step(e.Manage(5, request)))
    assert set(asked) == {peer}
    return lone, peer, asked[peer].id


def topology(lone: SingleNode) -> RingRecord:
    assert lone.state.ring.topology is not None
    return lone.state.ring.topology


def test_a_record_that_was_accepted_only_may_have_been_chosen() -> None:
    lone, peer, id = forcing_recovery()
    accepted = codec.encode(encode(ONE_VOTER.with_member(newcomer(7))))
    effects = lone.receive(peer, m.RecoverState(id, encode(ONE_VOTER), accepted))
    assert type(reply(effects)) is m.StatusReply
    assert newcomer(7) in topology(lone).members


def test_all_others_have_to_answer() -> None:
    lone = SingleNode(topology=ring_record(4, partitions=8), number=1, up=[1, 2])
    lost, first, second = lone.peers
    request = m.ManageRequest(0, 0, 0, Management.RECOVER, [lost.hex()])
    asked = sent(m.RecoverRequest, lone.step(e.Manage(5, request)))
    assert set(asked) == {first, second}
    state = m.RecoverState(asked[first].id, encode(lone.topology), b"")
    assert no_reply(lone.receive(first, state))
    assert no_reply(lone.receive(first, state)), "twice is once"
    assert type(reply(lone.receive(second, state))) is m.StatusReply


def test_an_older_vote_says_nothing() -> None:
    lone, peer, id = forcing_recovery()
    newer = ONE_VOTER.with_member(newcomer(7))
    lone.receive(peer, m.RecoverState(id, encode(newer), codec.encode(encode(ONE_VOTER))))
    assert newcomer(7) in topology(lone).members


@pytest.mark.parametrize("record", [[b"junk"], []])
def test_damaged_and_late_answers_do_not_count(record: list[Any]) -> None:
    lone, peer, id = forcing_recovery()
    assert no_reply(lone.receive(peer, m.RecoverState(id, record, b"")))
    assert lone.state.counters["poison_records"] == 1
    assert no_reply(lone.receive(peer, m.RecoverState(id + 1, encode(ONE_VOTER), b"")))
    lone.wait(FOUND_GRACE_SECONDS)
    effects = lone.after(1.0)
    assert reply(effects).detail.startswith("the recovery got no answer from")
    assert no_reply(lone.receive(peer, m.RecoverState(id, encode(ONE_VOTER), b"")))
    assert topology(lone).epoch == 1


def test_only_members_are_told_what_this_one_knows() -> None:
    lone = SingleNode(topology=ONE_VOTER)
    assert lone.receive(CLIENT, m.RecoverRequest(3)) == []
    assert seeking().receive(CLIENT, m.RecoverRequest(3)) == []
    told = only(m.RecoverState, lone.receive(lone.peers[0], m.RecoverRequest(3)))
    assert told == m.RecoverState(3, encode(ONE_VOTER), b"")


def test_voters_with_data_directories_are_waited_for() -> None:
    """They may return with their votes."""
    lone = SingleNode(topology=ring_record(2, partitions=8), number=1, up=[])
    lone.after(1.0)
    for _ in range(5):
        lone.after(REMOVE_SECONDS)
    assert topology(lone).epoch == 1

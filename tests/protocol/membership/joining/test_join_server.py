"""Requests for places, as the member that decides answers them. ``test_reused_addresses`` has whole
rings."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from dynamokv.limits import OLD_PLACE_SECONDS, REPLACE_SECONDS, UPKEEP_SECONDS
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.agreeing.changes import Wanted
from dynamokv.protocol.membership.joining.join_server import CLAIM_SECONDS
from dynamokv.ring.record import MemberState, RingRecord
from dynamokv.ring.record_codec import encode
from dynamokv.wire import messages as m
from dynamokv.wire.messages import JoinReason, Management
from dynamokv.wire.messages.features import NAMES_LEVEL
from tests.protocol.joining import ROUTE, answered, found_at_its_address, request, seeking
from tests.protocol.membership.changing_ring import ChangingRing, core_of
from tests.protocol.single_node import SingleNode, of, only, sent
from tests.ring import rings
from tests.ring.records import ring_record, with_all_voters
from tests.support.data_loss import kill_and_wipe

RING = with_all_voters(ring_record(3, partitions=8))
LEADER = next(number for number in range(3) if rings.node_id(number) == RING.voters[0])
OTHER = (LEADER + 1) % 3
OTHER_ID = rings.node_id(OTHER)


def leading(**changes: Any) -> SingleNode:
    return SingleNode(number=LEADER, topology=replace(RING, **changes))


def wanted(lone: SingleNode) -> set[bytes]:
    return set(lone.node.life.changes.wanted)


def test_settings_that_differ_are_named() -> None:
    reason, text = answered(leading().receive(ROUTE, request(7, partitions=16, n=2)))
    assert reason == JoinReason.MISMATCH
    assert "partitions is 8 in the ring and 16 in the joining process" in text
    assert "n is" not in text, "the ring's n wins"


def test_a_member_with_its_present_settings_is_told_the_topology() -> None:
    lone = leading()
    assert only(m.TopologyReply, lone.receive(ROUTE, request(OTHER))) == (NAMES_LEVEL, encode(RING))


def test_a_lost_member_needs_an_empty_directory() -> None:
    ring = RING.with_voters([rings.node_id(LEADER)]).marked(OTHER_ID, MemberState.LOST)
    lone = SingleNode(number=LEADER, topology=ring)
    assert answered(lone.receive(ROUTE, request(OTHER)))[0] == JoinReason.REPLACED


def test_a_follower_names_the_leader() -> None:
    lone = SingleNode(number=OTHER, topology=RING)
    lone.state.peers.slow.clear()
    address = rings.member(LEADER).address
    assert answered(lone.receive(ROUTE, request(7))) == (JoinReason.ASK, address)


@pytest.mark.slow
def test_without_a_leader_a_member_that_has_moved_is_connected_to() -> None:
    """Its vote may be needed."""
    lone = SingleNode(number=OTHER, topology=replace(RING, voters=(rings.node_id(LEADER),)), up=[])
    effects = lone.receive(ROUTE, request(LEADER, address="moved:1"))
    assert answered(effects)[0] == JoinReason.BUSY
    assert of(e.Connect, effects) == [e.Connect(rings.node_id(LEADER), "moved:1")]


def test_a_member_that_answers_at_its_address_has_not_moved() -> None:
    lone = leading()
    lone.state.peers.slow.clear()
    moved = request(OTHER, address="moved:1")
    assert answered(lone.receive(ROUTE, moved))[0] == JoinReason.BUSY
    lone.wait(OLD_PLACE_SECONDS)
    reason, text = answered(lone.receive(ROUTE, moved))
    assert reason == JoinReason.DUPLICATE
    assert "one identity cannot run twice" in text
    assert wanted(lone) == set()


def test_a_silent_process_at_the_old_address_is_waited_for() -> None:
    """It may be the member, or a host that has died without closing its connections."""
    lone = leading()
    lone.state.peers.slow.add(OTHER_ID)
    moved = request(OTHER, address="moved:1")
    for _ in range(round(3 * OLD_PLACE_SECONDS)):
        assert answered(lone.receive(ROUTE, moved))[0] == JoinReason.BUSY
        lone.wait(1.0)
    assert wanted(lone) == set()


def test_another_process_at_the_old_address_proves_the_move() -> None:
    lone = leading()
    moved = request(OTHER, address="moved:1")
    lone.receive(ROUTE, moved)
    lone.receive(OTHER_ID, m.Identified(0, rings.node_id(9), 0))
    assert e.Connect(OTHER_ID, "moved:1") in lone.receive(ROUTE, moved)
    assert wanted(lone) == set()
    found_at_its_address(lone, moved)
    assert wanted(lone) == {OTHER_ID}
    assert answered(lone.receive(ROUTE, moved))[0] == JoinReason.BUSY


def test_a_copy_that_has_gone_again_leaves_the_member_its_address() -> None:
    """It asked while the member was cut off. The ring then looked for the member there for ever."""
    lone = leading()
    moved = request(OTHER, address="moved:1")
    lone.step(e.PeerDown(OTHER_ID))
    assert e.Connect(OTHER_ID, "moved:1") in lone.receive(ROUTE, moved)
    assert e.Connect(OTHER_ID, "moved:1") in lone.after(UPKEEP_SECONDS)
    assert e.Connect(OTHER_ID, rings.member(OTHER).address) in lone.after(CLAIM_SECONDS)


def test_the_old_address_of_a_member_that_has_moved_is_not_its_place() -> None:
    lone = leading()
    lone.step(e.PeerDown(OTHER_ID))
    lone.receive(ROUTE, request(OTHER, address="moved:1"))
    successor = request(7, address=rings.member(OTHER).address)
    assert "has moved" in answered(lone.receive(ROUTE, successor))[1]


def test_a_copy_of_the_leader_is_refused_by_itself() -> None:
    lone = leading()
    assert answered(lone.receive(ROUTE, request(LEADER, address="copy:1")))[0] == (
        JoinReason.DUPLICATE
    )


def test_a_leader_that_has_moved_ignores_its_own_request() -> None:
    lone = leading()
    lone.state.change_settings(address="moved:1")
    assert lone.receive(ROUTE, request(LEADER, address="moved:1")) == []


def test_a_new_id_at_the_address_of_a_member_waits_until_that_was_silent_for_long() -> None:
    lone = leading()
    lone.step(e.PeerDown(OTHER_ID))
    successor = request(7, address=rings.member(OTHER).address)
    for _ in range(round(REPLACE_SECONDS)):
        reason, text = answered(lone.receive(ROUTE, successor))
        assert reason == JoinReason.BUSY
        assert "replaces that member if it stays down" in text
        lone.wait(1.0)
    assert not of(e.Report, lone.receive(ROUTE, successor))
    assert not of(e.Report, found_at_its_address(lone, successor)), "it is not agreed yet"
    assert wanted(lone) == {successor.node_id}
    third = next(number for number in range(3) if number not in (LEADER, OTHER))
    lone.step(e.PeerDown(rings.node_id(third)))
    another = request(8, address="n8:1", replace=rings.member(third).address)
    assert "another member is being replaced" in answered(lone.receive(ROUTE, another))[1]


def test_a_request_that_is_not_repeated_is_forgotten() -> None:
    lone = leading()
    lone.step(e.PeerDown(OTHER_ID))
    successor = request(7, address=rings.member(OTHER).address)
    lone.receive(ROUTE, successor)
    lone.wait(REPLACE_SECONDS)
    assert answered(lone.receive(ROUTE, successor))[0] == JoinReason.BUSY, "it begins anew"


def test_the_second_id_of_a_process_takes_the_place_of_the_first() -> None:
    lone = leading()
    first, second = request(7), request(8, address=rings.member(7).address)
    for asked in (first, second):
        lone.receive(ROUTE, asked)
        found_at_its_address(lone, asked)
    assert wanted(lone) == {second.node_id}


def test_a_member_that_is_removed_votes_no_more() -> None:
    lone, state = leading(), MemberState.LOST
    lone.step(e.PeerDown(OTHER_ID))
    asker = next(peer for peer in lone.peers if peer != OTHER_ID)
    assert lone.receive(asker, m.ChangeRequest(4, OTHER_ID, state)) == []
    record = RING
    for step in lone.node.life.changes.wanted[OTHER_ID].steps:
        record = step(record)
    assert OTHER_ID not in record.voters


def test_strangers_and_unknown_states_change_nothing() -> None:
    lone = leading()
    assert lone.receive(ROUTE, m.ChangeRequest(4, OTHER_ID, MemberState.LEAVING)) == []
    refused = sent(m.JoinAnswer, lone.receive(OTHER_ID, m.ChangeRequest(4, OTHER_ID, 99)))
    assert refused[OTHER_ID].reason == JoinReason.REFUSED
    assert wanted(lone) == set()


def test_another_zone_is_a_change_of_its_own() -> None:
    lone = leading()
    assert sent(m.JoinAnswer, lone.receive(ROUTE, request(OTHER, zone="b"))) == {}
    (changed,) = lone.node.life.changes.wanted.values()
    (step,) = changed.steps
    member = step(RING).member(OTHER_ID)
    assert member is not None
    assert (member.zone, member.address) == ("b", rings.member(OTHER).address)


def test_a_member_that_stays_after_all_is_marked_by_the_member_that_decides() -> None:
    lone = leading()
    back = m.ChangeRequest(4, OTHER_ID, MemberState.UP)
    assert lone.receive(OTHER_ID, back) == []
    (change,) = lone.node.life.changes.wanted.values()
    leaving = RING.marked(OTHER_ID, MemberState.LEAVING)
    assert [step(leaving).members for step in change.steps] == [RING.members]
    follower = SingleNode(number=OTHER, topology=RING)
    follower.state.peers.slow.clear()
    asked = sent(m.JoinAnswer, follower.receive(RING.voters[0], back))
    assert asked[RING.voters[0]].reason == JoinReason.ASK


def test_a_change_that_no_process_waits_for_ends_quietly() -> None:
    lone = leading()

    def refuse(_: RingRecord) -> RingRecord:
        raise ValueError("the record does not allow it")

    lone.node.life.changes.want(b"id", Wanted((refuse,), lambda _: False, None))
    assert sent(m.JoinAnswer, lone.after(UPKEEP_SECONDS)) == {}
    assert wanted(lone) == set()


# --- If a join request is invalid, it is refused, and the next valid one is accepted. One join
# request with a weight of 0 stopped a ring from ever growing again. The topology record refuses
# such a member with an exception, which came in the middle of a decision. The deciding member then
# believed for ever that a decision was under way.


BAD: list[dict[str, Any]] = [{"weight": 0}, {"weight": 2**63}, {"address": ""}]


@pytest.mark.parametrize("changes", BAD)
def test_the_next_request_is_accepted(changes: dict[str, Any]) -> None:
    lone = SingleNode(1)
    assert answered(lone.receive(ROUTE, request(7, **changes)))[0] == JoinReason.MISMATCH
    lone.receive(ROUTE, request(7))
    found_at_its_address(lone, request(7))
    assert request(7).node_id in lone.node.life.changes.wanted


@pytest.mark.parametrize("changes", BAD)
def test_a_founder_refuses_it_too(changes: dict[str, Any]) -> None:
    bench = seeking(expect_members=2)
    assert answered(bench.receive(ROUTE, request(7, **changes)))[0] == JoinReason.MISMATCH


# --- Two of three members that lost their data are told that the ring needs their data or a
# recovery. They were told for ever that the members that decide were choosing the record with their
# places.


@pytest.mark.slow
@pytest.mark.parametrize("left", range(3))
@pytest.mark.unmeasured
def test_a_recovery_gives_them_their_places(left: int) -> None:
    ring = ChangingRing(3)
    last = ring.members.pop(left)
    lost, ring.members = ring.members, [last]
    machines = [kill_and_wipe(ring.cluster, process) for process in lost]
    again = [ring.cluster.start(machine, expect_members=None) for machine in machines]
    ring.cluster.run(60.0)
    assert not any(process.ready for process in again)
    texts = [core_of(process).why_not_ready() for process in again]
    assert any("2 of the 3 voters are down" in text for text in texts), texts
    names = [machine.address for machine in machines]
    ticket = ring.call(last, Management.RECOVER, *names, accept_loss=True)
    assert ring.result(last, ticket) == {}
    ring.cluster.run_until(lambda: all(process.ready for process in again))
    ring.members += again
    ring.check()


def test_the_leader_asks_again_which_process_runs_at_a_place_that_is_claimed() -> None:
    lone = leading()
    effects = lone.receive(ROUTE, request(7, address=rings.member(OTHER).address))
    assert "checking which process" in answered(effects)[1]
    assert e.Send(OTHER_ID, m.Identify(0)) in effects

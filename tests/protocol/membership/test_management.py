"""Management calls, and what ``status()`` says about the changes that they begin."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from dynamokv.limits import UPKEEP_SECONDS
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.membership import plans
from dynamokv.protocol.membership.agreeing import progress
from dynamokv.protocol.membership.phase import Phase
from dynamokv.ring.record import MemberState, RingRecord
from dynamokv.ring.record_codec import encode
from dynamokv.wire import codec
from dynamokv.wire import messages as m
from dynamokv.wire.messages import JoinReason, Management
from tests.protocol.joining import seeking
from tests.protocol.membership.changing_ring import ChangingRing, core_of, record_of
from tests.protocol.open_calls import awaited
from tests.protocol.repair.range_transfer.copying import NEW, PARTITION, Copying, moving_ring
from tests.protocol.single_node import Bench, SingleNode, failed, no_reply, only, reply, sent
from tests.ring import rings
from tests.ring.records import ring_record, with_all_voters

RING = with_all_voters(ring_record(3, partitions=8))
TICKET = 5


def manage(
    bench: Bench, action: Management, *members: str, newcomers: int = 0, ticket: int = TICKET
) -> list[Effect]:
    options = m.PlanOptions().words() if action is Management.PLAN else []
    request = m.ManageRequest(0, 0, 0, action, [*members, *options], newcomers)
    return bench.step(e.Manage(ticket, request))


def follower(**settings: Any) -> SingleNode:
    """A member that does not decide itself."""
    number = next(n for n in range(3) if rings.node_id(n) != RING.voters[0])
    lone = SingleNode(number=number, topology=RING, **settings)
    for peer in lone.peers:
        lone.state.peers.slow.discard(peer)
    return lone


def planned(effects: list[Effect]) -> dict[str, Any]:
    result = codec.decode(reply(effects).document)
    assert isinstance(result, dict)
    return result


def test_without_a_ring_there_is_nothing_to_manage() -> None:
    text = reply(manage(seeking(), Management.LEAVE, "n1:1")).detail
    assert text == "this process has not joined a ring yet: wait until it is ready"


def test_members_are_named_by_address_or_id_and_one_by_one() -> None:
    lone = follower()
    addresses = [member.address for member in RING.members]
    assert (
        "no member has the address or id 'n9:1'"
        in reply(manage(lone, Management.LEAVE, "n9:1")).detail
    )
    assert "one member at a time" in reply(manage(lone, Management.LEAVE, *addresses)).detail
    assert "is up: call leave()" in reply(manage(lone, Management.REMOVE, addresses[0])).detail


def test_an_action_of_a_later_release_is_refused() -> None:
    """The member would have left."""
    lone = follower()
    request = m.ManageRequest(0, 0, 0, 99, [lone.me.hex()])
    assert (
        "does not know the management action 99"
        in reply(lone.step(e.Manage(TICKET, request))).detail
    )


def test_a_leave_names_the_epoch_of_its_call_on_a_new_link_too() -> None:
    """Without the epoch of its call, it undid a stay that had succeeded while the link was down."""
    lone, leader = follower(), RING.voters[0]
    lone.state.features.on_peer_down(leader)
    lone.state.features.on_peer_up(leader)
    asked = sent(m.ChangeRequest, manage(lone, Management.LEAVE, lone.me.hex()))
    assert asked[leader].since == RING.epoch


def test_a_request_is_repeated_until_the_topology_has_it() -> None:
    lone = follower()
    leader = RING.voters[0]
    asked = sent(m.ChangeRequest, manage(lone, Management.LEAVE, lone.me.hex()[:8]))
    assert {(to, x.node_id, x.state, x.since) for to, x in asked.items()} == {
        (leader, lone.me, MemberState.LEAVING, RING.epoch)
    }
    again = sent(m.ChangeRequest, lone.after(UPKEEP_SECONDS))
    assert again == asked
    for reason in (JoinReason.BUSY, JoinReason.ASK):
        answer = m.JoinAnswer(asked[leader].id, reason, "later")
        assert no_reply(lone.receive(leader, answer))
    lone.learn(RING.marked(lone.me, MemberState.LEAVING))
    assert sent(m.ChangeRequest, lone.after(UPKEEP_SECONDS)) == {}


def test_a_refusal_reaches_the_caller() -> None:
    lone = follower()
    asked = only(m.ChangeRequest, manage(lone, Management.LEAVE, lone.me.hex()))
    refusal = m.JoinAnswer(asked.id, JoinReason.REFUSED, "the last member cannot leave")
    effects = lone.receive(RING.voters[0], refusal)
    assert failed(effects) == m.FailedCode.USAGE
    assert reply(effects).detail == "the last member cannot leave"
    assert asked.id not in awaited(lone.state)
    assert lone.receive(RING.voters[0], refusal) == [], "once"


def test_the_change_of_a_call_that_was_cancelled_continues() -> None:
    lone = follower()
    asked = only(m.ChangeRequest, manage(lone, Management.LEAVE, lone.me.hex()))
    lone.step(e.Forget(TICKET))
    lone.step(e.Forget(TICKET))
    assert only(m.ChangeRequest, lone.after(UPKEEP_SECONDS)) == asked
    lone.learn(RING.marked(lone.me, MemberState.LEAVING))
    assert sent(m.ChangeRequest, lone.after(UPKEEP_SECONDS)) == {}
    assert asked.id not in awaited(lone.state)


def test_a_refusal_in_the_background_is_logged() -> None:
    lone = follower()
    asked = only(m.ChangeRequest, manage(lone, Management.LEAVE, lone.me.hex()))
    lone.step(e.Forget(TICKET))
    manage(lone, Management.LEAVE, lone.peers[0].hex(), ticket=TICKET + 1)
    effects = lone.receive(RING.voters[0], m.JoinAnswer(asked.id, JoinReason.REFUSED, "no"))
    assert [it.text for it in effects if type(it) is e.Report] == [
        "a membership change that continued in the background is refused: no"
    ]
    assert asked.id not in awaited(lone.state)


def test_a_request_that_arrives_twice_is_one_call() -> None:
    lone = follower()
    request = m.ManageRequest(7, 1, 9000, Management.LEAVE, [lone.me.hex()])
    first, second = (only(m.ChangeRequest, lone.receive(b"client", request)) for _ in range(2))
    assert (first.id in awaited(lone.state), second.id in awaited(lone.state)) == (False, True)


@pytest.mark.slow
@pytest.mark.parametrize("returns", [False, True])
def test_a_removal_that_found_too_few_voters_continues_unless_its_member_returns(returns) -> None:
    ring = ChangingRing(3)
    asked, voter, lost = ring.members
    ring.kill(voter, lost)
    ring.cluster.run(0.5)
    request = m.ManageRequest(7, 1, 9000, Management.REMOVE, [lost.address])
    asked.feed(e.Received(b"client", request))
    core_of(asked).life.changes.wanted.clear()  # as if another member had led
    if returns:
        lost = ring.back(lost)
        ring.cluster.run(2.0)
        ring.kill(lost)
    ring.back(voter)
    ring.cluster.run(6.0)
    assert asked.state.ring.is_member(lost.state.node_id) == returns


def test_a_member_that_has_left_serves_no_call() -> None:
    """A client that did not know it yet waited for ever."""
    lone = follower()
    lost, client = next(peer for peer in lone.peers if peer not in RING.voters[:1]), b"client"
    lone.step(e.PeerDown(lost))
    request = m.ManageRequest(7, 1, 9000, Management.REMOVE, [lost.hex()])
    assert only(m.ChangeRequest, lone.receive(client, request))
    others = tuple([tuple(o for o in owners if o != lone.me) for owners in RING.owners])
    without = replace(RING.with_voters(lone.peers), owners=others).without_member(lone.me)
    lone.learn(without)
    assert only(m.Refused, lone.after(UPKEEP_SECONDS)).reason == m.RefusedReason.NOT_READY
    assert only(m.Refused, lone.receive(client, request)).reason == m.RefusedReason.NOT_READY
    assert reply(manage(lone, Management.PLAN)).detail.startswith("this member has left the ring")


def test_a_member_that_is_cut_off_serves_no_client() -> None:
    """The client reached the others, and waited as long as the partition lasted."""
    lone = follower()
    request = m.ManageRequest(7, 1, 9000, Management.LEAVE, [lone.me.hex()])
    assert only(m.ChangeRequest, lone.receive(b"client", request))
    for peer in lone.peers:
        lone.step(e.PeerDown(peer))
    assert only(m.Refused, lone.after(UPKEEP_SECONDS)).reason == m.RefusedReason.NOT_READY
    assert only(m.Refused, lone.receive(b"client", request)).reason == m.RefusedReason.NOT_READY
    assert no_reply(manage(lone, Management.LEAVE, lone.me.hex())), "its own calls wait"


def test_a_plan_counts_copies_and_changes_nothing() -> None:
    lone = follower()
    plan = planned(manage(lone, Management.PLAN, newcomers=1))
    assert plan["of"] == 24
    assert 0 < plan["moving"] == plan["copies"]["newcomer 1"]
    alone = planned(manage(lone, Management.PLAN, RING.members[0].address))
    assert alone["moving"] == 0, "the others have everything"
    assert lone.state.ring.topology == RING


def test_a_plan_ends_though_more_would_move(monkeypatch: pytest.MonkeyPatch) -> None:
    """Owners of a partition are replaced one by one, each by a plan of its own."""
    whole = planned(manage(follower(), Management.PLAN, newcomers=6))
    monkeypatch.setattr(plans, "PLANS_MAX", 1)
    assert 0 < planned(manage(follower(), Management.PLAN, newcomers=6))["moving"] < whole["moving"]


def test_a_plan_without_members_is_refused() -> None:
    """It raised an error inside the core."""
    addresses = [member.address for member in RING.members]
    assert "cannot leave" in reply(manage(follower(), Management.PLAN, *addresses)).detail


# --- what status() says ---------------------------------------------------------------------------


def changes(bench: Bench) -> dict[str, dict[str, Any]]:
    return progress.changes(bench.node.life)


@pytest.mark.slow
def test_nothing_changes_in_a_settled_ring_or_without_one() -> None:
    assert changes(follower()) == {}
    assert changes(seeking()) == {}
    assert progress.filling(follower().node.life) is None


def test_newcomers_and_what_they_wait_for() -> None:
    copying = Copying()
    found = changes(copying)
    assert found == {
        NEW.hex(): {
            "change": "taking partitions",
            "partitions": 1,
            "blocked_by": "",
            **dict.fromkeys(("rows", "rows_per_second", "seconds_left")),
        },
    }
    owner = Copying(node_id=copying.owners[0])
    owner.step(e.PeerDown(NEW))
    address = owner.state.ring.address_of(NEW)
    assert (
        changes(owner)[NEW.hex()]["blocked_by"] == f"waits for {address}, which cannot be reached"
    )


@pytest.mark.parametrize(
    ("state", "text"),
    [(MemberState.LEAVING, "leaving"), (MemberState.LOST, "being replaced")],
)
def test_members_that_leave(state: MemberState, text: str) -> None:
    gone, *others = RING.members
    ring: RingRecord = RING.with_voters([member.node_id for member in others])
    ring = ring.marked(gone.node_id, state)
    lone = SingleNode(number=1, topology=ring)
    found = changes(lone)[gone.node_id.hex()]
    assert (found["change"], found["partitions"]) == (text, 8)


def test_too_few_owners_are_left() -> None:
    lone = follower()
    lost = RING.with_voters([lone.me])
    for peer in lone.peers:
        lost = lost.marked(peer, MemberState.LOST)
    lone.learn(lost)
    found = progress.blocked_by(lone.node.life, lone.peers[0], leaves=True)
    assert found.startswith("8 partitions have too few owners")


def test_nobody_decides() -> None:
    copying = Copying()
    for member in copying.state.ring.member_ids:
        if member != NEW:
            copying.step(e.PeerDown(member))
    text = changes(copying)[NEW.hex()]["blocked_by"]
    assert text.startswith("3 of the 3 voters are down: start ")


def test_the_progress_of_a_copy() -> None:
    copying = Copying()
    copying.wait(2.0)
    copying.state.counters["repaired_by_exchange_fetched"] += 10
    copying.state.counters["copied_bytes"] += 3000
    copying.equals(copying.owners[0])
    found = progress.filling(copying.node.life)
    assert found is not None
    assert (found["rows"], found["partitions"]) == (10, 1)
    assert found["rows_per_second"] == pytest.approx(5.0, rel=0.1)
    assert found["bytes_per_second"] == pytest.approx(1500, rel=0.1)
    assert found["sources"] == {owner.hex(): owner == copying.owners[0] for owner in copying.owners}
    assert encode(moving_ring()) == encode(moving_ring())
    assert PARTITION in copying.copies.moving


# --- Two members are removed at the same moment, by calls to different members.


@pytest.mark.slow
def test_only_one_of_two_that_share_partitions_is_removed() -> None:
    """Each call looked at the ring without the other one. Both members were given up, with the only
    copies of some writes, and both calls waited for ever."""
    ring = ChangingRing(5)
    leader = ring.leader()
    down = [member for member in ring.members if member is not leader][:2]
    ring.kill(*down)
    ring.cluster.run(2.0)
    calls = {
        gone.name: (caller, ring.call(caller, Management.REMOVE, gone.address))
        for caller, gone in zip(ring.members, down, strict=False)
    }
    ring.cluster.run(2.0)
    (kept,) = [gone for gone in down if calls[gone.name][1] in calls[gone.name][0].replies]
    refused = ring.result(*calls.pop(kept.name))
    assert "too few owners left to copy from" in refused

    again = ring.back(kept)
    ring.until(lambda: again.ready)
    (other,) = calls.values()
    assert ring.result(*other) == {}
    ring.until(ring.settled)
    assert len(record_of(again).members) == 4
    ring.check()


@pytest.mark.slow
@pytest.mark.parametrize("wait", [True, False])
def test_a_member_that_leaves_during_its_join_knows_that_it_has_left(wait: bool) -> None:
    """It owned nothing, so one record removed it. It then reported that it was replaced, or asked
    for a place again."""
    ring = ChangingRing()
    newcomer = ring.start("n4", wait=wait)
    ring.cluster.run_until(lambda: newcomer.state.ring.topology is not None)
    assert ring.result(newcomer, ring.call(newcomer, Management.LEAVE, newcomer.address)) == {}
    ring.cluster.run(2.0)
    assert core_of(newcomer).life.phase is Phase.LEFT
    assert len(record_of(ring.members[0]).members) == 3


def test_a_move_waits_for_a_majority_of_its_next_owners() -> None:
    """The present owners that are up have every write, so only the next ones lack the first."""
    first, _, last = moving_ring().owners[PARTITION]
    member = Copying(node_id=last)
    address = member.state.ring.address_of(first)
    member.state.peers.up.remove(first)
    assert address not in progress.blocked_by(member.node.life, NEW, leaves=False)
    member.state.peers.up.remove(NEW)
    assert address in progress.blocked_by(member.node.life, NEW, leaves=False)


def test_a_plan_for_an_unknown_member_is_refused() -> None:
    refusal = reply(manage(follower(), Management.PLAN, "n9:1"))
    assert "no member has the address or id 'n9:1'" in refusal.detail

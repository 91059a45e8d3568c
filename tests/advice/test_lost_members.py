"""Advice on members that are down: ``recover``, ``remove`` and ``leave``."""

from __future__ import annotations

import pytest

from dynamokv import Index
from dynamokv.protocol.coordinator import new_versions
from dynamokv.protocol.membership.agreeing.changes import Wanted
from dynamokv.protocol.membership.agreeing.progress import blocked_by
from dynamokv.protocol.membership.leaving.lost_owners import lost_members
from dynamokv.ring.record import MemberState
from dynamokv.testing.ring import Ring
from dynamokv.wire.messages import Management
from tests.advice.following import call_in, command_in, named, refusal, said
from tests.advice.simulated import assert_serves, crash, fill, line_with, run
from tests.protocol.membership.changing_ring import ChangingRing, core_of, in_order, record_of
from tests.protocol.membership.leaving import (
    test_ended_or_cut_off,
    test_hint_reports,
    test_removals,
    test_removed_members,
)
from tests.protocol.membership.leaving.test_removals import ENOUGH, why

pytestmark = pytest.mark.slow

REMOVE_IT = r"\bremove(\(\))? (?:it|them|the members)"


def of_a_newcomer(ring, last):
    newcomer = ring.cluster.member("new", seeds=(last.address,), partitions=4)
    ring.advance(5)
    return newcomer.core.why_not_ready()


@pytest.mark.parametrize(
    "ask",
    [
        lambda ring, last: refusal(last.get, "key 1"),
        lambda ring, last: last.status()["majority_lost"],
        of_a_newcomer,
    ],
    ids=["a read", "the status", "a newcomer"],
)
def test_the_last_of_three_members_serves_after_the_named_command(ask):
    with Ring(3, partitions=4) as ring:
        fill(ring)
        *lost, last = sorted(ring, key=lambda it: it.node_id, reverse=True)
        crash(ring, *lost)
        assert run(ring, command_in(ask(ring, last))) == 0
        assert_serves(last)
        assert last.status()["majority_lost"] == ""


@pytest.mark.parametrize("lost", [3, 5])
def test_a_ring_that_has_lost_its_voters_takes_a_newcomer_after_the_named_command(lost):
    with Ring(6, partitions=1) as ring:
        voters = ring[0].session.process.state.ring.record.voters
        gone = [it for it in ring if bytes.fromhex(it.node_id) in voters][:lost]
        last = next(it for it in ring if bytes.fromhex(it.node_id) not in voters)
        crash(ring, *gone)
        newcomer = ring.cluster.member("new", seeds=(last.address,), partitions=1)
        ring.advance(5)
        assert run(ring, command_in(newcomer.core.why_not_ready())) == 0
        ring.cluster.run_until(lambda: newcomer.ready)


def test_a_removal_that_would_leave_too_few_owners_is_done_by_the_named_command():
    with Ring(3, n=1) as ring:
        last, lost = ring[0], ring[2]
        crash(ring, lost)
        assert run(ring, command_in(refusal(last.remove, lost.address))) == 0
        assert lost not in ring.nodes
        fill(ring)


def test_a_member_with_the_only_copy_is_given_up_by_the_named_command():
    with Ring(4, n=1, remove_after=15) as ring:
        last, lost, node_id = ring[0], ring[3], ring[3].node_id
        crash(ring, lost)
        ring.advance(60)
        assert run(ring, command_in(last.status()["away"][node_id])) == 0
        assert last.status()["away"] == {}
        fill(ring)


def test_moves_without_a_source_end_after_the_named_command():
    """The leader is made to give up an only owner, which ``remove`` would refuse."""
    with Ring(7, n=1, partitions=16) as ring:
        state = ring[0].session.process.state
        by_id = {bytes.fromhex(it.node_id): it for it in ring}
        leader, lost = by_id[state.leader()], min(by_id.keys() - state.ring.record.voters)
        crash(ring, by_id[lost])
        steps = (lambda record: record.marked(lost, MemberState.LOST),)
        leader.session.process.core.life.changes.want(lost, Wanted(steps, lost_members, None))
        ring.advance(5)
        assert run(ring, command_in(leader.status()["changes"][lost.hex()]["blocked_by"])) == 0
        ring.advance(10)
        assert leader.status()["changes"] == {}
        fill(ring)


def test_voters_in_memory_are_given_up_by_the_named_command():
    ring = test_ended_or_cut_off.ring_in_memory(3)
    last, *silent = ring.members
    test_ended_or_cut_off.cut(ring, silent)
    ring.kill(*silent)
    ring.cluster.run(test_ended_or_cut_off.LONG)
    command, _, option = command_in(line_with(last.reports, "waits for a majority"))
    lost, accepts = [it.address for it in silent], option == "--accept-loss"
    ticket = ring.call(last, Management[command.upper()], *lost, accept_loss=accepts)
    assert ring.result(last, ticket) == {}
    ring.check()


@pytest.mark.parametrize("call", ["remove", "recover"])
def test_a_member_that_is_up_is_taken_out_by_the_named_call(call):
    with Ring(4) as ring:
        fill(ring)
        spare = ring[3]
        member = spare.address if call == "remove" else [spare.address]
        call_in(refusal(getattr(ring[0], call), member), spare)()
        assert len(ring[0].status()["members"]) == 3
        assert_serves(ring[0])


def test_a_member_that_only_the_leader_reaches_is_taken_out_by_the_named_call():
    ring = ChangingRing(5)
    leader, *_, caller, spare = in_order(ring)
    ring.cluster.network.partition([caller.address], [spare.address])
    ring.cluster.run(3.0)
    message = ring.result(caller, ring.call(caller, Management.REMOVE, spare.address))
    ring.cluster.network.heal()
    action = Management[said(message, r"(\w+)\(\)").upper()]
    assert ring.result(spare, ring.call(spare, action, spare.address)) == {}
    assert record_of(leader).member(spare.state.node_id) is None


def test_a_member_that_is_away_without_remove_after_can_be_removed():
    with Ring(4) as ring:
        fill(ring)
        lost, node_id = ring[3], ring[3].node_id
        crash(ring, lost)
        said(ring[0].status()["away"][node_id], REMOVE_IT)
        ring[0].remove(lost.address)
        assert ring[0].status()["away"] == {}
        assert_serves(ring[0])


def test_a_ring_at_new_addresses_takes_a_newcomer_once_its_missing_member_is_removed():
    """The log advised adding a member, which the ring refused for the missing one."""
    ring, seeds = ChangingRing(remove_after=5.0), ("n4:1", "n5:1", "n6:1")
    *moved, lost = ring.members
    for member in ring.members:
        ring.cluster.stop(member)
    first = ring.back(moved[0], address=seeds[0], seeds=seeds)
    ring.back(moved[1], address=seeds[1], seeds=seeds)
    newcomer = ring.start("n6", seeds=seeds)
    ring.cluster.run(20)
    assert not newcomer.ready
    said(line_with(first.reports, "is not removed"), REMOVE_IT)
    ring.call(first, Management.REMOVE, lost.address)
    ring.cluster.run_until(lambda: newcomer.ready, 60)


def test_a_member_is_removed_once_the_named_leader_has_remove_after():
    ring, leader, other, _, away = test_removals.ring_of(4)
    leader.state.change_settings(remove_after=0.0)
    ring.kill(away)
    ring.cluster.run(ENOUGH)
    message = why(other, away)
    assert said(message, r"leader, (\S+),") == leader.address
    ring.kill(leader)
    ring.members.append(ring.back(leader, **named(message, remove_after=5.0)))
    ring.cluster.run_until(lambda: not record_of(other).member(away.state.node_id), 120, every=1)
    ring.check()


def test_a_member_that_outlived_its_fallback_member_can_be_removed():
    ring, leader, owner, (fallback, *_) = test_removed_members.with_spare_members()
    test_removed_members.cut_off(ring, owner, fallback)
    ring.cluster.run(3.0)
    test_removed_members.remove(ring, fallback)
    ring.cluster.run(2 * ENOUGH)
    said(why(ring.leader(), owner), REMOVE_IT)
    test_removed_members.remove(ring, owner)
    assert record_of(leader).member(owner.state.node_id) is None
    ring.check()


def test_the_leave_of_a_member_that_died_with_hints_ends_with_its_removal():
    ring, holder, _, _ = test_hint_reports.departing()
    ring.kill(holder)
    ring.cluster.run(15.0)
    leader, node_id = ring.leader(), holder.state.node_id
    said(blocked_by(core_of(leader).life, node_id, leaves=True), REMOVE_IT)
    assert ring.result(leader, ring.call(leader, Management.REMOVE, holder.address)) == {}
    assert record_of(leader).member(node_id) is None
    ring.check()


def test_an_index_is_built_once_the_absent_owner_is_removed():
    with Ring(4, partitions=4) as ring:
        users, index, lost = ring[0].atomic("users"), Index("city", field="city"), ring[3]
        users.put("ada", {"city": "London"})
        crash(ring, lost)
        said(refusal(users.create_index, index, timeout=5), REMOVE_IT)
        ring[0].remove(lost.address)
        assert users.create_index(index).items == 1


def test_a_counter_with_too_many_shares_counts_once_the_absent_member_is_removed(monkeypatch):
    monkeypatch.setattr(new_versions, "CONTEXT_ENTRIES_MAX", 2)
    with Ring(4, partitions=1, tombstone_grace=20) as ring:
        first, *_ = owners = ring.owners("home", bucket="views", kind="counter")
        views, lost = first.counters("views"), owners[-1]
        crash(ring, lost)
        for owner in owners[:2]:
            owner.counters("views").incr("home")
        ring.advance(45)  # which closes both shares
        said(refusal(views.incr, "home"), REMOVE_IT)
        first.remove(lost.address)
        ring.advance(180)
        views.incr("home")
        assert views.get("home") == 3


def test_a_member_that_cannot_be_stopped_from_afar_is_taken_out_by_the_named_call():
    ring = ChangingRing(4)
    caller, *_, spare = ring.members
    message = ring.result(caller, ring.call(caller, Management.HAND_OVER, spare.address))
    action = Management[said(message, r"(\w+)\(\)").upper()]
    assert ring.result(caller, ring.call(caller, action, spare.address)) == {}
    assert record_of(caller).member(spare.state.node_id) is None


def test_the_hints_of_a_member_in_memory_survive_the_named_call():
    ring, holder = test_hint_reports.written_alone(durable=False)
    warnings = test_hint_reports.warnings_of(ring)
    ring.cluster.stop(holder)
    action = Management[said(warnings[0], r"(\w+)\(\)").upper()]
    ring, holder = test_hint_reports.written_alone(durable=False)
    ticket = ring.call(holder, action, holder.address)
    ring.cluster.network.heal()
    assert ring.result(holder, ticket) == {}
    ring.cluster.stop(holder)
    test_hint_reports.check(ring)

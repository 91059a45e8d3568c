"""Under ``remove_after``, the ring removes a member that stays away, unless that is unsafe."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dynamokv.limits import REPLACE_SECONDS
from dynamokv.protocol.membership.agreeing.progress import changes
from dynamokv.protocol.membership.leaving.removals import RETURN_SECONDS
from dynamokv.protocol.membership.phase import Phase
from dynamokv.protocol.replica.doubt import DoubtCause
from dynamokv.ring.record import MemberState
from dynamokv.wire.messages import Management
from dynamokv.wire.messages.stops import Absence, QuorumThen
from tests.protocol.joining import seeking
from tests.protocol.membership.changing_ring import ChangingRing, core_of, in_order, record_of

pytestmark = pytest.mark.slow

AFTER = 4.0
"""Longer than the failure detector of these rings needs to declare a member down."""

ENOUGH = AFTER + 2.5


def ring_of(count, **settings):
    """A ring, and its members with the leader first."""
    ring = ChangingRing(count, **{"remove_after": AFTER, "partitions": 4, **settings})
    for member in ring.members:
        table = member.core.reach.detector.member_table
        table.settings = table.settings._replace(suspicion_periods=3.0, suspicion_spread=1.0)
    return ring, *in_order(ring)


def removals(process):
    return core_of(process).life.changes.removals


def why(observer, away):
    return removals(observer).status()[away.state.node_id.hex()]


def is_member(observer, process):
    return observer.state.ring.is_member(process.state.node_id)


def is_gone(ring, process):
    return ring.settled() and record_of(ring.members[0]).member(process.state.node_id) is None


def cut_off(ring, *processes):
    ring.members = [member for member in ring.members if member not in processes]
    sides = ([one.address for one in side] for side in (processes, ring.members))
    ring.cluster.network.partition(*sides)


def overdue(ring, leader, away):
    """The record and the time of the moment before a removal."""
    ring.kill(away)
    ring.cluster.run(AFTER - 1.0)
    removals(leader)._away_since[away.state.node_id] -= AFTER
    return record_of(leader), leader.clock.monotonic()


def doubt(process):
    """It cannot catch up while an owner is away."""
    process.state.health.on_lost_writes(range(len(process.state.ring.owners)), DoubtCause.DAMAGE)


# --- it is removed --------------------------------------------------------------------------------


@pytest.mark.parametrize("number", [0, 3], ids=["leader", "no voter"])
def test_a_member_that_stays_away_is_removed_and_its_copies_are_restored(number):
    ring, *members = ring_of(4)
    ring.kill(away := members[number])
    observer = ring.members[-1]
    ring.cluster.run(AFTER - 2.0)
    assert why(observer, away).startswith("remove_after ends in")
    ring.cluster.run_until(lambda: is_gone(ring, away), 30.0, every=0.1)
    ring.cluster.run(1.0)
    assert record_of(observer).replicas == 3
    assert removals(observer).status() == {}
    assert any("has been removed from the ring" in text for text in observer.reports)
    ring.check()


def test_without_the_setting_it_stays():
    ring, leader, *_, away = ring_of(4, remove_after=0.0)
    ring.kill(away)
    ring.cluster.run(ENOUGH)
    assert "remove_after is not set" in why(leader, away)


def test_the_setting_of_the_leader_counts():
    ring, leader, other, _, away = ring_of(4)
    leader.state.change_settings(remove_after=0.0)
    ring.kill(away)
    ring.cluster.run(ENOUGH)
    assert f"waits for the leader, {leader.address}" in why(other, away)


def test_a_dead_member_of_three_is_removed_when_a_fourth_has_joined():
    ring, leader, _, away = ring_of(3)
    ring.kill(away)
    ring.cluster.run(ENOUGH)
    assert "the ring needs n=3 members" in why(leader, away)
    assert (
        sum("is unreachable, but is not removed: the ring needs" in text for text in leader.reports)
        == 1
    )
    ring.join("n4")
    ring.until(lambda: is_gone(ring, away))
    ring.check()


@pytest.mark.parametrize("count", [3, 4])
def test_an_empty_host_at_the_address_of_a_dead_member_gets_in(count):
    ring, *_, away = ring_of(count)
    ring.kill(away)
    away.machine.wipe()
    empty = ring.back(away)
    ring.cluster.run_until(lambda: empty.ready, REPLACE_SECONDS + 5.0)
    ring.members.append(empty)
    ring.until(lambda: is_gone(ring, away))
    assert len(record_of(empty).members) == count
    ring.check()


def test_five_copies_survive_two_members_that_are_away():
    ring, leader, *others = ring_of(7, n=5)
    ring.kill(*others[-2:])
    ring.cluster.run_until(lambda: len(record_of(leader).members) == 5, 30.0, every=0.1)
    ring.check()


def test_a_raise_of_n_adds_no_copies_to_what_absent_members_hold():
    """A write from before may be on an owner and in a hint, however many owners there are now."""
    ring, leader, *_, other, away = ring_of(7)
    ring.kill(other)
    record, now = overdue(ring, leader, away)
    raised = replace(record, n=7, owners=(tuple(record.region_of),) * record.partitions)
    assert "last copy" in removals(leader)._obstacle(raised, away.state.node_id, now)
    removals(leader)._quorum_then.clear()
    assert not removals(leader)._risk(raised, away.state.node_id, now)


def test_a_later_process_assumes_the_smallest_quorum_until_it_is_told():
    ring, leader, *_, other, away = ring_of(7, n=7)
    ring.kill(other)
    record, now = overdue(ring, leader, away)
    peer, kept = away.state.node_id, removals(leader)
    kept.on_quorum_then(other.state.node_id, QuorumThen(peer, 5))
    assert kept._quorum_then[peer] == 4

    leader.state.peers.seen_up.remove(peer)
    kept._quorum_then.clear()
    kept.tick(now)
    assert "last copy" in kept._risk(record, peer, now)
    kept.on_quorum_then(other.state.node_id, QuorumThen(peer, 4))
    assert not kept._risk(record, peer, now)


# --- the time -------------------------------------------------------------------------------------


def test_a_member_that_returns_for_a_moment_gets_the_whole_time_again():
    ring, leader, *_, away = ring_of(4)
    ring.kill(away)
    ring.cluster.run(AFTER - 2.0)
    ticked_at = removals(leader)._ticked_at
    ring.cluster.run_until(lambda: removals(leader)._ticked_at > ticked_at)
    again = ring.back(away)
    ring.cluster.run_until(lambda: away.state.node_id in leader.state.peers.up, 0.9)
    ring.kill(again)
    ring.cluster.run(AFTER - 0.5)
    assert is_member(leader, away)


def test_the_time_in_which_the_leader_was_paused_does_not_count():
    ring, leader, *others, away = ring_of(4)
    for other in others:
        other.state.change_settings(remove_after=0.0)
    ring.kill(away)
    ring.cluster.run(AFTER - 2.0)
    ring.cluster.pause(leader, frozen=False)
    ring.cluster.run(5.0)
    ring.cluster.resume(leader)
    ring.cluster.run(AFTER - 1.0)
    assert is_member(leader, away)
    ring.cluster.run(4.0)
    assert not is_member(leader, away)


def test_the_time_in_which_the_ring_was_split_does_not_count():
    ring, leader, second, third, away = ring_of(4, remove_after=2 * AFTER)
    cut_off(ring, third, away)
    ring.cluster.run(2 * AFTER)
    ring.kill(away)
    ring.cluster.network.heal()
    ring.cluster.run(2 * AFTER - 2.0)
    assert is_member(second, away)
    assert is_member(leader, away)


def test_restarts_of_the_others_do_not_keep_a_dead_member_in_the_ring():
    """As under ``--max-requests``. During each of them, only half of the members are up."""
    ring, *_, away = ring_of(4, remove_after=40.0)
    ring.kill(away)
    for turn in range(6):
        ring.cluster.run(8.0)
        assert turn > 3 or is_member(ring.members[0], away)
        ring.kill(recycled := ring.members[0])
        ring.cluster.run(1.5)
        ring.members.append(ring.back(recycled))
    assert not is_member(ring.members[0], away)


def test_a_member_believes_its_own_eyes_before_the_time_that_it_is_told():
    ring, leader, other, _, away = ring_of(4, remove_after=100.0)
    ring.kill(away)
    ring.cluster.run(ENOUGH)
    removals(leader).on_absence(other.state.node_id, Absence(away.state.node_id, 200_000))
    assert "remove_after ends in 9" in why(leader, away)


# --- the conditions -------------------------------------------------------------------------------


def test_a_member_that_only_the_leader_cannot_reach_stays():
    ring, leader, *_, away = ring_of(4)
    ring.cluster.network.partition([leader.address], [away.address])
    ring.cluster.run(ENOUGH)
    assert why(leader, away) == "other members may still reach it"


def test_a_minority_with_most_voters_removes_nobody():
    """The three that are hidden own nothing, so only this rule protects them."""
    ring, leader, *others = ring_of(3, partitions=1)
    ring.join("n4", "n5", "n6")
    ring.until(ring.settled)
    record, leader = record_of(leader), ring.leader()
    hidden = [one for one in ring.members if one.state.node_id not in record.owners[0]]
    assert len(hidden) == 3
    cut_off(ring, *hidden)
    ring.cluster.run(ENOUGH)
    assert record_of(others[0]) == record
    assert "does not reach most of the ring" in why(others[0], hidden[0])


def test_a_member_that_reaches_nobody_logs_that_only_when_the_time_is_over():
    """At each start, before its links were up, it warned that every other member was away."""
    ring, *_, alone = ring_of(3, remove_after=2 * AFTER)

    def warnings():
        return sum("may be cut off itself" in text for text in alone.reports)

    ring.cluster.run(2 * AFTER)
    cut_off(ring, alone)
    ring.cluster.run(2 * AFTER - 1.0)
    assert warnings() == 0
    ring.cluster.run(2 * AFTER)
    assert warnings() == 2


def test_without_most_voters_it_says_so():
    ring, first, second, _, away = ring_of(4)
    overdue(ring, first, away)
    first.state.peers.full.update((first.state.node_id, second.state.node_id))
    assert "voters cannot vote" in why(first, away)


def test_it_stays_while_a_second_owner_is_away():
    ring, leader, *_, second, away = ring_of(5)
    ring.kill(second, away)
    ring.cluster.run(ENOUGH)
    assert "may hold the last copy" in why(leader, away)
    assert why(leader, away).endswith(second.address)


def test_it_stays_while_a_member_that_may_hold_its_hints_is_away():
    """The two share no partition. A sloppy write may have been acknowledged by just these two."""
    ring, *members = ring_of(6, partitions=2)
    owners = record_of(members[0]).owners
    assert set(owners[0]).isdisjoint(owners[1])
    away = [next(one for one in members[::-1] if one.state.node_id in each) for each in owners]
    ring.kill(*away)
    ring.cluster.run(ENOUGH)
    assert all("may hold the last copy" in why(ring.members[0], one) for one in away)


@pytest.mark.parametrize("number", [0, 1], ids=["leader", "other"])
def test_it_stays_while_another_owner_is_in_doubt(number):
    ring, *members, away = ring_of(4)
    ring.kill(away)
    ring.cluster.run(1.0)
    doubt(members[number])
    ring.cluster.run(ENOUGH)
    assert why(members[0], away).endswith(members[number].address)


def test_the_leader_knows_the_doubt_of_a_member_that_shares_no_partition_with_it():
    ring, leader, *others = ring_of(6, partitions=2)
    (theirs,) = [each for each in record_of(leader).owners if leader.state.node_id not in each]
    doubting, _, away = [one for one in others if one.state.node_id in theirs]
    ring.kill(away)
    ring.cluster.run(1.0)
    doubt(doubting)
    ring.cluster.run(ENOUGH)
    assert why(leader, away).endswith(doubting.address)


def test_it_stays_while_the_disk_of_another_owner_is_full():
    ring, leader, other, _, away = ring_of(4)
    ring.kill(away)
    for _ in range(2):
        other.do(lambda: other.executor.perform(core_of(other).reach.on_disk_refused()))
        ring.cluster.run(ENOUGH / 2)
    assert why(leader, away).endswith(other.address)


def test_an_owner_that_has_just_returned_gets_time_to_report_a_doubt():
    ring, leader, *_, second, away = ring_of(5)
    ring.kill(second, away)
    ring.cluster.run(ENOUGH)
    ring.back(second)
    ring.cluster.run(RETURN_SECONDS - 1.0)
    assert is_member(leader, away)
    ring.cluster.run(4.0)
    assert not is_member(leader, away)


def test_it_stays_until_the_copies_of_a_lost_member_are_restored():
    ring, leader, *_, away = ring_of(6, partitions=2)
    record, then = overdue(ring, leader, away)
    assert removals(leader).due(record, then) == away.state.node_id
    (others,) = [each for each in record.owners if away.state.node_id not in each]
    lost = next(one for one in others if one != leader.state.node_id)
    record = record.with_voters([leader.state.node_id]).marked(lost, MemberState.LOST)
    assert removals(leader).due(record, then) is None


def test_a_partition_that_still_has_too_few_owners_keeps_them():
    ring, leader, *_, away = ring_of(4)
    record, then = overdue(ring, leader, away)
    assert removals(leader).due(record, then) == away.state.node_id
    growing = replace(record, owners=((away.state.node_id,), *record.owners[1:]))
    assert removals(leader).due(growing, then) is None


def test_the_only_copy_is_never_given_up():
    ring, leader, _, away = ring_of(3, n=1)
    ring.kill(away)
    ring.cluster.run(ENOUGH)
    assert "it holds the only copy" in why(leader, away)


def test_a_process_without_a_ring_misses_nobody():
    assert seeking().node.life.changes.removals.status() == {}


# --- it returns -----------------------------------------------------------------------------------


def test_a_member_behind_a_cut_learns_that_it_was_removed():
    ring, *_, away = ring_of(4)
    cut_off(ring, away)
    ring.cluster.run_until(lambda: is_gone(ring, away), 30.0, every=0.1)
    assert len(record_of(away).members) == 4, "it has removed nobody itself"
    ring.cluster.network.heal()
    ring.cluster.run_until(lambda: bool(away.refused), 5.0)
    assert "removed while it was away" in away.refused[0]


def test_a_member_learns_it_from_its_seeds_when_it_reaches_none_that_it_knew():
    ring, *old, away = ring_of(3, partitions=2)
    ring.kill(away)
    ring.join("n5")
    ring.cluster.run_until(lambda: is_gone(ring, away), 30.0, every=0.1)
    ring.cluster.network.partition([away.address], [one.address for one in old])
    again = ring.back(away, seeds=("n5:1",))
    ring.cluster.run_until(lambda: bool(again.refused), 5.0)


# --- leaving on exit ------------------------------------------------------------------------------


def test_of_members_that_shut_down_at_once_n_stay():
    ring, *members = ring_of(5)
    tickets = [ring.call(one, Management.LEAVE_IF_SPARE, one.address) for one in members]
    results = [ring.result(*call) for call in zip(members, tickets, strict=True)]
    assert results.count({}) == 2
    assert sum("the ring needs n=3 members" in result for result in results) == 3
    ring.members = [one for one, result in zip(members, results, strict=True) if result]
    ring.check()


def test_a_member_that_is_away_does_not_make_another_one_spare():
    ring, _, _, leaving, away = ring_of(4)
    ring.kill(away)
    ring.cluster.run(1.0)
    ticket = ring.call(leaving, Management.LEAVE_IF_SPARE, leaving.address)
    assert "only 2 others are up" in ring.result(leaving, ticket)


def stopped_while_leaving():
    ring, leader, *_, leaving = ring_of(4, remove_after=0.0, leave_on_exit=True)
    ring.call(leaving, Management.LEAVE_IF_SPARE, leaving.address)
    me = leaving.state.node_id
    ring.cluster.run_until(lambda: record_of(leaving).member(me).state is MemberState.LEAVING)
    ring.members.remove(leaving)
    ring.cluster.stop(leaving)
    return ring, leader, leaving


def test_the_others_finish_the_departure_of_a_member_whose_time_ran_out():
    ring, _, leaving = stopped_while_leaving()
    ring.until(lambda: is_gone(ring, leaving))
    ring.check()
    again = ring.back(leaving)
    ring.cluster.run_until(lambda: bool(again.refused), 5.0)
    assert core_of(again).life.phase is Phase.OUT, "so it joins again"


def test_a_member_that_restarts_before_it_has_left_stays():
    ring, leader, leaving = stopped_while_leaving()
    ring.members.append(again := ring.back(leaving))
    ring.cluster.run(5.0)
    assert record_of(leader).member(again.state.node_id).state is MemberState.UP
    assert ring.settled()
    ring.check()


# --- other processes at their addresses -----------------------------------------------------------


def stranger_at(ring, away):
    """An empty process that asks for no place, because none of its seeds runs."""
    away.machine.wipe()
    return ring.back(away, seeds=("a:1", "b:1"))


def test_a_stranger_at_its_address_does_not_keep_a_member_in_the_ring():
    """Each new link to that address counted as a return, so the time never ran out."""
    ring, *_, away = ring_of(4)
    ring.kill(away)
    stranger = stranger_at(ring, away)
    ring.cluster.run_until(lambda: is_gone(ring, away), 30.0, every=0.1)
    assert not stranger.ready
    ring.check()


def test_a_member_that_answers_in_place_of_a_stranger_gets_the_whole_time_again():
    ring, leader, *_, away = ring_of(4)
    record, now = overdue(ring, leader, away)
    peer = away.state.node_id
    removals(leader).on_greeted(peer, is_stranger=True)
    removals(leader).on_return(peer)
    assert removals(leader).due(record, now) == peer
    removals(leader).on_greeted(peer, is_stranger=False)
    assert removals(leader).due(record, now) is None


def test_two_hosts_that_are_replaced_at_once_wait_for_a_recovery_by_their_addresses():
    """The status promised an end in some seconds, and recover() took the address for that of the
    successor, which is up."""
    ring, leader, *others = ring_of(5)
    ring.kill(*(lost := others[-2:]))
    lost[0].machine.wipe()
    successor = ring.back(lost[0])
    ring.cluster.run(REPLACE_SECONDS + 10.0)
    change = changes(core_of(leader).life)[successor.state.node_id.hex()]
    assert change["blocked_by"] == f"waits for {lost[1].address}, which cannot be reached"
    addresses = [one.address for one in lost]
    ticket = ring.call(leader, Management.RECOVER, *addresses, accept_loss=True)
    assert ring.result(leader, ticket) == {}
    ring.cluster.run_until(lambda: successor.ready and is_gone(ring, lost[1]), 30.0, every=0.1)

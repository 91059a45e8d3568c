"""A member that stops in order leaves a ring that serves."""

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.leaving.attendance import (
    NOTICE_SECONDS,
    REJOIN_SECONDS,
    RESTART_SECONDS,
)
from dynamokv.protocol.membership.leaving.hand_over import NO_HEIR
from dynamokv.protocol.membership.phase import Phase
from dynamokv.ring.record import MemberState
from dynamokv.ring.record_plan import stepped_aside
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages import Management
from dynamokv.wire.messages.stops import StopNotice
from tests.protocol.membership.changing_ring import KEYS, ChangingRing, core_of, in_order, record_of
from tests.testing.simulation.clusters import held, put, values

pytestmark = pytest.mark.slow

HAND_OVER, STEP_ASIDE = Management.HAND_OVER, Management.STEP_ASIDE
ON_GUESS = Management.HAND_OVER_ON_GUESS


def ring_of(count, **settings):
    """A ring, and its members with the leader first."""
    ring = ChangingRing(count, **{"partitions": 8, **settings})
    ring.cluster.run(1.0)
    return ring, *in_order(ring)


def begin(ring, action, *stopping):
    ring.members = [member for member in ring.members if member not in stopping]
    return {one: ring.call(one, action, one.address) for one in stopping}


def finish(ring, calls, seconds=3.0):
    """Each member closes as soon as its call has ended. Returns the results."""
    results = {}

    def have_ended():
        for one, ticket in calls.items():
            if ticket in one.replies:
                results[one] = ring.result(one, ticket)
                ring.cluster.stop(one)
        return len(results) == len(calls)

    ring.cluster.run_until(have_ended, seconds, every=0.01)
    ring.cluster.run(0.01)
    return [results[one] for one in calls]


def stop(ring, action, *stopping, seconds=3.0):
    assert finish(ring, begin(ring, action, *stopping), seconds) == [{}] * len(stopping)
    ring.check()
    ring.write(5)


def copies(ring):
    return record_of(ring.members[0]).replicas


def restored(ring, count, seconds=15.0):
    ring.cluster.run_until(lambda: ring.settled() and copies(ring) == count, seconds, every=0.1)
    ring.check()


def stall_copies(*members):
    """These members begin no new copy, as behind a slow link. Returns what ends that."""
    for member in members:
        core_of(member).life.transfers._delete_leftovers = lambda _: []
    return lambda: [vars(core_of(it).life.transfers).pop("_delete_leftovers") for it in members]


def recycle(ring, member):
    """It closes as a worker does that is replaced."""
    notice = m.Refused.closing(0)
    ring.members.remove(member)
    for other in ring.members:
        other.feed(e.Received(member.state.node_id, notice))
    ring.cluster.stop(member)
    ring.cluster.run(0.1)


def is_leaving(member):
    return record_of(member).member(member.state.node_id).state is MemberState.LEAVING


# --- permanently ----------------------------------------------------------------------------------


@pytest.mark.sampled
@pytest.mark.parametrize("owned", [0, 1, 8])
@pytest.mark.parametrize(
    ("old", "new", "action"),
    [(1, 1, STEP_ASIDE), (1, 1, HAND_OVER), (1, 2, HAND_OVER), (2, 3, HAND_OVER)],
)
def test_newcomers_hand_over_at_any_point_of_their_join(old, new, action, owned):
    ring, *_ = ring_of(old, partitions=128)
    joining = [ring.start(f"new{number}") for number in range(new)]

    def have_come_so_far():
        records = [it.state.ring.topology for it in joining]
        mine = joining[0].state.node_id
        return all(records) and sum(mine in it for it in records[0].owners) >= owned

    ring.cluster.run_until(have_come_so_far, 30, every=0.001)
    assert not joining[0].ready
    stop(ring, action, *joining, seconds=10)
    ring.cluster.run(10)
    ring.write(KEYS)
    assert len(record_of(ring.members[0]).members) == old + (action is STEP_ASIDE)


def test_a_ring_shrinks_to_its_last_member_and_fills_up_again():
    ring, first, second, last = ring_of(3)
    stop(ring, HAND_OVER, first)
    assert copies(ring) == 2
    stop(ring, HAND_OVER, second)
    assert copies(ring) == 1
    assert ring.result(last, ring.call(last, HAND_OVER, last.address), 0.1) == NO_HEIR
    ring.cluster.stop(last)
    ring.members = [ring.back(last)]
    ring.cluster.run(2.0)
    ring.join("n4", "n5")
    restored(ring, 3)


def test_a_small_store_keeps_all_copies_while_many_members_leave():
    ring, *members = ring_of(6)
    seen = set()
    ring.cluster.watchers.append(lambda process, *_: seen.add(record_of(process).replicas))
    stop(ring, HAND_OVER, *members[:3])
    assert seen == {3}


def test_without_time_to_copy_the_owners_that_stay_go_on_and_restore_the_copies():
    ring, *members = ring_of(5, grace_period=8.0)
    go_on = stall_copies(*members[2:])
    stop(ring, HAND_OVER, *members[:2])
    assert copies(ring) == 1
    go_on()
    restored(ring, 3)


def test_an_owner_that_stays_gets_what_only_the_leaving_one_has_acknowledged():
    ring, staying, leaving = ring_of(2)
    ring.cluster.network.drop.share = 1.0
    put(ring.cluster, leaving, "alone", "here", Consistency.ONE)
    ring.cluster.network.drop.share = 0.0
    assert not held(staying, "alone")
    stop(ring, HAND_OVER, leaving)
    assert values(ring.cluster, staying, "alone") == ["here"]


@pytest.mark.parametrize(("count", "dead"), [(3, 0), (3, 2), (5, 0)])
def test_a_member_leaves_beside_one_that_has_just_died(count, dead):
    """The first member to join is the first choice for an only voter."""
    ring, *members = ring_of(count)
    ring.cluster.pause(ring.members.pop(dead))
    stop(ring, HAND_OVER, next(it for it in members if it in ring.members), seconds=6.0)
    ring.join("n9", seeds=(ring.members[0].address,))
    ring.check()


def test_a_partition_of_two_goes_on_when_one_owner_crashes_in_a_larger_ring():
    ring, crashing, *others, leaving = ring_of(4, grace_period=4.0)
    stall_copies(crashing, *others)
    stop(ring, HAND_OVER, leaving)
    ring.kill(crashing)
    ring.cluster.run(2.5)
    assert copies(ring) == 1
    ring.check()


def test_the_ring_finishes_the_hand_over_of_a_member_that_is_killed():
    ring, *others, leaving = ring_of(4)
    stall_copies(*others)
    begin(ring, HAND_OVER, leaving)
    ring.cluster.run_until(lambda: is_leaving(leaving))
    ring.kill(leaving)
    ring.cluster.run_until(lambda: len(record_of(others[0]).members) == 3, 3.0)
    ring.check()


def test_if_all_stop_each_keeps_its_data():
    ring, *members = ring_of(3)
    before = record_of(members[0])
    assert finish(ring, begin(ring, HAND_OVER, *members), 1.0) == [NO_HEIR] * 3
    assert {record_of(member) for member in members} == {before}


def test_a_hand_over_goes_on_while_copies_advance_and_ends_when_they_do_not():
    ring, staying, leaving = ring_of(2, n=1, grace_period=1.5)
    stall_copies(staying)
    calls = begin(ring, HAND_OVER, leaving)
    for _ in range(8):
        core_of(staying).life.transfers.steps += 1
        ring.cluster.run(0.5)
    assert calls[leaving] not in leaving.replies
    assert "still owns 4 partitions" in finish(ring, calls, 1.5)[0]


def test_a_member_stays_that_learns_only_after_its_restart_that_it_is_leaving():
    ring, leader, *others, leaving = ring_of(4, leave_on_exit=True)
    stall_copies(leader, *others)
    ring.kill(leaving)
    leader.feed(e.Received(me := leaving.state.node_id, m.ChangeRequest(0, me, 1)))
    ring.cluster.run_until(lambda: record_of(leader).member(me).state is MemberState.LEAVING)
    again = ring.back(leaving)
    ring.cluster.run(2.5)
    assert not is_leaving(again)


def test_two_callers_wait_for_one_hand_over_and_no_other_member_can_ask():
    ring, other, _, leaving = ring_of(3)
    assert "leave()" in ring.result(other, ring.call(other, HAND_OVER, leaving.address))
    assert not core_of(other).life.hand_over.on_notice(b"a client", StopNotice(True, True, True))
    tickets = [ring.call(leaving, action, leaving.address) for action in (HAND_OVER, STEP_ASIDE)]
    assert [ring.result(leaving, ticket) for ticket in tickets] == [{}, {}]
    assert core_of(leaving).life.phase is Phase.LEFT


# --- with the disk --------------------------------------------------------------------------------


def test_each_of_two_members_restarts_while_the_other_serves():
    ring, *members = ring_of(2)
    for member in members:
        filled = member.state.counters["filled_rows"]
        stop(ring, STEP_ASIDE, member)
        assert member.state.counters["filled_rows"] == filled
        ring.cluster.run(12.0)
        assert stepped_aside(record_of(ring.members[0])) == {member.state.node_id}
        ring.members.append(again := ring.back(member))
        ring.cluster.run_until(lambda again=again: again.ready and len(again.state.peers.up) == 2)
        ring.check()
        restored(ring, 2, NOTICE_SECONDS)
        assert again.state.counters["repaired_by_exchange_fetched"] <= 5, "it has kept its rows"


def test_a_member_that_has_stepped_aside_starts_alone_but_counts_nowhere():
    ring, first, second = ring_of(2)
    stop(ring, STEP_ASIDE, first)
    assert finish(ring, begin(ring, STEP_ASIDE, second), 0.1) == [NO_HEIR]
    again = ring.back(first)
    ring.cluster.run_until(lambda: again.ready, 3.0)
    assert not again.state.ring.owns_data
    ring.members = [again, ring.back(second)]
    restored(ring, 2)


def test_the_only_owner_waits_until_the_other_has_caught_up():
    ring, first, second = ring_of(2)
    stop(ring, STEP_ASIDE, first)
    ring.members.append(ring.back(first))
    ring.cluster.run_until(lambda: len(second.state.peers.up) == 2)
    stop(ring, STEP_ASIDE, second, seconds=5.0)


def test_a_hand_over_waits_for_a_member_whose_worker_is_replaced():
    ring, recycled, stopping = ring_of(2)
    recycle(ring, recycled)
    calls = begin(ring, STEP_ASIDE, stopping)
    ring.cluster.run(RESTART_SECONDS - 2.0)
    ring.members = [ring.back(recycled)]
    assert finish(ring, calls) == [{}]
    ring.check()


def test_three_members_with_disks_keep_their_quorums():
    ring, first, second, _ = ring_of(3)
    before = record_of(second)
    stop(ring, STEP_ASIDE, first, seconds=0.1)
    assert record_of(second) == before


def test_a_member_that_does_not_stop_after_all_is_readmitted():
    ring, _, second = ring_of(2, grace_period=2.0)
    assert ring.result(second, ring.call(second, STEP_ASIDE, second.address)) == {}
    ring.cluster.run(2.0)
    assert copies(ring) == 1
    restored(ring, 2)


def test_a_member_that_has_stepped_aside_and_stays_away_is_removed():
    ring, staying, away = ring_of(2, remove_after=4.0)
    stop(ring, STEP_ASIDE, away)
    ring.cluster.run_until(lambda: len(record_of(staying).members) == 1, 40.0, every=0.5)
    restored(ring, 1)


def test_a_low_limit_on_background_work_does_not_hold_a_hand_over_up():
    """The members were killed with partitions that no other member had yet."""
    ring, staying, *stopping = ring_of(5, background_bytes_per_second=2_000)
    stop(ring, HAND_OVER, *stopping)
    ring.cluster.run(2.0)
    assert staying.state.load.background_rate.bytes_per_second <= 2_000


def test_members_that_stop_wait_for_the_only_heir_if_it_has_just_crashed():
    """They closed after a second, and the heir returned to a ring without a majority."""
    ring, *stopping, heir = ring_of(3)
    ring.cluster.kill(heir)
    calls = begin(ring, HAND_OVER, *stopping)
    ring.cluster.run(12.0)
    ring.members = [ring.cluster.start(heir.machine)]
    assert finish(ring, calls, 6.0) == [{}, {}]
    ring.check()


def test_a_member_that_stops_on_its_way_back_is_not_made_an_owner():
    ring, first, second = ring_of(2)
    stop(ring, STEP_ASIDE, second)
    again = ring.back(second)
    ring.cluster.run_until(lambda: again.ready, 3.0)
    assert ring.result(again, ring.call(again, STEP_ASIDE, again.address)) == {}
    ring.cluster.run(5.0)
    assert stepped_aside(record_of(first)) == {again.state.node_id}
    ring.cluster.stop(again)
    ring.check()


# --- on a guess -----------------------------------------------------------------------------------


@pytest.mark.parametrize("action", [HAND_OVER, ON_GUESS])
def test_the_last_member_waits_for_a_host_that_has_left_on_a_wrong_guess(action):
    ring, last, recycled = ring_of(2)
    stop(ring, ON_GUESS, recycled)
    call = ring.call(last, action, last.address)
    ring.cluster.run(RESTART_SECONDS)
    ring.join("n3")
    ring.members.remove(last)
    assert finish(ring, {last: call}, 6.0) == [{}]
    ring.check()


def test_of_members_that_stop_at_once_only_those_that_are_sure_wait():
    ring, sure, *guessing = ring_of(3)
    guesses = begin(ring, ON_GUESS, *guessing)
    ring.cluster.run(0.1)
    calls = begin(ring, HAND_OVER, sure)
    assert finish(ring, guesses, 1.0) == [NO_HEIR] * 2
    ring.cluster.run(REJOIN_SECONDS - 1.0)
    assert calls[sure] not in sure.replies
    assert finish(ring, calls, 2.0) == [NO_HEIR]


def test_a_link_that_returns_without_having_broken_keeps_the_notice():
    ring, first, second = ring_of(2)
    begin(ring, STEP_ASIDE, second)
    ring.cluster.run(0.1)
    attendance = core_of(first).life.changes.attendance
    attendance.on_return(second.state.node_id)
    assert attendance.presence().pausing == {second.state.node_id}

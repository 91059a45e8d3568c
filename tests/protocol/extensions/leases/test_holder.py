"""A holder asks for leases while they pay, and its table is open only while it has all of them."""

import pytest

from dynamokv import limits
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.extensions.leases.holder.holder import NOT_READ
from dynamokv.protocol.replica.doubt import DoubtCause
from dynamokv.ring.record import MemberState
from dynamokv.types import Consistency
from dynamokv.wire.messages.marks import Mark
from dynamokv.wire.messages.read_leases import (
    LeaseGranted,
    LeaseRefused,
    LeaseRequest,
    LeaseReturned,
    RefusalReason,
)
from tests.protocol.extensions.leases.leasing import OLD, RUN, TERM, Leasing, holding
from tests.protocol.single_node import reply, sent
from tests.ring.records import ids, joint_with, owned_by, renewed


def test_a_member_that_is_not_read_has_no_timer_and_no_listener():
    lone = Leasing()
    lone.write(*lone.peers)
    lone.get(level=Consistency.ALL)
    assert (lone.holder.due, lone.store.on_stage) == (float("inf"), None)
    assert lone.holder.why_not == NOT_READ


@pytest.mark.slow
def test_a_read_makes_the_timer_due():
    lone = Leasing()
    assert lone.node.next_deadline() > lone.state.clock.monotonic()
    lone.read()
    assert lone.node.next_deadline() == lone.state.clock.monotonic()


def test_a_few_reads_are_not_worth_a_lease():
    lone = Leasing(lease_reads_min=200)
    assert lone.ask_for_leases() == {}
    assert "cost more" in lone.holder.why_not


def test_reads_of_other_owners_keys_do_not_count():
    lone = Leasing(count=5)
    lone.get(lone.name(mine=False))
    assert lone.holder.misses == 0
    lone.get(lone.name(mine=True))
    assert lone.holder.misses == 1


def test_the_lease_of_one_other_owner_is_not_enough():
    lone = Leasing()
    requests = lone.ask_for_leases()
    lone.grant({lone.peers[0]: requests[lone.peers[0]]})
    lone.read()
    assert (lone.has_copy(), lone.holder.grantors) == (False, [lone.peers[0]])


def test_a_lease_counts_from_its_request():
    lone = Leasing()
    requests = lone.ask_for_leases()
    lone.wait(0.3)
    lone.grant(requests)
    lone.read()
    lone.wait(0.19)
    assert lone.has_copy()
    lone.wait(0.02)
    assert not lone.has_copy()


def test_the_table_closes_if_only_the_wall_clock_has_gone_on(monkeypatch):
    """The machine was suspended."""
    lone = holding()
    later = lone.state.clock.wall_ms() + 500
    monkeypatch.setattr(type(lone.state.clock), "wall_ms", lambda _: later)
    assert not lone.has_copy()


@pytest.mark.parametrize(
    ("grant", "stays"), [({}, True), ({"generation": 2}, False), ({"run": RUN + 1}, False)]
)
def test_copies_outlast_a_gap_only_if_nothing_was_missed(grant, stays):
    lone = holding()
    lone.wait(2 * TERM)
    assert not lone.has_copy()
    lone.renew(**grant)
    assert lone.has_copy() is stays


@pytest.mark.parametrize("change", [{"run": 1}, {"number": 999}, {"number": 0}])
def test_a_grant_that_was_not_asked_for_does_not_count(change):
    lone = Leasing()
    for peer, request in lone.ask_for_leases().items():
        lone.receive(
            peer, LeaseGranted(request.run, request.number, 500, RUN, 1)._replace(**change)
        )
    assert lone.holder.grantors == []


def test_the_lease_of_a_grantors_earlier_run_ends_when_the_next_one_is_heard_of():
    lone = holding()
    late = sent(LeaseRequest, lone.after(TERM / 4))
    lone.receive(lone.peers[0], Mark(RUN + 1, 0, False))
    lone.grant(late)
    lone.read()
    assert not lone.has_copy()
    lone.renew()
    lone.read()
    lone.receive(lone.peers[0], Mark(RUN + 1, 1, False))
    assert lone.has_copy()


def test_leases_end_with_their_topology():
    lone = holding()
    late = sent(LeaseRequest, lone.after(TERM / 4))
    lone.learn(renewed(lone.topology))
    lone.grant(late)
    lone.read()
    assert not lone.has_copy()
    assert {request.epoch for request in lone.renew().values()} == {2}
    lone.read()
    assert lone.has_copy()


def test_a_newcomer_that_loses_its_place_gives_up_its_leases():
    lone = holding()
    lone.read()
    assert lone.has_copy()
    lone.state.leave_ring()
    assert not lone.has_copy()


def test_a_partition_that_moves_has_no_leases():
    lone = Leasing(count=4)
    lone.learn(joint_with(owned_by(lone.topology, *ids(0, 1, 2)), *ids(0, 1, 3)))
    assert lone.ask_for_leases() == {}
    assert "moving" in lone.holder.why_not


def test_a_partition_with_a_lost_owner_has_no_leases():
    lone = Leasing()
    lone.learn(lone.topology.with_voters([lone.me]).marked(lone.peers[1], MemberState.LOST))
    assert lone.ask_for_leases() == {}


def test_a_holder_goes_without_an_owner_that_is_down():
    lone = holding()
    down, other = lone.peers
    late = sent(LeaseRequest, lone.after(TERM / 4))
    lone.step(e.PeerDown(down))
    lone.after(TERM / 4)
    lone.grant(late)
    lone.read()
    assert not lone.has_copy()
    assert {peer: it.without for peer, it in lone.renew().items()} == {other: [down]}
    lone.read()
    assert (lone.has_copy(), lone.holder.why_not) == (True, "")


def test_without_a_majority_of_the_owners_all_leases_are_returned():
    lone = Leasing()
    lone.grant(lone.ask_for_leases())
    for peer in lone.peers:
        lone.step(e.PeerDown(peer))
    effects = lone.after(TERM / 4)
    assert (set(sent(LeaseReturned, effects)), sent(LeaseRequest, effects)) == (set(lone.peers), {})
    assert not lone.has_copy()
    assert lone.holder.why_not.endswith("is down")


def test_with_two_owners_down_other_partitions_keep_their_leases():
    lone = Leasing(count=5)
    lone.grant(lone.ask_for_leases())
    down = {*lone.state.ring.other_owners(min(lone.state.leases.copies.partitions))}
    for peer in down:
        lone.step(e.PeerDown(peer))
    asked = lone.renew()
    assert asked
    assert down.isdisjoint(asked)
    owners = [set(it) for it in lone.state.ring.owners]
    rest = {at for at, it in enumerate(owners) if lone.me in it and not down <= it}
    assert lone.state.leases.copies.partitions == rest != set()


def test_a_refusal_is_respected_for_its_time():
    lone = holding()
    lone.receive(b"a stranger", LeaseRefused(RefusalReason.SLOW_HOLDER, 1000))
    assert lone.renew()
    lone.receive(lone.peers[0], LeaseRefused(RefusalReason.SLOW_HOLDER, 1000))
    assert set(sent(LeaseReturned, lone.after(0))) == set(lone.peers)
    assert "have waited" in lone.holder.why_not
    assert lone.renew() == {}
    lone.wait(1)
    assert set(lone.renew()) == set(lone.peers)


def test_a_member_with_a_short_timeout_holds_none():
    lone = Leasing(request_timeout=0.9)
    assert lone.ask_for_leases() == {}
    assert "request_timeout" in lone.holder.why_not


def test_a_member_that_finds_a_loss_drops_its_copies_and_returns_its_leases():
    lone = holding()
    lone.node._on_loss(DoubtCause.OLDER_COPY)
    assert not lone.has_copy()
    assert set(sent(LeaseReturned, lone.after(TERM / 4))) == set(lone.peers)


def test_a_sole_owner_needs_no_lease_and_its_table_outlives_it_by_a_term_at_most():
    lone = Leasing(count=1, n=1)
    lone.hold(OLD)
    lone.ask_for_leases()
    lone.wait(0.001)
    assert reply(lone.get()).records == [OLD]
    assert lone.has_copy()
    lone.wait(TERM)
    assert not lone.has_copy()


def test_leases_go_on_for_a_minute_after_the_last_read():
    lone = holding()
    lone.renew()
    lone.wait(limits.READ_LEASE_IDLE_SECONDS - 1)
    assert lone.renew()
    assert set(sent(LeaseReturned, lone.after(1))) == set(lone.peers)
    assert (lone.holder.due, lone.store.on_stage) == (float("inf"), None)


def test_a_member_that_closes_first_closes_its_table():
    lone = holding()
    effects = lone.node.request_drain.begin()
    assert (set(sent(LeaseReturned, effects)), lone.has_copy()) == (set(lone.peers), False)
    lone.read()
    assert lone.renew() == {}


def test_with_leases_off_a_member_only_refuses():
    lone = Leasing(read_lease=0)
    lone.read()
    assert (lone.holder, sent(LeaseRequest, lone.after(TERM))) == (None, {})
    assert sent(LeaseRefused, lone.lease_to(lone.peers[0]))[lone.peers[0]].reason == (
        RefusalReason.SWITCHED_OFF
    )


def test_it_renews_as_often_as_the_shortest_granted_term_needs():
    lone = holding()
    for peer, request in sent(LeaseRequest, lone.after(TERM / 4)).items():
        lone.receive(peer, LeaseGranted(request.run, request.number, 200, RUN, 1))
    lone.after(TERM / 4)
    assert lone.holder.due - lone.state.clock.monotonic() == pytest.approx(0.2 / 4)


# --- a blocked event loop


def renew_after(lone, seconds, *, is_written):
    """The next renewal comes this late. Returns whether the holder has asked for leases."""
    if is_written:
        lone.write(*lone.peers)
    lone.holder.on_borrowed(100)
    requests = sent(LeaseRequest, lone.after(TERM / 4 + seconds))
    lone.grant(requests)
    return bool(requests)


@pytest.mark.parametrize(
    ("lags", "is_written", "keeps"),
    [
        ([0.2, 0, 0, 0, 0.2], True, True),
        ([0.05] * 8, True, True),
        ([0.2] * 4, False, True),
        ([0.2, 0, 0.1], True, False),
    ],
    ids=["seldom", "only busy", "no writes", "again and again"],
)
def test_a_holder_whose_loop_keeps_blocking_returns_its_leases(lags, is_written, keeps):
    lone = holding()
    asked = [renew_after(lone, it, is_written=is_written) for it in lags]
    assert asked == [True] * (len(lags) - 1) + [keeps]
    assert bool(sent(LeaseReturned, lone.last)) is ("blocked" in lone.holder.why_not) is not keeps


def test_it_asks_again_once_its_loop_is_on_time():
    lone = holding()
    asked = [renew_after(lone, it, is_written=True) for it in [0.2] * 4 + [0] * 6]
    assert asked == [True, *[False] * 8, True]
    assert lone.state.counters["lease_returns"] == 1

"""A lender recalls a copy before it confirms or answers anything newer."""

from math import inf

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.extensions.leases.pauses import PAUSES_MAX, Pauses
from dynamokv.protocol.extensions.leases.term import MARGIN
from dynamokv.records.keys import name_of
from dynamokv.wire import messages as m
from dynamokv.wire.messages.loans import (
    LoanRefused,
    LoanReturned,
    NoLoan,
    Recall,
    Recalled,
    Recalling,
)
from dynamokv.wire.messages.marks import Mark, Marked
from dynamokv.wire.messages.read_leases import CopiesDropped, DropCopies, LeaseGranted, LeaseRequest
from tests.protocol.extensions.leases.leasing import (
    NEW,
    RUN,
    TERM,
    Leasing,
    digests,
    lending,
    replies,
)
from tests.protocol.single_node import CLIENT, NAME, SingleNode, failed, only, request_id, sent
from tests.ring.records import renewed

NAMES = [name_of(b"", b"%d" % number) for number in range(9)]
SECOND = b"\0cli2"


@pytest.fixture(params=[True, False], ids=["fast path", "general"])
def lone(request):
    return lending(fast_path=request.param)


def put(lone, **fields):
    """A write that has its quorum, and no answer. Returns its first effects."""
    effects = SingleNode.put(lone, **fields)
    assert not replies(lone.durable() + lone.accept(request_id(effects)))
    return effects


def ticking(lone, seconds):
    """The effects of a time in which the lender itself does not stall."""
    now = lone.state.clock.monotonic
    effects, end = [], now() + seconds
    while now() < end:
        effects += lone.after(min(lone.state.leases.loans.due, end) - now() + 1e-9)
    return effects


def recall(lone, name):
    return lone.receive(
        lone.peers[0], DropCopies(5, [lone.state.ring.locate(name)[0]], digests(NEW))
    )


def test_a_write_waits_for_each_borrower_of_its_key_and_for_no_other(lone):
    lone.lend(NAME, peer=SECOND, run=1)
    lone.lend(NAMES[0], peer=b"\0cli3", run=2)
    effects = put(lone)
    recalls = sent(Recall, effects)
    assert {peer: it.names for peer, it in recalls.items()} == {CLIENT: [NAME], SECOND: [NAME]}
    assert replies(lone.write(lone.peers[0], names=[NAMES[1]], ticket=2)[1])
    assert lone.give_back(effects) == lone.give_back(effects) == []
    assert lone.receive(CLIENT, Recalled(recalls[SECOND].id)) == []
    assert replies(lone.give_back(effects, SECOND))
    assert lone.state.leases.loans.due == inf


def test_a_second_write_waits_for_the_recall_of_the_first(lone):
    effects = put(lone, budget_ms=10)
    assert failed(lone.after(0.01)) == m.FailedCode.INDETERMINATE
    assert not sent(Recall, put(lone))
    assert type(*replies(lone.give_back(effects))) is m.PutDone


def test_a_replica_recalls_while_its_disk_writes_and_says_why_it_is_late(lone):
    coordinator = lone.peers[0]
    effects = lone.replicate(NEW)
    assert lone.durable() == [e.Send(coordinator, Recalling(7))]
    assert lone.give_back(effects) == [e.Send(coordinator, m.Replicated(7))]


def test_a_drop_is_confirmed_after_the_recall(lone):
    effects = recall(lone, NAME)
    assert [type(it.message) for it in effects] == [Recall, Recalling]
    assert only(CopiesDropped, lone.give_back(effects)).id == 5


def test_a_return_ends_the_wait(lone):
    put(lone)
    assert replies(lone.receive(CLIENT, LoanReturned(RUN, 99)))


def test_a_recall_that_no_step_has_sent_makes_the_timer_due(lone):
    lone.renew(generation=2)
    assert lone.node.next_deadline() <= lone.state.clock.monotonic()
    assert only(Recall, lone.after(0)).names == []
    assert lone.state.leases.loans.due > lone.state.clock.monotonic()


@pytest.mark.parametrize("has_begun", [False, True])
def test_no_lease_is_asked_for_under_a_new_topology_until_all_copies_are_back(lone, has_begun):
    effects = recall(lone, NAME) if has_begun else []
    effects += lone.learn(renewed(lone.topology)) + lone.after(0)
    assert (sent(LeaseRequest, effects), lone.state.has_outdated_caches()) == ({}, True)
    assert sent(LeaseRequest, lone.give_back(effects))
    assert not lone.state.has_outdated_caches()


def test_a_grantors_new_run_is_acknowledged_when_all_copies_are_back(lone):
    effects = lone.receive(lone.peers[0], Mark(RUN + 1, 0, False)) + lone.durable()
    assert not sent(Marked, effects)
    assert sent(Marked, lone.give_back(effects) + lone.durable())


# --- slow borrowers


def test_a_silent_borrower_is_not_renewed_and_delays_one_write(lone):
    generation = lone.lend(NAMES[0]).generation
    put(lone)
    lone.grant(sent(LeaseRequest, ticking(lone, TERM / 4)))
    assert lone.loan_to() == []
    assert not replies(ticking(lone, TERM * 3 / 4 - 0.001))
    assert replies(lone.after(0.001))
    assert replies(lone.write(lone.peers[0], names=[NAMES[0]])[1])
    assert only(LoanRefused, lone.loan_to()) == (NoLoan.SLOW_BORROWER, 5001)
    lone.wait(5)
    lone.renew()
    assert (lone.lend().generation != generation, lone.state.counters["loan_waits"]) == (True, 1)


def test_a_loan_that_had_run_out_before_its_recall_pauses_nobody(lone):
    lone.wait(TERM)
    put(lone)
    assert replies(lone.after(0))
    assert not lone.state.leases.loans.pauses


@pytest.mark.parametrize(
    ("delays", "is_paused"),
    [([0.11], False), ([0.13], True), ([0.05] * 4, True), ([0.019] * 9, False)],
)
def test_a_borrower_that_is_late_by_much_or_often_loses_all_its_keys(delays, is_paused):
    lone = lending()
    lone.lend(*NAMES)
    for name, delay in zip(NAMES, delays, strict=False):
        effects = recall(lone, name)
        ticking(lone, delay)
        effects = lone.give_back(effects)
    assert bool(sent(LoanRefused, lone.loan_to())) is is_paused
    if is_paused:
        assert (only(Recall, effects).names, lone.give_back(effects)) == ([], [])


def test_recalls_that_wait_together_count_once(lone):
    lone.lend(*NAMES)
    recalls = [recall(lone, name) for name in NAMES]
    ticking(lone, 0.1)
    for effects in recalls:
        lone.give_back(effects)
    assert lone.lend()


@pytest.mark.parametrize(
    ("gap", "second", "is_series"),
    [(0, 2, False), (1, 2, True), (59.6, 2, False), (6, 2, True), (6, 1, False)],
)
def test_new_borrowers_are_paused_if_one_after_the_other_is_outwaited(gap, second, is_series):
    lone = lending()
    for name, run in zip(NAMES, (1, second), strict=False):
        lone.holder.on_miss(1)
        lone.wait(gap)
        lone.renew()
        lone.lend()
        lone.lend(name, run=run)
        recall(lone, name)
        ticking(lone, 0.03)
        lone.after(TERM - 0.03)
    lone.renew()
    reasons = [it.reason for it in sent(LoanRefused, lone.loan_to(run=3)).values()]
    assert reasons == [NoLoan.SLOW_OTHERS] * is_series
    assert lone.lend()


def test_the_pauses_are_bounded():
    pauses = Pauses(1, 1)
    for run in range(PAUSES_MAX + 1):
        pauses.begin(run, 0)
    assert (len(pauses), pauses.left_ms(0, 0), pauses.left_ms(1, 0)) == (PAUSES_MAX, 0, 1001)


def test_the_pause_of_a_holder_that_is_no_member_is_forgotten():
    lone = Leasing()
    for holder in (b"has left", lone.peers[0]):
        lone.state.leases.grants.pause(holder, 0)
    lone.learn(renewed(lone.topology))
    assert [*lone.state.leases.grants.pauses] == lone.peers[:1]


# --- as the lender's grantor


def excusing(**fields):
    """Its write waits for a holder, which waits for borrowers."""
    lone = Leasing()
    other, holder = lone.peers
    lone.lease_to(holder)
    id, _ = lone.write(other, **fields)
    for peer in lone.peers:
        lone.receive(peer, Recalling(id))
    return lone, holder, id


def test_a_holder_that_waits_for_borrowers_is_renewed_for_one_term():
    lone, holder, id = excusing()
    lone.wait(TERM)
    assert sent(LeaseGranted, lone.lease_to(holder))
    lone.receive(holder, Recalling(id))
    lone.wait(TERM * (MARGIN - 1))
    assert lone.lease_to(holder) == []


@pytest.mark.parametrize("budget_ms", [100, 5000])
def test_the_wait_for_borrowers_does_not_count_against_the_holder(budget_ms):
    lone, holder, id = excusing(budget_ms=budget_ms)
    assert replies(lone.after(TERM) + lone.receive(holder, m.Replicated(id)))
    lone.wait(TERM)
    assert sent(LeaseGranted, lone.lease_to(holder))
    lease = lone.state.leases.grants.leases[holder]
    assert (lease.strikes, lease.excused) == (0, {})

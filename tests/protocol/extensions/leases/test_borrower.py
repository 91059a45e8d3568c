"""A member borrows keys that it does not own. ``test_client_loans.py`` has the common rules."""

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.extensions.leases.borrower import demand
from dynamokv.records.context import SEAL_BYTES
from dynamokv.records.keys import LEASE_BUCKET, atomic_name, name_of
from dynamokv.wire.messages.loans import LoanGranted, LoanRequest, LoanReturned
from tests.protocol.extensions.leases.leasing import NEW, OLD, TERM, Leasing
from tests.protocol.single_node import NAME, only, reply, sent
from tests.ring.records import renewed


@pytest.fixture
def lone():
    """It has borrowed ``foreign``."""
    lone = Leasing(count=5, read_loans=True)
    lone.foreign = lone.name(mine=False)
    lone.wait(2)
    for ticket in range(len(lone.peers)):
        lone.get(lone.foreign, ticket=10 + ticket)
    [(lender, request)] = sent(LoanRequest, lone.after(0)).items()
    copies = [bytes(SEAL_BYTES) + OLD]
    lone.receive(lender, LoanGranted(*request[:2], 1, 400, 125, [lone.foreign], copies))
    assert reply(lone.get(lone.foreign)).records == [OLD]
    return lone


def wanted(lone, name, seconds=TERM / 4):
    lone.node.read_leases.borrower.demand.note([name] * 3)
    return only(LoanRequest, lone.after(seconds)).wanted


def test_a_member_renews_on_time_and_borrows_no_key_of_its_own(lone):
    assert lone.node.read_leases.due == lone.state.clock.monotonic() + TERM / 4
    assert wanted(lone, lone.name(mine=True)) == []


def test_a_watch_that_may_be_ahead_of_the_lender_drops_the_copy_for_two_terms(lone):
    keys = lone.node.polls.keys
    watch = keys.subscribe(object(), 1, lone.foreign)
    watch.subscribers.clear()
    keys._show(watch, NEW, lone.state.clock.monotonic())
    assert not lone.has_copy(lone.foreign)
    assert [wanted(lone, lone.foreign, TERM) for _ in range(2)] == [[], [lone.foreign]]


def test_no_key_is_wanted_while_no_member_can_lend(lone):
    for peer in lone.peers:
        lone.step(e.PeerDown(peer))
    borrower = lone.node.read_leases.borrower
    borrower.return_all()
    borrower.demand.note([lone.foreign] * 3)
    assert not sent(LoanRequest, borrower.tick(lone.state.clock.monotonic() + TERM))
    assert not borrower.loans


def test_borrowed_copies_end_with_their_topology(lone):
    lone.learn(renewed(lone.topology))
    assert not lone.has_copy(lone.foreign)


def test_a_member_that_closes_returns_its_loans(lone):
    assert sent(LoanReturned, lone.node.request_drain.begin())
    assert not lone.has_copy(lone.foreign)


def test_with_loans_off_a_member_only_counts_its_misses():
    lone = Leasing(count=5)
    lone.get(lone.name(mine=False))
    assert (lone.node.read_leases.borrower, lone.node.read_leases.local.misses["not_borrowed"]) == (
        None,
        1,
    )


def test_a_lock_is_never_in_demand():
    misses = demand.Demand(0)
    misses.note([atomic_name(LEASE_BUCKET.encode(), b"job"), NAME] * 3)
    assert [*misses.frequent(2)] == [(NAME, 2)]


@pytest.mark.parametrize(("bound", "enough"), [("KEYS_MAX", 2), ("SAMPLE_READS", 4)])
def test_the_misses_that_are_remembered_are_bounded(bound, enough, monkeypatch):
    for value, frequent in ((enough, [(NAME, 1)]), (enough - 1, [])):
        monkeypatch.setattr(demand, bound, value)
        misses = demand.Demand(0)
        misses.note([NAME, NAME, name_of(b"", b"other"), NAME])
        assert [*misses.frequent(1)] == frequent

"""What a holder lends, to whom, and for how long."""

import pytest

from dynamokv import limits
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.extensions.leases.lender import lender
from dynamokv.protocol.extensions.leases.lender.loans import LENDING
from dynamokv.protocol.extensions.leases.term import MARGIN
from dynamokv.records.keys import LEASE_BUCKET, LENDING_ROW, atomic_name, name_of
from dynamokv.wire import messages as m
from dynamokv.wire.messages.loans import LoanGranted, LoanRefused, LoanReturned, NoLoan, Recall
from dynamokv.wire.messages.read_leases import DropCopies, LeaseReturned
from dynamokv.wire.messages.uses import AskUses
from tests.protocol.extensions.leases.leasing import (
    NEW,
    OLD,
    RUN,
    TERM,
    Leasing,
    digests,
    holding,
    lending,
    replies,
)
from tests.protocol.fakes import Store
from tests.protocol.single_node import CLIENT, NAME, of, only, sent

NAMES = [name_of(b"", b"%d" % number) for number in range(4)]


def test_a_loan_ends_with_the_leases_and_the_borrower_is_told_less():
    lone = lending()
    lone.wait(0.2)
    grant = lone.lend(NAME)
    assert grant[3:] == (int(300 / MARGIN), 125, [NAME], [lone.table.get(NAME)])
    lone.wait(0.3)
    assert only(LoanRefused, lone.loan_to()) == (NoLoan.NO_LEASES, 0)


def test_borrowers_pause_while_writes_outweigh_reads():
    lone = Leasing(read_loans=True)
    assert only(LoanRefused, lone.loan_to(NAME)).pause_ms == 0
    lone.state.leases.copies.writes += 100
    lone.after(0.13)
    assert only(LoanRefused, lone.loan_to(NAME)).pause_ms == 2000
    lone.node.read_leases.holder.on_miss(200)
    lone.after(0.13)
    assert only(LoanRefused, lone.loan_to(NAME)).pause_ms == 0


def test_a_member_refuses_if_loans_are_off_or_it_has_a_rate_limit():
    for lone in (holding(), Leasing(read_lease=0, read_loans=True)):
        assert only(LoanRefused, lone.loan_to()) == (NoLoan.SWITCHED_OFF, 30_000)
    lone = lending()
    lone.state.load.has_rate_limits = True
    assert only(LoanRefused, lone.loan_to()) == (NoLoan.RATE_LIMITED, 30_000)


def test_the_borrowers_are_bounded():
    lone = lending()
    for run in range(1, lender.BORROWERS_MAX):
        lone.lend(run=RUN + run)
    assert only(LoanRefused, lone.loan_to(run=1)).reason == NoLoan.TOO_MANY
    assert lone.lend()


@pytest.mark.parametrize(
    ("module", "bound", "value", "lent"),
    [
        (lender, "LENT_MAX", 3, [*NAMES[:1], NAME]),
        (limits, "LOAN_KEYS_MAX", 3, [*NAMES[:2], NAME]),
        (lender, "GRANT_BYTES", 1, NAMES[:1]),
        (lender, "COPY_BYTES_MAX", len(OLD) - 1, NAMES),
    ],
)
def test_what_is_lent_is_bounded(module, bound, value, lent, monkeypatch):
    lone = lending()
    lone.lend(NAME, run=1)
    monkeypatch.setattr(module, bound, value)
    assert lone.lend(*NAMES, NAME).names == lent


def test_a_key_that_has_changed_between_the_borrowers_reads_is_not_lent():
    lone = lending()
    lone.give_back(lone.replicate(NEW))
    lone.write(*lone.peers)
    lone.wait(0.1)
    assert [lone.lend(NAME, spans_ms=[ms]).names for ms in (110, 90)] == [[], [NAME]]


def test_locks_and_unsettled_keys_are_not_lent():
    lone = lending()
    lone.receive(lone.peers[0], DropCopies(5, [lone.row], digests(NEW)))
    assert lone.lend(NAME, atomic_name(LEASE_BUCKET.encode(), b"job")).names == []


def test_a_borrowed_copy_is_not_lent_on():
    lone = Leasing(count=5, read_loans=True)
    lone.grant(lone.ask_for_leases())
    lone.store.rows[LENDING_ROW] = LENDING
    lone.table.put(name := lone.name(mine=False), b"borrowed")
    assert lone.lend(name).names == []


def test_a_key_that_the_borrower_has_dropped_is_not_recalled():
    lone = lending()
    lone.lend(unused=[NAME])
    assert (sent(Recall, lone.replicate(NEW)), lone.state.leases.loans.lent) == ({}, {})


def test_a_late_request_or_return_changes_nothing():
    lone = lending()
    assert lone.loan_to(number=1, unused=[NAME]) == []
    for message in (LoanReturned(RUN, 1), LoanReturned(RUN + 1, 99)):
        lone.receive(CLIENT, message)
    assert sent(Recall, lone.replicate(NEW))


def test_a_borrowers_hits_count_for_leases_and_for_eviction():
    lone, noted = lending(), []
    lone.renew()
    lone.receive(lone.peers[0], AskUses(5, [lone.row]))
    lone.state.store.note_reads = noted.extend
    lone.lend(used=[NAME], hits=9)
    lone.wait(limits.READ_LEASE_IDLE_SECONDS)
    assert (noted, set(lone.renew())) == ([NAME], set(lone.peers))


@pytest.mark.parametrize(("terms", "is_same"), [(4, True), (6, False)])
def test_a_loan_that_nobody_renews_is_forgotten(terms, is_same):
    lone = lending()
    before = lone.lend().generation
    lone.wait(terms * TERM)
    lone.renew()
    assert (lone.lend().generation == before, bool(lone.state.leases.loans.lent)) == (
        is_same,
        is_same,
    )


@pytest.mark.slow
def test_a_renewal_does_not_revive_copies_from_before_a_missed_write():
    lone = lending()
    lone.wait(2 * TERM)
    lone.renew(generation=2)
    assert not sent(LoanGranted, lone.loan_to())
    lone.after(0)
    assert lone.lend()


# --- the lending row


def test_no_loan_is_granted_before_the_row_is_durable():
    lone = holding(read_loans=True)
    for failing in ("full", ""):
        [write] = lone.loan_to()
        assert (write.synced, lone.loan_to()) == (True, [])
        lone.durable(failing=failing)
    assert lone.lend()
    assert lone.state.leases.loans.row() == (LENDING_ROW, lone.store.rows[LENDING_ROW])


@pytest.mark.parametrize("read_lease", [0, TERM])
def test_a_member_that_starts_with_the_row_confirms_and_answers_nothing_for_a_term(read_lease):
    store = Store()
    store.rows[LENDING_ROW] = LENDING
    lone = Leasing(store=store, read_lease=read_lease)
    effects = lone.replicate(NEW) + lone.durable() + lone.write(lone.peers[0])[1]
    effects += lone.after(TERM * MARGIN - 0.001)
    assert (replies(effects), sent(m.Replicated, effects)) == ([], {})
    effects = lone.after(0.002)
    assert (type(*replies(effects)), only(m.Replicated, effects).id) == (m.PutDone, 7)
    lone.after(limits.UPKEEP_SECONDS)
    assert (store.newest(LENDING_ROW), lone.state.leases.loans.pauses) == (None, {})


def test_a_member_that_closes_recalls_then_returns_its_leases_and_deletes_the_row():
    lone = lending()
    effects = lone.node.request_drain.begin()
    assert (sent(LeaseReturned, effects), of(e.Write, effects)) == ({}, [])
    assert not any(lone.node.request_drain.poll_done() for _ in range(99))
    assert set(sent(LeaseReturned, lone.give_back(effects))) == set(lone.peers)
    assert lone.node.request_drain.poll_done()
    lone.step(e.Stop())
    assert lone.store.newest(LENDING_ROW) is None

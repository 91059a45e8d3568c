"""Schedules in which one rule of loans alone prevents a wrong answer.

The core of a frozen borrower answers no recall, while its other threads go on reading its table.
"""

from __future__ import annotations

from typing import Any

import pytest

from dynamokv.records import record as records
from dynamokv.wire import messages as m
from dynamokv.wire.messages.loans import LoanGranted, LoanRefused, LoanRequest, LoanReturned, Recall
from dynamokv.wire.messages.polls import PollKind
from dynamokv.wire.messages.read_leases import DropCopies
from tests.simulation.campaign.borrowers import borrower_of
from tests.simulation.campaign.faults.leases import RATE_PPM
from tests.simulation.leased_ring import MOMENT, TERM
from tests.simulation.lending_ring import LendingRing
from tests.simulation.schedules.steps import (
    ClearedRing,
    acknowledge_by_a_barrier,
    write_while_suspended,
)


def _with_a_loan(**options: Any) -> tuple[Any, ...]:
    """A ring, a client that has borrowed the key, its lender, and the other owners."""
    ring = LendingRing(**options)
    return ring, ring.borrow(ring.client()), *ring.owners


def _with_a_frozen_borrower(**options: Any) -> tuple[Any, ...]:
    """A ring, the lender, and the other owners."""
    ring, client, *owners = _with_a_loan(**options)
    ring.cluster.pause(client)
    return ring, *owners


# --- the term of a loan ---------------------------------------------------------------------------


def test_a_lender_is_cut_off_from_its_grantors() -> None:
    """The borrower freezes after the last renewal. Rule: a loan ends with the leases of its
    lender."""
    ring, client, lender, *others = _with_a_loan()
    for other in others:
        ring.cut(lender, other)
    ring.run(lender.state.leases.copies.seconds_left() - MOMENT)
    ring.cluster.pause(client)
    ring.write(others[0])


def test_the_clock_of_a_borrower_is_slow() -> None:
    """Rule: the margin covers clocks of different rates."""
    ring, client, lender, _, _ = _with_a_loan()
    client.clock.drift(-RATE_PPM)
    lender.clock.drift(RATE_PPM)
    ring.cluster.pause(client)
    ring.write(lender)


def test_a_lender_that_restarts_without_leases_sleeps_until_its_loans_end() -> None:
    ring, lender, *_ = _with_a_frozen_borrower()
    leases = ring.cluster.start(ring.cluster.kill(lender), read_lease=0).state.leases
    leases.loans.flush()  # as when a write begins to wait
    assert leases.due == leases.term.assumed_until


def test_a_grant_is_late() -> None:
    """Rule: a borrower counts a loan from when it asked."""
    ring, client, lender, _, _ = _with_a_loan()
    late = ring.hold(lender, client, LoanGranted)
    ring.run_until(lambda: late.messages)
    ring.run(TERM / 5)
    late.deliver()
    ring.cluster.pause(client)
    ring.write(lender)


def test_a_borrower_is_suspended() -> None:
    """Rule: the monotonic clock stands still while a machine is suspended."""
    ring, client, lender, _, _ = _with_a_loan()
    write_while_suspended(ring, lender, client)


def test_a_loan_ends_before_the_leases_of_its_borrower() -> None:
    """Rule: a table is closed when the first lease or loan ends."""
    ring = LendingRing(4, partitions=4)
    lender, (member,) = ring.owners[0], ring.others
    ring.keep_leases(member)
    ring.borrow(member)
    ring.run(TERM / 4)
    ring.hold(member, lender, LoanRequest)
    ring.run(0.6 * TERM)
    ring.cluster.pause(member)
    ring.write(lender)


def test_a_loan_is_returned_late() -> None:
    """The borrower has a new one by then. Rule: a return is about the loans that were asked for
    before it."""
    ring = LendingRing(4)
    lender, member = ring.owners[0], ring.borrow(ring.others[0])
    late = ring.hold(member, lender, LoanReturned)
    member.do(lambda: member.executor.perform(borrower_of(member).return_all()))
    ring.run_until(lambda: ring.read_table(member))
    late.deliver()
    ring.write(lender)


# --- recalls --------------------------------------------------------------------------------------


@pytest.mark.parametrize("options", [{}, {"is_atomic": True}])
def test_the_lender_writes(options: dict[str, Any]) -> None:
    """Rules: a key is recalled when a write of it is staged; an answer waits for the recalls of its
    keys."""
    ring, lender, _, _ = _with_a_frozen_borrower(**options)
    ring.write(lender)


@pytest.mark.parametrize("is_missed", [False, True])
def test_another_owner_writes(is_missed: bool) -> None:
    """Rules: a confirmation waits for the recalls of its keys; confirmations wait on both paths; a
    key is recalled when its lender drops its copy; a copy is dropped when the borrowers have
    dropped it too."""
    ring, lender, writer, _ = _with_a_frozen_borrower()
    if is_missed:
        ring.withhold_records(lender)
    ring.write(writer)


def test_a_recall_is_lost() -> None:
    """Rule: the wait for a borrower ends with its loan."""
    ring, client, lender, _, _ = _with_a_loan()
    ring.hold(lender, client, Recall)
    ring.write(lender)


def test_a_borrower_returns_after_a_write() -> None:
    """It has not heard of the recall, and the lender has no newer copy for it. Rule: a grant of
    another generation voids all copies of its lender."""
    ring, client, lender, writer, _ = _with_a_loan()
    ring.hold(lender, client, Recall, LoanRefused)
    ring.withhold_records(lender)
    ring.cluster.pause(client, frozen=False)
    ring.write(writer)
    ring.run(TERM)
    ring.cluster.resume(client)
    ring.run(TERM)


@pytest.mark.parametrize("of_all_keys", [False, True])
def test_a_recall_overtakes_a_copy(of_all_keys: bool) -> None:
    """Rule: a recall also voids the copies that were asked for before it."""
    ring = LendingRing()
    lender, client = ring.owners[0], ring.client()
    late = ring.hold_if(lender, client, lambda it: type(it) is LoanGranted and it.names)
    ring.want(client)
    ring.run_until(lambda: late.messages)
    if of_all_keys:
        lender.do(lender.state.leases.copies.clear)
    ring.write(lender)
    late.deliver()
    ring.run(MOMENT)


def test_all_owners_have_a_write_that_waits_for_a_recall() -> None:
    """Rule: no holder shows a new value while a borrower can show the old one."""
    ring = LendingRing(is_atomic=True)
    lender, _, holder = ring.owners
    ring.settle(holder)
    ring.cluster.pause(ring.borrow(ring.client()))
    ring.begin_write(lender)
    ring.compare(holder)


@pytest.mark.parametrize("in_a_client", [False, True])
def test_a_watch_is_ahead_of_the_lender(in_a_client: bool) -> None:
    """A read that follows the watch's news has to show as much. Rules: a read shows at least what a
    watch of the same member has shown; a read shows at least what a watch of the same client has
    shown; its lender may still lack that write."""
    ring = LendingRing(4)
    lender, writer, _ = ring.owners
    borrower = ring.borrow(ring.client() if in_a_client else ring.others[0])
    ring.withhold_records(lender)
    ring.hold(writer, lender, DropCopies)
    ring.begin_write(writer)
    news = ring.call(
        borrower, m.Poll(0, 0, 5_000, PollKind.KEYS, 1, 1, 1_000, [1], [ring.name], [])
    )
    ring.suspended.add(lender)  # only the process of the watch has to show it
    ring.was_acknowledged(records.context_of(news.records[0]))
    ring.run(TERM)


# --- recalls of all keys --------------------------------------------------------------------------


@pytest.mark.sampled
@pytest.mark.parametrize("during_a_recall", [False, True])
def test_a_grantor_of_the_lender_restarts(during_a_recall: bool) -> None:
    """Rules: a lender that drops all copies recalls all keys; that answer ends the lease which the
    new run assumes; each copy of an earlier lease is waited for."""
    ring, lender, writer, _ = _with_a_frozen_borrower()
    if during_a_recall:
        ring.begin_write(lender)
    ring.write(ring.restart(writer))


def test_a_lender_stops() -> None:
    """Rule: grantors wait for a lender while its borrowers have copies."""
    ring, lender, writer, _ = _with_a_frozen_borrower()
    ring.cluster.stop(lender)
    ring.write(writer)


@pytest.mark.parametrize("cleanly", [False, True])
def test_a_lender_restarts(cleanly: bool) -> None:
    """Rules: a member that starts with the lending row takes all keys for recalled; the next run
    knows that there may be loans; the row stays until all copies are back."""
    ring, lender, _, _ = _with_a_frozen_borrower()
    ring.write(ring.restart(lender, ring.cluster.stop if cleanly else None))


def test_a_barrier_stands_for_a_write_that_the_lender_has_missed() -> None:
    """Rule: a barrier stands for a write of any key."""
    ring, lender, writer, other = _with_a_frozen_borrower()
    acknowledge_by_a_barrier(ring, writer, other, lender)


@pytest.mark.parametrize("members", [3, 1])
def test_a_cache_is_cleared(members: int) -> None:
    """Rules: a request under a new topology says that no copy of an earlier one is left; a clear
    waits for borrowers as for holders."""
    ring = ClearedRing(members, read_lease=4 * TERM)  # a clear waits a while for each member
    ring.cluster.pause(client := ring.borrow(ring.client()))
    ring.clear_and_read(ring.owners[-1], client)

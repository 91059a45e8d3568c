"""Schedules in which a holder goes without an owner, which goes on coordinating."""

from __future__ import annotations

from typing import Any

import pytest

from dynamokv.testing.simulation.process import Process
from dynamokv.wire import messages as m
from dynamokv.wire.messages.read_leases import DropCopies, PartialLeaseRequest
from tests.simulation.leased_ring import MOMENT, TERM
from tests.simulation.lending_ring import LendingRing
from tests.simulation.schedules.steps import with_a_settled_key


def _without_the_first_owner(**options: Any) -> tuple[Any, ...]:
    """A ring, the absent owner, the grantor, and the holder. The first grants no lease any more."""
    ring, absent, grantor, holder = with_a_settled_key(**options)
    ring.hold(holder, absent, but=(m.Fetch,))
    ring.hold(absent, holder, but=(m.DigestMatch,))
    ring.run_until(lambda: holder.state.leases.copies.without and ring.read_locally(holder))
    return ring, absent, grantor, holder


@pytest.mark.parametrize("options", [{"is_atomic": True}, {}])
def test_the_absent_owner_writes(options: dict[str, Any]) -> None:
    """Rules: a grantor waits for the holder in the place of the absent owner; confirmations wait on
    both paths."""
    ring, absent, _, _ = _without_the_first_owner(**options)
    ring.write(absent)


def test_the_absent_owner_reads_a_write_that_waits() -> None:
    """Rule: the answer to a prepare lets its coordinator show a value."""
    ring, absent, _ = _with_a_write_that_has_timed_out()
    ring.begin(absent, ring.get_request())
    ring.run(TERM / 4)


def _with_a_write_that_has_timed_out() -> tuple[LendingRing, Process, Process]:
    ring, absent, grantor, holder = _without_the_first_owner(is_atomic=True)
    ring.hold(grantor, holder, DropCopies)
    ring.begin_write(absent, budget_ms=20)
    ring.run(8 * MOMENT)
    return ring, absent, grantor


def test_the_only_grantor_restarts() -> None:
    """Rule: an assumed lease goes without each other owner."""
    ring, absent, grantor, holder = _without_the_first_owner()
    ring.cluster.pause(holder)
    ring.restart(grantor)
    ring.write(absent)


def test_the_grantor_does_not_hear_who_is_left_out() -> None:
    """Rule: a grant counts only if its grantor knows who is left out."""
    ring, absent, grantor, holder = with_a_settled_key()
    ring.cut(absent, holder)
    ring.hold(holder, grantor, PartialLeaseRequest)
    ring.run_until(lambda: holder.state.leases.copies.without)
    ring.run(MOMENT)
    ring.write(absent)


def test_the_grantor_is_storing_a_write_of_the_absent_owner() -> None:
    """It has accepted that write before it is asked for the lease. Rule: the holder finds the
    writes that were accepted before its lease."""
    ring, absent, grantor, holder = with_a_settled_key()
    ring.cut(absent, holder)
    request = ring.hold(holder, grantor, PartialLeaseRequest)
    ring.run_until(lambda: request.messages)
    ring.slow_disk(grantor, TERM / 2)
    ticket = ring.begin_write(absent)
    request.deliver()
    ring.run(MOMENT)
    ring.call(holder, ring.get_request())
    ring.finish(absent, ticket)


def test_the_absent_owner_answers_a_read_before_it_stores_its_write() -> None:
    """Rule: that owner may be about to store a write for which the grantors have waited."""
    ring, absent, grantor, holder = _without_the_first_owner()
    ring.hold(grantor, holder, m.Fetched)
    ring.slow_disk(absent, TERM / 2)
    ticket = ring.begin_write(absent)
    ring.call(holder, ring.get_request())
    ring.finish(absent, ticket)


def test_most_owners_are_away() -> None:
    """Two of five are left. Rule: a holder and its grantors are a majority."""
    ring, *absent, grantor, holder = with_a_settled_key(5, n=5)
    for owner in absent:
        ring.cut(owner, grantor)
        ring.cut(owner, holder)
    ring.run(2 * TERM)
    ring.write(absent[0])

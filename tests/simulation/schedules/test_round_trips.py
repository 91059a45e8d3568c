"""Schedules in which the caller of an atomic write is at an owner that does not coordinate it."""

from __future__ import annotations

from dynamokv.protocol.fast_path.submitted import OWN_DISK_SECONDS
from dynamokv.testing.simulation.process import Process
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import Accept, Prepare, PrepareAll
from dynamokv.wire.messages.read_leases import DropCopies
from dynamokv.wire.messages.submissions import SubmittedAccept
from tests.simulation.lending_ring import LendingRing
from tests.simulation.schedules.steps import with_a_settled_key


def _write_in_one_round_trip(ring: LendingRing, caller: Process) -> None:
    proposals: list[SubmittedAccept] = []
    ring.hold_if(
        ring.owners[0], caller, lambda it: type(it) is SubmittedAccept and proposals.append(it)
    )
    ring.write(caller)
    assert proposals, "the write has taken the general path"


def test_a_holder_hears_nothing_of_the_write() -> None:
    """Rule: the member that answers a write waits for the holders."""
    ring, coordinator, caller, holder = with_a_settled_key(is_atomic=True)
    ring.hold(coordinator, holder, SubmittedAccept)
    ring.hold(caller, holder, DropCopies)
    _write_in_one_round_trip(ring, caller)


def test_a_holder_goes_without_the_callers_member() -> None:
    """Rule: the other owners wait for a holder in the place of an owner that it goes without."""
    ring, coordinator, caller, holder = with_a_settled_key(is_atomic=True)
    ring.hold(holder, caller, but=(m.Fetch, Prepare, PrepareAll))
    ring.hold(caller, holder, but=(m.DigestMatch,))
    ring.run_until(lambda: holder.state.leases.lacks_a_grantor and ring.read_locally(holder))
    ring.hold(coordinator, holder, SubmittedAccept)
    _write_in_one_round_trip(ring, caller)


def test_a_borrower_of_the_coordinator_is_frozen() -> None:
    """Rule: a lender recalls a key before it confirms a write of it."""
    ring = LendingRing(is_atomic=True)
    ring.cluster.pause(ring.borrow(ring.client()))
    _write_in_one_round_trip(ring, ring.owners[1])


def test_the_callers_member_does_not_store_the_write() -> None:
    """Rule: a member that answers a write without having stored it drops its own copy."""
    ring, _, _, caller = with_a_settled_key(is_atomic=True)
    ring.hold(caller, caller, Accept)
    _write_in_one_round_trip(ring, caller)


def test_a_borrower_of_the_callers_member_is_frozen_and_its_disk_is_late() -> None:
    """Rule: an answer waits for the member's own recalls of its keys."""
    ring = LendingRing(is_atomic=True)
    client = ring.client()
    ring.cluster.network.cut(client.address, ring.owners[0].address)
    ring.cluster.pause(ring.borrow(client))
    [caller] = [owner for owner in ring.owners if owner.state.leases.loans.running]
    ring.slow_disk(caller, 2 * OWN_DISK_SECONDS)
    _write_in_one_round_trip(ring, caller)

"""Schedules in which a holder must not answer from its store."""

from __future__ import annotations

from itertools import permutations

import pytest

from dynamokv.protocol.base.effects import Received
from dynamokv.testing.simulation.process import Process
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import Accept, Prepare
from dynamokv.wire.messages.read_leases import (
    DropCopies,
    LeaseRequest,
    PartialLeaseRequest,
    StoreSummary,
    WritesSettled,
)
from tests.simulation.leased_ring import MOMENT, TERM, Held
from tests.simulation.lending_ring import LendingRing
from tests.simulation.schedules.steps import (
    ClearedRing,
    acknowledge_by_a_barrier,
    with_a_settled_key,
    write_while_suspended,
)

# --- writes that the holder has missed ------------------------------------------------------------


def test_a_holder_has_missed_a_write_before_its_leases() -> None:
    """Rules: a branch is current once it has equalled that of each grantor; a branch that differs
    is not current."""
    ring = LendingRing()
    writer, _, holder = ring.owners
    ring.withhold_records(holder)
    ring.write(writer)
    ring.keep_leases(holder)
    ring.run(TERM)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("while_comparing", "of_a_new_run"),
    [(False, True), (True, True), (False, False), (True, False)],
)
def test_a_holder_misses_a_write(while_comparing: bool, of_a_new_run: bool) -> None:
    """A new run of the writer has granted no lease, so it tells the holder nothing. Rules: writes
    may have ended without the holder; a comparison counts only if the holder has lost no knowledge
    since it asked; a missed write unsettles its key; a comparison settles only what was unsettled
    before it began."""
    ring, writer, other, holder = with_a_settled_key()
    ring.withhold_records(holder)
    summaries = [ring.hold(it, holder, StoreSummary) for it in (writer, other)]
    if while_comparing:
        ring.compare(holder)
    ring.write(ring.restart(writer) if of_a_new_run else writer)
    for summary in summaries:
        summary.deliver()
    ring.run(TERM)


def test_a_notice_is_late() -> None:
    """The holder has missed the next write by then. Rule: a notice restores no copy once the holder
    may have missed a later write."""
    ring, writer, _, holder = with_a_settled_key(is_atomic=True)
    late = ring.hold(writer, holder, WritesSettled)
    ring.write(writer)
    ring.run_until(lambda: late.messages)
    ring.withhold_records(holder)
    ring.write(writer)
    late.deliver()
    ring.run(MOMENT)


def test_a_holder_is_suspended() -> None:
    """Rule: that clock stands still while a machine is suspended."""
    ring, writer, _, holder = with_a_settled_key()
    write_while_suspended(ring, writer, holder)


def test_a_barrier_stands_for_a_missed_write() -> None:
    """Rule: after a barrier, no branch is current."""
    ring, writer, other, holder = with_a_settled_key()
    acknowledge_by_a_barrier(ring, writer, other, holder)


# --- atomic values that are not decided -----------------------------------------------------------


@pytest.mark.parametrize("while_comparing", [False, True])
def test_only_its_coordinator_has_a_proposal(while_comparing: bool) -> None:
    """Rules: a staged write unsettles its key; a branch with a write under way equals no other."""
    ring, writer, *others = with_a_settled_key(is_atomic=True)
    ring.settle(writer)
    for other in others:
        ring.hold(writer, other, Accept)
    ring.slow_disk(writer, TERM / 2)
    ring.begin_write(writer)
    if while_comparing:
        ring.compare(writer)
    ring.run(TERM / 2)


@pytest.mark.parametrize("both_hold_leases", [False, True])
def test_two_owners_have_a_write_that_waits_for_the_third(both_hold_leases: bool) -> None:
    """The writer goes without the third, and compares its store with the second. Rules: without a
    grantor that has it settled, an atomic value needs all owners; a branch is decided if a grantor
    has all of it settled."""
    ring, writer, other, holder = with_a_settled_key(is_atomic=True)
    ring.hold(writer, holder, LeaseRequest, PartialLeaseRequest, Accept, DropCopies)
    ring.keep_leases(writer)
    ring.run_until(lambda: writer.state.leases.copies.partitions)
    if both_hold_leases:
        ring.settle(other)
    ring.begin_write(writer)
    ring.compare(writer)


def test_repair_spreads_a_value_that_a_late_proposal_replaces() -> None:
    """Rules: a partition is fenced against proposals that are still on their way; an atomic key is
    settled only in a decided branch."""
    ring, proposal, first, second, third = _with_an_outbid_value()
    _repair(ring, first, second, third)
    ring.settle(third)
    proposal.deliver()
    _read_without(ring, first, second)


def test_a_majority_has_a_value_that_was_outbid() -> None:
    """Rule: a value of an earlier ballot is proposed again, unless all owners hold it."""
    ring, proposal, first, second, third = _with_an_outbid_value()
    proposal.deliver()
    _repair(ring, first, second)
    _read_without(ring, first, third)
    _read_without(ring, first, second)


def _with_an_outbid_value() -> tuple[LendingRing, Held, Process, Process, Process]:
    """Only the first owner has a new value. The second has proposed the old one under a higher
    ballot, and crashed before storing it. That proposal is on its way to the third."""
    ring = LendingRing(is_atomic=True)
    first, second, third = ring.owners
    for source, target in permutations(ring.owners, 2):  # only ``_repair`` copies records
        ring.hold_if(source, target, lambda it: type(it) in (m.Fetched, m.Replicate) and it.id != 1)
    cuts = [*ring.cut(first, second), *ring.cut(first, third)]
    ring.begin_write(first, budget_ms=20)
    proposal = ring.hold(second, third, Accept)
    promise = ring.hold(third, second)
    refused = ring.put_request(id=1, version=second.state.ring.version, expected=0)
    second.feed(Received(b"a client", refused))
    ring.run(4 * MOMENT)
    ring.slow_disk(second, TERM)
    promise.deliver()
    ring.run_until(lambda: proposal.messages)
    second.committer.abandon()
    ring.slow_disk(second, MOMENT / 10)
    for cut in cuts:
        cut.stop()
    return ring, proposal, first, ring.restart(second, ring.cluster.power_cut), third


def _repair(ring: LendingRing, source: Process, *targets: Process) -> None:
    row = source.state.ring.locate(ring.name)[0]
    repair = m.Replicate(1, source.state.ring.version, 5_000, [row], [source.engine.get(row)])
    for target in targets:
        target.feed(Received(source.state.node_id, repair._replace(purpose=m.REPAIR)))
    ring.run(MOMENT)


def _read_without(ring: LendingRing, reader: Process, owner: Process) -> None:
    ring.run(MOMENT)
    lost = ring.hold(reader, owner, Prepare)
    ring.call(reader, ring.get_request()._replace(again=True))
    lost.stop()


# --- cleared caches -------------------------------------------------------------------------------


def test_a_cleared_value_is_still_stored() -> None:
    """Rule: a value under a clear mark is no copy."""
    ring = ClearedRing()
    ring.settle(holder := ring.owners[-1])
    ring.clear_and_read(ring.owners[0], holder)

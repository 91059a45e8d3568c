"""A member with a full disk does not stop the changes of the ring, and messages name the disk."""

from __future__ import annotations

import pytest

from dynamokv.limits import SOURCE_SILENT_SECONDS
from dynamokv.protocol.membership.agreeing.progress import changes
from dynamokv.protocol.membership.failure_detector.reachability import FULL_SECONDS
from dynamokv.wire.messages import Management
from tests.protocol.membership.changing_ring import (
    ChangingRing,
    core_of,
    fill,
    in_order,
    phases,
    record_of,
)
from tests.testing.simulation.clusters import put_of


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("number", range(3))
def test_a_newcomer_joins_through_a_voter_with_a_full_disk(number: int) -> None:
    ring = ChangingRing(3)
    full = in_order(ring)[number]
    fill(ring, full)
    newcomer = ring.start("n4", seeds=(full.address,))
    ring.until(lambda: newcomer.ready, SOURCE_SILENT_SECONDS)
    ring.until(lambda: full.state.node_id not in record_of(newcomer).voters, 5.0)
    assert len(record_of(newcomer).voters) == 3
    assert any("disk refuses writes" in line for line in full.reports)
    assert newcomer.core.reach.member_status(full.state.node_id).why == "its disk refuses writes"
    ring.check()


@pytest.mark.parametrize(("count", "number"), [(2, 1), (3, 0), (3, 2), (4, 0)])
def test_a_member_with_a_full_disk_leaves(count: int, number: int) -> None:
    ring = ChangingRing(count)
    full = in_order(ring)[number]
    fill(ring, full)
    assert ring.result(full, ring.call(full, Management.LEAVE, full.address), 30.0) == {}
    ring.cluster.run_until(ring.settled)
    ring.check()


@pytest.mark.slow
def test_a_member_with_a_full_disk_does_not_become_the_only_voter() -> None:
    ring = ChangingRing(3)
    full, other, leaving = in_order(ring)
    fill(ring, full)
    ring.call(leaving, Management.HAND_OVER, leaving.address)
    ring.cluster.run_until(lambda: len(record_of(other).voters) == 1)
    assert record_of(other).voters == (other.state.node_id,)


@pytest.mark.slow
def test_the_voter_leads_again_when_its_disk_has_space() -> None:
    ring = ChangingRing(3)
    full, second, _ = in_order(ring)
    fill(ring, full)
    full.request(put_of("k", "shows that the disk is full"))
    ring.cluster.run(3 * FULL_SECONDS)
    everyone = [full, *ring.members]
    assert {member.state.leader() for member in everyone} == {second.state.node_id}
    fill(ring, full, "")
    ring.cluster.run_until(
        lambda: not any(m.state.peers.full or m.state.peers.slow for m in everyone), 15.0
    )
    assert {member.state.leader() for member in everyone} == {full.state.node_id}


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize(("count", "filled"), [(1, 1), (2, 1), (3, 2)])
def test_a_newcomer_is_told_of_the_disks_if_most_voters_are_full(count: int, filled: int) -> None:
    ring = ChangingRing(count)
    full = in_order(ring)[:filled]
    for member in full:
        fill(ring, member)
    newcomer = ring.start("n4")
    ring.cluster.run(10.0)
    names = ", ".join(sorted(member.address for member in full))
    assert f"the disk refuses writes at {names}" in core_of(newcomer).why_not_ready()
    for member in full:
        fill(ring, member, "")
    ring.cluster.run_until(lambda: newcomer.ready, 30.0)


@pytest.mark.slow
def test_a_move_to_a_full_disk_says_so_and_goes_on_when_there_is_space() -> None:
    ring = ChangingRing(4)
    first, leaving, _, full = in_order(ring)
    fill(ring, full)
    ticket = ring.call(leaving, Management.LEAVE, leaving.address)
    ring.cluster.run(15.0)
    blocked = changes(core_of(first).life)[leaving.state.node_id.hex()]["blocked_by"]
    assert f"{full.address}, whose disk refuses writes" in blocked
    fill(ring, full, "")
    assert ring.result(leaving, ticket) == {}
    ring.members = [first, full]
    ring.check()


@pytest.mark.slow
def test_a_move_from_the_only_owner_names_its_full_disk() -> None:
    ring = ChangingRing(3, n=1)
    first, _, full = in_order(ring)
    fill(ring, full)
    ring.call(full, Management.LEAVE, full.address)
    ring.cluster.run(5.0)
    blocked = changes(core_of(first).life)[full.state.node_id.hex()]["blocked_by"]
    assert f"{full.address}, whose disk refuses writes" in blocked


@pytest.mark.slow
def test_a_newcomer_that_waits_for_its_sources_names_their_disks() -> None:
    ring = ChangingRing(3)
    newcomer = ring.start("n4")
    ring.cluster.run_until(lambda: bool(phases(newcomer)))
    for member in ring.members:
        fill(ring, member)
    ring.cluster.run(6.0)
    assert "(its disk refuses writes)" in core_of(newcomer).why_not_ready()


@pytest.mark.slow
def test_a_newcomer_with_a_full_disk_does_not_hold_up_partitions() -> None:
    ring = ChangingRing(3)
    newcomer = ring.start("n4")
    ring.cluster.run_until(lambda: bool(phases(newcomer)))
    fill(ring, newcomer)
    ring.until(ring.settled, 20.0)
    assert "disk of this member refuses writes" in core_of(newcomer).why_not_ready()
    fill(ring, newcomer, "")
    ring.until(lambda: newcomer.ready, 30.0)
    ring.check()

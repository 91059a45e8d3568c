"""Members join and leave while an application writes: no write fails, and no read is stale."""

from __future__ import annotations

import pytest

from dynamokv.protocol.base.effects import Forward, Send
from dynamokv.ring.record import MemberState
from dynamokv.wire.messages import GetRequest, Management, Refresh, Refused
from tests.protocol.membership.changing_ring import ChangingRing, core_of, record_of


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.parametrize("seed", range(2))
def test_a_ring_grows_from_one_to_six_and_shrinks_to_one(seed: int) -> None:
    ring = ChangingRing(1, seed=seed)
    for number in range(2, 7):
        ring.join(f"n{number}")
        ring.check()
    ring.until(ring.settled)
    ring.check()
    owners = record_of(ring.members[0]).owners
    assert {owner for each in owners for owner in each} == {p.state.node_id for p in ring.members}
    assert {len(each) for each in owners} == {3}
    while len(ring.members) > 1:
        ring.leave(ring.members[seed % len(ring.members)])
        ring.check()
    (last,) = ring.members
    assert [member.node_id for member in record_of(last).members] == [last.state.node_id]


@pytest.mark.slow
def test_two_newcomers_at_once() -> None:
    ring = ChangingRing(3)
    ring.join("n4", "n5")
    ring.until(ring.settled)
    ring.check()
    record = record_of(ring.members[0])
    assert len(record.members) == 5
    assert len({owner for owners in record.owners for owner in owners}) == 5


@pytest.mark.slow
@pytest.mark.unmeasured
def test_few_partitions_are_joint_at_once() -> None:
    """Requests for these need more replicas. A join made half of all requests expensive."""
    ring = ChangingRing(3, partitions=256)
    joint: list[int] = []
    state = ring.members[0].state

    def count(_: frozenset[int]) -> None:
        joint.append(sum(len(state.ring.groups(partition)) > 1 for partition in range(256)))

    state.topology_listeners.append(count)
    ring.join("n4")
    ring.until(ring.settled)
    assert 0 < max(joint) <= 64
    assert len(joint) < 12, "and few records carry the whole change"
    ring.check()


@pytest.mark.slow
@pytest.mark.parametrize("count", [4, 5])
def test_two_members_leave_at_once(count: int) -> None:
    ring = ChangingRing(count)
    ring.leave(ring.members[0], ring.members[2])
    ring.check()
    assert len(record_of(ring.members[0]).members) == count - 2


def leave_and_keep_running(ring, leaving):
    ring.members.remove(leaving)
    ticket = ring.call(leaving, Management.LEAVE, leaving.address)
    ring.until(lambda: ticket in leaving.replies)


@pytest.mark.slow
def test_a_member_that_has_left_forwards_its_calls_if_its_runtime_can() -> None:
    ring = ChangingRing(2)
    leaving = ring.members[1]
    leave_and_keep_running(ring, leaving)
    core, request = core_of(leaving), GetRequest(0, 0, 1000, 1, False, [b"key"])
    assert "has left the ring" in core.request(7, request)[0].message.detail
    core.forwards = True
    assert core.request(8, request) == [Forward(8, request)]


@pytest.mark.slow
def test_a_member_that_has_left_tells_an_outdated_client_to_refresh() -> None:
    ring = ChangingRing(2)
    stays, leaving = ring.members
    request = GetRequest(5, leaving.state.ring.version, 1000, 1, False, [b"key"])
    leave_and_keep_running(ring, leaving)
    receive, client = core_of(leaving).receive, bytes(5)
    assert receive(client, request) == [Send(client, Refresh(5, leaving.state.ring.epoch))]
    assert type(receive(stays.state.node_id, request)[0].message) is Refused


@pytest.mark.slow
def test_a_member_that_has_left_says_so_and_needs_an_empty_directory() -> None:
    ring = ChangingRing(3)
    leaving = ring.members[1]
    ring.leave(leaving)
    assert leaving.refused == []
    assert "this member has left the ring" in core_of(leaving).state.health.refusal
    again = ring.back(leaving)
    ring.cluster.run(2.0)
    assert not again.ready
    assert "aside and keep" in again.refused[0]
    leaving.machine.wipe()
    again = ring.back(leaving)
    ring.until(lambda: again.ready)


def test_the_last_member_cannot_leave() -> None:
    ring = ChangingRing(1)
    (only,) = ring.members
    assert "cannot leave" in ring.result(only, ring.call(only, Management.LEAVE, "n1:1"))
    ring.check()


@pytest.mark.slow
def test_a_member_in_memory_cannot_be_left_alone_in_a_ring_on_disks() -> None:
    """The voters could not choose a record any more. The core raised an exception at every tick."""
    ring = ChangingRing(1)
    visitor = ring.join("n2", durable=False)[0]
    for caller in (ring.members[0], visitor):
        ticket = ring.call(caller, Management.LEAVE, "n1:1")
        assert "last member that can vote" in ring.result(caller, ticket)
    assert record_of(visitor).members[0].state is MemberState.UP
    ring.check()

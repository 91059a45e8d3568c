"""Members without a data directory end: the others go on, with fewer copies for a moment."""

from __future__ import annotations

import pytest

from dynamokv.limits import REMOVE_SECONDS
from dynamokv.ring.record import MemberState
from dynamokv.testing.simulation.process import Process
from dynamokv.wire import messages as m
from tests.protocol.membership.changing_ring import ChangingRing, record_of
from tests.testing.simulation.clusters import get_of, put_of


def in_order(ring: ChangingRing) -> list[Process]:
    """The members, the leader first."""
    leader = ring.leader()
    return sorted(ring.members, key=lambda member: member is not leader)


@pytest.mark.slow
@pytest.mark.parametrize("number", range(3))
def test_a_member_that_closes_is_replaced_within_seconds(number: int) -> None:
    """When it was the leader, no member noted that for twelve seconds."""
    ring = ChangingRing(3, durable=False)
    closing = in_order(ring)[number]
    ring.members.remove(closing)
    ring.cluster.stop(closing)
    ring.until(ring.settled, 3.0)
    ring.until(lambda: len(record_of(ring.members[0]).members) == 2, 3.0)
    ring.check()


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.parametrize("number", range(3))
def test_a_member_that_crashes_is_replaced_when_it_was_silent_for_a_while(number: int) -> None:
    ring = ChangingRing(4, durable=False)
    ring.kill(in_order(ring)[number])
    ring.until(lambda: len(record_of(ring.members[0]).members) == 3, REMOVE_SECONDS + 5.0)
    ring.until(ring.settled)
    ring.check()


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("crashes", [False, True])
@pytest.mark.parametrize("number", range(2))
def test_the_other_one_of_two_goes_on_alone(number: int, crashes: bool) -> None:
    ring = ChangingRing(2, durable=False)
    ending = in_order(ring)[number]
    (other,) = [member for member in ring.members if member is not ending]
    end = ring.kill if crashes else ring.cluster.stop
    end(ending)
    ring.members = [other]
    if crashes:
        ring.cluster.run(REMOVE_SECONDS - 1.0)
        reply = ring.cluster.ask(other, get_of("key 1", budget_ms=100))
        assert type(reply) is m.Failed, "it waits for the other"
    ring.cluster.run(4.0 if crashes else 0.5)
    ring.check()
    ring.write()
    assert len(record_of(other).members) == 1
    assert ring.join("n3", durable=False)
    ring.check()


@pytest.mark.slow
def test_visitors_come_and_go_beside_members_with_directories() -> None:
    ring = ChangingRing(3)
    visitor = ring.join("n4", durable=False)[0]
    owners = {owner for each in record_of(visitor).owners for owner in each}
    assert visitor.state.node_id not in owners
    assert visitor.state.node_id not in record_of(visitor).voters
    ring.members.remove(visitor)
    ring.cluster.stop(visitor)
    ring.until(lambda: len(record_of(ring.members[0]).members) == 3, 3.0)
    ring.check()


@pytest.mark.slow
@pytest.mark.unmeasured
def test_a_member_that_was_cut_off_for_long_is_out() -> None:
    ring = ChangingRing(4, durable=False)
    lonely = in_order(ring)[3]
    others = [member.address for member in ring.members if member is not lonely]
    ring.members.remove(lonely)
    ring.cluster.network.partition([lonely.address], others)
    ring.until(lambda: len(record_of(ring.members[0]).members) == 3, REMOVE_SECONDS + 5.0)
    assert type(ring.cluster.ask(lonely, put_of("key 1", "lost", budget_ms=500))) is m.Failed
    ring.cluster.network.heal()
    ring.cluster.run(6.0)
    assert "was replaced or removed while it was away" in lonely.refused[0]
    ring.check()


@pytest.mark.slow
def test_a_member_with_a_directory_stays_a_member_while_it_is_down() -> None:
    ring = ChangingRing(3)
    away = ring.members[2]
    ring.kill(away)
    ring.cluster.run(REMOVE_SECONDS * 3)
    states = [member.state for member in record_of(ring.members[0]).members]
    assert states == [MemberState.UP] * 3
    again = ring.back(away)
    ring.until(lambda: again.ready, 3.0)
    ring.check()

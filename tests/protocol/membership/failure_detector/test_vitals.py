"""A member whose writes were all refused for their timestamps reported that it was healthy."""

import pytest

from dynamokv.protocol.membership.failure_detector.vitals import REPEAT_SECONDS
from dynamokv.protocol.membership.health.judgement import judge
from dynamokv.protocol.overload.admission import BEHIND
from tests.protocol.membership.changing_ring import ChangingRing, core_of


def ready(ring):
    return [judge(core_of(member).life).ready for member in ring.members]


@pytest.mark.slow
def test_a_fast_clock_and_its_repair_are_noticed_without_any_write():
    ring = ChangingRing()
    fast, other, _ = ring.members
    ring.cluster.run(5)
    fast.machine.clock.jump(15_000)
    ring.cluster.run(2)
    assert ready(ring) == [False, True, True]
    assert "15.0 s ahead" in judge(core_of(fast).life).reason
    assert core_of(other).reach.vitals.ahead_ms[fast.state.node_id] > 14_000
    fast.machine.clock.jump(-15_000)
    ring.cluster.run(8)
    assert ready(ring) == [True] * 3


@pytest.mark.slow
def test_one_slow_clock_makes_no_other_member_unready():
    ring = ChangingRing()
    ring.members[0].machine.clock.jump(-60_000)
    ring.cluster.run(REPEAT_SECONDS + 2)
    assert ready(ring) == [True] * 3
    assert min(core_of(ring.members[0]).reach.vitals.ahead_ms.values()) > 59_000


@pytest.mark.slow
def test_others_know_of_a_full_member_while_it_is_up():
    ring = ChangingRing()
    full, other, _ = ring.members
    ring.cluster.run(5)
    full.state.health.on_bound(BEHIND)
    ring.cluster.run(2)
    assert core_of(other).reach.vitals.full[full.state.node_id]
    assert ready(ring) == [True] * 3
    ring.kill(full)
    ring.cluster.run(2)
    assert full.state.node_id not in core_of(other).reach.vitals.full


@pytest.mark.slow
def test_a_member_that_has_not_answered_is_told_nothing():
    ring = ChangingRing()
    new, silent, other = ring.members
    ring.cluster.run(5)
    new.state.features.on_peer_down(silent.state.node_id)
    sent = core_of(new).reach.vitals.upkeep(new.state.clock.monotonic() + REPEAT_SECONDS)
    assert [send.peer for send in sent] == [other.state.node_id]

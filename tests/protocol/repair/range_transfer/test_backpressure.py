"""A newcomer copied at the full rate, however slow that made the requests of the owners."""

from __future__ import annotations

import pytest

from dynamokv.limits import RESTORING_BYTES_PER_SECOND
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.overload.background_rate import DECISION_SECONDS, GROWTH, LAG_SECONDS
from dynamokv.ring.record import MemberState
from dynamokv.wire import messages as m
from tests.protocol.repair.range_transfer.copying import NEW, PARTITION, Copying, moving_ring
from tests.protocol.single_node import CLIENT, sent

FIRST, SECOND, LAST = moving_ring().owners[PARTITION]


def told_to_slow_down(member: Copying, lag: float = 0.0) -> list[bytes]:
    """At its next decision about the rate."""
    member.step(e.Tick())
    member.wait(DECISION_SECONDS)
    return list(sent(m.SlowDown, member.step(e.Tick(lag))))


def test_a_hindered_owner_tells_the_members_that_copy_from_it() -> None:
    owner = Copying(node_id=FIRST)
    assert told_to_slow_down(owner) == []
    assert told_to_slow_down(owner, 2 * LAG_SECONDS) == [NEW]


def test_a_copy_that_replaces_a_lost_one_is_held_back_to_its_floor_only() -> None:
    ring = moving_ring().with_voters([FIRST]).marked(LAST, MemberState.LOST)
    assert told_to_slow_down(Copying(ring, node_id=FIRST), 2 * LAG_SECONDS) == [NEW]
    newcomer = Copying(ring)
    for _ in range(4):
        newcomer.receive(FIRST, m.SlowDown())
        told_to_slow_down(newcomer)
    assert newcomer.state.load.background_rate.bytes_per_second == RESTORING_BYTES_PER_SECOND


@pytest.mark.parametrize(("senders", "share"), [((FIRST, SECOND), 0.5), ((CLIENT,), 1.0)])
def test_notices_of_members_halve_the_rate_once(senders: tuple[bytes, ...], share: float) -> None:
    newcomer = Copying(background_bytes_per_second=10**6)
    for sender in senders:
        newcomer.receive(sender, m.SlowDown())
    for expected in (share, min(1.0, share * (1 + GROWTH))):
        told_to_slow_down(newcomer)
        assert newcomer.state.load.background_rate.share == expected


def test_a_notice_is_not_passed_on() -> None:
    """Two members that copy from each other would hold each other back for ever."""
    owner = Copying(node_id=FIRST)
    owner.receive(SECOND, m.SlowDown())
    assert told_to_slow_down(owner) == []

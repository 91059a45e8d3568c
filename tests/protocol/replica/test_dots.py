"""The times of dots across restarts, and the stored ceiling that they resume at."""

import pytest

from dynamokv import limits
from dynamokv.causality.hlc import HybridClock, time_at
from dynamokv.protocol.base import effects as e
from dynamokv.records.keys import IDENTITY_ROW
from dynamokv.testing import Ring
from tests.protocol.single_node import NOW, SingleNode, of


@pytest.mark.slow
@pytest.mark.parametrize("power", [False, True])
def test_a_later_write_is_newer_than_those_after_a_crash(power):
    """The clock resumed eight seconds ahead, and took those of the other owners with it."""
    with Ring(4, partitions=1, consistency="ANY") as ring:
        first, second, _ = owners = ring.owners("key")
        (other,) = (it for it in ring if it not in owners)
        ring.partition(owners, [other])
        ring.advance(12)
        for _ in range(3):
            ring.crash(first, power=power)
            ring.restart(first)
            first.put("key", "of the restarted member", consistency="ALL")
        second.put("key", "of its peer")
        ring.advance(0.3)
        other.put("key", "later")
        ring.heal()
        ring.advance(12)
        assert first.read("key", consistency="ALL").values == ["later", "of its peer"]


def test_the_refused_ballots_grow_although_the_clock_was_set_back():
    dots = SingleNode().state.dots
    assert dots.unused_counter() == NOW + time_at(limits.BALLOT_LEAD_MS)
    # The last run stored this ceiling when the wall clock was a minute later than now.
    ceiling = NOW + time_at(60_000 + limits.CLOCK_CEILING_STEP_MS)
    dots.hybrid = HybridClock(last=ceiling, drift_max_ms=0)
    assert dots.unused_counter() == NOW + time_at(60_000 + limits.BALLOT_LEAD_MS)
    assert dots.mint() > ceiling


@pytest.mark.slow
def test_a_busy_member_forces_one_sync_for_its_ceilings_in_each_period():
    lone, synced = SingleNode(), []
    for ticket in range(2 * limits.CLOCK_CEILING_SYNC_MS // 500):
        lone.after(0.5)
        writes = of(e.Write, lone.put(ticket=ticket + 1, level=1))
        synced += [it.synced for it in writes if IDENTITY_ROW in dict(it.rows)]
        lone.durable()
    assert (len(synced), sum(synced)) == (32, 2)

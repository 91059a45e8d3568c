"""Increments at a member that has missed a creation or a delete expire as at any other."""

import pytest

from dynamokv import backup
from dynamokv.testing import Ring
from tests.simulation.sequential import Lag

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("level", ["QUORUM", "SLOPPY_QUORUM"])
def test_a_counter_keeps_its_ttl_beside_a_lagging_owner(level):
    """An increment without a ttl made it last for ever."""
    with Ring(3, partitions=8) as ring:
        here, there = (ring[it].counters("c", consistency=level) for it in (0, 2))
        ring.cluster.network.latencies[ring[0].address, ring[2].address] = Lag()
        for key in "abc":
            here.incr(key, ttl=5)
            there.incr(key)
        assert dict(here.items()) == dict.fromkeys("abc", 2)
        ring.advance(5)
        assert not [*here]


def test_increments_after_a_missed_delete_have_their_own_ttl_also_in_a_backup(tmp_path):
    """They vanished at the expiry of the deleted counter."""
    with Ring(3, partitions=8) as ring, Ring(1, partitions=8) as restored:
        ring[0].counters("c").incr("k", 100, ttl=10, consistency="ALL")
        ring[2].close()
        ring[0].counters("c").delete("k")
        ring.restart(2)
        for member in ring.nodes[::-1]:
            member.counters("c").incr("k", ttl=30)
        assert ring[2].metrics()["counters"]["puts_made_again"] == 1
        backup.create(ring[0], tmp_path, share=1)
        backup.restore(restored[0], tmp_path)
        for it in ring, restored:
            for count in 3, 0:
                it.advance(20)
                assert it[0].counters("c").get("k") == count

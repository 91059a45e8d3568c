"""The lag of a region counts the writes that are under way, or were lost on the way."""

from types import SimpleNamespace

import pytest

from dynamokv.protocol.base.unacknowledged import OVERDUE_SECONDS, UnacknowledgedWrites
from dynamokv.records.keys import row_key
from dynamokv.testing import Ring
from tests.protocol.far_ring import FarRing
from tests.protocol.repair.anti_entropy.test_abroad import KEY, lag_of, lose_messages
from tests.support.links import break_links

OWNER, PARTITION = REPLICA = b"owner", 3
KEYS = [row_key(PARTITION, b"key")]


def one_write(owners=(OWNER,)):
    writes = UnacknowledgedWrites(SimpleNamespace(other_owners=lambda _: owners))
    writes.on_sent(OWNER, 1, KEYS, 0.0)
    return writes


def oldest(writes):
    return min((at for _, at in writes.send_times()), default=None)


def test_a_lost_write_counts_until_a_later_comparison_succeeds():
    writes = one_write()
    writes.on_peer_down(OWNER)
    assert not writes.due_comparisons(1.0, ready=[], running=[])
    assert not writes.due_comparisons(2.0, ready=[OWNER], running=[REPLICA])
    writes.on_compared(*REPLICA)
    assert writes.due_comparisons(3.0, [OWNER], []) == [REPLICA]
    writes.on_sent(OWNER, 2, KEYS, 4.0)
    writes.on_refused(OWNER, 2)
    assert oldest(writes) == 0.0
    writes.on_compared(*REPLICA)
    assert oldest(writes) == 4.0


def test_an_overdue_write_is_compared_at_intervals_until_that_succeeds():
    writes = one_write()
    due = [writes.due_comparisons(it * OVERDUE_SECONDS, [OWNER], []) for it in (0, 1, 1.5, 2)]
    assert due == [[], [REPLICA], [], [REPLICA]]
    assert oldest(writes) == 0.0


def test_a_former_owner_lacks_nothing():
    writes = one_write(owners=[])
    assert not writes.due_comparisons(OVERDUE_SECONDS, [OWNER], [])
    assert oldest(writes) is None


@pytest.mark.slow
def test_a_write_counts_while_it_is_under_way():
    """The lag stayed 0 while a slow link held back many seconds of writes."""
    with Ring(2, n=1, partitions=4, regions=["eu", "us"], round_trip=0.2) as ring:
        eu = ring[0]
        eu.put("key", 1, consistency="local_quorum")
        ring.advance(0.08)
        assert eu.status()["regions"]["us"]["lag"] == pytest.approx(0.08, abs=0.01)
        assert eu.metrics()["replication_lag"] >= 0.08
        eu.put("key", 2)
        eu.atomic("counters").put("key", 1)
        ring.advance(0.3)
        assert eu.status()["regions"]["us"]["lag"] == 0


@pytest.mark.slow
@pytest.mark.parametrize("link_breaks", [True, False])
def test_a_lost_write_counts_until_all_owners_have_it(link_breaks):
    ring = FarRing("eu", "us")
    writer, abroad = ring["eu2"], ring.at("us")
    lose_messages(ring, lambda _, peer: peer in writer.state.ring.abroad)
    ring.put(writer, [KEY])
    for owner in abroad if link_breaks else ():
        break_links(ring.network, "eu2:1", f"{owner.name}:1")
    ring.cluster.run(12.0)
    assert (lag_of(writer, "eu"), lag_of(writer, "us")) == (0, pytest.approx(12, abs=0.1))
    ring.rules.clear()
    ring.cluster.run_until(lambda: lag_of(writer, "us") == 0, 30.0, every=0.05)
    assert all(map(ring.rows, abroad))

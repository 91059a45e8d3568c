"""What a member pays for many owners, and that its reads are local among them."""

from collections import Counter

import pytest

from dynamokv import ChangeTimeout
from dynamokv.protocol.base.effects import Send
from dynamokv.testing import Ring

pytestmark = [pytest.mark.slow, pytest.mark.unmeasured]

KEYS = [f"key {number}" for number in range(19)]

UPKEEP_MAX = {3: 38, 6: 72, 9: 72}
"""Messages of one member in a second, while all hold leases. By owners."""

AT_REST_MAX = 6
"""The same without leases, for any number of owners."""


def ring_of(owners):
    """A ring in which each member owns every key, and the count of the messages that they send."""
    ring, sent = Ring(owners, n=owners, read_lease=0.5, partitions=16), Counter()
    ring.cluster.watchers.append(
        lambda _, __, effects: sent.update(
            type(it.message).__name__ for it in effects if type(it) is Send
        )
    )
    ring.advance(3)
    return ring, sent


def upkeep(ring, sent, seconds=2):
    sent.clear()
    ring.advance(seconds)
    return sent.total() / seconds / len(ring)


def play_b(ring, rounds):
    """Each member makes nineteen reads for each of its writes. Returns the reads that missed."""
    before = misses(ring)
    for turn in range(rounds):
        for at, node in enumerate(ring):
            assert len([node.get(key) for key in KEYS]) == len(KEYS)
            node.put(KEYS[(turn + at) % len(KEYS)], turn)
        ring.advance(0.5)
    return misses(ring) - before


def misses(ring):
    return sum(sum(node.status()["local_reads"]["misses"].values()) for node in ring)


@pytest.mark.parametrize("owners", UPKEEP_MAX)
def test_reads_are_local_and_upkeep_does_not_grow_with_the_owners(owners):
    """A member of nine sent 128 messages a second for its leases, and one of three 32."""
    ring, sent = ring_of(owners)
    with ring:
        assert 0 < upkeep(ring, sent) <= AT_REST_MAX

        assert play_b(ring, 8) > 0
        sent.clear()
        assert play_b(ring, 4) == 0
        assert sent["Replicate"] == 4 * owners * (owners - 1)  # one for each write and holder
        assert not sent.keys() & {"Fetch", "DropCopies", "WritesSettled", "LeaseReturned"}

        assert upkeep(ring, sent) <= UPKEEP_MAX[owners]
        assert sent["LeaseGranted"] > 0


def test_most_partitions_stay_local_while_n_is_raised():
    """Each step of the raise ended all leases, so none was local from the first to the last."""
    with Ring(6, read_lease=0.5, read_loans=False, partitions=32) as ring:
        node, shares = ring[1], []
        for _ in range(20):
            node.batch_get(KEYS)
            ring.advance(0.1)
        with pytest.raises(ChangeTimeout):
            ring[0].change_n(6, timeout=0.05)
        while (status := node.status())["replicas"] < 6:
            shares.append(status["read_leases"]["settled_share"])
            ring.advance(0.05)
        assert len(shares) > 10
        assert sum(shares) / len(shares) > 0.6

"""A change that the topology does not allow: nothing of it happens."""

from __future__ import annotations

from dynamokv.protocol import effects as e
from dynamokv.protocol.membership.replies import join_request
from tests.protocol.membership.changing_ring import ChangingRing, record_of


def test_a_refused_change_leaves_nothing_in_the_record() -> None:
    """A process asked for the place of a member that was down, at the address of another one. It
    was refused, but the partitions of the former moved away."""
    ring = ChangingRing(4)
    ring.until(ring.settled)
    leader = ring.leader()
    down, living = [member for member in ring.members if member is not leader][:2]
    ring.kill(down)
    ring.cluster.run(2.0)
    before = record_of(leader)
    asker = bytes(16)
    request = join_request(living.state)._replace(node_id=asker, replace=down.address)
    leader.feed(e.Received(asker, request))
    ring.cluster.run(5.0)
    assert record_of(leader) == before

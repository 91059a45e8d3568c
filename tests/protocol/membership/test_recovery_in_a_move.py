"""A recovery in the same record as the next phases of moves."""

from __future__ import annotations

import pytest

from dynamokv.ring.record import MovePhase
from dynamokv.wire.messages import Management
from tests.protocol.membership.changing_ring import ChangingRing, phases, record_of


@pytest.mark.parametrize("phase", list(MovePhase))
def test_members_are_given_up_while_partitions_move_to_one_of_them(phase: MovePhase) -> None:
    """The moves ended twice in one record. That error stopped every change, again and again."""
    ring = ChangingRing(6)
    newcomer = ring.start("n7")
    leader = ring.leader()
    ring.cluster.run_until(lambda: phase in phases(leader))
    lost = [member for member in ring.members if member is not leader][:2]
    ring.kill(*lost)
    ring.cluster.kill(newcomer)
    ring.cluster.run(2.0)
    addresses = [process.address for process in (*lost, newcomer)]
    ticket = ring.call(leader, Management.RECOVER, *addresses, accept_loss=True)
    assert ring.result(leader, ticket) == {}
    ring.cluster.run_until(lambda: ring.settled() and len(record_of(leader).members) == 4)
    ring.write(30)
    ring.check()

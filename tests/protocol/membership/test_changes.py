"""When the leader lets a joint move settle."""

from __future__ import annotations

from dynamokv.protocol import effects as e
from dynamokv.protocol.membership.changes import READY_SECONDS
from dynamokv.ring.record import RingRecord
from dynamokv.types import NodeId
from dynamokv.wire import messages as m
from tests.protocol.range_transfer.copying import NEW, PARTITION, Copying, moving_ring

STAYS, STAYS_TOO, LEAVES = moving_ring().owners[PARTITION]


class Leader(Copying):
    """The only voter, which gives the partition away. What it proposes is chosen at once."""

    def __init__(self, ring: RingRecord | None = None) -> None:
        super().__init__((ring or moving_ring(joint=True)).with_voters([LEAVES]), node_id=LEAVES)
        # It keeps its peers for up, though they answer no probes, and names no other voters.
        self.state.detector = None
        self.node.life.changes._voters = lambda *_: ()

    def settles_with(self, *complete: NodeId, mark: int = 0) -> bool:
        """Whether these reports end the move, when the leader has waited for others in vain."""
        mark = mark or self.state.topology.versions[PARTITION]
        for member in complete:
            self.receive(member, m.CopyReport(0, self.state.version, [PARTITION], [mark]))
        self.wait(READY_SECONDS)
        self.step(e.Tick())
        self.durable()
        return NEW in self.state.owners[PARTITION]


def test_a_move_waits_for_its_new_owner() -> None:
    leader = Leader()
    assert not leader.settles_with(STAYS, STAYS_TOO)
    assert leader.settles_with(NEW)


def test_a_move_waits_for_a_write_quorum_of_the_next_owners() -> None:
    leader = Leader()
    assert not leader.settles_with(NEW)
    assert leader.settles_with(STAYS)


def test_a_report_counts_for_its_own_joint_phase_only() -> None:
    """In between, the old owners have acknowledged writes without the new one."""
    earlier = moving_ring(joint=True)
    leader = Leader(earlier.postponed([PARTITION]).joint([PARTITION]))
    assert not leader.settles_with(NEW, STAYS, STAYS_TOO, mark=earlier.versions[PARTITION])
    assert leader.settles_with(NEW, STAYS, STAYS_TOO)

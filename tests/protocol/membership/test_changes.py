"""When the leader lets a move become joint, and settle."""

from __future__ import annotations

from dynamokv.protocol import effects as e
from dynamokv.protocol.membership.changes import READY_SECONDS, READY_SHARE
from dynamokv.ring.record import RingRecord
from dynamokv.types import NodeId
from dynamokv.wire import messages as m
from tests.protocol.range_transfer.copying import NEW, PARTITION, Copying, moving_ring
from tests.ring.records import newcomer, ring_record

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


def test_partitions_that_have_caught_up_share_a_record() -> None:
    """Each settled move took the next few partitions along, and so needed the next record soon."""
    ring = ring_record(3, partitions=4 * READY_SHARE).with_member(newcomer(3))
    ring = ring.begun(dict.fromkeys(range(ring.partitions), (STAYS, STAYS_TOO, NEW)))
    leader, began = Leader(ring), ring.epoch
    leader.settle()

    def joint_after(*reports: tuple[NodeId, range, int]) -> list[int]:
        for member, partitions, mark in reports:
            marks = [mark] * len(partitions)
            leader.receive(member, m.CopyReport(0, leader.state.version, [*partitions], marks))
        leader.settle()
        return [p for p in range(ring.partitions) if len(leader.state.groups(p)) == 2]

    assert joint_after((NEW, range(3), began)) == []
    assert joint_after((NEW, range(4), began)) == [0, 1, 2, 3]
    complete = [(member, range(4), leader.state.version) for member in (STAYS, STAYS_TOO, NEW)]
    assert joint_after((NEW, range(4, 5), began), *complete) == []
    leader.wait(READY_SECONDS)
    assert joint_after() == [4]

"""When the leader lets a move become joint, and settle."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.agreeing.ballots import Ballots
from dynamokv.protocol.membership.agreeing.changes import (
    JOINT_MIN,
    READY_SECONDS,
    READY_SHARE,
    Changes,
)
from dynamokv.protocol.membership.failure_detector.reachability import Reachability
from dynamokv.protocol.membership.replies import join_request
from dynamokv.ring.record import MemberState, MovePhase, RingRecord
from dynamokv.ring.record_codec import decode
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.memory import MemoryDisk
from dynamokv.types import NodeId
from dynamokv.wire import codec
from dynamokv.wire import messages as m
from dynamokv.wire.messages import Management
from dynamokv.wire.messages.stops import HintsLeft
from tests.protocol.membership.changing_ring import ChangingRing, phases, record_of
from tests.protocol.repair.range_transfer.copying import NEW, PARTITION, Copying, moving_ring
from tests.protocol.single_node import Bench, SingleNode, of
from tests.ring.records import ids, newcomer, ring_record, settled_record

STAYS, STAYS_TOO, LEAVES = moving_ring().owners[PARTITION]


class Leader(Copying):
    """The only voter, which gives the partition away. What it proposes is chosen at once."""

    def __init__(self, ring: RingRecord | None = None) -> None:
        super().__init__((ring or moving_ring(joint=True)).with_voters([LEAVES]), node_id=LEAVES)
        # It keeps its peers for up, though they answer no probes, and names no other voters.
        self.node.reach.is_probing = False
        self.node.life.changes._voters = lambda *_: ()

    def settles_with(self, *complete: NodeId, mark: int = 0) -> bool:
        """Whether these reports end the move, when the leader has waited for others in vain."""
        mark = mark or self.state.ring.topology.versions[PARTITION]
        for member in complete:
            self.receive(member, m.CopyReport(0, self.state.ring.version, [PARTITION], [mark]))
        self.wait(READY_SECONDS)
        self.step(e.Tick())
        self.durable()
        return NEW in self.state.ring.owners[PARTITION]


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
            leader.receive(member, m.CopyReport(0, leader.state.ring.version, [*partitions], marks))
        leader.settle()
        return [p for p in range(ring.partitions) if len(leader.state.ring.groups(p)) == 2]

    assert joint_after((NEW, range(3), began)) == []
    assert joint_after((NEW, range(4), began)) == [0, 1, 2, 3]
    complete = [(member, range(4), leader.state.ring.version) for member in (STAYS, STAYS_TOO, NEW)]
    assert joint_after((NEW, range(4, 5), began), *complete) == []
    leader.wait(READY_SECONDS)
    assert joint_after() == [4]


@pytest.mark.parametrize("excess", [-1, 0, 1])
def test_no_further_partition_becomes_joint_at_or_beyond_the_limit(excess):
    """A leader in a hurry may have exceeded the limit."""
    ring = ring_record(3, partitions=2 * JOINT_MIN).with_member(newcomer(3))
    ring = ring.begun(dict.fromkeys(range(ring.partitions), (STAYS, STAYS_TOO, NEW)))
    leader = Leader(ring.joint(range(JOINT_MIN + excess)))
    ready = [*range(JOINT_MIN + excess, ring.partitions)]
    leader.settle()
    view = leader.state.ring
    leader.receive(NEW, m.CopyReport(0, view.version, ready, [ring.epoch] * len(ready)))
    leader.settle(2 * READY_SECONDS)
    joint = [p for p in range(ring.partitions) if len(view.groups(p)) == 2]
    assert len(joint) == JOINT_MIN + max(0, excess)


# --- Voters that have nothing left to own: they go when another member can decide.


FIRST, SECOND, STAYING = ids(0, 1, 2)


def proposed(record: RingRecord, up: set[NodeId]) -> RingRecord | None:
    """What the first voter proposes."""
    state = Bench(FIRST, None).state
    state.adopt(record)
    state.ring.stored_epoch, state.peers.up = record.epoch, up
    ballots = Ballots(state, None)
    ballots.adopt(record.epoch)
    changes = Changes(state, ballots, Reachability(state))
    for member in state.ring.departing:
        changes.hint_reports.handlers[HintsLeft](member, HintsLeft(record.epoch, 0))
    changes.due = 0.0
    changes.tick(1000.0)
    return decode(codec.decode(ballots._value)) if ballots._prepare else None


def test_two_members_leave_while_the_third_is_down() -> None:
    """One of the two became the voter in the record that removed it. That was an error, at every
    tick."""
    record = replace(settled_record(3), owners=((STAYING,),) * 8)
    for leaving in (FIRST, SECOND):
        record = record.marked(leaving, MemberState.LEAVING)
    assert proposed(record, {FIRST, SECOND}) is None
    after = proposed(record, {FIRST, SECOND, STAYING})
    assert after is not None
    assert [member.node_id for member in after.members] == [STAYING]
    assert after.voters == (STAYING,)


# --- A change that the topology does not allow: nothing of it happens.


@pytest.mark.slow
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


# --- A change that is asked for again when the ring has made it already. ``remove()`` failed now
# and then with "is lost, and stays so", though the removal went on. The member that was asked
# repeats its request until it has the new record.


def test_a_repeated_removal_is_done_and_not_refused() -> None:
    record = ring_record(4, n=3, partitions=8)
    lost = record.members[3].node_id
    leader = SingleNode(topology=record.marked(lost, MemberState.LOST), up=[0, 1])
    asker = leader.peers[0]
    effects = leader.receive(asker, m.ChangeRequest(9, lost, MemberState.LOST))
    for _ in range(20):
        effects += leader.after(0.3)
    answers = [sent.message for sent in of(e.Send, effects) if getattr(sent.message, "id", 0) == 9]
    assert [type(answer) for answer in answers] == [m.TopologyReply]


# --- A recovery in the same record as the next phases of moves.


@pytest.mark.slow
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


# --- A member that can do nothing about the ring waits for events.


STEPS_MAX = 500
"""Of a member in one second; a tick for each millisecond would be a thousand."""


@pytest.mark.slow
def test_a_member_whose_disk_refuses_its_identity_rests() -> None:
    """Its process was busy all the time: what it had to do about the ring was due, and was not
    done."""
    cluster, steps = Cluster(memory=True), list[str]()
    machine = cluster.kill(cluster.ring(3)[0])
    assert isinstance(machine.disk, MemoryDisk)
    machine.disk.failing = "full"
    cluster.watchers.append(lambda process, _, __: steps.append(process.name))
    process = cluster.start(machine)
    # A timer of the past makes no time pass, so the number of steps is limited, not the time.
    cluster.run_until(lambda: len(steps) > 10 * STEPS_MAX or cluster.now_ns > 4e9)
    assert not process.ready
    assert steps.count("n1") < STEPS_MAX


@pytest.mark.parametrize("is_joint", [False, True])
@pytest.mark.parametrize("kept", [(5,), (0, 4, 5)])
def test_a_lowering_does_not_end_at_owners_that_were_lost_meanwhile(kept, is_joint):
    """The move settled, and the partition had no quorum left, or no copy at all."""
    record = settled_record(6, n=6, partitions=1).with_n(len(kept))
    record = record.begun({0: ids(*kept)})
    record = record.joint([0]) if is_joint else record
    for node_id in ids(4, 5):
        record = record.marked(node_id, MemberState.LOST)
    after = proposed(record, set(ids(0, 1, 2, 3)))
    assert after.owners == record.owners
    assert set(after.moves[0].next_owners) < set(ids(0, 1, 2, 3))


def test_a_lowering_is_planned_beside_a_move_that_waits():
    """While moves went on, only a change of the members was a reason to plan again."""
    record = settled_record(5, partitions=2)
    record = replace(record, owners=(ids(0, 1, 2), ids(0, 1, 2))).begun({0: ids(0, 3)})
    state = Bench(FIRST, None).state
    state.adopt(record)
    state.peers.up = set(state.ring.member_ids)
    changes = Changes(state, Ballots(state, None), Reachability(state))
    for step in [*changes._plan(record, record, 0.0)]:
        record = step(record)
    assert [*changes._plan(record, record, 0.0)] == []
    lowered = replace(record.with_n(2), owners=(ids(0, 1), ids(0, 1, 2)))
    assert [*changes._plan(lowered, lowered, 0.0)]

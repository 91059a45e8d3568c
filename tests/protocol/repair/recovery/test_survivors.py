"""Owners that go on without most of the others compare their copies first."""

from pathlib import Path

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.leaving.lost_owners import with_what_is_left
from dynamokv.protocol.repair.anti_entropy.scheduler import AntiEntropyScheduler
from dynamokv.protocol.repair.recovery.survivors import doubt_after_loss
from dynamokv.records.keys import DOUBT_ROW, TOPOLOGY_ROW
from dynamokv.ring.record import MemberState
from dynamokv.testing import Ring
from tests.protocol.single_node import SingleNode, of
from tests.ring.records import ids, owned_by, ring_record

FIVE = ring_record(5, n=5, partitions=2)
BOTH = [0, 1]


def without(record, *numbers):
    for node_id in ids(*numbers):
        record = record.marked(node_id, MemberState.LOST)
    return record


def test_the_doubt_is_stored_in_one_batch_with_the_record():
    effects = SingleNode(topology=FIVE).learn(with_what_is_left(without(FIVE, 2, 3, 4), BOTH))
    [rows] = [dict(it.rows) for it in of(e.Write, effects) if TOPOLOGY_ROW in dict(it.rows)]
    golden = Path(__file__).parents[3] / "golden/doubt-lost-owners.txt"
    assert rows[DOUBT_ROW] == bytes.fromhex(golden.read_text())


@pytest.mark.parametrize(
    "after",
    [without(FIVE, 2, 3, 4), with_what_is_left(without(FIVE, 1, 2, 3, 4), BOTH)],
    ids=["the quorum is the same", "no other owner is left"],
)
def test_a_loss_that_needs_no_comparison_begins_no_doubt(after):
    lone = SingleNode(topology=FIVE)
    lone.learn(after)
    assert (lone.state.ring.epoch, lone.state.health.doubt.partitions) == (after.epoch, {})


def test_a_copy_that_a_move_has_proved_is_not_in_doubt():
    joint = FIVE.begun(dict.fromkeys(BOTH, ids(0, 1))).joint(BOTH)
    state = SingleNode(topology=joint).state
    doubt_after_loss(state.ring, state.health, without(joint.settled(BOTH), 2, 3, 4), complete={0})
    assert [*state.health.doubt.partitions] == [1]


def test_the_next_owner_in_a_joint_move_is_a_survivor():
    """It deleted its copy, with the writes that only it and the lost owners had acknowledged."""
    record = owned_by(ring_record(4, partitions=2), *ids(0, 1, 2))
    record = record.begun(dict.fromkeys(BOTH, ids(1, 2, 3))).joint([0])
    assert with_what_is_left(without(record, 1, 2), BOTH).owners == (ids(0, 3), ids(0))


@pytest.mark.slow
@pytest.mark.parametrize(("lost", "left"), [("eu", "us"), ("us", "eu")])
def test_a_drop_keeps_what_only_one_survivor_has(lost, left, monkeypatch):
    """The two other survivors were a quorum, and gave out numbers and locks again."""
    keys = [f"key {number}" for number in range(20)]
    with Ring(6, regions=["eu"] * 3 + ["us"] * 3, partitions=8) as ring:
        writer, (_, *behind) = ring.nodes_in(lost)[0], ring.nodes_in(left)
        for member in behind:
            ring.crash(member)
        ring.advance(5)
        for key in keys:
            writer.put(key, "written")
            writer.atomic("counters").incr(key)
        writer.lock("job", ttl=600).acquire()
        for member in ring.nodes_in(lost):
            ring.crash(member)
        # Routine repair is slower than the operator, as it is with much data.
        schedule = AntiEntropyScheduler._schedule
        monkeypatch.setattr(
            AntiEntropyScheduler,
            "_schedule",
            lambda self, *due: self.state.health.doubt.partitions and schedule(self, *due),
        )
        for member in behind:
            ring.restart(member)
        ring.advance(5)
        behind[0].drop_region(lost, accept_loss=True)
        ring.advance(2)
        ring.crash(ring.nodes_in(left)[0])
        ring.advance(5)
        assert {behind[0].get(key) for key in keys} == {"written"}
        assert {behind[0].atomic("counters").incr(key) for key in keys} == {2}
        assert not behind[0].lock("job").acquire(blocking=False)

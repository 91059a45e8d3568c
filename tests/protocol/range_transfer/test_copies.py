"""When a copy has caught up or is complete, and how that is reported."""

from __future__ import annotations

import pytest

from dynamokv.limits import SOURCE_SILENT_SECONDS, UPKEEP_SECONDS
from dynamokv.protocol import effects as e
from dynamokv.wire import messages as m
from tests.protocol.range_transfer.copying import NEW, PARTITION, Copying, moving_ring


def reports(effects: list[e.Effect]) -> list[m.CopyReport]:
    sends = [effect for effect in effects if type(effect) is e.Send]
    return [send.message for send in sends if type(send.message) is m.CopyReport]


def done(copying: Copying) -> bool:
    copying.settle()
    return copying.copies.moving[PARTITION].done


def test_a_copy_has_caught_up_when_it_equalled_one_owner() -> None:
    copying = Copying()
    copying.settle()
    copying.wait(SOURCE_SILENT_SECONDS)
    assert not done(copying)
    assert copying.copies.on_equal(copying.owners[0], PARTITION), "no other one is read"
    assert done(copying)


@pytest.mark.parametrize("third", ["equal", "down", "without progress"])
def test_a_copy_is_complete_when_it_equalled_all_owners_that_are_up(third: str) -> None:
    copying = Copying(moving_ring(joint=True))
    copying.settle()
    assert not any(copying.copies.on_equal(owner, PARTITION) for owner in copying.owners[:2])
    assert not done(copying)
    if third == "equal":
        copying.equals(copying.owners[2])
    elif third == "down":
        copying.step(e.PeerDown(copying.owners[2]))
        copying.wait(UPKEEP_SECONDS)
    else:
        copying.wait(SOURCE_SILENT_SECONDS)
    assert done(copying)


def test_a_joint_copy_needs_owners_that_every_quorum_meets() -> None:
    copying = Copying(moving_ring(joint=True))
    for owner in copying.owners:
        copying.step(e.PeerDown(owner))
    copying.equals(copying.owners[0])
    copying.settle()
    copying.wait(SOURCE_SILENT_SECONDS * 2)
    assert not done(copying), "two of three had acknowledged a write, and this was the third"
    copying.equals(copying.owners[1])
    assert done(copying)


def test_an_owner_that_stays_counts_itself() -> None:
    ring = moving_ring(joint=True)
    copying = Copying(ring, node_id=ring.owners[PARTITION][0])
    for owner in copying.owners:
        copying.step(e.PeerDown(owner))
    assert not done(copying)
    copying.equals(copying.owners[0])
    assert done(copying)


def test_an_owner_that_stays_has_nothing_to_catch_up() -> None:
    ring = moving_ring()
    copying = Copying(ring, node_id=ring.owners[PARTITION][0])
    assert copying.copies.moving == {}


def test_an_owner_whose_horizons_are_unknown_does_not_count() -> None:
    copying = Copying()
    copying.state.horizons.heard.clear()
    copying.equals(*copying.owners)
    assert not done(copying)
    copying.wait(SOURCE_SILENT_SECONDS)
    assert not done(copying), "nor when no other one is waited for"


def test_a_copy_is_reported_when_it_is_on_the_disk() -> None:
    copying = Copying(moving_ring(joint=True))
    copying.settle()
    copying.equals(*copying.owners)
    effects = copying.after(0.1)
    assert reports(effects) == []
    (write,) = [x for x in effects if type(x) is e.Write and type(x.then) is e.CopiesStored]
    assert write.synced
    assert reports(copying.durable(failing="DiskFull")) == []
    version = copying.state.version
    told = reports(copying.settle(UPKEEP_SECONDS + 0.1))
    assert told[0] == m.CopyReport(0, version, [PARTITION], [version])


def test_reports_are_repeated_until_the_topology_changes() -> None:
    copying = Copying()
    copying.settle()
    copying.equals(*copying.owners)
    assert len(reports(copying.settle(UPKEEP_SECONDS * 4))) >= 3
    copying.learn(moving_ring(joint=True))
    assert copying.copies.report() == []
    assert reports(copying.settle(UPKEEP_SECONDS * 4)) == [], "it has to be compared again"


@pytest.mark.parametrize("then", ["joint", "aborted"])
def test_a_late_word_from_the_disk_counts_for_its_own_move_only(then: str) -> None:
    copying = Copying()
    copying.settle()
    began = copying.copies.moving[PARTITION].mark
    ring = moving_ring()
    copying.learn(ring.joint([PARTITION]) if then == "joint" else ring.aborted([PARTITION]))
    assert reports(copying.step(e.CopiesStored({PARTITION: began}))) == []


def test_copies_are_not_reported_without_a_leader() -> None:
    copying = Copying()
    copying.settle()
    for member in copying.state.member_ids:
        if member != NEW:
            copying.step(e.PeerDown(member))
    copying.copies.moving[PARTITION].done = True
    assert reports(copying.settle()) == []
    assert copying.copies.report() == []


def test_the_leader_reports_to_itself() -> None:
    ring = moving_ring()
    leader = ring.voters[0]
    joint = moving_ring(joint=True)
    copying = Copying(joint, node_id=leader)
    copying.settle()
    copying.equals(*copying.owners)
    copying.settle()
    assert copying.node.life.changes._reported(PARTITION, joint.epoch) == {leader}


def test_a_member_that_loses_its_place_copies_nothing() -> None:
    copying = Copying()
    copying.state.leave_ring()
    assert copying.copies.moving == {}

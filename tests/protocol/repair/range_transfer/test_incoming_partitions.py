"""When a copy has caught up or is complete, and how that is reported."""

from __future__ import annotations

import pytest

from dynamokv import limits
from dynamokv.limits import CLOCK_DRIFT_MAX_MS, SOURCE_SILENT_SECONDS, UPKEEP_SECONDS
from dynamokv.merkle.messages import CompareRoot
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.repair.anti_entropy.exchange import COMPARED_ROW_BYTES
from dynamokv.records.keys import name_of, partition_of
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.process import Process
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.protocol.repair.anti_entropy.pair import held, row
from tests.protocol.repair.range_transfer.copying import (
    NEW,
    PARTITION,
    Copying,
    moving_ring,
    reports,
)
from tests.protocol.single_node import SingleNode, get_request, of, put_request
from tests.ring.records import ids, joint_with, owned_by
from tests.support.quarantined_ring import QuarantineDisk
from tests.testing.simulation.clusters import put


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
    version = copying.state.ring.version
    told = reports(copying.settle(UPKEEP_SECONDS + 0.1))
    assert told[0] == m.CopyReport(0, version, [PARTITION], [version])


@pytest.mark.slow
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
    for member in copying.state.ring.member_ids:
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


# --- A copy is not complete while an owner that it needs cannot read all of the partition. As a
# replica that counts, the copy would make a quorum say that there is no value. It continues when
# the row is written again.


NAMES = [name_of(b"", b"%d" % number) for number in range(50)]


def start(cluster: Cluster, name: str, disk: QuarantineDisk) -> Process:
    return cluster.start(cluster.machine(name, disk=disk), seeds=("n1:1",), n=2)


@pytest.mark.slow
def test_a_write_of_the_damaged_row_lets_the_copy_continue() -> None:
    cluster = Cluster(0, memory=True)
    disk = QuarantineDisk()
    source = start(cluster, "n1", disk)
    cluster.run(2.0)
    for name in NAMES:
        assert type(cluster.ask(source, put_request(names=[name], values=[b"v"]))) is m.PutDone
    bad = NAMES[7]
    disk.damaged = {source.state.ring.locate(bad)[0]}
    newcomer = start(cluster, "n2", QuarantineDisk())
    cluster.run(60.0)
    assert not newcomer.ready
    assert type(cluster.ask(source, get_request(bad))) is m.Failed, "not: there is no value"
    put = put_request(names=[bad], values=[b"again"], level=Consistency.ONE)
    assert type(cluster.ask(source, put)) is m.PutDone
    cluster.run_until(lambda: newcomer.ready, 60.0)
    for name in NAMES:
        assert newcomer.state.reader.visible(newcomer.state.ring.locate(name)[0])


@pytest.mark.parametrize("is_damaged", [False, True])
def test_only_a_readable_copy_becomes_the_only_one(is_damaged: bool) -> None:
    """A damaged owner of two went on alone. The other returned, and dropped the last good copy."""
    lone = SingleNode(up=[1])
    pair = owned_by(lone.topology, *ids(0, 1))
    lone.learn(pair)
    if is_damaged:
        lone.store.disk.damaged = {lone.row}
        lone.state.health.on_failed_read([partition_of(lone.row)])
    lone.learn(joint_with(pair, *ids(0)))
    lone.after(UPKEEP_SECONDS)
    assert lone.node.life.transfers.moving[partition_of(lone.row)].done != is_damaged


# --- A new owner skips an owner that makes no progress, but not one that it is slow to ask.


FIRST, SECOND, LAST = moving_ring().owners[PARTITION]
LONE_ROW = row(10**6, PARTITION)
A_STEP_A_SECOND = limits.TREE_STEP_ROWS * COMPARED_ROW_BYTES


def copied(steps: int, answer=lambda owner, message: owner.receive(NEW, message)) -> Copying:
    """A newcomer at the moment at which its copy is complete. It has equalled two owners, and needs
    so many seconds to compare its rows with the last one, which has one more."""
    ring = moving_ring(joint=True)
    new = Copying(ring, background_bytes_per_second=A_STEP_A_SECOND)
    owner = Copying(ring, node_id=LAST)
    new.step(e.PeerDown(LAST))
    owner.store.rows[LONE_ROW] = held()
    for member in (new, owner):
        # It keeps its peers for up, though they answer no probes.
        member.node.reach.is_probing = False
        member.settle()
        numbers = range(steps * limits.TREE_STEP_ROWS)
        member.store.rows.update({row(number, PARTITION): held() for number in numbers})
        member.state.trees.forget(PARTITION)
        member.settle(1.0)
    effects = new.step(e.PeerDown(FIRST)) + new.step(e.PeerDown(SECOND)) + new.step(e.PeerUp(LAST))
    new.equals(FIRST, SECOND)
    for _ in range(600):
        answers = owner.after(0.1)
        for send in of(e.Send, effects):
            answers += answer(owner, send.message) if send.peer == LAST else []
        effects = new.after(0.1) + new.durable()
        if new.copies.moving[PARTITION].done:
            return new
        for send in of(e.Send, answers):
            effects += new.receive(LAST, send.message) if send.peer == NEW else []
    raise AssertionError("the copy is not complete within a minute")


@pytest.mark.slow
def test_an_owner_is_not_skipped_while_the_copy_waits_for_the_background_rate() -> None:
    assert LONE_ROW in copied(round(1.5 * limits.SOURCE_SILENT_SECONDS)).store.rows


@pytest.mark.slow
def test_an_owner_is_skipped_if_it_can_list_a_row_but_never_read_it() -> None:
    def answer(owner: Copying, message) -> list[e.Effect]:
        if type(message) is m.Fetch:
            return e.refuse(NEW, message.id, m.RefusedReason.STORAGE, "unreadable")
        return owner.receive(NEW, message)

    assert LONE_ROW not in copied(1, answer).store.rows


@pytest.mark.slow
def test_questions_without_an_answer_are_no_progress() -> None:
    asked: list[float] = []

    def answer(owner: Copying, message) -> list[e.Effect]:
        if type(message) is CompareRoot:
            asked.append(owner.state.clock.monotonic())
        return []

    copied(1, answer)
    assert 0 < asked[-1] - asked[0] <= limits.SOURCE_SILENT_SECONDS + limits.UPKEEP_SECONDS


# --- A next owner whose clock is behind copies later what it had to leave out.


@pytest.mark.slow
def test_records_of_a_faster_clock_are_copied_later() -> None:
    """The newcomer left them out, did not compare its copy again, and so never became ready."""
    cluster = Cluster(memory=True)
    [owner] = cluster.ring(1)
    machine = cluster.machine("n2")
    machine.clock.jump(-CLOCK_DRIFT_MAX_MS - 2_000)
    for number in range(20):
        put(cluster, owner, f"k{number}", "early")
    newcomer = cluster.start(machine, seeds=(owner.address,), expect_members=2)
    cluster.run(1.0)
    assert newcomer.state.counters["clock_drift_refused"]
    assert not newcomer.ready
    cluster.run_until(lambda: newcomer.ready, 60.0)
    assert all(len(owners) == 2 for owners in newcomer.state.ring.owners)


def test_an_owner_that_stays_alone_compares_with_all_that_go():
    """One of them may be the only one with a write at ONE, or with a sloppy one."""
    ring = moving_ring().aborted([PARTITION])
    stays = ring.owners[PARTITION][0]
    bench = Copying(ring.begun({PARTITION: (stays,)}).joint([PARTITION]), node_id=stays)
    for owner in bench.owners:
        bench.settle()
        assert not bench.copies.moving[PARTITION].done
        bench.equals(owner)
    bench.after(0.02)
    assert bench.copies.moving[PARTITION].done

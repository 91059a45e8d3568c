"""The checker of membership is shown steps that no member may take, and some that it may."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.ring.record import MovePhase, PartitionMove, RingRecord
from dynamokv.ring.record_codec import encode
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.process import Process
from dynamokv.types import NodeId
from dynamokv.wire import messages as m
from tests.simulation.campaign.checkers.membership import MembersAgree
from tests.simulation.campaign.findings import Rule
from tests.simulation.histories import ROW, A, Story, token_of_read

PEER = b"somebody"


class Ring:
    """Three members that run, whose steps are told by hand."""

    def __init__(self, *, votes: bool = True) -> None:
        self.story = Story()
        self.cluster = Cluster()
        self.members = self.cluster.ring(3)
        self.first, self.second, self.third = self.members
        self.checker = MembersAgree(
            self.story.history.report,
            durable=True,
            votes=votes,
            history=self.story.history,
            members=lambda: self.members,
            resumed_ns=lambda _: 0,
        )
        self.story.history.checkers.append(self.checker)
        for process in self.members:
            self.does(process)

    @property
    def record(self) -> RingRecord:
        """What the first member knows."""
        assert self.first.state.ring.topology is not None
        return self.first.state.ring.topology

    @property
    def broken(self) -> list[Rule]:
        """Which rules."""
        return self.story.broken

    def does(self, process: Process, *effects: e.Effect, event: e.Event | None = None) -> None:
        """One step of it."""
        self.checker.watch(process, event, list(effects))

    def tells(self, process: Process, record: RingRecord) -> None:
        """It shows somebody this."""
        self.does(process, e.Send(PEER, m.Announce(encode(record))))

    def knows(self, process: Process, record: RingRecord) -> None:
        """It has this record from now on."""
        process.state.adopt(record)
        self.does(process, event=e.Tick())

    def owned_by(self, *owners: NodeId) -> RingRecord:
        """The next record, in which these own everything."""
        now = self.record
        return replace(now, epoch=now.epoch + 1, owners=(owners,) * now.partitions)


def test_members_tell_of_the_ring_that_they_are_in() -> None:
    ring = Ring()
    for process in ring.members:
        ring.tells(process, ring.record)
        ring.tells(process, replace(ring.record, context_key=b""))
    assert ring.broken == []


@pytest.mark.parametrize("votes", [True, False])
def test_two_records_of_one_epoch(votes: bool) -> None:
    ring = Ring(votes=votes)
    ring.tells(ring.second, replace(ring.record, voters=ring.record.voters[:1]))
    # A disk that was rolled back forgets what it has promised.
    assert ring.broken == ([Rule.MEMBERSHIP] if votes else [])


def test_a_member_goes_back_to_an_earlier_record() -> None:
    ring = Ring()
    before = ring.record
    ring.knows(ring.first, replace(before, epoch=before.epoch + 1))
    assert ring.broken == []
    ring.knows(ring.first, before)
    assert ring.broken == [Rule.MEMBERSHIP]


def test_a_replica_serves_under_a_record_that_it_has_not_written() -> None:
    ring = Ring()
    fetched = e.Send(PEER, m.Fetched(1, [b""]))
    ring.does(ring.first, fetched, event=e.Tick())
    assert ring.broken == []
    following = replace(ring.record, epoch=ring.record.epoch + 1)
    ring.knows(ring.first, following)
    ring.does(ring.first, fetched, event=e.Tick())
    assert ring.broken == [Rule.MEMBERSHIP]
    ring.story.history.findings.clear()
    ring.does(ring.first, e.Write([], e.TopologyStored(following.epoch)), fetched, event=e.Tick())
    assert ring.broken == []


def test_a_replica_serves_a_request_for_earlier_owners() -> None:
    ring = Ring()
    same = e.Send(PEER, m.DigestMatch(1))
    for epoch in (ring.record.epoch, 0):
        request = m.Fetch(1, epoch, 0, [ROW], [7])
        assert ring.broken == []
        ring.does(ring.first, same, event=e.Received(PEER, request))
    assert ring.broken == [Rule.MEMBERSHIP]


@pytest.mark.parametrize("copied", [True, False])
def test_new_owners_lack_what_a_quorum_has(copied: bool) -> None:
    ring = Ring()
    ids = [process.state.node_id for process in ring.members]
    ring.tells(ring.first, ring.owned_by(*ids[:2]))
    record = ring.story.put(A, 1, b"one")
    ring.story.told(b"one", token_of_read(record), replicas=list(ids), epoch=9)
    for process in ring.members[: 3 if copied else 2]:
        process.engine.apply([(ROW, record)], sync=True)
    following = ring.owned_by(ids[0], ids[2])
    ring.tells(ring.first, replace(following, epoch=following.epoch + 1))
    assert ring.broken == ([] if copied else [Rule.ACKNOWLEDGED])


@pytest.mark.parametrize(("counted", "enough"), [((0, 1), False), ((1, 2), True)])
def test_a_quorum_in_a_joint_move(counted: tuple[int, ...], enough: bool) -> None:
    ring = Ring()
    ids = [process.state.node_id for process in ring.members]
    before = ring.record
    # One owner has to answer, and one next owner.
    move = PartitionMove((ids[2],), MovePhase.JOINT, 1)
    joint = replace(
        before,
        epoch=before.epoch + 1,
        owners=((ids[1],),) * before.partitions,
        versions=(before.epoch + 1,) * before.partitions,
        moves=(move,) * before.partitions,
    )
    ring.tells(ring.first, joint)
    record = ring.story.put(A, 1, b"one")
    replicas: list[bytes] = [ids[at] for at in counted]
    ring.story.told(b"one", token_of_read(record), replicas=replicas, epoch=joint.epoch)
    assert ring.broken == ([] if enough else [Rule.QUORUM])


@pytest.mark.parametrize("answers", [True, False])
def test_a_member_is_moved(answers: bool) -> None:
    ring = Ring()
    if not answers:
        ring.cluster.kill(ring.second)
    ring.cluster.run(2.0)
    ring.does(ring.first, e.Connect(ring.second.state.node_id, "elsewhere:1"), event=e.Tick())
    assert ring.broken == ([Rule.MEMBERSHIP] if answers else [])


def test_a_member_that_is_connected_at_its_new_place() -> None:
    """The record names the old one until the ring has agreed on the change."""
    ring = Ring()
    moved = ring.second.state.node_id
    ring.cluster.run(2.0)
    ring.first.endpoint.links[moved].address = "elsewhere:1"
    ring.does(ring.first, e.Connect(moved, "elsewhere:1"), event=e.Tick())
    assert ring.broken == []

"""Which requests a replica serves, over random histories of the ring; and what waits for a newer
topology, and how long."""

from __future__ import annotations

from dataclasses import replace
from random import Random
from typing import Any

import pytest

from dynamokv.limits import FOUND_GRACE_SECONDS, PARKED_MAX
from dynamokv.merkle.messages import CompareRoot, CompareRoots
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.request_gate import (
    has_to_wait,
    is_outdated,
    park,
    partitions_of,
    take_due,
)
from dynamokv.protocol.node_state import NodeState
from dynamokv.records.keys import name_of, partition_of, row_key
from dynamokv.ring.record import RingRecord
from dynamokv.ring.record_codec import encode
from dynamokv.testing.simulation.process import Process
from dynamokv.types import NodeId
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import NAMES_LEVEL
from dynamokv.wire.messages.votes import RingPrepare
from tests.protocol.membership.changing_ring import (
    SECONDS,
    ChangingRing,
    core_of,
    record_of,
)
from tests.protocol.single_node import CLIENT, Bench, SingleNode, get_request, put_request, sent
from tests.ring.records import counted, owned_by, random_history, settled_record
from tests.ring.rings import node_id
from tests.support.links import cut_one_way
from tests.testing.simulation.clusters import get_of, put, values_in

NAMES = [name_of(b"", b"%d" % number) for number in range(3)]
ROWS = [row_key(partition, NAMES[0]) for partition in (1, 3)]
PEER, OTHER_PEER = node_id(1), node_id(2)


def state_of(record: RingRecord) -> NodeState:
    """A node that knows this record, and has it on the disk."""
    state = Bench(node_id(0), None).state
    state.adopt(record)
    state.ring.stored_epoch = record.epoch
    return state


# --- versions -------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.parametrize("seed", range(20))
def test_a_replica_that_serves_a_request_names_the_same_owners(seed: int) -> None:
    """A request for several partitions carries one number, whatever the epochs of both sides."""
    records, _ = random_history(seed)
    random, served, refused = Random(seed), 0, 0
    for replica in random.choices(records, k=40):
        state = state_of(replica)
        for sender in random.choices(records, k=40):
            partitions = random.sample(range(sender.partitions), random.randint(1, 3))
            rows = [row_key(partition, NAMES[0]) for partition in partitions]
            message = m.Fetch(7, max(sender.versions), 5000, rows, [])
            if has_to_wait(state, message) or is_outdated(state, message):
                refused += 1
                continue
            served += sender is not replica
            for partition in partitions:
                assert counted(sender, partition) == counted(replica, partition)
    assert served > 20 < refused


@pytest.mark.parametrize(
    ("message", "partitions"),
    [
        (m.Replicate(7, 1, 5000, ROWS, [b"", b""]), [1, 3]),
        (m.Fetch(7, 1, 5000, ROWS, []), [1, 3]),
        (m.Hint(7, 1, 5000, PEER, ROWS, [b"", b""]), [1, 3]),
        (CompareRoot(7, 1, 5, bytes(16)), [5]),
        (CompareRoots(7, 1, [2, 4], [b"", b""]), [2, 4]),
        (m.CopyReport(7, 1, [2, 4], [1, 1]), [2, 4]),
        (m.KnownEpoch(1), []),
    ],
    ids=lambda value: type(value).__name__,
)
def test_the_partitions_of_a_request(message: Any, partitions: list[int]) -> None:
    assert list(partitions_of(state_of(settled_record(3)), message)) == partitions


@pytest.mark.parametrize("message", [put_request(names=NAMES), get_request(*NAMES)])
def test_names_are_in_the_partitions_of_their_rows(message: Any) -> None:
    state = state_of(settled_record(3))
    rows = [partition_of(state.ring.locate(name)[0]) for name in NAMES]
    assert list(partitions_of(state, message)) == rows


def test_only_the_partitions_of_a_request_make_it_outdated() -> None:
    record = replace(settled_record(3), epoch=9, versions=(1, 4, 1, 7, 1, 1, 1, 1))
    state = state_of(record)
    for epoch, outdated in ((3, True), (4, True), (6, True), (7, False), (8, False)):
        assert is_outdated(state, m.Fetch(7, epoch, 5000, ROWS, [])) is outdated
    assert not is_outdated(state, m.Fetch(7, 4, 5000, ROWS[:1], []))


def test_a_partition_that_does_not_exist_changes_no_owners() -> None:
    """It is refused where it is looked up."""
    state = state_of(replace(settled_record(3), epoch=9, versions=(9,) * 8))
    assert not is_outdated(state, CompareRoot(7, 1, 8, bytes(16)))


# --- waiting --------------------------------------------------------------------------------------


def fetch(epoch: int, budget_ms: int = 5000) -> m.Fetch:
    return m.Fetch(7, epoch, budget_ms, ROWS, [])


def test_a_peer_is_asked_once_for_a_topology_that_several_requests_wait_for() -> None:
    state, parked = SingleNode().state, []
    question = m.TopologyRequest(NAMES_LEVEL, "test")
    assert park(state, parked, PEER, fetch(2)) == [e.Send(PEER, question)]
    assert park(state, parked, PEER, fetch(2)) == []
    assert park(state, parked, PEER, fetch(3)) == [e.Send(PEER, question)], "a later one"
    assert park(state, parked, OTHER_PEER, fetch(2)) == [e.Send(OTHER_PEER, question)]


@pytest.mark.slow
def test_the_leader_is_asked_once_for_a_topology_that_clients_know() -> None:
    """The client was asked, which never answers. Its call then waited for the next gossip."""
    ring = ChangingRing(3)
    leader = ring.leader()
    state = next(member for member in ring.members if member is not leader).state
    request, parked = get_request()._replace(version=state.ring.epoch + 1), []
    question = e.Send(leader.state.node_id, state.features.topology_request)
    assert park(state, parked, CLIENT, request) == [question]
    assert park(state, parked, bytes(len(CLIENT)), request) == []
    assert park(leader.state, [], CLIENT, request) == []


def test_a_request_that_waits_for_the_local_disk_sends_nothing() -> None:
    state, parked = state_of(settled_record(3)), []
    state.ring.stored_epoch = 0
    compare = CompareRoot(7, 1, 5, bytes(16))
    assert not has_to_wait(state, fetch(1))
    assert has_to_wait(state, compare)
    assert park(state, parked, PEER, compare) == []
    assert take_due(state, parked) == []
    state.ring.stored_epoch = 1
    assert take_due(state, parked) == [e.Requeue(e.Received(PEER, compare))]
    assert parked == []


def test_a_comparison_waits_for_the_latest_topology_on_the_disk() -> None:
    """Its sender may know an older one, under which this node took writes a moment ago."""
    state = state_of(replace(settled_record(3), epoch=3))
    state.ring.stored_epoch = 2
    assert has_to_wait(state, CompareRoot(7, 1, 5, bytes(16)))


def test_a_request_waits_as_long_as_its_sender() -> None:
    lone = SingleNode()
    state, parked = lone.state, []
    report = m.CopyReport(0, 2, [1], [1])
    for message in (fetch(2, 500), fetch(2, 5000), report):
        park(state, parked, PEER, message)
    lone.wait(0.5)
    state.ring.epoch = 2
    assert [effect.event.message for effect in take_due(state, parked[:])] == [fetch(2), report]
    lone.wait(FOUND_GRACE_SECONDS)
    assert [effect.event.message for effect in take_due(state, parked)] == [fetch(2)]


def test_so_many_wait_and_no_more() -> None:
    state, parked = SingleNode().state, []
    for _ in range(PARKED_MAX + 5):
        park(state, parked, PEER, fetch(2))
    assert len(parked) == PARKED_MAX
    assert state.counters["parked_dropped"] == 5


def test_without_a_ring_there_are_no_votes() -> None:
    assert Bench(node_id(0), None).receive(PEER, RingPrepare(1, b"ballot")) == []


def test_a_partition_that_this_node_does_not_know_is_not_agreed_on() -> None:
    state = state_of(settled_record(3))
    assert state.ring.agrees(0, 1)
    assert not state.ring.agrees(99, 1)


# --- Requests that ask one more owner after the owners have changed: those of the old ones that
# have left must not answer.


def keys_without(ring: ChangingRing, reader: Process, former: Process) -> list[str]:
    """The keys that the reader still owns, and this member does not any more."""
    found, after = [], record_of(former)
    for key in ring.written:
        owners = after.owners[partition_of(former.state.ring.locate(name_of(b"", key.encode()))[0])]
        if reader.state.node_id in owners and former.state.node_id not in owners:
            found.append(key)
    return found


@pytest.mark.slow
@pytest.mark.unmeasured
def test_a_read_that_began_before_it_heard_of_a_move_misses_no_write() -> None:
    """Its first question was lost. The second one went to a former owner, under the new version:
    two old copies were a quorum."""
    ring = ChangingRing(3)
    leader = ring.leader()
    reader, former = (member for member in ring.members if member is not leader)
    handlers = core_of(reader).router.messages
    told = {kind: handlers[kind] for kind in (m.Announce, m.TopologyReply)}
    handlers.update(dict.fromkeys(told, lambda *_: []))
    newcomer = ring.start("n4", wait=False)
    others = [leader, former, newcomer]
    ring.cluster.run_until(lambda: newcomer.ready and ring.settled(others), SECONDS)
    keys = keys_without(ring, reader, former)
    assert keys
    for key in keys:
        put(ring.cluster, leader, key, "newest")

    assert reader.state.ring.epoch == 1
    cut_one_way(ring.cluster.network, reader.machine.address, leader.machine.address)
    tickets = [reader.request(get_of(key)) for key in keys]
    handlers.update(told)
    reader.feed(e.Received(leader.state.node_id, m.Announce(encode(record_of(leader)))))
    ring.cluster.run_until(lambda: reader.replies.keys() >= set(tickets))
    # The connection may be given up before a read has its quorum. Then it fails.
    done = [reply for reply in map(reader.replies.get, tickets) if type(reply) is m.GetDone]
    assert done
    assert all(values_in(reply.records[0]) == ["newest"] for reply in done)


@pytest.mark.parametrize("fast_path", [True, False])
@pytest.mark.unmeasured
def test_a_hedge_names_the_version_under_which_the_read_began(fast_path: bool) -> None:
    lone = SingleNode(4, fast_path=fast_path)
    name = lone.name(mine=True)
    owners = lone.state.ring.locate(name)[1]
    ((asked, first),) = sent(m.Fetch, lone.get(name)).items()
    lone.learn(owned_by(lone.topology, lone.me, NodeId(asked)))
    ((former, again),) = sent(m.Fetch, lone.after(1.0)).items()
    assert {lone.me, asked, former} == set(owners)
    assert again.version == first.version == 1


@pytest.mark.unmeasured
def test_a_write_that_is_passed_on_again_names_the_version_of_its_owners() -> None:
    """An owner that had left said that the caller had made a mistake."""
    lone = SingleNode(5)
    name = lone.name(mine=False)
    ((first, request),) = sent(m.PutRequest, lone.put(names=[name])).items()
    lone.learn(owned_by(lone.topology, lone.me, NodeId(first)))
    refused = m.Refused(request.id, m.RefusedReason.NOT_READY, "not ready yet")
    ((second, again),) = sent(m.PutRequest, lone.receive(first, refused)).items()
    assert second != first
    assert again.version == request.version == 1

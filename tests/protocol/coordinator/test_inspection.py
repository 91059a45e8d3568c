"""The way of an ``Inspect`` to its member, and of reports to the runtime."""

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.worker import MEMBER
from dynamokv.wire import messages as m
from dynamokv.wire.messages.inspection import Inspect, InspectTopic, ReadSample, SampleReads
from dynamokv.wire.messages.snapshots import SnapshotReply
from tests.protocol.single_client import MEMBERS, RING, Asking
from tests.protocol.single_node import CLIENT, NAME, SingleNode, no_reply, reply, sent
from tests.protocol.test_worker import Worker

TARGET = MEMBERS[1]


def question(member=TARGET):
    return Inspect(0, 0, 1000, member, 0, InspectTopic.KEY, NAME, 0, 0)


def asked():
    client = Asking()
    return client, client.step(e.Request(7, question()))


def test_only_the_named_member_is_asked():
    client, effects = asked()
    [(peer, request)] = sent(Inspect, effects).items()
    assert peer == TARGET
    assert reply(client.receive(peer, m.StatusReply(request.id, b"x"))) == (7, b"x")


def test_the_step_of_a_snapshot_goes_only_to_the_named_member():
    step = m.SnapshotRequest(0, 0, 1000, TARGET, 0, 1, b"", 250, [], b"", [])
    assert [*sent(m.SnapshotRequest, Asking().step(e.Request(7, step)))] == [TARGET]


@pytest.mark.parametrize("is_silent", [True, False])
def test_nobody_answers_for_a_member_that_fails(is_silent):
    client, _ = asked()
    effects = client.after(1) if is_silent else client.step(e.PeerDown(TARGET))
    assert reply(effects).code == m.FailedCode.READ_FAILED
    assert not sent(Inspect, effects)


def test_a_new_client_waits_for_its_link_before_it_calls_a_member_down():
    client = Asking(known=False)
    client.learn(RING)
    assert no_reply(client.step(e.Request(7, question()._replace(budget_ms=5000))))
    assert reply(client.after(1.1)).detail == "down"


def test_a_client_fetches_the_topology_for_a_member_that_it_does_not_know():
    effects = Asking().step(e.Request(7, question(b"n" * 16)._replace(known_epoch=RING.epoch + 1)))
    assert no_reply(effects)
    assert sent(m.TopologyRequest, effects)


def test_a_member_leaves_questions_and_reports_to_its_runtime():
    member, report = SingleNode(), ReadSample(0, [], [])
    own = question(member.state.node_id)
    assert member.step(e.Request(7, own)) == [e.Observe(e.Origin(e.LOCAL, 7), own)]
    assert member.receive(CLIENT, report) == [e.Observe(e.Origin(CLIENT, 0), report)]
    assert not member.node.eviction.waiting_writes


def test_so_do_clients_and_workers():
    order = SampleReads(5000)
    assert Asking().receive(TARGET, order) == [e.Observe(e.Origin(TARGET, 0), order)]
    assert Worker().receive(order) == [e.Observe(e.Origin(MEMBER, 0), order)]


def test_asking_whether_a_key_is_borrowed_is_no_hit():
    client = Asking(read_loans=True)
    client.table.open_until(1e18, 1 << 62)
    assert not client.client.borrower.has(NAME)
    client.table.put(NAME, b"copy")
    assert client.client.borrower.has(NAME)
    assert not client.table.hits


@pytest.mark.parametrize("ahead", [0, 1])
def test_a_client_or_worker_fetches_the_later_topology_of_a_snapshot(ahead):
    client, worker = Asking(), Worker()
    step = m.SnapshotRequest(0, 0, 1000, TARGET, 0, 1, b"", 250, [], b"", [])
    paused = SnapshotReply(0, 0, b"id", RING.epoch + ahead, False, [], b"", [], [])
    asked = sent(m.SnapshotRequest, client.step(e.Request(7, step)))[TARGET]
    effects = client.receive(TARGET, paused._replace(id=asked.id))
    assert [*sent(m.TopologyRequest, effects)] == [TARGET] * ahead
    asked = sent(m.SnapshotRequest, worker.ask(step))[MEMBER]
    effects = worker.receive(paused._replace(id=asked.id))
    assert [*sent(m.TopologyRequest, effects)] == [MEMBER] * ahead

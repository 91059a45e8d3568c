"""Pages from all owners, by which the build of an index finds proposals that only one has."""

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.coordinator.scan import AGAIN_SECONDS
from dynamokv.records import record as records
from dynamokv.records.keys import atomic_name
from dynamokv.wire import messages as m
from dynamokv.wire.messages.pages import Content
from tests.protocol.coordinator.test_agreed_pages import FIVE, filled, write
from tests.protocol.coordinator.test_scan import FIRST, NEW, OLD, request, scanned
from tests.protocol.single_node import SingleNode, failed, no_reply, only, reply, sent
from tests.ring.records import ids, joint_with, owned_by, renewed

PREFIX = atomic_name(b"users", b"")
NAMES = [PREFIX + it for it in (b"ada", b"bob", b"eve")]


def read(lone):
    return lone.step(e.Request(1, m.ReadPage(0, 1, 5000, FIRST, 8, PREFIX, Content.UNANIMOUS)))


def test_only_rows_that_all_owners_have_keep_their_values():
    lone, keys = filled(names=NAMES)
    del lone.store.rows[keys[2]]
    (first, question), (last, _) = sent(m.Scan, read(lone)).items()
    assert no_reply(lone.receive(first, scanned(question, keys[:2], OLD, OLD)))
    page = reply(lone.receive(last, scanned(question, keys, OLD, NEW, NEW)))
    assert (page.content, page.keys, page.records[0]) == (Content.UNANIMOUS, keys, OLD)
    assert [records.are_single([it]) for it in page.records] == [True, False, False]


def test_an_absent_owner_fails_the_page():
    assert failed(read(SingleNode(up=[0]))) == m.FailedCode.UNAVAILABLE


def test_a_joint_move_asks_the_next_owners_too():
    lone = SingleNode(5, topology=joint_with(owned_by(FIVE, *ids(0, 1, 2)), *ids(1, 2, 3)))
    assert sent(m.Scan, read(lone)).keys() == {*ids(1, 2, 3)}


def test_an_owner_lists_once_the_proposals_of_earlier_ballots_are_durable():
    lone = SingleNode()
    keys = write(lone, NAMES)
    lone.learn(record := renewed(lone.topology))
    scan = request(prefix=PREFIX, own=True, id=7, version=record.epoch)
    assert only(m.Refused, lone.receive(lone.peers[0], scan)).reason == m.RefusedReason.NOT_READY
    for other in b"", atomic_name(b"others", b""):
        assert only(m.Scanned, lone.receive(lone.peers[0], scan._replace(prefix=other))).keys == []
    lone.durable()
    assert only(m.Scanned, lone.receive(lone.peers[0], scan)).keys == keys


def test_the_coordinator_waits_for_its_own_disk_too():
    lone = SingleNode(1, n=1)
    keys = write(lone, NAMES)
    lone.learn(renewed(lone.topology))
    assert no_reply(read(lone))
    lone.durable()
    assert reply(lone.after(AGAIN_SECONDS)).keys == keys

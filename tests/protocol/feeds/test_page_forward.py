"""Pages go to an owner, and a member of an earlier release gets no message that it would drop."""

from __future__ import annotations

from dynamokv.protocol import effects as e
from dynamokv.protocol.features import ASK_AGAIN_SECONDS
from dynamokv.protocol.feeds.page_forward import FEATURES_SECONDS
from dynamokv.wire import messages as m
from dynamokv.wire.features import ASKS_FEATURES
from dynamokv.wire.pages import Content
from tests.protocol.single_client import MEMBERS, RING, Asking, shown
from tests.protocol.single_node import failed, of, only, sent
from tests.protocol.test_worker import Worker
from tests.ring.records import ids, owned_by

PAGE = m.ReadPage(0, 0, 5000, bytes(3), 8, b"prefix", Content.RECORDS)
NEW, OLD = m.Features(1), m.TopologyReply(ASKS_FEATURES, shown(RING))


def asked(answer):
    """A client whose members have answered its question for their features, and what it sent."""
    asking = Asking()
    effects = asking.step(e.Request(5, PAGE))
    assert set(sent(m.TopologyRequest, effects)) == set(MEMBERS)
    assert len(effects) == len(MEMBERS)
    for member in MEMBERS:
        asking.receive(member, answer)
    return asking, asking.after(FEATURES_SECONDS)


def test_a_member_that_knows_pages_is_asked_for_one():
    asking, effects = asked(NEW)
    assert only(m.ReadPage, effects)[3:] == PAGE[3:]
    (again,) = asking.step(e.Request(6, PAGE))
    assert type(again.message) is m.ReadPage


def test_an_earlier_release_gets_a_scan():
    asking, effects = asked(OLD)
    ((peer, scan),) = sent(m.Scan, effects).items()
    assert scan[3:] == (False, PAGE.start, PAGE.until, PAGE.prefix)
    answer = m.Scanned(scan.id, b"\0\1", [], [])
    assert asking.receive(peer, answer) == [e.Reply(5, answer._replace(id=5))]


def test_a_silent_member_delays_a_page_only_for_a_moment():
    asking = Asking()
    asking.step(e.Request(5, PAGE))
    assert sent(m.Scan, asking.after(ASK_AGAIN_SECONDS))


def test_a_member_is_asked_again_after_its_connection_broke():
    asking, _ = asked(NEW)
    asking.step(e.PeerDown(MEMBERS[0]))
    asking.step(e.PeerUp(MEMBERS[0]))
    assert list(sent(m.TopologyRequest, asking.step(e.Request(6, PAGE)))) == MEMBERS[:1]


def test_without_members_a_page_fails():
    asking = Asking()
    for member in MEMBERS:
        asking.step(e.PeerDown(member))
    assert failed(asking.step(e.Request(5, PAGE))) is m.FailedCode.UNAVAILABLE


def test_an_owner_of_the_first_partition_is_asked_first():
    asking = Asking()
    asking.learn(owned_by(RING, *ids(1)))
    for ticket in range(3):
        assert list(sent(m.Scan, asking.step(e.Request(ticket, m.scan_of(PAGE))))) == list(ids(1))


def test_a_worker_asks_for_pages_once_its_member_knows_them():
    for answer, kind in ((NEW, m.ReadPage), (OLD, m.Scan)):
        worker = Worker()
        first = [type(it.message) for it in of(e.Send, worker.step(e.Request(1, PAGE)))]
        assert first == [m.TopologyRequest, m.Scan]
        worker.receive(answer)
        assert [type(it.message) for it in worker.step(e.Request(2, PAGE))] == [kind]

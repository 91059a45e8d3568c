"""Pages go to an owner."""

from __future__ import annotations

from dynamokv.protocol.base import effects as e
from dynamokv.wire import messages as m
from dynamokv.wire.messages.pages import Content
from tests.protocol.single_client import MEMBERS, RING, Asking
from tests.protocol.single_node import failed, only, sent
from tests.protocol.test_worker import Worker
from tests.ring.records import ids, owned_by

PAGE = m.ReadPage(0, 0, 5000, bytes(3), 8, b"prefix", Content.RECORDS)


def test_a_member_that_knows_pages_is_asked_for_one():
    assert only(m.ReadPage, Asking().step(e.Request(5, PAGE)))[3:] == PAGE[3:]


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


def test_a_worker_asks_for_pages():
    assert [type(it.message) for it in Worker().ask(PAGE)] == [m.ReadPage]

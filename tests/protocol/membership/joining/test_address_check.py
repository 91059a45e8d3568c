"""A process gets no place at an address where it does not answer."""

from __future__ import annotations

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.joining.address_check import CHECK_SECONDS, UNREACHED_SECONDS
from dynamokv.wire import messages as m
from tests.protocol.joining import ROUTE, answered, found_at_its_address, request
from tests.protocol.single_node import SingleNode, of, sent
from tests.ring import rings

ASKED = request(7)
LINK = b"new " + ASKED.address.encode()


def test_a_request_goes_on_when_its_sender_answers_at_its_address():
    leader = SingleNode(1)
    reason, text = answered(leader.receive(ROUTE, ASKED))
    assert reason == m.JoinReason.BUSY
    assert "advertise" in text
    assert e.Connect(LINK, ASKED.address) in leader.last
    assert sent(m.TopologyRequest, leader.step(e.PeerUp(LINK))).keys() == {LINK}
    assert not leader.node.life.changes.wanted
    assert e.Disconnect(LINK) in found_at_its_address(leader, ASKED)
    assert leader.node.life.changes.wanted.keys() == {ASKED.node_id}
    assert found_at_its_address(leader, ASKED) == []


def test_the_answer_of_another_process_does_not_count():
    leader = SingleNode(1)
    leader.receive(ROUTE, ASKED)
    leader.receive(LINK, m.Identified(0, rings.node_id(8), 0))
    assert LINK in sent(m.TopologyRequest, leader.receive(ROUTE, ASKED)), "it is asked again"
    assert not leader.node.life.changes.wanted


def test_the_link_is_closed_when_the_process_gives_up():
    leader = SingleNode(1)
    leader.receive(ROUTE, ASKED)
    assert e.Disconnect(LINK) not in leader.after(CHECK_SECONDS / 2)
    assert e.Disconnect(LINK) in leader.after(CHECK_SECONDS / 2)


def warnings(member):
    checks, found = member.node.life.join_server.checks, []
    for turn in range(4):
        found += of(e.Report, checks.tick(turn * UNREACHED_SECONDS / 2 + 1))
    return [report.text for report in found]


def test_a_member_that_nobody_reaches_says_so_once():
    [text] = warnings(SingleNode())
    assert rings.member(0).address in text


def test_a_member_that_was_reached_or_reaches_nobody_has_nothing_to_say():
    reached = SingleNode()
    reached.receive(reached.peers[0], m.KnownEpoch(1))
    assert warnings(reached) == warnings(SingleNode(up=[])) == []

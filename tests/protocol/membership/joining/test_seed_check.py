"""A member whose seeds belong to another ring says so."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dynamokv.limits import FOUND_GRACE_SECONDS
from dynamokv.protocol import effects as e
from dynamokv.protocol.membership.joining.seed_check import AGAIN_SECONDS, RIVAL_SECONDS
from dynamokv.ring.record_codec import decode
from dynamokv.wire import messages as m
from dynamokv.wire.rivals import Rival
from tests.protocol.single_node import SingleNode, of, sent
from tests.ring import rings

SEED, LINK = "elsewhere:1", b"seed elsewhere:1"


def restarted(count, **settings):
    return SingleNode(count, seeds=(rings.member(0).address, SEED), **settings)


def test_an_only_member_is_refused_beside_a_ring_of_an_earlier_release():
    member = restarted(1)
    assert "seeds" in member.node.why_not_ready()
    assert sent(m.Identify, member.step(e.PeerUp(LINK))).keys() == {LINK}
    member.receive(LINK, m.WrongCluster("test"))
    [refusal] = of(e.JoinFailed, member.after(RIVAL_SECONDS))
    assert refusal.reason == m.JoinReason.MISMATCH
    assert SEED in refusal.text
    member.step(e.PeerDown(LINK))
    member.after(AGAIN_SECONDS)
    assert not member.node.ready


def test_a_seed_without_a_ring_lets_it_start_at_once_and_is_asked_again():
    member = restarted(1)
    assert member.receive(LINK, m.Identified(0, rings.node_id(9), 0)) == [e.Ready()]
    assert e.Send(LINK, m.Identify(0)) in member.after(1.0)
    assert not of(e.JoinFailed, member.receive(LINK, m.WrongCluster("test")))
    assert member.node.ready
    assert SEED in member.node.life.seed_check.split


def test_a_seed_of_this_ring_is_left_alone_for_a_while():
    member = restarted(3)
    assert member.receive(LINK, m.Identified(0, rings.node_id(1), 1)) == [e.Disconnect(LINK)]
    assert e.Connect(LINK, SEED) not in member.after(1.0)
    assert e.Connect(LINK, SEED) in member.after(AGAIN_SECONDS)


def test_whoever_follows_a_seed_that_has_left_is_asked_at_once():
    member = restarted(3)
    assert member.receive(LINK, m.Identified(0, rings.node_id(9), 1)) == []
    member.step(e.PeerDown(LINK))
    assert member.step(e.PeerUp(LINK)) == [e.Send(LINK, m.Identify(0))]


def test_a_silent_seed_delays_it_for_a_moment_and_is_asked_whenever_it_starts():
    member = restarted(1)
    assert not member.node.ready
    assert of(e.Ready, member.after(FOUND_GRACE_SECONDS))
    assert e.Disconnect(LINK) not in member.after(10 * AGAIN_SECONDS)
    assert member.step(e.PeerUp(LINK)) == [e.Send(LINK, m.Identify(0))]


def test_a_member_of_a_larger_ring_serves_and_reports_the_split_while_it_lasts():
    member = restarted(3)
    check = member.node.life.seed_check
    member.receive(LINK, m.WrongCluster("other"))
    [report] = member.receive(LINK, Rival(True, "other", 8, 3, True, bytes(16), SEED, True))
    assert (report.level, report.text) == ("ERROR", check.split)
    assert SEED in check.split
    assert check.is_outnumbered
    assert member.node.ready
    member.step(e.PeerDown(LINK))
    assert not check.split
    assert not check.is_outnumbered


@pytest.mark.parametrize("answer", [m.WrongCluster("test"), m.Identified(0, rings.node_id(9), 0)])
def test_a_seed_that_is_a_member_is_asked_while_a_stranger_answers_there(answer):
    other = rings.member(1)
    member, link = SingleNode(3, seeds=(other.address,)), b"seed " + other.address.encode()
    assert e.Connect(link, other.address) not in member.after(1.0)
    member.receive(other.node_id, answer)
    assert e.Connect(link, other.address) in member.after(1.0)
    member.receive(other.node_id, m.Identified(0, other.node_id, 1))
    assert e.Disconnect(link) in member.after(1.0)


def test_equal_hosts_tell_a_seed_without_a_ring_of_theirs():
    member = restarted(3, finds_address=True)
    told = sent(m.TopologyReply, member.receive(LINK, m.Identified(0, rings.node_id(9), 0)))
    assert decode(told[LINK].topology) == replace(member.state.topology, context_key=b"")


def test_a_seed_of_this_ring_is_asked_again_when_its_member_goes_away():
    """An empty host in its place was not told of the ring for a minute, and founded another."""
    member = restarted(3)
    member.receive(LINK, m.Identified(0, rings.node_id(1), 1))
    member.step(e.PeerDown(rings.node_id(1)))
    assert e.Connect(LINK, SEED) in member.after(1.0)

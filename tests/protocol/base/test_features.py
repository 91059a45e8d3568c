"""A feature level is asked for once on each connection, and again until it is named."""

from dataclasses import replace

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.worker import MEMBER
from dynamokv.ring.record import BASE_LEVEL
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import ASKS_FEATURES, FEATURE_LEVEL
from tests.protocol.single_client import MEMBERS, RING, Asking, naming, shown
from tests.protocol.single_node import CLIENT, SingleNode, get_request, of, sent
from tests.protocol.test_worker import Worker

QUESTION = m.TopologyRequest(ASKS_FEATURES, "test")


def asked(effects):
    return [peer for peer, message in of(e.Send, effects) if message == QUESTION]


def test_a_member_asks_at_each_connection_until_it_is_answered():
    lone = SingleNode(up=())
    peer = lone.peers[0]
    for level in (FEATURE_LEVEL + 1, FEATURE_LEVEL):
        assert asked(lone.step(e.PeerUp(peer))) == [peer]
        assert peer in lone.state.peers.up, "the peer may have no way back yet"
        assert asked(lone.receive(peer, m.Identify(0))) == asked(lone.after(1.0)) == [peer]
        lone.receive(peer, m.Features(level))
        assert lone.state.features.levels == {peer: level}
        assert not asked(lone.receive(peer, m.Identify(0)) + lone.after(1.0))
        lone.step(e.PeerDown(peer))
        assert (lone.state.features.levels, lone.state.features.last_levels) == ({}, {peer: level})


@pytest.mark.parametrize("is_first", [True, False])
def test_a_late_answer_from_before_an_upgrade_does_not_last(is_first):
    """The leader took an upgraded member for an old one until their connection broke again, so the
    upgrade could not be finished."""
    lone = SingleNode(up=(), topology=replace(RING, level=BASE_LEVEL))
    peer, answers = lone.peers[0], [BASE_LEVEL, FEATURE_LEVEL]
    lone.step(e.PeerUp(peer))
    for level in answers if is_first else answers[::-1]:
        lone.receive(peer, m.Features(level))
    assert peer in asked(lone.after(1.0))
    for _ in range(2):
        lone.receive(peer, m.Features(FEATURE_LEVEL))
        assert lone.state.features.levels == {peer: FEATURE_LEVEL}
        assert not lone.state.features.awaited


def test_a_level_that_nobody_asked_for_is_not_kept():
    lone = SingleNode(peer_level=None)
    lone.receive(CLIENT, m.Features(FEATURE_LEVEL))
    assert not lone.state.features.last_levels


@pytest.mark.parametrize("level", [BASE_LEVEL, FEATURE_LEVEL])
def test_a_client_calls_a_member_once_it_has_named_its_level(level):
    client, member = Asking(known=False), MEMBERS[0]
    client.learn(replace(RING, level=BASE_LEVEL))
    assert asked(client.step(e.PeerUp(member))) == asked(client.after(0.1)) == [member]
    assert not client.step(e.Request(1, get_request()))
    assert list(sent(m.GetRequest, client.receive(member, naming(level)))) == [member]
    assert client.client.state.features.levels == {member: level}


def test_a_worker_sends_nothing_before_its_member_has_named_its_level():
    worker, topology = Worker(), m.TopologyReply(0, shown(RING))
    worker.lose()
    assert not worker.ask(get_request()) + worker.receive(topology)
    assert asked(worker.step(e.PeerUp(MEMBER))) == [MEMBER]
    assert sent(m.GetRequest, worker.receive(naming(FEATURE_LEVEL)) + worker.receive(topology))

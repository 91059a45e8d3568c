"""A member remembers the releases of the others across its restarts."""

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.agreeing.known_releases import CONNECT_SECONDS
from dynamokv.records.keys import RELEASES_ROW
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import FEATURE_LEVEL, LevelWanted
from tests.documents import ROOT
from tests.protocol.membership.upgrading import NEW, OLD, RAISE, UNFINISHED, beside, connect
from tests.protocol.single_node import SingleNode, reply


def restarted(lone, up=(0,)):
    lone.after(1.0)
    lone.durable()
    back = SingleNode(number=2, store=lone.store, up=up, topology=UNFINISHED)
    for number in up:
        connect(back, back.peers[number], FEATURE_LEVEL)
    return back


def with_row(key, value):
    lone = beside()
    lone.store.write(e.Write(lone.store.stage([(key, value)])))
    lone.node.ring_level.releases.load()
    return lone.node.ring_level.releases


def may_rise(lone):
    return lone.node.ring_level._all_have(RAISE.level)


def test_the_release_of_an_absent_member_counts_once_it_could_have_connected():
    back = restarted(beside(NEW, NEW))
    assert type(reply(back.step(e.Request(7, RAISE)))) is LevelWanted
    assert not may_rise(back)
    back.wait(CONNECT_SECONDS)
    assert may_rise(back)


def test_an_absent_member_of_the_previous_release_keeps_the_level_down():
    back = restarted(restarted(beside(NEW, OLD)))
    back.wait(CONNECT_SECONDS)
    assert reply(back.step(e.Request(7, RAISE))).code == m.FailedCode.UNSUPPORTED


def test_the_row_yields_to_a_member_that_has_gone_back_since():
    back = restarted(beside(NEW, NEW))
    back.wait(CONNECT_SECONDS)
    peer = back.peers[1]
    for event in (e.PeerUp(peer), e.Received(peer, m.Features(OLD)), e.PeerDown(peer)):
        back.step(event)
        assert not may_rise(back)


def test_the_row_does_not_speak_for_a_majority():
    back = restarted(beside(NEW, NEW), up=())
    back.wait(CONNECT_SECONDS)
    assert not may_rise(back)


def test_the_row_is_written_once_and_again_after_the_disk_was_full():
    lone, writes = beside(NEW, NEW), []
    for takes_writes in (True, True, False, True, True):
        lone.state.health.on_disk(takes_writes=takes_writes)
        writes.append(len(lone.node.ring_level.close()))
    assert writes == [1, 0, 0, 1, 0]


def test_a_ring_with_all_features_has_no_row():
    lone = SingleNode()
    connect(lone, lone.peers[0], FEATURE_LEVEL)
    assert not lone.node.ring_level.close()


@pytest.mark.parametrize("value", [None, b"damaged"])
def test_an_unreadable_row_names_nobody(value):
    assert with_row(RELEASES_ROW, value).of_absent() == {}


def test_golden_bytes():
    row = map(bytes.fromhex, (ROOT / "tests/golden/releases-row-v1.txt").read_text().split())
    assert with_row(*row).of_absent() == {b"\1" * 16: 16, b"\2" * 16: 15}

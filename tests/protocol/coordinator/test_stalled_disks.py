"""Calls that need no particular member go on beside one whose disk hangs."""

import pytest

from dynamokv.testing import Ring
from dynamokv.wire import messages as m
from dynamokv.wire.messages.pages import Content
from tests.protocol.coordinator.test_sloppy_levels import Listed
from tests.protocol.membership.failure_detector.test_disk_watch import freeze, has_withdrawn
from tests.protocol.single_node import no_reply, reply, sent
from tests.support.handles import runtime_of


@pytest.mark.slow
@pytest.mark.parametrize("level", ["SLOPPY_QUORUM", "ANY"])
def test_a_sloppy_put_does_not_wait_for_a_coordinator_that_cannot_withdraw(level):
    with Ring(4, partitions=8) as ring:
        sick, sound, down = ring.owners("k")
        ring.crash(down)
        freeze(sick)
        ring.advance(4)
        assert not has_withdrawn(sick)
        assert sick.put("k", 1, consistency=level).sloppy
        assert sick.put("k", 2, consistency=level).sloppy
        ring.crash(sick)
        assert sound.get("k", consistency=level) == 2


@pytest.mark.slow
def test_a_sloppy_put_goes_on_if_its_coordinator_stalls_meanwhile():
    with Ring(4, partitions=8) as ring:
        sick, _, down = ring.owners("k")
        ring.crash(down)
        ring.advance(4)
        freeze(sick)
        assert sick.put("k", 1, consistency="SLOPPY_QUORUM", timeout=10).sloppy


@pytest.mark.slow
def test_a_withdrawn_owner_gets_a_hint_of_a_sloppy_put():
    with Ring(4, partitions=8) as ring:
        owners = sick, *others = ring.owners("k")
        fallback = next(it for it in ring if it not in owners)
        freeze(sick)
        ring.advance(4)
        for owner in others:
            ring.crash(owner, power=False)
        ring.advance(0.01)
        assert has_withdrawn(sick)
        fallback.put("k", 1, consistency="ANY")
        assert runtime_of(sick).state.node_id in runtime_of(fallback).state.hints.by_target


@pytest.mark.slow
def test_a_withdrawn_member_serves_the_pages_of_a_backup():
    with Ring(3, partitions=8) as ring:
        freeze(ring[0])
        ring.advance(4)
        process = runtime_of(ring[0])
        ticket = process.request(m.ReadPage(0, 0, 400, bytes(2), 8, b"", Content.RECORDS))
        ring.advance(0.5)
        assert type(process.replies[ticket]) is not m.Failed


def test_a_put_still_waits_for_its_own_disk_when_a_peer_withdraws():
    lone = Listed(0, [1, 2])
    lone.put()
    assert no_reply(lone.node.pending.on_withdrawn(lone.listed[1]))
    assert no_reply(lone.answer(1) + lone.answer(2))
    assert type(reply(lone.durable())) is m.PutDone


def test_a_forwarded_put_stays_with_a_coordinator_that_withdraws():
    lone = Listed(3, [0, 1, 2])
    ((coordinator, put),) = sent(m.PutRequest, lone.put()).items()
    assert not lone.node.pending.on_withdrawn(coordinator)
    done = m.PutDone(put.id, 1, 2, [], False, [], [b"context"], [])
    assert reply(lone.receive(coordinator, done)).contexts == [b"context"]


def test_a_get_takes_the_answer_of_an_owner_that_withdraws_meanwhile():
    lone = Listed(0, [1])
    lone.get()
    assert not lone.node.pending.on_withdrawn(lone.listed[1])
    assert type(reply(lone.answer(1, m.DigestMatch))) is m.GetDone

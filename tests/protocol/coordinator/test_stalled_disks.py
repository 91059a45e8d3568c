"""Calls that need no particular member go on beside one whose disk hangs."""

import pytest

from dynamokv.testing import Ring
from dynamokv.wire import messages as m
from dynamokv.wire.messages.pages import Content
from tests.protocol.membership.failure_detector.test_disk_watch import freeze, has_withdrawn
from tests.support.handles import runtime_of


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


def test_a_withdrawn_member_serves_the_pages_of_a_backup():
    with Ring(3, partitions=8) as ring:
        freeze(ring[0])
        ring.advance(4)
        process = runtime_of(ring[0])
        ticket = process.request(m.ReadPage(0, 0, 400, bytes(2), 8, b"", Content.RECORDS))
        ring.advance(0.5)
        assert type(process.replies[ticket]) is not m.Failed

"""Records come by several peers, and so in any order."""

from __future__ import annotations

from tests.protocol.lone import Lone
from tests.ring.records import renewed


def test_an_earlier_record_is_ignored() -> None:
    lone = Lone()
    later = renewed(lone.topology)
    lone.learn(later)
    assert lone.learn(lone.topology) == []
    assert lone.state.epoch == later.epoch > lone.topology.epoch

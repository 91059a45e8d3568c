"""Processes on their way into a ring: what they ask, and what is answered and decided."""

from __future__ import annotations

from typing import Any

from dynamokv.limits import SEEK_SECONDS
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect
from dynamokv.records import keys as row_keys
from dynamokv.ring.record import RingRecord
from dynamokv.ring.record_codec import decode
from dynamokv.wire import codec
from dynamokv.wire import messages as m
from dynamokv.wire.messages import JoinReason
from dynamokv.wire.messages.features import FEATURE_LEVEL, NAMES_LEVEL
from tests.protocol.single_node import Bench, of, only
from tests.ring import rings

HERE, THERE = rings.member(0).address, rings.member(1).address
ROUTE = b"\0aaaa"
LINK = THERE.encode()
TICK = SEEK_SECONDS + 0.001


class Seeking(Bench):
    """A process without a ring. Unless it expects a number of members, another process asks it for
    a place before each tick, as a seed does that runs."""

    def after(self, seconds: float) -> list[Effect]:
        self.wait(seconds)
        if self.node.life.seeker and not self.state.settings.expect_members:
            self.receive(b"\0seed", request(3))
        return self.step(e.Tick())


def seeking(number: int = 0, *, founder: bool = True, **settings: Any) -> Bench:
    """A process without a ring, whose identity is durable; the other seed is member 1, and founds
    where this one does not."""
    me = rings.member(number)
    seeds = (HERE, THERE) if founder else (THERE,)
    bench = Seeking(me.node_id, None, **{"address": me.address, "seeds": seeds, **settings})
    bench.step(e.Tick())
    bench.durable()
    return bench


def request(number: int = 2, **changes: Any) -> m.JoinRequest:
    who = rings.member(number)
    asked = m.JoinRequest(NAMES_LEVEL, "test", who.node_id, who.address, "", 1, 8, 3)
    return asked._replace(**changes)


def found_at_its_address(leader: Bench, asked: m.JoinRequest) -> list[Effect]:
    """The process that has asked answers the leader's check of its address."""
    link = b"new " + asked.address.encode()
    leader.receive(link, m.Features(FEATURE_LEVEL))
    return leader.receive(link, m.Identified(0, asked.node_id, 0))


def answered(effects: list[Effect]) -> tuple[JoinReason, str]:
    message = only(m.JoinAnswer, effects)
    assert message.id == NAMES_LEVEL
    return JoinReason(message.reason), message.address or message.detail


def decided(effects: list[Effect]) -> RingRecord | None:
    """The topology that is being made durable, if one is."""
    for write in of(e.Write, effects):
        for key, value in write.rows:
            if key == row_keys.TOPOLOGY_ROW:
                assert write.synced
                assert value is not None
                return decode(codec.decode(value))
    return None

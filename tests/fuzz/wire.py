"""Targets on the wire: frames, what they carry, and a member that acts on them."""

from __future__ import annotations

from contextlib import suppress
from random import Random
from typing import Final

from dynamokv.protocol.base import effects as e
from dynamokv.records import record as records
from dynamokv.records.context import open_token
from dynamokv.ring import record_codec
from dynamokv.wire import codec
from tests.protocol.single_node import CLIENT, NAME, SingleNode
from tests.ring import rings
from tests.wire.samples import pack, unpack
from tests.wire.test_golden import RECORD

FRAMES_OF_A_MEMBER: Final = 300
"""A member is replaced after so many, so that the cause of what it does stays near."""


def frames(data: bytes) -> None:
    """A frame is refused, or its messages pass again as they are."""
    try:
        messages = unpack(data)
    except ValueError:
        return
    again = pack(*messages)
    assert pack(*unpack(again)) == again


class Member:
    """A member of a ring of three. Peers and clients send it all that passes for a message: clocks,
    versions of the ring, contexts, and answers to questions that it never asked."""

    def __init__(self) -> None:
        self._frames = 0
        self._member = SingleNode()

    def __call__(self, data: bytes) -> None:
        """Receive one frame."""
        try:
            messages = unpack(data)
        except ValueError:
            return
        self._frames += 1
        if self._frames % FRAMES_OF_A_MEMBER == 0:
            self._member = SingleNode()
        member, chance = self._member, Random(self._frames)
        for message in messages:
            member.receive(chance.choice([*member.peers, CLIENT]), message)
        if chance.random() < 0.2:
            member.durable()
        if chance.random() < 0.1:
            member.wait(chance.choice([0.05, 1.0, 20.0]))
        member.step(e.Tick())


def record(data: bytes) -> None:
    """The state of a key is refused, or joins with another one, whatever the order."""
    try:
        records.check(data)
    except ValueError:
        return
    joined = records.join_records(RECORD, data)
    records.check(joined)
    # Two values of one dot are beyond repair, and each side keeps its own.
    assert records.dots_of(records.join_records(data, RECORD)) == records.dots_of(joined)
    assert records.join_records(joined, data) == joined


def context(data: bytes) -> None:
    """A context that the ring did not give is refused."""
    try:
        open_token(data, NAME, rings.CONTEXT_KEY)
    except ValueError:
        return
    raise AssertionError("a forged context was accepted")


def ring_record(data: bytes) -> None:
    """A record of the ring is refused, or the same again."""
    with suppress(ValueError):
        found = record_codec.decode(codec.decode(data))
        assert record_codec.decode(record_codec.encode(found)) == found

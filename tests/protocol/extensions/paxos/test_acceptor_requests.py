"""An owner answers the prepares and proposals of another one."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from dynamokv.protocol.base.effects import Effect, Write
from dynamokv.records import record as records
from dynamokv.records.keys import atomic_name, partition_of
from dynamokv.types import Actor
from dynamokv.wire import messages as m
from dynamokv.wire.messages import RefusedReason, atomic
from dynamokv.wire.messages.atomic import Accept, AcceptAll, Nack, Prepare, Promise
from tests.protocol.single_node import ELSE, NOW, SingleNode, of, only, record, sent
from tests.ring.records import ring_record

LOW, BALLOT, HIGH = (atomic.ballot_of(1, number, Actor(b"another1")) for number in (1, 2, 3))
VALUE = record((ELSE, NOW, b"value"))


class Owner(SingleNode):
    """One of the owners of a key."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self.key = self.state.ring.locate(atomic_name(b"", b"key"))[0]

    def prepare(self, ballot: bytes = BALLOT, digest: int = 0) -> list[Effect]:
        message = Prepare(7, self.state.ring.version, 1_000, ballot, [self.key], [digest])
        return self.receive(self.peers[0], message)

    def propose(self, ballot: bytes = BALLOT) -> list[Effect]:
        message = Accept(8, self.state.ring.version, 1_000, ballot, [self.key], [VALUE])
        return self.receive(self.peers[0], message)


def test_a_promise_is_durable_before_it_is_answered() -> None:
    one = Owner()
    assert sent(m.DigestMatch, one.prepare()) == {}
    assert only(m.DigestMatch, one.durable()) == m.DigestMatch(7)
    assert only(m.DigestMatch, one.prepare()) == m.DigestMatch(7), "it need not be written again"


def test_lower_ballots_are_refused_after_a_promise() -> None:
    one = Owner()
    one.prepare()
    assert only(Nack, one.prepare(LOW)) == Nack(7, BALLOT)
    assert only(Nack, one.propose(LOW)) == Nack(8, BALLOT)
    assert of(Write, one.last) == []
    one.propose()
    assert only(m.Replicated, one.durable()) == m.Replicated(8)
    one.prepare(HIGH)
    assert only(Nack, one.propose()).ballot == HIGH


def test_what_a_prepare_shows_is_durable() -> None:
    one = Owner()
    one.prepare()
    one.durable()
    one.propose()
    assert sent(Promise, one.prepare()) == {}
    assert only(Promise, one.durable()) == Promise(7, [VALUE])
    assert only(m.DigestMatch, one.prepare(digest=records.digest(VALUE))) == m.DigestMatch(7)


def test_an_owner_that_cannot_write_promises_nothing() -> None:
    one = Owner()
    one.prepare()
    assert only(m.Refused, one.durable(failing="full")).reason == RefusedReason.STORAGE


def test_an_owner_that_cannot_read_shows_nothing() -> None:
    one = Owner()
    one.store.disk.quarantines = False
    one.store.disk.damaged.add(one.key)
    assert only(m.Refused, one.prepare()).reason == RefusedReason.STORAGE


def compares_soon(one: Owner) -> bool:
    """Whether the partition of the key is scheduled for anti-entropy."""
    return one.state.hints.unhinted == {partition_of(one.key)}


@pytest.mark.parametrize("batched", [False, True])
def test_an_owner_that_refuses_a_proposal_catches_up_soon(batched: bool) -> None:
    """The others may decide it. This owner then stayed behind until the slow round came by."""
    one = Owner()
    one.prepare(HIGH)
    one.prepare(LOW)
    assert not compares_soon(one)
    if batched:
        one.receive(one.peers[0], AcceptAll(8, 1, 1_000, [BALLOT], [one.key], [VALUE]))
    else:
        one.propose()
    assert compares_soon(one)


def test_a_proposal_from_before_a_move_is_caught_up_with_too() -> None:
    ring = ring_record(3, partitions=8)
    one = Owner(topology=replace(ring, epoch=2, versions=(2,) * 8))
    assert only(m.Refresh, one.receive(one.peers[0], Prepare(7, 1, 1_000, BALLOT, [one.key], [0])))
    assert not compares_soon(one)
    assert only(m.Refresh, one.receive(one.peers[0], Accept(8, 1, 9, BALLOT, [one.key], [VALUE])))
    assert compares_soon(one)


def test_so_is_one_that_the_store_does_not_take() -> None:
    one = Owner()
    one.state.horizons.fence(partition_of(one.key), NOW + 1, one.peers[0])
    assert only(m.Refused, one.propose())
    assert compares_soon(one)

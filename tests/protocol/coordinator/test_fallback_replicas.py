"""A put while owners are away: who keeps it for them, what counts, and what the receipt says."""

from __future__ import annotations

import itertools
from typing import Any

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.replica.hint_store import HintKind, StoredHint
from dynamokv.records import keys as row_keys
from dynamokv.records import record as records
from dynamokv.ring.preference_list import fallback_order
from dynamokv.types import Consistency, NodeId
from dynamokv.wire import messages as m
from dynamokv.wire.messages import FailedCode
from tests.protocol.single_node import (
    NAME,
    SingleNode,
    failed,
    no_reply,
    of,
    reply,
    request_id,
    sent,
)
from tests.ring import rings
from tests.ring.records import joint_with, renewed

ONE, TWO, QUORUM, ALL = Consistency.ONE, Consistency.TWO, Consistency.QUORUM, Consistency.ALL


class Away(SingleNode):
    """An owner of ``NAME`` in a ring of ``count``; of the other owners, the first ``unreachable``
    are.

    Attributes:
        others: the other owners, those that are away first.
        strangers: members that are none.
    """

    def __init__(
        self, unreachable: int, count: int = 6, strangers: int = 9, **settings: Any
    ) -> None:
        owners = SingleNode(count).state.ring.locate(NAME)[1]
        number = next(at for at in range(count) if rings.node_id(at) in owners)
        super().__init__(count, number=number, up=(), **settings)
        self.others = [owner for owner in owners if owner != self.me]
        self.strangers = [peer for peer in self.peers if peer not in owners]
        for peer in self.others[unreachable:] + self.strangers[:strangers]:
            self.peer_up(peer)

    def acknowledge(self, peer: bytes) -> list[e.Effect]:
        return self.receive(peer, m.Replicated(self.id))

    def exhaust(self, peer: NodeId) -> None:
        """Use up this peer's credit with questions that it never answers."""
        now = self.state.clock.monotonic()
        for id in itertools.count(1 << 30):
            if not self.state.load.credit.take(peer, id, (1 << 20, now, now + 60), fetches=False):
                return

    def begin(self, **request: Any) -> list[e.Effect]:
        """A put, and its id."""
        effects = self.put(**request)
        self.id = request_id(effects)
        return effects

    def hinted(self, effects: list[e.Effect]) -> dict[NodeId, StoredHint]:
        """The hints that are written with the record, by their targets."""
        (write,) = of(e.Write, effects)
        assert write.rows[0][0] == self.row
        hints = [StoredHint.read(at, value or b"") for at, value in write.rows[1:]]
        assert all(hint.key == self.row for hint in hints)
        return {hint.target: hint for hint in hints}


# --- what leaves ----------------------------------------------------------------------------------


def test_an_owner_that_is_away_gets_a_hint_in_the_write_itself() -> None:
    lone = Away(1)
    effects = lone.begin()
    ((target, hint),) = lone.hinted(effects).items()
    assert target == lone.others[0]
    assert hint.kind is HintKind.REFERENCE
    record = lone.store.newest(lone.row)
    assert hint.content == records.digest(record).to_bytes(8)
    assert hint.since_ms == lone.state.clock.wall_ms()


def test_another_member_is_sent_the_record_for_it() -> None:
    lone = Away(1)
    effects = lone.begin()
    assert list(sent(m.Replicate, effects)) == [lone.others[1]]
    ((fallback, message),) = sent(m.Hint, effects).items()
    assert fallback in lone.strangers
    (replicate,) = sent(m.Replicate, effects).values()
    assert message == m.Hint(*replicate[:3], lone.others[0], *replicate[3:5])


def test_an_owner_that_was_not_asked_does_not_count() -> None:
    """Restarted at the address of its fallback member, it has stored a hint and no record."""
    lone = Away(1)
    lone.begin()
    lone.durable()
    assert lone.acknowledge(lone.others[0]) == []
    assert reply(lone.acknowledge(lone.others[1])).replicas == [lone.me, lone.others[1]]


def test_there_is_no_fallback_replica_while_all_owners_are_up() -> None:
    lone = Away(0)
    effects = lone.begin()
    assert (sent(m.Hint, effects), lone.hinted(effects)) == ({}, {})


def test_there_is_no_fallback_replica_where_all_members_are_owners() -> None:
    lone = SingleNode(up=[0])
    effects = lone.put()
    assert sent(m.Hint, effects) == {}
    (write,) = of(e.Write, effects)
    assert [row_keys.split_hint_row(at) for at, _ in write.rows[1:]] == [(lone.peers[1], lone.row)]


def test_two_that_are_away_have_two_stand_ins() -> None:
    lone = Away(2)
    effects = lone.begin(level=ONE)
    hints = sent(m.Hint, effects)
    assert {message.target for message in hints.values()} == set(lone.others)
    assert len(hints) == 2
    assert set(lone.hinted(effects)) == set(lone.others)


def test_the_next_members_of_the_preference_list_stand_in() -> None:
    lone = Away(2)
    able = fallback_order(lone.peers, (lone.me, *lone.others))
    assert list(sent(m.Hint, lone.begin(level=ONE))) == list(able)[:2]
    lone.step(e.PeerDown(next(iter(able))))
    assert list(sent(m.Hint, lone.begin(ticket=2, level=ONE))) == list(able)[1:3]


@pytest.mark.parametrize("joint", [False, True])
def test_a_next_owner_is_no_fallback_replica(joint: bool) -> None:
    """It needs a copy of its own."""
    lone = Away(1)
    ((fallback, _),) = sent(m.Hint, lone.begin()).items()
    partition = row_keys.partition_of(lone.row)
    owners = lone.topology.owners[partition]
    leaves = next(it for it in owners if it != lone.state.node_id and it in lone.state.peers.up)
    staying = [owner for owner in owners if owner != leaves]
    record = lone.topology.begun({partition: (NodeId(fallback), *staying)})
    lone.learn(record.joint([partition]) if joint else record)
    effects = lone.begin(ticket=2)
    assert (fallback in sent(m.Replicate, effects)) is joint
    ((other, _),) = sent(m.Hint, effects).items()
    assert other != fallback


def test_a_next_owner_that_is_away_has_a_stand_in() -> None:
    lone = Away(0, strangers=2)
    unreachable = lone.strangers[2]
    lone.learn(joint_with(lone.topology, lone.me, lone.others[0], unreachable))
    effects = lone.begin()
    ((fallback, message),) = sent(m.Hint, effects).items()
    assert (fallback in lone.strangers[:2], message.target) == (True, unreachable)
    assert list(lone.hinted(effects)) == [unreachable]


# --- what counts ----------------------------------------------------------------------------------


def test_a_level_that_the_owners_reach_alone_is_not_sloppy() -> None:
    lone = Away(1)
    (fallback,) = sent(m.Hint, lone.begin())
    assert no_reply(lone.acknowledge(fallback) + lone.acknowledge(lone.others[1]))
    done = reply(lone.durable())
    assert (done.sloppy, done.replicas) == (False, [lone.others[1], lone.me])
    assert done.hinted == [lone.others[0]]


def test_a_put_counts_owners_only_and_leaves_its_hints_all_the_same() -> None:
    lone = Away(1)
    effects = lone.begin()
    (fallback,) = sent(m.Hint, effects)
    assert list(lone.hinted(effects)) == [lone.others[0]]
    lone.durable()
    assert no_reply(lone.acknowledge(fallback) + lone.after(lone.state.settings.hedge_after))
    done = reply(lone.acknowledge(lone.others[1]))
    assert (done.sloppy, done.replicas) == (False, [lone.me, lone.others[1]])
    assert done.hinted == [lone.others[0]]


@pytest.mark.parametrize("level", [QUORUM, TWO, ALL, Consistency.LOCAL_QUORUM])
def test_without_enough_owners_nothing_is_begun(level) -> None:
    """Fallback members completed the quorum, and a quorum read missed the write. Clients of 0.9.0
    ask for that with the flag."""
    effects = Away(2).put(level=level, sloppy=True)
    assert (failed(effects), of(e.Write, effects)) == (FailedCode.UNAVAILABLE, [])


def test_a_sloppy_put_passes_over_an_owner_without_credit() -> None:
    """One owner is down, and another hangs, but does not count as down yet."""
    lone = Away(1)
    lone.exhaust(lone.others[1])
    fallback, _ = sent(m.Hint, lone.begin(level=Consistency.SLOPPY_QUORUM))
    lone.durable()
    assert reply(lone.acknowledge(fallback)).sloppy


def test_a_sloppy_put_goes_on_if_its_last_owner_with_credit_fails() -> None:
    lone = Away(0)
    lone.exhaust(lone.others[0])
    lone.begin(level=Consistency.SLOPPY_QUORUM)
    lone.durable()
    assert len(sent(m.Hint, lone.step(e.PeerDown(lone.others[1])))) == 2


def test_a_sloppy_put_is_shed_if_nobody_can_replace_an_owner_without_credit() -> None:
    lone = Away(1, strangers=0)
    lone.exhaust(lone.others[1])
    assert failed(lone.put(level=Consistency.SLOPPY_QUORUM)) == FailedCode.OVERLOADED


def test_a_put_does_not_fail_with_a_fallback_replica_that_does_not_count() -> None:
    lone = Away(1)
    (fallback,) = sent(m.Hint, lone.begin())
    lone.durable()
    assert no_reply(lone.step(e.PeerDown(fallback)))
    assert reply(lone.acknowledge(lone.others[1]))


# --- no room, and another topology ----------------------------------------------------------------


def test_without_room_the_write_goes_on_and_the_partition_is_noted() -> None:
    lone = Away(1, hint_bytes_per_target=10)
    effects = lone.begin()
    assert lone.hinted(effects) == {}
    assert lone.state.hints.unhinted == {int.from_bytes(lone.row[:2])}
    assert lone.state.counters["hints_dropped"] == 1
    (fallback,) = sent(m.Hint, effects)
    lone.durable()
    assert reply(lone.acknowledge(lone.others[1])).hinted == []
    # Who keeps it elsewhere says so.
    lone.begin(ticket=2)
    lone.acknowledge(fallback)
    lone.durable()
    assert reply(lone.acknowledge(lone.others[1])).hinted == [lone.others[0]]


def test_a_write_that_starts_again_is_owed_to_those_that_are_away_by_then() -> None:
    lone = Away(1)
    lone.begin(level=ONE)
    lone.step(e.PeerDown(lone.others[1]))
    effects = lone.refresh(lone.strangers[0], lone.id, renewed(lone.topology))
    hints = {
        row_keys.split_hint_row(at)[0]
        for write in of(e.Write, effects)
        for at, _ in write.rows
        if at.startswith(row_keys.HINTS)
    }
    assert hints == set(lone.others)
    assert {message.target for message in sent(m.Hint, effects).values()} == set(lone.others)
    assert set(reply(lone.durable()).hinted) == hints


def test_a_write_that_is_refused_by_the_disk_leaves_no_hints_in_the_sums() -> None:
    lone = Away(1)
    lone.after(1.1)
    lone.begin()
    assert lone.state.hints.size
    lone.durable(failing="no space")
    lone.after(1.1)
    assert (lone.state.hints.size, lone.state.hints.by_target) == (0, {})


def test_a_put_of_which_nothing_is_written_is_no_sloppy_one() -> None:
    lone = Away(1, sibling_cap=1)
    lone.put(b"one", contexts=[lone.token(b"")])
    effects = lone.put(b"two", contexts=[lone.token(b"")], ticket=2)
    done = reply(effects)
    assert (done.errors, done.sloppy, done.hinted) == ([m.PutError.SIBLINGS], False, [])

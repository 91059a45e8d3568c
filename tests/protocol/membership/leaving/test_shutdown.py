"""From the moment it is asked to stop, a member takes nothing in and begins nothing."""

from __future__ import annotations

from dataclasses import replace
from math import inf

from dynamokv.protocol.base import effects as e
from dynamokv.records import keys as row_keys
from dynamokv.ring.record import MemberState
from dynamokv.wire import messages as m
from tests.protocol.single_node import (
    CLIENT,
    ELSE,
    NOW,
    SingleNode,
    get_request,
    only,
    put_request,
    record,
    sent,
)
from tests.protocol.single_node import reply as reply_of
from tests.ring import rings
from tests.ring.records import ring_record, with_all_voters

LATE = record((ELSE, NOW - 9, b"late"))


def stopping() -> SingleNode:
    """Its trees are built, and its end has begun."""
    lone = SingleNode()
    for _ in range(50):
        lone.after(0.1)
        lone.durable()
    lone.step(e.Stop())
    return lone


def test_a_stopping_member_refuses_all_requests() -> None:
    lone = stopping()
    for asker, request in (
        (CLIENT, put_request(id=5)),
        (CLIENT, get_request(id=5)),
        (lone.peers[0], m.Replicate(5, 1, 5000, [lone.row], [LATE])),
        (lone.peers[0], m.Fetch(5, 1, 5000, [lone.row], [])),
    ):
        effects = lone.receive(asker, request)
        assert only(m.Refused, effects) == m.Refused.closing(5)
        assert len(effects) == 1
    assert lone.receive(lone.peers[0], m.Fetched(6, [LATE])) == []
    for effects in (lone.put(), lone.get()):
        failed = reply_of(effects)
        assert (type(failed), failed.code) == (m.Failed, m.FailedCode.UNAVAILABLE)
        assert failed.detail == m.CLOSING


def test_a_stopping_replica_refuses_records() -> None:
    """A record that arrived between the stop and the clean shutdown was in the store, and in none
    of the Merkle trees that the replica kept."""
    lone = stopping()
    lone.store.begin()
    copy = m.Replicate(5, lone.state.ring.epoch, 5000, [lone.row], [LATE])
    refused = only(m.Refused, lone.receive(lone.peers[0], copy))
    assert refused == m.Refused.closing(5)
    for after in lone.store.finish():
        assert not isinstance(after, e.Send)
        lone.step(after)
    lone.durable()
    assert lone.row not in lone.store.rows
    assert row_keys.tree_row(row_keys.partition_of(lone.row)) in lone.store.rows


def test_nothing_is_due_any_more() -> None:
    lone = stopping()
    assert lone.node.next_deadline() == inf
    assert lone.after(60.0) == []


def kept(lone: SingleNode) -> list[bytes]:
    return [key for key in lone.store.rows if key.startswith(row_keys.TREE_ROWS)]


def test_trees_are_kept() -> None:
    lone = stopping()
    lone.durable()
    assert kept(lone)


def test_the_only_voter_cannot_hand_over_to_a_member_that_was_given_up() -> None:
    """Both have no data directory, and the other one has returned too late."""
    ring = with_all_voters(ring_record(2, partitions=8))
    number = next(n for n in range(2) if rings.node_id(n) in ring.voters)
    lost = ring.marked(rings.node_id(1 - number), MemberState.LOST)
    lone = SingleNode(number=number, topology=replace(lost, durable=False), durable=False)
    assert sent(m.Announce, lone.step(e.Stop())) == {}

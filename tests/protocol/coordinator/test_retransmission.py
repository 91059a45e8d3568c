"""A question that a healthy member has not answered is sent to it again."""

from __future__ import annotations

from typing import Any

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.coordinator.batch import first_owner
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.protocol.cluster import plain_cluster
from tests.protocol.extensions.paxos.requests import NAME as ATOMIC_NAME
from tests.protocol.extensions.paxos.requests import increment, read
from tests.protocol.single_node import (
    NAME,
    SingleNode,
    get_request,
    only,
    put_request,
    reply,
    sent,
)
from tests.ring.records import ids, owned_by


def upkeep(lone: SingleNode, *, are_slow: bool = False) -> list[Effect]:
    """A second passes."""
    lone.wait(1)
    lone.state.peers.slow = set(lone.peers if are_slow else ())
    return lone.node.retransmission.upkeep(lone.state.clock.monotonic())


@pytest.mark.slow
def test_calls_outlive_the_loss_of_their_answers() -> None:
    """If only the peer noticed that its link had broken, each call waited for its timeout."""
    touch = m.Touch(0, 0, 5000, Consistency.QUORUM, 1000, NAME)
    for fast_path in (True, False):
        cluster = plain_cluster()
        members = cluster.ring(2, fast_path=fast_path)
        first = first_owner(members[0].state, ATOMIC_NAME)
        member, peer = sorted(members, key=lambda it: it.state.node_id != first)
        cluster.ask(member, increment(1))
        for request in (get_request(), put_request(), touch, increment(1), read()):
            ticket = member.request(request)
            cluster.run(0.0001)
            cluster.network.drop.share = 1.0
            cluster.run(0.01)
            cluster.network.heal()
            cluster.run(0.9)
            assert ticket not in member.replies
            cluster.run(1.2)
            assert type(member.replies[ticket]) is not m.Failed
        assert member.replies[ticket].content == cluster.ask(peer, increment(0)).content
        assert member.replies[ticket].content.endswith((2).to_bytes(1))


def test_the_same_question_goes_once_more_to_those_that_have_not_answered() -> None:
    lone = SingleNode()
    one, other = lone.peers
    asked = sent(m.Replicate, lone.put(level=Consistency.ALL))[other]
    lone.durable()
    lone.receive(one, m.Replicated(asked.id))
    assert upkeep(lone) == []
    assert upkeep(lone) == [e.Send(other, asked._replace(budget_ms=3000))]
    assert upkeep(lone) == []
    assert type(reply(lone.receive(other, m.Replicated(asked.id)))) is m.PutDone


def test_a_slow_member_is_asked_again_only_when_it_has_recovered() -> None:
    lone = SingleNode(2)
    asked = only(m.Fetch, lone.get())
    assert upkeep(lone, are_slow=True) + upkeep(lone, are_slow=True) == []
    assert only(m.Fetch, upkeep(lone)).id == asked.id


def forwarded_again(request: Any) -> list[Effect]:
    lone = SingleNode(4)
    lone.learn(owned_by(lone.topology, *ids(1, 2, 3)))
    assert only(type(request), lone.step(e.Request(1, request)))
    return upkeep(lone) + upkeep(lone)


def test_a_forwarded_read_is_sent_again() -> None:
    assert len(forwarded_again(read())) == 1


def test_a_forwarded_write_is_not_sent_again() -> None:
    assert forwarded_again(put_request()) == forwarded_again(increment(1)) == []

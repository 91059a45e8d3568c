"""Requests that meet a change of the topology are neither lost nor made twice.

- Two writes of one key waited for the same topology, and the second undid the first, though both
  were acknowledged. Both were served in one step, so the second was built on the record before the
  first.
- Each `Refresh` started its request again, even after an earlier one had done so. A forwarded write
  went out twice. With nine replicas, eight refusals of one old epoch counted as eight changes.
- A receipt named the ring of the moment in which it was given, but owners of the ring before. One
  owner had been replaced while the write waited for the last one.
"""

from __future__ import annotations

from typing import Any

from dynamokv.protocol.base import effects as e
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.protocol.single_node import (
    ELSE,
    NAME,
    NOW,
    OTHER,
    SingleNode,
    no_reply,
    of,
    record,
    reply,
    request_id,
    sent,
)
from tests.ring.records import owned_by, renewed


def test_two_writes_of_one_key_that_waited_for_a_topology_are_both_kept() -> None:
    lone = SingleNode()
    newer = renewed(lone.topology)
    one, other = record((ELSE, NOW, b"one")), record((OTHER, NOW, b"other"))
    for peer, id, held in zip(lone.peers, (7, 8), (one, other), strict=True):
        lone.receive(peer, m.Replicate(id, newer.epoch, 5000, [lone.row], [held]))
    lone.learn(newer)
    acknowledged = [effect.peer for effect in of(e.Send, lone.durable())]
    assert acknowledged == lone.peers
    assert {version.value for version in lone.held().versions} == {b"one", b"other"}


def test_a_second_refresh_does_not_forward_a_write_again() -> None:
    lone = SingleNode(5)
    ((target, request),) = sent(m.PutRequest, lone.put(names=[lone.name(mine=False)])).items()
    newer = renewed(lone.topology)
    assert sent(m.PutRequest, lone.refresh(target, request.id, newer))
    assert sent(m.PutRequest, lone.refresh(target, request.id, newer)) == {}


def test_many_refusals_of_one_epoch_count_as_one_change() -> None:
    lone = SingleNode(9, n=9)
    id, newer = request_id(lone.put()), renewed(lone.topology)
    effects = [effect for peer in lone.peers for effect in lone.refresh(peer, id, newer)]
    assert no_reply(effects)
    lone.durable()
    id = request_id(effects)
    for peer in lone.peers[:4]:
        assert no_reply(effects)
        effects = lone.receive(peer, m.Replicated(id))
    assert reply(effects).needed == 5


def counted_across(lone: SingleNode, request: Any, answer: m.Message) -> Any:
    """The reply to a request of which one owner answered before it was replaced, and the other one
    afterwards."""
    first, second = lone.peers
    lone.receive(first, answer)
    lone.learn(owned_by(lone.topology, lone.me, second))
    assert lone.state.ring.epoch > 1
    assert first not in lone.state.ring.locate(NAME)[1]
    done = reply(lone.receive(second, answer))
    assert set(done.replicas) == {lone.me, first, second}
    return done


def test_a_receipt_names_the_epoch_whose_owners_it_counts() -> None:
    lone = SingleNode()
    id = request_id(lone.put(level=Consistency.ALL))
    lone.durable()
    assert counted_across(lone, id, m.Replicated(id)).epoch == 1


def test_a_read_names_the_epoch_whose_owners_it_counts() -> None:
    lone = SingleNode()
    id = request_id(lone.get(level=Consistency.ALL))
    assert counted_across(lone, id, m.Fetched(id, [b""])).epoch == 1

"""A put without a context replaces what other owners acknowledged before it, though its coordinator
had not received that yet."""

from __future__ import annotations

import pytest

from dynamokv.causality.hlc import time_at
from dynamokv.protocol.base import effects as e
from dynamokv.records import record as records
from dynamokv.records.keys import name_of
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages import FailedCode
from tests.protocol.single_node import (
    ACTOR,
    CLIENT,
    ELSE,
    NOW,
    OTHER,
    SingleNode,
    failed,
    no_reply,
    of,
    put_request,
    record,
    reply,
    request_id,
    sent,
)

LATER = NOW + time_at(2_000)
"""By a clock that is two seconds ahead of this node's."""

ELSEWHERE = record((ELSE, LATER, b"acknowledged before"))
"""What another owner holds and this node lacks."""


def siblings(id: int, *held: bytes) -> m.Siblings:
    return m.Siblings(id, [records.context_bytes(one) for one in held])


def shown(lone: SingleNode, effects: list[e.Effect], *held: bytes) -> list[e.Effect]:
    """The first owner has the write beside this; and the write is durable here."""
    return lone.receive(lone.peers[0], siblings(request_id(effects), *held)) + lone.durable()


def test_it_is_made_again_over_what_an_owner_shows() -> None:
    lone = SingleNode()
    first = lone.put(b"new")
    again = shown(lone, first, ELSEWHERE)
    assert no_reply(again)
    assert request_id(again) != request_id(first)
    assert set(sent(m.Replicate, again)) == set(lone.peers)
    (version,) = lone.held().versions
    assert version.value == b"new"
    assert version.dot.time > LATER, "the newest by time, whatever the clocks say"
    assert lone.held().context[ELSE] == LATER
    assert lone.state.counters["puts_made_again"] == 1


def test_it_is_not_made_again_on_a_disk_that_refuses_writes() -> None:
    """The next write of this node would replace it at the other owners, unseen."""
    lone = SingleNode()
    first = lone.put(b"new")
    lone.durable()
    lone.state.health.on_disk(takes_writes=False)
    effects = lone.receive(lone.peers[0], siblings(request_id(first), ELSEWHERE))
    assert failed(effects) == FailedCode.INDETERMINATE
    assert of(e.Write, effects) == []


def test_its_answer_and_its_context_are_those_of_the_second_write() -> None:
    lone = SingleNode()
    again = shown(lone, lone.put(), ELSEWHERE)
    assert no_reply(lone.durable())
    done = reply(lone.receive(lone.peers[1], m.Replicated(request_id(again))))
    assert done.replicas == [lone.me, lone.peers[1]]
    assert done.contexts == [lone.token(records.encode(lone.held()))]


def test_a_client_is_answered_under_the_id_that_it_asked_with() -> None:
    lone = SingleNode()
    again = shown(lone, lone.receive(CLIENT, put_request(id=9)), ELSEWHERE)
    lone.durable()
    answers = sent(m.PutDone, lone.receive(lone.peers[1], m.Replicated(request_id(again))))
    assert {peer: answer.id for peer, answer in answers.items()} == {CLIENT: 9}


def test_a_late_answer_to_the_first_write_does_not_count_for_the_second() -> None:
    lone = SingleNode()
    first = lone.put()
    again = shown(lone, first, ELSEWHERE)
    lone.durable()
    assert no_reply(lone.receive(lone.peers[1], m.Replicated(request_id(first))))
    assert reply(lone.receive(lone.peers[1], m.Replicated(request_id(again))))


def test_it_waits_for_its_level_before_it_is_made_again() -> None:
    """The first owner that answers may itself lack what the next one shows."""
    lone = SingleNode(5, n=5)
    id = request_id(lone.put())
    lone.durable()
    concurrent = record((OTHER, NOW, b"by another actor"))
    assert lone.receive(lone.peers[0], siblings(id, concurrent)) == []
    lone.receive(lone.peers[1], siblings(id, ELSEWHERE))
    assert lone.held().context.keys() == {ACTOR, ELSE, OTHER}


def test_once_is_enough() -> None:
    lone = SingleNode()
    again = shown(lone, lone.put(), ELSEWHERE)
    lone.durable()
    concurrent = record((OTHER, NOW, b"made meanwhile"))
    done = lone.receive(lone.peers[0], siblings(request_id(again), concurrent))
    assert type(reply(done)) is m.PutDone


def test_a_delete_is_made_again_as_a_delete() -> None:
    lone = SingleNode()
    shown(lone, lone.put(values=[b""], delete=True), ELSEWHERE)
    (version,) = lone.held().versions
    assert version.tombstone


def test_with_a_context_the_versions_that_it_has_not_seen_are_siblings() -> None:
    lone = SingleNode()
    done = shown(lone, lone.put(contexts=[lone.token(records.ABSENT)]), ELSEWHERE)
    assert type(reply(done)) is m.PutDone


def test_of_a_batch_only_the_names_that_missed_something_are_made_again() -> None:
    lone = SingleNode()
    names = [name_of(b"", b"%d" % number) for number in range(4)]
    tokens = [b"", lone.token(records.ABSENT, names[1]), b"forged", b""]
    first = lone.put(names=names, contexts=tokens)
    before = [lone.held(name) for name in (names[0], names[1], names[3])]
    # The refused name is not among the records, so the third one is that of the last name.
    again = shown(lone, first, ELSEWHERE, ELSEWHERE, ELSEWHERE)
    (write,) = of(e.Write, again)
    assert [key for key, _ in write.rows] == [
        lone.state.ring.locate(n)[0] for n in (names[0], names[3])
    ]
    after = [lone.held(name) for name in (names[0], names[1], names[3])]
    assert [a == b for a, b in zip(after, before, strict=True)] == [False, True, False]
    lone.durable()
    done = reply(lone.receive(lone.peers[0], m.Replicated(request_id(again))))
    assert done.errors == [0, 0, m.PutError.CONTEXT, 0]
    assert done.contexts[3] == lone.token(records.encode(after[2]), names[3])


def test_a_concurrent_write_that_covers_all_is_what_the_owners_get() -> None:
    """It replaced the write here. Until a quorum has it, the other owners show what was there."""
    lone = SingleNode()
    first = lone.put(b"replaced")
    made = records.encode(lone.held())
    lone.receive(lone.peers[0], m.Replicate(0, 1, 1_000, [lone.row], [ELSEWHERE]))
    lone.put(b"after both", ticket=2)
    held = records.encode(lone.held())
    again = shown(lone, first, ELSEWHERE)
    assert no_reply(again)
    assert {message.records[0] for message in sent(m.Replicate, again).values()} == {held}
    lone.durable()
    done = reply(lone.receive(lone.peers[0], m.Replicated(request_id(again))))
    assert done.contexts == [lone.token(made)]
    assert records.encode(lone.held()) == held


def test_a_concurrent_write_that_covers_less_stays_beside_it() -> None:
    """Else what the other owners show would stay, though it was acknowledged before."""
    lone = SingleNode()
    first = lone.put(b"replaced")
    lone.put(b"concurrent", ticket=2)
    again = shown(lone, first, ELSEWHERE)
    assert no_reply(again)
    assert [version.value for version in lone.held().versions] == [b"concurrent", b"replaced"]
    assert lone.held().context[ELSE] == LATER
    lone.durable()
    done = reply(lone.receive(lone.peers[0], m.Replicated(request_id(again))))
    lone.put(b"next", contexts=done.contexts, ticket=3)
    assert [version.value for version in lone.held().versions] == [b"concurrent", b"next"]


def test_an_owner_that_shows_a_write_of_this_node_that_its_store_lacks_proves_amnesia() -> None:
    lone = SingleNode()
    shown(lone, lone.put(), record((ACTOR, LATER, b"forgotten")))
    (version,) = lone.held().versions
    assert version.dot.actor == lone.state.dots.actor != ACTOR


def test_without_its_level_the_second_time_it_is_indeterminate() -> None:
    lone = SingleNode()
    again = shown(lone, lone.put(), ELSEWHERE)
    for peer in lone.peers:
        refused = m.Refused(request_id(again), m.RefusedReason.STORAGE, "full")
        lone.receive(peer, refused)
    assert failed(lone.last) is FailedCode.INDETERMINATE


def test_its_time_is_over_when_that_of_the_call_is() -> None:
    lone = SingleNode()
    shown(lone, lone.put(budget_ms=1_000), ELSEWHERE)
    assert failed(lone.after(1.0)) is FailedCode.INDETERMINATE


def test_it_can_be_forgotten_while_it_is_made_again() -> None:
    lone = SingleNode()
    shown(lone, lone.put(), ELSEWHERE)
    lone.step(e.Forget(1))
    assert not lone.node.pending.operations
    assert lone.state.load.admission.requests == 0


def test_an_owner_that_goes_away_meanwhile_gets_a_hint_for_the_second_write() -> None:
    lone = SingleNode()
    first = lone.put()
    lone.step(e.PeerDown(lone.peers[1]))
    again = shown(lone, first, ELSEWHERE)
    assert set(sent(m.Replicate, again)) == {lone.peers[0]}
    lone.durable()
    done = reply(lone.receive(lone.peers[0], m.Replicated(request_id(again))))
    assert done.hinted == [lone.peers[1]]


@pytest.mark.parametrize("context", [b"x", bytes(16)])
def test_a_damaged_context_is_no_acknowledgement(context: bytes) -> None:
    lone = SingleNode()
    id = request_id(lone.put(level=Consistency.ALL))
    lone.durable()
    assert failed(lone.receive(lone.peers[0], m.Siblings(id, [context]))) is (
        FailedCode.INDETERMINATE
    )
    assert lone.state.counters["poison_records"] == 1

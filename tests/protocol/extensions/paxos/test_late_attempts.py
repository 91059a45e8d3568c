"""A first attempt that arrives after its repetition was applied and crowded out."""

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.extensions.paxos import late_attempts
from dynamokv.protocol.extensions.paxos.decision import REQUESTS_KEPT
from dynamokv.protocol.extensions.paxos.late_attempts import LateAttempts
from dynamokv.protocol.extensions.paxos.operation import RIVAL_SECONDS
from dynamokv.records.registers import Register
from dynamokv.testing import Ring
from dynamokv.testing.simulation.clocks import START_MS
from dynamokv.wire.messages import FailedCode, atomic
from dynamokv.wire.messages.atomic import ALONE, Accept, AtomicBatch, Nack, Promise, encode_call
from tests.protocol.extensions.paxos.coordinating import OTHER, Coordinator, elsewhere, prepare_in
from tests.protocol.extensions.paxos.requests import increment
from tests.protocol.single_node import NOW, reply, sent

MORE = REQUESTS_KEPT + 6


def test_a_call_that_waited_at_a_frozen_member_is_not_applied_as_new():
    """The member woke, found the request in its socket, and applied it a second time."""
    one = Coordinator()
    prepare = prepare_in(one.ask(dated(1)))
    one.durable()
    earlier = atomic.ballot_of(1, 1, bytes(8))
    theirs = Register(earlier, NOW + 500, 0, START_MS, b"", atomic.integer(99))
    effects = one.receive(one.peers[0], Promise(prepare.id, [elsewhere(earlier, b"", NOW, theirs)]))
    assert sent(Accept, effects) == {}
    assert reply(effects).code == FailedCode.REGROUP


@pytest.mark.slow
def test_a_caller_whose_clock_is_behind_is_served_after_a_takeover():
    for lost in range(3):
        with Ring(3) as ring:
            for _ in range(MORE):
                ring[lost - 1].atomic("calls").incr("ada")
            ring.crash(lost)
            ring.advance(3)
            client = ring.client()
            client.session.machine.clock.jump(-30_000)
            assert client.atomic("calls").incr("ada") == MORE + 1


def dated(number, **fields):
    return increment(1, token=atomic.dated_token(START_MS, number.to_bytes(6)), **fields)


def after_a_crowded_out_repetition():
    one = Coordinator()
    one.put(dated(0, again=True))
    for number in range(REQUESTS_KEPT):
        one.put(increment(1, token=atomic.dated_token(START_MS + 1, number.to_bytes(6))))
    return one


def test_a_suspect_attempt_is_applied_only_when_its_sender_sends_it_again():
    one = after_a_crowded_out_repetition()
    assert reply(one.ask(dated(1))).code == FailedCode.REGROUP
    assert atomic.integer_in(one.put(dated(1)).content) == REQUESTS_KEPT + 2


def test_a_repetition_ends_the_trust_in_the_next_copy():
    one = after_a_crowded_out_repetition()
    assert reply(one.ask(dated(1))).code == FailedCode.REGROUP
    assert reply(one.ask(dated(1, again=True))).code == FailedCode.INDETERMINATE
    assert reply(one.ask(dated(1))).code == FailedCode.REGROUP


@pytest.mark.slow
def test_a_batch_leaves_a_suspect_call_and_the_later_ones_of_its_key_to_their_sender():
    one = after_a_crowded_out_repetition()
    later = increment(1, token=atomic.dated_token(START_MS + 2, bytes(6)))
    batch = AtomicBatch(0, 0, 5_000, [one.name_] * 2, [encode_call(dated(0)), encode_call(later)])
    assert reply(one.step(e.Request(2, batch))).outcomes == [ALONE, ALONE]


def test_an_own_proposal_that_a_rival_may_have_applied_and_forgotten_is_uncertain():
    one = Coordinator()
    one.put(dated(0))
    proposal = sent(Accept, one.ask(dated(1)))[one.peers[0]]
    one.durable()
    rival = atomic.next_ballot(1, proposal.ballot, OTHER)
    one.receive(one.peers[0], Nack(proposal.id, rival))
    prepare = prepare_in(one.after(RIVAL_SECONDS))
    one.durable()
    theirs = Register(rival, NOW + 500, 0, START_MS, b"", atomic.integer(99))
    found = Promise(prepare.id, [elsewhere(rival, b"", NOW + 500, theirs)])
    assert reply(one.receive(one.peers[0], found)).code == FailedCode.INDETERMINATE


def test_a_request_that_starts_again_in_its_ballot_counts_as_a_repetition():
    one = Coordinator()
    one.put(dated(0))
    one.ask(dated(1))
    one.node.pending.restart_coordinated()
    [operation] = one.node.pending.operations.values()
    assert operation.request.again


def test_the_oldest_question_is_forgotten(monkeypatch):
    monkeypatch.setattr(late_attempts, "ASKED_MAX", 1)
    late = LateAttempts(clock=None)
    late.ask(b"first", b"ballot")
    late.ask(b"second", b"ballot")
    assert [late.was_asked(token, b"ballot") for token in (b"first", b"second")] == [False, True]
    assert not late.was_asked(b"second", b"next ballot")

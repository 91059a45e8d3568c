"""Several requests for atomic keys at once, at a coordinator whose peers are played by hand."""

from __future__ import annotations

from typing import Any

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect
from dynamokv.records import record as records
from dynamokv.records.keys import atomic_name, partition_of
from dynamokv.wire import messages as m
from dynamokv.wire.messages import FailedCode, atomic
from dynamokv.wire.messages.atomic import (
    AcceptAll,
    AtomicBatch,
    AtomicBatchDone,
    AtomicDone,
    AtomicRequest,
    Nack,
    PrepareAll,
    decode_outcome,
    encode_call,
)
from tests.protocol.extensions.paxos.coordinating import OTHER, Coordinator, elsewhere
from tests.protocol.extensions.paxos.requests import delete, increment, read, write
from tests.protocol.single_node import SingleNode, failed, no_reply, only, reply, sent
from tests.ring.records import owned_by, renewed


class Together(Coordinator):
    """A coordinator with a key that it has written before."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        if options.get("count", 3) > 1:
            self.put()

    def ask_all(self, *requests: AtomicRequest, names: list[bytes] | None = None) -> list[Effect]:
        """The application asks all of this in one round."""
        names = names or [self.name_] * len(requests)
        batch = AtomicBatch(0, 0, 1_000, names, list(map(encode_call, requests)))
        return self.step(e.Request(1, batch))


def outcomes(effects: list[Effect]) -> list[AtomicDone]:
    done = reply(effects)
    assert isinstance(done, AtomicBatchDone)
    return [decode_outcome(0, outcome) for outcome in done.outcomes]


def test_writes_of_one_round_are_one_proposal() -> None:
    """Each one builds on those before it."""
    one = Together()
    one.put(write(atomic.integer(5)))
    proposals = sent(AcceptAll, one.ask_all(increment(1), increment(2)))
    assert set(proposals) == set(one.peers)
    proposal = proposals[one.peers[0]]
    assert proposal.keys == [one.key]
    assert no_reply(one.accept(proposal.id))
    done = outcomes(one.durable())
    assert [atomic.integer_in(it.content) for it in done] == [6, 8]
    assert one.held().content == atomic.integer(8)


def test_an_owner_that_sends_a_nack_has_not_accepted_the_batch() -> None:
    """Through a relay, the proposal of one key arrives as an ``Accept``, with its answers."""
    one = Together()
    proposal = sent(AcceptAll, one.ask_all(write(), write()))[one.peers[0]]
    one.durable()
    outbid = Nack(proposal.id, atomic.ballot_of(1, 9, OTHER))
    assert no_reply(one.receive(one.peers[0], outbid))
    assert reply(one.receive(one.peers[1], outbid)).code == FailedCode.REPEAT


def test_reads_of_one_round_are_one_prepare() -> None:
    one = Together()
    prepare = only(PrepareAll, one.ask_all(read(), read()))
    done = outcomes(one.agree(prepare.id))
    assert [it.content for it in done] == [b"\0value"] * 2
    assert sent(AcceptAll, one.last) == {}


@pytest.mark.parametrize("request_", [read(), write()])
def test_large_records_cut_the_answer_to_reads_and_split_writes(request_: AtomicRequest) -> None:
    one = Together()
    one.state.load.large_records.bytes_max = 1
    batch = AtomicBatch(
        7, one.state.ring.version, 1_000, [one.name_, atomic_name(b"", b"other")], []
    )
    effects = one.receive(one.peers[0], batch._replace(calls=[encode_call(request_)] * 2))
    if request_.action == atomic.READ:
        effects = one.agree(only(PrepareAll, effects).id)
        [outcome] = only(AtomicBatchDone, effects).outcomes
        assert decode_outcome(0, outcome).content == b"\0value"
    else:
        assert only(m.Failed, effects).code == FailedCode.REGROUP


def test_a_retry_in_a_batch_is_not_applied_twice() -> None:
    one = Together()
    one.put(write(atomic.integer(5)))
    one.put(first := increment(1))
    calls = [atomic.as_retry(encode_call(it)) for it in (first, increment(10))]
    effects = one.step(e.Request(1, AtomicBatch(0, 0, 1_000, [one.name_] * 2, calls)))
    proposal = sent(AcceptAll, one.agree(only(PrepareAll, effects).id))[one.peers[0]]
    one.accept(proposal.id)
    assert [atomic.integer_in(it.content) for it in outcomes(one.durable())] == [6, 16]


def test_what_does_nothing_is_confirmed_first() -> None:
    """The coordinator may be one no more."""
    one = Together()
    prepare = only(PrepareAll, one.ask_all(write(expected=0), write(b"\0next")))
    proposals = sent(AcceptAll, one.agree(prepare.id))
    one.durable()
    first, second = outcomes(one.accept(proposals[one.peers[0]].id))
    assert (first.applied, second.applied) == (False, True)


@pytest.mark.slow
def test_a_read_after_a_write_of_the_same_round_shows_it() -> None:
    one = Together()
    prepare = only(PrepareAll, one.ask_all(write(b"\0next"), read()))
    proposal = sent(AcceptAll, one.agree(prepare.id))[one.peers[0]]
    one.durable()
    assert [it.content for it in outcomes(one.accept(proposal.id))] == [b"\0next"] * 2


def test_what_was_proposed_meanwhile_is_decided_before_it_is_shown() -> None:
    """Another request of this node has written the key since the prepare. Its value may be on this
    node only."""
    one = Together()
    prepare = only(PrepareAll, one.ask_all(write(expected=0)))
    one.ask(write(b"\0next"))
    one.durable()
    proposal = sent(AcceptAll, one.agree(prepare.id))[one.peers[0]]
    one.durable()
    (done,) = outcomes(one.accept(proposal.id))
    assert done.content == b"\0next"


def test_a_tombstone_that_is_collected_meanwhile_is_not_proposed() -> None:
    """An empty row was stored in its place, which is no valid record."""
    one = Together()
    one.put(delete())
    prepare = only(PrepareAll, one.ask_all(write(expected=5)))
    del one.store.rows[one.key]
    assert [it.applied for it in outcomes(one.agree(prepare.id))] == [False]
    one.durable()
    assert one.key not in one.store.rows


def test_a_call_that_does_not_fit_the_value_is_left_out() -> None:
    """By itself, it gets the error that explains it. The later calls of its key wait for that."""
    one = Together()
    proposal = sent(AcceptAll, one.ask_all(write(), increment(1), write()))[one.peers[0]]
    one.accept(proposal.id)
    done = reply(one.durable())
    assert [bool(outcome) for outcome in done.outcomes] == [True, False, False]


def test_alone_a_node_decides() -> None:
    one = Together(count=1)
    assert failed(one.ask_all(delete())) == FailedCode.REGROUP, "no ballot is promised yet"
    one.ask(write())
    one.durable()
    one.durable()
    assert outcomes(one.ask_all(read()))[0].content == b"\0value"


# --- trouble: each call is repeated by itself -----------------------------------------------------


def test_a_key_without_a_promised_ballot_is_left_to_a_single_request() -> None:
    one = Coordinator()
    batch = AtomicBatch(0, 0, 1_000, [one.name_], [encode_call(write())])
    assert failed(one.step(e.Request(1, batch))) == FailedCode.REGROUP


def test_an_owner_that_holds_something_else_stops_a_read() -> None:
    one = Together()
    effects = one.ask_all(write(expected=0))
    prepare = only(PrepareAll, effects)
    ((first, _),) = sent(PrepareAll, effects).items()
    refused = m.Refused(prepare.id, m.RefusedReason.DIFFERS, "")
    ((second, _),) = sent(PrepareAll, one.receive(first, refused)).items()
    assert {first, second} == set(one.peers)
    assert failed(one.receive(second, refused)) == FailedCode.REGROUP


def test_a_late_owner_is_not_waited_for() -> None:
    one = Together()
    ((first, prepare),) = sent(PrepareAll, one.ask_all(write(expected=0))).items()
    ((second, _),) = sent(PrepareAll, one.after(one.state.load.hedging.delay)).items()
    assert first != second
    assert outcomes(one.receive(second, m.DigestMatch(prepare.id)))


def test_a_proposal_without_a_majority_may_take_effect() -> None:
    one = Together()
    proposal = sent(AcceptAll, one.ask_all(write()))[one.peers[0]]
    refused = m.Refused(proposal.id, m.RefusedReason.DIFFERS, "")
    assert no_reply(one.receive(one.peers[0], refused))
    assert failed(one.receive(one.peers[1], refused)) == FailedCode.REPEAT


def test_a_disk_that_refuses_a_proposal() -> None:
    one = Together()
    one.ask_all(write())
    assert failed(one.durable(failing="full")) == FailedCode.REPEAT


def test_no_answer_in_time() -> None:
    one = Together()
    one.ask_all(write())
    assert failed(one.after(1.0)) == FailedCode.REPEAT


def test_an_owner_is_lost_during_a_prepare() -> None:
    """The other one is asked instead."""
    one = Together()
    ((first, _),) = sent(PrepareAll, one.ask_all(read())).items()
    ((second, prepare),) = sent(PrepareAll, one.step(e.PeerDown(first))).items()
    assert first != second
    assert outcomes(one.receive(second, m.DigestMatch(prepare.id)))


def test_too_few_owners_to_ask() -> None:
    one = Together()
    for peer in one.peers:
        one.step(e.PeerDown(peer))
    assert failed(one.ask_all(write())) == FailedCode.REGROUP
    assert failed(one.ask_all(read())) == FailedCode.REPEAT


def test_one_owner_down_is_noted() -> None:
    """It lacks what is written now, and no hint brings it."""
    one = Together()
    one.step(e.PeerDown(one.peers[0]))
    proposals = sent(AcceptAll, one.ask_all(write()))
    assert set(proposals) == {one.peers[1]}
    assert partition_of(one.key) in one.state.hints.unhinted


def test_an_unreadable_key() -> None:
    one = Together()
    prepare = only(PrepareAll, one.ask_all(write(expected=0)))
    one.store.disk.quarantines = False
    one.store.disk.damaged.add(one.key)
    assert failed(one.agree(prepare.id)) == FailedCode.REGROUP
    assert failed(one.ask_all(write())) == FailedCode.REGROUP


def test_another_coordinator_has_the_ballot() -> None:
    one = Together()
    rival = atomic.ballot_of(1, 9, OTHER)
    one.state.acceptor.promise(partition_of(one.key), rival)
    assert failed(one.ask_all(write(), read())) == FailedCode.REGROUP


def test_a_copy_of_a_later_ballot_arrives_during_a_prepare() -> None:
    one = Together()
    prepare = only(PrepareAll, one.ask_all(write(expected=0)))
    one.store.disk.rows[one.key] = elsewhere(atomic.ballot_of(1, 9, OTHER), b"\0theirs")
    assert failed(one.agree(prepare.id)) == FailedCode.REGROUP


def test_a_promise_between_the_steps() -> None:
    one = Together()
    prepare = only(PrepareAll, one.ask_all(read(), write()))
    one.state.acceptor.promise(partition_of(one.key), atomic.ballot_of(1, 9, OTHER))
    assert failed(one.agree(prepare.id)) == FailedCode.REGROUP


def test_the_keys_move_meanwhile() -> None:
    one = Together()
    prepare = only(PrepareAll, one.ask_all(write(expected=0)))
    effects = one.refresh(one.peers[0], prepare.id, renewed(one.topology))
    assert failed(effects) == FailedCode.REGROUP


def test_a_node_that_owns_no_copy() -> None:
    one = Together()
    one.learn(owned_by(one.topology, *one.peers))
    message = AtomicBatch(5, one.state.ring.version, 1_000, [one.name_], [encode_call(read())])
    answered = only(m.Failed, one.receive(b"client", message))
    assert answered.code == FailedCode.REGROUP


def test_a_forwarded_batch_whose_coordinator_is_lost() -> None:
    """Its calls may have been applied."""
    lone = SingleNode(5)
    names = (atomic_name(b"", b"%d" % number) for number in range(99))
    owners = lone.state.ring.owners
    name = next(
        n for n in names if lone.me not in owners[partition_of(lone.state.ring.locate(n)[0])]
    )
    batch = AtomicBatch(0, 0, 1_000, [name, name], [encode_call(increment(1))] * 2)
    ((owner, _),) = sent(AtomicBatch, lone.step(e.Request(1, batch))).items()
    assert failed(lone.step(e.PeerDown(owner))) == FailedCode.REPEAT


# --- at the other owners --------------------------------------------------------------------------


@pytest.mark.parametrize(
    "fields", [{"digests": [1]}, {"digests": []}, {"ballots": [atomic.ballot_of(1, 0, OTHER)]}]
)
def test_an_owner_confirms_only_what_it_has(fields: dict[str, Any]) -> None:
    one = Together()
    ballot = one.state.acceptor.durable[partition_of(one.key)]
    digest = records.digest(one.store.newest(one.key) or b"")
    prepare = PrepareAll(7, one.state.ring.version, 1_000, [ballot], [one.key], [digest])
    assert only(m.DigestMatch, one.receive(one.peers[0], prepare)) == m.DigestMatch(7)
    other = one.receive(one.peers[0], prepare._replace(**fields))
    assert only(m.Refused, other).reason == m.RefusedReason.DIFFERS
    one.store.disk.quarantines = False
    one.store.disk.damaged.add(one.key)
    assert only(m.Refused, one.receive(one.peers[0], prepare)).reason == m.RefusedReason.DIFFERS


def test_an_owner_accepts_no_lower_ballot_for_any_key() -> None:
    one = Together()
    ballot, version = one.state.acceptor.durable[partition_of(one.key)], one.state.ring.version
    record = elsewhere(ballot, b"\0theirs")
    proposal = AcceptAll(8, version, 1_000, [ballot], [one.key], [record])
    one.receive(one.peers[0], proposal)
    assert only(m.Siblings, one.durable()).id == 8
    lower = proposal._replace(ballots=[atomic.ballot_of(0, 0, OTHER)])
    assert only(m.Refused, one.receive(one.peers[0], lower)).reason == m.RefusedReason.DIFFERS

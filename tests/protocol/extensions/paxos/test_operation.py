"""One request for an atomic key, at its coordinator, whose peers are played by hand."""

from __future__ import annotations

from functools import partial

import pytest

from dynamokv.causality.hlc import time_at
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.extensions.paxos import dispatch
from dynamokv.protocol.extensions.paxos.decision import REQUESTS_KEPT
from dynamokv.protocol.extensions.paxos.operation import RIVAL_SECONDS
from dynamokv.records import record as records
from dynamokv.records.keys import atomic_name, partition_of
from dynamokv.records.registers import Register, latest
from dynamokv.wire import messages as m
from dynamokv.wire.messages import FailedCode, RefusedReason, atomic
from dynamokv.wire.messages.atomic import Accept, AtomicDone, AtomicRequest, Nack, Prepare, Promise
from tests.protocol.extensions.paxos.coordinating import (
    OTHER,
    Coordinator,
    done_in,
    elsewhere,
    prepare_in,
)
from tests.protocol.extensions.paxos.requests import atomic_request, delete, increment, read, write
from tests.protocol.membership.changing_ring import SECONDS, ChangingRing
from tests.protocol.single_node import ELSE, NOW, SingleNode, failed, no_reply, of, record, sent
from tests.ring.records import owned_by, renewed

# --- the usual way --------------------------------------------------------------------------------


def test_the_first_write_prepares_the_key_and_later_ones_do_not() -> None:
    one = Coordinator()
    assert one.put().applied
    effects = one.ask(write(b"\0next"))
    assert sent(Prepare, effects) == {}
    assert set(sent(Accept, effects)) == set(one.peers)


def test_a_prepare_counts_when_the_own_promise_is_durable() -> None:
    """A node that forgot it could help another coordinator to write."""
    one = Coordinator()
    prepare = prepare_in(one.ask(write()))
    assert no_reply(one.agree(prepare.id))
    assert sent(Accept, one.last) == {}
    assert sent(Accept, one.durable()) != {}


def test_a_write_is_acknowledged_when_it_is_durable_here_and_elsewhere() -> None:
    one = Coordinator()
    one.put()
    proposal = sent(Accept, one.ask(write()))[one.peers[0]]
    assert no_reply(one.accept(proposal.id))
    assert done_in(one.durable()).applied


def test_a_read_is_one_round_without_a_write() -> None:
    one = Coordinator()
    version = one.put().version
    prepare = prepare_in(one.ask(read()))
    assert done_in(one.agree(prepare.id)) == AtomicDone(1, True, version, b"\0value", 0)


def test_a_key_without_a_record_is_absent() -> None:
    one = Coordinator()
    prepare = prepare_in(one.ask(read()))
    one.durable()
    assert done_in(one.agree(prepare.id)) == AtomicDone(1, False, 0, b"", 0)


def test_what_does_nothing_is_confirmed_like_a_read() -> None:
    """The coordinator may be one no more."""
    one = Coordinator()
    one.put()
    effects = one.ask(write(expected=0))
    prepare = prepare_in(effects)
    assert not done_in(one.agree(prepare.id)).applied


def test_the_end_of_a_value_is_decided_before_it_is_told() -> None:
    """The clocks of other owners may say something else."""
    one = Coordinator()
    one.put(write(ttl_ms=500))
    one.wait(0.6)
    prepare = prepare_in(one.ask(read()))
    proposal = sent(Accept, one.agree(prepare.id))[one.peers[0]]
    one.durable()
    assert not done_in(one.accept(proposal.id)).applied


def test_alone_a_node_decides() -> None:
    one = Coordinator(count=1)
    assert no_reply(one.ask(increment(1)))
    one.durable()
    assert done_in(one.last or one.durable()).content == atomic.integer(1)


# --- what others hold -----------------------------------------------------------------------------


def test_what_is_found_is_proposed_again_before_it_is_shown() -> None:
    one = Coordinator()
    prepare = prepare_in(one.ask(read()))
    one.durable()
    older = atomic.ballot_of(1, 0, OTHER)
    effects = one.receive(one.peers[0], Promise(prepare.id, [elsewhere(older, b"\0theirs")]))
    proposal = sent(Accept, effects)[one.peers[1]]
    register = latest(proposal.records[0])
    assert register is not None
    assert (register.ballot, register.version, register.content) == (
        prepare.ballot,
        NOW,
        b"\0theirs",
    )
    one.durable()
    assert done_in(one.accept(proposal.id)).version == NOW


def test_a_value_that_an_owner_lacks_is_proposed_again_as_it_is() -> None:
    one = Coordinator()
    one.put()
    prepare = prepare_in(one.ask(read()))
    proposal = sent(Accept, one.receive(one.peers[1], Promise(prepare.id, [b""])))[one.peers[1]]
    assert proposal.records == [one.store.newest(one.key)]
    one.durable()
    assert done_in(one.accept(proposal.id, 1)).content == b"\0value"


def test_of_leftovers_the_highest_ballot_counts() -> None:
    low, high = (atomic.ballot_of(1, number, OTHER) for number in (1, 2))
    both = records.join_records(
        elsewhere(high, b"\0high"),
        record((OTHER, NOW + 9, Register(low, 1, 0, 0, b"", b"\0low").encode())),
    )
    register = latest(both)
    assert register is not None
    assert register.content == b"\0high"
    assert latest(record((ELSE, NOW, b"no register"))) is None
    assert latest(b"") is None


def test_a_damaged_answer_does_not_count() -> None:
    one = Coordinator()
    prepare = prepare_in(one.ask(read()))
    one.durable()
    assert no_reply(one.receive(one.peers[0], Promise(prepare.id, [b"damaged"])))
    assert done_in(one.agree(prepare.id, 1)) == AtomicDone(1, False, 0, b"", 0)


# --- rivals ---------------------------------------------------------------------------------------


def test_after_a_higher_ballot_the_first_owner_begins_again_with_one_above() -> None:
    one = Coordinator()
    prepare = prepare_in(one.ask(write()))
    rival = atomic.next_ballot(1, prepare.ballot, OTHER)
    assert no_reply(one.receive(one.peers[0], Nack(prepare.id, rival)))
    assert no_reply(one.agree(prepare.id, 1)), "an answer to the first attempt"
    again = prepare_in(one.after(RIVAL_SECONDS))
    assert again.ballot > rival


def test_a_record_of_a_higher_ballot_counts_like_a_rival() -> None:
    one = Coordinator()
    prepare = prepare_in(one.ask(write()))
    one.durable()
    rival = atomic.next_ballot(1, prepare.ballot, OTHER)
    one.receive(one.peers[0], Promise(prepare.id, [elsewhere(rival, b"\0theirs")]))
    assert prepare_in(one.after(RIVAL_SECONDS)).ballot > rival


def test_a_promise_to_another_ends_the_own_ballot() -> None:
    """This node is an owner like the others."""
    one = Coordinator()
    prepare = prepare_in(one.ask(write()))
    one.durable()
    rival = atomic.next_ballot(1, prepare.ballot, OTHER)
    theirs = Prepare(77, one.state.ring.version, 1_000, rival, [one.key], [0])
    one.receive(one.peers[1], theirs)
    assert sent(Accept, one.agree(prepare.id)) == {}
    assert prepare_in(one.after(RIVAL_SECONDS)).ballot > rival


def test_another_owner_leaves_the_request_to_the_first_one() -> None:
    one = Coordinator()
    names = (atomic_name(b"", b"%d" % number) for number in range(99))
    one.name_ = next(it for it in names if one.owners_of(it)[1] == one.me)
    one.key = one.state.ring.locate(one.name_)[0]
    request = write(names=[one.name_], id=5, version=one.state.ring.version)
    prepare = next(iter(sent(Prepare, one.receive(b"client", request)).values()))
    rival = atomic.next_ballot(1, prepare.ballot, OTHER)
    effects = one.receive(one.peers[0], Nack(prepare.id, rival))
    (answer,) = of(e.Send, effects)
    assert isinstance(answer.message, m.Failed)
    assert answer.message.code == FailedCode.REGROUP


# --- without a majority ---------------------------------------------------------------------------


def test_without_a_majority_nothing_is_begun() -> None:
    one = Coordinator(up=[])
    assert failed(one.ask(write())) == FailedCode.UNAVAILABLE
    assert of(e.Write, one.last) == []


def test_a_proposal_without_a_majority_is_uncertain() -> None:
    one = Coordinator()
    one.put()
    proposal = sent(Accept, one.ask(write()))[one.peers[0]]
    refused = m.Refused(proposal.id, RefusedReason.STORAGE, "full")
    one.durable()
    assert no_reply(one.receive(one.peers[0], refused))
    assert failed(one.receive(one.peers[1], refused)) == FailedCode.INDETERMINATE


def test_before_a_proposal_it_is_certain() -> None:
    one = Coordinator()
    one.put()
    for peer in one.peers:
        one.step(e.PeerDown(peer))
    assert failed(one.ask(delete())) == FailedCode.UNAVAILABLE
    assert failed(one.ask(read())) == FailedCode.UNAVAILABLE
    assert failed(one.ask(delete(again=True))) == FailedCode.INDETERMINATE


def test_the_third_owner_is_asked_when_an_answer_is_late_or_bad() -> None:
    for late in (True, False):
        one = Coordinator()
        one.put()
        ((asked, prepare),) = sent(Prepare, one.ask(read())).items()
        refused = m.Refused(prepare.id, RefusedReason.STORAGE, "damaged")
        effects = one.after(0.2) if late else one.receive(asked, refused)
        ((spare, again),) = sent(Prepare, effects).items()
        assert (spare != asked, again) == (True, prepare)
        assert done_in(one.agree(prepare.id, one.peers.index(spare))).applied


def test_a_lost_majority_ends_what_is_under_way() -> None:
    one = Coordinator()
    one.ask(write())
    one.durable()
    assert no_reply(one.step(e.PeerDown(one.peers[0])))
    assert failed(one.step(e.PeerDown(one.peers[1]))) == FailedCode.UNAVAILABLE


@pytest.mark.slow
def test_an_owner_that_misses_a_value_is_compared_later() -> None:
    one = Coordinator(up=[0])
    one.put()
    assert partition_of(one.key) in one.state.hints.unhinted


def test_at_the_deadline_it_ends() -> None:
    for request, code in ((read(), FailedCode.READ_FAILED), (write(), FailedCode.UNAVAILABLE)):
        one = Coordinator()
        one.ask(request)
        assert no_reply(one.after(4.9))
        assert failed(one.after(0.2)) == code


def test_the_own_disk_is_needed() -> None:
    one = Coordinator()
    one.ask(write())
    assert failed(one.durable(failing="full")) == FailedCode.UNAVAILABLE


def test_an_unreadable_key_is_left_to_the_other_owners() -> None:
    one = Coordinator()
    one.put()
    one.store.disk.quarantines = False
    one.store.disk.damaged.add(one.key)
    assert failed(one.ask(read())) == FailedCode.UNAVAILABLE
    one.store.disk.damaged.clear()
    one.state.trees.unreadable.clear()
    prepare = prepare_in(one.ask(read()))
    one.durable()
    one.store.disk.damaged.add(one.key)
    assert failed(one.agree(prepare.id)) == FailedCode.READ_FAILED


# --- requests that cannot be decided --------------------------------------------------------------


def test_a_request_that_does_not_fit_the_value() -> None:
    one = Coordinator()
    one.put()
    assert failed(one.ask(increment(1))) == FailedCode.USAGE


def test_a_repeated_request_that_may_have_been_applied() -> None:
    one = Coordinator()
    for _ in range(REQUESTS_KEPT + 1):
        one.put(increment(1))
    again = atomic_request(atomic.Action.WRITE, b"\0value", again=True)
    assert failed(one.ask(again)) == FailedCode.INDETERMINATE


def test_a_clock_ahead_does_not_stop_it() -> None:
    one = Coordinator()
    prepare = prepare_in(one.ask(write()))
    one.durable()
    ahead = elsewhere(atomic.ballot_of(1, 0, OTHER), b"\0theirs", NOW + time_at(3_600_000))
    proposal = sent(Accept, one.receive(one.peers[0], Promise(prepare.id, [ahead])))
    assert records.context_of(proposal[one.peers[0]].records[0])[ELSE] == NOW + time_at(3_600_000)


@pytest.mark.parametrize("up", [[0, 1], []])
def test_the_application_of_another_member_asks_the_first_owner(up: list[int]) -> None:
    lone = SingleNode(up=up)
    names = (atomic_name(b"", b"%d" % number) for number in range(99))
    owners = lone.state.ring.owners
    name = next(
        n for n in names if owners[partition_of(lone.state.ring.locate(n)[0])][0] != lone.me
    )
    effects = lone.step(e.Request(1, write(names=[name])))
    first = owners[partition_of(lone.state.ring.locate(name)[0])][0]
    if up:
        assert set(sent(AtomicRequest, effects)) == {first}
    else:
        assert failed(effects) == FailedCode.UNAVAILABLE


def test_a_busy_first_owner_keeps_its_ballot() -> None:
    """Another coordinator would have to prepare the key, and then the first one again."""
    lone = SingleNode(5)
    names = (atomic_name(b"", b"%d" % number) for number in range(99))
    owners = lone.state.ring.owners
    name = next(
        n for n in names if lone.me not in owners[partition_of(lone.state.ring.locate(n)[0])]
    )
    ((first, request),) = sent(AtomicRequest, lone.step(e.Request(1, write(names=[name])))).items()
    busy = m.Failed(request.id, FailedCode.OVERLOADED, 0, 0, [], "busy")
    assert failed(lone.receive(first, busy)) == FailedCode.OVERLOADED


def test_a_request_whose_coordinator_is_lost_is_applied_once() -> None:
    """The next owner recognises it. If there is none left, its outcome is unknown."""
    lone = SingleNode(5)
    names = (atomic_name(b"", b"%d" % number) for number in range(99))
    owners = lone.state.ring.owners
    name = next(
        n for n in names if lone.me not in owners[partition_of(lone.state.ring.locate(n)[0])]
    )
    effects = lone.step(e.Request(1, write(names=[name])))
    for again in (False, True, True):
        ((owner, request),) = sent(AtomicRequest, effects).items()
        assert request.again is again
        effects = lone.step(e.PeerDown(owner))
    assert failed(effects) == FailedCode.INDETERMINATE


def test_a_request_that_arrives_twice_is_served_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """One that did nothing might do something the second time."""
    monkeypatch.setattr(dispatch, "SEEN_MAX", 2)
    one = Coordinator()
    requests = [read(names=[one.name_], id=id, version=one.state.ring.version) for id in (5, 6, 7)]
    assert [bool(sent(Prepare, one.receive(b"client", it))) for it in requests] == [True] * 3
    assert [one.receive(b"client", it) for it in requests] == [[]] * 3


def test_an_owner_whose_disk_refuses_writes_takes_no_request() -> None:
    one = Coordinator()
    one.state.health.on_disk(takes_writes=False)
    request = write(names=[one.name_], id=5, version=one.state.ring.version)
    (answer,) = of(e.Send, one.receive(b"client", request))
    assert isinstance(answer.message, m.Refused)
    assert answer.message.reason == RefusedReason.NOT_READY


# --- The owners of an atomic key change while a request is under way.


def test_a_proposal_that_starts_again_is_recognised() -> None:
    """The owners changed while it was under way. It is applied once."""
    one = Coordinator()
    one.put(increment(1))
    proposal = sent(Accept, one.ask(increment(1)))[one.peers[0]]
    one.durable()
    effects = one.refresh(one.peers[0], proposal.id, renewed(one.topology))
    prepare = prepare_in(effects)
    one.durable()
    again = sent(Accept, one.agree(prepare.id))[one.peers[0]]
    one.durable()
    assert done_in(one.accept(again.id)).content == atomic.integer(2)
    assert one.held().content == atomic.integer(2)


def test_a_large_record_is_charged_until_the_last_round_has_ended() -> None:
    one = Coordinator()
    one.put(write(bytes(70_000)))
    large = one.state.load.large_records
    proposal = sent(Accept, one.ask(write()))[one.peers[0]]
    one.durable()
    prepare = prepare_in(one.refresh(one.peers[0], proposal.id, renewed(one.topology)))
    assert [*large.held] == [prepare.id] != [proposal.id]
    one.durable()
    again = sent(Accept, one.agree(prepare.id))[one.peers[0]]
    one.durable()
    assert done_in(one.accept(again.id)).applied
    assert not large.held


def test_while_a_key_moves_old_and_new_owners_decide() -> None:
    """Each group alone could decide something else: those that have not heard of the move, and
    those for which it has ended."""
    one = Coordinator(count=5)
    old = [owner for owner in one.owners_of(one.name_) if owner != one.me]
    new = [peer for peer in one.peers if peer not in old]
    partition = partition_of(one.key)
    targets = {partition: (one.me, *new)}
    one.learn(one.topology.begun(targets).joint([partition]))
    prepares = sent(Prepare, one.ask(write()))
    one.durable()
    asked_of_old, asked_of_new = ([it for it in prepares if it in group] for group in (old, new))
    id = next(iter(prepares.values())).id
    assert sent(Accept, one.receive(asked_of_old[0], m.DigestMatch(id))) == {}
    proposals = sent(Accept, one.receive(asked_of_new[0], m.DigestMatch(id)))
    assert set(proposals) == {*old, *new}
    one.durable()
    id = proposals[old[0]].id
    assert [no_reply(one.receive(owner, m.Replicated(id))) for owner in old] == [True, True]
    assert done_in(one.receive(new[0], m.Replicated(id))).applied


def test_one_that_lost_the_key_hands_the_request_back() -> None:
    for proposed, code in ((False, FailedCode.REGROUP), (True, FailedCode.REPEAT)):
        one = Coordinator()
        if proposed:
            one.put()
        one.ask(write())
        id = next(iter(of(e.Send, one.last))).message.id
        effects = one.refresh(one.peers[0], id, owned_by(one.topology, *one.peers))
        assert failed(effects) == code


@pytest.mark.slow
@pytest.mark.unmeasured
def test_writes_go_on_while_a_second_member_copies_its_share() -> None:
    """It was the first owner of some keys before it had all its partitions, and refused to
    coordinate them. With no third owner to ask, their writes failed until the copy had ended."""
    ring = ChangingRing(1)
    (first,), early = ring.members, 0
    newcomer = ring.start("n2", background_bytes_per_second=100_000)
    for turn in range(3000):
        if newcomer.ready:
            break
        early += newcomer.state.ring.topology is not None and newcomer.state.ring.owns_data
        ticket = first.request(write(names=[atomic_name(b"", f"key {turn}".encode())]))
        ring.cluster.run_until(partial(first.replies.__contains__, ticket), SECONDS)
        assert type(first.replies[ticket]) is not m.Failed, first.replies[ticket]
        ring.cluster.run(0.005)
    assert newcomer.ready
    assert early


@pytest.mark.parametrize("request_", [read(), write(expected=1)], ids=["read", "refused write"])
def test_a_coordinator_that_has_left_during_its_prepare_does_not_answer_from_its_store(request_):
    """It had deleted its copy of the partition, and told the caller that the key had no value."""
    lone = Coordinator()
    lone.put()
    lone.ask(request_)
    prepare = lone.prepare()
    lone.learn(owned_by(lone.topology, *lone.peers))
    del lone.store.rows[lone.key]
    assert failed(lone.agree(prepare.id)) == m.FailedCode.REGROUP

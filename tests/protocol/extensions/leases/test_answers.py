"""No answer leaves while a holder could still show something older."""

from math import inf

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.extensions.leases.term import MARGIN
from dynamokv.records.keys import BARRIER_BUCKET, LEASE_BUCKET, atomic_name, name_of, partition_of
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import Accept, AcceptAll, Nack, Prepare, PrepareAll, encode_call
from dynamokv.wire.messages.read_leases import (
    CopiesDropped,
    DropCopies,
    Invalidate,
    LeaseGranted,
    LeaseReturned,
    WritesSettled,
)
from tests.protocol.extensions.leases.leasing import (
    NEW,
    RUN,
    TERM,
    Leasing,
    digests,
    holding,
    replies,
)
from tests.protocol.extensions.paxos.requests import hold, read, write
from tests.protocol.single_node import CLIENT, NAME, failed, only, put_request, sent


@pytest.fixture(params=[True, False], ids=["fast path", "general"])
def lone(request):
    """Its second peer holds a lease."""
    lone = Leasing(fast_path=request.param)
    lone.other, lone.holder_id = lone.peers
    lone.lease_to(lone.holder_id)
    return lone


def test_a_write_waits_for_the_holder_and_for_nobody_else(lone):
    id, effects = lone.write(lone.other)
    assert effects == lone.receive(lone.other, m.Replicated(id)) == []
    assert replies(lone.receive(lone.holder_id, m.Replicated(id)))
    assert replies(lone.write(lone.holder_id)[1])
    assert (lone.state.counters["held_answers"], lone.node.pending.operations) == (1, {})


def test_a_write_whose_own_disk_is_last_waits_too(lone):
    id = sent(m.Replicate, lone.step(e.Request(1, put_request())))[lone.other].id
    lone.receive(lone.other, m.Replicated(id))
    assert not replies(lone.durable())
    assert replies(lone.receive(lone.holder_id, m.Replicated(id)))


def test_a_lease_that_was_granted_during_the_write_counts(lone):
    id, _ = lone.write()
    lone.lease_to(lone.other)
    assert not replies(lone.receive(lone.holder_id, m.Replicated(id)))


def test_a_write_waits_for_each_holder():
    lone = Leasing(count=5, n=5)
    for peer in lone.peers:
        lone.lease_to(peer)
    id, _ = lone.write(*lone.peers[:2], names=[NAME, name_of(b"", b"another")])
    answered = [bool(replies(lone.receive(peer, m.Replicated(id)))) for peer in lone.peers[2:]]
    assert answered == [False, True]


def test_a_write_that_no_quorum_read_has_to_see_does_not_wait(lone):
    assert replies(lone.write(level=Consistency.ONE)[1])


def test_of_two_owners_one_is_enough_for_a_quorum_read_to_see_a_write():
    lone = Leasing(count=2, n=2)
    lone.lease_to(lone.peers[0])
    assert not replies(lone.write(level=Consistency.ONE)[1])


def test_a_silent_holder_is_asked_then_not_renewed_and_then_outwaited(lone):
    lone.write(lone.other)
    assert lone.node.next_deadline() <= lone.state.clock.monotonic() + 0.02
    drop = only(DropCopies, lone.after(0.021))
    assert (drop.keys, drop.record_digests) == ([lone.row], digests(lone.store.rows[lone.row]))
    assert only(LeaseGranted, lone.lease_to(lone.holder_id))
    lone.wait(0.04)
    assert lone.lease_to(lone.holder_id) == []
    effects = lone.after(TERM * MARGIN - 0.041)
    assert (replies(effects), sent(DropCopies, effects)) == ([], {})
    assert type(*replies(lone.after(0.002))) is m.PutDone
    assert lone.state.counters["lease_waits"] == 1
    assert replies(lone.write(lone.other)[1]), "only once"


def test_an_answer_is_given_if_a_later_one_has_seen_the_end_of_the_lease_first(lone):
    """It waited until its timeout, while the timer was due again and again."""
    lone.write(lone.other)
    lone.wait(TERM * MARGIN)
    assert replies(lone.write(lone.other, ticket=2)[1])
    assert type(*replies(lone.after(0))) is m.PutDone
    assert lone.state.leases.answers.due > lone.state.clock.monotonic()


def test_a_call_that_was_given_up_gets_no_answer(lone):
    ids = [lone.write(lone.other, ticket=ticket)[0] for ticket in (1, 2)]
    lone.step(e.Forget(1))
    answered = [bool(replies(lone.receive(lone.holder_id, m.Replicated(id)))) for id in ids]
    assert answered == [False, True]


def test_a_holder_that_refuses_the_write_is_asked_to_drop_its_copy(lone):
    id, _ = lone.write(lone.other)
    refusal = m.Refused(id, m.RefusedReason.STORAGE, "the disk is full")
    assert only(DropCopies, lone.receive(lone.holder_id, refusal)).id == id
    assert lone.receive(lone.holder_id, refusal) == []
    assert replies(lone.receive(lone.holder_id, CopiesDropped(id)))
    assert lone.receive(lone.holder_id, CopiesDropped(id)) == []


def test_a_holder_whose_connection_is_lost_still_counts(lone):
    """Its workers go on reading."""
    lone.step(e.PeerDown(lone.holder_id))
    assert not replies(lone.write(lone.other)[1])


def test_a_write_whose_time_is_over_first_is_indeterminate_and_ends_the_lease(lone):
    for _ in range(2):
        lone.write(lone.other, budget_ms=30)
        assert failed(lone.after(0.03)) == m.FailedCode.INDETERMINATE
    assert not sent(LeaseGranted, lone.lease_to(lone.holder_id))
    assert lone.state.counters["lease_pauses"] == 1


def test_a_member_that_closes_waits_for_the_held_answers_of_clients(lone):
    id = sent(m.Replicate, lone.receive(CLIENT, put_request(id=3)))[lone.other].id
    lone.durable()
    lone.receive(lone.other, m.Replicated(id))
    assert not lone.node.request_drain.poll_done()
    assert set(sent(m.PutDone, lone.receive(lone.holder_id, LeaseReturned(RUN, 9)))) == {CLIENT}
    assert lone.node.request_drain.poll_done()


def test_a_barrier_makes_all_holders_drop_all_copies():
    """The worker then acknowledges a write of another key, whose coordinator was lost."""
    lone = holding()
    for peer in lone.peers:
        lone.lease_to(peer)
    id, effects = lone.write(lone.peers[0], names=[name_of(BARRIER_BUCKET, b"0")])
    assert sent(DropCopies, effects) == dict.fromkeys(lone.peers, DropCopies(id, [], []))
    assert not lone.has_copy()
    lone.receive(lone.peers[0], CopiesDropped(id))
    assert not replies(lone.receive(lone.peers[1], m.Replicated(id)))
    assert replies(lone.receive(lone.peers[1], CopiesDropped(id)))


# --- notices


def notices(lone):
    """Those that go with the holder's next grant."""
    return sent(WritesSettled, lone.lease_to(lone.holder_id))


def test_an_ordinary_write_needs_no_notice(lone):
    assert replies(lone.write(lone.holder_id)[1])
    assert notices(lone) == {}


@pytest.mark.parametrize("is_read_here", [True, False])
def test_the_notice_of_a_key_in_use_goes_with_the_next_write(is_read_here):
    lone = holding()
    lone.put()
    if is_read_here:
        lone.read_atomic()
    holder = lone.holder_id = lone.peers[0]
    lone.lease_to(holder)
    lone.put()
    notice = {holder: WritesSettled(RUN, [lone.key], digests(lone.store.rows[lone.key]))}
    with_write = sent(WritesSettled, lone.receive(CLIENT, put_request(id=9)))
    assert (with_write, notices(lone)) == ((notice, {}) if is_read_here else ({}, notice))


def test_a_confirmed_write_needs_no_timer(lone):
    for id, _ in [lone.write(lone.other) for _ in range(2)]:
        assert lone.state.leases.answers.due < inf
        lone.receive(lone.holder_id, m.Replicated(id))
    assert lone.state.leases.answers.due == inf


def test_holders_are_told_of_writes_in_one_notice():
    lone = Leasing()
    lone.holder_id = lone.peers[0]
    lone.lease_to(lone.holder_id)
    names = (atomic_name(b"", b"%d" % number) for number in range(99))
    for name in [it for it in names if lone.owners_of(it)[0] == lone.me][:2]:
        lone.name_ = name
        lone.put()
    told = sent(WritesSettled, lone.lease_to(lone.holder_id)).values()
    assert ([len(it.keys) for it in told], notices(lone)) == ([2], {})
    assert all(it.record_digests == digests(*map(lone.store.rows.get, it.keys)) for it in told)


@pytest.mark.parametrize(("calls", "told"), [([hold(), hold()], []), ([hold(), write()], [2])])
def test_holders_are_not_told_of_a_batch_that_only_holds_keys(calls, told):
    lone = Leasing()
    lone.holder_id = lone.peers[0]
    names = (atomic_name(b"", b"%d" % number) for number in range(99))
    names = [it for it in names if lone.owners_of(it)[0] == lone.me][:2]
    for lone.name_ in names:
        lone.put(write(token=b"an earlier write"))
    lone.lease_to(lone.holder_id)
    effects = lone.step(e.Request(1, m.AtomicBatch(0, 0, 5000, names, [*map(encode_call, calls)])))
    lone.durable()
    assert replies(lone.accept(sent(AcceptAll, effects)[lone.holder_id].id))
    assert [len(it.keys) for it in notices(lone).values()] == told


# --- atomic keys


@pytest.fixture
def written():
    """It has written its atomic key, and then granted a lease to its second peer."""
    lone = Leasing()
    lone.put()
    lone.other, lone.holder_id = lone.peers
    lone.lease_to(lone.holder_id)
    return lone


def test_an_atomic_write_waits_for_the_holder(written):
    id = sent(Accept, written.ask(write()))[written.other].id
    written.durable()
    assert written.accept(id) == []
    assert only(DropCopies, written.receive(written.holder_id, Nack(id, b"\xff" * 24)))
    assert replies(written.receive(written.holder_id, CopiesDropped(id)))
    assert notices(written)[written.holder_id].keys == [written.key]


@pytest.mark.parametrize(("again", "kind"), [(False, PrepareAll), (True, Prepare)])
def test_an_atomic_read_asks_the_holder_at_once_and_waits_for_it(written, again, kind):
    prepares = sent(kind, written.step(e.Request(1, read(names=[written.name_], again=again))))
    id = prepares[written.holder_id].id
    assert written.agree(id) == []
    assert replies(written.agree(id, peer=1))


def test_a_read_that_gives_up_on_a_holder_has_failed(written):
    effects = written.step(e.Request(1, read(names=[written.name_], budget_ms=10)))
    written.agree(sent(PrepareAll, effects)[written.other].id)
    assert failed(written.after(0.01)) == m.FailedCode.READ_FAILED


def test_a_refused_write_shows_a_value_and_waits_too(written):
    written.lease_to(written.other)
    ((asked, prepare),) = sent(Prepare, written.ask(write(expected=0))).items()
    ((holder, drop),) = sent(DropCopies, written.receive(asked, m.DigestMatch(prepare.id))).items()
    assert (holder != asked, drop.keys) == (True, [written.key])
    (done,) = replies(written.receive(holder, CopiesDropped(drop.id)))
    assert not done.applied


def test_a_proposal_does_not_confirm_the_reads_of_its_batch(written):
    names = (atomic_name(b"", b"more %d" % number) for number in range(99))
    here = partition_of(written.key)
    second = next(it for it in names if partition_of(written.state.ring.locate(it)[0]) == here)
    calls = [encode_call(read()), encode_call(write())]
    effects = written.step(e.Request(1, m.AtomicBatch(0, 0, 5000, [written.name_, second], calls)))
    ((peer, prepare),) = sent(PrepareAll, effects).items()
    id = sent(AcceptAll, written.receive(peer, m.DigestMatch(prepare.id)))[peer].id
    written.durable()
    effects = written.accept(id, peer=1)
    assert (replies(effects), len(only(DropCopies, effects).keys)) == ([], 2)


def test_a_lock_waits_for_no_holder(written):
    names = (atomic_name(LEASE_BUCKET.encode(), b"%d" % number) for number in range(99))
    written.name_ = next(it for it in names if written.owners_of(it)[0] == written.me)
    assert written.put(write(ttl_ms=1000)).applied


def test_an_owner_waits_for_its_holder_in_place_of_a_former_owner(lone):
    effects = lone.receive(CLIENT, Invalidate(7, lone.state.ring.version, 5000, [lone.row], [NEW]))
    assert not sent(m.Replicated, effects)
    dropped = CopiesDropped(sent(DropCopies, effects)[lone.holder_id].id)
    assert sent(m.Replicated, lone.receive(lone.holder_id, dropped)) == {CLIENT: m.Replicated(7)}


def test_a_former_owners_damaged_record_is_refused(lone):
    for row, record in ((lone.row, b"\1"), (b"\x7f\xff" + NAME, NEW)):
        request = Invalidate(7, lone.state.ring.version, 5000, [row], [record])
        assert sent(m.Refused, lone.receive(CLIENT, request))
